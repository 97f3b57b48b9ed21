//! Persisted formats, byte for byte. A test that fails here means that files, tickets or messages
//! already out in the world can no longer be read: raise the format number, do not mend the test.
//!
//! The bytes were computed from the drawings by another program, in another language, with other
//! implementations of AES-GCM, HKDF, BLAKE3 and Ed25519: they say that the drawings are true.

use std::collections::BTreeMap;

use ticket::control;
use ticket::countersign::Countersigner;
use ticket::digest::Digest;
use ticket::file::{TicketFileHeader, write_to};
use ticket::id::{BatchId, BuildId, EventTag, FileNo, KeyId, SlotNo, UserId};
use ticket::keys::slots::SealedSlots;
use ticket::keys::{BuildSecret, KeyList, NodeSealKey, ProofMaster, SealMaster};
use ticket::mint::RecordSealer;
use ticket::money::Fen;
use ticket::open::OpenKeyring;
use ticket::opening::Opening;
use ticket::proof::{PROOF_LEN, Proofs};
use ticket::record::{Flags, Kind, Position, Record};
use ticket::seal::{Issue, NodeSealer, Unsealer};
use ticket::sessions::{SessionKey, SessionRecord};
use ticket::sign::SigningKey;
use ticket::token;
use ticket::verifier::Verifier;
use world::{Epoch, NodeId, UnixMs};

const BUILD: BuildId =
    BuildId([0x0a, 0x1b, 0x2c, 0x3d, 0x4e, 0x5f, 0x60, 0x71, 0x82, 0x93, 0xa4, 0xb5, 0xc6, 0xd7, 0xe8, 0xf9]);
const SLOT: SlotNo = SlotNo(3);

fn check(what: &str, bytes: &[u8], expected: &str) {
    let expected: String = expected.split_whitespace().collect();
    assert_eq!(data_encoding::HEXLOWER.encode(bytes), expected, "the bytes of {what} have changed");
}

fn secret() -> BuildSecret {
    BuildSecret::from_bytes(std::array::from_fn(|n| n as u8))
}

fn master() -> SealMaster {
    SealMaster::from_bytes(std::array::from_fn(|n| 0x80 + n as u8))
}

fn proof_master() -> ProofMaster {
    ProofMaster::from_bytes(std::array::from_fn(|n| 0xc0 + n as u8))
}

fn node() -> NodeId {
    "b2".parse().expect("a node")
}

fn node_key() -> NodeSealKey {
    master().node_key(&proof_master(), node())
}

fn sealer() -> RecordSealer {
    RecordSealer::new(&secret(), BUILD, KeyId(258))
}

fn at(index: u32) -> Position {
    Position { slot: SLOT, file: FileNo(17), index }
}

fn record(index: u32) -> Record {
    sealer().seal(at(index), BatchId(12), 0x0102_0304_0506, Fen::new(8_888), Flags::new(Kind::Video, true))
}

/// Tickets and openings carry a record whatever its tag is.
fn issue() -> Issue {
    let mut record = record(0);
    let issued_ms = UnixMs(1_454_855_400_123);
    record.0[14..].copy_from_slice(&0x889e_f89d_31a5_6419_1717_a916_u128.to_be_bytes()[4..]);
    Issue { record, slot: SLOT, file: FileNo(17), index: 70_000, issued_ms }
}

#[test]
fn record_bytes() {
    let record = record(70_000);
    check("a record", record.as_bytes(), "0102 000c 010203040506 23084c44 286cb7df3ac02a017b6e36a9");
    let packet = OpenKeyring::new(&secret(), BUILD, 300, KeyList::all(300)).open(at(70_000), &record);
    assert_eq!(packet.expect("opens").amount, Fen::new(8_888));
}

