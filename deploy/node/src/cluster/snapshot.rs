//! The file that holds all groups of a cluster, and the restoring of a cluster from it.
//!
//! ```text
//!   list, group, ..., chunk, ..., end     each as `kvsvr::snapshot` writes a group
//!   list     group u32 -> its clock u64, in the order in which the groups follow
//!   chunk    "<build>/<name>" -> a chunk of a journal of issue
//!   end      no pair. A node's stream stops after the groups, since no node has all journals
//! ```
//!
//! Invariants: a restored cluster issues no record that the old one may have issued after the snapshot, and reuses
//! none of the old cluster's boot epochs. It pays nobody until treasurers resume payouts.
//!
//! Not here: pinning the groups of a running cluster (`saver.rs`).

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read};

use access::deployed::build_dir;
use access::records::put;
use admin::cluster::placement::{PLACEMENT_KEY, Placement};
use admin::config::{CONTROL_GROUP, Cluster, QUEUE_GROUPS_FROM, SYSTEM_GROUP, group_name};
use admin::security::journal::{Command, End, HEAD_KEY, JournalHead, Note, Outcome, entry_key};
use admin::security::people::APPROVAL_PREFIX;
use admin::text::local_time;
use axum::body::Bytes;
use kvsvr::api::ControlOp;
use kvsvr::limits::TXN_OPS_MAX;
use kvsvr::machine::control::ControlMachine;
use kvsvr::snapshot::{self, Reader};
use kvsvr::unserved;
use payment::payout::mandate::{MANDATE_PREFIX, Mandate};
use queue::machine::QueueMachine;
use replica::engine::{EngineError, Visit};
use replica::host::Engines;
use replica::machine::{At, Txn};
use replica::member_id::MemberId;
use replica::moving::record_departure;
use replica::restore::SnapshotBootstrap;
use serde::Serialize;
use serde::de::DeserializeOwned;
use ticket::control::{BOOT_PREFIX, BootRecord, EVENT_KEY, EventRecord, FORMAT, boot_key, decode};
use ticket::id::BuildId;
use ticket::journal::{ChunkName, publish_chunk};
use world::disk::{Disk, RealDisk};
use world::subject::PersonRole;
use world::{GroupId, NodeId, UnixMs, ZoneId};

use crate::authority::people::ANYBODY;
use crate::event::steer;
use crate::payouts::rules;
use crate::peers::layout::{self, Layout};
use crate::process::storage::data_machine;

/// No node starts more often.
const START_MS_MIN: u64 = 100;

/// The new disk of a storage node.
pub struct NewDisk {
    pub engines: Engines,
    pub member: MemberId,
    /// The node's Raft address.
    pub address: String,
}

/// Returns the members and addresses of these nodes' disks.
pub fn voters_among(disks: &[NewDisk], nodes: &[NodeId]) -> Vec<(MemberId, String)> {
    let chosen = disks.iter().filter(|disk| nodes.contains(&disk.member.node));
    chosen.map(|disk| (disk.member, disk.address.clone())).collect()
}

/// Encodes a part of a snapshot from the pairs that `list` visits.
fn part(list: impl FnOnce(Visit<'_>)) -> Bytes {
    let mut part = Vec::new();
    let mut sink = |piece: Bytes| {
        part.extend_from_slice(&piece);
        true
    };
    let written = snapshot::write(0, &mut sink, |visit: Visit<'_>| {
        list(visit);
        Ok(())
    });
    written.expect("no engine is read");
    part.into()
}

/// Encodes the list of groups with their clocks, with which a snapshot begins.
pub(super) fn list_part(groups: &[(GroupId, UnixMs)]) -> Bytes {
    part(|visit| {
        let _ = groups
            .iter()
            .try_for_each(|(group, clock)| visit(&group.0.to_be_bytes(), &clock.0.to_be_bytes()));
    })
}

