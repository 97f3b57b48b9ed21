//! The figures of `plan show --html` agree with the budget, and with the packets that were really minted.

use ticket::amendment::Packets;
use ticket::keys::{BuildSecret, KeyList};
use ticket::money::Fen;
use ticket::open::OpenKeyring;

use super::*;
use crate::{ByKind, Overview};

fn built() -> (Built, Overview) {
    let built = Built::new(SCRIPT, 1, 1_000);
    let overview = crate::overview(&RealDisk, &built.dir).expect("a sound build");
    (built, overview)
}

#[test]
fn every_breakdown_adds_up_to_the_budget() {
    let (built, overview) = built();
    let budget = Packets { count: built.manifest.count, amount_fen: built.manifest.amount_fen };
    assert_eq!(overview.planned.total(), budget);
    assert_eq!(ByKind::sum(overview.slots.iter().map(|slot| &slot.planned)), overview.planned);
    assert_eq!(ByKind::sum(overview.sponsors.iter().map(|sponsor| &sponsor.planned)), overview.planned);
    let mut ranges = overview.amounts.iter();
    assert_eq!(
        ranges.try_fold(Packets::default(), |sum, range| sum.checked_add(range.packets)),
        Some(budget)
    );
    for id in overview.scheme_ids() {
        let scheme = overview.scheme(id).expect("listed");
        assert_eq!(ByKind::sum(scheme.slots.iter().map(|(_, slot)| slot)), overview.planned, "{id}");
    }
}

#[test]
fn a_sketch_has_the_sums_and_the_inputs_of_the_build() {
    let (built, overview) = built();
    let inputs = TempInputs::new();
    let plan = crate::inputs::load(&RealDisk, &inputs.path("budget.csv"), &inputs.path("script.toml"));
    let sketch = crate::sketch(plan.expect("a plan"), "A").expect("a sketch");
    assert_eq!(sketch.planned, overview.planned);
    assert_eq!(sketch.manifest.batches, built.manifest.batches);
    let digests = |manifest: &Manifest| (manifest.budget_digest, manifest.script_digest);
    assert_eq!(digests(&sketch.manifest), digests(&built.manifest));
}

#[test]
fn sponsors_come_with_all_their_batches_and_the_largest_first() {
    let (_built, overview) = built();
    let sponsors = overview.sponsors.iter().map(|it| (it.name.as_str(), it.planned.total().amount_fen.get()));
    let expected =
        [("Dahlia", 760_000), ("Aurora Soda", 178_040), ("Cedar Bank", 60_777), ("Bluefin, Air", 37_978)];
    assert_eq!(sponsors.collect::<Vec<_>>(), expected);
}

#[test]
fn another_scheme_is_foreseen_to_a_packet_of_each_kind() {
    let (_built, overview) = built();
    let inputs = TempInputs::new();
    let options = BuildOptions { scheme: "B".to_owned(), ..inputs.options("b") };
    build(&options).expect("builds");
    let real = crate::overview(&RealDisk, &options.out).expect("a sound build");
    let foreseen = overview.scheme("B").expect("a scheme of the script");
    for (real, (id, foreseen)) in real.slots.iter().zip(&foreseen.slots) {
        assert_eq!(real.entry.id, *id);
        assert!(real.planned.0.keys().eq(foreseen.0.keys()), "kinds of slot {id}");
        for (kind, packets) in &real.planned.0 {
            assert!(packets.count.abs_diff(foreseen.0[kind].count) <= 1, "{kind} in slot {id}");
        }
    }
}

#[test]
fn the_estimated_spread_is_close_to_that_of_the_minted_packets() {
    const OFF_PERCENT_MAX: u64 = 3;
    let (Built { dir, manifest, _inputs, .. }, overview) = built();
    let secret = BuildSecret::load(&RealDisk, &dir.join("keys/build.key")).expect("the key");
    let keyring =
        OpenKeyring::new(&secret, manifest.build, manifest.key_count, KeyList::all(manifest.key_count));
    let mut amounts: Vec<Fen> = Vec::new();
    for entry in manifest.files.iter().map(|file| &file.entry) {
        let file = TicketFile::load(&RealDisk, &entry.path_in(&dir), entry).expect("sound");
        keyring.open_all((entry.slot, entry.no), file.all(), |_, opened| {
            amounts.push(opened.expect("a genuine record").amount);
        });
    }
    let mut covered = 0;
    for range in &overview.amounts {
        let real =
            amounts.iter().filter(|amount| (range.min_fen..=range.max_fen).contains(*amount)).count() as u64;
        let off = real.abs_diff(range.packets.count);
        assert!(off * 100 <= manifest.count * OFF_PERCENT_MAX, "{real} packets are in {range:?}");
        covered += real;
    }
    assert_eq!(covered, manifest.count, "each packet is in one range");
}

#[test]
fn a_script_that_was_edited_after_the_build_is_not_shown() {
    let (built, _) = built();
    std::fs::write(built.dir.join("script.toml"), SCRIPT.replace("A small event", "Another")).expect("write");
    let error = crate::overview(&RealDisk, &built.dir).expect_err("it was not signed");
    assert!(error.to_string().contains("script.toml: it is not the file"), "{error}");
}