#[test]
fn sealed_ticket_bytes() {
    let sealer = NodeSealer::new(node_key(), node(), 9, "spring-2016", BUILD);
    sealer.seal(UserId(1), &issue()).expect("the counter is part of the bytes");
    let sealed = sealer.seal(UserId(1_000_001), &issue()).expect("sealed");
    check(
        "a sealed ticket",
        &sealed,
        "0002 87edf5e0 0102 00000009 000000000001 \
         85d4db1e1b6418fa43adbd739c5008d1599cb2f2792290dfc5e09ba2625789538519f155d5e347d2a1ec201d \
         02c42a63d2fa965e2015ec55 9bd751952b9624160592f4afbeb81c3b",
    );
    let opened = Unsealer::new(master(), "spring-2016", BUILD).open(UserId(1_000_001), &sealed);
    let (found, sealed_by, proof) = opened.expect("genuine");
    assert_eq!((found, sealed_by), (issue(), node()));
    check("a proof of issue", &proof, "95b2a2c5bef27a7735fae6ed");
}

#[test]
fn ticket_file_bytes() {
    let event = EventTag::of("spring-2016");
    check("an event tag", &event.0, "87edf5e056295d54");
    let header = TicketFileHeader { event, build: BUILD, slot: SLOT, home: node(), no: FileNo(17), count: 2 };
    check(
        "a file header",
        &header.encode(),
        "48425449434b4554 0002 001a 00001000 87edf5e056295d54 0a1b2c3d4e5f60718293a4b5c6d7e8f9 0003 \
         0102 00000011 00000002 000000000000000000000000",
    );
    let other = sealer().seal(at(1), BatchId(12), 7, Fen::new(1), Flags::new(Kind::Logo, false));
    let mut bytes = Vec::new();
    let written = write_to(&mut bytes, &header, [record(0), other]).expect("memory");
    check(
        "a ticket file",
        &bytes,
        "48425449434b45540002001a0000100087edf5e056295d540a1b2c3d4e5f60718293a4b5c6d7e8f9000301020000 \
         001100000002000000000000000000000000 0102000c01020304050623084c441274c3811dc4fc15d5f3383b \
         0102000c0000000000070f11303f523cca7b59d438c26a78508e \
         9879433d89edada20c14d2ef192da27a136dab275a5b3e686a03ba088624e40b \
         9f313fa4c4887652815ef13bc90542d76d161165b1dc396764a11a65b030930a",
    );
    assert_eq!((written.size_bytes, written.digest), (bytes.len() as u64, Digest::of(&bytes)));
}

#[test]
fn opening_bytes() {
    let Issue { record, slot, file, index, issued_ms } = issue();
    let packet = record.packet_id(BUILD);
    let key = KeyId(258);
    let amount = Fen::new(8_888);
    let user = UserId(1_000_001);
    let opened_ms = UnixMs(1_454_855_401_456);
    let node = node();
    let proof = [0; PROOF_LEN];
    let mut opening = Opening {
        packet,
        user,
        name: None,
        amount,
        slot,
        file,
        index,
        key,
        record,
        issued_ms,
        opened_ms,
        node,
        proof,
    };
    opening.proof = Proofs::new(proof_master(), "spring-2016", BUILD).of(&opening);
    check(
        "an opening",
        &opening.encode(),
        "0002 0a1b2c3d000c010203040506 00000000000f4241 00000000000022b8 0003 00000011 00011170 0102 \
         0102000c01020304050623084c44889ef89d31a564191717a916 00000152bc23aabb 00000152bc23aff0 0102 \
         95b2a2c5bef27a7735fae6ed",
    );
}

