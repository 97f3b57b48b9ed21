//! The parts of a node that its admin endpoints use.

use std::sync::Arc;

use access::mirror::Mirror;
use access::node::AccessNode;
use admin::config::Cluster;
use admin::connection::Connected;
use admin::error::{Context, ErrorKind, OpError, Result};
use axum::body::{Body, Bytes, to_bytes};
use futures_util::future::BoxFuture;
use kvsvr::api::Kv;
use kvsvr::control_member::ControlMember;
use kvsvr::server::SystemReads;
use payment::keyspace;
use payment::payout::settings::Backend;
use queue::partition::Partition;
use replica::host::Host;
use serde::de::DeserializeOwned;
use ticket::digest::Digest;
use ticket::edition::Edition;
use ticket::id::BuildId;
use ticket::manifest::{Manifest, Roster};
use ticket::sign::VerifyingKey;
use tokio::sync::watch;
use world::Clock;
use world::blocking::off_the_scheduler;
use world::disk::Disk;
use world::event_time::EventClock;
use world::net::directory::Held;
use world::net::{Net, RefusalCounters, Tls};
use world::{NodeId, UnixMs};

use crate::deletion::janitor::Janitor;
use crate::files::issue_journals::JournalStore;
use crate::files::resources::ResourceStore;
use crate::files::store::TicketStore;
use crate::groups::pins::Pins;
use crate::payments::Payments;
use crate::payouts::balances::Bookkeeper;
use crate::payouts::mandates::PayoutFacts;
use crate::payouts::payer::PayerRole;
use crate::payouts::rules::Build;
use crate::peers::node_list::NodeList;
use crate::peers::own_zone::OwnZone;
use crate::peers::placement::PlacementView;
use crate::peers::timekeeper::Links;
use crate::process::storage::Storage;
use crate::tally::ClaimCache;
use crate::upgrade::KnownLevel;
use crate::user_ports::PortState;

/// Reads the body of a command. `Invalid` if it is longer than its route allows.
pub(super) async fn receive(words: &[&str], body: Body) -> Result<Bytes> {
    let mebibytes_max = match words {
        // Lists of all files or keys, some 200 bytes each.
        ["builds", _, "roster" | "keys" | "node-keys" | "secrets"] | ["resources", "manifest"] => 64,
        // Thousands of users' ids, each character perhaps escaped.
        ["builds", _, "holds", ..] => 8,
        _ => 1,
    };
    let what = format!("receiving the request (at most {mebibytes_max} MiB)");
    to_bytes(body, mebibytes_max << 20).await.context(ErrorKind::Invalid, what)
}

/// The parts of a node's environment that `hongbao doctor` asks about.
pub(crate) struct Machine {
    pub disk: Arc<dyn Disk>,
    pub storage: Arc<dyn Storage>,
    /// Maximum number of open files and connections.
    pub descriptors: u64,
    /// Connections that the edge holds.
    pub user_connections: u64,
}

