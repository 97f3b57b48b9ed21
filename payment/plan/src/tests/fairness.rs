//! Money splits exactly whatever the order is, and as its method promises. Slots keep their shares as a
//! whole, and chance favours no slot, zone, node or file.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use proptest::prelude::*;
use ticket::money::{Fen, Tally};
use world::rng::Seed;

use super::{BUDGET, SCRIPT, mean_and_deviation};
use crate::Placement;
use crate::amount::{SplitScratch, amounts, spread, sub_budgets};
use crate::apportion::{SlotShare, apportion, divide, judge};
use crate::budget::{Batch, Split};
use crate::inputs::{Plan, parse};
use crate::seeds::Seeds;

/// A plan of these lines (without id, sponsor and day) with these shares of the slots for all kinds.
fn plan(lines: &[String], shares: [u32; 3]) -> Plan {
    let mut budget = BUDGET.lines().next().expect("a header").to_owned();
    for (at, line) in lines.iter().enumerate() {
        write!(budget, "\n{at},{},Sponsor {at},ESC-{at},{line},2016-01-14", at + 10).expect("a string");
    }
    let percent = |share: u32| format!("{}.{:02}", share / 100, share % 100);
    let [one, two, three] = shares.map(percent);
    let slots = format!("{{ one = {one}, two = {two}, three = {three} }}");
    let head = &SCRIPT[..SCRIPT.find("[[scheme]]").expect("schemes")];
    let scheme = format!(
        "{head}[[scheme]]\nid = \"A\"\nshare.logo = {slots}\nshare.picture = {slots}\nshare.video = {slots}\n"
    );
    let scheme = scheme.replace("500.00", "200000.00");
    parse(("b", budget.into()), ("s", scheme.into())).unwrap_or_else(|errors| panic!("{errors}"))
}

fn prize(fen: u64) -> String {
    let yuan = format!("{}.{:02}", fen / 100, fen % 100);
    format!("logo,1,{yuan},{yuan},{yuan},fixed,")
}

fn divided(plan: &Plan, seed: u64) -> Vec<Vec<SlotShare>> {
    let seeds = Seeds::new(&Seed::from_number(seed), plan, "A", Placement::default());
    divide(plan, plan.scheme("A").expect("scheme A"), &seeds)
}

/// Checks a division as `plan verify` does, and that each tier is within one packet of its share.
fn check(plan: &Plan, shares: [u32; 3], seed: u64) {
    let mut found = BTreeMap::new();
    for ((slot, share), parts) in (0u16..).zip(shares).zip(divided(plan, seed)) {
        for (at, batch) in (0u32..).zip(&plan.budget.batches) {
            let part = parts.iter().find(|part| part.batch == at).cloned().unwrap_or_default();
            found.insert((slot, at), Tally::new(part.count, Fen::new(part.total_fen)));
            for (tier, face) in batch.split.tiers().iter().enumerate() {
                let count = part.tiers.get(tier).copied().unwrap_or(0);
                let due = face.count as f64 * f64::from(share) / 10_000.0;
                assert!((count as f64 - due).abs() < 1.0, "{part:?} of {batch:?}");
            }
        }
    }
    assert_eq!(judge(plan, plan.scheme("A").expect("scheme A"), &found), Vec::<String>::new());
}

#[test]
fn sixty_single_prizes_keep_the_shares() {
    let lines: Vec<String> = (1..=60).map(|at| prize(at * at * 7)).collect();
    let shares = [3000, 3000, 4000];
    let plan = plan(&lines, shares);
    for seed in 0..100 {
        check(&plan, shares, seed);
        assert_eq!(divided(&plan, seed).iter().map(Vec::len).collect::<Vec<_>>(), [18, 18, 24]);
    }
}

/// Compares counts with equal or given chances; a fair draw fails once in a million times.
fn check_chances(what: &str, seen: &[f64], chances: &[f64]) {
    let total: f64 = seen.iter().sum();
    let expected = chances.iter().map(|chance| chance * total);
    let chi_square: f64 = seen.iter().zip(expected).map(|(seen, due)| (seen - due).powi(2) / due).sum();
    // Wilson and Hilferty's approximation of the point with 4.75 standard deviations.
    let degrees = seen.len() as f64 - 1.0;
    let spread = 2.0 / (9.0 * degrees);
    let limit = degrees * (1.0 - spread + 4.75 * spread.sqrt()).powi(3);
    assert!(chi_square < limit, "{what}: {chi_square:.1} of {limit:.1}: {seen:?}");
}

