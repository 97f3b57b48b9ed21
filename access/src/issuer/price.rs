//! Benchmark of a shake without HTTP, compared with the seal in it. `make bench` prints the results.
//!
//! Users shake in turn and open what they won, so each shake takes a new record. Two baselines are timed
//! separately: reading the clock, and a seal by `aes-gcm` without a proof of issue. Threads share nothing in
//! the baselines, so these show how well the machine itself scales. Each user stays on one thread, as a
//! connection does.

use std::hint::{black_box, spin_loop};
use std::ops::Range;

use aes_gcm::{AeadInOut, Aes256Gcm, KeyInit};
use ticket::claims::Owner;
use ticket::control::ClaimPlace;
use ticket::countersign::Countersigner;
use ticket::id::{FileNo, SlotNo};
use ticket::keys::NodeSealKey;
use ticket::login::KeySets;
use ticket::sessions::SessionRecord;
use ticket::sign::SigningKey;
use ticket::user::UserName;
use ticket::verifier::{ANY_EVENT, Verifier};
use world::Clock;
use world::clock::SystemClock;
use world::disk::RealDisk;
use world::event_time::EventClock;

use super::*;
use crate::deployed::seal_key_path;
use crate::testkit::{BUILD, Deployment, EVENT, event, node, record};

/// The allocator that the program uses.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const ROUNDS: usize = 15;
const USERS: u64 = 10_000;
/// Each user wins twice in a round.
const RECORDS: u32 = 2 * ROUNDS as u32 * USERS as u32;

fn snapshot(now: UnixMs) -> IssuerSnapshot {
    let deployment = Deployment::new(&[(0, &["a1"], RECORDS)], 0);
    let node = node("a1");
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
        journal: Arc::new(
            Journal::begin(
                BUILD,
                Owner { node, boot_epoch: 1 },
                SigningKey::from_bytes([1; 32]),
                &RealDisk,
                deployment.dir("a1"),
            )
            .keeping_names(true),
        ),
        histories: Arc::new(HistorySealer::new(&[7; 32], EVENT, BUILD)),
        event: Arc::new(event),
    }
}

