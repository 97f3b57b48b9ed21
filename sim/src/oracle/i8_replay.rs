//! I8: the KV store is linearizable. Its operations have one order that agrees with all answers and with real
//! time.
//!
//! The oracle does not search for that order, which would not scale to long histories. Every answer names a
//! revision, and a watch from revision 1 reports every write, even one whose answer was lost. The oracle
//! replays these changes once and checks that
//! - each change is the effect of one call: the one that returned its revision, or else an unanswered one;
//! - each answer without a change, and the final scan, shows the keys as they were at its revision;
//! - no call returns a lower revision than any client had seen before it began, and a write returns a higher
//!   one.
//!
//! The changes are read at the end of the run, so that a watch that a fault breaks cannot affect the verdict.
//!
//! Invariant: a call explains at most one change, and a rejected call explains none.
//!
//! Limits: until the changes are read, only real-time order is checked. The history must not be compacted,
//! and every answer must have a revision. Of two unanswered calls with the same effect, the oracle may pick
//! the wrong one as the author; it tries conditional calls first.

use std::collections::{BTreeMap, BTreeSet};

use super::{Findings, Verdict};
use crate::history::kv::{
    Change, Compare, KvCall, KvEnd, KvHistory, KvOp, KvReply, Pair, Write, joined, pair_or_absent,
};

/// Keys at one revision.
type State<'a> = BTreeMap<&'a str, &'a Pair>;
/// New values of the changed keys; `None`: removed.
type Effect = BTreeMap<String, Option<String>>;

/// Operation, and the highest revision that any client had received before it began.
type Call<'a> = (&'a KvOp, i64);

#[derive(Default)]
struct Revision<'a> {
    changes: Vec<&'a Change>,
    writers: Vec<&'a KvOp>,
    readers: Vec<(&'a KvOp, &'a KvReply)>,
}

/// Checks a history. Without `end`, checks only real-time order.
pub fn check(history: &KvHistory, end: Option<&KvEnd>) -> Verdict {
    let mut findings = Findings::new("I8", "the KV is linearizable");
    let calls = calls(history);
    for (op, floor) in &calls {
        let Some(KvReply { revision, wrote, .. }) = op.reply() else { continue };
        findings.must(floor < revision || !wrote && floor == revision, op.returned, || {
            format!("`{}` returned revision {revision}, but a client saw {floor} before it began", op.call)
        });
    }
    if let Some(end) = end {
        replay(&calls, end, &mut findings);
    }
    let changes = end.map_or(0, |end| end.changes.len());
    findings
        .verdict(|_| format!("{} operations are consistent with the order of {changes} changes", calls.len()))
}

fn calls(history: &KvHistory) -> Vec<Call<'_>> {
    let answered = history.ops().iter().filter_map(|op| Some((op.over(), op.reply()?.revision)));
    let mut told: Vec<(u64, i64)> = answered.collect();
    told.sort_unstable();
    let mut told = told.into_iter().peekable();
    let mut floor = 0;
    let mut calls = Vec::new();
    for op in history.ops() {
        while let Some((_, revision)) = told.next_if(|(over, _)| *over < op.invoked.number) {
            floor = revision.max(floor);
        }
        calls.push((op, floor));
    }
    calls
}

/// Compares changes, answers and the scan with the keys, revision by revision.
fn replay(calls: &[Call<'_>], end: &KvEnd, findings: &mut Findings) {
    let told = calls.iter().filter_map(|(op, _)| Some(op.reply()?.revision)).max().unwrap_or(0);
    findings.must(told <= end.revision, None, || {
        format!("the final scan returned revision {}, but a client had already seen {told}", end.revision)
    });
    let (revisions, mut unanswered) = by_revision(calls, end);
    let mut state = State::new();
    for (revision, now) in &revisions {
        let new =
            |change: &&Change| (change.key.clone(), change.pair.as_ref().map(|pair| pair.value.clone()));
        let happened: Effect = now.changes.iter().map(new).collect();
        for KvOp { call, returned, .. } in &now.writers {
            findings.must(now.writers.len() == 1, *returned, || {
                format!("{} writes returned revision {revision}, `{call}` among them", now.writers.len())
            });
            findings.must(effect(&state, call).as_ref() == Some(&happened), *returned, || {
                let were = describe(&state, call);
                let changed = describe_effect(&happened);
                format!("`{call}` returned revision {revision}, which changed {changed}; before it, {were}")
            });
        }
        if now.writers.is_empty() && !happened.is_empty() {
            let author = unanswered.iter().position(|(op, floor)| {
                floor < revision && effect(&state, &op.call).as_ref() == Some(&happened)
            });
            findings.must(author.is_some(), None, || {
                let changed = describe_effect(&happened);
                format!("revision {revision} changed {changed}, but no call can have asked for that")
            });
            if let Some(at) = author {
                unanswered.remove(at);
            }
        }
        for change in &now.changes {
            apply(change, &mut state, findings);
        }
        for (op, reply) in &now.readers {
            let call = &op.call;
            findings.must(agrees(&state, call, reply), op.returned, || {
                format!("`{call}` was answered with {reply}, but {}", describe(&state, call))
            });
        }
        if *revision == end.revision {
            scanned(&state, end, findings);
        }
    }
}

fn by_revision<'a>(calls: &[Call<'a>], end: &'a KvEnd) -> (BTreeMap<i64, Revision<'a>>, Vec<Call<'a>>) {
    let mut revisions = BTreeMap::from([(end.revision, Revision::default())]);
    for change in &end.changes {
        revisions.entry(change.revision).or_default().changes.push(change);
    }
    let mut unanswered = Vec::new();
    for &(op, floor) in calls {
        match op.reply() {
            Some(reply) => {
                let now = revisions.entry(reply.revision).or_default();
                if reply.wrote { now.writers.push(op) } else { now.readers.push((op, reply)) }
            }
            None if op.may_have_happened() => unanswered.push((op, floor)),
            None => {}
        }
    }
    // A condition that holds now may never hold again: such a call is tried first.
    unanswered.sort_by_key(|(op, _)| !matches!(op.call, KvCall::Txn { .. }));
    (revisions, unanswered)
}

