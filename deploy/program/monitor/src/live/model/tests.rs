//! Plays clusters second by second, and checks their pictures.

use std::collections::BTreeSet;

use admin::api::activity::BatchBalances;
use admin::config::{SYSTEM_GROUP, all_roles};
use admin::error::{ErrorKind, OpError};
use admin::watch::{Code, Notice};
use serde_json::{Value, from_value, json};
use ticket::control::{self, FORMAT};
use ticket::id::{BatchId, SlotNo};
use ticket::money::Fen;
use ticket::sign::SigningKey;
use ticket::steering::DueShare;
use world::{Epoch, GroupId};

use super::*;

const SECOND: Duration = Duration::from_secs(1);
const BUILD: BuildId = BuildId([1; 16]);
const ALL: [&str; 3] = ["a1", "b1", "c1"];
/// The slot runs from 0 to 100 s, and its 900 packets become due within the first 90 s.
const SLOT_MS: u64 = 100_000;
const PLANNED: u64 = 900;

/// Three nodes, of which each answers 100 shakes and issues 3 packets a second.
pub(crate) struct Scene {
    observed: Observed,
    second: u64,
    /// Nodes that answer the observer, but reach no other zone.
    cut_off: BTreeSet<&'static str>,
    /// Nodes that other zones reach, although the observer does not.
    hidden: BTreeSet<&'static str>,
    /// The node whose links are slow, if any.
    slow: &'static str,
    /// Boot epoch and second of each node's start.
    boots: BTreeMap<&'static str, (u32, u64)>,
    /// The last second in which the other zones reached each node.
    reached: BTreeMap<&'static str, u64>,
    records: Records,
    /// `None` while the queue does not answer.
    pub queue: Option<Stats>,
}

fn node(name: &str) -> NodeId {
    name.parse().expect("a node")
}

fn event() -> EventRecord {
    let event = json!({
        "format": 1, "event": "gala", "build": BUILD, "scheme": "A", "state": "open",
        "slots": [{ "slot": 0, "id": "rain", "start_ms": 0, "end_ms": SLOT_MS }],
        "open_grace_ms": 0, "manifest": "00".repeat(32), "signer": SigningKey::from_bytes([1; 32]).verifying_key(),
    });
    from_value(event).expect("an event")
}

/// Batches 1 and 2 are Aurora's, and batch 3 is Bluefin's.
fn roster() -> Roster {
    let page = |batch: u16, id: u32, sponsor: &str| json!({ "batch": batch, "merchant_id": id, "sponsor": sponsor, "kind": "logo", "page": "" });
    let roster = json!({
        "format": 1, "event": "gala", "scheme": "A", "build": BUILD, "claims_per_user_max": 0,
        "claims_per_merchant_max": 0, "open_grace_ms": 0, "consolations": [], "files": [],
        "slots": [{ "slot": 0, "id": "rain", "start_ms": 0, "end_ms": SLOT_MS, "count": PLANNED }],
        "pages": [page(1, 7, "Aurora"), page(2, 7, "Aurora"), page(3, 8, "Bluefin")],
    });
    from_value(roster).expect("a roster")
}

impl Scene {
    fn starting_at(second: u64) -> Scene {
        let nodes = ALL.map(node);
        let voters = nodes.iter().map(|node| (*node, String::new())).collect();
        let roles = nodes.iter().map(|node| (*node, all_roles())).collect();
        let layout = Layout { roles, groups: vec![SYSTEM_GROUP, GroupId(1)] };
        let options = " --dir gala".to_owned();
        let mut observed =
            Observed::new(Setting { cluster: "gala".to_owned(), layout, voters, options, is_dev: false });
        observed.roster.record(Ok(roster()), Duration::ZERO, SECOND);
        Scene {
            observed,
            second,
            cut_off: BTreeSet::new(),
            hidden: BTreeSet::new(),
            slow: "",
            boots: ALL.map(|name| (name, (1, 0))).into(),
            reached: BTreeMap::new(),
            records: Records { event: Some(event()), zones: BTreeMap::new() },
            queue: Some(Stats { ready: 4, in_flight: 3, ..Stats::default() }),
        }
    }

    /// Returns a healthy cluster in the tenth second of its slot.
    pub fn running() -> Scene {
        let mut scene = Scene::starting_at(0);
        scene.pass(10, &ALL);
        scene
    }

