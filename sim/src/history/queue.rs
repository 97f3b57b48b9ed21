//! Operations on the queue.
//!
//! Invariant: a `Refused` enqueue is never accepted later, and a `Refused` ack did not settle the message.
//! Each receipt names one lease of one message.

use std::collections::BTreeMap;

/// Reason recorded for an enqueue that its cap rejected.
pub const CAPPED: &str = "the cap is reached";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delivery {
    /// Name of this lease of the message.
    pub receipt: String,
    pub key: String,
    pub dedup_id: String,
    pub body: String,
    /// Deliveries, this one included.
    pub attempts: u32,
    /// Term of the leader that delivered it.
    pub tenure: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueueCall {
    // With a cap, at most that many messages of the key are accepted.
    Enqueue { key: String, dedup_id: String, body: String, delay_ms: u64, cap: Option<u32> },
    Lease { most: u32, lease_ms: u64 },
    Ack { receipt: String },
    // `excused`: the failure does not count against the message.
    Nack { receipt: String, delay_ms: u64, excused: bool },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueueReply {
    Accepted,
    // `body` is what the first message carried, while that is retained.
    Duplicate { body: Option<String> },
    Leased(Vec<Delivery>),
    // The ack or nack is durable.
    Settled,
}

/// Contents of the queue at the end of a run, by dedup id.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueContents {
    pub live: Vec<String>,
    pub dead: Vec<String>,
}

pub type QueueOp = super::Op<QueueCall, QueueReply>;
pub type QueueHistory = super::History<QueueCall, QueueReply>;

#[derive(Clone, Copy)]
pub(crate) struct Held<'a> {
    pub lease: &'a QueueOp,
    pub delivery: &'a Delivery,
}

/// Operations on one message that may have happened.
#[derive(Default)]
pub(crate) struct Message<'a> {
    pub enqueues: Vec<&'a QueueOp>,
    /// In order of their return.
    pub leases: Vec<Held<'a>>,
    /// Acks, each with the lease that its receipt names.
    pub acks: Vec<(&'a QueueOp, Held<'a>)>,
}

impl<'a> Message<'a> {
    /// Returns the enqueues after which the message was certainly in the queue.
    pub fn accepted(&self) -> impl Iterator<Item = &'a QueueOp> {
        let told =
            |op: &&QueueOp| matches!(op.reply(), Some(QueueReply::Accepted | QueueReply::Duplicate { .. }));
        self.enqueues.iter().copied().filter(told)
    }
}

/// Returns the messages of a history by dedup id, and the acks whose receipts no consumer had received.
pub(crate) fn messages(history: &QueueHistory) -> (BTreeMap<&str, Message<'_>>, Vec<(&str, &QueueOp)>) {
    let mut messages = BTreeMap::<&str, Message<'_>>::new();
    let mut receipts = BTreeMap::new();
    let mut leases = Vec::new();
    let mut strangers = Vec::new();
    let possible = || history.ops().iter().filter(|op| op.may_have_happened());
    for op in possible() {
        match (&op.call, op.reply()) {
            (QueueCall::Enqueue { dedup_id, .. }, _) => {
                messages.entry(dedup_id).or_default().enqueues.push(op)
            }
            (_, Some(QueueReply::Leased(deliveries))) => leases.push((op, deliveries)),
            _ => {}
        }
    }
    leases.sort_by_key(|(lease, _)| lease.over());
    for (lease, deliveries) in leases {
        for delivery in deliveries {
            let held = Held { lease, delivery };
            receipts.insert(delivery.receipt.as_str(), held);
            messages.entry(&delivery.dedup_id).or_default().leases.push(held);
        }
    }
    for op in possible() {
        let QueueCall::Ack { receipt } = &op.call else { continue };
        match receipts.get(receipt.as_str()) {
            Some(held) => messages.entry(&held.delivery.dedup_id).or_default().acks.push((op, *held)),
            None => strangers.push((receipt.as_str(), op)),
        }
    }
    (messages, strangers)
}
