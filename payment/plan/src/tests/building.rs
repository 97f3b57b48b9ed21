//! A build is exact, repeatable, whole or absent.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use proptest::prelude::*;
use ticket::money::Fen;
use world::clock::SystemClock;
use world::disk::RealDisk;
use world::rng::Seed;

use super::{BUDGET, Built, SCRIPT, TempInputs, build, halves, sample, tree, verify};
use crate::apportion::{Apportionment, apportion};
use crate::inputs::{Plan, parse};
use crate::seeds::Seeds;
use crate::{BuildError, BuildOptions, Placement, Watch, show};

#[test]
fn what_is_built_is_what_was_planned() {
    let inputs = TempInputs::new();
    for scheme in ["A", "B"] {
        let mut options = inputs.options(scheme);
        options.scheme = scheme.to_owned();
        let summary = build(&options).expect("builds");
        assert_eq!((summary.records, summary.total_fen), (2481, Fen::new(1_036_795)));
        let verified = verify(&options.out, true).unwrap_or_else(|error| panic!("{error}"));
        assert_eq!((verified.records, verified.files), (summary.records, summary.files));
        verify(&options.out, false).expect("sound");
    }
}

#[test]
fn the_sample_event_is_exact_to_the_fen() {
    let inputs = TempInputs::new();
    let mut options = inputs.options("spring");
    options.budget = sample().join("budget.csv");
    options.script = sample().join("script.toml");
    options.placement = Placement::default();
    let summary = build(&options).expect("builds");
    assert_eq!((summary.records, summary.total_fen), (1_508_000, Fen::new(188_468_958)));
    let verified = verify(&options.out, true).unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(verified.records, 1_508_000);
    let shown = show(&RealDisk, &options.out).expect("a build");
    assert_eq!(shown.slots.len(), 5);
    let logos = shown.slots[0].kinds.keys().all(|kind| kind.as_str() == "logo");
    assert!(logos, "0 % and absent kinds have no packets");
    assert_eq!(shown.slots.iter().map(|slot| slot.total.packets).sum::<u64>(), 1_508_000);
    assert_eq!(shown.batches.len(), 51);
}

#[test]
fn the_same_seed_gives_the_same_bytes_for_ever_at_any_number_of_threads() {
    let inputs = TempInputs::new();
    let mut trees = Vec::new();
    for jobs in [1, 2, 7] {
        let mut options = inputs.options(&format!("out{jobs}"));
        options.jobs = jobs;
        build(&options).expect("builds");
        trees.push(tree(&options.out));
    }
    assert!(trees[0].len() > 30, "{} files", trees[0].len());
    assert!(trees[0] == trees[1], "threads changed the bytes");
    assert!(trees[1] == trees[2], "threads changed the bytes");
    let mut hasher = blake3::Hasher::new();
    // Files and list only: the manifest may gain fields without harm to an audit.
    let minted = |name: &std::path::Path| name.starts_with("files") || name.starts_with("instant.bin");
    for (path, content) in trees[0].iter().filter(|(name, _)| minted(name)) {
        hasher.update(path.to_string_lossy().as_bytes()).update(content);
    }
    let digest = hasher.finalize().to_hex();
    let frozen = "5a82a59c2ed30bf3";
    assert_eq!(&digest[..16], frozen, "an audit of an old build would fail: raise the contexts in `seeds`");
}

#[test]
fn other_inputs_never_share_a_build_id_or_a_key() {
    let inputs = TempInputs::new();
    let first = inputs.options("first");
    let id = build(&first).expect("builds").build;
    let key = std::fs::read(first.out.join("keys/build.key")).expect("a key");
    std::fs::write(inputs.path("other.toml"), format!("# one more line\n{SCRIPT}")).expect("write");
    let changes: [fn(&mut BuildOptions); 6] = [
        |other| other.scheme = "B".to_owned(),
        |other| other.seed = Some(Seed::from_number(8)),
        |other| other.placement.nodes_per_zone = 1,
        |other| other.placement.file_records_max = 101,
        |other| other.seed = None,
        |other| other.script.set_file_name("other.toml"),
    ];
    for (at, change) in changes.into_iter().enumerate() {
        let mut options = inputs.options(&format!("other{at}"));
        change(&mut options);
        assert_ne!(build(&options).expect("builds").build, id);
        assert_ne!(std::fs::read(options.out.join("keys/build.key")).expect("a key"), key);
    }
}

