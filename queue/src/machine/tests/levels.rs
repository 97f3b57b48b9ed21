//! A partition that stores batches answers like one that does not, and writes less.

use std::ops::RangeInclusive;

use super::*;
use crate::machine::acks::RANGE_LEN_MAX;
use crate::machine::batches::RECORD_BYTES_MAX;
use crate::wire::pb::ForgetRequest;

mod window;

/// A member that applies entries of several commands.
#[derive(Default)]
struct Member {
    machine: QueueMachine,
    view: MemoryView,
    applied: u64,
    /// Keys that the last entry put or deleted.
    inserts: usize,
}

impl Member {
    fn with_batches() -> Member {
        let mut member = Member::default();
        member.apply([BEGIN]);
        member
    }

    /// Applies an entry, and checks that a restart would find the same machine.
    fn apply(&mut self, changes: impl IntoIterator<Item = Change>) -> Vec<Kind> {
        self.applied += 1;
        let mut txn = Txn::new(&self.view);
        let mut replies = Vec::new();
        for change in changes {
            let reply = self.machine.apply(&mut txn, at(self.applied, 1), &bytes_of(change));
            replies.push(reply_of(reply.expect("applied")));
        }
        self.machine.end_entry(&mut txn).expect("ended");
        self.inserts = txn.keys_written();
        let written = MemoryView::copy_of(&txn);
        drop(txn);
        self.view = written;
        let loaded = QueueMachine::load(&self.view).expect("healthy");
        if self.machine.window_messages == WINDOW_MESSAGES {
            assert_eq!(loaded, self.machine);
        }
        replies
    }

    fn restart(&mut self) {
        self.machine.restore(&self.view).expect("healthy");
    }

    /// Returns the receipt of a message, as a leader gives it that has leased every message once.
    fn receipt(&self, seq: u64) -> Receipt {
        let dedup_id = self.machine.backlog().get(seq).map(|header| header.dedup_id.clone());
        receipt(seq, dedup_id.unwrap_or_default(), lease(1, seq))
    }

    fn acks(&self, seqs: impl IntoIterator<Item = u64>) -> Change {
        ack(seqs.into_iter().map(|seq| self.receipt(seq)).collect())
    }

    fn failure(&self, seq: u64, dead: bool) -> Change {
        let back = Return { receipt: Some(self.receipt(seq)), attempts: 1, dead, ..Return::default() };
        Change::GiveBack(Returns { returns: vec![back] })
    }

    fn live(&self) -> Vec<Queued> {
        self.machine.live_page(&self.view, 0, u32::MAX).expect("healthy")
    }

    fn live_numbers(&self) -> Vec<u64> {
        self.live().iter().map(|message| message.seq).collect()
    }

    /// Counts the records of the table whose keys `key_of` makes.
    fn records(&self, key_of: fn(u64) -> Vec<u8>) -> usize {
        self.view.iter().filter(|(key, _)| key[0] == key_of(0)[0]).count()
    }
}

/// Returns a command for each of these users, with one message.
fn opens(users: RangeInclusive<u64>) -> Vec<Change> {
    let open = |user| NewMessage { route: format!("r{user}/").into(), ..message(1, 1, 0) };
    users.map(|user| enqueue(vec![open(user)])).collect()
}

fn forgetting(prefix: &'static str) -> Change {
    Change::Forget(ForgetRequest { prefix: prefix.into(), ..ForgetRequest::default() })
}

/// Parses a key space from lines of `KEY = VALUE` in hex.
fn sample(text: &str) -> MemoryView {
    let unhex = |hex: &str| -> Bytes {
        (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).expect("hex")).collect()
    };
    let pairs = text.lines().map(|line| line.split_once(" = ").expect("a pair"));
    let mut view = MemoryView::default();
    view.commit(pairs.map(|(key, value)| (unhex(key), Some(unhex(value)))).collect());
    view
}

#[derive(Clone, Debug)]
enum Step {
    Plain(Change),
    /// Acks of `len` consecutive messages, from the one that is `back` before the newest.
    Acks {
        back: u64,
        len: u64,
        lease_stride: u64,
    },
    Failure {
        back: u64,
        dead: bool,
    },
}

impl Step {
    fn change(self, member: &Member) -> Change {
        let seq_of = |back| member.machine.tally().accepted.saturating_sub(back);
        match self {
            Step::Plain(change) => change,
            Step::Acks { back, len, lease_stride } => {
                let held =
                    |seq: u64| Receipt { lease: Some(lease(1, seq * lease_stride)), ..member.receipt(seq) };
                ack((seq_of(back)..seq_of(back) + len).map(held).collect())
            }
            Step::Failure { back, dead } => member.failure(seq_of(back), dead),
        }
    }
}

