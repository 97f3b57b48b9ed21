//! The operator's work on machines: setting the cluster up, changing its nodes, and failing a zone over.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use admin::cluster::nodes::{self, NodeStep, journals};
use admin::cluster::zone;
use admin::config::{Cluster, Node};
use admin::connection::REPORT_WITHIN;
use admin::error::{Context, ErrorKind, Result};
use admin::http::json_body;
use admin::security::people::{Person, PersonRequest};
use data_encoding::HEXLOWER;
use http::Method;
use payment::payout::payer::lease::LEASE_FOR;
use payment::payout::settings::{Backend, Settings};
use rand::RngExt;
use rand::seq::IndexedRandom;
use ticket::digest::Digest;
use ticket::money::Fen;
use tokio::task::JoinHandle;
use treasurer::build::BuildDir;
use world::subject::{NodeRole, PersonRole};
use world::{NodeId, ZoneId};

use super::{AGAIN_AFTER, APPROVER, Done, Operator, Phase, REASON, TREASURER, not_yet, skip_to, token_file};
use crate::env::time;
use crate::event::{HISTORY_KEY, write_tree};
use crate::history::week::DailyLimits;
use crate::host::node::DATA_DIR;
use crate::host::operator::because;
use crate::stage;
use crate::week::outside::{OTHER_WALLET_URL, now};
use crate::week::steps::Step;
use crate::week::{Power, spare_node};

/// The cluster's own token.
const ADMIN: &str = "admin";
/// An operator who is late again and again needs months.
const TOKEN_DAYS: u32 = 365;
/// Fewer than an event lasts.
const DEADLINE_DAYS: u32 = 2;
/// The fewest with which a launch is allowed, because the daily limit spreads the largest packet over three days.
const DEADLINE_DAYS_WITH_LIMITS: u32 = 6;
/// About what one slot gives to all users, and to one.
const LIMITS: DailyLimits = DailyLimits { total: 2_400, user: 250 };
const CRASH_WITHIN_MS: u64 = 1_000;
const OTHER_WALLET_FOR: Duration = Duration::from_secs(2);

impl Operator {
    /// Writes `cluster.toml` and the secrets, starts the nodes, and appoints the treasurers.
    pub(super) async fn set_up(&mut self, steps: &[Step]) -> Result<()> {
        self.configure_payouts(steps);
        self.outside().history.is_advised = steps.contains(&Step::Advised);
        self.cluster.treasurers = 2;
        self.cluster.admin_token_file = Some(token_file(ADMIN));
        let token = |person: &str| (token_file(person), person.as_bytes().to_vec());
        let history_key = HEXLOWER.encode(&self.chance.random::<[u8; 32]>()).into_bytes();
        let secrets = vec![token(ADMIN), (HISTORY_KEY.into(), history_key)];
        for site in self.shared.sites.values() {
            write_tree(&site.disk(), Path::new("/"), &secrets);
        }
        write_tree(&self.disk, Path::new("/"), &[ADMIN, TREASURER, APPROVER].map(token).to_vec());
        self.start(&self.nodes(), &self.cluster);
        self.await_nodes().await?;
        // The first of them has to approve the second.
        for name in [APPROVER, TREASURER] {
            let token = Digest::of(name.as_bytes());
            let role = PersonRole::Treasurer;
            let body = json_body(&PersonRequest {
                name: name.to_owned(),
                role,
                token,
                days: TOKEN_DAYS,
                revision: None,
            })?;
            let admin = self.connect_as(ADMIN)?;
            let _: Person = self
                .command(async |_| admin.call_any(|_| false, Method::PUT, "/v1/people", body.clone()).await)
                .await?;
        }
        self.await_token().await
    }

    /// Waits until the nodes know the treasurer's new token, which takes up to a second.
    async fn await_token(&self) -> Result<()> {
        let mut nodes = self.cluster.nodes.clone();
        nodes.retain(|node| node.plays(NodeRole::Control));
        self.command(async |connected| {
            for (node, answer) in
                connected.ask_all::<serde_json::Value>(&nodes, "/v1/me", REPORT_WITHIN).await
            {
                answer.context(ErrorKind::Unavailable, node)?;
            }
            Ok(())
        })
        .await
    }

