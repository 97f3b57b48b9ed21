//! `hongbao payout pause` and `hongbao payout resume`: stop all payments of some builds, and let them go on.
//!
//! Invariant: a failure for one build keeps no other from being paused, or from being put up for approval.

use admin::error::{OpError, Result};
use admin::money::payout::{self, BuildPayouts, PayoutStep, unpaid};
use clap::Args;
use serde_json::json;
use shell::output::{Format, confirm, print};
use ticket::money::yuan;
use world::text::printable;

use super::choice::{Choice, title};

#[derive(Debug, Args)]
pub struct Switch {
    #[command(flatten)]
    choice: Choice,
    /// Reason to record in the journal, and to show in `payout status`
    #[arg(long, default_value = "", hide_default_value = true)]
    reason: String,
    /// Show what would change, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Wanted {
    Paused,
    Running,
}

impl Wanted {
    fn step(self) -> PayoutStep {
        match self {
            Wanted::Paused => PayoutStep::Pause,
            Wanted::Running => PayoutStep::Resume,
        }
    }

    fn state(self) -> &'static str {
        match self {
            Wanted::Paused => "paused",
            Wanted::Running => "running",
        }
    }

    fn changes(self, payouts: &BuildPayouts) -> bool {
        payouts.mandate.paused.is_some() != (self == Wanted::Paused)
    }

    /// Says what the command does, or would do, to a build.
    fn sentence(self, payouts: &BuildPayouts, is_done: bool) -> String {
        let verb = match (self.changes(payouts), is_done) {
            (false, _) => "are already",
            (true, true) => "are now",
            (true, false) => "would be",
        };
        let left = yuan(unpaid(&payouts.sums).get());
        printable(&format!("payouts of {} {verb} {}; {left} yuan are unpaid", title(payouts), self.state()))
    }
}

pub(super) async fn run(switch: Switch, wanted: Wanted, format: Format) -> Result<()> {
    let Switch { choice, reason, dry_run, yes } = switch;
    let (connected, report) = choice.read_unfinished().await?;
    let sentences = |is_done| {
        let sentences = report.builds.iter().map(|payouts| wanted.sentence(payouts, is_done));
        sentences.collect::<Vec<_>>().join("\n")
    };
    if !dry_run && !yes {
        eprintln!("{}", sentences(false));
        confirm("cluster's name", &connected.cluster.name)?;
    }
    let mut failures: Vec<OpError> = Vec::new();
    for payouts in report.builds.iter().filter(|_| !dry_run) {
        let build = payouts.mandate.terms().build;
        failures.extend(payout::request(&connected, build, wanted.step(), &reason).await.err());
    }
    // An unknown outcome decides the exit code.
    failures.sort_by_key(|failure| !failure.is_transient());
    if let Some(first) = failures.first() {
        let messages: Vec<&str> = failures.iter().map(|failure| &*failure.message).collect();
        let failure = OpError::new(first.kind, messages.join("\n"));
        return Err(failure.if_unknown("check `hongbao payout status`, or repeat the command, which is safe"));
    }
    let build = |payouts: &BuildPayouts| {
        let terms = payouts.mandate.terms();
        let changed = wanted.changes(payouts) && !dry_run;
        json!({ "event": terms.event, "build": terms.build, "state": wanted.state(), "changed": changed })
    };
    let builds: Vec<_> = report.builds.iter().map(build).collect();
    print(format, &json!({ "dry_run": dry_run, "builds": builds }), |_| sentences(!dry_run))
}
