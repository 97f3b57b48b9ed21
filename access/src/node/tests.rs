//! Running nodes over one store, judged by the tickets that users hold, not by what nodes say about themselves.

mod arrival;
mod full_disk;
mod periods;
mod sponsor_limit;
mod sponsors;
mod store;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use access_client::wire::{ClosedReason, Shaken, WonPacket};
use futures_util::{StreamExt, stream};
use kvsvr::testing::{Fault, Injector};
use ticket::control::{EVENT_KEY, EventRecord, ExposureRecord, ZoneState, exposures_key};
use ticket::id::{FileNo, SlotNo, UserId};
use ticket::rules::Rules;
use world::{NodeId, UnixMs};

use super::*;
use crate::deployed::build_dir;
use crate::records;
use crate::testkit::{BUILD, Deployment, SLOT_MS, START, eventually, page, record, set_zone};

/// Time after a slot's start at which everything is due, under the pace of [`Deployment`].
const MOMENT_MS: i64 = 10;
/// Shakes in a row that win nothing before a node is taken to have nothing.
const MISSES: usize = 40;
const COUNT: u32 = 4_000;

/// Records that users hold, with the node that issued each.
struct Users {
    unsealer: ticket::seal::Unsealer,
    held: Mutex<BTreeMap<(SlotNo, FileNo, u32), NodeId>>,
    next: AtomicU64,
}

impl Users {
    fn len(&self) -> usize {
        self.held.lock().len()
    }

    /// Shakes as a new user; returns true for a packet. No user may hold it yet.
    fn shake(&self, at: &AccessNode) -> bool {
        let user = UserId(self.next.fetch_add(1, Ordering::Relaxed));
        let Shaken::Packet(WonPacket { ticket, .. }) = at.shake(user, None) else { return false };
        let (issue, sealed_by, _) = self.unsealer.open(user, &ticket).expect("a genuine ticket");
        assert_eq!(issue.record, record(issue.file, issue.index), "another record than the file's");
        let held = (issue.slot, issue.file, issue.index);
        let before = self.held.lock().insert(held, sealed_by);
        assert_eq!(before, None, "{held:?} left twice");
        true
    }

    /// Shakes for up to `packets` packets until there are none for a while; returns their number.
    async fn take(&self, at: &AccessNode, packets: usize) -> usize {
        let mut came = 0;
        let mut missed = 0;
        while came < packets && missed < MISSES {
            if self.shake(at) {
                came += 1;
                missed = 0;
            } else {
                missed += 1;
                tokio::time::sleep(Duration::from_millis(3)).await;
            }
        }
        came
    }
}

/// Activates an event whose first slot started `after_ms` ago.
async fn scene(files: &[(u16, &[&str], u32)], after_ms: i64) -> (Deployment, Arc<Users>) {
    let scene = Deployment::new(files, after_ms);
    let unsealer = scene.unsealer();
    let held = Mutex::default();
    scene.activate(|_| {}).await;
    (scene, Arc::new(Users { unsealer, held, next: AtomicU64::new(0) }))
}

async fn claims(scene: &Deployment) -> ticket::claims::SlotClaims {
    records::slot_claims(&scene.kv, &scene.roster, SlotNo(0)).await.expect("claims that fit each other")
}

/// Counts the records of the first slot that no node has claimed.
async fn free(scene: &Deployment) -> u32 {
    let claims = claims(scene).await;
    let free = scene.roster.files.iter().flat_map(|entry| claims.free(entry.no));
    free.map(|range| range.to - range.place.from).sum()
}

/// Activates another event with the same files.
async fn change_event(scene: &mut Deployment, name: &str) {
    scene.roster.event = name.to_owned();
    scene.publish();
    scene.activate(|event| event.event = name.to_owned()).await;
}

/// Shakes as `user`; returns true if nothing will ever come.
fn is_over(at: &AccessNode, user: u64) -> bool {
    matches!(at.shake(UserId(user), None), Shaken::Closed { next_slot_at: None, .. })
}

fn held(at: &AccessNode) -> usize {
    at.status().slots.values().map(|slot| slot.held).sum::<u64>() as usize
}

/// Waits until a node claims no more of what its last users asked for.
async fn at_rest(at: &AccessNode) {
    let mut last = (usize::MAX, 0);
    while last.1 < 10 {
        tokio::time::sleep(Duration::from_millis(5)).await;
        let now = held(at);
        last = if now == last.0 { (now, last.1 + 1) } else { (now, 0) };
    }
}

