//! Three zones whose wall clocks are wrong in every way, and the time on which they agree.

use std::sync::atomic::AtomicU64;

use proptest::prelude::*;

use super::*;

const HOUR_MS: i64 = 3_600_000;

fn zone(name: &str) -> ZoneId {
    name.parse().expect("a zone")
}

struct Machine {
    /// True time, which all machines share.
    time_ms: Arc<AtomicU64>,
    started_ms: u64,
    error_ms: AtomicI64,
}

impl Clock for Machine {
    fn now(&self) -> UnixMs {
        let time_ms = self.time_ms.load(Ordering::Relaxed);
        UnixMs(time_ms.saturating_add_signed(self.error_ms.load(Ordering::Relaxed)))
    }

    fn uptime(&self) -> Duration {
        Duration::from_millis(self.time_ms.load(Ordering::Relaxed) - self.started_ms)
    }
}

#[derive(Default)]
struct Zones {
    time_ms: Arc<AtomicU64>,
    nodes: BTreeMap<ZoneId, (Arc<Machine>, EventClock)>,
}

impl Zones {
    fn start_all() -> Zones {
        let mut zones = Zones::default();
        zones.time_ms.store(1_000_000 * HOUR_MS.unsigned_abs(), Ordering::Relaxed);
        ["a", "b", "c"].into_iter().for_each(|name| zones.start(name, 0));
        zones.pass(1);
        zones
    }

    /// Starts a node, again if it runs. It asks the others before anything else.
    fn start(&mut self, name: &str, error_ms: i64) {
        let machine = Arc::new(Machine {
            time_ms: Arc::clone(&self.time_ms),
            started_ms: self.time_ms.load(Ordering::Relaxed),
            error_ms: AtomicI64::new(error_ms),
        });
        let clock = EventClock::new(zone(name), Arc::clone(&machine) as Arc<dyn Clock>);
        self.nodes.insert(zone(name), (machine, clock));
        self.ask(zone(name));
    }

    fn stop(&mut self, name: &str) {
        self.nodes.remove(&zone(name)).expect("it runs");
    }

    fn set(&self, name: &str, error_ms: i64) {
        self.nodes[&zone(name)].0.error_ms.store(error_ms, Ordering::Relaxed);
    }

    fn ask(&self, asking: ZoneId) {
        let (_, clock) = &self.nodes[&asking];
        for (zone, (_, other)) in self.nodes.iter().filter(|(zone, _)| **zone != asking) {
            clock.hear(*zone, &other.readings(), clock.uptime());
        }
        clock.agree();
    }

    /// Lets time pass; every second each node asks all others.
    fn pass(&self, seconds: u32) {
        for _ in 0..seconds {
            self.time_ms.fetch_add(1_000, Ordering::Relaxed);
            self.nodes.keys().for_each(|zone| self.ask(*zone));
        }
    }

    /// Returns how far each node's event time is ahead of true time.
    fn errors(&self) -> Vec<i64> {
        let time_ms = self.time_ms.load(Ordering::Relaxed);
        let error = |(_, clock): &(Arc<Machine>, EventClock)| {
            i64::try_from(clock.now().0).expect("a date") - i64::try_from(time_ms).expect("a date")
        };
        self.nodes.values().map(error).collect()
    }

    /// Returns how far each node says that its machine's wall clock is ahead.
    fn reported(&self) -> Vec<i64> {
        self.nodes.values().map(|(_, clock)| clock.wall_ahead_ms()).collect()
    }
}

#[test]
fn a_wall_clock_that_leaps_changes_nothing_and_is_reported() {
    for by_ms in [HOUR_MS, -HOUR_MS, 10_000, -400] {
        let zones = Zones::start_all();
        zones.set("a", by_ms);
        assert_eq!((zones.errors(), zones.reported()), (vec![0; 3], vec![by_ms, 0, 0]), "at once");
        zones.pass(60);
        assert_eq!((zones.errors(), zones.reported()), (vec![0; 3], vec![by_ms, 0, 0]));
        zones.set("a", 0);
        zones.pass(1);
        assert_eq!((zones.errors(), zones.reported()), (vec![0; 3], vec![0; 3]));
    }
}

