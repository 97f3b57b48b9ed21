//! The lease table alone, and against random consumers.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use proptest::prelude::*;
use world::NodeId;

use super::*;
use crate::backlog::Header;

/// An empty table with these limits of messages in flight, of all and of one caller.
fn empty([in_flight_max, in_flight_per_caller_max]: [usize; 2]) -> LeaseTable {
    let epoch = LeadershipEpoch { term: 1, node: NodeId::from_u16(1).expect("a node") };
    let others = PartitionConfig::default();
    let config =
        PartitionConfig { in_flight_max, in_flight_per_caller_max, attempts_max: u32::MAX, ..others };
    LeaseTable::new(epoch, 0, config)
}

fn grant(
    table: &mut LeaseTable,
    backlog: &Backlog,
    most: usize,
    duration: Duration,
    moment: Moment,
) -> Vec<Granted> {
    table.grant(Source::default(), backlog, most, duration, moment).expect("there is room")
}

fn header(key: u8, due_ms: u64) -> Header {
    let key = Bytes::from(vec![key]);
    Header { enqueued_ms: 0, deliver_at_ms: due_ms, attempts: 0, bytes: 0, dedup_id: key.clone(), key }
}

fn moment(at_ms: u64) -> Moment {
    Moment { now: UnixMs(at_ms), uptime: ms(at_ms) }
}

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// Messages 1, 2 of key 1 and 3 of key 2, all due at 0.
fn backlog() -> Backlog {
    let mut backlog = Backlog::default();
    for (seq, key) in [(1, 1), (2, 1), (3, 2)] {
        backlog.insert(seq, header(key, 0));
    }
    backlog
}

fn seqs(granted: &[Granted]) -> Vec<u64> {
    granted.iter().map(|granted| granted.seq).collect()
}

#[test]
fn a_redriven_message_waits_while_a_later_one_of_its_key_is_in_flight() {
    let mut backlog = backlog();
    let mut table = empty([100; 2]);
    backlog.remove(1);
    assert_eq!(seqs(&grant(&mut table, &backlog, 1, ms(50), moment(0))), [2]);
    backlog.insert(1, header(1, 0));
    assert_eq!(seqs(&grant(&mut table, &backlog, 10, ms(50), moment(0))), [3]);
}

#[test]
fn a_lease_expires_unless_it_is_being_settled() {
    let backlog = backlog();
    let mut table = empty([100; 2]);
    let round = grant(&mut table, &backlog, 10, ms(50), moment(0));
    let first = round[0].lease;
    let third = round[1].lease;
    assert!(!table.may_grant(Source::default(), &backlog, moment(0)), "both keys are in flight");
    assert_eq!(table.next_event(&backlog, moment(20)), Some(ms(30)));
    assert_eq!(table.begin(3, third, ms(49)), Ok(1));
    assert_eq!(table.begin(3, third, ms(49)), Err(LeaseError::Busy), "one settling at a time");
    assert!(table.take_lapsed(10, ms(49)).is_empty());
    assert!(table.holds(1));
    assert!(table.may_grant(Source::default(), &backlog, moment(50)), "a failure waits to be counted");
    assert!(!table.holds(1));
    assert_eq!(table.begin(1, first, ms(50)), Err(LeaseError::NotHeld));
    assert_eq!(grant(&mut table, &backlog, 10, ms(50), moment(50)), vec![], "nothing is free before that");
    assert!(table.holds(3), "its ack is on the way, however long that takes");
}

#[test]
fn a_lease_whose_delivery_is_recorded_begins_with_the_record() {
    let mut backlog = Backlog::default();
    let mut table = empty([100; 2]);
    backlog.insert(1, Header { attempts: 1, ..header(1, 0) });
    let lease = grant(&mut table, &backlog, 1, ms(50), moment(0))[0].lease;
    assert_eq!(table.begin(1, lease, ms(1)), Err(LeaseError::Busy), "nobody has the message yet");
    table.finish(1, lease, Finish::Applied, ms(20));
    assert_eq!(table.begin(1, lease, ms(69)), Ok(2));
}

