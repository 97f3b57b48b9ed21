//! Keys with which this node opens and settles packets, slot by slot. They lie sealed on its disk; with the share of
//! another zone they open when the slot begins, in memory only.
//!
//! ```text
//!   a node in another zone --share of each slot that begins--> zone.key + slots.keys --> opener, settler
//! ```
//! An open needs two zones anyway, and the planner's machine none of this.
//!
//! Invariant: a node tells its zone's share of a slot only when the slot has begun or is about to.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use access::records::{self, Versioned};
use admin::config::Node;
use admin::connection::Connected;
use admin::error::{Context, ErrorKind, Result};
use kvsvr::api::Kv;
use ticket::control::EventRecord;
use ticket::id::{BuildId, SlotNo};
use ticket::keys::SlotShare;
use ticket::keys::slots::{SealedSlots, SlotKeys, ZoneKey};
use world::blocking::off_the_scheduler;
use world::subject::NodeRole;
use world::{NodeId, UnixMs};

use crate::journals::keepers;
use crate::store::TicketStore;

/// Time before a slot at which its shares are told.
const TOLD_AHEAD: Duration = Duration::from_secs(60);
/// Time before a slot at which others are asked, whose clocks may differ.
const ASKED_AHEAD: Duration = Duration::from_secs(50);
const ANSWERED_WITHIN: Duration = Duration::from_secs(1);

/// Shares as their key texts.
type Shares = BTreeMap<SlotNo, String>;

/// Returns share `number` of the slots that begin, as far as this node's zone has it. `NotFound` when another build is
/// active, `Denied` when this node neither opens nor settles.
pub(super) async fn shares(
    kv: &dyn Kv,
    store: &TicketStore,
    build: BuildId,
    number: u8,
    now: UnixMs,
) -> Result<Shares> {
    let active = records::event(kv).await?.filter(|active| active.record.build == build);
    let Versioned { record, .. } =
        active.context(ErrorKind::NotFound, format_args!("build {build} is not active"))?;
    let key = off_the_scheduler(|| store.zone_key(build))?;
    Ok(told(&record, &key, number, now))
}

fn told(event: &EventRecord, key: &ZoneKey, number: u8, now: UnixMs) -> Shares {
    let slots = event.slots.iter().map(|window| window.slot);
    let begun = slots.filter(|slot| event.has_begun(*slot, now.plus(TOLD_AHEAD)));
    begun
        .filter_map(|slot| Some((slot, key.share(event.build, slot, number)?.to_text().to_string())))
        .collect()
}

/// This node, and its way to the others.
pub(super) struct Neighbours {
    pub node: NodeId,
    pub connected: Connected,
}

/// Sealed keys of the active build, and the slots that were opened.
pub(super) struct SlotLocks {
    sealed: SealedSlots,
    zone: ZoneKey,
    opened: BTreeSet<SlotNo>,
    /// Number of times that others were asked: each time others are, so that none can keep the keys from this node.
    turn: usize,
}

impl SlotLocks {
    pub fn load(store: &TicketStore, build: BuildId) -> Result<SlotLocks> {
        let (sealed, zone) = (store.sealed_slots(build)?, off_the_scheduler(|| store.zone_key(build))?);
        Ok(SlotLocks { sealed, zone, opened: BTreeSet::new(), turn: 0 })
    }

    /// Returns the slots that have begun by `now` and whose keys are not here.
    pub fn lacking(&self, event: &EventRecord, now: UnixMs) -> Vec<SlotNo> {
        let slots = event.slots.iter().map(|window| window.slot);
        slots.filter(|slot| !self.opened.contains(slot) && event.has_begun(*slot, now)).collect()
    }

    /// Returns the keys of the slots that begin and were not opened yet, as far as another zone answers.
    pub async fn open(&mut self, others: &Neighbours, event: &EventRecord, now: UnixMs) -> Vec<SlotKeys> {
        let due = self.lacking(event, now.plus(ASKED_AHEAD));
        if due.is_empty() {
            return Vec::new();
        }
        let has_keys = |node: &Node| node.plays(NodeRole::Opener) || node.plays(NodeRole::Settler);
        let asked = keepers(&others.connected.cluster, others.node, self.turn, has_keys);
        let asked: Vec<Node> = asked.into_iter().cloned().collect();
        self.turn += 1;
        let path = format!("/v1/builds/{}/shares/{}", event.build, self.zone.zone());
        let answers = others.connected.ask_all::<Shares>(&asked, &path, ANSWERED_WITHIN).await;
        let mut keys = Vec::new();
        for slot in due {
            let shares = answers.iter().filter_map(|(_, answer)| answer.as_ref().ok()?.get(&slot));
            let mut shares = shares.filter_map(|text| SlotShare::parse(text).ok());
            let opened = shares.find_map(|share| self.zone.open(event.build, slot, &self.sealed, &share));
            if let Some(opened) = opened {
                self.opened.insert(slot);
                keys.push(opened);
            } else if self.turn.is_power_of_two() {
                let why = answers.iter().find_map(|(_, answer)| answer.as_ref().err());
                let why = why.map_or("none of their shares is right".to_owned(), ToString::to_string);
                tracing::warn!(%slot, %why, "packets cannot be opened here: no other zone tells its share of the keys");
            }
        }
        keys
    }
}

#[cfg(test)]
mod tests {
    use ticket::control::EventState;
    use ticket::keys::{BuildSecret, SealMaster};

    use super::*;
    use crate::steer;

    #[test]
    fn no_share_is_told_long_before_its_slot_unless_the_event_is_closed() {
        let mut event = steer::tests::event(EventState::Open, None);
        event.slots[1].start_ms = UnixMs(100_000);
        let key = BuildSecret::from_bytes([1; 32]).zone_key(event.build, 0);
        let count = |event: &EventRecord, number, now| told(event, &key, number, UnixMs(now)).len();
        assert_eq!([39_999, 40_000].map(|now| count(&event, 1, now)), [1, 2]);
        assert_eq!(
            [0, 3].map(|number| count(&event, number, 100_000)),
            [0, 0],
            "this zone has no such share"
        );
        event.state = EventState::Closed;
        assert_eq!(count(&event, 2, 0), 2);
    }

    #[test]
    fn a_node_lacks_the_keys_of_a_slot_from_its_start_until_they_are_opened() {
        let event = steer::tests::event(EventState::Open, None);
        let (secret, seals) = (BuildSecret::from_bytes([1; 32]), SealMaster::from_bytes([2; 32]));
        let sealed = secret.seal_slots(event.build, (Some(&seals), None), &[1, 1]);
        let sealed = SealedSlots::parse(&sealed).expect("sealed keys");
        let (zone, opened) = (secret.zone_key(event.build, 0), BTreeSet::from([SlotNo(0)]));
        let locks = SlotLocks { sealed, zone, opened, turn: 0 };
        assert_eq!([299, 300].map(|now| locks.lacking(&event, UnixMs(now)).len()), [0, 1]);
    }
}
