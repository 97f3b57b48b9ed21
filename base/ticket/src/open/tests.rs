//! Minting and opening against each other.

use proptest::prelude::*;

use super::*;
use crate::id::{BatchId, SERIAL_MAX};
use crate::keys::SealMaster;
use crate::keys::slots::{SealedSlots, ZONES};
use crate::limits::{AMOUNT_FEN_MAX, RECORD_LEN};
use crate::mint::{Draft, RecordSealer};
use crate::record::Kind;

const BUILD: BuildId = BuildId([0x11; 16]);
const KEY_COUNT: u16 = 4;
const SLOT: SlotNo = SlotNo(3);
const AT: Position = Position { slot: SLOT, file: FileNo(5), index: 6 };
const FLAGS: Flags = Flags::new(Kind::Picture, true);

fn secret() -> BuildSecret {
    BuildSecret::from_bytes([0x22; 32])
}

fn mint(key: u16) -> Record {
    let sealer = RecordSealer::new(&secret(), BUILD, KeyId(key));
    sealer.seal(AT, BatchId(9), 77, Fen::new(888), FLAGS)
}

fn keyring(list: KeyList) -> OpenKeyring {
    OpenKeyring::new(&secret(), BUILD, KEY_COUNT, list)
}

#[test]
fn the_blacklist_wins_over_the_whitelist_and_over_cryptography() {
    let mut list = KeyList::all(KEY_COUNT);
    list.blacklist.insert(KeyId(2));
    list.whitelist.remove(&KeyId(3));
    list.blacklist.insert(KeyId(99));
    let keyring = keyring(KeyList::all(KEY_COUNT)).with_list(list);
    let garbage = |key: u16| {
        let mut bytes = [0xee; RECORD_LEN];
        bytes[..2].copy_from_slice(&key.to_be_bytes());
        Record(bytes)
    };
    for record in [mint(2), garbage(2)] {
        assert_eq!(keyring.open(AT, &record), Err(RecordError::Revoked(KeyId(2))));
    }
    for record in [mint(3), garbage(3)] {
        assert_eq!(keyring.open(AT, &record), Err(RecordError::NotWhitelisted(KeyId(3))));
    }
    assert_eq!(keyring.open(AT, &garbage(99)), Err(RecordError::Revoked(KeyId(99))));
    for unknown in [0, KEY_COUNT + 1, u16::MAX] {
        let outcome = keyring.open(AT, &garbage(unknown));
        assert_eq!(outcome, Err(RecordError::UnknownKey(KeyId(unknown))));
    }
    assert_eq!(keyring.open(AT, &garbage(1)), Err(RecordError::BadTag(KeyId(1))));
    assert!(keyring.open(AT, &mint(4)).is_ok());
}

#[test]
fn the_keys_of_a_slot_take_the_share_of_another_zone() {
    let secret = secret();
    let seals = SealMaster::from_bytes([1; 32]);
    let sealed = secret.seal_slots(BUILD, (Some(&seals), None), &[1, 0, 1, 2]);
    assert!(SealedSlots::parse(&sealed[1..]).is_none());
    assert!(SealedSlots::parse(&sealed[..9]).is_none());
    let sealed = SealedSlots::parse(&sealed).expect("sealed keys");
    for zone in 0..ZONES {
        let own = secret.zone_key(BUILD, zone);
        let told = (0..ZONES).filter_map(|other| secret.zone_key(BUILD, other).share(BUILD, SLOT, zone));
        let told: Vec<_> = told.collect();
        assert_eq!(told.len(), 2, "zone {zone} lacks it itself");
        for share in &told {
            assert!(own.open(BUILD, SlotNo(2), &sealed, share).is_none(), "the share of another slot");
            let keys = own.open(BUILD, SLOT, &sealed, share).expect("two zones have all");
            assert!(keys.seals.is_some());
            assert!(keys.proofs.is_none());
            let ring = OpenKeyring::locked(BUILD, KEY_COUNT, KeyList::all(KEY_COUNT)).with_slot(&keys);
            let opened = [1, 2, 3, 4].map(|key| ring.open(AT, &mint(key)).map(|packet| packet.amount));
            let locked = |key| Err(RecordError::Locked(KeyId(key)));
            assert_eq!(opened, [locked(1), locked(2), Ok(Fen::new(888)), Ok(Fen::new(888))]);
        }
        for share in (0..=u8::MAX).filter_map(|number| own.share(BUILD, SLOT, number)) {
            assert!(own.open(BUILD, SLOT, &sealed, &share).is_none(), "zone {zone} has it alone");
        }
    }
}

#[test]
fn a_record_altered_in_any_bit_does_not_open() {
    let keyring = keyring(KeyList::all(KEY_COUNT));
    let genuine = mint(1);
    for bit in 0..RECORD_LEN * 8 {
        let mut record = genuine;
        record.0[bit / 8] ^= 1 << (bit % 8);
        assert!(keyring.open(AT, &record).is_err(), "bit {bit} may be altered");
    }
}

