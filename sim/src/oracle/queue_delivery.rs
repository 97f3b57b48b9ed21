//! The queue's three oracles. They check the histories of producers and consumers, and the final contents.
//!
//! QD: every acknowledged message is delivered and settled once, in order within its key.
//!
//! ```text
//!   delivered   as it was enqueued, not before that, and not after it was acked
//!   dedup       one id is accepted once
//!   fenced      an ack under a lease is not accepted once another consumer holds the message
//!   in order    of one key, a message is delivered only when those accepted before it are settled
//!   bounded     a message is not delivered after as many failures as make a dead letter
//! ```
//!
//! QL: a cap admits no more messages than it allows, and rejects none before it is reached. All messages of
//! one key have the same cap, or none.
//!
//! QC: the queue's own counts add up, and agree with the answers to producers.
//!
//! Invariant: two messages are ordered only if one enqueue finished before the other began. A retry is not a
//! new message, and an enqueue with an unknown outcome may have been accepted.
//!
//! Limits: two concurrent leases of one message are allowed, because a new leader redelivers the old leader's
//! messages. Redriven messages are not tracked.

use std::collections::{BTreeMap, BTreeSet};

use queue::api::Stats;

use super::{Findings, Verdict};
use crate::history::queue::{
    CAPPED, Delivery, Message, QueueCall, QueueContents, QueueHistory, QueueOp, QueueReply, messages,
};
use crate::history::{Moment, Outcome};

/// Checks QD after the consumers have drained the queue. A message becomes a dead letter after `attempts_max`
/// failures.
pub fn check(history: &QueueHistory, contents: &QueueContents, attempts_max: u32) -> Verdict {
    let mut findings = Findings::new("QD", "messages are delivered, settled once, and in order");
    let (messages, strangers) = messages(history);
    for (id, message) in &messages {
        accepted_once(id, message, &mut findings);
        delivered_as_enqueued(id, message, attempts_max, &mut findings);
        settled_once_and_fenced(id, message, &mut findings);
    }
    for (receipt, op) in strangers {
        findings.must(!settled(op), op.returned, || {
            format!("an ack under receipt {receipt} was accepted, which no consumer had received")
        });
    }
    in_order(&messages, contents, &mut findings);
    findings.must(contents.live.is_empty(), None, || {
        format!("{} messages were never settled, including {}", contents.live.len(), contents.live[0])
    });
    let enqueued = messages.values().filter(|message| !message.enqueues.is_empty()).count();
    let deliveries: usize = messages.values().map(|message| message.leases.len()).sum();
    findings
        .verdict(|_| format!("{enqueued} messages, {deliveries} deliveries, each settled once and in order"))
}

fn accepted_once(id: &str, Message { enqueues, .. }: &Message<'_>, findings: &mut Findings) {
    let accepted = enqueues.iter().filter(|op| op.reply() == Some(&QueueReply::Accepted)).count();
    findings.must(accepted <= 1, None, || format!("message {id} was accepted {accepted} times"));
    for op in enqueues {
        let Some(QueueReply::Duplicate { body: Some(body) }) = op.reply() else { continue };
        // The client repeats an enqueue that was not answered: it may be a duplicate of itself.
        let carried = |op: &&QueueOp| matches!(&op.call, QueueCall::Enqueue { body: own, .. } if own == body);
        findings.must(enqueues.iter().any(carried), op.returned, || {
            format!("a duplicate of message {id} was shown a body that no producer had sent")
        });
    }
}

fn delivered_as_enqueued(id: &str, message: &Message<'_>, attempts_max: u32, findings: &mut Findings) {
    for held in &message.leases {
        let Delivery { key, body, attempts, .. } = held.delivery;
        let at = held.lease.returned;
        let same = |op: &&QueueOp| {
            op.invoked.number < held.lease.over()
                && matches!(&op.call, QueueCall::Enqueue { key: k, body: b, .. } if k == key && b == body)
        };
        findings.must(message.enqueues.iter().any(same), at, || {
            format!("message {id} was delivered with key {key} and body {body:?}, which no producer had enqueued by then")
        });
        findings.must((1..=attempts_max).contains(attempts), at, || {
            format!("message {id} was delivered as attempt {attempts}; {attempts_max} are allowed")
        });
        // A deposed leader may deliver once more what was acked elsewhere; its leases settle nothing.
        let acked = message.acks.iter().any(|(ack, own)| {
            settled(ack) && ack.precedes(held.lease) && own.delivery.tenure <= held.delivery.tenure
        });
        findings.must(!acked, at, || format!("message {id} was delivered after it was acked"));
    }
}

fn settled_once_and_fenced(id: &str, Message { leases, acks, .. }: &Message<'_>, findings: &mut Findings) {
    let done = || acks.iter().filter(|(ack, _)| settled(ack));
    let receipts: BTreeSet<&str> = done().map(|(_, held)| held.delivery.receipt.as_str()).collect();
    findings.must(receipts.len() <= 1, None, || {
        format!("message {id} was acked under {} leases", receipts.len())
    });
    for (ack, held) in done() {
        let Delivery { receipt, tenure, .. } = held.delivery;
        // Asking again under the receipt that settled the message is answered in the same way.
        let same = acks.iter().filter(|(_, own)| own.delivery.receipt == *receipt);
        let first = same.map(|(ack, _)| ack.invoked.number).min();
        let later = leases.iter().find(|other| {
            other.delivery.receipt != *receipt
                && held.lease.precedes(other.lease)
                && *tenure <= other.delivery.tenure
                && Some(other.lease.over()) < first
        });
        findings.must(later.is_none(), ack.returned, || {
            let client = ack.client;
let holder = later.map_or(0, |other| other.lease.client);
            format!(
                "client {client} acked message {id} after its lease had expired and client {holder} held the message"
            )
        });
    }
}

