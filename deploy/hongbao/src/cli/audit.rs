//! `hongbao audit tail|search|verify|export`: the journal of what people did to the cluster.
//!
//! Invariant: an export grows only by entries that follow those it has, unaltered.

mod action;

use std::path::{Path, PathBuf};

use admin::connection::Connected;
use admin::error::{Context, ErrorKind, Result};
use admin::journal::{self, Act, Command, Outcome, acts, check, join};
use clap::Subcommand;
use serde_json::json;
use world::disk::{Disk, RealDisk};

use self::action::action;
use super::connection::Target;
use crate::output::{Format, grouped, print, table};

#[derive(Debug, Subcommand)]
pub(super) enum AuditCommand {
    /// Show the newest commands: who, when, from where, why, and what came of them
    Tail {
        /// Number of commands
        #[arg(long, default_value_t = 20)]
        most: usize,
        #[command(flatten)]
        target: Target,
    },
    /// Show the commands in which all these words stand
    Search {
        /// Names, reasons, events, rules
        #[arg(required = true)]
        words: Vec<String>,
        #[command(flatten)]
        target: Target,
    },
    /// Check that nothing was removed or altered, also since an export
    Verify {
        /// File that `audit export` wrote
        file: Option<PathBuf>,
        #[command(flatten)]
        target: Target,
    },
    /// Add the new entries to a file, one a line: the cluster keeps the newest 5,000
    Export {
        /// The file, on a machine that the cluster's operators do not reach
        file: PathBuf,
        #[command(flatten)]
        target: Target,
    },
}

/// Exit code 8 when an entry was removed or altered.
pub(super) async fn run(command: AuditCommand, format: Format) -> Result<()> {
    match command {
        AuditCommand::Tail { most, target } => {
            let connected = target.connect()?;
            let found = read(&connected).await?;
            show(&connected, &found[found.len().saturating_sub(most)..], format).await
        }
        AuditCommand::Search { words, target } => {
            let connected = target.connect()?;
            let mut found = read(&connected).await?;
            found.retain(|act| {
                let text = format!("{} {}", action(&act.command.call, &act.command.request), json!(act));
                words.iter().all(|word| text.contains(word.as_str()))
            });
            show(&connected, &found, format).await
        }
        AuditCommand::Verify { file, target } => {
            let entries = joined(&target, file.as_deref()).await?.len();
            print(format, &json!({ "entries": entries }), |_| {
                format!("{} entries follow each other, and none was altered", grouped(entries as u64))
            })
        }
        AuditCommand::Export { file, target } => {
            let lines = joined(&target, Some(&*file).filter(|file| RealDisk.exists(file))).await?;
            let text: String = lines.iter().map(|line| format!("{line}\n")).collect();
            let written = RealDisk.publish(&file, text.as_bytes());
            written.context(ErrorKind::Other, format_args!("writing {}", file.display()))?;
            let entries = lines.len();
            print(format, &json!({ "file": file.display().to_string(), "entries": entries }), |_| {
                format!("{} holds {} entries", file.display(), grouped(entries as u64))
            })
        }
    }
}

pub(super) async fn read(connected: &Connected) -> Result<Vec<Act>> {
    let (_, entries) = journal::read(connected).await?;
    Ok(acts(check(&entries)?))
}

/// Joins an export, if there is one, with the cluster's journal.
async fn joined(target: &Target, export: Option<&Path>) -> Result<Vec<String>> {
    let mut exported = Vec::new();
    if let Some(file) = export {
        let text = world::text::read(&RealDisk, file);
        let text = text.context(ErrorKind::NotFound, format_args!("reading {}", file.display()))?;
        exported.extend(text.lines().map(str::to_owned));
    }
    join(exported, journal::read(&target.connect()?).await?)
}

/// Shows commands with what they changed or, if nothing, why.
pub(super) async fn show(connected: &Connected, found: &[Act], format: Format) -> Result<()> {
    let timezone = format.timezone(connected).await;
    print(format, &found, |found| {
        let rows = found.iter().map(|Act { number, at_ms, command, end, .. }| {
            let Command { by, from, call, request, reason, approved_by, .. } = command;
            let by = approved_by.as_ref().map_or_else(|| by.clone(), |second| format!("{by}, {second}"));
            let action = action(call, request);
            let outcome = match end.outcome {
                Outcome::Done => "done",
                Outcome::Failed => "failed",
                Outcome::Unknown => "unknown",
                Outcome::Asked => "asked for approval",
            };
            let changes = if end.changes.is_empty() { end.message.clone() } else { end.changes.join("\n") };
            let number = number.to_string();
            let time = format.time(*at_ms, &timezone);
            [&*number, &time, &by, from, &action, reason, outcome, &changes].map(str::to_owned)
        });
        table(&["entry", "time", "by", "from", "command", "reason", "outcome", "changes"], rows)
    })
}
