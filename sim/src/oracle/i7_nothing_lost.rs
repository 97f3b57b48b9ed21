//! I7: acknowledged KV writes and acknowledged queue messages still exist at the end of the run.
//!
//! ```text
//!   KV      of each key, the scan finds the last acknowledged write or a later one
//!   queue   each acknowledged message is live, dead, or may have been acked
//! ```
//!
//! Invariant: a rejected write never explains the final state.
//!
//! Limits: the scan cannot see an acknowledged write that a later one overwrote; I8 sees it in reads. Purges
//! and redriven dead letters are not tracked.

use std::collections::{BTreeMap, BTreeSet};

use super::{Findings, Verdict};
use crate::evidence::Recorded;
use crate::history::Outcome;
use crate::history::kv::{KvContents, KvEnd, KvHistory, KvOp, Pair, Write};
use crate::history::queue::{QueueContents, QueueHistory, messages};

/// Checks the final contents against the histories of the clients that the run had.
pub fn check(kv: &Recorded<KvHistory, KvEnd>, queue: &Recorded<QueueHistory, QueueContents>) -> Verdict {
    let mut findings = Findings::new("I7", "acknowledged writes and messages survive");
    if let Some(end) = &kv.end {
        writes(&kv.history, &end.contents, &mut findings);
    }
    if let Some(contents) = &queue.end {
        enqueues(&queue.history, contents, &mut findings);
    }
    findings.verdict(|checked| format!("{checked} acknowledged writes and messages survived"))
}

fn writes(kv: &KvHistory, pairs: &KvContents, findings: &mut Findings) {
    let mut last: BTreeMap<String, (i64, &KvOp, Write)> = BTreeMap::new();
    for op in kv.ops() {
        let Some(reply) = op.reply().filter(|reply| reply.wrote) else { continue };
        for write in op.call.writes() {
            let (Write::Put(key, _) | Write::Delete(key)) = &write;
            if last.get(key).is_none_or(|(revision, ..)| *revision <= reply.revision) {
                last.insert(key.clone(), (reply.revision, op, write));
            }
        }
    }
    let is = |Pair { value, mod_revision, .. }: &Pair| format!("is {value:?} of revision {mod_revision}");
    for (key, (revision, op, write)) in last {
        let unknown = |wanted: &Write| {
            kv.ops().iter().any(|op| op.outcome == Outcome::Unknown && op.call.writes().contains(wanted))
        };
        let found = pairs.get(&key);
        let right = match (found, &write) {
            (Some(pair), Write::Put(_, value)) if pair.mod_revision == revision => pair.value == *value,
            (Some(pair), _) => pair.mod_revision > revision && unknown(&Write::Put(key, pair.value.clone())),
            (None, Write::Delete(_)) => true,
            (None, Write::Put(..)) => unknown(&Write::Delete(key)),
        };
        findings.must(right, op.returned, || {
            let client = op.client;
let found = found.map_or("is absent".to_owned(), is);
            format!("`{write}` was acknowledged to client {client} at revision {revision}; at the end the key {found}")
        });
    }
}

fn enqueues(queue: &QueueHistory, contents: &QueueContents, findings: &mut Findings) {
    let kept: BTreeSet<&str> = contents.live.iter().chain(&contents.dead).map(String::as_str).collect();
    let (messages, _) = messages(queue);
    for (id, message) in messages {
        let there = kept.contains(id) || !message.acks.is_empty();
        for op in message.accepted() {
            findings.must(there, op.returned, || {
                format!("message {id} was acknowledged to client {}; at the end it is neither live nor dead, and no consumer acked it", op.client)
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::queue::{QueueCall, QueueReply};
    use crate::oracle::testing::{Asked, delete, delivery, enqueue, expect, history, lost, put, wrote};

    /// `found` is the value and revision of the key at the end, `lost` the write that is missing then.
    fn check_kv(ops: Vec<Asked>, found: Option<(&str, i64)>, lost: Option<(&str, i64)>) {
        let contents = found.into_iter().map(|(value, mod_revision)| {
            ("k".to_owned(), Pair { value: value.to_owned(), create_revision: 1, mod_revision, version: 1 })
        });
        let contents = contents.collect();
        let end = Some(KvEnd { contents, ..KvEnd::default() });
        let kv = Recorded { history: history(ops), end, ..Recorded::default() };
        let is = |(value, revision)| format!("is {value:?} of revision {revision}");
        let is = found.map_or("is absent".to_owned(), is);
        let said = lost.map(|(write, revision)| {
            format!("`{write}` was acknowledged to client 1 at revision {revision}; at the end the key {is}")
        });
        expect(&check(&kv, &Recorded::default()), said.as_deref());
    }

    #[test]
    fn the_last_acknowledged_write_or_a_later_unknown_one_is_accepted() {
        let x = put("x");
        let y = put("y");
        check_kv(vec![wrote(&x, 5), wrote(&y, 6)], Some(("y", 6)), None);
        check_kv(vec![wrote(&x, 5), lost(&y)], Some(("y", 6)), None);
        check_kv(vec![wrote(&x, 5), lost(&y)], Some(("x", 5)), None);
        check_kv(vec![wrote(&x, 5), lost(&delete())], None, None);
        check_kv(vec![wrote(&x, 5), wrote(&delete(), 6)], None, None);
    }

    #[test]
    fn a_lost_write_is_seen_and_only_what_may_have_happened_excuses_it() {
        let x = put("x");
        let y = put("y");
        let gone = Some((r#"put k "x""#, 5));
        let refused = |call| (call, Outcome::Refused("no".to_owned()));
        check_kv(vec![wrote(&x, 5), wrote(&y, 6)], Some(("x", 5)), Some((r#"put k "y""#, 6)));
        check_kv(vec![wrote(&x, 5)], None, gone);
        check_kv(vec![wrote(&x, 5), refused(delete())], None, gone);
        check_kv(vec![wrote(&x, 5), refused(y)], Some(("y", 6)), gone);
        check_kv(vec![wrote(&x, 5)], Some(("x", 7)), gone);
        check_kv(vec![wrote(&delete(), 4), wrote(&x, 5)], None, gone);
        check_kv(vec![wrote(&x, 5), wrote(&delete(), 6)], Some(("x", 5)), Some(("delete k", 6)));
    }

    #[test]
    fn a_message_is_live_or_may_have_been_acked() {
        let lost = "message m was acknowledged to client 1; at the end it is neither live nor dead, and no consumer acked it";
        let refused = Outcome::Refused("the lease is no longer held".to_owned());
        for (acked, live, expected) in [
            (None, true, None),
            (Some(Outcome::Done(QueueReply::Settled)), false, None),
            (Some(Outcome::Unknown), false, None),
            (None, false, Some(lost)),
            (Some(refused), false, Some(lost)),
        ] {
            let leased = Outcome::Done(QueueReply::Leased(vec![delivery("m", "r", 1, 1)]));
            let mut ops = vec![
                (enqueue("m", None), Outcome::Done(QueueReply::Accepted)),
                (QueueCall::Lease { most: 1, lease_ms: 9 }, leased),
            ];
            ops.extend(acked.map(|outcome| (QueueCall::Ack { receipt: "r".to_owned() }, outcome)));
            let live = if live { vec!["m".to_owned()] } else { Vec::new() };
            let end = Some(QueueContents { live, ..QueueContents::default() });
            let queue = Recorded { history: history(ops), end, ..Recorded::default() };
            expect(&check(&Recorded::default(), &queue), expected);
        }
    }
}