    fn now(&self) -> Now {
        // The observer's wall clock is wrong.
        Now { uptime: Duration::from_secs(self.second), wall: UnixMs(u64::from(u32::MAX)) }
    }

    fn report(&self, name: &'static str) -> Value {
        let serving = !self.cut_off.contains(name);
        let link = |other: &&str| {
            let reached = self.reached.get(other)?.min(self.reached.get(name)?);
            let ms = if [name, *other].contains(&self.slow) { 200 } else { 2 };
            let silent_ms = (self.second - reached) * 1_000;
            let link = json!({ "silent_ms": silent_ms, "round_trip_ms": ms, "median_round_trip_ms": ms });
            Some((other[..1].to_owned(), link))
        };
        let links: BTreeMap<String, Value> =
            ALL.iter().filter(|other| **other != name).filter_map(link).collect();
        let (boot_epoch, started) = self.boots[name];
        let seconds = self.second - started;
        let group = json!({
            "group": 1, "name": "data 1", "leader": serving.then_some("a1"), "term": 1, "applied_index": 1,
            "last_index": 1, "voters": ALL,
        });
        let system = json!({
            "group": SYSTEM_GROUP.0, "name": "system", "leader": serving.then_some("c1"), "term": 1,
            "applied_index": 1, "last_index": 1, "voters": ALL,
        });
        json!({
            "node": name, "member": name, "serving": serving, "waiting_for": (!serving).then_some("an election"),
            "waiting_reason": (!serving).then_some("other"),
            "boot_epoch": boot_epoch, "groups": [group, system], "slots": { "0": { "issued": 3 * seconds, "held": 0 } },
            "verified": [], "wall_ahead_ms": 0,
            "activity": {
                "now_ms": self.second * 1_000, "build": BUILD, "shakes": 100 * seconds, "opens": 3 * seconds,
                "failures": 0, "shed": 0, "links": links,
            },
        })
    }

    /// Lets seconds pass in which these nodes answer.
    pub fn pass(&mut self, seconds: u64, answering: &[&str]) {
        for _ in 0..seconds {
            self.second += 1;
            let at = self.now().uptime;
            for name in ALL {
                if (answering.contains(&name) || self.hidden.contains(name)) && !self.cut_off.contains(name) {
                    self.reached.insert(name, self.second);
                }
            }
            for name in ALL {
                let report =
                    answering.contains(&name).then(|| from_value(self.report(name)).expect("a report"));
                let answer = report.ok_or_else(|| OpError::new(ErrorKind::Unavailable, "timed out"));
                self.observed.hear(node(name), answer, at, SECOND);
            }
            self.observed.records.record(Ok(self.records.clone()), at, SECOND);
            if let Some(stats) = self.queue {
                self.observed.queue.record(Ok(stats), at, SECOND);
            }
            self.observed.sample(self.now());
        }
    }

    fn restart(&mut self, name: &'static str) {
        self.boots.insert(name, (self.boots[name].0 + 1, self.second));
    }

    fn fail_over(&mut self, zone: &str) {
        let record = ZoneRecord {
            steps_in: false,
            format: FORMAT,
            state: control::ZoneState::Failed,
            epoch: Epoch(2),
            reason: String::new(),
            at_ms: UnixMs(0),
            operations: Vec::new(),
        };
        self.records.zones.insert(zone.parse().expect("a zone"), record);
    }

    fn read_claims(&mut self, given: u64) {
        let slot = json!({ "slot": 0, "planned": PLANNED, "given": given, "left": 0, "frozen": 0, "skipped": 0, "zones": {} });
        let report = json!({ "event": event(), "slots": [slot], "now_ms": 0 });
        let report = serde_json::from_str(&report.to_string()).expect("a report");
        self.observed.correct(&report, self.now().uptime);
    }

    pub fn picture(&self) -> Picture {
        self.observed.picture(self.now())
    }

    fn commands(&self) -> Vec<String> {
        self.picture().problems.into_iter().map(|problem| problem.command).collect()
    }