#[test]
fn an_unknown_outcome_keeps_the_lease_for_its_grace() {
    let backlog = backlog();
    let mut table = empty([100; 2]);
    let lease = grant(&mut table, &backlog, 1, ms(50), moment(0))[0].lease;
    assert_eq!(table.begin(1, lease, ms(40)), Ok(1));
    table.finish(1, lease, Finish::Unknown, ms(60));
    let end = ms(60) + UNKNOWN_GRACE;
    assert_eq!(table.begin(1, lease, end - ms(1)), Ok(1), "its holder may try again");
    table.finish(1, lease, Finish::NotProposed, end - ms(1));
    assert_eq!(table.begin(1, lease, end), Err(LeaseError::NotHeld));
}

#[test]
fn limits_bound_a_round() {
    let mut backlog = backlog();
    let mut table = empty([1; 2]);
    assert_eq!(seqs(&grant(&mut table, &backlog, 10, ms(50), moment(0))), [1], "one in flight is allowed");
    let mut table = empty([100; 2]);
    let half = BATCH_BYTES_MAX as u64 / 2;
    for seq in 10u64..15 {
        backlog.insert(seq, Header { bytes: half, ..header(u8::try_from(seq).expect("small"), 0) });
    }
    assert_eq!(seqs(&grant(&mut table, &backlog, 10, ms(50), moment(0))), [1, 3, 10, 11]);
    assert_eq!(grant(&mut table, &backlog, 0, ms(50), moment(0)), vec![]);
}

#[test]
fn a_caller_at_its_cap_is_told_so_and_takes_nothing_from_others() {
    let mut backlog = Backlog::default();
    for seq in 1..=10 {
        backlog.insert(seq, header(u8::try_from(seq).expect("small"), 0));
    }
    let mut table = empty([5, 3]);
    let caller = |last: u8| Source::from(SocketAddr::from(([10, 0, 0, last], 7_000)));
    let lease = |table: &mut LeaseTable, last| table.grant(caller(last), &backlog, 10, ms(50), moment(0));
    let first = lease(&mut table, 1).expect("there is room");
    assert_eq!(seqs(&first), [1, 2, 3]);
    assert_eq!(lease(&mut table, 1), Err(NoRoom::Caller(3)));
    assert!(!table.may_grant(caller(1), &backlog, moment(0)), "it waits until it has room");
    assert!(table.may_grant(caller(2), &backlog, moment(0)));
    assert_eq!(lease(&mut table, 2).map(|granted| seqs(&granted)), Ok(vec![4, 5]));
    assert_eq!(lease(&mut table, 3), Err(NoRoom::Partition(5)));
    table.begin(1, first[0].lease, ms(1)).expect("held");
    table.finish(1, first[0].lease, Finish::Applied, ms(1));
    assert_eq!(lease(&mut table, 1).map(|granted| granted.len()), Ok(1));
}

#[derive(Clone, Debug)]
enum Step {
    Insert { key: u8, delay_ms: u64 },
    Lease { most: usize, for_ms: u64 },
    Settle { pick: usize, back_in: Option<u64> },
    Pass { ms: u64 },
}

fn steps() -> impl Strategy<Value = Step> {
    prop_oneof![
        3 => (0u8..3, 0u64..20).prop_map(|(key, delay_ms)| Step::Insert { key, delay_ms }),
        3 => (1usize..4, 1u64..30).prop_map(|(most, for_ms)| Step::Lease { most, for_ms }),
        4 => (0usize..50, prop::option::weighted(0.25, 0u64..20))
            .prop_map(|(pick, back_in)| Step::Settle { pick, back_in }),
        2 => (1u64..25).prop_map(|ms| Step::Pass { ms }),
    ]
}

/// What the promises are checked against: every lease ever granted, with its true end.
#[derive(Default)]
struct World {
    backlog: Backlog,
    now_ms: u64,
    next_seq: u64,
    /// (seq, lease, end), all ever granted.
    receipts: Vec<(u64, LeaseId, u64)>,
    /// The lease that holds a message, by message.
    current: BTreeMap<u64, LeaseId>,
    attempts: BTreeMap<u64, u32>,
}

impl World {
    fn held(&self, pick: usize) -> bool {
        let (seq, lease, end) = self.receipts[pick];
        self.now_ms < end && self.current.get(&seq) == Some(&lease)
    }