/// Encodes a journal chunk as a part of a snapshot or, for `None`, the end marker.
pub fn journal_part(chunk: Option<(BuildId, ChunkName, &[u8])>) -> Bytes {
    part(|visit| {
        let _ = chunk.map(|(build, name, bytes)| visit(format!("{build}/{name}").as_bytes(), bytes));
    })
}

/// Reads what follows the groups, and hands on each chunk whose digest is right. Returns false if nothing
/// follows.
fn read_journals(
    mut source: impl BufRead,
    mut take: impl FnMut(BuildId, ChunkName, &[u8]) -> io::Result<()>,
) -> io::Result<bool> {
    if source.fill_buf()?.is_empty() {
        return Ok(false);
    }
    let mut parts = Reader::new(source);
    loop {
        parts.begin()?;
        let pairs = parts.by_ref().collect::<io::Result<Vec<_>>>()?;
        if pairs.is_empty() {
            return parts.end().map(|()| true);
        }
        for (key, bytes) in pairs {
            let key = String::from_utf8_lossy(&key);
            let place =
                key.split_once('/').and_then(|(build, name)| build.parse().ok().zip(name.parse().ok()));
            let wrong = || {
                io::Error::new(io::ErrorKind::InvalidData, "the snapshot has unknown data after its groups")
            };
            let (build, name) = place.ok_or_else(wrong)?;
            take(build, name, &bytes)?;
        }
    }
}

/// Summary of a verified snapshot.
#[derive(Debug, Serialize)]
pub struct Contents {
    pub saved_ms: UnixMs,
    /// Number of pairs in each group.
    pub groups: BTreeMap<String, u64>,
    pub data_groups: u32,
    pub partitions: u32,
    /// Number of chunks of journals of issue.
    pub journal_chunks: u64,
}

struct Snapshot<R> {
    /// Groups in the order in which they follow, with their clocks.
    groups: Vec<(GroupId, UnixMs)>,
    pairs: Reader<R>,
}

impl<R: Read> Snapshot<R> {
    fn open(source: R) -> io::Result<Snapshot<R>> {
        let mut pairs = Reader::new(source);
        let mut groups = Vec::new();
        pairs.begin()?;
        for pair in pairs.by_ref() {
            let (group, clock) = pair?;
            let (Ok(group), Ok(clock)) = (group[..].try_into(), clock[..].try_into()) else {
                let what = "the file is not a snapshot of a whole cluster";
                return Err(io::Error::new(io::ErrorKind::InvalidData, what));
            };
            groups.push((GroupId(u32::from_be_bytes(group)), UnixMs(u64::from_be_bytes(clock))));
        }
        Ok(Snapshot { groups, pairs })
    }

    fn saved(&self) -> UnixMs {
        self.groups.iter().map(|(_, clock)| *clock).max().unwrap_or(UnixMs(0))
    }
}

/// Reads a whole snapshot and verifies its digests. The error says what is wrong.
pub fn verify(source: &mut dyn Read) -> io::Result<Contents> {
    let mut source = BufReader::new(source);
    let mut snapshot = Snapshot::open(&mut source)?;
    let saved_ms = snapshot.saved();
    let mut groups = BTreeMap::new();
    let mut data_groups = 0;
    let mut partitions = 0;
    for (group, _) in &snapshot.groups {
        snapshot.pairs.begin()?;
        let pairs = snapshot.pairs.by_ref().try_fold(0, |count, pair| pair.map(|_| count + 1))?;
        groups.insert(group_name(*group), pairs);
        match *group {
            SYSTEM_GROUP | CONTROL_GROUP => {}
            GroupId(QUEUE_GROUPS_FROM..) => partitions += 1,
            GroupId(_) => data_groups += 1,
        }
    }
    let mut journal_chunks = 0;
    let has_journals = read_journals(source, |_, _, _| {
        journal_chunks += 1;
        Ok(())
    })?;
    // All its digests are right, also if it ends before its journals.
    let contents =
        has_journals.then_some(Contents { saved_ms, groups, data_groups, partitions, journal_chunks });
    contents.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "the snapshot is cut off"))
}