async fn crash(at: Arc<AccessNode>) {
    let driver = at.driver.lock().take();
    assert_eq!(Arc::strong_count(&at), 1, "somebody else keeps the node alive");
    drop(at);
    if let Some(driver) = driver {
        driver.abort();
        let _ = driver.await;
    }
}

/// Waits until a node has looked at the store a few times more; it reads three records each time.
async fn looks_more(faults: &Injector) {
    let until = faults.calls() + 30;
    eventually("a node looks", || until <= faults.calls()).await;
}

/// Lets users shake at two nodes at once, over slow lines that lose writes and answers.
async fn race(round: u64) {
    const COUNT: u32 = 15;
    let a: &[&str] = &["a1", "b1"];
    let b: &[&str] = &["b1", "a1"];
    let files = [(0, a, COUNT), (0, b, COUNT), (0, a, COUNT), (0, b, COUNT)];
    let (scene, users) = scene(&files, 10_000).await;
    let all = files.len() * COUNT as usize;
    let mut tasks = Vec::new();
    let mut nodes = Vec::new();
    for (number, name) in ["a1", "b1"].into_iter().enumerate() {
        let seed = round * 2 + number as u64;
        let at = scene.start_through(name, Injector::lossy(seed));
        let shaken = Arc::clone(&at);
        let users = Arc::clone(&users);
        tokio::time::sleep(Duration::from_micros(seed * 377)).await;
        tasks.push(tokio::spawn(async move {
            for _ in 0..20_000 {
                if users.len() == all {
                    break;
                }
                users.shake(&shaken);
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        }));
        nodes.push(at);
    }
    for task in tasks {
        task.await.expect("users shake");
    }
    assert_eq!(users.len(), all, "records stayed behind in round {round}");
    let claims = claims(&scene).await;
    for ((_, file, index), by) in &*users.held.lock() {
        let owner = claims.owner(*file, *index);
        assert_eq!(owner.map(|owner| owner.node), Some(*by), "record {index} of file {file}");
    }
    for at in nodes {
        at.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn of_two_nodes_that_race_for_records_one_issues_each_and_none_stays_behind() {
    for round in 0..4 {
        race(round).await;
    }
}

#[tokio::test]
async fn what_a_crash_skips_is_what_the_process_held_and_a_stop_skips_nothing() {
    let ends = [(0, false), (1, false), (90, false), (90, true)].map(async |(first, stops)| {
        let (scene, users) = scene(&[(0, &["a1", "b1"], COUNT)], MOMENT_MS).await;
        let at = scene.start("a1");
        assert_eq!(users.take(&at, first).await, first);
        if stops {
            at.stop().await;
            assert!(is_over(&at, 1 << 40), "a packet after the stop");
        }
        at_rest(&at).await;
        let held = held(&at);
        crash(at).await;
        let again = scene.start("a1");
        let rest = COUNT as usize - first - held;
        assert_eq!(users.take(&again, COUNT as usize).await, rest, "{first} issued, {held} held, {stops}");
        assert_eq!(again.status().boot_epoch, Some(2));
        let of_a_lead = COUNT as usize / 100;
        assert!(held <= of_a_lead, "{held} skipped");
        assert!(!stops || held == 0, "{held} skipped");
    });
    futures_util::future::join_all(ends).await;
}

/// Has a node's process die before or after its `call` to the store; another one goes on.
async fn die_at(call: u64, fault: Fault) {
    const COUNT: u32 = 600;
    let (scene, users) = scene(&[(0, &["a1"], COUNT)], MOMENT_MS).await;
    let at = scene.start_through("a1", Injector::with([(call, fault)]));
    users.take(&at, 200).await;
    crash(at).await;
    let again = scene.start("a1");
    users.take(&again, COUNT as usize).await;
    let skipped = COUNT as usize - users.len();
    assert!(skipped <= COUNT as usize / 50, "{skipped} skipped after {fault:?} at call {call}");
}

#[tokio::test]
async fn wherever_a_process_dies_no_record_leaves_twice_and_few_are_skipped() {
    let deaths = (0..32).map(|call| (call, [Fault::CrashBefore, Fault::CrashAfter][call as usize % 2]));
    // All at once they would take users' time, who give up when nothing comes for a while.
    stream::iter(deaths).for_each_concurrent(16, |(call, fault)| die_at(call, fault)).await;
}

#[tokio::test]
async fn what_a_stopping_node_cannot_return_it_returns_at_its_next_start() {
    let (scene, users) = scene(&[(0, &["a1"], 4_000)], MOMENT_MS).await;
    let at = scene.start("a1");
    users.take(&at, 50).await;
    eventually("there is something to return", || held(&at) > 0).await;
    scene.kv.faults.set(Some(Fault::Unavailable));
    at.stop().await;
    scene.kv.faults.set(None);
    let again = scene.start("a1");
    assert_eq!(users.take(&again, 4_000).await, 3_950);
}

#[tokio::test]
async fn nothing_is_claimed_without_demand_and_what_nobody_asks_for_is_returned() {
    let (scene, users) = scene(&[(0, &["a1", "b1"], 4_000)], MOMENT_MS).await;
    let faults = Injector::default();
    let at = scene.start_through("a1", faults.clone());
    eventually("the node has read the store", || at.status().boot_epoch.is_some()).await;
    looks_more(&faults).await;
    assert_eq!(free(&scene).await, 4_000, "a claim without demand");
    assert_eq!(users.take(&at, 50).await, 50);
    eventually("more is claimed than was asked for", || held(&at) > 0).await;
    at_rest(&at).await;
    scene.clock.advance(Duration::from_secs(2));
    eventually("the rest is given back", || held(&at) == 0).await;
    looks_more(&faults).await;
    assert_eq!(free(&scene).await, 3_950);
}

#[tokio::test]
async fn a_failed_zone_returns_what_it_holds_and_claims_again_in_the_same_slot() {
    let (scene, users) = scene(&[(0, &["a1", "b1"], 4_000)], MOMENT_MS).await;
    let faults = Injector::default();
    let at = scene.start_through("a1", faults.clone());
    assert_eq!(users.take(&at, 200).await, 200);
    eventually("a lead is held", || held(&at) > 0).await;
    set_zone(&scene.kv, "a1", ZoneState::Failed, 1).await;
    eventually("it has read the failover", || at.status().failed_over).await;
    eventually("it has returned its stock", || held(&at) == 0).await;
    assert_eq!(users.take(&at, 200).await, 0);
    set_zone(&scene.kv, "a1", ZoneState::Active, 2).await;
    assert_eq!(users.take(&at, 200).await, 200);
}

#[tokio::test]
async fn wherever_users_ask_they_get_what_is_due_also_of_homes_that_are_not_there() {
    let files: &[(u16, &[&str], u32)] =
        &[(0, &["a1", "b1", "c1"], 60), (0, &["b1", "c1", "a1"], 60), (0, &["c1", "a1", "b1"], 60)];
    // Long after the start: a late activation, or a restart of everything.
    let (scene, users) = scene(files, 30_000).await;
    let at = scene.start("b1");
    let other = scene.start("c1");
    assert_eq!(users.take(&at, 100).await, 100, "b1 alone serves the crowd");
    at_rest(&at).await;
    scene.clock.advance(Duration::from_secs(2));
    eventually("b1 keeps nothing that nobody asks for", || held(&at) == 0).await;
    assert_eq!(users.take(&other, 100).await, 80, "and c1 what is left");
}

#[tokio::test]
async fn the_last_good_rules_hold_and_end_in_time_while_no_others_can_be_read() {
    for is_cut_off in [true, false] {
        let (scene, _) = scene(&[(0, &["a1"], 4_000)], MOMENT_MS).await;
        let at = scene.start("a1");
        let steer = |event: &mut EventRecord| {
            let mut change = |rules: &[(&str, &str)], until| {
                let rules = rules.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
                let changed = event.steering.rules.changed(&rules.collect(), START, until);
                event.steering.rules = changed.expect("rules");
            };
            change(&[("switch.packets", "off"), ("user_interval_ms", "300")], None);
            change(&[("user_interval_ms", "700")], Some(START.plus(Duration::from_secs(5))));
        };
        scene.activate(steer).await;
        let mut users = 0..;
        // Who shakes twice is told the interval in force.
        let mut interval_is = |ms| {
            let user = UserId(users.next().expect("another user"));
            at.shake(user, None);
            at.shake(user, None) == Shaken::Throttled { retry_after_ms: ms }
        };
        eventually("the rules are in force", || interval_is(700)).await;
        if is_cut_off {
            scene.kv.faults.set(Some(Fault::Unavailable));
        } else {
            scene.kv.put(EVENT_KEY.as_bytes(), b"{}").await.expect("put");
        }
        eventually("the node notices", || !at.status().problems.is_empty()).await;
        assert!(interval_is(700), "cut off: {is_cut_off}");
        scene.clock.advance(Duration::from_secs(5));
        eventually("the change has ended", || interval_is(300)).await;
    }
}

#[tokio::test]
async fn a_node_says_until_when_a_slots_packets_become_due() {
    let (scene, _) = scene(&[(0, &["a1"], 4_000)], 0).await;
    scene.activate(|event| event.steering.rules.first = Rules::default()).await;
    let at = scene.start("a1");
    eventually("the slot runs", || at.status().slot == Some(SlotNo(0))).await;
    for (percent, is_flowing) in [(0, true), (85, true), (10, false)] {
        scene.clock.advance(Duration::from_millis(SLOT_MS * percent / 100));
        let status = at.status();
        assert_eq!((status.slot, status.is_flowing), (Some(SlotNo(0)), is_flowing), "{percent} % later");
    }
}

#[tokio::test]
async fn a_node_that_was_started_elsewhere_falls_silent() {
    let (mut scene, users) = scene(&[(0, &["a1"], 4_000)], MOMENT_MS).await;
    let first = scene.start("a1");
    users.take(&first, 10).await;
    let second = scene.start("a1");
    eventually("the second start has an epoch", || second.status().boot_epoch == Some(2)).await;
    eventually("the first one sees it", || first.status().superseded).await;
    assert_eq!(users.take(&first, 10).await, 0);
    assert_eq!(users.take(&second, 4_000).await, 3_990, "the first one gave back what it held");
    change_event(&mut scene, "autumn").await;
    eventually("the first one sees the event", || first.status().event.as_deref() == Some("autumn")).await;
    eventually("the second one serves it", || second.status().boot_epoch == Some(3)).await;
    assert_eq!(first.status().boot_epoch, Some(1), "it took the node from the later start");
}

#[tokio::test]
async fn a_boot_epoch_whose_answer_was_lost_is_not_taken_for_a_later_start() {
    let (mut scene, _) = scene(&[(0, &["a1"], 1)], MOMENT_MS).await;
    let at = scene.start_through("a1", Injector::lossy(1));
    for number in 0..30 {
        let name = format!("event {number}");
        change_event(&mut scene, &name).await;
        let is_served = || at.issuer.snapshot().is_some_and(|snapshot| snapshot.event.event == name);
        eventually("the event is served", is_served).await;
    }
}

#[tokio::test]
async fn a_damaged_file_is_left_to_the_other_holders() {
    let files: &[(u16, &[&str], u32)] = &[(0, &["a1", "b1"], 60), (0, &["a1", "b1"], 60)];
    let (scene, users) = scene(files, 30_000).await;
    let path = scene.roster.files[0].path_in(&build_dir(scene.dir("a1"), BUILD));
    world::disk::RealDisk.publish(&path, b"no tickets").expect("publish");
    let at = scene.start("a1");
    assert_eq!(users.take(&at, 120).await, 60);
    assert!(at.status().problems.iter().any(|problem| problem.contains("000000.hbt")));
    let other = scene.start("b1");
    assert_eq!(users.take(&other, 120).await, 60);
}

/// Shakes until `user` wins; returns the ticket and the history.
async fn win(at: &AccessNode, user: UserId, history: Option<&str>) -> (ticket::seal::Sealed, String) {
    for _ in 0..1_000 {
        if let Shaken::Packet(WonPacket { ticket, history, .. }) = at.shake(user, history) {
            return (ticket, history);
        }
        tokio::time::sleep(Duration::from_millis(3)).await;
    }
    panic!("user {user} never wins");
}

#[tokio::test]
async fn a_lost_answer_costs_nothing_and_no_packet_goes_to_two() {
    let (scene, _) = scene(&[(0, &["a1"], 100)], MOMENT_MS).await;
    let at = scene.start("a1");
    let packet = async |history: Option<String>| win(&at, UserId(7), history.as_deref()).await;
    let (first, history) = packet(None).await;
    assert_eq!(packet(None).await.0, first, "the answer was lost: the same bytes again");
    // The history names the ticket, so he has it.
    let (second, later) = packet(Some(history.clone())).await;
    assert_ne!(second, first);
    assert_eq!(packet(Some(history)).await.0, second, "he shows the first one only");
    at.issuer.received(UserId(8), &second);
    assert_eq!(packet(None).await.0, second, "another user's word counts for nothing");
    at.issuer.received(UserId(7), &second);
    let (third, _) = packet(None).await;
    assert!(third != first, "he opened it");
    assert!(third != second, "he opened it");
    // After the slot nothing new leaves; what is his is still given, while it can be opened.
    scene.clock.advance(Duration::from_millis(SLOT_MS));
    assert_eq!(packet(Some(later)).await.0, third);
    scene.clock.advance(Duration::from_millis(60_000));
    eventually("it cannot be opened any more", || is_over(&at, 7)).await;
    assert_eq!(at.issuer.counters.read().shakes["packet"] - at.issuer.counters.read().repeated, 3);
}

#[tokio::test]
async fn who_may_lack_a_ticket_is_given_it_again_after_a_stop() {
    let (scene, _) = scene(&[(0, &["a1"], 100)], MOMENT_MS).await;
    let start = || scene.start("a1");
    let at = start();
    let (lost, _) = win(&at, UserId(7), None).await;
    at.announce_stop();
    assert!(at.status().stopping);
    let (opened, _) = win(&at, UserId(8), None).await;
    at.issuer.received(UserId(8), &opened);
    at.stop().await;
    // A start that ends before it serves forgets nobody.
    start().stop().await;
    let again = start();
    assert_eq!(win(&again, UserId(7), None).await.0, lost);
    assert_ne!(win(&again, UserId(8), None).await.0, opened);
}

#[tokio::test]
async fn no_event_is_called_unannounced_by_a_node_that_is_cut_off() {
    let deployment = Deployment::new(&[(0, &["a1"], 1)], 0);
    let at = deployment.start("a1");
    let says = |reason| at.shake(UserId(7), None) == Shaken::Closed { reason, next_slot_at: None };
    eventually("the node has read the store", || says(Some(ClosedReason::NotAnnounced))).await;
    let failed = || at.issuer.counters.read().shakes["failed"];
    let before = failed();
    deployment.kv.faults.set(Some(Fault::Unavailable));
    deployment.clock.advance(Duration::from_secs(2));
    eventually("an event may have begun meanwhile", || says(None)).await;
    assert_eq!(failed(), before + 1, "it counts as a failure of the system");
}

#[tokio::test]
async fn a_promised_page_is_shown_as_often_as_promised_and_not_once_more() {
    let mut scene = Deployment::new(&[(0, &["a1"], 1)], 0);
    scene.roster.consolations = vec![page("greeting", None), page("card", Some(3))];
    scene.publish();
    let at = scene.start("a1");
    let card = Shaken::Page { page: "card".to_owned(), kind: None, sponsor: None };
    let mut users = 0..;
    let mut cards = 0;
    let mut count_cards = || {
        cards += u32::from(at.shake(UserId(users.next().expect("another user")), None) == card);
        cards
    };
    for (rule, most) in [("none", 3), ("5", 5)] {
        scene.activate(|event| event.steering.rules.first.set("exposures.card", rule).expect("set")).await;
        eventually("the promise is kept", || count_cards() == most).await;
        assert!((0..200).all(|_| count_cards() == most), "one more than promised");
    }
    at.stop().await;
    let grants = records::get::<ExposureRecord>(&scene.kv, &exposures_key(BUILD)).await;
    assert_eq!(grants.expect("get").expect("grants").record.total("card"), 5);
}

#[tokio::test]
async fn a_user_who_finds_the_shelf_empty_is_asked_back_while_there_is_something_to_claim() {
    let (scene, users) = scene(&[(0, &["a1"], 1)], MOMENT_MS).await;
    let node = scene.start("a1");
    let user = UserId(u64::MAX);
    let asked_back = Shaken::Throttled { retry_after_ms: crate::shake::CLAIMING_RETRY_MS };
    eventually("a record can be claimed", || node.issuer.demand.miss(UnixMs(u64::MAX))).await;
    assert_eq!(node.shake(user, None), asked_back);
    eventually("another user wins it", || users.shake(&node)).await;
    eventually("the user is consoled", || {
        matches!(node.shake(user, None), Shaken::Page { .. } | Shaken::Nothing)
    })
    .await;
}
