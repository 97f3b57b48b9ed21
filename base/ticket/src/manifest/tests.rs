//! What is signed loads; what is altered, unsigned or contradicts itself does not.

use std::fs;

use world::disk::RealDisk;

use super::*;

fn file(no: u32, slot: u16, home: &str, parts: &[(u16, u32, u64)]) -> ManifestFile {
    let home: NodeId = home.parse().expect("a node");
    let others = ["a1", "b1", "c1"].map(|name| name.parse::<NodeId>().expect("a node"));
    let takers = others.into_iter().filter(|node| node.zone() != home.zone());
    let holders = [home].into_iter().chain(takers).collect();
    let count = parts.iter().map(|(_, count, _)| count).sum();
    let size_bytes = crate::file::file_size(count);
    let digest = Digest::of(&no.to_be_bytes());
    let entry = FileEntry {
        amendment: None,
        no: FileNo(no),
        slot: SlotNo(slot),
        home,
        holders,
        count,
        size_bytes,
        digest,
    };
    let batches = parts.iter().map(|&(batch, count, fen)| {
        let batch = BatchId(batch);
        let amount_fen = Fen::new(fen);
        FileBatch { batch, count, amount_fen }
    });
    ManifestFile { entry, batches: batches.collect() }
}

fn batch(id: u16, count: u64, fen: u64) -> BatchEntry {
    BatchEntry {
        batch: BatchId(id),
        sponsor_id: 1_000 + u32::from(id),
        sponsor: format!("Sponsor {id}"),
        batch_code: None,
        sponsor_code: None,
        account: format!("ESC-{id}"),
        funded_on: "2016-01-25".to_owned(),
        kind: Kind::Logo,
        page: format!("page-{id}"),
        split: "lucky".to_owned(),
        min_fen: Fen::new(1),
        max_fen: Fen::new(500),
        count,
        amount_fen: Fen::new(fen),
    }
}

fn slot(no: u16, count: u64) -> SlotEntry {
    let slot = SlotNo(no);
    let start_ms = 1_000 * u64::from(no);
    let end_ms = UnixMs(start_ms + 1_000);
    let start_ms = UnixMs(start_ms);
    SlotEntry { slot, id: format!("slot-{no}"), start_ms, end_ms, count, curve: [] }
}

fn manifest() -> Manifest {
    let key = |key, count, fen| KeyEntry { key: KeyId(key), count, amount_fen: Fen::new(fen) };
    let min_fen = Fen::new(400);
    let amount_fen = Fen::new(450);
    let digest = Digest::of(b"instant");
    Manifest {
        lots: Vec::new(),
        amendments: Vec::new(),
        format: MANIFEST_FORMAT,
        campaign: None,
        deposits: Vec::new(),
        event: "spring".to_owned(),
        scheme: "A".to_owned(),
        timezone: "Asia/Shanghai".to_owned(),
        build: BuildId([9; 16]),
        budget_digest: Digest::of(b"budget"),
        script_digest: Digest::of(b"script"),
        claims_per_user_max: 3,
        claims_per_sponsor_max: 1,
        period_limits: Default::default(),
        open_grace_ms: 60_000,
        key_count: 2,
        key_budget_fen: Fen::new(700),
        seeded: false,
        count: 15,
        amount_fen: Fen::new(1_000),
        instant: InstantEntry { min_fen, count: 1, amount_fen, size_bytes: 20, digest },
        slots: vec![slot(0, 10), slot(1, 5)],
        consolations: vec![ConsolationEntry {
            page: "greeting".to_owned(),
            sponsor_id: None,
            weight: 90,
            exposures_max: None,
        }],
        windows: Vec::new(),
        batches: vec![batch(1, 9, 700), batch(2, 6, 300)],
        keys: vec![key(1, 8, 650), key(2, 7, 350)],
        files: vec![
            file(0, 0, "a1", &[(1, 4, 300), (2, 1, 50)]),
            file(1, 0, "b1", &[(1, 5, 400)]),
            file(2, 1, "c2", &[(2, 5, 250)]),
        ],
    }
}

fn key() -> SigningKey {
    SigningKey::from_bytes([8; 32])
}

