//! Random sequences of amendments, judged by decrypting every record of every edition.

use std::collections::BTreeMap;

use proptest::prelude::*;
use ticket::id::{BatchId, PacketId};
use ticket::manifest::BatchEntry;
use ticket::open::Packet;

use super::SCRIPT;
use super::amending::Evening;
use crate::{Batch, BuildError, parse};

const HEADER: &str = "batch_id,sponsor_id,sponsor_name,account,kind,count,total_yuan,min_yuan,max_yuan,split,tiers,funded_on\n";
/// Id, sponsor and kind of the small event's batches, and of two that may join.
const BATCHES: [(u16, u32, &str); 8] = [
    (1, 10, "video"),
    (2, 10, "picture"),
    (3, 11, "video"),
    (5, 12, "logo"),
    (9, 12, "logo"),
    (12, 13, "picture"),
    (20, 14, "logo"),
    (21, 15, "video"),
];
const SLOTS: [&str; 5] = ["one", "two", "three", "four", "five"];

#[derive(Clone, Debug)]
enum Row {
    Stays,
    Leaves,
    /// Count, mean amount in fen, and split.
    Becomes(u64, u64, u8),
}

#[derive(Clone, Debug)]
struct Step {
    rows: [Row; 8],
    /// Weights of the slots for each kind; `None` keeps the script.
    weights: Option<[[u64; 5]; 3]>,
    begins: bool,
    carry_from: Option<u32>,
}

fn step() -> impl Strategy<Value = Step> {
    let becomes = (1u64..1_200, prop_oneof![Just(200u64), 2u64..900], 0u8..4);
    let becomes = becomes.prop_map(|(count, mean, split)| Row::Becomes(count, mean, split));
    let row = prop_oneof![10 => Just(Row::Stays), 1 => Just(Row::Leaves), 3 => becomes];
    let weights = proptest::option::of(proptest::array::uniform3(proptest::array::uniform5(0u64..4)));
    (proptest::array::uniform8(row), weights, any::<bool>(), proptest::option::of(0u32..40))
        .prop_map(|(rows, weights, begins, carry_from)| Step { rows, weights, begins, carry_from })
}

fn yuan(fen: u64) -> String {
    format!("{}.{:02}", fen / 100, fen % 100)
}

fn row_text((id, sponsor, kind): (u16, u32, &str), count: u64, mean: u64, split: u8) -> String {
    let terms = match split {
        0 => format!("{},,,fixed,", yuan(count * mean)),
        1 => format!("{},0.01,10.00,lucky,", yuan(count * mean)),
        2 => format!("{},0.01,10.00,double-mean,", yuan(count * mean)),
        _ => format!("{},,,tiers,8.88x1;0.50x{count}", yuan(888 + 50 * count)),
    };
    let count = if split < 3 { count } else { count + 1 };
    let name =
        ["Aurora Soda", "\"Bluefin, Air\"", "Cedar Bank", "Dahlia", "Elm", "Fir"][sponsor as usize - 10];
    format!("{id},{sponsor},{name},ESC-{id},{kind},{count},{terms},2016-01-14")
}

/// Returns a script with the slots that have a weight. The last slot always has one.
fn script_text(mut weights: [[u64; 5]; 3]) -> String {
    weights.iter_mut().for_each(|of_kind| of_kind[4] += 1);
    let mut script = SCRIPT[..SCRIPT.find("[[slot]]").unwrap()].to_owned();
    let used: Vec<usize> = (0..5).filter(|slot| weights.iter().any(|of_kind| 0 < of_kind[*slot])).collect();
    for slot in &used {
        let at = |minute| format!("\"2016-02-07T{}:{minute}:00\"", 19 + slot);
        script += &format!("[[slot]]\nid = \"{}\"\nstart = {}\nend = {}\n", SLOTS[*slot], at(30), at(50));
    }
    script += "[[scheme]]\nid = \"A\"\n";
    for (kind, weights) in ["logo", "picture", "video"].into_iter().zip(weights) {
        let mut shares = weights.map(|weight| weight * 10_000 / weights.iter().sum::<u64>());
        shares[4] += 10_000 - shares.iter().sum::<u64>();
        let shares: Vec<_> =
            used.iter().map(|slot| format!("{} = {}", SLOTS[*slot], yuan(shares[*slot]))).collect();
        script += &format!("share.{kind} = {{ {} }}\n", shares.join(", "));
    }
    script
}

fn sums<'p>(packets: impl Iterator<Item = &'p Packet>) -> BTreeMap<BatchId, (u64, u64)> {
    let mut sums: BTreeMap<BatchId, (u64, u64)> = BTreeMap::new();
    for packet in packets {
        let sum = sums.entry(packet.id.batch).or_default();
        *sum = (sum.0 + 1, sum.1 + packet.amount.get());
    }
    sums
}

