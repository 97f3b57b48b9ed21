//! Whatever happens to a build directory, verification says so: damage, and forgeries that only opening
//! every record can find, because the forger had all the keys.

use std::collections::BTreeMap;

use rand::Rng;
use ticket::file::{TicketFile, TicketFileHeader, write_file};
use ticket::id::{EventTag, KeyId};
use ticket::keys::{BuildSecret, KeyList};
use ticket::limits::RECORD_LEN;
use ticket::manifest::{Manifest, SlotEntry, WindowEntry, publish_signed};
use ticket::mint::RecordSealer;
use ticket::money::Fen;
use ticket::open::{OpenKeyring, Packet};
use ticket::record::{Flags, Kind, Position, Record};
use ticket::sign::SigningKey;
use world::disk::RealDisk;
use world::rng::Seed;

use super::{Built, SCRIPT, TempInputs, build, tree, verify};
use crate::instant::{encode, write_list};
use crate::{InstantFile, VerifyError};

/// Everything needed to forge a build.
impl Built {
    fn secret(&self) -> BuildSecret {
        BuildSecret::load(&RealDisk, &self.dir.join("keys/build.key")).expect("a key")
    }

    fn records(&self, file: usize) -> Vec<Record> {
        let entry = &self.manifest.files[file].entry;
        let loaded = TicketFile::load(&RealDisk, &entry.path_in(&self.dir), entry).expect("sound");
        loaded.records().collect()
    }

    fn seal(&self, key: KeyId, packet: &Packet, amount: Fen, flags: Flags) -> Record {
        let sealer = RecordSealer::new(&self.secret(), self.manifest.build, key);
        sealer.seal(packet.position, packet.id.batch, packet.id.serial, amount, flags)
    }

    /// Returns the first packet of a file that is as wanted, and its place.
    fn find(&self, file: usize, wanted: impl Fn(&Packet) -> bool) -> (usize, Packet) {
        let keys = self.manifest.key_count;
        let entry = &self.manifest.files[file].entry;
        let at = |index| Position { slot: entry.slot, file: entry.no, index };
        let keyring = OpenKeyring::new(&self.secret(), self.manifest.build, keys, KeyList::all(keys));
        let packets = (0..).zip(self.records(file)).map(|(index, record)| keyring.open(at(index), &record));
        let mut packets = packets.map(|packet| packet.expect("genuine")).enumerate();
        packets.find(|(_, packet)| wanted(packet)).expect("the small event has such a packet")
    }

    /// Writes `records` as a file, with another one in this place, and signs everything again.
    fn replace(&mut self, file: usize, records: &[Record], at: usize, record: Record) {
        let mut records = records.to_vec();
        records[at] = record;
        let build = self.manifest.build;
        let event = EventTag::of(&self.manifest.event);
        let entry = &mut self.manifest.files[file].entry;
        let slot = entry.slot;
        let home = entry.home;
        let no = entry.no;
        let count = entry.count;
        let header = TicketFileHeader { event, build, slot, home, no, count };
        let written = write_file(&entry.path_in(&self.dir), &header, records);
        entry.digest = written.expect("written").digest;
        self.sign();
    }

    fn sign(&self) {
        let key = SigningKey::load(&RealDisk, &self.dir.join("keys/sign.key")).expect("a key");
        let at = |name: &str| self.dir.join(name);
        publish_signed(&RealDisk, &at("manifest.json"), &self.manifest, &key).expect("signed");
        publish_signed(&RealDisk, &at("roster.json"), &self.manifest.roster(), &key).expect("signed");
    }

    /// Signatures and digests are in order, yet the records tell.
    fn check(&self, wanted: &str) {
        verify(&self.dir, false).unwrap_or_else(|error| panic!("the forgery is clumsy: {error}"));
        let error = verify(&self.dir, true).expect_err(wanted).to_string();
        assert!(error.contains(wanted), "wanted {wanted:?}, got:\n{error}");
    }
}