fn published<T: Signed>(document: &T) -> (tempfile::TempDir, PathBuf) {
    let dir = tempfile::tempdir().expect("tempdir");
    let path = dir.path().join("document.json");
    publish_signed(&RealDisk, &path, document, &key()).expect("published");
    (dir, path)
}

fn load<T: Signed>(path: &std::path::Path) -> Result<T, FileError> {
    load_signed(&RealDisk, path, &key().verifying_key())
}

#[track_caller]
fn check_refused<T: std::fmt::Debug>(outcome: Result<T, FileError>, words: &str) {
    let error = outcome.expect_err("a refusal").to_string();
    assert!(error.contains(words), "expected {words:?}: {error}");
}

#[test]
fn what_is_published_loads() {
    let (_dir, path) = published(&manifest());
    assert_eq!(load::<Manifest>(&path).expect("loads"), manifest());
    assert!(path.with_file_name("document.json.sig").exists());
    let roster = manifest().roster();
    let (_dir, path) = published(&roster);
    assert_eq!(load::<Roster>(&path).expect("loads"), roster);
    check_refused(load::<Manifest>(&path), "not signed by the key");
}

#[test]
fn a_roster_holds_no_money() {
    let text = String::from_utf8(encode(&manifest().roster())).expect("JSON");
    for word in ["fen", "amount", "account", "keys", "instant", "split", "min_", "budget"] {
        assert!(!text.contains(word), "{word} stands in the roster:\n{text}");
    }
}

#[test]
fn altered_or_unsigned_documents_do_not_load() {
    let (_dir, path) = published(&manifest());
    let genuine = fs::read(&path).expect("read");
    let bytes_to_flip = (0..genuine.len()).step_by(97).chain([0, genuine.len() - 1]);
    for at in bytes_to_flip {
        let mut bytes = genuine.clone();
        bytes[at] ^= 1;
        fs::write(&path, bytes).expect("write");
        check_refused(load::<Manifest>(&path), "not signed by the key");
    }
    fs::write(&path, &genuine).expect("write");
    let other = SigningKey::from_bytes([1; 32]).verifying_key();
    check_refused(load_signed::<Manifest>(&RealDisk, &path, &other), "not signed by the key");
    for signature in ["", "00", "not a signature"] {
        fs::write(signature_path(&path), signature).expect("write");
        check_refused(load::<Manifest>(&path), "not signed by the key");
    }
    fs::remove_file(signature_path(&path)).expect("removed");
    check_refused(load::<Manifest>(&path), "document.json.sig: No such file");
}

/// Signs bytes that `encode` would refuse, as a faulty planner would.
#[track_caller]
fn check_signed_text(text: &str, words: &str) {
    let dir = tempfile::tempdir().expect("tempdir");
    let path = dir.path().join("manifest.json");
    fs::write(&path, text).expect("write");
    let signature = key().sign(Manifest::DOMAIN, text.as_bytes());
    fs::write(signature_path(&path), signature.to_string()).expect("write");
    check_refused(load::<Manifest>(&path), words);
}