#[test]
fn session_token_texts() {
    let key = SigningKey::from_bytes([0x21; 32]);
    let valid = UnixMs(1_454_855_400_123)..UnixMs(1_454_900_000_000);
    let text = token::issue(&key, "gala/spring-2016", UserId(1_000_001), valid);
    assert_eq!(
        text,
        "AgAAAAAAD0JBiEuIV_TqoWEAAAFSvCOquwAAAVK-zDUAh-314FYpXVSjJ-Bv5TJQTXfbAMeRJCcjYzgTicxA0s20TqSvx-OZhAdaWKMWQ5TyBx9P4uSSAYRDR3c96DOw6a0Ot-MWtvkF"
    );
    let mut known = SessionRecord::new("own", key.verifying_key());
    let now = UnixMs(1_771_243_200_000);
    let read = |record: &SessionRecord, text: &str| {
        Verifier { record, key_sets: &BTreeMap::new(), name_key: None, cluster: "gala", event: 0, now }
            .read(text)
    };
    let session = read(&known, &text).expect("genuine");
    assert_eq!((session.user, session.expires), (UserId(1_000_001), UnixMs(1_454_900_000_000)));
    let countersigned = Countersigner::new(&[7; 32], "gala").countersign(&text, &session);
    assert_eq!(
        countersigned.strip_suffix(&text),
        Some("AgAAAAAAD0JBiEuIV_TqoWEAAAFSvCOquwAAAVK-zDUAh-314FYpXVSuEt6DF_nhXmpUNEO85KVAUeo9LBZEGlw~")
    );

    let login = SessionKey { key: key.verifying_key(), issuer: Some("https://login.example".to_owned()) };
    known.keys = BTreeMap::from([("login".to_owned(), login)]);
    let text = "eyJhbGciOiJFZERTQSIsImtpZCI6ImxvZ2luIn0.eyJpc3MiOiJodHRwczovL2xvZ2luLmV4YW1wbGUiLCJhdWQiOiJnYWxhIiwic3ViIjoiNDIiLCJpYXQiOjE3NzEyNDMxOTAsImV4cCI6MTc3MTI0MzgwMH0.75Egz2Gc2hRXEg15z3Fwwn1bIQdEI5XOBLwGo5xq17rh2pykWffFaR02futyHmBFJVkQqpqkzPot_vQZh2uDCg";
    let session = read(&known, text).expect("genuine");
    assert_eq!((session.user, session.expires), (UserId(42), UnixMs(1_771_243_800_000)));
}

#[test]
fn key_file_texts() {
    let signing = SigningKey::from_bytes([0x21; 32]);
    let texts = [
        secret().to_text().to_string(),
        master().to_text().to_string(),
        proof_master().to_text().to_string(),
        node_key().to_text().to_string(),
        signing.to_text().to_string(),
        signing.verifying_key().to_text(),
    ];
    assert_eq!(
        texts.concat(),
        "hongbao-key-1 build 000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f c40b6f11\n\
         hongbao-key-1 seal 808182838485868788898a8b8c8d8e8f909192939495969798999a9b9c9d9e9f 60a02024\n\
         hongbao-key-1 proof c0c1c2c3c4c5c6c7c8c9cacbcccdcecfd0d1d2d3d4d5d6d7d8d9dadbdcdddedf cacd2e39\n\
         hongbao-key-1 node 010256dad21583dd05e8e9e2b9af6a70032b6cb584e13d892f849b5c421f35a75621\
         f52a5e02adc24c4fa22d469fb5bcb433324a9b8451b043dd3e7146ca4cd29380 bdd701b6\n\
         hongbao-key-1 sign 2121212121212121212121212121212121212121212121212121212121212121 dd98607d\n\
         hongbao-key-1 verify 884b8857f4eaa1613c61504db34d4beaf346517a0e31de3cddd4d9b4201d9d0b 3fee421c\n"
    );
}

#[test]
fn amended_sealed_slots_bytes() {
    let id = ticket::edition::AmendmentId([7; 8]);
    let lot = ticket::amendment::Lot {
        slot: SlotNo(4),
        amendment: Some(id),
        keys_before: 8,
        key_count: 1,
        first_packet: 0,
    };
    let bytes = secret().seal_amended_slots((BUILD, id), (Some(&master()), None), [SlotNo(4)], &[lot]);
    check(
        "sealed keys of an amended build",
        &bytes,
        "0002 01 0707070707070707 \
         0004 0001 0009 27164d6bcdf8530d0111ce46b990d56e07f670176d8685120750a5031fa26544 \
         4c77cb1a2d9b2ff4d66f48b86bffd6bb4dd781799fc1d036288b3df46d393649 3ca47a3446c96a766bdd9906b7b80f95 \
         ffff 0000 5cf384171484dabd857864479a3358a9e58f1208d4fb57d2269f7b2fcf6ebdf9 0f6436b3b51b11a404a087131ed1a33c",
    );
}

