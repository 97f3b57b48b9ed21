//! Prometheus metrics. They have the names that etcd's dashboards and alert rules use; additional ones begin
//! with `hongbao_kv_`. There are no histograms, because they would cost more than the requests that they
//! measure.
//!
//! Invariant: a metric is read from the state or counted where its event happens. Parts of etcd that KvSvr
//! lacks (a WAL of its own, a bbolt file) have no metrics.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use axum::http::HeaderMap;
use parking_lot::Mutex;
use replica::status::Standing;
use world::metrics::{Page, label};

use super::*;
use crate::limits::LEASE_TICK;
use crate::machine::control::lease;

const STREAMS: [&str; 5] = ["/Watch", "/LeaseKeepAlive", "/Snapshot", "/Observe", "/ServerReflectionInfo"];
const CODES: usize = 17;

#[derive(Default)]
pub(crate) struct Metrics {
    leader_changes: AtomicU64,
    // By method, for each code.
    calls: Mutex<BTreeMap<String, [u64; CODES]>>,
}

/// Returns the name of a code by its number, as gRPC's Go library has it.
fn code_name(number: i32) -> String {
    match Code::from_i32(number) {
        Code::Ok => "OK".to_owned(),
        Code::Cancelled => "Canceled".to_owned(),
        other => format!("{other:?}"),
    }
}

impl Metrics {
    /// Counts an answered call. An error is in the headers, so a stream that has started counts as OK.
    pub(super) fn called(&self, path: &str, headers: &HeaderMap) {
        let status = headers.get("grpc-status").and_then(|code| code.to_str().ok()?.parse::<usize>().ok());
        let code = status.unwrap_or(0).min(CODES - 1);
        let mut calls = self.calls.lock();
        if let Some(counts) = calls.get_mut(path) {
            counts[code] += 1;
        } else if rights::right(path).is_some() {
            // Unknown paths are not counted, because callers can invent any number of them.
            calls.entry(path.to_owned()).or_default()[code] += 1;
        }
    }

    fn write(&self, page: &mut Page) {
        let calls = self.calls.lock().clone();
        let mut started = Vec::new();
        let mut handled = Vec::new();
        for (path, counts) in &calls {
            let Some((service, method)) = path.strip_prefix('/').and_then(|path| path.split_once('/')) else {
                continue;
            };
            let stream = STREAMS.iter().any(|stream| path.ends_with(stream));
            let kind = if stream { "bidi_stream" } else { "unary" };
            let labels = [("grpc_method", method), ("grpc_service", service), ("grpc_type", kind)];
            let labels = labels.map(|(name, value)| label(name, value)).join(",");
            if !stream {
                for (code, count) in (0..).zip(counts).filter(|(_, count)| **count > 0) {
                    handled.push((format!("grpc_code=\"{}\",{labels}", code_name(code)), *count));
                }
            }
            started.push((labels, counts.iter().sum::<u64>()));
        }
        page.labelled("grpc_server_started_total", "gRPC calls started.", started);
        page.labelled("grpc_server_handled_total", "gRPC calls completed, by code.", handled);
    }
}

impl Endpoint {
    pub(crate) async fn count_leaders(&self) {
        let mut last = None;
        loop {
            let leader = self.leader.leader();
            if leader.is_some() && leader != last {
                self.metrics.leader_changes.fetch_add(1, Ordering::Relaxed);
                last = leader;
            }
            tokio::time::sleep(LEASE_TICK).await;
        }
    }

    /// Returns all metrics in Prometheus's text format.
    pub(super) fn figures(&self) -> String {
        let mut page = Page::default();
        self.write_server(&mut page);
        // The state is unreadable while the member restarts, but alerts still need `has_leader`.
        let _ = self.write_store(&mut page);
        let [renewed, expired] = [&self.lease_manager.renewed, &self.lease_manager.expired]
            .map(|count| count.load(Ordering::Relaxed));
        page.figure("etcd_debugging_lease_renewed_total", "Leases renewed by this member.", renewed);
        page.figure("etcd_debugging_server_lease_expired_total", "Leases expired by this member.", expired);
        page.figure(
            "hongbao_kv_leases",
            "Leases whose deadlines this member tracks.",
            self.lease_manager.kept(),
        );
        self.metrics.write(&mut page);
        page.into_text()
    }

    fn write_server(&self, page: &mut Page) {
        let group = &self.port.group;
        let node = self.identity.node;
        let Standing { term, committed_index, applied_index, .. } = group.standing();
        let pending = committed_index.saturating_sub(applied_index);
        let members = group.members();
        let leader = self.leader.leader();
        let changes = self.metrics.leader_changes.load(Ordering::Relaxed);
        let flag = u8::from;
        page.figure("etcd_server_has_leader", "1 if a leader has a quorum.", flag(leader.is_some()));
        page.figure("etcd_server_is_leader", "1 if this member is the leader.", flag(leader == Some(node)));
        page.figure(
            "etcd_server_is_learner",
            "1 if this member is a learner.",
            flag(members.is_learner(node)),
        );
        page.figure(
            "etcd_server_leader_changes_seen_total",
            "Leader changes seen since this node started.",
            changes,
        );
        page.figure("etcd_server_proposals_committed_total", "Last committed log index.", committed_index);
        page.figure("etcd_server_proposals_applied_total", "Last applied log index.", applied_index);
        page.figure("etcd_server_proposals_pending", "Entries committed but not yet applied.", pending);
        page.figure("hongbao_kv_raft_term", "The term of the control group.", term);
        page.figure("hongbao_kv_voters", "Number of voting members.", members.voters.len());
        let id = format!("{:x}", member_id(node));
        page.by("server_id", "etcd_server_id", "This member's id.", [(id, 1)]);
        page.by("server_version", "etcd_server_version", "The etcd version served.", [(ETCD_VERSION, 1)]);
        let cluster = [(CLUSTER_VERSION, 1)];
        page.by(
            "cluster_version",
            "etcd_cluster_version",
            "The etcd version that all members serve.",
            cluster,
        );
    }

    fn write_store(&self, page: &mut Page) -> Result<(), CallError> {
        let bytes = (self.state_bytes)();
        page.figure("etcd_mvcc_db_total_size_in_bytes", "Bytes of all groups' state on disk.", bytes);
        let meta = self.port.read(control::read_meta)?;
        page.figure(
            "etcd_mvcc_db_total_size_in_use_in_bytes",
            "Bytes of keys and their history.",
            meta.bytes,
        );
        page.figure(
            "etcd_server_quota_backend_bytes",
            "Quota for keys and their history; 0 for none.",
            self.quota.bytes,
        );
        let granted = self.port.read(lease::last_grant)?;
        let alarms = self.port.read(|view| alarm::list(view, AlarmType::None))?;
        page.figure("etcd_debugging_mvcc_current_revision", "The newest revision.", meta.revision);
        page.figure("etcd_debugging_mvcc_compact_revision", "The last compacted revision.", meta.compacted);
        page.figure("etcd_debugging_lease_granted_total", "Leases granted.", granted);
        let raised = |kind: AlarmType| {
            (kind.as_str_name(), alarms.iter().filter(|alarm| alarm.alarm == kind as i32).count())
        };
        let kinds = [raised(AlarmType::Nospace), raised(AlarmType::Corrupt)];
        page.by("alarm", "hongbao_kv_alarms", "Members that have raised an alarm.", kinds);
        Ok(())
    }
}
