//! Keeps the tickets of opened packets for as long as a restore could lose those opens.
//!
//! A restored cluster knows every packet that finance has released, because a release is logged outside the cluster
//! before the books show it. It may lack any other open, even a credited one. A list shows every acknowledged open at
//! once, so a kept packet that it lacks was lost, and its ticket is opened again.
//!
//! Invariant: tickets are bounded in number and age. `access/js/hongbao.js` has the same rules and numbers.

use serde::{Deserialize, Serialize};
use ticket::id::PacketId;
use ticket::seal::Sealed;
use world::UnixMs;

use crate::wire::{ListedPacket, read_ticket, write_ticket};

/// Tickets that a phone must be able to store.
pub(crate) const KEPT_MAX: usize = 1_000;
const KEPT_FOR_MS: u64 = 7 * 24 * 3_600_000;

/// One user's kept tickets, oldest first. An app stores them with the session, so that they outlive a restart.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct KeptTickets(Vec<Kept>);

#[derive(Clone, Serialize, Deserialize)]
struct Kept {
    packet: PacketId,
    #[serde(serialize_with = "write_ticket", deserialize_with = "read_ticket")]
    ticket: Sealed,
    opened_ms: u64,
    /// `None` if the client had not read the event's description.
    event: Option<String>,
}

impl KeptTickets {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn packets(&self) -> Vec<PacketId> {
        self.0.iter().map(|kept| kept.packet).collect()
    }

    pub(crate) fn keep(&mut self, packet: PacketId, ticket: &Sealed, event: Option<&str>, now: UnixMs) {
        self.forget(packet);
        if self.0.len() >= KEPT_MAX {
            self.0.remove(0);
        }
        self.0.push(Kept { packet, ticket: *ticket, opened_ms: now.0, event: event.map(str::to_owned) });
    }

    pub(crate) fn forget(&mut self, packet: PacketId) {
        self.0.retain(|kept| kept.packet != packet);
    }

    /// Forgets the packets that are released or rejected.
    pub(crate) fn hear(&mut self, listed: &[ListedPacket]) {
        for listed in listed.iter().filter(|listed| listed.paid.is_some() || listed.state == "rejected") {
            self.forget(listed.packet);
        }
    }

    /// Forgets the tickets that are too old, or of another event than the active one.
    pub(crate) fn expire(&mut self, active: Option<&str>, now: UnixMs) {
        self.0.retain(|kept| {
            let is_of_another = kept.event.as_deref().zip(active).is_some_and(|(own, active)| own != active);
            !is_of_another && now.0.abs_diff(kept.opened_ms) < KEPT_FOR_MS
        });
    }

    /// Returns the kept packets that are not among the listed ones.
    pub(crate) fn missing(&self, listed: &[ListedPacket]) -> Vec<(PacketId, Sealed)> {
        let is_missing = |kept: &&Kept| listed.iter().all(|listed| listed.packet != kept.packet);
        self.0.iter().filter(is_missing).map(|kept| (kept.packet, kept.ticket)).collect()
    }
}

#[cfg(test)]
mod tests {
    use ticket::seal::SEALED_LEN;

    use super::*;

    #[test]
    fn only_the_newest_tickets_of_the_active_event_are_kept_and_for_a_week() {
        let packet = |serial: u64| format!("0a1b2c3d-12-{serial:012x}").parse::<PacketId>().expect("an id");
        let mut kept = KeptTickets::default();
        for serial in 0..1_005 {
            kept.keep(packet(serial), &[0; SEALED_LEN], (serial < 1_004).then_some("gala"), UnixMs(serial));
        }
        let stored = serde_json::to_string(&kept).expect("plain data");
        let mut kept: KeptTickets = serde_json::from_str(&stored).expect("what was stored");
        for (active, now_ms, oldest) in
            [(None, 0, 5), (Some("gala"), KEPT_FOR_MS + 9, 10), (Some("next"), 0, 1_004)]
        {
            kept.expire(active, UnixMs(now_ms));
            assert_eq!(kept.packets(), (oldest..1_005).map(packet).collect::<Vec<_>>());
        }
    }
}
