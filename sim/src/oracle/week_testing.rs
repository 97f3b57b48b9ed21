//! A sound week, which the tests of its oracles spoil.

use std::collections::{BTreeMap, BTreeSet};

use payment::payout::id::PurseId;
use ticket::id::{BatchId, BuildId, PacketId, UserId};
use ticket::user::Login;

use crate::history::week::{
    EventOutcome, PaidBy, Payment, SeenEvent, SeenRelease, ShownPurse, Told, WeekHistory,
};

pub const USER: Login = Login::Number(UserId(7));
pub const BUILD: BuildId = BuildId([1; 16]);
pub const TOLD: Told = Told { fen: 200, first_ms: 10, last_ms: 10, is_released: true, may_be_lost: false };

pub fn packet(serial: u64) -> PacketId {
    PacketId { build_tag: BUILD.tag(), batch: BatchId(1), serial }
}

/// Returns a week in which one user wins 2 of 5 yuan and is paid at once. The sponsor gets the rest.
pub fn sound() -> WeekHistory {
    let purse = ShownPurse { packets: BTreeSet::from([packet(1)]), paid: 200, ..ShownPurse::default() };
    let event = SeenEvent {
        build: BUILD,
        funded: BTreeMap::from([(BatchId(1), 500)]),
        told: BTreeMap::from([((USER, packet(1)), TOLD)]),
        issuing: Vec::new(),
        first_lapse_ms: None,
        unexplained: BTreeMap::new(),
        outcome: Some(EventOutcome { refunded: 300, purses: BTreeMap::from([(USER, purse)]) }),
        cash: Default::default(),
    };
    let id = PurseId::of(BUILD, &USER).order(0);
    let payment =
        Payment { id, payee: USER, fen: 200, by: PaidBy::Wallet, at_ms: 30, day: 1, is_returned: false };
    let release = SeenRelease {
        build: BUILD,
        at_ms: 20,
        day: 1,
        healthy: BTreeMap::from([(USER, 200)]),
        paused: BTreeMap::new(),
        answered: BTreeSet::new(),
    };
    WeekHistory {
        events: vec![event],
        payments: vec![payment],
        releases: vec![release],
        ..WeekHistory::default()
    }
}