fn by_sponsor(evening: &Evening, fen: impl Fn(&BatchEntry) -> u64) -> BTreeMap<u32, u64> {
    let mut sums = BTreeMap::new();
    for batch in &evening.manifest.batches {
        *sums.entry(batch.sponsor_id).or_default() += fen(batch);
    }
    sums
}

/// Checks the newest edition against its budget. `funded` is raised to the most that each sponsor has needed at one time.
fn check_money(evening: &Evening, rows: &[Batch], funded: &mut BTreeMap<u32, u64>, notes: &[String]) {
    let packets = evening.packets();
    let planned = sums(packets.iter());
    let needed = |batch: &BatchEntry| match rows.iter().find(|row| row.id == batch.batch) {
        Some(row) => row.total.get(),
        None => planned.get(&batch.batch).map_or(0, |(_, fen)| *fen),
    };
    for (sponsor, fen) in by_sponsor(evening, needed) {
        let most = funded.entry(sponsor).or_default();
        *most = fen.max(*most);
    }
    assert_eq!(&by_sponsor(evening, |batch| batch.amount_fen.get()), funded);
    let stated = evening.manifest.planned().into_iter().map(|(id, it)| (id, (it.count, it.amount_fen.get())));
    assert_eq!(stated.collect::<BTreeMap<_, _>>(), planned);
    assert!(evening.manifest.batches.iter().all(|batch| needed(batch) <= batch.amount_fen.get()));
    for row in rows {
        let (count, fen) = planned.get(&row.id).copied().unwrap_or_default();
        assert!(count <= row.count && fen <= row.total.get(), "batch {} exceeds its row", row.id);
        let is_noted = notes.iter().any(|note| note.contains(&format!(" of batch {} ", row.id)));
        assert!(fen == row.total.get() || is_noted, "batch {} loses money without a word", row.id);
    }
    for packet in packets.iter().filter(|packet| !evening.begun.contains(&packet.position.slot)) {
        let row = rows.iter().find(|row| row.id == packet.id.batch).expect("a sponsor who left has packets");
        assert!((row.min..=row.max).contains(&packet.amount), "{packet:?} does not fit {row:?}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn no_order_of_amendments_spends_more_than_was_funded_or_repeats_a_packet(
        steps in proptest::collection::vec(step(), 1..7),
    ) {
        let mut evening = Evening::new(SCRIPT);
        let first_rows = super::BUDGET.lines().skip(1).map(|row| Some(row.to_owned()));
        let mut rows: Vec<Option<String>> = first_rows.chain([None, None]).collect();
        let mut script = script_text([[1; 5]; 3]);
        let mut funded = by_sponsor(&evening, |batch| batch.amount_fen.get());
        let mut ever: BTreeMap<PacketId, Packet> = evening.packets().into_iter().map(|it| (it.id, it)).collect();
        let mut notes = Vec::new();
        for step in steps {
            let next_slot = evening.manifest.slots.iter().find(|slot| !evening.begun.contains(&slot.slot));
            evening.begun.extend(next_slot.filter(|_| step.begins).map(|slot| slot.slot));
            evening.carry_from = step.carry_from;
            script = step.weights.map_or(script, script_text);
            let mut changed = rows.clone();
            for ((row, change), batch) in changed.iter_mut().zip(step.rows).zip(BATCHES) {
                match change {
                    Row::Stays => {}
                    Row::Leaves => *row = None,
                    Row::Becomes(count, mean, split) => *row = Some(row_text(batch, count, mean, split)),
                }
            }
            let budget = HEADER.to_owned() + &changed.iter().flatten().cloned().collect::<Vec<_>>().join("\n");
            let mut begun = evening.manifest.files.clone();
            begun.retain(|file| evening.begun.contains(&file.entry.slot));
            match evening.amend(&budget, &script, "A") {
                Ok(summary) => notes.extend(summary.notes),
                Err(BuildError::Amend(why)) => {
                    let reasons = ["does not cover them", "change nothing", "every slot has begun"];
                    prop_assert!(reasons.iter().any(|reason| why.contains(reason)), "{why}");
                    continue;
                }
                Err(error) => panic!("{error}"),
            }
            rows = changed;
            let plan = parse(("budget.csv", budget.into_bytes()), ("script.toml", script.clone().into_bytes()));
            let batches = plan.unwrap().budget.batches;
            check_money(&evening, &batches, &mut funded, &notes);
            prop_assert!(begun.iter().all(|file| evening.manifest.files.contains(file)));
            for packet in evening.packets() {
                prop_assert_eq!(*ever.entry(packet.id).or_insert(packet), packet);
            }
        }
    }
}
