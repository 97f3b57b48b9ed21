//! Shakes hold packets back that the limit per sponsor would refuse.

use ticket::id::BatchId;
use ticket::manifest::PageEntry;
use ticket::record::Kind;

use super::*;
use crate::sponsor_wins::WITHHELD_MAX;
use crate::testkit::BATCHES;

const USER: UserId = UserId(7_000_000);
const RECORDS: u32 = 100;

/// Starts a node at which a user may win three packets, one of each sponsor.
async fn start(sponsor_of: fn(u8) -> u8) -> (Deployment, Arc<Users>, Arc<AccessNode>) {
    let (mut scene, users) = scene(&[(0, &["a1"], RECORDS)], MOMENT_MS).await;
    let entry = |number: u8| PageEntry {
        sponsor_code: None,
        batch: BatchId(number.into()),
        sponsor_id: sponsor_of(number).into(),
        sponsor: sponsor_of(number).to_string(),
        kind: Kind::Logo,
        page: String::new(),
    };
    // The last batch has no record in this slot.
    scene.roster.pages = (0..=BATCHES).map(entry).collect();
    scene.roster.claims_per_user_max = 3;
    scene.roster.claims_per_sponsor_max = 1;
    scene.publish();
    scene.activate(|_| {}).await;
    let a1 = scene.start("a1");
    (scene, users, a1)
}

/// Gives sponsor 0 eight of every ten records.
fn mostly_first(batch: u8) -> u8 {
    batch.saturating_sub(7)
}

fn shake(at: &AccessNode, last: Option<&WonPacket>) -> Option<WonPacket> {
    match at.shake(USER, last.map(|last| last.history.as_str())) {
        Shaken::Packet(packet) => Some(packet),
        _ => None,
    }
}

async fn win(at: &AccessNode, last: Option<&WonPacket>) -> WonPacket {
    let mut won = None;
    eventually("the user wins", || {
        won = shake(at, last);
        won.is_some()
    })
    .await;
    won.expect("a packet")
}

fn withheld(at: &AccessNode) -> u64 {
    at.status().slots.get(&SlotNo(0)).map_or(0, |slot| slot.withheld)
}

#[tokio::test]
async fn a_lone_user_wins_one_packet_of_each_sponsor() {
    let (_scene, _, a1) = start(mostly_first).await;
    let first = win(&a1, None).await;
    let second = win(&a1, Some(&first)).await;
    let third = win(&a1, Some(&second)).await;
    assert_eq!([first, second, third].map(|packet| packet.sponsor.expect("a sponsor")), ["0", "1", "2"]);
}

#[tokio::test]
async fn a_record_that_one_user_cannot_open_goes_to_the_next_user() {
    let (_scene, users, a1) = start(mostly_first).await;
    let first = win(&a1, None).await;
    for _ in 1..8 {
        assert!(shake(&a1, Some(&first)).is_none());
        assert_eq!(users.take(&a1, 1).await, 1);
    }
    assert_eq!(win(&a1, Some(&first)).await.sponsor.as_deref(), Some("1"));
    assert_eq!(withheld(&a1), 0);
}

#[tokio::test]
async fn a_user_who_never_finds_another_sponsor_leaves_most_records_to_others() {
    let (_scene, users, a1) = start(|batch| u8::from(batch == BATCHES)).await;
    let first = win(&a1, None).await;
    let is_spent = || shake(&a1, Some(&first)).is_none() && withheld(&a1) >= u64::from(WITHHELD_MAX);
    eventually("records are withheld", is_spent).await;
    assert!((0..RECORDS).all(|_| shake(&a1, Some(&first)).is_none()));
    assert_eq!(users.take(&a1, usize::MAX).await, (RECORDS - WITHHELD_MAX - 1) as usize);
}

#[tokio::test]
async fn a_refused_ticket_costs_no_chance_and_names_its_sponsor() {
    let (_scene, _, a1) = start(|batch| batch / 2).await;
    let mut last = win(&a1, None).await;
    a1.issuer.take_back(USER, &last.ticket, Some(1));
    for sponsor in ["1", "2", "3"] {
        last = win(&a1, Some(&last)).await;
        assert_eq!(last.sponsor.as_deref(), Some(sponsor));
    }
}