    fn kinds(&self) -> Vec<&'static str> {
        self.picture().problems.iter().map(|problem| problem.kind).collect()
    }

    fn slot(&self) -> SlotView {
        self.picture().slots.value.expect("slots").remove(0)
    }

    /// Returns the money when each batch has 100.00 yuan, of which 10.00 are pending and 20.00 credited.
    fn money(&mut self, paid_fen: u64, by_batch: Option<[u64; 3]>) -> Money {
        let ids = [1, 2, 3].map(BatchId);
        let batch = BatchBalances {
            funded_fen: Fen::new(10_000),
            pending_fen: Fen::new(1_000),
            credited_fen: Fen::new(2_000),
            refunded_fen: Fen::ZERO,
        };
        let balances = Balances {
            batches: ids.map(|id| (id, batch)).into(),
            paid_fen: Fen::new(paid_fen),
            paid_fen_by_batch: by_batch.map(|paid| ids.into_iter().zip(paid.map(Fen::new)).collect()),
        };
        self.observed.balances.record(Ok((BUILD, balances)), self.now().uptime, SECOND);
        self.picture().money.value.expect("money")
    }
}

#[test]
fn a_healthy_cluster_has_rates_links_and_leaders_and_no_problem() {
    let picture = Scene::running().picture();
    assert_eq!(picture.rates, Some(Rates { shakes: 300.0, opens: 9.0, failures: 0.0, shed: 0.0, nodes: 3 }));
    assert_eq!(picture.links.iter().filter(|link| link.state == LinkState::Up).count(), 3);
    assert_eq!(picture.zones[0].nodes[0].leads, [Lead { store: "books", parts: 1, of: 1 }]);
    assert_eq!(picture.now_ms, UnixMs(10_000), "the time is the nodes' own");
    assert!(picture.problems.is_empty(), "{:?}", picture.problems);
}

#[test]
fn one_lost_call_raises_no_problem() {
    let mut scene = Scene::running();
    scene.pass(1, &["a1", "c1"]);
    assert_eq!(scene.kinds(), [""; 0]);
}

#[test]
fn a_lost_zone_leaves_the_rates_and_needs_no_failover() {
    let mut scene = Scene::running();
    scene.pass(5, &["a1", "c1"]);
    assert_eq!(scene.kinds(), ["zone_lost", "node_silent"]);
    assert_eq!(scene.commands(), ["", "systemctl status hongbao@b1"]);
    assert_eq!(scene.picture().rates.map(|rates| (rates.shakes, rates.nodes)), Some((200.0, 2)));
}

#[test]
fn a_slow_zone_is_offered_for_failover() {
    let mut scene = Scene::running();
    scene.slow = "b1";
    scene.pass(1, &ALL);
    assert_eq!(
        scene.commands(),
        ["hongbao zone failover b --force --reason 'zone b is half alive' --dir gala"]
    );
}

#[test]
fn a_zone_that_is_cut_off_needs_no_command_and_a_failed_over_one_is_offered_for_restore_once_it_is_back() {
    let mut scene = Scene::running();
    scene.cut_off.insert("b1");
    scene.pass(5, &ALL);
    assert_eq!((scene.kinds(), scene.commands()), (vec!["zone_cut_off"], vec![String::new()]));
    scene.fail_over("b");
    scene.pass(1, &ALL);
    assert_eq!(scene.kinds(), ["zone_failed_over"]);
    scene.cut_off.clear();
    scene.pass(1, &ALL);
    assert_eq!(scene.commands(), ["hongbao zone restore b --reason 'zone b is back' --dir gala"]);
}

#[test]
fn dead_nodes_in_working_zones_do_not_hold_up_the_restore() {
    let mut scene = Scene::running();
    for dead in ["a2", "b2"].map(node) {
        scene.observed.setting.layout.roles.insert(dead, all_roles());
        scene.observed.nodes.insert(dead, Watched::default());
        let refused = OpError::new(ErrorKind::Unavailable, "refused");
        scene.observed.hear(dead, Err(refused), scene.now().uptime, SECOND);
    }
    scene.pass(5, &["a1", "c1"]);
    scene.fail_over("b");
    scene.pass(1, &ALL);
    assert_eq!(scene.kinds(), ["node_silent", "zone_to_restore", "node_silent"]);
}

#[test]
fn a_zone_that_only_the_observer_has_lost_is_not_offered_for_failover() {
    let mut scene = Scene::running();
    scene.hidden.insert("b1");
    scene.pass(5, &["a1", "c1"]);
    assert_eq!(scene.kinds(), ["zone_unseen"]);
}

