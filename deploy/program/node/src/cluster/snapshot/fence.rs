//! Changes the records of a restored cluster for what the old one may have done after the snapshot.
//!
//! Invariants: a restored cluster issues no record that the old one may have issued after the snapshot, and reuses
//! none of the old cluster's boot epochs. It issues and pays nothing until it has caught up.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use access::records::put;
use admin::cluster::placement::{PLACEMENT_KEY, Placement};
use admin::config::Cluster;
use admin::security::invitations::INVITATION_PREFIX;
use admin::security::journal::{Command, End, HEAD_KEY, JournalHead, Note, Outcome, entry_key};
use admin::security::people::APPROVAL_PREFIX;
use admin::text::local_time;
use admin::watch::{STANDING_KEY, Standing};
use kvsvr::api::ControlOp;
use kvsvr::limits::TXN_OPS_MAX;
use kvsvr::unserved;
use payment::deletion::{DeletionRecord, deleted_key};
use payment::payout::mandate::{MANDATE_PREFIX, Mandate, Pause};
use payment::restored::{RESTORED_PREFIX, Restored, restored_key};
use payment::unchecked::{self, Unchecked};
use payment::{balance, cash};
use replica::machine::{At, Txn};
use serde::de::DeserializeOwned;
use ticket::control::{
    BOOT_PREFIX, BootRecord, EVENT_KEY, EventRecord, FORMAT, PAST_PREFIX, boot_key, decode,
};
use ticket::id::BuildId;
use world::UnixMs;
use world::mutant::{Mutant, armed};
use world::subject::PersonRole;

use crate::authority::people::ANYBODY;
use crate::event::steer;
use crate::payouts::rules;

/// No node starts more often.
const START_MS_MIN: u64 = 100;

pub(super) type Pauses = BTreeMap<BuildId, Pause>;

/// Changes the cluster's own records for what may have happened after the snapshot was `saved`, except to the
/// `unchanged` events. `pauses` are those that were logged later.
pub(super) fn fence(
    txn: &mut Txn<'_>,
    cluster: &Cluster,
    (saved, now): (UnixMs, UnixMs),
    (unchanged, pauses): (&BTreeSet<BuildId>, Option<&Pauses>),
) -> io::Result<()> {
    let mut writes = vec![put(STANDING_KEY, &Standing::restored(cluster.disk_mark(), now))];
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
    for prefix in [APPROVAL_PREFIX, INVITATION_PREFIX] {
        let pairs = unserved::range(txn, prefix.as_bytes()).map_err(io::Error::other)?.pairs;
        writes.extend(pairs.into_iter().map(|pair| ControlOp::Delete(pair.key)));
    }
    let mut changes = Vec::new();
    if let Some(event) = read::<EventRecord>(txn, EVENT_KEY)? {
        let next = steer::restored(&event, saved, now);
        changes = steer::differences(&event, &next, now);
        writes.push(put(EVENT_KEY, &next));
    }
    let reason = format!("restored from the snapshot of {}", local_time(saved, ""));
    for pair in unserved::range(txn, MANDATE_PREFIX.as_bytes()).map_err(io::Error::other)?.pairs {
        let key = String::from_utf8_lossy(&pair.key).into_owned();
        let mut mandate: Mandate = decode(&key, &pair.value).map_err(io::Error::other)?;
        let build = mandate.terms().build;
        if let Some(pauses) = pauses {
            mandate.paused = pauses.get(&build).cloned();
        }
        if unchanged.contains(&build) {
            writes.push(put(key, &Mandate { grants: Vec::new(), ..mandate }));
            continue;
        }
        changes.push(format!("payouts of build {build}: paused, without grants"));
        writes.push(put(key, &rules::restored(mandate, &reason, now)));
    }
    if !armed(Mutant::RestoreNotBehind) {
        let holds = holds(txn, saved, now)?;
        if !armed(Mutant::RestoreUnchecked) {
            let marks = marks(txn, &holds, saved, now)?;
            writes.extend(marks.iter().map(|mark| put(unchecked::key(mark.build), mark)));
        }
        for mut held in holds.into_iter().filter(|held| !unchanged.contains(&held.build)) {
            held.paused = pauses.and_then(|pauses| pauses.get(&held.build)).cloned();
            writes.push(put(restored_key(held.build), &held));
        }
    }
    let at = At { index: 0, term: 1, leader: cluster.nodes[0].id, now };
    writes.extend(journal_writes(txn, at, "backup restore", reason, changes)?);
    writes.chunks(TXN_OPS_MAX).try_for_each(|some| unserved::write(txn, at, some)).map_err(io::Error::other)
}