#[test]
fn nothing_is_overwritten_and_a_killed_run_is_cleared_away() {
    let inputs = TempInputs::new();
    let options = inputs.options("out");
    std::fs::create_dir_all(inputs.path("out.partial/files")).expect("a killed run left this");
    std::fs::write(inputs.path("out.partial/files/000099.hbt"), b"half").expect("write");
    build(&options).expect("builds");
    assert!(!inputs.path("out.partial").exists());
    let before = tree(&options.out);
    assert!(matches!(build(&options), Err(BuildError::Exists { .. })));
    assert!(tree(&options.out) == before);
    verify(&options.out, true).expect("sound");
}

#[test]
fn a_stop_leaves_nothing_behind() {
    let inputs = TempInputs::new();
    let options = inputs.options("out");
    let clock = SystemClock::new();
    let stop = AtomicBool::new(false);
    let done = AtomicU64::new(0);
    let progress = |records: u64| {
        if done.fetch_add(records, Ordering::SeqCst) > 1000 {
            stop.store(true, Ordering::SeqCst);
        }
    };
    let watch = Watch { clock: &clock, progress: &progress, stop: &|| stop.load(Ordering::SeqCst) };
    assert!(matches!(crate::build(&options, watch), Err(BuildError::Stopped)));
    let done = done.load(Ordering::SeqCst);
    assert!(done < 2000, "{done} of 2481 records were minted: the stop came late");
    let left: Vec<_> = tree(inputs.dir.path()).into_iter().map(|(path, _)| path).collect();
    assert_eq!(left, vec![std::path::PathBuf::from("budget.csv"), "script.toml".into()]);
}

#[test]
fn errors_leave_nothing_behind() {
    let inputs = TempInputs::new();
    let mut options = inputs.options("out");
    options.scheme = "C".to_owned();
    let error = build(&options).expect_err("no such scheme").to_string();
    assert_eq!(error, "the script has no scheme \"C\"; it has A, B");
    for (nodes_per_zone, file_records_max, words) in
        [(0, 1, "at least 1 node"), (1, 0, "cannot have 0 records")]
    {
        let mut options = inputs.options("out");
        options.placement = Placement { nodes_per_zone, file_records_max };
        let error = build(&options).expect_err(words);
        assert!(matches!(&error, BuildError::Placement(said) if said.contains(words)), "{error}");
    }
    std::fs::write(inputs.path("script.toml"), SCRIPT.replace("500.00", "100.00")).expect("write");
    let mut options = inputs.options("out");
    options.placement.file_records_max = 10;
    build(&options).expect("keys of 100 yuan suffice");
    assert_eq!(tree(inputs.dir.path()).iter().filter(|(path, _)| path.starts_with("out.partial")).count(), 0);
}

#[test]
fn keys_stay_within_their_budget_even_inside_a_cell() {
    // 80 packets of 95 yuan on average: a file of one batch is worth many keys of 120 yuan.
    let built = Built::new(&SCRIPT.replace("500.00", "120.00"), 1, 1000);
    assert!(built.manifest.keys.iter().all(|key| key.amount_fen <= Fen::new(12_000)));
    let used = built.manifest.keys.iter().filter(|key| key.count > 0).count();
    assert!(used >= 87, "{used} keys protect 10367.95 yuan at 120 each");
    built.verify();
}

#[test]
fn even_exposure_shows_every_sponsor_from_beginning_to_end() {
    let script = SCRIPT.replace("claims_per_user = 3", "claims_per_user = 3\nexposure = \"even\"");
    let built = Built::new(&script, 1, 1000);
    built.verify();
    for (early, count) in halves(&built.dir, &built.manifest) {
        // The middle of the file and the middle of all points differ by a packet or two.
        assert!((early - count / 2).abs() <= 3, "{early} of {count} in the first half");
    }
}

#[test]
fn without_an_instant_section_no_packet_is_instant() {
    let built = Built::new(&SCRIPT.replace("[instant]\nmin_yuan = \"5.00\"\n", ""), 2, 100);
    assert_eq!(built.summary.instant, 0);
    built.verify();
}