#[test]
fn a_record_of_another_position_build_key_or_secret_does_not_open() {
    let bad = Err(RecordError::BadTag(KeyId(1)));
    let all = KeyList::all(KEY_COUNT);
    for other in
        [Position { slot: SlotNo(4), ..AT }, Position { file: FileNo(4), ..AT }, Position { index: 7, ..AT }]
    {
        assert_eq!(keyring(all.clone()).open(other, &mint(1)), bad, "{other:?}");
    }
    // Another build with the same tag: the key differs, not only the nonce.
    let mut other = BUILD;
    other.0[15] ^= 1;
    assert_eq!(other.tag(), BUILD.tag());
    assert_eq!(OpenKeyring::new(&secret(), other, KEY_COUNT, all.clone()).open(AT, &mint(1)), bad);
    let mut renamed = mint(1);
    renamed.0[1] = 2;
    assert_eq!(keyring(all.clone()).open(AT, &renamed), Err(RecordError::BadTag(KeyId(2))));
    let stolen = BuildSecret::from_bytes([0x23; 32]);
    assert_eq!(OpenKeyring::new(&stolen, BUILD, KEY_COUNT, all).open(AT, &mint(1)), bad);
}

#[test]
fn a_genuine_record_without_sense_is_refused() {
    // Sealed past the checks of `RecordSealer`, as a faulty planner would.
    let cipher = RecordCipher::new(&secret().data_key(BUILD, KeyId(1)), BUILD, KeyId(1));
    for content in [[0, 0, 0, FLAGS.bits()], [0, 0, 1, 0x03], [0, 0, 1, 0x40]] {
        let mut record = mint(1);
        cipher.seal(
            (SLOT, AT.file),
            BatchId(9),
            &[Draft { index: AT.index, serial: 77, secret: content }],
            |_, secret, tag| {
                record.0[10..14].copy_from_slice(&secret);
                record.0[14..].copy_from_slice(&tag);
            },
        );
        let outcome = keyring(KeyList::all(KEY_COUNT)).open(AT, &record);
        assert_eq!(outcome, Err(RecordError::BadContent(KeyId(1))), "{content:?}");
    }
}

#[test]
fn an_amount_of_nothing_or_wider_than_24_bits_stops_the_build() {
    for fen in [0, AMOUNT_FEN_MAX + 1] {
        let draft = std::panic::catch_unwind(|| Draft::new(0, 1, Fen::new(fen), FLAGS));
        assert!(draft.is_err(), "{fen} fen");
    }
}

fn kinds() -> impl Strategy<Value = Kind> {
    prop_oneof![Just(Kind::Logo), Just(Kind::Picture), Just(Kind::Video)]
}

proptest! {
    #[test]
    fn every_packet_reads_back(
        key in 1..=KEY_COUNT,
        slot: u16,
        file: u32,
        index: u32,
        batch: u16,
        serial in 0..=SERIAL_MAX,
        amount in 1..=AMOUNT_FEN_MAX,
        kind in kinds(),
        instant: bool,
    ) {
        let position = Position { slot: SlotNo(slot), file: FileNo(file), index };
        let batch = BatchId(batch);
        let flags = Flags::new(kind, instant);
        let sealer = RecordSealer::new(&secret(), BUILD, KeyId(key));
        let record = sealer.seal(position, batch, serial, Fen::new(amount), flags);
        prop_assert_eq!((record.key_id(), record.batch(), record.serial()), (KeyId(key), batch, serial));
        let packet = keyring(KeyList::all(KEY_COUNT)).open(position, &record);
        let id = PacketId { build_tag: BUILD.tag(), batch, serial };
        prop_assert_eq!(packet, Ok(Packet { id, amount: Fen::new(amount), flags, key: KeyId(key), position }));
    }

    #[test]
    fn many_records_open_as_each_alone(
        records in proptest::collection::vec((0..=KEY_COUNT + 1, 0u64..50, any::<bool>()), 0..150),
    ) {
        let mut list = KeyList::all(KEY_COUNT);
        list.whitelist.remove(&KeyId(3));
        let keyring = keyring(list);
        let records: Vec<[u8; RECORD_LEN]> = records
            .into_iter()
            .zip(0..)
            .map(|((key, serial, genuine), index)| {
                let sealer = RecordSealer::new(&secret(), BUILD, KeyId(key.max(1)));
                let batch = BatchId((serial % 3) as u16);
                let mut record = sealer.seal(Position { index, ..AT }, batch, serial, Fen::new(serial + 1), FLAGS);
                record.0[..2].copy_from_slice(&key.to_be_bytes());
                record.0[25] ^= u8::from(!genuine);
                record.0
            })
            .collect();
        let mut outcomes = vec![None; records.len()];
        keyring.open_all((SLOT, AT.file), &records, |at, outcome| {
            assert!(outcomes[at].replace(outcome).is_none(), "record {at} came twice");
        });
        for ((record, outcome), index) in records.iter().zip(outcomes).zip(0..) {
            prop_assert_eq!(outcome, Some(keyring.open(Position { index, ..AT }, &Record(*record))));
        }
    }
}