/// Returns the changes that a call makes; `None` if its conditions do not hold.
fn effect(state: &State<'_>, call: &KvCall) -> Option<Effect> {
    let change = |write: Write| match write {
        Write::Put(key, value) => Some((key, Some(value))),
        Write::Delete(key) => state.contains_key(key.as_str()).then_some((key, None)),
    };
    held(state, call).then(|| call.writes().into_iter().filter_map(change).collect())
}

fn held(state: &State<'_>, call: &KvCall) -> bool {
    let KvCall::Txn { compares, .. } = call else { return true };
    compares.iter().all(|compare| compare.holds(state.get(compare.key()).copied()))
}

/// Applies a change. Its creation revision and version must follow from the pair before.
fn apply<'a>(change: &'a Change, state: &mut State<'a>, findings: &mut Findings) {
    let Change { key, revision, pair, .. } = change;
    let old = match pair {
        Some(pair) => state.insert(key, pair),
        None => state.remove(key.as_str()),
    };
    let right = match (pair, old) {
        (None, old) => old.is_some(),
        (Some(pair), None) => (pair.create_revision, pair.version) == (*revision, 1),
        (Some(pair), Some(old)) => {
            (pair.create_revision, pair.version) == (old.create_revision, old.version + 1)
        }
    };
    let right = right && pair.as_ref().is_none_or(|pair| pair.mod_revision == *revision);
    findings.must(right, None, || format!("key {change}, which cannot follow {}", pair_or_absent(old)));
}

/// Returns true if an answer without changes matches the keys.
fn agrees(state: &State<'_>, call: &KvCall, reply: &KvReply) -> bool {
    let is = |key: &str, pair: &Option<Pair>| state.get(key).copied() == pair.as_ref();
    match call {
        KvCall::Put { .. } => false,
        KvCall::Get { key } => is(key, &reply.found[0]),
        KvCall::Range { keys } => keys.iter().zip(&reply.found).all(|(key, pair)| is(key, pair)),
        KvCall::Delete { key } => !state.contains_key(key.as_str()),
        // What the keys were is not said by every server.
        KvCall::Txn { compares, .. } => {
            let mut shown = compares.iter().zip(&reply.found);
            !held(state, call) && shown.all(|(compare, pair)| is(compare.key(), pair))
        }
    }
}

fn scanned(state: &State<'_>, end: &KvEnd, findings: &mut Findings) {
    let keys: BTreeSet<&str> = end.contents.keys().map(String::as_str).chain(state.keys().copied()).collect();
    for key in keys {
        let found = end.contents.get(key);
        let left = state.get(key).copied();
        findings.must(found == left, None, || {
            let found = pair_or_absent(found);
            format!("at the end key {key} is {found}, but its changes make it {}", pair_or_absent(left))
        });
    }
}

/// Formats the keys that a call names, as they are.
fn describe(state: &State<'_>, call: &KvCall) -> String {
    let keys: Vec<&str> = match call {
        KvCall::Put { key, .. } | KvCall::Get { key } | KvCall::Delete { key } => vec![key],
        KvCall::Range { keys } => keys.iter().map(String::as_str).collect(),
        KvCall::Txn { compares, .. } => compares.iter().map(Compare::key).collect(),
    };
    joined(keys.iter().map(|key| format!("{key} was {}", pair_or_absent(state.get(*key).copied()))))
}

fn describe_effect(effect: &Effect) -> String {
    joined(effect.iter().map(|(key, value)| match value {
        Some(value) => format!("{key} to {value:?}"),
        None => format!("{key} to absent"),
    }))
}

#[cfg(test)]
mod tests;