#[test]
fn no_failover_is_offered_without_two_zones_in_service() {
    let mut scene = Scene::running();
    scene.cut_off.insert("a1");
    scene.pass(5, &["a1"]);
    assert_eq!(scene.kinds(), ["no_quorum", "node_silent", "node_silent"]);

    let mut scene = Scene::running();
    scene.fail_over("c");
    scene.slow = "b1";
    scene.pass(1, &ALL);
    assert_eq!(scene.commands(), ["", "hongbao zone restore c --reason 'zone c is back' --dir gala"]);
}

#[test]
fn a_figure_that_is_not_renewed_is_kept_as_stale_and_no_longer_judged() {
    let mut scene = Scene::running();
    scene.queue = Some(Stats { dead: 1, ..Stats::default() });
    scene.pass(1, &ALL);
    assert_eq!(scene.kinds(), ["dead_letters"]);
    scene.queue = None;
    scene.pass(4, &ALL);
    let queue = scene.picture().queue;
    assert_eq!((queue.freshness, queue.age_ms), (Freshness::Stale, Some(4_000)));
    assert_eq!(queue.value.map(|queue| queue.dead), Some(1));
    assert_eq!(scene.kinds(), ["stale"]);
}

#[test]
fn a_notice_is_a_problem_whose_command_is_one_of_the_consoles_own() {
    let notice = |code: Code, command: &str| Notice {
        code,
        build: None,
        en: String::new(),
        zh: String::new(),
        command: Some(command.to_owned()),
    };
    let notices =
        vec![notice(Code::BackupOld, "reboot"), notice(Code::TreasuryDown, "hongbao treasury serve")];
    let mut scene = Scene::running();
    let at = scene.now().uptime;
    scene.observed.watch.record(Ok(WatchReport { notices, ..WatchReport::default() }), at, SECOND);
    assert_eq!(scene.kinds(), ["treasury_down", "backup_old"]);
    assert_eq!(scene.commands(), ["hongbao treasury serve --dir gala", "hongbao doctor --dir gala"]);
}

#[test]
fn a_figure_that_cannot_be_read_is_absent_and_says_why() {
    let mut scene = Scene::running();
    assert_eq!(scene.picture().money.freshness, Freshness::Loading);
    for (kind, expected) in
        [(ErrorKind::Denied, Freshness::Denied), (ErrorKind::NotFound, Freshness::Unsupported)]
    {
        scene.observed.balances.record(Err(OpError::new(kind, "because")), scene.now().uptime, SECOND);
        let money = scene.picture().money;
        assert!(money.value.is_none());
        assert_eq!((money.freshness, money.why.as_deref()), (expected, Some("because")));
    }
}

#[test]
fn a_node_that_reports_no_activity_is_shown_without_rates() {
    let mut scene = Scene::running();
    let mut report = scene.report("b1");
    report.as_object_mut().expect("a report").remove("activity");
    scene.observed.hear(node("b1"), Ok(from_value(report).expect("a report")), scene.now().uptime, SECOND);
    let picture = scene.picture();
    assert_eq!((picture.zones[1].state, picture.zones[1].rates), (ZoneState::Serving, None));
    assert!(picture.problems.is_empty(), "{:?}", picture.problems);
}

#[test]
fn a_restart_neither_bends_the_rates_nor_loses_given_packets() {
    let mut scene = Scene::running();
    scene.restart("b1");
    scene.pass(1, &ALL);
    assert_eq!(scene.picture().zones[1].rates, None);
    assert_eq!(scene.slot().given, 99);
}

#[test]
fn packets_of_a_process_that_ended_before_the_observer_started_come_from_the_claims() {
    let mut scene = Scene::starting_at(20);
    scene.restart("b1");
    scene.pass(1, &ALL);
    assert_eq!(scene.slot().given, 9 * 21 - 60);
    scene.read_claims(9 * 21);
    assert_eq!(scene.slot().given, 9 * 21);
    scene.pass(10, &ALL);
    // The packets of the 3 s in which the counters caught up are missing until the next reading.
    assert_eq!(scene.slot().given, 9 * 31 - 9 * 3);
}

#[test]
fn packets_of_a_node_that_returns_are_not_counted_twice() {
    let mut scene = Scene::starting_at(20);
    scene.pass(1, &["a1", "c1"]);
    scene.read_claims(9 * 21);
    scene.pass(5, &["a1", "c1"]);
    scene.pass(1, &ALL);
    assert_eq!(scene.slot().given, 9 * 27);
}