fn steps() -> impl Strategy<Value = Step> {
    prop_oneof![
        3 => prop::collection::vec(messages(), 1..6).prop_map(|messages| Step::Plain(enqueue(messages))),
        3 => (0u64..10, 1u64..10, 1u64..3).prop_map(|(back, len, lease_stride)| Step::Acks { back, len, lease_stride }),
        2 => (0u64..6, any::<bool>()).prop_map(|(back, dead)| Step::Failure { back, dead }),
        2 => changes().prop_filter("one member stays old", |change| *change != BEGIN).prop_map(Step::Plain),
        1 => prop::sample::select(vec!["r", "ri"]).prop_map(|prefix| Step::Plain(forgetting(prefix))),
    ]
}

/// Compares everything that a leader can read.
fn check_alike(old: &Member, new: &Member) {
    assert_eq!(*old.machine.tally(), Tally { stores_batches: false, ..*new.machine.tally() });
    assert_eq!(old.machine.backlog(), new.machine.backlog());
    assert_eq!(old.live(), new.live());
    for seq in 0..=old.machine.tally().accepted + 1 {
        assert_eq!(QueueMachine::acked_under(&old.view, seq), QueueMachine::acked_under(&new.view, seq));
        let unsettled =
            |member: &Member| member.machine.unsettled(&member.view, seq, &mut BatchCache::default());
        assert_eq!(unsettled(old), unsettled(new));
    }
    for name in ROUTES {
        let route = Route::read(&old.view, name).expect("healthy");
        assert_eq!(route, Route::read(&new.view, name).expect("healthy"));
        assert_eq!(route.later(&old.view, name, b""), route.later(&new.view, name, b""));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(150))]
    #[test]
    fn both_levels_answer_alike_wherever_batches_begin_and_members_restart(
        entries in prop::collection::vec((prop::collection::vec(steps(), 1..5), any::<bool>()), 1..16),
        begins_after in 0usize..16,
    ) {
        let mut old = Member::default();
        let mut new = Member::default();
        let mut commands = 0;
        for (entry, restarts) in entries {
            let mut changes = Vec::new();
            let mut expected = Vec::new();
            old.applied += 1;
            for step in entry {
                if commands == begins_after {
                    changes.push(BEGIN);
                    expected.push(Kind::Settled(Settled::default()));
                }
                commands += 1;
                // The old member applies each command at once, so a step can name a message of its own entry.
                let change = step.change(&old);
                let reply = old.view.apply(&mut old.machine, at(old.applied, 1), &bytes_of(change.clone()));
                expected.push(reply_of(reply.expect("applied")));
                changes.push(change);
            }
            prop_assert_eq!(new.apply(changes), expected);
            if restarts {
                new.restart();
            }
            check_alike(&old, &new);
        }
        new.apply([new.acks(new.live_numbers())]);
        prop_assert_eq!(new.records(table::live_key), 0);
        prop_assert_eq!(new.records(table::batch_key), 0);
        prop_assert_eq!(new.records(table::remainder_key), 0);
    }
}

#[test]
fn a_settled_message_costs_one_insert_instead_of_four() {
    let inserts = |mut member: Member| {
        member.apply(opens(1..=100));
        let accepting = member.inserts;
        member.apply([member.acks(1..=100)]);
        assert_eq!(member.machine.tally().acked, 100);
        accepting + member.inserts
    };
    assert_eq!(inserts(Member::default()), 4 * 100 + 2, "route, message, its deletion, ack; two tallies");
    assert_eq!(inserts(Member::with_batches()), 100 + 5, "route; batch, its deletion, range, two tallies");
}

#[test]
fn a_failure_splits_a_range_and_stays_live() {
    let mut member = Member::with_batches();
    member.apply(opens(1..=5));
    member.apply([member.failure(3, false), member.acks([1, 2, 4, 5])]);
    assert_eq!(member.live_numbers(), [3]);
    assert_eq!(member.live()[0].attempts, 1);
    assert_eq!(QueueMachine::acked_under(&member.view, 3), Ok(None));
    assert_eq!(member.records(table::acked_range_key), 2);
    assert_eq!(member.records(table::batch_key), 0);
}

#[test]
fn a_receipt_that_one_command_repeats_is_done_both_times() {
    let mut member = Member::with_batches();
    member.apply(opens(1..=2));
    let replies = member.apply([member.acks([1, 2, 1])]);
    assert_eq!(replies, [Kind::Settled(Settled { done: vec![true; 3] })]);
    assert_eq!(member.machine.tally().acked, 2);
}