fn in_order(messages: &BTreeMap<&str, Message<'_>>, contents: &QueueContents, findings: &mut Findings) {
    let dead: BTreeSet<&str> = contents.dead.iter().map(String::as_str).collect();
    let mut by_key: BTreeMap<&str, Vec<(&QueueOp, &str, &Message<'_>)>> = BTreeMap::new();
    for (id, message) in messages.iter().filter(|(id, _)| !dead.contains(**id)) {
        // Only of a message that was enqueued once the place in the order is certain.
        if let [op] = message.enqueues[..]
            && let (QueueCall::Enqueue { key, .. }, Some(QueueReply::Accepted)) = (&op.call, op.reply())
        {
            by_key.entry(key).or_default().push((op, id, message));
        }
    }
    for (key, mut messages) in by_key {
        messages.sort_by_key(|(op, ..)| op.over());
        for (late, late_id, message) in &messages {
            let before: Vec<_> = messages.iter().take_while(|(op, ..)| op.precedes(*late)).collect();
            for held in &message.leases {
                // It may have been settled when the lease was answered.
                let is_open = |message: &Message<'_>| {
                    message.acks.iter().all(|(ack, _)| held.lease.over() <= ack.invoked.number)
                };
                let open = before.iter().find(|(.., message)| is_open(message)).map_or("", |(_, id, _)| *id);
                findings.must(open.is_empty(), held.lease.returned, || {
                    format!(
                        "message {late_id} of key {key} was delivered before {open}, which was enqueued first"
                    )
                });
            }
        }
    }
}

fn settled(op: &QueueOp) -> bool {
    op.reply() == Some(&QueueReply::Settled)
}

/// Checks QL.
pub fn caps(history: &QueueHistory) -> Verdict {
    let mut findings = Findings::new("QL", "caps are never exceeded and reject nothing early");
    let mut by_key: BTreeMap<&str, Vec<(&str, u32, &QueueOp)>> = BTreeMap::new();
    for op in history.ops() {
        if let QueueCall::Enqueue { key, dedup_id, cap: Some(cap), .. } = &op.call {
            by_key.entry(key).or_default().push((dedup_id, *cap, op));
        }
    }
    let mut accepted = 0;
    let mut refused = 0;
    for (key, enqueues) in by_key {
        let ids = |wanted: &dyn Fn(&QueueOp) -> bool| -> BTreeSet<&str> {
            enqueues.iter().filter(|(_, _, op)| wanted(op)).map(|(id, _, _)| *id).collect()
        };
        let sure = ids(&|op| matches!(op.reply(), Some(QueueReply::Accepted | QueueReply::Duplicate { .. })));
        accepted += sure.len();
        for (id, cap, op) in &enqueues {
            let most = *cap as usize;
            findings.must(sure.len() <= most, None, || {
                format!("{} messages of key {key} were accepted; the cap is {most}", sure.len())
            });
            if op.outcome != Outcome::Refused(CAPPED.to_owned()) {
                continue;
            }
            refused += 1;
            findings.must(!sure.contains(id), op.returned, || {
                format!("message {id} was accepted, but also rejected because of its cap")
            });
            let before = ids(&|other| other.may_have_happened() && !op.precedes(other));
            findings.must(most <= before.len(), op.returned, || {
                format!("message {id} was rejected although at most {} of {most} were accepted", before.len())
            });
        }
    }
    findings.verdict(|_| {
        format!("{accepted} messages were accepted under caps and {refused} enqueues were rejected")
    })
}

/// Checks QC: ready + in flight + delayed + dead + acked = accepted; accepted and acked never fall.
pub fn counts(readings: &[(Moment, Stats)], history: &QueueHistory, contents: &QueueContents) -> Verdict {
    let mut findings = Findings::new("QC", "the queue's counts add up");
    let mut before = Stats::default();
    for (at, now) in readings {
        let Stats { ready, in_flight, delayed, dead, acked, accepted, .. } = *now;
        let parts = ready + in_flight + delayed + dead + acked;
        findings.must(parts == accepted, Some(*at), || {
            format!(
                "{ready} ready + {in_flight} in flight + {delayed} delayed + {dead} dead + {acked} acked = {parts}, but {accepted} were accepted"
            )
        });
        for (name, was, is) in [("accepted", before.accepted, accepted), ("acked", before.acked, acked)] {
            findings.must(was <= is, Some(*at), || format!("{name} messages fell from {was} to {is}"));
        }
        before = *now;
    }
    let (messages, _) = messages(history);
    let possible = messages.values().filter(|message| !message.enqueues.is_empty()).count();
    let sure = messages.values().filter(|message| message.accepted().next().is_some()).count();
    if let Some((at, last)) = readings.last().filter(|_| possible > 0) {
        let least = sure as u64;
        let most = possible as u64;
        let accepted = last.accepted;
        findings.must((least..=most).contains(&accepted), Some(*at), || {
            format!("{accepted} messages accepted at the end; producers sent {most} and got acknowledgements for {least}")
        });
        let live = contents.live.len() as u64;
        let dead = contents.dead.len() as u64;
        let counted = last.ready + last.in_flight + last.delayed;
        findings.must(counted == live && last.dead == dead, Some(*at), || {
            format!(
                "{counted} live and {} dead messages were counted, but the scan found {live} and {dead}",
                last.dead
            )
        });
    }
    let moments = readings.len();
    findings.verdict(|_| format!("the counts add up at {moments} moments"))
}

#[cfg(test)]
mod tests;