#[test]
fn over_a_thousand_seeds_every_order_meets_every_slot_zone_node_and_file() {
    const SEEDS: u64 = 1000;
    // 15, 15 and 20 packets over six nodes with two files each: nothing divides evenly.
    let lines: Vec<String> = (1..=50).map(|at| prize(at * 100)).collect();
    let plan = plan(&lines, [3000, 3000, 4000]);
    let placement = Placement { nodes_per_zone: 2, file_records_max: 100 };
    let nodes = placement.nodes();
    let mut met = vec![vec![0f64; 36]; lines.len()];
    for seed in 0..SEEDS {
        let seeds = Seeds::new(&Seed::from_number(seed), &plan, "A", placement);
        let scheme = plan.scheme("A").expect("scheme A");
        let files = apportion(&plan, scheme, placement, &seeds).expect("fits").files;
        assert_eq!(files.len(), 36);
        for (at, file) in files.iter().enumerate() {
            assert_eq!((usize::from(file.slot.0), file.holders[0]), (at / 12, nodes[at % 12 / 2]));
            file.cells.iter().for_each(|cell| met[cell.batch as usize][at] += f64::from(cell.count));
        }
    }
    let files: Vec<f64> = (0..36).map(|at| if at < 24 { 0.3 } else { 0.4 } / 12.0).collect();
    let by = |seen: &[f64], place: fn(usize) -> usize, places: usize| {
        let mut sums = vec![0f64; places];
        seen.iter().enumerate().for_each(|(at, seen)| sums[place(at)] += seen);
        sums
    };
    for (order, seen) in met.iter().enumerate() {
        assert_eq!(seen.iter().sum::<f64>(), SEEDS as f64, "one prize in each build");
        check_chances(&format!("order {order} and files"), seen, &files);
        check_chances(&format!("order {order} and slots"), &by(seen, |at| at / 12, 3), &[0.3, 0.3, 0.4]);
        check_chances(&format!("order {order} and zones"), &by(seen, |at| at % 12 / 4, 3), &[1.0 / 3.0; 3]);
        check_chances(&format!("order {order} and nodes"), &by(seen, |at| at % 12 / 2, 6), &[1.0 / 6.0; 6]);
    }
    // What does not divide is one packet a file at most, so the sizes of files tell a favour at once.
    for (at, chance) in files.iter().enumerate() {
        let packets = met.iter().map(|seen| seen[at]).sum::<f64>();
        let due = chance * 50.0 * SEEDS as f64;
        let deviation = (0.25 * SEEDS as f64).sqrt();
        assert!((packets - due).abs() < 5.0 * deviation, "file {at} has {packets} packets, not {due}");
    }
}

/// An order of any split, small enough that its rounding matters.
fn order() -> impl Strategy<Value = String> {
    let yuan = |fen: u64| format!("{}.{:02}", fen / 100, fen % 100);
    let kind = prop_oneof![Just("logo"), Just("video")];
    let tiers = proptest::collection::btree_map(1u64..20_000, 1u64..6, 1..6);
    let split = prop_oneof![
        (1u64..20, 1u64..20_000).prop_map(move |(count, face)| {
            format!("{count},{},{face},{face},fixed,", yuan(count * face), face = yuan(face))
        }),
        (1u64..50, 1u64..10_000, 0u64..10_000).prop_map(move |(count, least, more)| {
            let total = count * least + more.min(count * 10_000);
            format!("{count},{},{},{},lucky,", yuan(total), yuan(least), yuan(least + 10_000))
        }),
        tiers.prop_map(move |tiers| {
            let faces: BTreeMap<u64, u64> = tiers;
            let count: u64 = faces.values().sum();
            let total: u64 = faces.iter().map(|(face, n)| face * n).sum();
            let text: Vec<String> = faces.iter().map(|(face, n)| format!("{}x{n}", yuan(*face))).collect();
            format!("{count},{},0.01,200.00,tiers,{}", yuan(total), text.join(";"))
        }),
    ];
    (kind, split).prop_map(|(kind, rest)| format!("{kind},{rest}"))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn every_slot_keeps_its_share_of_any_budget(
        lines in proptest::collection::vec(order(), 1..80), one in 0u32..=10_000, two in 0u32..=10_000, seed: u64,
    ) {
        let first = one.min(two);
        let second = one.max(two);
        let shares = [first, second - first, 10_000 - second];
        check(&plan(&lines, shares), shares, seed);
    }
}

fn batch(split: Split, count: u64, total: u64, (min, max): (u64, u64)) -> Batch {
    let [total, min, max] = [total, min, max].map(Fen::new);
    let line = format!("logo,{count},{total},{min},{max},{},", split.name());
    plan(&[line], [10_000, 0, 0]).budget.batches.remove(0)
}

fn split(method: Split, count: u32, total: u64, bounds: (u64, u64), seed: u64) -> Vec<u32> {
    let batch = batch(method, u64::from(count), total, bounds);
    let mut made = Vec::new();
    let mut rng = Seed::from_number(seed).stream(0);
    amounts(&mut rng, &batch, (count, total, &[]), &mut SplitScratch::default(), &mut made);
    made
}

