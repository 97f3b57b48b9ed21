//! Counts what became of each slot's packets, from the claims in KvSvr and the nodes' reports. Pure, except
//! for the functions that read KvSvr.
//!
//! ```text
//!   free ............................ left
//!   claimed by a process
//!     that answers .................. issued: given    the rest: left
//!     whose node does not answer .... held: frozen     the rest: given; its last claim says how much
//!     that has ended ................ held: skipped     the process had not issued then
//! ```
//! Invariant: a packet that may not have been issued is never counted as given.

use std::collections::{BTreeMap, BTreeSet};

use access::records::{self, Versioned};
use admin::api::{Figures, NodeReport, SlotFigures};
use admin::error::Result;
use kvsvr::api::{KeyValue, Kv};
use ticket::claims::{Owner, SlotClaims};
use ticket::control::{BootRecord, ClaimKind, ClaimPlace, ClaimRecord, boot_key};
use ticket::id::SlotNo;
use ticket::manifest::Roster;
use world::NodeId;

/// Processes that answer, by node, with what they have issued in each slot.
pub(crate) type Answering = BTreeMap<NodeId, (u32, BTreeMap<SlotNo, u64>)>;

pub fn answering(reports: &BTreeMap<NodeId, Option<NodeReport>>) -> Answering {
    let process = |(node, report): (&NodeId, &Option<NodeReport>)| {
        let report = report.as_ref()?;
        let issued = report.slots.iter().map(|(slot, figures)| (*slot, figures.issued)).collect();
        Some((*node, (report.boot_epoch?, issued)))
    };
    reports.iter().filter_map(process).collect()
}

pub async fn report(kv: &dyn Kv, roster: &Roster, answering: &Answering) -> Result<Vec<SlotFigures>> {
    let holders: BTreeSet<NodeId> = roster.files.iter().flat_map(|entry| &entry.holders).copied().collect();
    let mut last_boots = BTreeMap::new();
    for node in holders {
        let boot = records::get::<BootRecord>(kv, &boot_key(node)).await?;
        last_boots.insert(node, boot.map_or(0, |boot| boot.record.boot_epoch));
    }
    let mut slots = Vec::new();
    for slot in &roster.slots {
        let (claims, page) = records::slot_claims(kv, roster, slot.slot).await?;
        slots.push(count(roster, slot.slot, (&claims, &page.pairs[..]), answering, &last_boots)?);
    }
    Ok(slots)
}

/// Returns the part of a slot's packets that nodes have claimed and not returned, in billionths.
pub(crate) async fn claimed_ppb(kv: &dyn Kv, roster: &Roster, id: &str) -> Result<u64> {
    let Some(slot) = roster.slots.iter().find(|slot| slot.id == id) else { return Ok(0) };
    let (claims, _) = records::slot_claims(kv, roster, slot.slot).await?;
    let claimed: u128 = claims.owned().map(|(place, range)| u128::from(range.to - place.from)).sum();
    let claimed_ppb = claimed * 1_000_000_000 / u128::from(slot.count.max(1));
    Ok(u64::try_from(claimed_ppb).expect("nodes claim at most what there is"))
}

