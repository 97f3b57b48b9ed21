//! A node's metrics, for `GET /metrics` on the admin port. Each answers a question that comes up during an
//! event. The operating manual explains them.
//!
//! Invariants: a value is read from the state, or counted once where it happens. No label names a user, a
//! packet or a key. A figure that all nodes know is reported by only one, so that sums are right.
//! Payouts, notices and public ports are the exceptions (`payouts.rs`, `watch.rs`, `metrics/site.rs`).

mod site;

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use access::status::NodeStatus;
use admin::api::activity::Symptom;
use admin::api::{NodeReport, ZoneHealth};
use admin::cluster::health::Judgements;
use admin::config::{DATA_GROUPS_MAX, QUEUE_GROUPS_FROM, SYSTEM_GROUP};
use admin::connection::votes;
use futures_util::future::join_all;
use queue::api::Stats;
use tokio::time::timeout;
use world::metrics::{Page, label};
use world::{Clock, UnixMs};

use self::site::{call_site, write_site, write_user_ports};
use crate::context::AdminContext;
use crate::health::payouts::{read_builds, write_builds, write_payer};
use crate::health::survey::{ask_nodes, judge_zones};
use crate::health::watch::{scrape, write_notices};

/// Time that a partition without a quorum may hold up the answer.
const QUEUE_WITHIN: Duration = Duration::from_secs(1);

static PANICS: AtomicU64 = AtomicU64::new(0);

/// Installs a hook that counts every panic of this process, caught or not.
pub(crate) fn count_panics() {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        PANICS.fetch_add(1, Ordering::Relaxed);
        report(panic);
    }));
}

impl AdminContext {
    /// Returns all metrics in Prometheus's text format.
    pub async fn metrics(&self) -> String {
        let access = self.access.status();
        let report = self.report();
        let mut page = Page::default();
        self.write_failures(&mut page, &access);
        write_packets(&mut page, &access);
        self.write_logins(&mut page, &access);
        self.write_opens(&mut page, &access);
        let (queue, builds, zones, watched, site) = tokio::join!(
            self.led_partitions(),
            read_builds(self),
            self.judged_zones(&report),
            scrape(self),
            Box::pin(call_site(self))
        );
        write_zones(&mut page, &zones);
        write_site(&mut page, &site);
        write_user_ports(&mut page, &report);
        write_queue(&mut page, queue);
        self.write_batches(&mut page);
        write_builds(&mut page, &builds, self.clock.now());
        write_payer(&mut page, report.payer.as_ref());
        write_notices(&mut page, watched.as_ref());
        self.write_node(&mut page, &report);
        page.into_text()
    }

    fn write_failures(&self, page: &mut Page, access: &NodeStatus) {
        let help = "Requests that failed because of a system fault, after all retries.";
        page.by("service", "hongbao_final_system_failures_total", help, self.final_failures(access));
    }

    fn write_logins(&self, page: &mut Page, access: &NodeStatus) {
        let help = "Calls without a valid session token, by the reason that `hongbao session check` gives.";
        page.by("reason", "hongbao_token_rejections_total", help, &access.counters.token_rejections);
        let key_sets = self.access.key_sets().current();
        let failing = key_sets.iter().map(|(name, set)| (name, u8::from(set.error.is_some())));
        page.by(
            "name",
            "hongbao_key_set_failing",
            "1 if the last attempt to load an issuer's keys failed.",
            failing,
        );
    }

    fn write_opens(&self, page: &mut Page, access: &NodeStatus) {
        let settler = self.payments.settler();
        let openings = settler.iter().flat_map(|settler| settler.counters().snapshot());
        let amounts = settler.iter().flat_map(|settler| settler.amounts().snapshot());
        page.by("outcome", "hongbao_opens_total", "Opens at this node.", &access.counters.opens);
        let help = "Time from an open to its answer.";
        page.histogram("hongbao_open_duration_seconds", help, &self.payments.open_times);
        let help =
            "Calls to storage nodes for users' lists, and for their batched looks at packets and purses.";
        page.by("kind", "hongbao_user_read_calls_total", help, self.payments.read_calls());
        page.by("outcome", "hongbao_settled_openings_total", "Openings settled by this node.", openings);
        page.by(
            "state",
            "hongbao_settled_fen_total",
            "Money that this node settled for users, in fen.",
            amounts,
        );
    }

