//! What the commands share for `--dry-run`: its output, and the check of a file that would be written.
//!
//! Invariant: a dry run asks for no confirmation and no approval, and leaves no journal entry and no file.

use std::path::Path;

use admin::connection::Connected;
use admin::error::{ErrorKind, OpError, Result};
use serde::Serialize;
use serde_json::json;
use shell::output::{Format, print};

/// The last line of a dry run's output.
pub(super) const DRY_RUN: &str = "dry run: nothing was changed";

/// A command's outcome, with the field by which programs tell a dry run.
#[derive(Serialize)]
pub(super) struct Marked<T> {
    pub dry_run: bool,
    #[serde(flatten)]
    pub outcome: T,
}

/// Prints what a command would do: `outcome`, which must be an object, for programs, and `text` for people.
pub(super) fn report(format: Format, outcome: impl Serialize, text: &str) -> Result<()> {
    print(format, &Marked { dry_run: true, outcome }, |_| format!("{}\n{DRY_RUN}", text.trim_end()))
}

/// Prints that a command would write `what` to a file. Fails as [`check_file`] does.
pub(super) fn report_file(format: Format, file: &Path, what: &str) -> Result<()> {
    check_file(file)?;
    let replaces = file.exists();
    let name = file.display().to_string();
    let ending = if replaces { ", and replace the file that is there" } else { "" };
    let text = format!("would write {what} to {name}{ending}");
    report(format, json!({ "file": name, "replaces": replaces }), &text)
}

/// Checks that a file's folder exists, and that no folder has the file's name.
pub(super) fn check_file(file: &Path) -> Result<()> {
    if file.is_dir() {
        let message = format!("{} is a folder: name a file", file.display());
        return Err(OpError::new(ErrorKind::Invalid, message));
    }
    let folder = file.parent().filter(|folder| !folder.as_os_str().is_empty());
    if let Some(missing) = folder.filter(|folder| !folder.is_dir()) {
        let message = format!("cannot write {}: create the folder {}", file.display(), missing.display());
        return Err(OpError::new(ErrorKind::NotFound, message));
    }
    Ok(())
}

/// Returns a further line for a command that needs two treasurers, if the cluster has that rule.
pub(super) fn approval_line(connected: &Connected) -> &'static str {
    if connected.cluster.treasurers > 1 { "\nthis needs a second treasurer's approval" } else { "" }
}

#[cfg(test)]
mod tests {
    use clap::Command;

    /// The commands without `--dry-run`, by the reason. A noun stands for all of its verbs.
    const EXEMPT: [(&str, &str); 3] = [
        (
            "it only reads or checks",
            "approvals, audit search, audit tail, audit verify, backup list, backup rehearse, completions, \
             deploy status, degrade get, doctor, \
             event list, event show, event verify, key list, kv get, kv log inspect, kv member list, \
             kv snapshot status, kv watch, node list, packet trace, payout show, \
             payout status, payout verify, person list, plan check, plan diff, plan show, plan verify, queue peek, \
             queue stats, refund balances, refund show, report verify, resource status, resource verify, rules history, \
             rules show, \
             session check, session keys list, slot list, sponsor list, status, switch list, tls show, token issue, \
             user show, zone list",
        ),
        ("it only creates new files, and refuses to overwrite any", "person token, plan build, plan init"),
        (
            "it is a server, a benchmark, a simulation or a dev cluster",
            "bench, cluster agent, console, demo, dev, drill, plan capacity, serve, treasury",
        ),
    ];

    /// Returns the words of every command that has no `--dry-run`.
    fn without_dry_run(command: &Command, path: &str) -> Vec<String> {
        if !command.has_subcommands() {
            let has_option = command.get_arguments().any(|arg| arg.get_long() == Some("dry-run"));
            return if has_option { Vec::new() } else { vec![path.trim_start().to_owned()] };
        }
        let below = |child| without_dry_run(child, &format!("{path} {}", Command::get_name(child)));
        command.get_subcommands().flat_map(below).collect()
    }

    fn exemptions() -> impl Iterator<Item = &'static str> {
        EXEMPT.iter().flat_map(|(_, commands)| commands.split(", "))
    }

    fn covers(exemption: &str, command: &str) -> bool {
        command == exemption || command.starts_with(&format!("{exemption} "))
    }

    #[test]
    fn every_command_has_a_dry_run_or_a_reason_to_have_none() {
        let mut lacking = without_dry_run(&crate::cli::command(), "");
        lacking.retain(|command| !exemptions().any(|exemption| covers(exemption, command)));
        assert!(lacking.is_empty(), "give these commands --dry-run, or list them in EXEMPT: {lacking:?}");
    }

    #[test]
    fn every_exemption_is_needed() {
        let lacking = without_dry_run(&crate::cli::command(), "");
        for exemption in exemptions() {
            assert!(
                lacking.iter().any(|command| covers(exemption, command)),
                "remove {exemption:?} from EXEMPT"
            );
        }
    }
}