#[test]
fn sealed_slots_bytes() {
    let bytes = secret().seal_slots(BUILD, (Some(&master()), Some(&proof_master())), &[0, 1]);
    check(
        "sealed keys of two slots",
        &bytes,
        "0001 03 \
         0000 d738d2e929e025ab93cbd78cfcaa78ea8f1c747bf4373748060f644a0739ec14d11c3b5998ceac4fec0cd6 \
         5ffd11412f259f137a32bfede0e68239db3423588f5d3bfd2535bfbaca9c66b6e03eef4009 \
         0001 8fdd4304a7d6a5835723c98497e1134e3906a9815327a362cf3447aa3c9836dc32b8b1ce8b98cb6ea85b76cf \
         4d4d351cd75c37a02f05984088c82e678ac9cf5097397d8b09b2aae5d3a518cfebd54d52375bbc7325065e6ac1c1 \
         d090ab9ada3a7236e78be2214fd00ca7472757ae2174",
    );
    let zone = secret().zone_key(BUILD, 1);
    let slot = SlotNo(1);
    let share = secret().zone_key(BUILD, 0).share(BUILD, slot, 1).expect("zone 0 lacks another");
    assert_eq!(
        [zone.to_text(), share.to_text()].map(|text| text.to_string()).concat(),
        "hongbao-key-1 zone 0184b6b7cf35a30800998c1d89136695d5bc0e1318aaccddef2ef16777e92c9fd8\
         fcc831c7d76841b3eb9cb7c1b92129be28c330ee65c7ee09a04c819fcdccdfca 67dd79cc\n\
         hongbao-key-1 share 925db992a4fd71000757ec9c8aaa9e66de74c3691cd09f5026c21b5161a00f31 c85c2f68\n"
    );
    let sealed = SealedSlots::parse(&bytes).expect("sealed keys");
    let keys = zone.open(BUILD, slot, &sealed, &share).expect("two zones have all");
    assert_eq!(keys.proofs.expect("it settles").to_text(), proof_master().to_text());
}

#[test]
fn signature_text() {
    let signature = SigningKey::from_bytes([0x21; 32]).sign("hongbao/roster", b"{}");
    assert_eq!(
        signature.to_string(),
        "506078ccb2cbffb5a830bd3219b515714440a9604b8e6f2319e3d248bd09734120dc1899ab3a8e3f48e247baa6b61582af4825c24653726a31d18b992cdac508"
    );
}

#[test]
fn control_record_texts() {
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).expect("JSON");
    let format = control::FORMAT;
    let node = node();
    let zone_epoch = Epoch(4);
    let at_ms = UnixMs(5);
    let claim = control::ClaimRecord {
        format,
        node,
        boot_epoch: 9,
        zone_epoch,
        to: 140,
        held: 150,
        at_ms,
        withheld: 0,
    };
    let expected = r#"{"format":1,"node":"b2","boot_epoch":9,"zone_epoch":4,"to":140,"held":150,"at_ms":5}"#;
    assert_eq!(text(control::encode(&claim)), expected);
    let returned = control::ReturnRecord { format, first: 17, at_ms: UnixMs(5), withheld: 0 };
    assert_eq!(text(control::encode(&returned)), r#"{"format":1,"first":17,"at_ms":5}"#);
    let boot = control::BootRecord { format, boot_epoch: 9 };
    assert_eq!(text(control::encode(&boot)), r#"{"format":1,"boot_epoch":9}"#);
    let pages = BTreeMap::from([("card".to_owned(), BTreeMap::from([(node, 17)]))]);
    let exposures = control::ExposureRecord { format, pages };
    assert_eq!(text(control::encode(&exposures)), r#"{"format":1,"pages":{"card":{"b2":17}}}"#);
    let list = text(control::encode(&KeyList::all(2)));
    assert_eq!(list, r#"{"format":1,"whitelist":[1,2],"blacklist":[]}"#);
}