    /// Returns the counts of the partitions that this node leads; `None` if it leads none.
    async fn led_partitions(&self) -> Option<Stats> {
        let partitions = self.partitions.all();
        let stats = partitions.iter().map(|partition| timeout(QUEUE_WITHIN, partition.stats()));
        let led = join_all(stats).await.into_iter().filter_map(|stats| stats.ok()?.ok());
        led.reduce(|sum, stats| sum.plus(&stats))
    }

    /// Judges the zones if this node leads the system group. A node that is cut off would call the others lost.
    async fn judged_zones(&self, report: &NodeReport) -> Judgements {
        let system = report.groups.iter().find(|group| group.group == SYSTEM_GROUP.0);
        if system.is_none_or(|group| group.leader != Some(self.node)) {
            return Judgements::new();
        }
        let nodes = ask_nodes(self).await;
        judge_zones(self, &nodes)
    }

    fn write_batches(&self, page: &mut Page) {
        let calls: u64 = self.partitions.all().iter().map(|partition| partition.enqueue_calls()).sum();
        let help = "Batches that producers have handed to this node's partitions.";
        page.figure("hongbao_queue_enqueue_calls_total", help, calls);
        let mut members = self.host.status();
        let books = members.iter().filter(|member| (1..=DATA_GROUPS_MAX).contains(&member.group.0));
        let applying_us: u64 = books.map(|member| member.counts.applying_us).sum();
        let help = "Time for which this node's data groups have applied entries. Each applies one at a time.";
        page.figure("hongbao_books_apply_seconds_total", help, applying_us as f64 / 1e6);
        members.retain(|member| member.group.0 >= QUEUE_GROUPS_FROM);
        let entries: u64 = members.iter().map(|member| member.counts.proposals).sum();
        let help = "Log entries that this node has committed as a partition's leader.";
        page.figure("hongbao_queue_entries_total", help, entries);
        let appends: u64 = members.iter().map(|member| member.counts.appends_received).sum();
        let help = "Append requests that this node has received as a partition's follower.";
        page.figure("hongbao_queue_appends_total", help, appends);
    }

    fn write_node(&self, page: &mut Page, report: &NodeReport) {
        let voteless = votes::lacking(report, &[report]).len();
        let ahead = report.wall_ahead_ms as f64 / 1_000.0;
        let refusals = self.refusals.iter().flat_map(|(port, refusals)| {
            let labels = move |reason: &str| format!("{},{}", label("port", port), label("reason", reason));
            refusals.counts().map(move |(reason, count)| (labels(reason), count))
        });
        let leases_refused: u64 =
            self.partitions.all().iter().map(|partition| partition.leases_refused()).sum();
        page.figure("hongbao_serving", "1 if this node serves in all its roles.", u8::from(report.serving));
        let help = "1 while this node's zone is failed over, also while it steps in.";
        page.by("of", "hongbao_failed_over", help, [(report.node.zone(), u8::from(report.failed_over))]);
        let help = "1 while this node's store takes no writes, because its flushes or compactions lag.";
        page.figure("hongbao_store_stalled", help, u8::from(report.store_stalled));
        let started = self.started_at.0 as f64 / 1_000.0;
        page.figure("hongbao_start_time_seconds", "Unix time at which this process started.", started);
        page.figure("hongbao_panics_total", "Panics in this process.", PANICS.load(Ordering::Relaxed));
        let restarts = self.control.as_ref().map_or(0, |control| control.restarts());
        page.figure(
            "hongbao_control_restarts_total",
            "Restarts of the service for etcd's clients.",
            restarts,
        );
        page.figure("hongbao_groups_without_vote", "Raft groups that lack the vote of this disk.", voteless);
        let moving = report.groups.iter().filter(|group| group.is_moving).count();
        page.figure("hongbao_groups_moving", "Raft groups that move to this node or away from it.", moving);
        page.figure("hongbao_wall_clock_ahead_seconds", "Offset from the nearest zone's clock.", ahead);
        let expires = self.tls.iter().map(|tls| {
            let first = tls.site_expires().into_iter().fold(tls.expires(), UnixMs::min);
            let left_ms = first.0 as f64 - self.clock.now().0 as f64;
            (String::new(), left_ms / 1_000.0)
        });
        let help = "Time until this node's earliest certificate expiry.";
        page.labelled("hongbao_certificate_expires_seconds", help, expires);
        page.labelled("hongbao_refusals_total", "Callers rejected by this node's ports.", refusals);
        let help = "Reads of the cluster's own records that this voter has answered.";
        page.by("kind", "hongbao_system_reads_total", help, self.system_reads.counts());
        let help = "Lease requests rejected because the consumer held too many messages.";
        page.figure("hongbao_queue_leases_refused_total", help, leases_refused);
    }
}

