//! I8: a watch sees every revision once, in order.
//!
//! A message must hold exactly the changes from the watch's position to the message's last revision. This one
//! comparison covers etcd's guarantees: ordered, unique, atomic, reliable, resumable and bookmarkable.
//!
//! Limits: these runs use no filters, fragments or compaction.

use std::collections::BTreeMap;

use super::{Findings, Verdict};
use crate::history::kv::{Change, KvEnd, Pair, WatchItem, Watcher, joined, pair_or_absent};

/// Changed keys, each with its pair and the one before.
type Seen<'a> = BTreeMap<(i64, &'a str), (Option<&'a Pair>, Option<&'a Pair>)>;

pub fn check(end: &KvEnd, watchers: &[Watcher]) -> Verdict {
    let mut findings = Findings::new("I8", "a watch sees every revision once, in order");
    let all = all(end);
    let sent: usize = watchers.iter().map(|watcher| hear(&all, watcher, &mut findings)).sum();
    findings.verdict(|_| format!("{} watchers saw {sent} changes, each once and in order", watchers.len()))
}

/// Describes the change of one key, given as its new pair and its previous one.
fn describe(change: Option<&(Option<&Pair>, Option<&Pair>)>) -> String {
    match change {
        None => "no change".to_owned(),
        Some((pair, None)) => format!("a change to {}", pair_or_absent(*pair)),
        Some((pair, Some(before))) => format!("a change from {before} to {}", pair_or_absent(*pair)),
    }
}

fn all(end: &KvEnd) -> Seen<'_> {
    let mut all = Seen::new();
    let mut pairs = BTreeMap::new();
    for Change { key, revision, pair, .. } in &end.changes {
        let before = match pair {
            Some(pair) => pairs.insert(key.as_str(), pair),
            None => pairs.remove(key.as_str()),
        };
        all.insert((*revision, key.as_str()), (pair.as_ref(), before));
    }
    all
}

/// Checks a watcher; returns the number of changes that it was sent.
fn hear(all: &Seen<'_>, Watcher { name, with_before, items }: &Watcher, findings: &mut Findings) -> usize {
    // It has seen everything below revision `next`.
    let mut next = 1;
    let mut count = 0;
    for (at, item) in items {
        let through = item.through();
        let events = match item {
            WatchItem::Events(events) => events.as_slice(),
            WatchItem::Progress(_) => &[],
            WatchItem::Resumed(_) => {
                next = through + 1;
                continue;
            }
            WatchItem::Compacted(_) => {
                let what = format!("watcher {name} was told that history begins at revision {through}");
                findings.violation(Some(*at), what);
                next = through + 1;
                continue;
            }
        };
        findings.must(next <= through + 1, Some(*at), || {
            format!("watcher {name} was sent revision {through} when it had seen all below {next}")
        });
        findings.must(events.is_sorted_by_key(|event| event.revision), Some(*at), || {
            format!("watcher {name} was sent changes out of order: {}", joined(events))
        });
        let sent = events.iter().map(|Change { key, revision, pair, before }| {
            ((*revision, key.as_str()), (pair.as_ref(), before.as_ref()))
        });
        let sent: Seen<'_> = sent.collect();
        findings.must(sent.len() == events.len(), Some(*at), || {
            format!("watcher {name} was sent a change twice in one message: {}", joined(events))
        });
        let due = all.range((next.min(through + 1), "")..(through + 1, ""));
        let due: Seen<'_> =
            due.map(|(place, (pair, before))| (*place, (*pair, before.filter(|_| *with_before)))).collect();
        for place in due.keys().chain(sent.keys()) {
            findings.must(due.get(place) == sent.get(place), Some(*at), || {
                let (revision, key) = place;
                let sent = describe(sent.get(place));
                let due = describe(due.get(place));
                format!("watcher {name} was sent {sent} for key {key} at revision {revision}; expected {due}")
            });
        }
        next = next.max(through + 1);
        count += events.len();
    }
    count
}

#[cfg(test)]
mod tests;