/// Lets each user shake once. Returns how many won.
fn shake(issuer: &Issuer, users: Range<u64>, time: (UnixMs, Duration)) -> u64 {
    let wins = |user: &u64| {
        let answer = issuer.shake_with(&UserId(*user).into(), None, None, 0, black_box(time));
        matches!(black_box(&answer).shaken, Shaken::Packet(_))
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

type Work<'a> = &'a (dyn Fn(Range<u64>) -> u64 + Sync);

/// Has threads share the users, and returns the nanoseconds for each from the moment that all of them run.
fn time(snapshot: &IssuerSnapshot, threads: u64, winners: u64, work: Work<'_>) -> f64 {
    let clock = SystemClock::new();
    let ready = AtomicU64::new(0);
    let part = |thread: u64| {
        let users = thread * USERS / threads..(thread + 1) * USERS / threads;
        users.clone().for_each(|user| snapshot.users.with(UserId(user), |state, _| state.pending = None));
        ready.fetch_add(1, Ordering::AcqRel);
        while ready.load(Ordering::Acquire) < threads {
            spin_loop();
        }
        let since = clock.uptime();
        assert_eq!(work(users) * threads, winners, "users who won");
        since..clock.uptime()
    };
    let took = std::thread::scope(|scope| {
        let others: Vec<_> = (1..threads).map(|thread| scope.spawn(move || part(thread))).collect();
        let others = others.into_iter().map(|other| other.join().expect("no panic"));
        others.fold(part(0), |all, one| all.start.min(one.start)..all.end.max(one.end))
    });
    // As its writer does, beside the shakes.
    snapshot.users.collect(&mut Issues::default());
    (took.end - took.start).as_nanos() as f64 / USERS as f64
}

fn median(mut figures: [f64; ROUNDS]) -> f64 {
    *figures.select_nth_unstable_by(ROUNDS / 2, f64::total_cmp).1
}

#[test]
#[ignore = "bench: real time"]
fn bench_a_winning_shake_costs_less_than_ten_seals() {
    let clock = Arc::new(EventClock::new(node("a1").zone(), Arc::new(SystemClock::new())));
    let snapshot = Arc::new(snapshot(clock.now()));
    let issuer = Issuer::new(0);
    issuer.set_snapshot(Some(Arc::clone(&snapshot)));
    let slot = SlotNo(0);
    let file = FileNo(0);
    let issue = Issue { record: record(file, 0), slot, file, index: 0, issued_ms: clock.now() };
    let history =
        TicketHistory { wins: 1, periods: Default::default(), last_ticket: SealNumber::from_nonce([0; _]) };
    let seal = |user| u64::from(black_box(&snapshot.sealer.seal(UserId(user), black_box(&issue))).is_some());
    let sign = |user| u64::from(!black_box(snapshot.histories.seal(UserId(user), &history)).is_empty());
    let shakes = |users| shake(&issuer, users, clock.read());
    let rows: [(&str, u64, Work<'_>); _] = [
        ("seal", USERS, &|users| users.map(seal).sum()),
        ("winning shake", USERS, &shakes),
        ("its history", USERS, &|users| users.map(sign).sum()),
        ("seal by aes-gcm alone", USERS, &seal_plainly),
        ("reading the clock", USERS, &|users| users.map(|_| u64::from(0 < clock.read().0.0)).sum()),
        // Now all packets are gone.
        ("shake that wins nothing", 0, &shakes),
    ];
    let [seal, win, ..] = rows.map(|(name, winners, work)| {
        let rounds = [(); ROUNDS].map(|()| [1, 2].map(|threads| time(&snapshot, threads, winners, work)));
        let ns = median(rounds.map(|[one, _]| one));
        let gain = median(rounds.map(|[one, two]| one / two));
        eprintln!("{name}: {ns:.0} ns; two threads do {gain:.2} times as many");
        ns
    });
    assert!(win < 10.0 * seal, "{win} ns a shake, {seal} ns its seal");
}

/// Returns a countersigned token for each user, whose name is as long as an openid.
fn tokens(countersigner: &Countersigner, allowance: Option<u32>, now: UnixMs) -> Vec<String> {
    let key = SigningKey::from_bytes([2; 32]);
    let record = &SessionRecord::new("own", key.verifying_key());
    let key_sets = &KeySets::new();
    let verifier = Verifier { record, key_sets, name_key: None, cluster: "gala", event: ANY_EVENT, now };
    let token = ticket::token::issue(&key, "gala", UserId(0), now..now);
    let mut session = verifier.read(&token).expect("genuine");
    session.name = UserName::from_bytes(&[b'o'; 28]);
    session.allowance = allowance;
    let countersign = |user| {
        session.user = UserId(user);
        countersigner.countersign(&token, &session)
    };
    (0..USERS).map(countersign).collect()
}

/// Times the way from token to JSON. HTTP and the kernel would add the same time to both kinds of shake.
#[test]
#[ignore = "bench: real time"]
fn bench_an_allowance_adds_at_most_five_percent_to_a_winning_shake() {
    const RATIO_MAX: f64 = 1.05;
    let clock = SystemClock::new();
    let snapshot = Arc::new(snapshot(clock.now()));
    let issuer = Issuer::new(0);
    issuer.set_snapshot(Some(Arc::clone(&snapshot)));
    let countersigner = Countersigner::new(&[7; 32], "gala");
    let wins = |token: &String| {
        let session = countersigner.read(token).expect("countersigned");
        let answer = issuer.shake_with(&session.owner(), session.allowance, None, 0, clock.read());
        world::net::buffers::release(black_box(answer.to_json()));
        u64::from(matches!(answer.shaken, Shaken::Packet(_)))
    };
    let measure = |tokens: &Vec<String>| time(&snapshot, 1, USERS, &|_| tokens.iter().map(wins).sum());
    let kinds = [None, Some(RECORDS)].map(|allowance| tokens(&countersigner, allowance, clock.now()));
    let rounds = [(); ROUNDS].map(|()| kinds.each_ref().map(measure));
    let ns = median(rounds.map(|[without, _]| without));
    let ratio = median(rounds.map(|[without, with]| with / without));
    eprintln!("winning shake from token to JSON: {ns:.0} ns; with an allowance {ratio:.3} times that");
    assert!(ratio <= RATIO_MAX, "{ratio}");
}