/// Writes the zones' health. The label is not `zone`, which scrapers often give to each target.
fn write_zones(page: &mut Page, zones: &Judgements) {
    let are =
        |health: ZoneHealth| zones.iter().map(move |(zone, own)| (zone, u8::from(own.health == health)));
    let help = "1 if the zone can neither vote, hold its groups, issue nor open.";
    page.by("of", "hongbao_zone_lost", help, are(ZoneHealth::Lost));
    let help = "1 if the zone can do only some of its duties.";
    page.by("of", "hongbao_zone_degraded", help, are(ZoneHealth::Degraded));
    let symptoms = zones.iter().flat_map(|(zone, own)| {
        Symptom::ALL.map(|symptom| {
            let labels = format!("{},{}", label("of", &zone.to_string()), label("symptom", symptom.name()));
            (labels, u8::from(own.symptom == Some(symptom)))
        })
    });
    let help = "1 if the zone keeps taking users and serves them badly, so that a failover would help.";
    page.labelled("hongbao_zone_half_alive", help, symptoms);
}

fn write_packets(page: &mut Page, access: &NodeStatus) {
    let slots = || access.slots.iter();
    let help = "1 if a slot is running and still has packets to release.";
    page.figure("hongbao_slot_running", help, u8::from(access.is_flowing));
    let issued = slots().map(|(slot, at)| (slot, at.issued));
    page.by("slot", "hongbao_packets_issued_total", "Packets issued to users.", issued);
    let held = slots().map(|(slot, at)| (slot, at.held));
    page.by("slot", "hongbao_packets_held", "Packets claimed and not issued yet.", held);
    let withheld = slots().map(|(slot, at)| (slot, at.withheld));
    page.by("slot", "hongbao_packets_withheld_total", "Packets that shakes have passed over.", withheld);
    let help = "Packets issued without an entry in the journal of issue.";
    page.figure("hongbao_unjournalled_total", help, access.counters.unjournalled);
    page.by("outcome", "hongbao_shakes_total", "Shakes at this node.", &access.counters.shakes);
    page.by("outcome", "hongbao_claims_total", "Attempts to claim packets.", &access.counters.claims);
    page.by("class", "hongbao_shed_total", "Calls shed under overload.", &access.counters.shed);
    let help = "Lowest priority currently served; 0 serves all calls.";
    page.figure("hongbao_admission_level", help, access.counters.level);
    let help = "Current interval that users are asked to leave between shakes.";
    page.figure("hongbao_shake_interval_seconds", help, access.counters.interval_ms as f64 / 1e3);
    let help = "Admitted requests for a user's packet list that failed.";
    page.figure("hongbao_lists_failed_total", help, access.counters.lists_failed);
    let help = "Calls without a valid session token.";
    page.figure("hongbao_unauthorized_total", help, access.counters.unauthorized);
}

fn write_queue(page: &mut Page, queue: Option<Stats>) {
    let messages = queue.iter().flat_map(|queue| {
        [
            ("ready", queue.ready),
            ("in_flight", queue.in_flight),
            ("delayed", queue.delayed),
            ("dead", queue.dead),
        ]
    });
    let help = "Openings that are not settled, in the partitions that this node leads.";
    page.by("state", "hongbao_queue_messages", help, messages);
    let age = queue.iter().map(|queue| (String::new(), queue.oldest_age_ms as f64 / 1_000.0));
    page.labelled("hongbao_queue_oldest_age_seconds", "Age of the oldest unsettled opening.", age);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_counts_wherever_it_ends() {
        count_panics();
        let before = PANICS.load(Ordering::Relaxed);
        assert!(std::thread::spawn(|| panic!("a fault")).join().is_err());
        assert!(before < PANICS.load(Ordering::Relaxed));
    }
}