#[test]
fn a_record_that_is_not_the_plans_is_found() {
    let mut forger = Built::new(SCRIPT, 2, 1000);
    let records = forger.records(0);
    forger.replace(0, &records, 0, records[0]);
    verify(&forger.dir, true).unwrap_or_else(|error| panic!("an honest copy passes: {error}"));

    let mut noise = records[0];
    noise.0[RECORD_LEN - 1] ^= 1;
    assert_eq!(forger.manifest.files[0].entry.slot, forger.manifest.files[1].entry.slot);
    let first = forger.find(0, |_| true).1.position;
    let moved = |file, index| {
        let packet = Packet { position: first, ..forger.find(file, |it| it.position.index == index).1 };
        forger.seal(packet.key, &packet, packet.amount, packet.flags)
    };
    // File 0 holds packets of batch 5: two yuan each.
    let (at, packet) = forger.find(0, |packet| packet.flags.kind() == Kind::Logo);
    let Packet { key, amount, flags, .. } = packet;
    let other_key = KeyId(if key.0 == 1 { 2 } else { 1 });
    let sealed = |key, amount, flags| forger.seal(key, &packet, amount, flags);
    let cases = [
        (0, records[1], "is not genuine under key"),
        (0, moved(0, 1), "appears twice"),
        (0, moved(1, 0), "does not belong in this file"),
        (0, noise, "is not genuine under key"),
        (at, sealed(key, Fen::new(201), flags), "holds 2.01 yuan, but its batch allows 2.00 to 2.00"),
        (at, sealed(key, amount, Flags::new(Kind::Video, false)), "is a video packet, but its batch is logo"),
        (at, sealed(key, amount, Flags::new(Kind::Logo, true)), "is marked wrongly for instant credit"),
        (at, sealed(other_key, amount, flags), "the manifest says"),
    ];
    for (at, record, wanted) in cases {
        forger.replace(0, &records, at, record);
        forger.check(wanted);
    }
}

#[test]
fn one_fen_too_much_or_too_little() {
    let mut forger = Built::new(SCRIPT, 2, 1000);
    let holds = |file: &usize| forger.manifest.files[*file].batches.iter().any(|part| part.batch.0 == 2);
    let file = (2..forger.manifest.files.len()).find(holds).expect("a file with packets of batch 2");
    let wanted = |packet: &Packet| packet.id.batch.0 == 2 && (3..400).contains(&packet.amount.get());
    let (at, packet) = forger.find(file, wanted);
    let records = forger.records(file);
    for fen in [packet.amount.get() + 1, packet.amount.get() - 1] {
        let forged = forger.seal(packet.key, &packet, Fen::new(fen), packet.flags);
        forger.replace(file, &records, at, forged);
        forger.check("of batch 2, but the manifest says");
        forger.check("batch 2 holds 900 packets of 1080.0");
    }
}

#[test]
fn a_tier_exchanged_for_another() {
    let mut forger = Built::new(SCRIPT, 2, 1000);
    let last = forger.manifest.files.len() - 1;
    let (at, packet) = forger.find(last, |packet| packet.id.batch.0 == 3 && packet.amount.get() == 50);
    let records = forger.records(last);
    for (fen, wanted) in [
        (188, "the tiers of batch 3 do not match the budget"),
        (100, "holds 1.00 yuan, which is not a tier of its batch"),
    ] {
        let forged = forger.seal(packet.key, &packet, Fen::new(fen), packet.flags);
        forger.replace(last, &records, at, forged);
        forger.check(wanted);
    }
}

#[test]
fn an_instant_list_with_another_packet() {
    let mut forger = Built::new(SCRIPT, 2, 1000);
    let path = forger.dir.join("instant.bin");
    let build = forger.manifest.build;
    let list = InstantFile::load(&RealDisk, &path, build, &forger.manifest.instant).expect("sound");
    let packets = list.blocks().flat_map(|block| block.expect("readable"));
    let mut entries: Vec<u128> = packets.map(|(packet, amount)| encode(packet, amount)).collect();
    // One serial more, the same amount: sums agree, the set does not.
    entries[0] += 1 << 32;
    let mut bytes = Vec::new();
    let count = entries.len() as u64;
    let written = write_list(&mut bytes, build, count, [Ok(entries)].into_iter());
    let (size_bytes, digest) = written.expect("memory");
    std::fs::write(&path, bytes).expect("write");
    forger.manifest.instant.size_bytes = size_bytes;
    forger.manifest.instant.digest = digest;
    forger.sign();
    forger.check("the instant list differs from the packets that are marked for instant credit");
}

fn window(of: &SlotEntry) -> WindowEntry {
    let SlotEntry { slot, start_ms, end_ms, .. } = *of;
    WindowEntry { slot, start_ms, end_ms, rules: BTreeMap::new() }
}

