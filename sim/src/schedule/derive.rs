//! Derives a schedule from a seed. The seed turns each fault class on or off, and sets how often it occurs.
//!
//! Turning whole classes off finds more bugs than a little of everything, because one fault often hides what
//! another would expose.
//!
//! Invariant: a derived schedule passes `validate`. Each class has its own random stream, so adding or
//! removing a class leaves the others unchanged, except where it takes a node down first.

use std::collections::BTreeMap;

use rand::RngExt;
use world::rng::Seed;

use super::episode::Builder;
use super::{Amending, Class, Scene, Schedule};

/// Number of the mix's random stream; those of the classes follow it.
const MIX_STREAM: u64 = 1 << 32;
/// Number of the random stream of amendments.
const AMENDMENTS_STREAM: u64 = MIX_STREAM - 1;
/// One class in this many is on.
const ON_ONE_IN: u32 = 3;
/// Classes whose episode fills most of the time for faults, so that a seed has at most one of them. Each is drawn
/// for one in so many of the seeds that have none of those before it.
const LONG_CLASSES: [(Class, u32); 3] =
    [(Class::SlowSurvivors, 16), (Class::NodesDown, 8), (Class::ForgottenFailover, 8)];
/// Maximum number of episodes of one class per 30 seconds.
const INTENSITY_MAX: u32 = 4;
/// Time that an intensity refers to.
const INTENSITY_PER_MS: u64 = 30_000;

/// Classes of faults that are on, with their episodes in half a minute.
pub(crate) type Mix = BTreeMap<Class, u32>;

/// Chooses a seed's fault classes from those in `able`. At least one is on, unless `able` is empty.
pub fn mix(seed: u64, able: &[Class]) -> Mix {
    let mut chance = Seed::from_number(seed).stream(MIX_STREAM);
    let mut mix = Mix::new();
    let mut favourite = None;
    for class in Class::ALL.iter().filter(|class| LONG_CLASSES.iter().all(|(long, _)| long != *class)) {
        let on = chance.random_ratio(1, ON_ONE_IN);
        // Few is as interesting as many: half of the classes that are on get one.
        let intensity = chance.random_range(1..=INTENSITY_MAX * 2).saturating_sub(INTENSITY_MAX).max(1);
        let rank: u32 = chance.random();
        if !able.contains(class) {
            continue;
        }
        if on {
            mix.insert(*class, intensity);
        }
        favourite = favourite.max(Some((rank, *class)));
    }
    for (class, one_in) in LONG_CLASSES {
        if able.contains(&class) && chance.random_ratio(1, one_in) {
            // I10 sets a deadline, and OP expects a certain advice, only if nothing else is wrong.
            if chance.random_ratio(1, 2) {
                mix.clear();
            }
            mix.insert(class, 1);
            break;
        }
    }
    if let (true, Some((_, class))) = (mix.is_empty(), favourite) {
        mix.insert(class, 1);
    }
    mix
}

/// Returns the schedule of a seed: faults of the mix between `from_ms` and the end of the scene.
pub fn derive(seed: u64, scene: &Scene, from_ms: u64, mix: &Mix) -> Schedule {
    assert!(!scene.nodes.is_empty(), "a scene has nodes");
    assert!(from_ms < scene.ends_ms, "faults would end at {} ms, before they begin", scene.ends_ms);
    let family = Seed::from_number(seed);
    let mut builder = Builder::new(scene, from_ms, &mut family.stream(MIX_STREAM + 1));
    // Outages are placed first, so that faults that need a running node can avoid them.
    let (downs, others): (Vec<Class>, Vec<Class>) =
        mix.keys().copied().partition(|class| class.takes_nodes_down());
    let operated = mix.contains_key(&Class::Operator);
    for class in downs.into_iter().chain(others) {
        let mut chance = family.stream(MIX_STREAM + 2 + class as u64);
        let span = (scene.ends_ms - from_ms).max(INTENSITY_PER_MS / u64::from(INTENSITY_MAX));
        let episodes = u64::from(mix[&class]) * span / INTENSITY_PER_MS;
        for _ in 0..episodes.max(1) {
            builder.episode(class, operated, &mut chance);
        }
    }
    in_order(builder.schedule)
}

/// Adds the amendments of a seed to its schedule.
pub fn amend(seed: u64, scene: &Scene, from_ms: u64, schedule: Schedule, amending: Amending) -> Schedule {
    let mut chance = Seed::from_number(seed).stream(AMENDMENTS_STREAM);
    let mut builder = Builder::new(scene, from_ms, &mut chance);
    builder.schedule = schedule;
    builder.amendments(amending, &mut chance);
    in_order(builder.schedule)
}

