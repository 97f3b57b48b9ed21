//! Amendments of the small event, one kind of change at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use ticket::amendment::{CarriedRange, Packets, Progress};
use ticket::digest::Digest;
use ticket::file::TicketFile;
use ticket::id::{BatchId, SlotNo};
use ticket::keys::{BuildSecret, KeyList};
use ticket::manifest::Manifest;
use ticket::money::Fen;
use ticket::open::{OpenKeyring, Packet, RecordError};
use ticket::record::Position;
use ticket::succession;
use world::UnixMs;
use world::clock::SystemClock;
use world::disk::RealDisk;
use world::rng::Seed;

use super::{BUDGET, SCRIPT, TempInputs, build, verify};
use crate::verify::load_manifest;
use crate::{AmendOptions, AmendSummary, BuildError, Watch};

const LATECOMER: &str = "20,14,Elm Books,ESC-5-L,logo,90,270.00,0.50,9.00,lucky,,2016-02-07\n";

/// The small event, and its editions so far.
pub(super) struct Evening {
    inputs: TempInputs,
    pub dir: PathBuf,
    pub manifest: Manifest,
    pub begun: BTreeSet<SlotNo>,
    /// Of each file of a slot that has begun, the records from this index on are carried over.
    pub carry_from: Option<u32>,
    runs: u64,
}

impl Evening {
    pub fn new(script: &str) -> Evening {
        Evening::with_budget(BUDGET, script)
    }

    pub fn with_budget(budget: &str, script: &str) -> Evening {
        let inputs = TempInputs::new();
        std::fs::write(inputs.path("budget.csv"), budget).unwrap();
        std::fs::write(inputs.path("script.toml"), script).unwrap();
        let options = inputs.options("original");
        build(&options).unwrap();
        let manifest = load_manifest(&RealDisk, &options.out).unwrap();
        Evening { inputs, dir: options.out, manifest, begun: BTreeSet::new(), carry_from: None, runs: 0 }
    }

    fn progress(&self) -> Progress {
        let slots = self.manifest.slots.iter().map(|slot| slot.slot);
        let over = self.manifest.files.iter().filter(|file| self.begun.contains(&file.entry.slot));
        let rests = over.filter_map(|file| {
            let from = self.carry_from.filter(|from| *from < file.entry.count)?;
            Some((file.entry.no, vec![CarriedRange { from, to: file.entry.count, generation: 0 }]))
        });
        Progress {
            now_ms: UnixMs(1_000),
            manifest: Digest::of(&std::fs::read(self.dir.join("manifest.json")).unwrap()),
            open: slots.filter(|slot| !self.begun.contains(slot)).collect(),
            unclaimed: rests.collect(),
        }
    }

    /// Amends the newest edition. The result becomes the newest one.
    pub fn amend(&mut self, budget: &str, script: &str, scheme: &str) -> Result<AmendSummary, BuildError> {
        self.runs += 1;
        std::fs::write(self.inputs.path("budget.csv"), budget).unwrap();
        std::fs::write(self.inputs.path("script.toml"), script).unwrap();
        let options = AmendOptions {
            build: self.dir.clone(),
            budget: Some(self.inputs.path("budget.csv")),
            script: Some(self.inputs.path("script.toml")),
            scheme: Some(scheme.to_owned()),
            out: self.inputs.path(&format!("edition-{}", self.runs)),
            progress: self.progress(),
            nodes_per_zone: None,
            jobs: 1,
            seed: Some(Seed::from_number(self.runs)),
        };
        let sketch = crate::sketch_amendment(&options);
        assert!(!options.out.exists());
        let clock = SystemClock::new();
        let amended = crate::amend(&options, Watch { clock: &clock, progress: &|_| (), stop: &|| false });
        assert_eq!(options.out.exists(), amended.is_ok());
        let summary = amended?;
        verify(&options.out, true).unwrap_or_else(|error| panic!("{error}"));
        self.manifest = load_manifest(&RealDisk, &options.out).unwrap();
        self.dir = options.out;
        let sums = |manifest: &Manifest| (manifest.count, manifest.amount_fen, manifest.budget_digest);
        assert_eq!(sums(&sketch.unwrap().after), sums(&self.manifest));
        Ok(summary)
    }