#[test]
fn with_zones_dead_a_leap_and_a_restart_change_nothing() {
    let mut zones = Zones::start_all();
    zones.stop("c");
    zones.set("a", HOUR_MS);
    zones.pass(60);
    assert_eq!((zones.errors(), zones.reported()), (vec![0; 2], vec![HOUR_MS, 0]));
    // The other one knows what the clock of the dead zone showed.
    zones.start("a", HOUR_MS);
    assert_eq!(zones.errors(), [0; 2], "before it does anything");
    zones.start("b", 0);
    zones.pass(60);
    assert_eq!(zones.errors(), [0; 2]);
    zones.start("c", 0);
    assert_eq!((zones.errors(), zones.reported()), (vec![0; 3], vec![HOUR_MS, 0, 0]));
    // Cut off, it goes on by its uptime.
    zones.stop("b");
    zones.stop("c");
    zones.set("a", -HOUR_MS);
    zones.pass(60);
    assert_eq!((zones.errors(), zones.reported()), (vec![0], vec![-HOUR_MS]));
}

#[test]
fn a_node_that_nobody_answers_follows_its_wall_clock_until_others_do() {
    let mut zones = Zones::default();
    zones.time_ms.store(HOUR_MS.unsigned_abs(), Ordering::Relaxed);
    zones.start("a", 5_000);
    assert_eq!((zones.errors(), zones.reported()), (vec![5_000], vec![0]));
    // The machine's clock is set after the node has started.
    zones.set("a", 9_000);
    zones.pass(1);
    assert_eq!(zones.errors(), [9_000]);
    zones.start("b", 0);
    zones.start("c", 0);
    assert_eq!(zones.errors(), [9_000, 0, 0], "those that start are not misled");
    zones.pass(1);
    assert_eq!((zones.errors(), zones.reported()), (vec![0; 3], vec![9_000, 0, 0]));
}

#[test]
fn of_two_clocks_without_a_third_neither_moves_the_other_and_both_nodes_report() {
    let mut zones = Zones::start_all();
    zones.nodes.clear();
    zones.start("a", 0);
    zones.start("b", HOUR_MS);
    zones.pass(60);
    assert_eq!((zones.errors(), zones.reported()), (vec![0, HOUR_MS], vec![-HOUR_MS, HOUR_MS]));
    zones.start("c", 0);
    zones.pass(1);
    assert_eq!((zones.errors(), zones.reported()), (vec![0; 3], vec![0, HOUR_MS, 0]));
}

#[test]
fn small_differences_are_caught_up_with_in_steps_and_large_ones_at_once() {
    for (walls, expected) in [
        (vec![0, 10, 10], 10),
        (vec![0, 250, 250], 25),
        (vec![-250, -250, 0], -25),
        (vec![0, 251, 251], 251),
        (vec![7_000], 7_000),
        (vec![-9_000, 9_000], 0),
        (vec![5_000, 9_000], 5_000),
    ] {
        assert_eq!(agreed(walls.clone(), 0), expected, "{walls:?}");
    }
}

#[test]
fn an_answer_that_took_too_long_is_ignored() {
    let zones = Zones::start_all();
    let (_, clock) = &zones.nodes[&zone("a")];
    let hear_after = |ms: u64| {
        let asked = clock.uptime();
        let before = clock.readings();
        zones.time_ms.fetch_add(ms, Ordering::Relaxed);
        clock.hear(zone("b"), &BTreeMap::from([(zone("b"), UnixMs(7))]), asked);
        clock.readings()[&zone("b")] < before[&zone("b")]
    };
    assert!(!hear_after(251));
    assert!(hear_after(250));
}

proptest! {
    #[test]
    fn a_clock_that_shows_anything_moves_no_node_beyond_the_other_two(
        apart_ms in 0..2_000i64,
        errors_ms in prop::collection::vec(any::<i64>(), 1..30),
    ) {
        let zones = Zones::start_all();
        zones.set("c", apart_ms);
        for error_ms in errors_ms {
            zones.set("a", error_ms);
            zones.pass(1);
            let errors = zones.errors();
            prop_assert!(errors.iter().all(|error| (0..=apart_ms).contains(error)), "{errors:?}");
        }
    }
}