/// Returns a record for each build that has an event or payouts, which holds it until it has caught up.
fn holds(txn: &Txn<'_>, saved: UnixMs, now: UnixMs) -> io::Result<Vec<Restored>> {
    let hold = |build, event, took_opens| Restored {
        format: FORMAT,
        build,
        event,
        saved_ms: saved,
        restored_ms: now,
        took_opens,
        caught_up_ms: None,
        is_plan_in_doubt: false,
        unanswered_since_ms: None,
        may_lack_bank_files: false,
        paused: None,
    };
    let mut holds = BTreeMap::new();
    for mandate in read_all::<Mandate>(txn, MANDATE_PREFIX)? {
        let terms = mandate.signed.terms;
        holds.insert(terms.build, hold(terms.build, terms.event, false));
    }
    let events =
        read_all::<EventRecord>(txn, PAST_PREFIX)?.into_iter().chain(read::<EventRecord>(txn, EVENT_KEY)?);
    // A migrated event can neither issue packets nor release them.
    for event in events.filter(|event| !event.is_migrated()) {
        holds.insert(event.build, hold(event.build, event.event.clone(), event.accepts_opens(saved)));
    }
    // The snapshot may be of a cluster that had not caught up itself.
    for earlier in read_all::<Restored>(txn, RESTORED_PREFIX)? {
        let Some(held) = holds.get_mut(&earlier.build) else { continue };
        held.unanswered_since_ms = earlier.unanswered_since_ms;
        if earlier.holds_event() {
            held.saved_ms = earlier.saved_ms;
            held.took_opens |= earlier.took_opens;
        }
    }
    let mut kept = Vec::new();
    for (build, held) in holds {
        let deletion = read::<DeletionRecord>(txn, &deleted_key(build))?;
        kept.extend(deletion.is_none().then_some(held));
    }
    Ok(kept)
}

/// Returns the mark of each build. Settled and deleted ones get it too, because their sponsors may have balances.
fn marks(txn: &Txn<'_>, holds: &[Restored], saved: UnixMs, now: UnixMs) -> io::Result<Vec<Unchecked>> {
    let mut since: BTreeMap<BuildId, UnixMs> = holds.iter().map(|held| (held.build, held.saved_ms)).collect();
    for entry in read_all::<balance::Entry>(txn, balance::PREFIX)? {
        if read::<DeletionRecord>(txn, &deleted_key(entry.build))?.is_some() {
            since.insert(entry.build, saved);
        }
    }
    // The snapshot may be of a cluster that was not checked itself.
    for earlier in read_all::<Unchecked>(txn, unchecked::PREFIX)? {
        if read::<cash::Entry>(txn, &earlier.check_key())?.is_none() {
            since.entry(earlier.build).and_modify(|since_ms| *since_ms = earlier.since_ms.min(*since_ms));
        }
    }
    let mark = |(build, since_ms)| Unchecked { format: FORMAT, build, since_ms, restored_ms: now };
    Ok(since.into_iter().map(mark).collect())
}