/// Writes each group to the new disk of its holder in one zone, and the journals to every first voter's. `now`
/// must be the same for all zones of the new cluster.
pub async fn restore(
    mut source: impl BufRead,
    cluster: &Cluster,
    (disks, zone): (&[NewDisk], ZoneId),
    now: UnixMs,
) -> io::Result<()> {
    let mut snapshot = Snapshot::open(&mut source)?;
    let saved = snapshot.saved();
    let now = now.max(saved);
    let fence = |txn: &mut Txn<'_>| fence(txn, cluster, saved, now);
    for (group, _) in snapshot.groups {
        snapshot.pairs.begin()?;
        let holders = cluster.configured_holders(group);
        let in_zone = || disks.iter().filter(|disk| disk.member.node.zone() == zone);
        let holder = in_zone().find(|disk| holders.contains(&disk.member.node));
        let NewDisk { engines, member, .. } = holder.expect("every storage node has a disk");
        // A first voter would take the group for a new one.
        for first in in_zone().filter(|disk| disk.member != *member && cluster.is_voter(disk.member.node)) {
            record_departure(&first.engines, group).await?;
        }
        let disk = SnapshotBootstrap { group, voters: &voters_among(disks, &holders), now };
        let pairs = &mut snapshot.pairs;
        match group {
            SYSTEM_GROUP => disk.put(engines, ControlMachine::PLAIN, pairs, &fence).await?,
            _ => bootstrap(disk, cluster, engines, pairs).await?,
        }
    }
    // A disk that holds only some of the groups could not count them.
    for disk in disks.iter().filter(|disk| disk.member.node.zone() == zone) {
        layout::record(&disk.engines, Layout::of(cluster)).map_err(io::Error::other)?;
    }
    read_journals(source, |build, name, bytes| {
        let voters = cluster.nodes.iter().filter(|node| cluster.is_voter(node.id));
        let dirs = voters.map(|node| build_dir(&node.data_dir, build));
        let mut lacking = dirs.filter(|dir| !RealDisk.exists(&name.path_in(dir)));
        lacking.try_for_each(|dir| publish_chunk(&RealDisk, &dir, name, bytes))
    })?;
    Ok(())
}

/// Writes one group to a new disk, with exactly these pairs.
pub async fn bootstrap(
    disk: SnapshotBootstrap<'_>,
    cluster: &Cluster,
    engines: &Engines,
    pairs: &mut dyn Iterator<Item = io::Result<(Bytes, Bytes)>>,
) -> Result<(), EngineError> {
    let keep = |_: &mut Txn<'_>| Ok(());
    match disk.group {
        SYSTEM_GROUP | CONTROL_GROUP => disk.put(engines, ControlMachine::PLAIN, pairs, &keep).await,
        GroupId(QUEUE_GROUPS_FROM..) => disk.put(engines, QueueMachine::new(), pairs, &keep).await,
        data => disk.put(engines, data_machine(cluster, data), pairs, &keep).await,
    }
}