#[test]
fn double_mean_is_uniform_and_fair_from_the_first_to_the_last() {
    let made = split(Split::DoubleMean, 20_000, 20_000 * 101, (1, 10_000), 1);
    let (mean, deviation) = mean_and_deviation(&made[..15_000]);
    assert!((mean - 101.0).abs() < 5.0, "{mean}");
    assert!((deviation - 57.7).abs() < 6.0, "uniform from 1 to 201 deviates by 57.7: {deviation}");
    // Twice the mean passes the maximum.
    let made = split(Split::DoubleMean, 20_000, 20_000 * 80, (1, 100), 2);
    let (early, _) = mean_and_deviation(&made[..5000]);
    let (late, deviation) = mean_and_deviation(&made[10_000..15_000]);
    assert!((early - late).abs() < 4.0, "the mean drifts from {early} to {late}");
    assert!(deviation > 8.0, "the amounts differ: {deviation}");
    // 1.4 fen each: rounding must not leave everything to the last packets.
    let made = split(Split::DoubleMean, 30_000, 42_000, (1, 100), 3);
    let (early, _) = mean_and_deviation(&made[..10_000]);
    let (late, _) = mean_and_deviation(&made[15_000..25_000]);
    assert!((early - 1.4).abs() < 0.05, "{early} then {late}");
    assert!((late - 1.4).abs() < 0.1, "{early} then {late}");
}

#[test]
fn lucky_gives_many_small_and_few_large() {
    let made = split(Split::Lucky, 50_000, 50_000 * 200, (1, 100_000), 4);
    let (mean, deviation) = mean_and_deviation(&made);
    assert!((mean - 200.0).abs() < 1e-9, "{mean}");
    assert!((deviation - 199.0).abs() < 6.0, "exponential amounts deviate by their mean: {deviation}");
    let below = made.iter().filter(|amount| **amount < 139).count() as f64 / 50_000.0;
    assert!((below - 0.5).abs() < 0.02, "half lie below mean times ln 2: {below}");
}

#[test]
fn the_money_of_a_single_packet_varies_between_files() {
    let counts = vec![1u32; 2000];
    for method in [Split::Lucky, Split::DoubleMean] {
        let batch = batch(method, 2000, 200_000, (1, 10_000));
        let mut rng = Seed::from_number(5).stream(0);
        let parts: Vec<u32> =
            sub_budgets(&mut rng, &batch, 200_000, &counts).iter().map(|part| *part as u32).collect();
        let (_, deviation) = mean_and_deviation(&parts);
        assert!(deviation > 50.0, "{:?} gives every file the mean: {deviation}", batch.split);
    }
}

proptest! {
    #[test]
    fn parts_add_up_and_respect_their_caps(
        places in proptest::collection::vec((0u64..1 << 40, 0u64..5000), 1..60),
        part in 0.0f64..=1.0, seed: u64,
    ) {
        let (weights, caps): (Vec<u64>, Vec<u64>) = places.into_iter().unzip();
        let total = (caps.iter().sum::<u64>() as f64 * part) as u64;
        let mut parts = Vec::new();
        spread(&mut Seed::from_number(seed).stream(0), total, &weights, |at| caps[at], &mut parts);
        prop_assert_eq!(parts.iter().sum::<u64>(), total);
        prop_assert!(parts.iter().zip(&caps).all(|(part, cap)| part <= cap));
    }

    #[test]
    fn every_order_splits_exactly(
        counts in proptest::collection::vec(1u32..3000, 1..12),
        min in 1u64..2000, width in 0u64..3_000_000, part in 0.0f64..=1.0, seed: u64, lucky: bool,
    ) {
        let max = (min + width).min((1 << 24) - 1);
        let count: u64 = counts.iter().map(|count| u64::from(*count)).sum();
        let room = count * (max - min);
        let total = count * min + ((room as f64 * part) as u64).min(room);
        let method = if lucky { Split::Lucky } else { Split::DoubleMean };
        let batch = batch(method, count, total, (min, max));
        let mut rng = Seed::from_number(seed).stream(1);
        // `sub_budgets` and `amounts` assert sums and bounds themselves; what they must not do is fail.
        let parts = sub_budgets(&mut rng, &batch, total, &counts);
        prop_assert_eq!(parts.iter().sum::<u64>(), total);
        for (count, part) in counts.iter().zip(parts) {
            let mut made = Vec::new();
            amounts(&mut rng, &batch, (*count, part, &[]), &mut SplitScratch::default(), &mut made);
            prop_assert_eq!(made.iter().map(|amount| u64::from(*amount)).sum::<u64>(), part);
            prop_assert!(made.iter().all(|amount| (min..=max).contains(&u64::from(*amount))));
        }
    }
}