    fn keys(&self) -> OpenKeyring {
        let secret = BuildSecret::load(&RealDisk, &self.dir.join("keys/build.key")).unwrap();
        OpenKeyring::of(&secret, &self.manifest, KeyList::all(self.manifest.key_count))
    }

    /// Decrypts every packet that can still go out, or has.
    pub fn packets(&self) -> Vec<Packet> {
        let keys = self.keys();
        let mut packets = Vec::new();
        for entry in self.manifest.files.iter().map(|file| &file.entry) {
            let file = TicketFile::load(&RealDisk, &entry.path_in(&self.dir), entry).unwrap();
            keys.open_all((entry.slot, entry.no), file.all(), |_, opened| packets.push(opened.unwrap()));
        }
        let is_carried =
            |at: Position| self.manifest.carried_ranges(at.file).any(|it| it.contains(&at.index));
        packets.retain(|packet| !is_carried(packet.position));
        packets
    }

    /// Returns a batch's packets and fen in the slots, by their ids.
    fn of(&self, batch: u16) -> BTreeMap<String, (u64, u64)> {
        let mut slots: BTreeMap<String, (u64, u64)> = BTreeMap::new();
        for packet in self.packets().iter().filter(|packet| packet.id.batch == BatchId(batch)) {
            let sum = slots.entry(self.manifest.slot(packet.position.slot).unwrap().id.clone()).or_default();
            *sum = (sum.0 + 1, sum.1 + packet.amount.get());
        }
        slots
    }
}

fn after_the_first_slot() -> Evening {
    Evening { begun: [SlotNo(0)].into(), ..Evening::new(SCRIPT) }
}

fn slots<const N: usize>(sums: [(&str, u64, u64); N]) -> BTreeMap<String, (u64, u64)> {
    sums.map(|(slot, packets, fen)| (slot.to_owned(), (packets, fen))).into()
}

fn without_cedar() -> String {
    BUDGET.lines().filter(|row| !row.contains("Cedar")).map(|row| format!("{row}\n")).collect()
}

#[test]
fn a_sponsor_who_joins_costs_only_the_new_packets() {
    let mut evening = after_the_first_slot();
    let before = evening.manifest.clone();
    let summary = evening.amend(&format!("{BUDGET}{LATECOMER}"), SCRIPT, "A").unwrap();
    assert_eq!(summary.minted, Packets { count: 90, amount_fen: Fen::new(27_000) });
    assert!(evening.manifest.files.starts_with(&before.files));
    assert_eq!(evening.of(20), slots([("two", 30, 9_000), ("three", 60, 18_000)]));
    let changes = String::from_utf8(ticket::control::encode(&summary.changes)).unwrap();
    let frozen = r#"{"packets":[{"sponsor_id":14,"sponsor":"Elm Books","slot":"two","before":{"count":0,"amount_fen":0},"after":{"count":30,"amount_fen":9000}},{"sponsor_id":14,"sponsor":"Elm Books","slot":"three","before":{"count":0,"amount_fen":0},"after":{"count":60,"amount_fen":18000}}],"deposits":[{"batch":20,"sponsor_id":14,"sponsor":"Elm Books","amount_fen":27000}],"terms":[{"sponsor_id":14,"what":"batch 20","before":null,"after":{"text":"Elm Books, account ESC-5-L, funded on 2016-02-07, logo, lucky from 0.50 to 9.00 yuan"}}]}"#;
    assert_eq!(changes, frozen);
}

#[test]
fn a_sponsor_who_leaves_keeps_the_first_slot_and_the_deposit() {
    let mut evening = after_the_first_slot();
    let aurora = evening.of(2);
    let summary = evening.amend(&without_cedar(), SCRIPT, "A").unwrap();
    assert_eq!(evening.of(5), slots([("one", 30, 6_000)]));
    assert_eq!(evening.manifest.batch(BatchId(5)).unwrap().amount_fen, Fen::new(60_000));
    assert_eq!(evening.of(2), aurora, "the others are minted again with the same sums");
    assert!(summary.changes.packets.iter().all(|change| change.sponsor_id == 12));
}

