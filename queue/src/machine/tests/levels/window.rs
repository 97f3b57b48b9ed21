//! A partition with a small window stores and answers like one that indexes everything.

use super::*;

fn with_window(messages: u64) -> Member {
    let mut member = Member { machine: QueueMachine::with_window(messages), ..Member::default() };
    member.apply([BEGIN]);
    member
}

#[test]
fn a_backlog_of_any_length_keeps_only_its_window_in_memory_and_drains_in_order() {
    const WINDOW: u64 = 20;
    const ENTRY: u64 = 7;
    const MESSAGES: u64 = 40 * ENTRY;
    let mut member = with_window(WINDOW);
    for first in (1..=MESSAGES).step_by(7) {
        member.apply(opens(first..=first + ENTRY - 1));
        assert!(member.machine.backlog().len() < WINDOW + ENTRY);
    }
    for seq in 1..=MESSAGES {
        if seq % 50 == 1 {
            member.restart();
        }
        assert!(member.machine.backlog().len() < WINDOW + ENTRY);
        assert_eq!(member.machine.backlog().heads().next().map(|(_, head)| head), Some(seq));
        member.apply([member.acks([seq])]);
    }
    assert_eq!(member.machine.tally().acked, MESSAGES);
    assert_eq!(member.records(table::batch_key), 0);
}

#[test]
fn a_message_of_the_tail_can_be_acked_in_the_entry_that_accepts_it() {
    let mut whole = Member::with_batches();
    let mut small = with_window(1);
    whole.apply(opens(1..=2));
    small.apply(opens(1..=2));
    let third = Receipt { seq: 3, ..whole.receipt(1) };
    let entry = [opens(3..=4), vec![ack(vec![third])], opens(5..=5)].concat();
    assert_eq!(small.apply(entry.clone()), whole.apply(entry));
    assert_eq!(small.live_numbers(), [1, 2, 4, 5]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]
    #[test]
    fn the_window_changes_no_answer_and_no_stored_byte(
        entries in prop::collection::vec((prop::collection::vec(steps(), 1..4), any::<bool>()), 1..24),
        window in 1u64..5,
    ) {
        let mut whole = Member::with_batches();
        let mut small = with_window(window);
        for (entry, restarts) in entries {
            let changes: Vec<Change> = entry.into_iter().map(|step| step.change(&whole)).collect();
            prop_assert_eq!(small.apply(changes.clone()), whole.apply(changes));
            if restarts {
                small.restart();
            }
            prop_assert!(small.view.iter().eq(whole.view.iter()));
            let live = whole.live();
            prop_assert_eq!(&small.live(), &live);
            let prefixes = live.iter().flat_map(|message| [message.key.clone(), message.key.slice(..1)]);
            for prefix in prefixes.chain([Bytes::from_static(b"none")]) {
                let count = small.machine.count_keys(&small.view, &prefix);
                prop_assert_eq!(count, Ok(whole.machine.backlog().count_keys(&prefix)));
            }
        }
    }
}