fn count(
    roster: &Roster,
    slot: SlotNo,
    (claims, pairs): (&SlotClaims, &[KeyValue]),
    answering: &Answering,
    last_boots: &BTreeMap<NodeId, u32>,
) -> Result<SlotFigures> {
    let files = || roster.files.iter().filter(|entry| entry.slot == slot);
    // The last claim of each process: its revision and place, and how much the process had not issued then.
    let mut last: BTreeMap<Owner, (i64, ClaimPlace, u32)> = BTreeMap::new();
    let mut returned: BTreeSet<ClaimPlace> = BTreeSet::new();
    for pair in pairs {
        match ClaimPlace::parse(roster.build, &String::from_utf8_lossy(&pair.key)) {
            Some((place, ClaimKind::Claim)) => {
                let Versioned { record: claim, revision } = Versioned::<ClaimRecord>::read(pair)?;
                let owner = Owner { node: claim.node, boot_epoch: claim.boot_epoch };
                let this = (revision, place, claim.held);
                last.entry(owner).and_modify(|newest| *newest = this.max(*newest)).or_insert(this);
            }
            Some((place, ClaimKind::Return)) => drop(returned.insert(place)),
            None => {}
        }
    }
    let mut zones: BTreeMap<_, Figures> = BTreeMap::new();
    for entry in files() {
        let free: u64 = claims.free(entry.no).map(|free| u64::from(free.to - free.place.from)).sum();
        zones.entry(entry.home.zone()).or_default().left += free;
    }
    let mut owned: BTreeMap<Owner, u64> = BTreeMap::new();
    for (place, range) in claims.owned() {
        *owned.entry(range.owner).or_default() += u64::from(range.to - place.from);
    }
    for (owner, records) in owned {
        let figures = zones.entry(owner.node.zone()).or_default();
        // A process returns its last claim after all the others.
        let open = last.get(&owner).filter(|(_, place, _)| !returned.contains(place));
        let at_most = open.map_or(0, |(_, _, held)| u64::from(*held));
        let (held, place) = match answering.get(&owner.node) {
            // Its report may be older than its claims, and some of its returns may wait.
            Some((boot_epoch, issued)) if *boot_epoch == owner.boot_epoch => {
                (records.saturating_sub(issued.get(&slot).copied().unwrap_or(0)), &mut figures.left)
            }
            None if last_boots.get(&owner.node) == Some(&owner.boot_epoch) => (at_most, &mut figures.frozen),
            _ => (at_most, &mut figures.skipped),
        };
        let held = held.min(records);
        *place += held;
        figures.given += records - held;
    }
    let all = zones.values().fold(Figures::default(), |sum, zone| Figures {
        given: sum.given + zone.given,
        left: sum.left + zone.left,
        frozen: sum.frozen + zone.frozen,
        skipped: sum.skipped + zone.skipped,
    });
    let planned = files().map(|entry| u64::from(entry.count)).sum();
    assert_eq!(all.given + all.left + all.frozen + all.skipped, planned, "packets of slot {slot} vanish");
    Ok(SlotFigures { slot, planned, all, zones })
}

#[cfg(test)]
mod tests {
    use admin::api::{EventRequest, Step};
    use kvsvr::testing::LocalKv;
    use serde_json::{from_value, json};
    use ticket::control::{EVENT_KEY, EventState, FORMAT, ReturnRecord, encode};
    use ticket::id::{BuildId, FileNo};
    use ticket::steering::Released;
    use world::{Epoch, UnixMs, ZoneId};

    use super::*;
    use crate::event::{record, steer};

    const BUILD: BuildId = BuildId([1; 16]);

    fn node(name: &str) -> NodeId {
        name.parse().expect("a node")
    }

    /// One slot, 100 packets of a1's and 100 of b1's.
    fn roster() -> Roster {
        let entry = |no: u32, home: &str| {
            json!({
                "no": no, "slot": 0, "home": home, "holders": ["a1", "b1"], "count": 100, "size_bytes": 1,
                "digest": "00".repeat(32),
            })
        };
        let slots = json!([{ "slot": 0, "id": "s", "start_ms": 0, "end_ms": 1, "count": 200 }]);
        let slots = from_value(slots);
        let files = from_value(json!([entry(0, "a1"), entry(1, "b1")]));
        Roster { slots: slots.expect("slots"), files: files.expect("files"), ..steer::tests::roster() }
    }

    struct Store(LocalKv);

    impl Store {
        async fn put(&self, key: String, value: Vec<u8>) {
            self.0.put(key.as_bytes(), &value).await.expect("put");
        }

        async fn boot(&self, name: &str, boot_epoch: u32) {
            self.put(boot_key(node(name)), encode(&BootRecord { format: FORMAT, boot_epoch })).await;
        }