fn in_order(mut schedule: Schedule) -> Schedule {
    schedule.faults.sort_by_key(|fault| fault.from_ms);
    schedule.commands.sort_by_key(|command| command.at_ms);
    schedule
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::schedule::{Fault, Kind, validate};
    use crate::target::Target;

    fn scene(nodes: &str) -> Scene {
        let nodes = nodes.split_whitespace().map(|node| node.parse().expect("a node")).collect();
        Scene { nodes, ends_ms: 45_000, slots_ms: vec![6_000, 16_000, 26_000, 36_000] }
    }

    fn faults(seeds: std::ops::Range<u64>, classes: &[Class]) -> Vec<Fault> {
        let scene = scene("a1 b1 c1");
        seeds.flat_map(|seed| derive(seed, &scene, 3_000, &mix(seed, classes)).faults).collect()
    }

    #[test]
    fn every_seed_derives_a_schedule_that_can_be_played() {
        for scene in [scene("a1 b1 c1"), scene("a1 a2 b1 b2 c1 c2")] {
            for seed in 0..3_000 {
                let schedule = derive(seed, &scene, 3_000, &mix(seed, Class::ALL));
                let problems = validate(&schedule, &scene);
                assert!(problems.is_empty(), "seed {seed}: {} in {schedule:#?}", problems[0]);
            }
        }
    }

    fn amended(seed: u64, scene: &Scene) -> Schedule {
        let schedule = derive(seed, scene, 3_000, &mix(seed, Class::ALL));
        amend(seed, scene, 3_000, schedule, Amending { is_struck: true, has_stops: true })
    }

    #[test]
    fn every_seed_can_be_amended_and_its_schedule_can_be_played() {
        let scene = scene("a1 a2 b1 b2 c1 c2");
        for seed in 0..500 {
            let schedule = amended(seed, &scene);
            assert!(schedule.amends(), "seed {seed}");
            let problems = validate(&schedule, &scene);
            assert!(problems.is_empty(), "seed {seed}: {} in {schedule:#?}", problems[0]);
        }
    }

    #[test]
    fn a_schedule_reads_back_from_json_and_toml() {
        for seed in 0..100 {
            let schedule = amended(seed, &scene("a1 b1 c1"));
            let json = serde_json::to_string(&schedule).expect("plain data");
            assert_eq!(serde_json::from_str::<Schedule>(&json).expect("what was written"), schedule);
            let toml = toml::to_string(&schedule).expect("plain data");
            assert_eq!(toml::from_str::<Schedule>(&toml).expect("what was written"), schedule);
        }
    }

    #[test]
    fn every_class_and_every_kind_comes_up_under_the_name_in_its_row() {
        let classes: BTreeSet<Class> = (0..600).flat_map(|seed| mix(seed, Class::ALL).into_keys()).collect();
        assert_eq!(classes.len(), Class::ALL.len());
        let mut names = BTreeSet::new();
        for fault in faults(0..600, Class::ALL) {
            assert_eq!(serde_json::to_value(&fault).expect("plain data")["kind"], fault.kind.row().name);
            names.insert(fault.kind.row().name);
        }
        assert_eq!(names.len(), Kind::TABLE.len());
    }

    #[test]
    fn further_nodes_crash_and_are_cut_off_but_only_voters_stand_for_election() {
        let scene = scene("a1 b1 c1 a2 b2 c2");
        let b2 = Target::Node(scene.nodes[4]);
        let faults = (0..300).flat_map(|seed| derive(seed, &scene, 3_000, &mix(seed, Class::ALL)).faults);
        let at_b2 = faults.filter(|fault| fault.place == [b2]);
        let classes: BTreeSet<Class> = at_b2.map(|fault| fault.kind.row().class).collect();
        assert!(classes.is_superset(&[Class::Crash, Class::Partition, Class::Clock].into()), "{classes:?}");
        assert!(classes.is_disjoint(&[Class::Election, Class::Snapshot].into()), "{classes:?}");
    }

    #[test]
    fn a_class_that_is_off_does_not_happen() {
        let drawn = faults(0..200, &[Class::Crash, Class::SlowDisk]);
        let classes: BTreeSet<Class> = drawn.iter().map(|fault| fault.kind.row().class).collect();
        assert_eq!(classes, BTreeSet::from([Class::Crash, Class::SlowDisk]));
    }

    #[test]
    fn taking_a_class_away_leaves_the_others_as_they_are() {
        let scene = scene("a1 b1 c1");
        let delays = |classes: &[Class]| -> Vec<Fault> {
            let mix = classes.iter().map(|class| (*class, 3)).collect();
            let faults = (0..50).flat_map(|seed| derive(seed, &scene, 3_000, &mix).faults);
            faults.filter(|fault| fault.kind == Kind::Latency).collect()
        };
        let with = delays(&[Class::Latency, Class::Bank, Class::Flap]);
        assert_eq!(with.len(), 200);
        assert_eq!(with, delays(&[Class::Latency]));
    }

    #[test]
    fn some_faults_begin_at_the_boundary_of_a_slot() {
        let slots_ms = scene("a1").slots_ms;
        let near = |fault: &&Fault| slots_ms.iter().any(|slot| fault.from_ms.abs_diff(*slot) <= 300);
        let faults = faults(0..200, Class::ALL);
        let share = faults.iter().filter(near).count() as f64 / faults.len() as f64;
        assert!(share > 0.12, "only {share} of all faults begin near a slot's start");
    }
}