#[test]
fn a_forgotten_message_does_not_return_from_its_batch_and_its_neighbours_stay_acked() {
    let mut member = Member::with_batches();
    member.apply(opens(1..=4));
    member.apply([member.acks(1..=3), forgetting("r2/")]);
    member.restart();
    assert_eq!(member.live_numbers(), [4]);
    let leases = [1, 2, 3].map(|seq| QueueMachine::acked_under(&member.view, seq).expect("healthy"));
    assert_eq!(leases, [Some(lease(1, 1)), None, Some(lease(1, 3))]);
}

#[test]
fn a_large_entry_makes_several_batches() {
    let mut member = Member::with_batches();
    let third = RECORD_BYTES_MAX / 3;
    let sizes = [third, third, third, 2 * RECORD_BYTES_MAX, 1];
    let sized =
        |(dedup, size): (u8, usize)| NewMessage { body: vec![dedup; size].into(), ..message(1, dedup, 0) };
    member.apply([enqueue((0..).zip(sizes).map(sized).collect())]);
    assert_eq!(member.records(table::batch_key), 4);
    assert_eq!(member.live().iter().map(|message| message.body.len()).collect::<Vec<_>>(), sizes);
}

#[test]
fn every_ack_of_a_long_range_is_found() {
    let mut member = Member::with_batches();
    let all = 1..=RANGE_LEN_MAX + 1;
    member.apply(opens(all.clone()));
    member.apply([member.acks(all.clone())]);
    for seq in all {
        assert_eq!(QueueMachine::acked_under(&member.view, seq), Ok(Some(lease(1, seq))));
    }
}

/// Releases 0.1.0 and 0.2.0 wrote `golden.txt`: message 1 is acked, 2 is dead, and 3 to 5 are live.
#[test]
fn the_tables_of_earlier_releases_are_read_and_drain() {
    let mut member = Member { view: sample(include_str!("../golden.txt")), applied: 3, ..Member::default() };
    member.restart();
    let redrive = Change::Redrive(RedriveRequest { partition: 0, from: 0, to: 9, most: 9 });
    let capped = |dedup| NewMessage { caps: vec![cap(b's', 2)], ..message(b'k', dedup, 0) };
    member.apply([BEGIN, redrive, enqueue((1..=7).map(capped).collect())]);
    assert_eq!(member.machine.tally().duplicates, 5);
    assert_eq!(member.live_numbers(), [2, 3, 4, 5, 6], "the cap had room for one");

    let replies = member.apply([member.acks(1..=6)]);
    assert_eq!(replies, [Kind::Settled(Settled { done: vec![true; 6] })]);
    member.apply([forgetting("k")]);
    assert_eq!(member.view.iter().count(), 1, "only the tally is left: {:?}", member.view);
}

#[test]
fn the_key_space_with_batches_is_frozen() {
    let mut member = Member::with_batches();
    let capped = |dedup| NewMessage { caps: vec![cap(b's', 9)], ..message(b'k', dedup, 0) };
    member.apply([enqueue((1..=5).map(capped).collect())]);
    member.apply([member.acks(1..=2), member.failure(3, true)]);
    assert_eq!(member.view, sample(include_str!("batches.txt")));
}

/// Earlier releases refuse an entry above level 0, and a tally that does not begin with 2.
#[test]
fn the_command_that_begins_batches_shuts_out_earlier_releases() {
    assert_eq!(QueueMachine::level(&bytes_of(BEGIN)), 1);
    assert_eq!(QueueMachine::level(&bytes_of(ack(Vec::new()))), 0);
    let tally = Member::with_batches().view.get(&table::tally_key()).expect("healthy");
    assert_eq!(tally.expect("written")[0], 3);
}

#[test]
fn a_key_space_of_a_later_format_asks_for_an_upgrade() {
    let refusal = QueueMachine::load(&sample("00 = 04")).expect_err("an unknown format").to_string();
    assert!(refusal.ends_with("reads up to format 3. Upgrade this node"), "{refusal}");
}

#[test]
fn a_batch_or_a_remainder_that_is_lost_or_torn_is_corrupt() {
    for key in [table::batch_key(1), table::remainder_key(1)] {
        let whole = sample(include_str!("batches.txt"));
        let stored = whole.get(&key).expect("healthy").expect("in the sample");
        for damaged in [None, Some(stored.slice(..stored.len() - 1))] {
            let mut view = whole.clone();
            view.commit([(Bytes::from(key.clone()), damaged)].into());
            assert!(matches!(QueueMachine::load(&view), Err(EngineError::Corrupt(_))));
        }
    }
}