#[test]
fn a_record_of_a_replaced_file_does_not_open_any_more() {
    let mut evening = after_the_first_slot();
    let entry = evening.manifest.files.last().unwrap().entry.clone();
    let file = TicketFile::load(&RealDisk, &entry.path_in(&evening.dir), &entry).unwrap();
    let record = file.records().next().unwrap();
    let at = Position { slot: entry.slot, file: entry.no, index: 0 };
    assert!(evening.keys().open(at, &record).is_ok());
    evening.amend(&without_cedar(), SCRIPT, "A").unwrap();
    assert_eq!(evening.keys().open(at, &record), Err(RecordError::UnknownKey(record.key_id())));
}

#[test]
fn another_scheme_divides_only_what_is_left() {
    let mut evening = after_the_first_slot();
    let summary = evening.amend(BUDGET, SCRIPT, "B").unwrap();
    assert_eq!(evening.of(5), slots([("one", 30, 6_000), ("two", 135, 27_000), ("three", 135, 27_000)]));
    assert_eq!(evening.of(3), slots([("two", 500, 37_978)]), "all faces of the tiers move");
    assert_eq!(evening.of(2), slots([]), "scheme B has pictures only in the first slot");
    assert!(summary.notes.iter().any(|note| note.starts_with("1080.07 yuan of batch 2 have no slot left")));
}

#[test]
fn the_rest_of_a_slot_that_is_over_is_carried_once() {
    let mut evening = Evening { carry_from: Some(0), ..after_the_first_slot() };
    evening.amend(BUDGET, SCRIPT, "A").unwrap();
    assert_eq!(evening.of(5), slots([("two", 100, 20_000), ("three", 200, 40_000)]));
    let again = evening.amend(BUDGET, SCRIPT, "A").unwrap_err();
    assert!(again.to_string().contains("change nothing"), "{again}");
}

#[test]
fn a_lower_row_keeps_its_deposit_and_a_higher_one_adds_only_the_difference() {
    let mut evening = after_the_first_slot();
    let row = |count: u32| BUDGET.replace("300,600.00", &format!("{count},{}.00", 2 * count));
    assert!(evening.amend(&row(120), SCRIPT, "A").unwrap().changes.deposits.is_empty());
    assert_eq!(evening.of(5), slots([("one", 30, 6_000), ("two", 30, 6_000), ("three", 60, 12_000)]));
    let raised = evening.amend(&row(330), SCRIPT, "A").unwrap();
    assert_eq!(raised.changes.deposits[0].amount_fen, Fen::new(6_000));
    assert_eq!(raised.minted.count, 210);
}

#[test]
fn a_slot_that_is_added_gets_a_new_number_and_its_own_day() {
    let script = SCRIPT.replace("claims_per_user = 3", "claims_per_user = 3\nclaims_per_user_per_day = 2");
    let mut evening = Evening { begun: [SlotNo(0)].into(), ..Evening::new(&script) };
    let moved =
        script.replace("three", "encore").replace("07T21:30", "08T21:30").replace("07T22:00", "08T22:00");
    evening.amend(BUDGET, &moved, "A").unwrap();
    let slots: Vec<_> = evening.manifest.slots.iter().map(|slot| (slot.slot.0, &*slot.id)).collect();
    assert_eq!(slots, [(0, "one"), (1, "two"), (4, "encore")], "number 3 is the blank slot");
    assert_eq!([0, 1, 4].map(|slot| evening.manifest.period_limits.day_of(SlotNo(slot))), [0, 0, 1]);
    assert_eq!(evening.of(5)["encore"], (180, 36_000));
}