#[test]
fn the_planned_curve_follows_a_change_of_pace() {
    let mut scene = Scene::running();
    let packets_at = |scene: &Scene, at_ms: u64| {
        scene.slot().plan.iter().find(|(at, _)| at.0 == at_ms).expect("a point").1
    };
    assert_eq!([0, 45_000, 90_000, SLOT_MS].map(|at_ms| packets_at(&scene, at_ms)), [0, 450, 900, 900]);
    let steering = &mut scene.records.event.as_mut().expect("an event").steering;
    steering.due = vec![DueShare { slot: SlotNo(0), at_ms: UnixMs(45_000), share_ppb: 500_000_000 }];
    steering.rules.first.pace_percent = 0;
    scene.pass(1, &ALL);
    assert_eq!([0, 22_500, 45_000, SLOT_MS].map(|at_ms| packets_at(&scene, at_ms)), [0, 225, 450, 450]);
}

#[test]
fn a_slot_is_behind_once_a_tenth_of_its_packets_is_overdue() {
    let mut scene = Scene::running();
    scene.pass(20, &["a1", "c1"]);
    assert!(!scene.slot().is_behind, "{:?}", scene.slot());
    scene.pass(30, &["a1", "c1"]);
    assert!(scene.kinds().contains(&"slot_behind"), "{:?}", scene.slot());
}

#[test]
fn rules_that_were_changed_come_first_and_have_their_undo() {
    let mut scene = Scene::running();
    let rules = &mut scene.records.event.as_mut().expect("an event").steering.rules.first;
    *rules = node::event::activate::first_rules();
    rules.set("switch.opens", "off").expect("a rule");
    scene.pass(1, &ALL);
    let rules = scene.picture().rules.value.expect("rules");
    assert_eq!((&*rules[0].key, &*rules[0].value), ("switch.opens", "off"));
    assert!(rules[1..].iter().all(|rule| rule.is_default), "{rules:?}");
    assert_eq!(scene.commands(), ["hongbao switch set opens on --dir gala"]);
}

#[test]
fn people_see_a_stopped_sponsors_code_and_programs_its_number() {
    let mut roster = roster();
    roster.pages[0].sponsor_id = ticket::code::sponsor_id("KH001");
    roster.pages[0].sponsor_code = Some("KH001".to_owned());
    let key = format!("sponsor.{}", roster.pages[0].sponsor_id);
    let mut scene = Scene::running();
    scene.observed.names.add_sponsors(&roster);
    let rules = &mut scene.records.event.as_mut().expect("an event").steering.rules.first;
    rules.set(&key, "stopped").expect("a rule");
    scene.pass(1, &ALL);
    let has =
        |picture: Picture, key: &str| picture.rules.value.expect("rules").iter().any(|rule| rule.key == key);
    assert!(has(scene.observed.named_picture(scene.now()), "sponsor.KH001"));
    assert!(has(scene.picture(), &key));
}

#[test]
fn a_sponsors_money_is_the_sum_of_its_batches() {
    let money = Scene::running().money(600, Some([100, 0, 500]));
    let aurora = &money.sponsors[0];
    let stages = aurora.stages;
    let fen = [stages.funded_fen, stages.opened_fen, stages.credited_fen, stages.paid_fen].map(Fen::get);
    assert_eq!((&*aurora.sponsor, fen), ("Aurora", [20_000, 6_000, 4_000, 100]));
    assert_eq!((money.total.funded_fen, money.total.paid_fen), (Fen::new(30_000), Fen::new(600)));
    assert!(!money.is_paid_estimated);
}

#[test]
fn without_the_purses_a_sponsors_paid_money_is_an_estimate_until_all_is_paid() {
    let check = |paid_fen: u64, expected: [u64; 2], is_estimated: bool| {
        let money = Scene::running().money(paid_fen, None);
        let paid: Vec<u64> = money.sponsors.iter().map(|sponsor| sponsor.stages.paid_fen.get()).collect();
        assert_eq!((&paid[..], money.is_paid_estimated), (&expected[..], is_estimated));
        assert_eq!(money.total.paid_fen, Fen::new(paid_fen));
    };
    check(601, [400, 200], true);
    check(6_000, [4_000, 2_000], false);
}
