//! `hongbao node remove`: takes a node out of a running cluster.
//!
//! ```text
//!   check --> tell the nodes --> it stops issuing --> copy its journals --> cluster.toml --> revoke
//! ```
//! Invariant: a node stays in cluster.toml, and keeps its certificates, until its journals are safe.

use std::collections::BTreeMap;

use admin::api::RevokeRequest;
use admin::cluster::nodes::{self, NODES_PATH, NodeStep, NodesReport, journals};
use admin::config::{Node, edit};
use admin::connection::{Connected, REPORT_WITHIN};
use admin::error::{Context, ErrorKind, OpError, Result};
use admin::http::json_body;
use admin::security::pki::Subject;
use clap::Args;
use http::Method;
use lab::dev;
use serde::Serialize;
use shell::cluster_dir::ClusterDir;
use shell::output::{Format, print};
use ticket::control::{Revocation, RevokedRecord};
use ticket::digest::Digest;
use world::disk::{Disk, RealDisk};
use world::net::Certificate;
use world::text::grouped;
use world::{NodeId, UnixMs};

use super::{Change, read_file, warn_of_silent, write_file};

#[derive(Debug, Args)]
pub(in crate::cli) struct Remove {
    /// The node, such as a2
    node: NodeId,
    /// Remove a node that does not answer. Journals that only its disk has are lost, and the packets that it
    /// had claimed are refunded
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    change: Change,
}

#[derive(Serialize)]
struct Removed {
    node: NodeId,
    changed: bool,
    dry_run: bool,
    /// Chunks of journals that were copied to other nodes.
    copied_chunks: u64,
    revoked_certificates: usize,
    /// Nodes that have not confirmed the change.
    silent: Vec<NodeId>,
    warnings: Vec<String>,
}

impl Remove {
    pub(super) async fn run(self, format: Format) -> Result<()> {
        let (dir, connected) = self.change.open()?;
        let cluster = &connected.cluster;
        let id = self.node;
        nodes::check_no_voter(cluster, id)?;
        let view: NodesReport = connected.get(NODES_PATH).await?;
        let leaving = match cluster.node(id) {
            Ok(node) => Some(node),
            // An earlier command may have been interrupted after its change of cluster.toml.
            Err(_) if view.removed.contains(&id) => None,
            Err(unknown) => Some(view.node(id).ok_or(unknown)?),
        };
        let text = cluster.node(id).ok().map(|_| edit::without_node(&read_file(&dir)?, id)).transpose()?;
        let checked = nodes::change(&connected, NodeStep::Remove(id), true).await?;
        if let Some(leaving) = leaving {
            self.check_answers(&connected, leaving).await?;
        }
        let mut removed = Removed {
            node: id,
            changed: false,
            dry_run: self.change.dry_run,
            copied_chunks: 0,
            revoked_certificates: 0,
            silent: Vec::new(),
            warnings: checked.warnings,
        };
        removed.warnings.iter().for_each(|warning| eprintln!("hongbao: {warning}"));
        if removed.dry_run {
            return print(format, &removed, |_| format!("Would remove {id}."));
        }
        self.change.confirm(&format!("remove {id} from the cluster {}?", cluster.name), id)?;

        removed.changed = nodes::change(&connected, NodeStep::Remove(id), false).await?.changed;
        let others: Vec<Node> = cluster.nodes.iter().filter(|other| other.id != id).cloned().collect();
        removed.silent = nodes::await_views(&connected, &others, |view| view.node(id).is_none()).await;
        warn_of_silent(&removed.silent);
        if let Some(leaving) = leaving {
            removed.copied_chunks = self.save_journals(&connected, leaving).await?;
        }
        text.iter().try_for_each(|text| write_file(&dir, text))?;
        let is_dev = dev::nodes::runs_in(&dir);
        if is_dev {
            dev::nodes::stop(dir.path(), id).await?;
        }
        removed.revoked_certificates = revoke(&connected, &dir, id).await?;
        delete_secrets(&dir, id)?;
        print(format, &removed, |removed| show(removed, is_dev))
    }

