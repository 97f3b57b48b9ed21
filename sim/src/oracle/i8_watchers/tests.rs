//! Gives a watcher a generated history in full, then introduces one error at a time.

use super::*;
use crate::history::Moment;
use crate::oracle::testing::{expect_part, kv_history};

/// Returns what a watcher of all keys must be sent: one message for each revision.
fn items(end: &KvEnd) -> Vec<WatchItem> {
    let mut by_revision: BTreeMap<i64, Vec<Change>> = BTreeMap::new();
    for ((revision, key), (pair, before)) in all(end) {
        let pair = pair.cloned();
        let before = before.cloned();
        let change = Change { key: key.to_owned(), revision, pair, before };
        by_revision.entry(revision).or_default().push(change);
    }
    by_revision.into_values().map(WatchItem::Events).collect()
}

/// Checks a watcher after `change`, which gets the place of the first revision that wrote several keys.
fn check_items(change: impl FnOnce(&mut Vec<WatchItem>, usize), expected: Option<&str>) {
    let (_, end) = kv_history(3);
    let mut items = items(&end);
    assert!(items.len() > 30, "there is something to see");
    let wrote_two = |item| events(item).iter().filter(|event| event.pair.is_some()).count() > 1;
    let joint = items.iter_mut().position(wrote_two).expect("a transaction over two keys");
    change(&mut items, joint);
    let items = items.into_iter().map(|item| (Moment { number: 1, at_ms: 0 }, item)).collect();
    let watcher = Watcher { name: "w".to_owned(), with_before: true, items };
    expect_part(&check(&end, &[watcher]), expected);
}

fn events(item: &mut WatchItem) -> &mut Vec<Change> {
    match item {
        WatchItem::Events(events) => events,
        other => panic!("{other:?} has no events"),
    }
}

/// Moves the changes of one message behind those of another.
fn join(items: &mut Vec<WatchItem>, from: usize, to: usize) {
    let moved = std::mem::take(events(&mut items[from]));
    events(&mut items[to]).extend(moved);
    items.remove(from);
}

#[test]
fn all_changes_in_order_are_accepted_however_they_are_sent() {
    check_items(|_, _| {}, None);
    check_items(|items, _| join(items, 6, 5), None);
    let resume = |items: &mut Vec<WatchItem>, at: usize| {
        let revision = events(&mut items[at])[0].revision;
        items.insert(at, WatchItem::Progress(revision - 1));
        items.insert(at + 1, WatchItem::Resumed(revision));
    };
    check_items(resume, None);
}

#[test]
fn what_is_lost_torn_or_sent_twice_is_seen() {
    let lost = "was sent no change for key";
    check_items(|items, _| drop(items.remove(9)), Some(lost));
    check_items(|items, joint| drop(events(&mut items[joint]).pop()), Some(lost));
    check_items(|items, _| items.insert(9, items[8].clone()), Some("expected no change"));
    let torn = |items: &mut Vec<WatchItem>, joint: usize| {
        let events = events(&mut items[joint]).split_off(1);
        items.insert(joint + 1, WatchItem::Events(events));
    };
    check_items(torn, Some(lost));
    let twice = |items: &mut Vec<WatchItem>, at: usize| {
        let again = events(&mut items[at])[0].clone();
        events(&mut items[at]).push(again);
    };
    check_items(twice, Some("twice in one message"));
}

#[test]
fn what_is_out_of_order_is_seen() {
    check_items(|items, _| items.swap(8, 9), Some("when it had seen all below"));
    check_items(|items, _| join(items, 5, 6), Some("out of order"));
    let early = |items: &mut Vec<WatchItem>, at: usize| {
        let revision = events(&mut items[at])[0].revision;
        items.insert(at, WatchItem::Progress(revision));
    };
    check_items(early, Some("was sent no change for key"));
}

#[test]
fn another_value_key_or_pair_before_is_seen() {
    let spoil = |change: fn(&mut Change)| {
        check_items(|items, at| change(&mut events(&mut items[at])[0]), Some("was sent a change "));
    };
    spoil(|event| event.key = "other".to_owned());
    spoil(|event| event.revision -= 1);
    spoil(|event| event.pair.iter_mut().for_each(|pair| pair.version += 1));
    spoil(|event| event.before = Some(Pair::default()));
}

#[test]
fn what_was_not_asked_for_is_seen() {
    let later = |items: &mut Vec<WatchItem>, at: usize| {
        let revision = events(&mut items[at])[0].revision + 1;
        items.insert(at, WatchItem::Resumed(revision));
    };
    check_items(later, Some("expected no change"));
}