/// Changes the cluster's own records for what may have happened after the snapshot was `saved`.
fn fence(txn: &mut Txn<'_>, cluster: &Cluster, saved: UnixMs, now: UnixMs) -> io::Result<()> {
    let mut writes = Vec::new();
    let mut boots: BTreeMap<String, u32> = cluster.nodes.iter().map(|node| (boot_key(node.id), 0)).collect();
    for pair in unserved::range(txn, BOOT_PREFIX.as_bytes()).map_err(io::Error::other)?.pairs {
        let key = String::from_utf8_lossy(&pair.key).into_owned();
        let boot: BootRecord = decode(&key, &pair.value).map_err(io::Error::other)?;
        boots.insert(key, boot.boot_epoch);
    }
    let starts_max = u32::try_from((now.0 - saved.0) / START_MS_MIN).unwrap_or(u32::MAX).saturating_add(1);
    for (key, boot_epoch) in boots {
        let boot_epoch = boot_epoch.saturating_add(starts_max);
        writes.push(put(key, &BootRecord { format: FORMAT, boot_epoch }));
    }
    if cluster.has_several_storage_nodes() {
        writes.push(put(PLACEMENT_KEY, &Placement::as_configured(cluster)));
    }
    // The old cluster may have spent them.
    let approvals = unserved::range(txn, APPROVAL_PREFIX.as_bytes()).map_err(io::Error::other)?.pairs;
    writes.extend(approvals.into_iter().map(|pair| ControlOp::Delete(pair.key)));
    let mut changes = Vec::new();
    if let Some(event) = read::<EventRecord>(txn, EVENT_KEY)? {
        let next = steer::restored(&event, saved, now);
        changes = steer::differences(&event, &next, now);
        writes.push(put(EVENT_KEY, &next));
    }
    let reason = format!("restored from the snapshot of {}", local_time(saved, ""));
    for pair in unserved::range(txn, MANDATE_PREFIX.as_bytes()).map_err(io::Error::other)?.pairs {
        let key = String::from_utf8_lossy(&pair.key).into_owned();
        let mandate: Mandate = decode(&key, &pair.value).map_err(io::Error::other)?;
        changes.push(format!("payouts of build {}: paused, without grants", mandate.terms().build));
        writes.push(put(key, &rules::restored(mandate, &reason, now)));
    }
    let at = At { index: 0, term: 1, leader: cluster.nodes[0].id, now };
    writes.extend(journal_writes(txn, at, "money snapshot restore", reason, changes)?);
    writes.chunks(TXN_OPS_MAX).try_for_each(|some| unserved::write(txn, at, some)).map_err(io::Error::other)
}

/// Returns the writes that add a finished command to the audit journal of a cluster that does not run yet.
pub fn journal_writes(
    txn: &Txn<'_>,
    at: At,
    call: &str,
    reason: String,
    changes: Vec<String>,
) -> io::Result<Vec<ControlOp>> {
    let mut writes = Vec::new();
    let mut journal: JournalHead = read(txn, HEAD_KEY)?.unwrap_or_default();
    let command = Command {
        by: ANYBODY.to_owned(),
        role: PersonRole::Treasurer,
        from: String::new(),
        call: call.to_owned(),
        request: String::new(),
        reason,
        approved_by: None,
    };
    let end = End { outcome: Outcome::Done, message: String::new(), changes };
    for note in [Note::Begun(command), Note::Ended { of: journal.next, end }] {
        let entry = journal.add(at.now, at.leader, note);
        writes.push(put(entry_key(entry.number), &entry));
    }
    writes.push(put(HEAD_KEY, &journal));
    Ok(writes)
}

