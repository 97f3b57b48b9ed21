//! Starts a command again: after it has lost a race against another, and with `--wait` after each approval.
//!
//! Invariant: a new start reads everything anew, so it acts as if its caller had typed it after the other command.

use admin::error::{ErrorKind, OpError, Reason, Result};
use admin::retry::CONTENDED_FOR_MAX;
use admin::security::approvals::awaited;
use clap::{Arg, ArgAction, ArgMatches, Command};
use shell::approval;
use shell::options::Target;
use world::poll::Poll;

const OPTION: &str = "wait";
/// The commands that can need an approval. `event delete` has a `--wait` of its own.
const COMMANDS: &[&str] = &[
    "event launch",
    "event amend",
    "event finish",
    "event archive",
    "deploy activate",
    "deploy amend",
    "deploy close",
    "resume",
    "slot move",
    "reconcile run",
    "refund run",
    "refund transferred",
    "refund take-back",
    "refund reverse",
    "refund confirm",
    "payout resume",
    "payout retry",
    "payout export",
    "payout import",
    "payout close",
    "payout lapse",
    "payout extend",
    "payout readdress",
    "payout reroute",
    "payout by-hand",
    "money catch-up",
    "money check",
    "queue purge",
    "key activate",
    "session keys add",
    "person add",
    "backup init",
];

/// The commands that do not start again after a lost race. A new start could lift a pause that came meanwhile, so
/// they reread by themselves. Services outlive their races.
const NOT_RESTARTED: &[&str] = &["resume", "payout resume", "serve", "treasury serve"];

/// Gives `--wait` to the commands that can need an approval.
pub(super) fn add_option(program: Command) -> Command {
    program.mut_subcommands(|command| add_below(command, ""))
}

fn add_below(command: Command, parent: &str) -> Command {
    let path = format!("{parent} {}", command.get_name());
    if !COMMANDS.contains(&path.trim_start()) {
        return command.mut_subcommands(|child| add_below(child, &path));
    }
    let help = "Wait for a second treasurer's approval, as on a terminal, instead of exiting with 7";
    command.arg(Arg::new(OPTION).long(OPTION).action(ArgAction::SetTrue).help(help))
}

/// Runs the command with these options until it needs no further approval, and loses no race.
pub(super) async fn run<F: Future<Output = Result<()>>>(
    mut matches: &ArgMatches,
    command: impl Fn() -> F,
) -> Result<()> {
    let mut path = Vec::new();
    while let Some((name, inner)) = matches.subcommand() {
        path.push(name);
        matches = inner;
    }
    let expects_version = matches!(matches.try_get_one::<u64>("expect_version"), Ok(Some(_)));
    let restarts = !expects_version && !NOT_RESTARTED.contains(&path.join(" ").as_str());
    if matches!(matches.try_get_one::<bool>(OPTION), Ok(Some(true))) {
        approval::always_wait();
    }
    let target = shell::options::Target::of(matches);
    loop {
        let refusal = match until_first(&command, restarts).await {
            Err(error) if awaited(&error).is_some() => error,
            outcome => return outcome,
        };
        if !approval::waits() {
            return Err(with_office(refusal, &target));
        }
        approval::wait_or_fail(&target.connect_as_configured()?, refusal).await?;
    }
}

/// Runs a command, and again while another one overtakes it.
async fn until_first<F: Future<Output = Result<()>>>(command: impl Fn() -> F, restarts: bool) -> Result<()> {
    // The time counts from the first loss, because a person may have read a preview for long.
    let mut races = None;
    loop {
        let outcome = command().await;
        let has_lost = outcome.as_ref().is_err_and(|error| {
            error.kind == ErrorKind::Conflict && error.reason() == Some(&Reason::Contended)
        });
        if !(has_lost
            && restarts
            && races.get_or_insert_with(|| Poll::within(CONTENDED_FOR_MAX)).again().await)
        {
            return outcome;
        }
        eprintln!("hongbao: another command was faster; reading again");
    }
}

/// Adds the office's address to a request for approval, if the cluster has one.
fn with_office(mut refusal: OpError, target: &Target) -> OpError {
    let urls = target.cluster().map(|cluster| cluster.office_urls()).unwrap_or_default();
    if let Some(url) = urls.first() {
        refusal.message.push_str(&format!("\nA treasurer can also approve it at {url}"));
    }
    refusal
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::ready;

    use super::*;

    #[test]
    fn every_command_that_waits_exists_and_names_its_cluster() {
        let program = crate::cli::command();
        for path in COMMANDS {
            let command =
                path.split(' ').fold(&program, |command, word| command.find_subcommand(word).expect(path));
            for id in [OPTION, "dir", "cluster"] {
                assert!(command.get_arguments().any(|arg| arg.get_id() == id), "{path} lacks {id}");
            }
        }
    }

    /// Returns how often a command starts whose first two starts lose a race.
    async fn starts_of(line: &str) -> u32 {
        let matches = crate::cli::command().try_get_matches_from(line.split(' ')).expect(line);
        let starts = Cell::new(0);
        let third_wins = || {
            starts.set(starts.get() + 1);
            ready(if starts.get() < 3 { Err(OpError::contended("lost")) } else { Ok(()) })
        };
        assert_eq!(run(&matches, third_wins).await.is_ok(), starts.get() == 3);
        starts.get()
    }

    #[tokio::test(start_paused = true)]
    async fn a_lost_race_starts_a_command_again_unless_it_resumes_or_expects_a_version() {
        for line in ["hongbao pause", "hongbao key revoke 1", "hongbao sponsor resume 7"] {
            assert_eq!(starts_of(line).await, 3, "{line}");
        }
        for line in ["hongbao resume", "hongbao payout resume", "hongbao pause --expect-version 4"] {
            assert_eq!(starts_of(line).await, 1, "{line}");
        }
    }
}