    fn configure_payouts(&mut self, steps: &[Step]) {
        self.wallet.deadline_days = Some(DEADLINE_DAYS);
        if steps.contains(&Step::ByHand) {
            return self.use_back_end(None);
        }
        if steps.contains(&Step::ByFile) {
            return self.use_back_end(Some(Backend::File));
        }
        if steps.contains(&Step::Limits) {
            self.wallet.daily_limit_fen = Some(Fen::new(LIMITS.total));
            self.wallet.user_daily_limit_fen = Some(Fen::new(LIMITS.user));
            self.wallet.deadline_days = Some(DEADLINE_DAYS_WITH_LIMITS);
            self.outside().history.limits = Some(LIMITS);
        }
        self.use_back_end(Some(Backend::Wallet));
    }

    /// Writes a back end into `cluster.toml`, with the payers that it needs.
    pub(super) fn use_back_end(&mut self, backend: Option<Backend>) {
        self.cluster.payout = backend.map(|backend| match backend {
            Backend::File => Settings { deadline_days: Some(DEADLINE_DAYS), ..Settings::new(Backend::File) },
            _ => self.wallet.clone(),
        });
        for node in &mut self.cluster.nodes {
            node.roles.remove(&NodeRole::Payer);
            let pays =
                backend == Some(Backend::Wallet) && self.knobs.roles(node.id).contains(&NodeRole::Payer);
            node.roles.extend(pays.then_some(NodeRole::Payer));
        }
    }

    pub(super) async fn switch_back_end(&mut self) -> Done {
        let next = if self.backend() == Some(Backend::Wallet) { Backend::File } else { Backend::Wallet };
        self.use_back_end(Some(next));
        self.restart(&self.cluster).await?;
        self.push_kept().await?;
        for event in &mut self.events {
            event.archive = None;
        }
        Ok(Some(next.to_string()))
    }

    pub(super) fn nodes(&self) -> Vec<NodeId> {
        self.cluster.nodes.iter().map(|node| node.id).collect()
    }

    pub(super) fn nodes_in(&self, zone: ZoneId) -> Vec<NodeId> {
        self.nodes().into_iter().filter(|node| node.zone() == zone).collect()
    }

    pub(super) fn start(&self, nodes: &[NodeId], cluster: &Cluster) {
        self.upsets.lock().note_repair();
        for node in nodes {
            self.shared.sites[node].cluster.lock().clone_from(cluster);
            self.shared.power.send(Power::On(*node)).expect("the driver runs");
        }
    }

    pub(super) async fn kill(&self, nodes: &[NodeId]) {
        self.upsets.lock().note_kill(time::elapsed_ms());
        for node in nodes {
            self.shared.power.send(Power::Off(*node)).expect("the driver runs");
        }
        tokio::time::sleep(AGAIN_AFTER).await;
    }

    /// Lets a node crash soon and start again, if a crash is due and no zone is lost.
    pub(super) fn plan_crash(&mut self) -> Option<JoinHandle<()>> {
        if self.lost_zone.is_some() || !std::mem::take(&mut self.is_crash_due) {
            return None;
        }
        let node = *self.nodes().choose(&mut self.chance)?;
        let delay_ms = self.chance.random_range(0..CRASH_WITHIN_MS);
        self.upsets.lock().note_kill(time::elapsed_ms() + delay_ms);
        let power = self.shared.power.clone();
        self.shared.state.happened("nodes-crashed");
        Some(tokio::spawn(async move {
            tokio::time::sleep(Duration::from_millis(delay_ms)).await;
            for change in [Power::Off(node), Power::On(node)] {
                power.send(change).expect("the driver runs");
                tokio::time::sleep(AGAIN_AFTER).await;
            }
        }))
    }

    /// Waits until every node serves.
    pub(super) async fn await_nodes(&self) -> Result<()> {
        let admin = self.connect_as(ADMIN)?;
        self.command(async |_| {
            for (node, report) in admin.reports(&self.cluster.nodes).await {
                let report = report?;
                if !report.serving {
                    return not_yet(format!("{node} waits for {}", report.waiting_for.unwrap_or_default()));
                }
            }
            Ok(())
        })
        .await
    }