        async fn claim(&self, name: &str, boot_epoch: u32, (file, from, to): (u32, u32, u32), held: u32) {
            let place = ClaimPlace { slot: SlotNo(0), file: FileNo(file), from, generation: 0 };
            let format = FORMAT;
            let node = node(name);
            let zone_epoch = Epoch(0);
            let at_ms = UnixMs(0);
            let record = ClaimRecord { format, node, boot_epoch, zone_epoch, to, held, at_ms };
            self.put(place.key(BUILD), encode(&record)).await;
        }

        async fn give_back(&self, (file, from, first): (u32, u32, u32)) {
            let place = ClaimPlace { slot: SlotNo(0), file: FileNo(file), from, generation: 0 };
            let record = ReturnRecord { format: FORMAT, first, at_ms: UnixMs(0) };
            self.put(place.return_key(BUILD), encode(&record)).await;
        }

        async fn zone(&self, name: &str, answering: &[(&str, u32, u64)]) -> [u64; 4] {
            let process = |(name, epoch, issued): &(&str, u32, u64)| {
                (node(name), (*epoch, BTreeMap::from([(SlotNo(0), *issued)])))
            };
            let answering = answering.iter().map(process).collect();
            let slots = report(&self.0, &roster(), &answering).await.expect("figures");
            assert_eq!(slots[0].planned, 200);
            let Figures { given, left, frozen, skipped } =
                slots[0].zones[&name.parse::<ZoneId>().expect("a zone")];
            [given, left, frozen, skipped]
        }
    }

    #[tokio::test]
    async fn what_a_process_holds_is_left_frozen_or_skipped_but_never_given() {
        let store = Store(LocalKv::new(1));
        store.boot("a1", 1).await;
        store.claim("a1", 1, (0, 0, 30), 30).await;
        store.claim("a1", 1, (0, 30, 50), 22).await;
        assert_eq!(store.zone("a", &[("a1", 1, 43)]).await, [43, 57, 0, 0]);
        assert_eq!(
            store.zone("a", &[("a1", 1, 28)]).await,
            [28, 72, 0, 0],
            "a report before the second claim"
        );
        assert_eq!(store.zone("a", &[]).await, [28, 50, 22, 0]);
        store.boot("a1", 2).await;
        assert_eq!(store.zone("a", &[("a1", 2, 0)]).await, [28, 50, 0, 22]);
        assert_eq!(store.zone("a", &[]).await, [28, 50, 0, 22]);
        // It ended between two returns: the second claim may still be whole.
        store.give_back((0, 0, 30)).await;
        assert_eq!(store.zone("a", &[]).await, [28, 50, 0, 22]);
        // What it gave back before it ended was not skipped.
        store.give_back((0, 30, 45)).await;
        assert_eq!(store.zone("a", &[]).await, [45, 55, 0, 0]);
        assert_eq!(store.zone("b", &[]).await, [0, 100, 0, 0]);
    }

    #[tokio::test]
    async fn a_missed_slot_runs_again_without_what_was_claimed() {
        let procedure = kvsvr::procedure::Procedure { tables: &[], ..access::ownership::OWNERSHIP };
        let store = Store(LocalKv::with_system(procedure));
        store.claim("a1", 1, (0, 0, 50), 50).await;
        store.give_back((0, 0, 40)).await;
        let event = steer::tests::event(EventState::Open, None);
        store.put(EVENT_KEY.to_owned(), encode(&event)).await;
        let request =
            EventRequest::new(&event, Step::MoveSlot { slot: "s".to_owned(), start_ms: UnixMs(500) });
        let taken = record::take(&store.0, node("a1"), &request, |_| Ok(roster()), UnixMs(450)).await;
        let released = Released { slot: SlotNo(0), at_ms: UnixMs(450), share_ppb: 200_000_000 };
        assert_eq!(taken.expect("moved").0.steering.released, [released]);
    }
}