#[test]
fn days_are_those_of_the_events_time_zone() {
    // In UTC the last slot starts on 7 February, too.
    let script = SCRIPT
        .replace(
            "claims_per_user = 3",
            "claims_per_user = 3\nclaims_per_user_per_slot = 1\nclaims_per_user_per_day = 2",
        )
        .replace("2016-02-07T21:30:00", "2016-02-08T00:00:00")
        .replace("2016-02-07T22:00:00", "2016-02-08T00:30:00");
    let built = Built::new(&script, 1, 1000);
    built.verify();
    let roster = built.manifest.roster();
    assert_eq!(roster.format, 2);
    assert_eq!(roster.period_limits.claims_per_slot_max, Some(1));
    assert_eq!(roster.period_limits.claims_per_day_max, Some(2));
    assert_eq!(roster.period_limits.days, [0, 0, 1]);
}

#[test]
fn rules_and_pages_reach_the_roster() {
    let roster = Built::new(SCRIPT, 2, 100).manifest.roster();
    assert_eq!((roster.claims_per_user_max, roster.claims_per_sponsor_max), (3, 1));
    assert_eq!(roster.open_grace_ms, 24 * 3_600_000);
    let pages = roster.consolations.iter().map(|page| (&*page.page, page.weight, page.exposures_max));
    assert!(pages.eq([("greeting", 90, None), ("aurora-card", 10, Some(2000))]), "{roster:?}");
    let sponsors = roster.pages.iter().map(|entry| (entry.sponsor_id == 10, entry.page == "aurora-card"));
    assert!(sponsors.clone().any(|(is_named, _)| is_named), "{roster:?}");
    assert!(sponsors.into_iter().all(|(is_named, has_page)| is_named == has_page), "{roster:?}");
    assert!(!String::from_utf8(ticket::manifest::encode(&roster)).expect("text").contains("fen"));
}

fn plan() -> Plan {
    parse(("b", BUDGET.into()), ("s", SCRIPT.into())).expect("sound")
}

fn apportioned(plan: &Plan, nodes_per_zone: u8, file_records_max: u32, seed: u64) -> Apportionment {
    let placement = Placement { nodes_per_zone, file_records_max };
    let seeds = Seeds::new(&Seed::from_number(seed), plan, "A", placement);
    apportion(plan, plan.scheme("A").expect("scheme A"), placement, &seeds).expect("fits")
}

#[test]
fn the_nodes_of_the_other_zones_share_a_lost_zones_files_in_every_slot() {
    let plan = plan();
    for nodes_per_zone in [1, 2, 5] {
        let nodes = Placement { nodes_per_zone, ..Placement::default() }.nodes();
        let mut taken: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for file in apportioned(&plan, nodes_per_zone, 100, 1).files {
            let [home, next, last] = [0, 1, 2].map(|at| file.holders[at].zone());
            assert!(home != next);
            assert!(next != last);
            assert!(last != home);
            taken.entry((file.slot, home)).or_default().push(file.holders[1]);
        }
        assert_eq!(taken.len(), 9, "three slots, three zones");
        for ((slot, lost), takers) in taken {
            let others = nodes.iter().filter(|node| node.zone() != lost);
            let shares = others.map(|node| takers.iter().filter(|taker| *taker == node).count());
            let least = shares.clone().min();
            let most = shares.max();
            assert!(most <= least.map(|least| least + 1), "slot {slot}, zone {lost}: {least:?} to {most:?}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]

    #[test]
    fn every_apportionment_adds_up(nodes_per_zone in 1u8..6, file_records_max in 1u32..500, seed: u64) {
        let plan = plan();
        let apportioned = apportioned(&plan, nodes_per_zone, file_records_max, seed);
        let mut sums: BTreeMap<u32, (u64, u64)> = BTreeMap::new();
        let mut next = 0;
        for (at, file) in apportioned.files.iter().enumerate() {
            prop_assert_eq!(file.no.0 as usize, at);
            prop_assert_eq!(file.first, next);
            prop_assert!((1..=file_records_max).contains(&file.count));
            next += u64::from(file.count);
            prop_assert_eq!(file.cells.iter().map(|cell| u64::from(cell.count)).sum::<u64>(), u64::from(file.count));
            for cell in &file.cells {
                prop_assert!(cell.count > 0);
                prop_assert!(cell.keys.last <= apportioned.key_count);
                let sum = sums.entry(cell.batch).or_default();
                *sum = (sum.0 + u64::from(cell.count), sum.1 + cell.total_fen);
            }
        }
        for (at, batch) in plan.budget.batches.iter().enumerate() {
            prop_assert_eq!(sums[&(at as u32)], (batch.count, batch.total.get()));
        }
    }
}