#[test]
fn a_manifest_that_is_not_the_budgets_and_the_scripts() {
    let mut forger = Built::new(SCRIPT, 2, 1000);
    let honest = forger.manifest.clone();
    type Alter = fn(&mut Manifest);
    let cases: [(Alter, &str); 12] = [
        (|it| it.batches[0].account = "ESC-MINE".to_owned(), "batches do not match budget.csv"),
        (|it| it.batches[0].max_fen = it.batches[0].amount_fen, "batches do not match budget.csv"),
        (|it| it.slots[0].start_ms.0 += 1, "slots do not match script.toml"),
        (|it| it.key_budget_fen = it.amount_fen, "key budget or instant amount"),
        (|it| it.instant.min_fen = Fen::new(1), "key budget or instant amount"),
        (|it| it.claims_per_user_max += 1, "limits per user or time to open"),
        (|it| it.claims_per_sponsor_max += 1, "limits per user or time to open"),
        (|it| it.open_grace_ms += 1, "limits per user or time to open"),
        (|it| it.consolations[0].weight += 1, "pages or exposures"),
        (|it| it.consolations[0].sponsor_id = Some(10), "pages or exposures"),
        (|it| it.windows.push(window(&it.slots[0])), "windows do not match script.toml"),
        (|it| it.scheme = "B".to_owned(), "logo packets: its share is 33.33 %"),
    ];
    for (change, wanted) in cases {
        forger.manifest = honest.clone();
        change(&mut forger.manifest);
        forger.sign();
        let error = verify(&forger.dir, false).expect_err(wanted).to_string();
        assert!(error.contains(wanted), "wanted {wanted:?}, got:\n{error}");
    }
}

#[test]
fn one_flipped_bit_anywhere_is_found() {
    let built = Built::new(SCRIPT, 1, 400);
    let mut rng = Seed::from_number(9).stream(0);
    for (name, content) in tree(&built.dir) {
        let path = built.dir.join(&name);
        // Every bit of the first and last byte, and some between.
        let last = (content.len() - 1) * 8;
        let mut bits: Vec<usize> = (0..8).chain(last..last + 8).collect();
        bits.extend((0..12).map(|_| (rng.next_u64() % (content.len() as u64 * 8)) as usize));
        for bit in bits {
            let mut flipped = content.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            std::fs::write(&path, &flipped).expect("write");
            let found = matches!(verify(&built.dir, false), Err(VerifyError::Failed(_)));
            assert!(found, "bit {bit} of {} was not missed", name.display());
        }
        std::fs::write(&path, &content).expect("write");
    }
    built.verify(); // Everything was put back.
}

#[test]
fn what_is_missing_or_foreign_is_found() {
    let built = Built::new(SCRIPT, 2, 100);
    for (name, content) in tree(&built.dir) {
        let optional = ["build.key", "seal.key", "proof.key", "sign.key"];
        let path = built.dir.join(&name);
        std::fs::remove_file(&path).expect("remove");
        let found = verify(&built.dir, false);
        let may_miss = optional.iter().any(|key| name.ends_with(key));
        assert_eq!(found.is_ok(), may_miss, "without {}: {found:?}", name.display());
        std::fs::write(&path, content).expect("write");
    }
    for name in ["files/000999.hbt", "notes.txt", "keys/old.key", "files/000000.hbt.partial"] {
        let path = built.dir.join(name);
        std::fs::write(&path, b"stranger").expect("write");
        let error = verify(&built.dir, false).expect_err(name).to_string();
        assert!(error.contains(name), "{error}");
        std::fs::remove_file(&path).expect("remove");
    }
    std::fs::remove_file(built.dir.join("keys/build.key")).expect("remove");
    let error = verify(&built.dir, true).expect_err("no key to open with").to_string();
    assert!(error.contains("build.key"), "{error}");
}

#[test]
fn files_and_documents_of_another_build_are_found() {
    let inputs = TempInputs::new();
    assert!(matches!(verify(inputs.dir.path(), false), Err(VerifyError::NotFound(_))), "no build at all");
    let first = inputs.options("first");
    let mut second = inputs.options("second");
    second.seed = Some(Seed::from_number(8));
    build(&first).expect("builds");
    build(&second).expect("builds");
    let documents = "files/000000.hbt manifest.json roster.json instant.bin";
    let keys = "keys/build.key keys/sign.pub keys/sign.key";
    for name in documents.split(' ').chain(keys.split(' ')) {
        let own = std::fs::read(first.out.join(name)).expect("read");
        std::fs::copy(second.out.join(name), first.out.join(name)).expect("copy");
        let found = verify(&first.out, true);
        assert!(matches!(found, Err(VerifyError::Failed(_))), "{name} of another build passed");
        std::fs::write(first.out.join(name), own).expect("write");
    }
    verify(&first.out, true).expect("everything was put back");
}
