//! The part of a report that lists the packets which killed processes issued and could not journal.
//!
//! Invariant: the sums count every such packet, although at most `LISTED_MAX` are listed.

use std::collections::BTreeMap;

use serde::Serialize;
use ticket::id::{PacketId, UserId};
use ticket::money::Tally;

use crate::row::Row;

const LISTED_MAX: usize = 10_000;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Explained {
    #[serde(flatten)]
    pub total: Tally,
    /// Sums by process, such as `b1 (start 2)`.
    pub processes: BTreeMap<String, Tally>,
    /// The packets with the lowest ids, in order.
    pub packets: Vec<ExplainedPacket>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ExplainedPacket {
    pub packet: PacketId,
    pub user: UserId,
    pub fen: u64,
}

impl Explained {
    pub fn is_empty(&self) -> bool {
        self.total.count == 0
    }

    pub(crate) fn add(&mut self, process: String, row: &Row) {
        let fen = row.amount.get();
        self.total.accumulate(Tally::one(row.amount));
        self.processes.entry(process).or_default().accumulate(Tally::one(row.amount));
        let position = self.packets.partition_point(|listed| listed.packet < row.packet);
        self.packets.insert(position, ExplainedPacket { packet: row.packet, user: row.user, fen });
        self.packets.truncate(LISTED_MAX);
    }
}