    fn lease(&mut self, table: &mut LeaseTable, most: usize, for_ms: u64) {
        for lapsed in table.take_lapsed(usize::MAX, ms(self.now_ms)) {
            self.count(table, &lapsed);
        }
        let round = grant(table, &self.backlog, most, ms(for_ms), moment(self.now_ms));
        assert!(round.len() <= most);
        for granted in &round {
            let header = self.backlog.get(granted.seq).expect("only live messages are granted");
            assert!(header.deliver_at_ms <= self.now_ms, "granted before it was due");
            for (pick, (seq, _, _)) in self.receipts.iter().enumerate() {
                let same_key = self.backlog.get(*seq).is_some_and(|other| other.key == header.key);
                assert!(!(self.held(pick) && same_key), "two of a key in flight");
            }
            let same_key = |seq: &u64| self.backlog.get(*seq).is_some_and(|other| other.key == header.key);
            let head = (1..=self.next_seq).find(same_key);
            assert_eq!(head, Some(granted.seq), "overtook one of its key");
            let attempts = self.attempts.entry(granted.seq).or_default();
            *attempts += 1;
            assert_eq!(granted.attempts, *attempts);
            self.current.insert(granted.seq, granted.lease);
            self.receipts.push((granted.seq, granted.lease, self.now_ms + for_ms));
        }
        for granted in round.iter().filter(|granted| granted.to_record) {
            self.count(table, granted);
        }
        let full = round.len() == most;
        assert!(
            full || !table.may_grant(Source::default(), &self.backlog, moment(self.now_ms)),
            "left something behind"
        );
    }

    /// Writes a delivery into the log.
    fn count(&mut self, table: &mut LeaseTable, granted: &Granted) {
        let mut header = self.backlog.remove(granted.seq).expect("leased messages are live");
        header.attempts = granted.attempts;
        header.deliver_at_ms = self.now_ms;
        self.backlog.insert(granted.seq, header);
        table.finish(granted.seq, granted.lease, Finish::Applied, ms(self.now_ms));
    }

    fn settle(&mut self, table: &mut LeaseTable, pick: usize, back_in: Option<u64>) {
        let (seq, lease, _) = self.receipts[pick];
        let begun = table.begin(seq, lease, ms(self.now_ms));
        assert_eq!(begun.is_ok(), self.held(pick), "lease {lease:?} at {}", self.now_ms);
        if begun.is_err() {
            return;
        }
        let mut header = self.backlog.remove(seq).expect("held messages are live");
        if let Some(delay_ms) = back_in {
            header.attempts = self.attempts[&seq];
            header.deliver_at_ms = self.now_ms + delay_ms;
            self.backlog.insert(seq, header);
        }
        table.finish(seq, lease, Finish::Applied, ms(self.now_ms));
        self.current.remove(&seq);
    }

    fn run(&mut self, table: &mut LeaseTable, step: &Step) {
        let none = self.receipts.is_empty();
        let count = self.receipts.len();
        match *step {
            Step::Settle { .. } if none => {}
            Step::Settle { pick, back_in } => self.settle(table, pick % count, back_in),
            Step::Insert { key, delay_ms } => {
                self.next_seq += 1;
                self.backlog.insert(self.next_seq, header(key, self.now_ms + delay_ms));
            }
            Step::Lease { most, for_ms } => self.lease(table, most, for_ms),
            Step::Pass { ms } => self.now_ms += ms,
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]
    #[test]
    fn whoever_holds_a_lease_holds_it_alone_and_only_they_may_settle(
        steps in prop::collection::vec(steps(), 1..120)
    ) {
        let mut world = World::default();
        let mut table = empty([1_000; 2]);
        for step in &steps {
            world.run(&mut table, step);
        }
        // Everything comes back in the end.
        world.now_ms += 1_000;
        let live = world.backlog.len();
        for _ in 0..live {
            let before = world.receipts.len();
            world.lease(&mut table, 1, 10);
            prop_assert_eq!(world.receipts.len(), before + 1);
            world.settle(&mut table, before, None);
        }
        prop_assert_eq!(world.backlog.len(), 0);
    }
}