    async fn check_answers(&self, connected: &Connected, leaving: &Node) -> Result<()> {
        let answers =
            connected.ask_all::<NodesReport>(std::slice::from_ref(leaving), NODES_PATH, REPORT_WITHIN);
        let failure = answers.await.into_iter().find_map(|(_, answer)| answer.err());
        let Some(failure) = failure.filter(|_| !self.force) else { return Ok(()) };
        let id = leaving.id;
        let hint = "start it and repeat the command. If its disk is lost, or it never ran, add --force";
        let message =
            format!("{id} does not answer, and its disk may hold journals of issue: {hint}\n{failure}");
        Err(OpError::new(ErrorKind::Refused, message))
    }

    /// Waits until the node has written its last journal, and copies what only it holds.
    async fn save_journals(&self, connected: &Connected, leaving: &Node) -> Result<u64> {
        let id = leaving.id;
        eprintln!("hongbao: waiting for {id} to stop issuing, and copying its journals");
        let silent = nodes::await_views(connected, std::slice::from_ref(leaving), |view| view.has_left).await;
        ErrorKind::Unavailable.unless(silent.is_empty() || self.force, || {
            let hint = "check that it reaches the voters, and repeat the command";
            format!("{id} is off the cluster's list, but has not confirmed that it stopped issuing: {hint}")
        })?;
        journals::hand_over(connected, leaving, self.force).await
    }
}

/// Revokes every certificate that this directory's CA has issued to the node, and returns their number.
async fn revoke(connected: &Connected, dir: &ClusterDir, id: NodeId) -> Result<usize> {
    let issued = dir.authority().join("issued");
    let names = RealDisk.list(&issued).unwrap_or_default();
    let mut certificates = BTreeMap::new();
    for name in names.iter().filter(|name| name.starts_with(&format!("{id}-"))) {
        let file = issued.join(name);
        let chain = RealDisk.read(&file).and_then(|text| Certificate::read_all(&text));
        let chain = chain.context(ErrorKind::Invalid, format_args!("reading {}", file.display()))?;
        // A person's name may start like the node's.
        let is_its = |certificate: &Certificate| matches!(certificate.subject(&connected.cluster.name), Some(Subject::Node { node, .. }) if node == id);
        for certificate in chain.into_iter().filter(is_its) {
            let revocation = Revocation {
                name: certificate.names.join(" "),
                reason: "the node was removed".to_owned(),
                by: String::new(),
                at_ms: UnixMs(0),
                expires_ms: certificate.expires,
            };
            certificates.insert(Digest(certificate.fingerprint), revocation);
        }
    }
    let count = certificates.len();
    if 0 < count {
        let body = json_body(&RevokeRequest { certificates })?;
        let answer = connected.call_any(|node| node == id, Method::POST, "/v1/certificates/revoked", body);
        let hint = "repeat the command, which is safe";
        let _: RevokedRecord = answer.await.map_err(|error: OpError| error.if_unknown(hint))?;
    } else if connected.cluster.tls_dir.is_some() {
        eprintln!(
            "hongbao: {} has no certificate of {id}: revoke it with `hongbao tls revoke`",
            issued.display()
        );
    }
    Ok(count)
}

/// Deletes the node's bundle, certificate and key from the operators' directory.
fn delete_secrets(dir: &ClusterDir, id: NodeId) -> Result<()> {
    let in_tls = ["crt", "key"].map(|ending| dir.certificates().join(format!("{id}.{ending}")));
    for file in in_tls.into_iter().chain([dir.path().join(format!("{id}.tar"))]) {
        if file.exists() {
            RealDisk.remove(&file).context(ErrorKind::Other, format_args!("deleting {}", file.display()))?;
        }
    }
    Ok(())
}

fn show(removed: &Removed, is_dev: bool) -> String {
    let id = removed.node;
    let head = if removed.changed { format!("Removed {id}.") } else { format!("{id} is removed.") };
    let copied = grouped(removed.copied_chunks);
    let revoked = removed.revoked_certificates;
    let next = match is_dev {
        true => "Its process is stopped.".to_owned(),
        false => format!(
            "Take it out of the balancer. On its machine, run `systemctl disable --now hongbao@{id}`, and erase \
             /var/lib/hongbao, which holds keys."
        ),
    };
    format!("{head} Chunks of journals copied: {copied}. Certificates revoked: {revoked}.\n{next}")
}
