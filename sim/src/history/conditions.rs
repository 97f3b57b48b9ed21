//! The conditions under which nodes issued: probe writes, changes of the cluster's records, and illnesses.
//!
//! Probe writes also date the cluster's own records. A record was written after the start of every probe with
//! a smaller revision, and before the answer to every probe with a larger one.
//!
//! Invariant: all times are true simulated time; no node's wall clock is used.

use std::ops::Range;

use ticket::rules::RuleTimeline;
use world::{NodeId, ZoneId};

/// Write to the system group, sent from a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProbeWrite {
    pub node: NodeId,
    pub asked_ms: u64,
    /// Time of the answer, or of giving up.
    pub answered_ms: u64,
    /// `None`: no answer.
    pub revision: Option<i64>,
}

/// Slot in simulated time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Window {
    pub slot: u16,
    pub start_ms: u64,
    pub end_ms: u64,
}

/// Write to the cluster's own records that changes who may issue what.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    // `active` is false after a failover.
    Zone { zone: ZoneId, active: bool },
    // Without slots unless the event is open.
    Event { slots: Vec<Window>, rules: Box<RuleTimeline> },
    Boot { node: NodeId },
}

/// Problem of a node's machine that excuses the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Illness {
    /// Slow, full, damaged, lost, or another node's.
    Disk,
    /// Two wall clocks are wrong, or its own is and other nodes were down: it may not know the time.
    Clock,
    /// A ticket file of the running slot is missing or damaged.
    Tickets,
    /// Users send more requests than its processor serves.
    Crowd,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Spell {
    pub node: NodeId,
    pub illness: Illness,
    pub from_ms: u64,
    /// `None` while it lasts.
    pub to_ms: Option<u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Conditions {
    /// In order of time for each node.
    pub probes: Vec<ProbeWrite>,
    /// Changes with their revisions, in order.
    pub changes: Vec<(i64, Change)>,
    pub spells: Vec<Spell>,
}

/// Slot as one version of the event's record defines it, while that version is current.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Running {
    pub window: Window,
    /// Latest time at which the record can have become current.
    pub since_ms: u64,
    /// Time until which no other record can have replaced it.
    pub until_ms: u64,
}

impl Conditions {
    pub fn note(&mut self, node: NodeId, illness: Illness, ill: bool, now_ms: u64) {
        let lasts = |spell: &&mut Spell| (spell.node, spell.illness, spell.to_ms) == (node, illness, None);
        match self.spells.iter_mut().find(lasts) {
            Some(spell) if !ill => spell.to_ms = Some(now_ms),
            None if ill => self.spells.push(Spell { node, illness, from_ms: now_ms, to_ms: None }),
            _ => {}
        }
    }

    /// Returns bounds of the moment at which a revision was written.
    pub(crate) fn written(&self, revision: i64) -> Range<u64> {
        let dated = || self.probes.iter().filter_map(|probe| Some((probe.revision?, probe)));
        let before = dated().filter(|(own, _)| *own < revision).map(|(_, probe)| probe.asked_ms);
        let after = dated().filter(|(own, _)| revision < *own).map(|(_, probe)| probe.answered_ms);
        before.max().unwrap_or(0)..after.min().unwrap_or(u64::MAX)
    }

    /// Returns bounds of the moments at which a node took its boot epochs, in order.
    pub fn boots(&self, node: NodeId) -> Vec<Range<u64>> {
        let boots = self.changes.iter().filter(|(_, change)| *change == Change::Boot { node });
        boots.map(|(revision, _)| self.written(*revision)).collect()
    }

    /// Returns the slots of every record of the event.
    pub fn slots(&self) -> Vec<Running> {
        let event = |(revision, change): &(i64, Change)| match change {
            Change::Event { slots, .. } => Some((self.written(*revision), slots.clone())),
            _ => None,
        };
        let records: Vec<(Range<u64>, Vec<Window>)> = self.changes.iter().filter_map(event).collect();
        let mut running = Vec::new();
        for (at, (written, slots)) in records.iter().enumerate() {
            let until_ms = records.get(at + 1).map_or(u64::MAX, |(next, _)| next.start);
            let since_ms = written.end;
            let slots = slots.iter().map(|window| Running { window: *window, since_ms, until_ms });
            running.extend(
                slots.filter(|slot| since_ms < slot.window.end_ms && slot.window.start_ms < until_ms),
            );
        }
        running
    }

    /// Returns the rules of every record of the event, with bounds of the moment at which it was written.
    pub fn rules(&self) -> Vec<(Range<u64>, &RuleTimeline)> {
        let changes = self.changes.iter();
        let records = changes.filter_map(|(revision, change)| match change {
            Change::Event { rules, .. } => Some((self.written(*revision), &**rules)),
            _ => None,
        });
        records.collect()
    }
}
