//! Sealing and unsealing against each other, and what must not unseal.

use proptest::prelude::*;

use super::*;
use crate::keys::ProofMaster;

const EVENT: &str = "spring-2016";
const BUILD: BuildId = BuildId([0x33; 16]);
const USER: UserId = UserId(1_000_001);

fn master() -> SealMaster {
    SealMaster::from_bytes([0x44; 32])
}

fn key(name: &str) -> NodeSealKey {
    master().node_key(&ProofMaster::from_bytes([0x46; 32]), node(name))
}

fn node(name: &str) -> NodeId {
    name.parse().expect("a node")
}

fn sealer(name: &str) -> NodeSealer {
    NodeSealer::new(key(name), node(name), 7, EVENT, BUILD)
}

fn unsealer() -> Unsealer {
    Unsealer::new(master(), EVENT, BUILD)
}

fn issue() -> Issue {
    let record = Record([0x5a; RECORD_LEN]);
    let issued_ms = UnixMs(1_454_850_000_123);
    Issue { record, slot: SlotNo(2), file: FileNo(17), index: 4_095, issued_ms }
}

#[test]
fn a_ticket_altered_in_any_bit_does_not_open() {
    let sealed = sealer("b2").seal(USER, &issue()).expect("sealed");
    let unsealer = unsealer();
    assert!(unsealer.open(USER, &sealed).is_ok());
    for bit in 0..SEALED_LEN * 8 {
        let mut altered = sealed;
        altered[bit / 8] ^= 1 << (bit % 8);
        assert_eq!(unsealer.open(USER, &altered), Err(NotGenuine), "bit {bit}");
    }
}

#[test]
fn a_ticket_opens_for_its_user_event_build_and_master_only() {
    let sealed = sealer("a1").seal(USER, &issue()).expect("sealed");
    for other in [0, USER.0 - 1, USER.0 + 1, USER.0 << 8, u64::MAX] {
        assert_eq!(unsealer().open(UserId(other), &sealed), Err(NotGenuine), "user {other}");
    }
    // Even with the clear tag forged, the key and the associated data are the event's.
    let mut forged = sealed;
    forged[2..6].copy_from_slice(&EventTag::of("spring-2017").0[..4]);
    for (unsealer, ticket) in [
        (Unsealer::new(master(), "spring-2017", BUILD), sealed),
        (Unsealer::new(master(), "spring-2017", BUILD), forged),
        (Unsealer::new(master(), EVENT, BuildId([0x34; 16])), sealed),
        (Unsealer::new(SealMaster::from_bytes([0x45; 32]), EVENT, BUILD), sealed),
    ] {
        assert_eq!(unsealer.open(USER, &ticket), Err(NotGenuine));
    }
}

#[test]
fn what_names_another_node_or_none_or_has_another_length_is_refused() {
    let sealed = sealer("a1").seal(USER, &issue()).expect("sealed");
    for node in [node("b1").as_u16(), 0, u16::MAX] {
        let mut altered = sealed;
        altered[6..8].copy_from_slice(&node.to_be_bytes());
        assert_eq!(unsealer().open(USER, &altered), Err(NotGenuine), "node {node}");
    }
    for len in (0..SEALED_LEN).chain(SEALED_LEN + 1..SEALED_LEN + 3) {
        let mut bytes = sealed.to_vec();
        bytes.resize(len, 0);
        assert_eq!(unsealer().open(USER, &bytes), Err(NotGenuine), "{len} bytes");
    }
}

#[test]
fn no_nonce_comes_twice_from_any_thread() {
    let sealer = sealer("a1");
    let nonces = |_| {
        let seal = || sealer.seal(USER, &issue()).expect("sealed")[6..18].to_vec();
        (0..500).map(|_| seal()).collect::<Vec<_>>()
    };
    let all: Vec<Vec<u8>> = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..4).map(|n| scope.spawn(move || nonces(n))).collect();
        threads.into_iter().flat_map(|thread| thread.join().expect("joined")).collect()
    });
    let distinct: std::collections::BTreeSet<&Vec<u8>> = all.iter().collect();
    assert_eq!(distinct.len(), 2_000);
}

#[test]
fn the_counter_refuses_to_wrap() {
    let sealer = sealer("a1");
    sealer.counter.0.store(SEAL_COUNTER_MAX, Ordering::Relaxed);
    let last = sealer.seal(USER, &issue()).expect("the last nonce");
    assert_eq!(last[12..18], [0xff; 6]);
    for _ in 0..3 {
        assert_eq!(sealer.seal(USER, &issue()), None);
    }
}

#[test]
#[should_panic(expected = "was given the seal key of b1")]
fn a_node_cannot_start_with_another_nodes_key() {
    let _ = NodeSealer::new(key("b1"), node("a1"), 1, EVENT, BUILD);
}

proptest! {
    #[test]
    fn every_issue_reads_back(
        name in prop::sample::select(vec!["a1", "b2", "z255"]), user: u64,
        record: [u8; RECORD_LEN], slot: u16, file: u32, index: u32, issued: u64,
    ) {
        let record = Record(record);
        let slot = SlotNo(slot);
        let file = FileNo(file);
        let issued_ms = UnixMs(issued);
        let issue = Issue { record, slot, file, index, issued_ms };
        let sealed = sealer(name).seal(UserId(user), &issue).expect("sealed");
        let (found, sealed_by, _) = unsealer().open(UserId(user), &sealed).expect("genuine");
        prop_assert_eq!((found, sealed_by), (issue, node(name)));
        prop_assert_eq!(sealer(name).record_in(UserId(user), &sealed), Ok(record));
        prop_assert_eq!(sealer(name).record_in(UserId(user ^ 1), &sealed), Err(NotGenuine));
    }
}