fn read<T: DeserializeOwned>(txn: &Txn<'_>, key: &str) -> io::Result<Option<T>> {
    let pair = unserved::get(txn, key.as_bytes()).map_err(io::Error::other)?;
    pair.map(|pair| decode(key, &pair.value)).transpose().map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use payment::payout::mandate::{Grant, Scope, mandate_key};
    use payment::payout::settings::Backend;
    use replica::testing::MemoryView;
    use serde_json::{from_value, json};
    use ticket::control::EventState;

    use super::*;
    use crate::event::steer::tests::event;
    use crate::payouts::testing::{BUDGET, BUILD, DEADLINE, finance, terms};

    #[test]
    fn journals_are_read_back_whole_or_not_at_all() {
        let chunk = (BuildId([7; 16]), "a1-3-0.hbj".parse().expect("a name"), &b"entries"[..]);
        let [part, end] = [Some(chunk), None].map(journal_part);
        let count = |parts: &[&Bytes]| {
            let bytes = parts.iter().flat_map(|part| part.to_vec()).collect::<Vec<u8>>();
            let mut count = 0;
            let read = read_journals(&bytes[..], |build, name, bytes| {
                assert_eq!((build, name, bytes), chunk);
                count += 1;
                Ok(())
            });
            read.ok().map(|follows| follows.then_some(count))
        };
        assert_eq!(
            [count(&[]), count(&[&end]), count(&[&part, &part, &end])],
            [None, Some(0), Some(2)].map(Some)
        );
        assert_eq!([count(&[&part]), count(&[&end, &part])], [None, None]);
    }

    fn cluster() -> Cluster {
        let addresses =
            json!({ "peers": "h:1", "edge": "h:2", "admin": "h:3", "etcd": "h:4", "raft": "h:5" });
        let node = |id: &str| {
            let mut node = addresses.clone();
            node["id"] = json!(id);
            node["data_dir"] = json!(id);
            node
        };
        let nodes = ["a1", "b1", "c1"].map(node);
        let cluster = json!({ "name": "n", "session_public_key": "", "node": nodes });
        from_value(cluster).expect("a cluster")
    }

    #[test]
    fn a_restored_cluster_takes_up_no_boot_epoch_and_no_slot_of_the_old_one() {
        let cluster = cluster();
        let view = MemoryView::default();
        let mut txn = Txn::new(&view);
        let at = At { index: 1, term: 1, leader: cluster.nodes[0].id, now: UnixMs(1) };
        let boot = |boot_epoch| BootRecord { format: FORMAT, boot_epoch };
        let before = [
            put("hongbao/boot/a2", &boot(3)),
            put("hongbao/boot/b1", &boot(7)),
            put("hongbao/approval/5a", &"approved"),
            put(EVENT_KEY, &event(EventState::Open, None)),
        ];
        unserved::write(&mut txn, at, &before).expect("written");

        fence(&mut txn, &cluster, UnixMs(150), UnixMs(1_160)).expect("changed");
        let found = |prefix: &str| unserved::range(&txn, prefix.as_bytes()).expect("readable").pairs;
        let epoch = |value: &[u8]| decode::<BootRecord>("a boot", value).expect("a record").boot_epoch;
        let epochs: Vec<u32> = found(BOOT_PREFIX).iter().map(|pair| epoch(&pair.value)).collect();
        assert_eq!(epochs, [11, 14, 18, 11]);
        let event: EventRecord = decode(EVENT_KEY, &found(EVENT_KEY)[0].value).expect("an event");
        assert_eq!((event.state, event.slots[0].end_ms), (EventState::Paused, UnixMs(150)));
        assert_eq!(found(&format!("{HEAD_KEY}/")).len(), 2);
        assert_eq!(found(APPROVAL_PREFIX).len(), 0);
    }

    #[test]
    fn a_restored_mandate_is_paused_and_has_no_grants() {
        let cluster = cluster();
        let view = MemoryView::default();
        let mut txn = Txn::new(&view);
        let at = At { index: 1, term: 1, leader: cluster.nodes[0].id, now: UnixMs(1) };
        let treasurer = "ada".to_owned();
        let grant = Grant { treasurer, scope: Scope::Release, until_ms: DEADLINE, deed: String::new() };
        let signed = terms(Backend::Wallet).sign(&finance());
        let saved = Mandate { format: FORMAT, signed, ceiling: BUDGET, paused: None, grants: vec![grant] };
        unserved::write(&mut txn, at, &[put(mandate_key(BUILD), &saved)]).expect("written");

        fence(&mut txn, &cluster, UnixMs(150), UnixMs(1_160)).expect("changed");
        let restored: Mandate = read(&txn, &mandate_key(BUILD)).expect("readable").expect("a mandate");
        assert!(restored.paused.is_some());
        assert_eq!(Mandate { paused: None, ..restored }, Mandate { grants: Vec::new(), ..saved });
    }
}
