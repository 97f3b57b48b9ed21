//! `hongbao key list|revoke|activate`: the data keys of the active build, and nodes whose keys leaked.
//!
//! Invariant: a key is revoked everywhere with one command, within a second, without a restart. What
//! lies under it and is not credited yet goes back to the sponsors. A node's users lose nothing: its journal
//! says who they are.

use std::collections::BTreeSet;

use admin::api::{KeysReport, KeysRequest};
use admin::error::{OpError, Result};
use admin::http::json_body;
use admin::keys::names;
use clap::{Args, Subcommand};
use http::Method;
use ticket::id::KeyId;
use world::NodeId;

use super::connection::Target;
use super::event::warn_of_silent;
use crate::output::{Format, confirm, print};

#[derive(Debug, Subcommand)]
pub enum KeyCommand {
    /// Show which data keys of the active build may be used
    List(Target),
    /// Take data keys out of use: nothing under them is opened, settled or credited any more. Of a node whose keys
    /// leaked, credit only what a journal says that it issued to this user
    Revoke(Operation),
    /// Let revoked keys be used again
    Activate(Operation),
}

#[derive(Debug, Args)]
pub struct Operation {
    /// Numbers of data keys, names of nodes
    #[arg(required = true, value_parser = leaked)]
    keys: Vec<Leaked>,
    #[command(flatten)]
    target: Target,
    /// Kept in the journal
    #[arg(long, default_value = "", hide_default_value = true)]
    reason: String,
    /// Say what lies under the data keys, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask
    #[arg(long)]
    yes: bool,
}

#[derive(Clone, Copy, Debug)]
enum Leaked {
    Key(KeyId),
    Node(NodeId),
}

fn leaked(text: &str) -> Result<Leaked, String> {
    match (text.parse::<u16>(), text.parse::<NodeId>()) {
        (Ok(number @ 1..), _) => Ok(Leaked::Key(KeyId(number))),
        (_, Ok(node)) => Ok(Leaked::Node(node)),
        _ => Err(format!("{text:?} is neither a key number from 1 to 65535 nor a node like a1")),
    }
}

/// Exit code 3 when no build is active or the cluster has no such node, 2 when the build has no such key.
pub async fn run(command: KeyCommand, format: Format) -> Result<()> {
    match command {
        KeyCommand::List(target) => {
            let connected = target.connect()?;
            let (event, _) = admin::event::active(&connected).await?;
            let build = event.build;
            let report: KeysReport = connected.get(&format!("/v1/builds/{build}/keys")).await?;
            print(format, &report, sentence)
        }
        KeyCommand::Revoke(operation) => operate(operation, "revoke", format).await,
        KeyCommand::Activate(operation) => operate(operation, "activate", format).await,
    }
}

async fn operate(operation: Operation, verb: &str, format: Format) -> Result<()> {
    let connected = operation.target.connect()?;
    let event = connected.event().await?;
    let build = event.active()?.build;
    let mut keys = BTreeSet::new();
    let mut nodes = BTreeSet::new();
    for leaked in operation.keys {
        match leaked {
            Leaked::Key(key) => keys.insert(key),
            Leaked::Node(node) => nodes.insert(connected.cluster.node(node)?.id),
        };
    }
    let path = format!("/v1/builds/{build}/keys");
    let send = async |request: &KeysRequest| -> Result<KeysReport> {
        connected.call_any(|_| false, Method::POST, &format!("{path}/{verb}"), json_body(request)?).await
    };
    let trial = KeysRequest { keys, nodes, revision: None, reason: operation.reason, dry_run: true };
    if operation.dry_run || !operation.yes {
        let report = send(&trial).await.map_err(OpError::of_read)?;
        let most = if trial.nodes.is_empty() { "" } else { "at most " };
        let stake = report.named.map(|stake| format!(": {most}{stake}"));
        let mut preview =
            format!("would {verb} keys {}{}", names(&trial.keys, &trial.nodes), stake.unwrap_or_default());
        if !trial.nodes.is_empty() {
            preview +=
                "\npackets of a revoked node wait for reconcile, which credits those that its journal has";
        }
        if operation.dry_run {
            return print(format, &report, |_| preview);
        }
        eprintln!("{preview}");
        confirm(&format!("word {verb}"), verb)?;
    }
    let seen: KeysReport = connected.get(&path).await?;
    let named = trial.nodes.clone();
    let answer = send(&KeysRequest { revision: Some(seen.revision), dry_run: false, ..trial }).await;
    let report = answer.map_err(|error| error.if_unknown("look at `hongbao key list`, and repeat"))?;
    warn_of_silent(&connected, &event);
    for node in named.iter().filter(|_| verb == "revoke") {
        let cure = format!("`hongbao tls revoke DIR/ca/issued/{node}-*.crt --reason stolen --force`");
        eprintln!(
            "hongbao: who has the certificate of {node} still plays its roles; unless that is done: {cure}"
        );
    }
    print(format, &report, sentence)
}

fn sentence(report: &KeysReport) -> String {
    let revoked = names(&report.revoked, &report.nodes);
    let revoked = if revoked.is_empty() { "none" } else { &revoked };
    format!("build {}: {} data keys may be used; revoked: {revoked}", report.build, report.usable)
}
