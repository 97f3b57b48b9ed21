//! `hongbao doctor`: shows what would go wrong in an event, while there is still time to fix it.
//!
//! Not here: the checks (`admin::doctor`). `status` shows the current state of the nodes.

use admin::connection::Connected;
use admin::doctor::{self, Caller, Checks, Line, Verdict};
use admin::error::Result;
use clap::Args;
use serde_json::json;
use shell::hint;
use shell::options::Target;
use shell::output::{Format, columns, print};
use shell::place::OtherEvent;
use world::Clock;
use world::clock::SystemClock;
use world::text::printable;

#[derive(Debug, Args)]
pub(super) struct Doctor {
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    event: OtherEvent,
}

/// Runs `doctor`. Exits with 10 if a check fails, and with 0 if there are only warnings.
pub(super) async fn run(Doctor { target, event }: Doctor, format: Format) -> Result<()> {
    let connected = target.connect()?;
    let build = event.load(&connected).await?;
    let caller = caller(&target, &connected)?;
    let checks = doctor::examine(&connected, &caller, build.map(|build| build.roster)).await;
    print_skipped(&checks);
    let verdict = checks.verdict();
    let shown =
        json!({ "cluster": connected.cluster.name, "ready": verdict.is_ok(), "checks": checks.lines });
    print(format, &shown, |_| into_table(checks.lines))?;
    verdict
}

/// Describes this machine and this program for the checks.
pub(super) fn caller(target: &Target, connected: &Connected) -> Result<Caller> {
    Ok(Caller {
        file: target.cluster()?,
        program: node::health::program::current(),
        certificate_expires: connected
            .cluster
            .tls(shell::clerk::certificate(), false)?
            .map(|tls| tls.expires()),
        now: SystemClock::new().now(),
    })
}

/// Prints what the checks of a launch have found.
pub(super) fn print_complaints(checks: &Checks) {
    print_skipped(checks);
    for line @ Line { check, verdict, .. } in &checks.lines {
        let label = if *verdict == Verdict::Warn { "warning: " } else { "" };
        eprintln!("hongbao: {label}{check}: {}", printable(&line.detail));
    }
}

fn print_skipped(checks: &Checks) {
    for error in &checks.skipped {
        eprintln!("hongbao: {error}");
    }
}

/// Formats the checks as a table. People need the formats only where they differ.
pub(super) fn into_table(mut lines: Vec<Line>) -> String {
    for line in lines.iter_mut().filter(|line| line.check == "formats" && line.verdict == Verdict::Ok) {
        line.detail = "all write the same formats".to_owned();
    }
    for line in &mut lines {
        line.detail = hint::complete(&line.detail);
    }
    columns(&["check", "verdict", "detail"], &json!(lines))
}