    /// Runs `deploy keys`, and copies the bundles to these nodes.
    pub(super) fn deploy_keys(&self, dir: &BuildDir, nodes: &[Node]) -> Result<()> {
        let bundle = Path::new("/bundle");
        for node in nodes {
            dir.install_secrets(node.id, &node.roles, bundle, None)?;
            self.disk.copy_tree(bundle, &self.shared.sites[&node.id].disk(), Path::new(DATA_DIR));
            self.disk.remove_tree(bundle);
        }
        Ok(())
    }

    /// Returns `cluster.toml` with another URL of the wallet; `None` if there is no wallet.
    pub(super) fn with_wallet_at(&self, url: &str) -> Option<Cluster> {
        let mut cluster = self.cluster.clone();
        url.clone_into(cluster.payout.as_mut()?.url.as_mut()?);
        Some(cluster)
    }

    /// Restarts all nodes with another `cluster.toml`.
    pub(super) async fn restart(&self, cluster: &Cluster) -> Result<()> {
        self.kill(&self.nodes()).await;
        skip_to(now().plus(LEASE_FOR)).await;
        self.start(&self.nodes(), cluster);
        self.await_nodes().await
    }

    pub(super) async fn use_other_wallet(&self) -> Done {
        let Some(wrong) = self.with_wallet_at(OTHER_WALLET_URL) else { return Ok(None) };
        self.restart(&wrong).await?;
        tokio::time::sleep(OTHER_WALLET_FOR).await;
        self.restart(&self.cluster).await?;
        Ok(Some("payers are back at the right wallet".to_owned()))
    }

    pub(super) async fn add_node(&mut self) -> Done {
        let id = spare_node();
        if self.nodes().contains(&id) {
            return Ok(None);
        }
        let mut node = stage::cluster(&self.knobs, &[id], &self.session_key).nodes.remove(0);
        node.roles = BTreeSet::from([NodeRole::Access, NodeRole::Opener]);
        self.shared.sites[&id].lose_disk();
        for number in self.before(Phase::Deleted) {
            self.deploy_keys(self.dir(number), std::slice::from_ref(&node))?;
        }
        let step = NodeStep::Add(Box::new(nodes::without_paths(&node)));
        self.command(async |connected| nodes::change(connected, step.clone(), false).await).await?;
        nodes::await_views(&self.connect_as(TREASURER)?, &self.cluster.nodes, |view| view.node(id).is_some())
            .await;
        self.cluster.nodes.push(node);
        self.start(&[id], &self.cluster);
        self.push_kept().await?;
        self.await_nodes().await?;
        Ok(Some(id.to_string()))
    }

    pub(super) async fn remove_node(&mut self) -> Done {
        let id = spare_node();
        let Ok(leaving) = self.cluster.node(id) else { return Ok(None) };
        self.command(async |connected| {
            nodes::change(connected, NodeStep::Remove(id), false).await?;
            nodes::await_views(connected, std::slice::from_ref(leaving), |view| view.has_left).await;
            journals::hand_over(connected, leaving, false).await
        })
        .await?;
        self.kill(&[id]).await;
        self.cluster.nodes.retain(|node| node.id != id);
        Ok(Some(id.to_string()))
    }

    pub(super) async fn fail_over(&mut self) -> Done {
        let lost = self.nodes().choose(&mut self.chance).expect("a cluster has nodes").zone();
        self.kill(&self.nodes_in(lost)).await;
        self.lost_zone = Some(lost);
        self.change_zone(lost, "failover").await
    }

    pub(super) async fn bring_zone_back(&mut self) -> Done {
        let Some(lost) = self.lost_zone.take() else { return Ok(None) };
        self.start(&self.nodes_in(lost), &self.cluster);
        let done = self.change_zone(lost, "restore").await?;
        self.await_nodes().await?;
        Ok(done)
    }

    /// Repeats a command about a zone until its guards pass, which takes an election or a start.
    async fn change_zone(&self, zone: ZoneId, verb: &str) -> Done {
        self.command(async |connected| {
            zone::request(connected, zone, verb, because(REASON))
                .await
                .or_else(|failure| not_yet(failure.message))
        })
        .await?;
        Ok(Some(format!("zone {zone}")))
    }
}
