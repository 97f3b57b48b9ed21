//! The price of a shake without HTTP, beside the seal in it. `make bench` prints it.
//!
//! Users shake in turn and open what they won, so that each shake takes a new record. A call has read the clock before its
//! shake; that is timed apart. So is a seal as it once was: the crate `aes-gcm` alone, without a proof of issue. Two
//! threads share nothing for those, so they show what the machine allows.

use std::hint::black_box;
use std::ops::Range;

use aes_gcm::{AeadInOut, Aes256Gcm, KeyInit};
use ticket::claims::Owner;
use ticket::control::ClaimPlace;
use ticket::id::{FileNo, SlotNo};
use ticket::keys::NodeSealKey;
use ticket::sign::SigningKey;
use world::Clock;
use world::clock::SystemClock;
use world::disk::RealDisk;
use world::event_time::EventClock;

use super::*;
use crate::deployed::seal_key_path;
use crate::testkit::{BUILD, Deployment, EVENT, event, node, record};

const ROUNDS: usize = 15;
const USERS: u64 = 10_000;
/// Each user wins twice in a round.
const RECORDS: u32 = 2 * ROUNDS as u32 * USERS as u32;

fn snapshot(now: UnixMs) -> IssuerSnapshot {
    let (deployment, node) = (Deployment::new(&[(0, &["a1"], RECORDS)], 0), node("a1"));
    let mut event = event(&[(now.0 - 1_000, now.0 + 3_600_000)]);
    for (rule, value) in [
        ("finish_percent", "1"),
        ("pace_percent", "10000"),
        ("quota_per_s", "4000000000"),
        ("user_interval_ms", "0"),
    ] {
        event.steering.rules.first.set(rule, value).expect("a rule");
    }
    let place = ClaimPlace { slot: SlotNo(0), file: FileNo(0), from: 0, generation: 0 };
    let (file, records) = deployment.read(node, place.file, 0..RECORDS);
    let key = NodeSealKey::load(&RealDisk, &seal_key_path(deployment.dir("a1"), BUILD, node));
    IssuerSnapshot {
        terms: Arc::new(Terms::new(&event, &deployment.roster, node, now)),
        exposures: Arc::new(Exposures::new(node, &deployment.roster)),
        users: Arc::new(UserStates::new(1 << 20)),
        ranges: vec![Arc::new(ShelfRange::new(place, RECORDS, &file, records))],
        last_share: Arc::default(),
        sealer: Arc::new(NodeSealer::new(key.expect("a key"), node, 1, EVENT, BUILD)),
        journal: Arc::new(Journal::begin(
            BUILD,
            Owner { node, boot_epoch: 1 },
            SigningKey::from_bytes([1; 32]),
            &RealDisk,
            deployment.dir("a1"),
        )),
        histories: Arc::new(HistorySealer::new(&[7; 32], EVENT, BUILD)),
        event: Arc::new(event),
    }
}

/// Lets each user shake once. Returns how many won.
fn shake(issuer: &Issuer, users: Range<u64>, time: (UnixMs, Duration)) -> u64 {
    let wins = |user: &u64| {
        matches!(black_box(issuer.shake_with(UserId(*user), None, 0, black_box(time))), Shaken::Packet { .. })
    };
    users.filter(wins).count() as u64
}

fn seal_plainly(users: Range<u64>) -> u64 {
    let cipher = Aes256Gcm::new(&[7; 32].into());
    let seal = |_| {
        let (nonce, aad, mut secret) = black_box(([0; 12], [0; 32], [0; 44]));
        black_box(cipher.encrypt_inout_detached(&nonce.into(), &aad, secret.as_mut_slice().into())).ok()
    };
    users.filter_map(seal).count() as u64
}

/// Does the work for all users on two threads.
fn in_halves(work: impl Fn(Range<u64>) -> u64 + Sync) -> u64 {
    std::thread::scope(|scope| {
        let other = scope.spawn(|| work(0..USERS / 2));
        work(USERS / 2..USERS) + other.join().expect("no panic")
    })
}

#[test]
fn a_winning_shake_costs_less_than_ten_seals() {
    let clock = Arc::new(EventClock::new(node("a1").zone(), Arc::new(SystemClock::new())));
    let snapshot = Arc::new(snapshot(clock.now()));
    let issuer = Issuer::new(0);
    issuer.set_snapshot(Some(Arc::clone(&snapshot)));
    let timed = |expected: u64, work: &dyn Fn() -> u64| {
        let since = clock.uptime();
        assert_eq!(work(), expected, "users who won");
        let took = clock.uptime() - since;
        // As its writer does, beside the shakes.
        snapshot.users.collect(&mut Vec::new());
        (0..USERS).for_each(|user| snapshot.users.with(UserId(user), |state, _| state.pending = None));
        took.as_nanos() as f64 / USERS as f64
    };
    let issue = Issue {
        record: record(FileNo(0), 0),
        slot: SlotNo(0),
        file: FileNo(0),
        index: 0,
        issued_ms: clock.now(),
    };
    let seal =
        || (0..USERS).filter_map(|user| black_box(snapshot.sealer.seal(UserId(user), &issue))).count() as u64;
    let one = || shake(&issuer, 0..USERS, clock.read());
    let two = || in_halves(|users| shake(&issuer, users, clock.read()));
    let history = TicketHistory { claims: 1, last_ticket: SealNumber::from_nonce([0; _]) };
    let sign = |user| u64::from(!black_box(snapshot.histories.seal(UserId(user), &history)).is_empty());
    let mut rounds = [const { Vec::new() }; 8];
    for _ in 0..ROUNDS {
        let [seals, wins, shared, _, plain_seals, apart, histories, readings] = &mut rounds;
        plain_seals.push(timed(USERS, &|| seal_plainly(0..USERS)));
        apart.push(timed(USERS, &|| in_halves(seal_plainly)));
        histories.push(timed(USERS, &|| (0..USERS).map(sign).sum()));
        readings.push(timed(USERS, &|| (0..USERS).map(|_| u64::from(0 < clock.read().0.0)).sum()));
        seals.push(timed(USERS, &seal));
        wins.push(timed(USERS, &one));
        shared.push(timed(USERS, &two));
    }
    // Now all packets are gone.
    rounds[3].extend((0..ROUNDS).map(|_| timed(0, &one)));
    let [seal, win, shared, nothing, plain, apart, history, reading] = rounds.map(|mut round| {
        round.sort_by(f64::total_cmp);
        round[ROUNDS / 2]
    });
    eprintln!("seal {seal:.0} ns, winning shake {win:.0} ns, shake that wins nothing {nothing:.0} ns");
    eprintln!(
        "seal by aes-gcm alone {plain:.0} ns, a history {history:.0} ns, reading the clock {reading:.0} ns"
    );
    eprintln!(
        "two threads: {:.2} times the shakes of one, {:.2} times the seals by aes-gcm",
        win / shared,
        plain / apart
    );
    assert!(win < 10.0 * seal, "{win} ns a shake, {seal} ns its seal");
}