pub struct AdminContext {
    pub node: NodeId,
    /// The `cluster.toml` with which this node started. Nodes that came or left since are in `nodes`.
    pub cluster: Cluster,
    pub nodes: Arc<NodeList>,
    pub net: Arc<dyn Net>,
    pub clock: Arc<EventClock>,
    pub(crate) machine: Machine,
    pub(crate) links: Arc<Links>,
    /// Event time at which this process started.
    pub(crate) started_at: UnixMs,
    pub kv: Arc<dyn Kv>,
    pub(crate) mirror: Arc<Mirror>,
    pub(crate) level: Arc<KnownLevel>,
    pub(crate) tally: Arc<ClaimCache>,
    /// All zero unless the node is a voter.
    pub(crate) system_reads: Arc<SystemReads>,
    pub store: Arc<TicketStore>,
    pub journals: Arc<JournalStore>,
    pub resources: Arc<ResourceStore>,
    pub(crate) janitor: Arc<Janitor>,
    pub host: Arc<Host>,
    pub(crate) placement: Arc<PlacementView>,
    pub(crate) pins: Arc<Pins>,
    /// `None` unless the node is a first voter.
    pub control: Option<Arc<ControlMember>>,
    pub partitions: Arc<Held<Partition>>,
    pub access: Arc<AccessNode>,
    pub payments: Arc<Payments>,
    /// `None` unless the node is a payer.
    pub(crate) payer: Option<Arc<PayerRole>>,
    pub drained: watch::Sender<bool>,
    pub(crate) own_zone: Arc<OwnZone>,
    /// `None` unless users call this node.
    pub(crate) user_ports: Option<PortState>,
    pub refusals: [(&'static str, Arc<RefusalCounters>); 6],
    pub tls: Option<Arc<Tls>>,
    /// Held while a statement is made, which reads all rows of a build.
    pub statement_turn: tokio::sync::Mutex<()>,
}

impl AdminContext {
    /// Returns a client of the nodes and public addresses that the cluster has now.
    pub fn connected(&self) -> Connected {
        let site = Option::clone(&self.nodes.site());
        Connected::without_token(
            Cluster { site, ..Cluster::clone(&self.nodes.cluster()) },
            Arc::clone(&self.net),
        )
    }

    /// Returns a client that may read what a viewer may: by this node's certificate, or else by the cluster's `token`.
    pub fn reader(&self, token: Option<&str>) -> Connected {
        self.connected().viewing(token.filter(|_| self.tls.is_none()))
    }

    /// Reads the roster of a build. `Unavailable` if this node has no valid one, so that the caller tries the
    /// next node.
    pub fn roster(&self, edition: impl Into<Edition>) -> Result<Roster> {
        self.store.roster(edition).map_err(|error| self.elsewhere(&error))
    }

    pub fn manifest(&self, edition: impl Into<Edition>) -> Result<(Manifest, Digest, VerifyingKey)> {
        off_the_scheduler(|| self.store.manifest(edition)).map_err(|error| self.elsewhere(&error))
    }

    pub(crate) fn bookkeeper(&self) -> Bookkeeper<'_> {
        Bookkeeper { kv: &*self.kv, plans: &*self.store, now: self.clock.now() }
    }

    /// Returns the edition of a build that is in force, or was at its end. For a build that never ran, that
    /// is the original.
    pub async fn edition(&self, build: BuildId) -> Result<Edition> {
        Ok(access::records::edition_of(&*self.kv, build).await?)
    }

    fn elsewhere(&self, error: &OpError) -> OpError {
        let message = format!("{} cannot read this build: {error}", self.node);
        OpError::new(ErrorKind::Unavailable, message).with_facts_of(error)
    }
}

impl PayoutFacts for AdminContext {
    fn backend(&self) -> Option<Backend> {
        self.cluster.payout.as_ref().map(|payout| payout.backend)
    }

    fn identity(&self) -> Option<String> {
        self.cluster.payout.as_ref()?.identity()
    }

    fn build(&self, edition: Edition) -> Result<Build> {
        let (manifest, _, signer) = off_the_scheduler(|| self.manifest(edition))?;
        Ok(Build { event: manifest.event, timezone: manifest.timezone, budget: manifest.amount_fen, signer })
    }

    fn is_funded(&self, build: BuildId) -> BoxFuture<'_, Result<bool>> {
        Box::pin(async move {
            let edition = self.edition(build).await?;
            let (manifest, ..) = off_the_scheduler(|| self.manifest(edition))?;
            let batch = manifest.batches.iter().find(|batch| !batch.amount_fen.is_zero());
            let Some(batch) = batch else { return Ok(false) };
            let found = self.kv.read(vec![keyspace::fund(build.tag(), batch.batch)]).await?;
            Ok(found.iter().any(Option::is_some))
        })
    }
}

pub(super) fn parse_json<T: DeserializeOwned>(body: &[u8]) -> Result<T> {
    serde_json::from_slice(body).context(ErrorKind::Invalid, "invalid request body")
}