#[test]
fn what_cannot_be_amended_is_refused_with_its_place_and_the_fix() {
    let mut evening = after_the_first_slot();
    for (budget, script, expected) in [
        (
            BUDGET.replace("300,600.00", "29,58.00"),
            SCRIPT.to_owned(),
            "line 5 of the budget: batch 5 has 30 packets",
        ),
        (BUDGET.replace("12,13,Dahlia", "12,15,Dahlia"), SCRIPT.to_owned(), "give new money a new batch_id"),
        (
            BUDGET.to_owned(),
            SCRIPT.replace("claims_per_user = 3", "claims_per_user = 4"),
            "changes claims_per_user",
        ),
        (BUDGET.to_owned(), SCRIPT.replace("id = \"small\"", "id = \"other\""), "changes event.id"),
        (BUDGET.to_owned(), SCRIPT.to_owned(), "change nothing"),
    ] {
        let error = evening.amend(&budget, &script, "A").unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    evening.begun = [0, 1, 2].map(SlotNo).into();
    assert!(evening.amend(BUDGET, SCRIPT, "B").unwrap_err().to_string().contains("every slot has begun"));
}

#[test]
fn once_every_slot_has_begun_a_brand_can_change_and_no_money_with_it() {
    let mut evening = after_the_first_slot();
    evening.begun = [0, 1, 2].map(SlotNo).into();
    let files = evening.manifest.files.clone();
    let script = format!("{SCRIPT}\n[brand]\nend_text = 'Goodbye'\n");
    let other_account = BUDGET.replace("ESC-3-L", "ESC-9");
    for (budget, scheme) in [(other_account.as_str(), "A"), (BUDGET, "B")] {
        let error = evening.amend(budget, &script, scheme).unwrap_err().to_string();
        assert!(error.contains("only the brand"), "{error}");
    }
    evening.amend(BUDGET, &script, "A").unwrap();
    assert_eq!(evening.manifest.files, files);
    assert!(evening.manifest.campaign.unwrap().brand.words.values().eq(["Goodbye"]));
}

#[test]
fn a_renumbered_row_and_another_account_are_pointed_out() {
    let budget = BUDGET.replace("12,13,Dahlia", "14,13,Dahlia").replace("ESC-3-L", "ESC-9");
    let notes = after_the_first_slot().amend(&budget, SCRIPT, "A").unwrap().notes;
    assert!(notes[0].ends_with("batch 5 goes to account ESC-9, and no longer to ESC-3-L"), "{notes:?}");
    assert!(notes[1].contains("batch 14 hands out 7600.00 yuan in addition"), "{notes:?}");
}

#[test]
fn two_amendments_of_one_edition_share_no_packet_id_and_no_key() {
    let mut evening = after_the_first_slot();
    let original = (evening.dir.clone(), evening.manifest.clone());
    let budget = format!("{BUDGET}{LATECOMER}");
    evening.amend(&budget, SCRIPT, "A").unwrap();
    let entry = evening.manifest.files.last().unwrap().entry.clone();
    let record = TicketFile::load(&RealDisk, &entry.path_in(&evening.dir), &entry).unwrap().records().next();
    let first: BTreeSet<_> = evening.packets().iter().map(|packet| packet.id).collect();

    (evening.dir, evening.manifest) = original;
    evening.amend(&budget, SCRIPT, "A").unwrap();
    let mut new = evening.packets().into_iter().filter(|packet| packet.id.batch == BatchId(20));
    assert!(new.all(|packet| !first.contains(&packet.id)));
    let at = Position { slot: entry.slot, file: entry.no, index: 0 };
    assert!(matches!(evening.keys().open(at, &record.unwrap()), Err(RecordError::BadTag(_))));
}

#[test]
fn a_successor_that_hides_a_change_is_not_accepted() {
    let mut evening = after_the_first_slot();
    let before = evening.manifest.clone();
    evening.amend(&format!("{BUDGET}{LATECOMER}"), SCRIPT, "A").unwrap();
    let digest = evening.manifest.amendments[0].base;
    let check = |forge: &dyn Fn(&mut Manifest), expected: &str| {
        let mut forged = evening.manifest.clone();
        forge(&mut forged);
        let error = succession::check(&before, digest, &forged).unwrap_err();
        assert!(error.contains(expected), "{error}");
    };
    assert_eq!(succession::check(&before, digest, &evening.manifest), Ok(()));
    check(&|it| it.batches[0].account = "MINE".to_owned(), "misstates its changes");
    check(&|it| it.amendments[0].changes.deposits.clear(), "misstates its changes");
    check(&|it| it.batches[0].amount_fen = Fen::new(1), "takes money from a sponsor");
    check(&|it| it.claims_per_user_max = 9, "limits");
    check(&|it| it.files[0].entry.digest = Digest::of(b"other"), "alters a file");
    check(&|it| it.amendments[0].base = Digest::of(b"other"), "another edition");
}

#[test]
fn verify_finds_a_changed_earlier_budget() {
    let mut evening = after_the_first_slot();
    evening.amend(BUDGET, SCRIPT, "B").unwrap();
    let path = evening.dir.join("earlier/0/budget.csv");
    std::fs::write(&path, std::fs::read_to_string(&path).unwrap().replace("Dahlia", "Dahlio")).unwrap();
    assert!(verify(&evening.dir, false).unwrap_err().to_string().contains("budget.csv"));
}
