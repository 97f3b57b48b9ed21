//! `hongbao key list|revoke|activate`: manages the data keys of a build, and nodes whose keys
//! leaked.
//!
//! Invariant: one command revokes a key everywhere, within a second and without a restart. Packets under that
//! key that are not credited yet are refunded to the sponsors. The users of a revoked node lose nothing,
//! because its journal names them.

use std::collections::BTreeSet;
use std::path::PathBuf;

use access::records;
use admin::api::{EventReport, KeysReport, KeysRequest};
use admin::clients;
use admin::connection::Connected;
use admin::error::{OpError, Result};
use admin::event::names::event_name;
use admin::http::json_body;
use admin::security::keys::names;
use admin::text::{name_suffix, title_of};
use clap::{Args, Subcommand};
use http::Method;
use shell::hint::quoted;
use shell::options::Target;
use shell::output::{Format, confirm, print};
use ticket::control::EventState;
use ticket::id::{BuildId, KeyId};
use world::NodeId;

use super::dry_run::Marked;
use super::event::warn_of_silent;
use super::events::{build_named, find};

#[derive(Debug, Subcommand)]
pub enum KeyCommand {
    /// Show which data keys of a build may be used
    List(Keys),
    /// Revoke data keys, or the keys of a node
    ///
    /// Packets under a revoked data key are no longer opened, settled or credited. A packet from a revoked
    /// node is credited only if a journal shows that the node issued it to that user.
    Revoke(Operation),
    /// Allow revoked keys again
    Activate(Operation),
}

#[derive(Debug, Args)]
pub struct Keys {
    #[command(flatten)]
    target: Target,
    /// Build directory or build id of a past event [default: the active event's build]
    #[arg(long)]
    build: Option<PathBuf>,
    /// Id of a past event, instead of --build
    #[arg(long, value_name = "ID", conflicts_with = "build")]
    event: Option<String>,
}

impl Keys {
    async fn build(&self, connected: &Connected, report: &EventReport) -> Result<BuildId> {
        match (&self.build, &self.event) {
            (Some(named), _) => build_named(named),
            (None, Some(id)) => find(connected, Some(id)).await,
            (None, None) => Ok(report.active()?.build),
        }
    }
}

#[derive(Debug, Args)]
pub struct Operation {
    /// Numbers of data keys, or names of nodes
    #[arg(required = true, value_parser = leaked)]
    keys: Vec<Leaked>,
    #[command(flatten)]
    of: Keys,
    /// Reason to record in the journal
    #[arg(long, default_value = "", hide_default_value = true)]
    reason: String,
    /// Show the packets and money that the keys cover, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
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

/// Runs `key`. Exits with 3 if no build is active or the node is unknown, and 2 if the key is unknown.
pub async fn run(command: KeyCommand, format: Format) -> Result<()> {
    match command {
        KeyCommand::List(keys) => {
            let connected = keys.target.connect()?;
            let build = keys.build(&connected, &connected.event().await?).await?;
            let report: KeysReport = connected.get(&format!("/v1/builds/{build}/keys")).await?;
            show(&connected, &report, format).await
        }
        KeyCommand::Revoke(operation) => operate(operation, "revoke", format).await,
        KeyCommand::Activate(operation) => operate(operation, "activate", format).await,
    }
}

async fn operate(operation: Operation, verb: &str, format: Format) -> Result<()> {
    let connected = operation.of.target.connect()?;
    let event = connected.event().await?;
    let build = operation.of.build(&connected, &event).await?;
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
                "\npackets of a revoked node wait for reconcile, which credits those in the node's journal";
        }
        if operation.dry_run {
            return print(format, &Marked { dry_run: true, outcome: report }, |_| preview);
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
        let issued = operation.of.target.file()?.with_file_name("ca").join("issued");
        let fix = if issued.is_dir() {
            format!("`hongbao tls revoke {}/{node}-*.crt --reason stolen --force`", quoted(&issued))
        } else {
            "`hongbao tls revoke --reason stolen --force`".to_owned()
        };
        eprintln!(
            "hongbao: anyone with the certificate of {node} can still act as that node; to revoke it, run {fix}"
        );
    }
    if verb == "revoke" && !named.is_empty() {
        warn_of_other_events(&connected, build).await;
    }
    show(&connected, &report, format).await
}

/// Names the other events that are not over. A stolen node holds its keys for each of them.
async fn warn_of_other_events(connected: &Connected, revoked_in: BuildId) {
    let kv = clients::kv(&connected.cluster, &connected.net, connected.near().await);
    // The revocation stands, also if this hint cannot be given.
    let events = records::events(&kv).await.unwrap_or_default().into_iter().map(|event| event.record);
    for other in events.filter(|event| event.build != revoked_in && event.state != EventState::Ended) {
        let fix = format!("repeat this command with --build {}", other.build);
        eprintln!("hongbao: event {} has not ended, and has its own key list: {fix}", title_of(&other));
    }
}

async fn show(connected: &Connected, report: &KeysReport, format: Format) -> Result<()> {
    let revoked = names(&report.revoked, &report.nodes);
    let revoked = if revoked.is_empty() { "none" } else { &revoked };
    let KeysReport { build, usable, .. } = report;
    let name = event_name(connected, Some(*build)).await.unwrap_or_default();
    let name = name_suffix(&build.to_string(), &name);
    print(format, report, |_| {
        format!("build {build}{name}: {usable} data keys may be used; revoked: {revoked}")
    })
}