#[test]
fn signed_nonsense_is_refused_by_what_is_wrong_with_it() {
    check_signed_text("{", "it cannot be read");
    check_signed_text(r#"{"format":8,"new":1}"#, "its format is 8");
    check_signed_text(r#"{"format":1}"#, "it cannot be read: missing field");
    let good = String::from_utf8(encode(&manifest())).expect("JSON");
    let unknown = good.replacen("{", "{\"surprise\":1,", 1);
    check_signed_text(&unknown, "it cannot be read: unknown field `surprise`");
    let wrong = good.replacen("\"amount_fen\": 1000", "\"amount_fen\": 1001", 1);
    assert_ne!(wrong, good);
    check_signed_text(&wrong, "it contradicts itself: its batches add up to");
}

#[test]
fn every_contradiction_is_found_and_named() {
    assert_eq!(manifest().validate(), Ok(()));
    let check = |change: &dyn Fn(&mut Manifest), expected: &str| {
        let mut manifest = manifest();
        change(&mut manifest);
        let reason = manifest.validate().expect_err(expected);
        assert!(reason.contains(expected), "expected {expected:?}, found {reason:?}");
    };
    // Totals, to the fen and to the packet.
    check(
        &|m| m.amount_fen = Fen::new(999),
        "add up to 15 packets of 10.00 yuan, but the total is 15 of 9.99",
    );
    check(&|m| m.count = 16, "the total is 16");
    check(
        &|m| m.batches[0].amount_fen = Fen::new(701),
        "9 packets of 7.01 yuan, but its files hold 9 of 7.00",
    );
    check(&|m| m.batches[1].count = 7, "batch 2 has 7 packets");
    check(&|m| m.files[0].batches[0].amount_fen = Fen::new(301), "its files hold 9 of 7.01");
    check(&|m| m.files[0].batches[0].amount_fen = Fen::MAX, "larger than any budget");
    check(
        &|m| m.files[0].batches[0].count = 3,
        "the batches of file 0 add up to 4 packets, but the file holds 5",
    );
    check(&|m| m.slots[1].count = 6, "slot 1 has 6 packets, but its files hold 5");
    check(&|m| m.keys[0].count = 9, "its keys add up to 16 packets");
    check(&|m| m.keys[1].amount_fen = Fen::new(349), "its keys add up to 15 packets of 9.99");
    check(&|m| m.instant.count = 16, "instantly credited packets exceed the total");
    check(&|m| m.instant.amount_fen = Fen::new(1_001), "instantly credited packets exceed the total");
    // Keys.
    check(&|m| m.key_budget_fen = Fen::new(649), "key 1 protects 6.50 yuan, more than 6.49");
    check(&|m| m.key_count = 3, "numbered from 1 to 3");
    check(&|m| m.keys[0].key = KeyId(0), "numbered from 1 to 2");
    // Places and order.
    check(&|m| m.batches.swap(0, 1), "its batches are not in order");
    check(&|m| m.batches[1].batch = BatchId(1), "its batches are not in order");
    check(&|m| m.batches[1].batch = BatchId(3), "batch 3 has 6 packets of 3.00 yuan, but its files hold 0");
    check(&|m| m.files[0].batches.swap(0, 1), "the batches of file 0 are not in order");
    let unlisted = FileBatch { batch: BatchId(7), count: 0, amount_fen: Fen::ZERO };
    check(&|m| m.files[1].batches.push(unlisted), "a batch that it does not list");
    check(&|m| m.files.swap(0, 1), "file 1 is listed at position 0");
    check(&|m| m.files[2].entry.slot = SlotNo(2), "slot 2, which does not exist");
    check(&|m| m.files[1].entry.size_bytes += 1, "the size of file 1");
    check(&|m| m.files[1].entry.holders[0] = "a1".parse().expect("a node"), "not its home");
    check(&|m| m.files[1].entry.holders.clear(), "not its home");
    check(&|m| m.files[1].entry.holders.push("b2".parse().expect("a node")), "are in the same zone");
    check(&|m| m.slots.swap(0, 1), "slot 1 is listed at position 0");
    check(&|m| m.slots[0].end_ms = UnixMs(1_001), "overlap");
    check(&|m| m.slots[0].end_ms = UnixMs(0), "ends before it starts");
    for (slot, start, end) in [(0, 500, 1_001), (1, 999, 1_500), (0, 500, 500), (2, 2_000, 2_500)] {
        let slot = SlotNo(slot);
        let start_ms = UnixMs(start);
        let end_ms = UnixMs(end);
        let window = || WindowEntry { slot, start_ms, end_ms, rules: BTreeMap::new() };
        check(&|m| m.windows.push(window()), "planned for a time outside slot");
    }
}

#[test]
#[should_panic(expected = "would be signed")]
fn a_contradiction_is_never_signed() {
    let mut manifest = manifest();
    manifest.count += 1;
    let _ = encode(&manifest);
}

/// The campaign of a manifest of format 4.
const CAMPAIGN: &str = concat!(
    r#"{"name":"年会","default_allowance":0,"brand":{"title":"T","logo":"data:image/svg+xml;base64,PHN2Zy8+","#,
    r##""banner":null,"colours":{"background":"#102030","packet":null,"accent":null},"rules":"R","##,
    r#""links":{"7":"https://example.com"}},"terms":{"organiser":"O","contact":"C","conditions":"","#,
    r#""max_prize_fen":900,"tax_basis_points":2000},"#,
    r#""prizes":[{"min_fen":1,"max_fen":900,"count":2,"amount_fen":901}]}"#,
);

fn with_campaign(json: &str) -> Manifest {
    Manifest { format: MANIFEST_FORMAT_CAMPAIGN, campaign: serde_json::from_str(json).unwrap(), ..manifest() }
}

#[test]
fn the_format_of_a_campaign_is_frozen() {
    let (_dir, path) = published(&with_campaign(CAMPAIGN).roster());
    let campaign = load::<Roster>(&path).unwrap().campaign.unwrap();
    assert_eq!(serde_json::to_string(&campaign).unwrap(), CAMPAIGN);
    assert_eq!(campaign.brand.logo.unwrap().bytes, b"<svg/>");
}

/// The brand of a manifest of format 6.
const EXTENDED_BRAND: &str = concat!(
    r#"{"title":"","logo":null,"banner":null,"colours":{"background":null,"packet":null,"accent":null},"#,
    r#""rules":"","links":{},"game":"rain","description":"D","footer":"F","#,
    r#""words":{"button":"B","win":"W","miss":"M","end":"E"},"#,
    r#""background_picture":"data:image/svg+xml;base64,PHN2Zy8+","#,
    r#""packet_picture":"data:image/svg+xml;base64,PHN2Zy8+","share_picture":"data:image/svg+xml;base64,PHN2Zy8+"}"#,
);

#[test]
fn the_format_of_an_extended_brand_is_frozen() {
    let manifest = with_campaign(&format!(r#"{{"brand":{EXTENDED_BRAND}}}"#));
    let (_dir, path) = published(&Manifest { format: 6, ..manifest }.roster());
    let campaign = load::<Roster>(&path).unwrap().campaign.unwrap();
    assert_eq!(serde_json::to_string(&campaign.brand).unwrap(), EXTENDED_BRAND);
}

/// The deposits of a manifest of format 7.
const DEPOSITS: &str = r#"[{"sponsor_id":1001,"fen":120000,"date":"2027-01-25","reference":"B-1"}]"#;

#[test]
fn the_format_of_listed_deposits_is_frozen() {
    let listing = Manifest { format: 7, deposits: serde_json::from_str(DEPOSITS).unwrap(), ..manifest() };
    let (_dir, path) = published(&listing);
    let loaded = load::<Manifest>(&path).unwrap();
    assert_eq!(loaded.oldest_format(), 7);
    assert!(serde_json::to_string(&loaded).unwrap().contains(&format!(r#""deposits":{DEPOSITS}"#)));
}

#[test]
fn each_extension_of_a_brand_needs_format_6() {
    let all: BTreeMap<String, serde_json::Value> = serde_json::from_str(EXTENDED_BRAND).unwrap();
    for key in
        ["game", "description", "footer", "words", "background_picture", "packet_picture", "share_picture"]
    {
        let manifest = with_campaign(&serde_json::json!({ "brand": { key: all[key] } }).to_string());
        assert_eq!(manifest.oldest_format(), 6, "{key}");
        assert!(manifest.roster().validate().unwrap_err().contains("cannot hold this brand"), "{key}");
    }
}

#[test]
fn a_campaign_needs_its_format_and_safe_colours_and_links() {
    let old_format = Manifest { format: MANIFEST_FORMAT, ..with_campaign(CAMPAIGN) };
    for (manifest, words) in [
        (old_format, "cannot hold a campaign"),
        (with_campaign(&CAMPAIGN.replace("#102030", "red;top:0")), "is not a colour"),
        (with_campaign(&CAMPAIGN.replace("https:", "javascript:")), "is not an https link"),
    ] {
        assert!(manifest.validate().unwrap_err().contains(words), "{words}");
        assert!(manifest.roster().validate().unwrap_err().contains(words), "{words}");
    }
}