fn read_all<T: DeserializeOwned>(txn: &Txn<'_>, prefix: &str) -> io::Result<Vec<T>> {
    let pairs = unserved::range(txn, prefix.as_bytes()).map_err(io::Error::other)?.pairs;
    let records = pairs.iter().map(|pair| decode(&String::from_utf8_lossy(&pair.key), &pair.value));
    records.collect::<Result<_, _>>().map_err(io::Error::other)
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
            put("hongbao/invitation/cy", &"unused"),
            put(EVENT_KEY, &event(EventState::Open, None)),
        ];
        unserved::write(&mut txn, at, &before).expect("written");

        fence(&mut txn, &cluster, (UnixMs(150), UnixMs(1_160)), (&BTreeSet::new(), None)).expect("changed");
        let found = |prefix: &str| unserved::range(&txn, prefix.as_bytes()).expect("readable").pairs;
        let epoch = |value: &[u8]| decode::<BootRecord>("a boot", value).expect("a record").boot_epoch;
        let epochs: Vec<u32> = found(BOOT_PREFIX).iter().map(|pair| epoch(&pair.value)).collect();
        assert_eq!(epochs, [11, 14, 18, 11]);
        let event: EventRecord = decode(EVENT_KEY, &found(EVENT_KEY)[0].value).expect("an event");
        assert_eq!((event.state, event.slots[0].end_ms), (EventState::Paused, UnixMs(150)));
        assert_eq!(found(&format!("{HEAD_KEY}/")).len(), 2);
        assert_eq!(found(APPROVAL_PREFIX).len(), 0);
        assert_eq!(found(INVITATION_PREFIX).len(), 0);
    }

    #[test]
    fn past_events_are_held_too_and_a_second_restore_keeps_what_the_first_has_not_caught_up() {
        let cluster = cluster();
        let view = MemoryView::default();
        let mut txn = Txn::new(&view);
        let at = At { index: 1, term: 1, leader: cluster.nodes[0].id, now: UnixMs(1) };
        let active = event(EventState::Open, None);
        let past = EventRecord { build: ticket::id::BuildId([0xee; 16]), ..event(EventState::Ended, None) };
        let events = [put(EVENT_KEY, &active), put(ticket::control::past_key(past.build), &past)];
        unserved::write(&mut txn, at, &events).expect("written");
        let held = |txn: &Txn<'_>, build| {
            read::<Restored>(txn, &restored_key(build)).expect("readable").expect("held")
        };

        fence(&mut txn, &cluster, (UnixMs(150), UnixMs(1_160)), (&BTreeSet::new(), None)).expect("changed");
        let caught_up = Restored {
            caught_up_ms: Some(UnixMs(1_200)),
            unanswered_since_ms: Some(UnixMs(1_160)),
            ..held(&txn, active.build)
        };
        unserved::write(&mut txn, at, &[put(restored_key(active.build), &caught_up)]).expect("written");
        fence(&mut txn, &cluster, (UnixMs(2_000), UnixMs(3_000)), (&BTreeSet::new(), None)).expect("changed");
        assert!(held(&txn, active.build).is_behind());
        assert_eq!(held(&txn, active.build).saved_ms, UnixMs(2_000));
        assert_eq!(held(&txn, active.build).unanswered_since_ms, Some(UnixMs(1_160)));
        assert_eq!(held(&txn, past.build).saved_ms, UnixMs(150));
        let mark: Unchecked = read(&txn, &unchecked::key(active.build)).expect("readable").expect("marked");
        assert_eq!((mark.since_ms, mark.restored_ms), (UnixMs(150), UnixMs(3_000)));
    }

    #[test]
    fn a_restored_mandate_is_paused_and_has_no_grants() {
        let cluster = cluster();
        let view = MemoryView::default();
        let mut txn = Txn::new(&view);
        let at = At { index: 1, term: 1, leader: cluster.nodes[0].id, now: UnixMs(1) };
        let treasurer = "ada".to_owned();
        let grant =
            Grant { shared: None, treasurer, scope: Scope::Release, until_ms: DEADLINE, deed: String::new() };
        let signed = terms(Backend::Wallet).sign(&finance());
        let saved = Mandate { format: FORMAT, signed, ceiling: BUDGET, paused: None, grants: vec![grant] };
        unserved::write(&mut txn, at, &[put(mandate_key(BUILD), &saved)]).expect("written");

        fence(&mut txn, &cluster, (UnixMs(150), UnixMs(1_160)), (&BTreeSet::new(), None)).expect("changed");
        let restored: Mandate = read(&txn, &mandate_key(BUILD)).expect("readable").expect("a mandate");
        assert!(restored.paused.is_some());
        assert_eq!(Mandate { paused: None, ..restored }, Mandate { grants: Vec::new(), ..saved });

        let mut pause_after = |unchanged: &[BuildId], pauses: Pauses| {
            let later = (&BTreeSet::from_iter(unchanged.iter().copied()), Some(&pauses));
            fence(&mut txn, &cluster, (UnixMs(150), UnixMs(1_160)), later).expect("changed");
            read::<Mandate>(&txn, &mandate_key(BUILD)).expect("readable").expect("a mandate").paused
        };
        let fraud = Pause { by: "ada".to_owned(), reason: "fraud".to_owned(), at_ms: UnixMs(200) };
        assert_eq!(pause_after(&[], [(BUILD, fraud.clone())].into()), Some(fraud));
        assert_eq!(pause_after(&[BUILD], Pauses::new()), None);
    }
}
