//! The options by which a command about payouts names its builds.
//!
//! Invariant: an event or a build that is named and has no payouts is an error, never an empty choice.

use std::path::PathBuf;
use std::sync::Arc;

use admin::config::Cluster;
use admin::connection::Connected;
use admin::error::{ErrorKind, Result};
use admin::event::distribute::BuildDir;
use admin::money::payout::{self, BuildPayouts, PayoutsReport};
use clap::Args;
use payment::payout::mandate::Mandate;
use payment::payout::purse::Purse;
use payment::payout::settings::Settings;
use payment::trace::standing::Standing;
use shell::options::Target;
use world::UnixMs;
use world::disk::RealDisk;

pub(super) const NOT_BEGUN: &str = "no payouts have begun: `hongbao reconcile run --release` begins them";

#[derive(Debug, Args)]
pub(super) struct Choice {
    #[command(flatten)]
    target: Target,
    /// Only the builds of this event
    #[arg(long, value_name = "ID")]
    event: Option<String>,
    /// Only the build in this directory
    #[arg(long)]
    build: Option<PathBuf>,
}

impl Choice {
    /// Connects, and reads the payouts of the named builds, or of all.
    pub async fn read(&self) -> Result<(Connected, PayoutsReport)> {
        let connected = self.target.connect()?;
        let dir = self.build.as_ref().map(|dir| BuildDir::load(Arc::new(RealDisk), dir)).transpose()?;
        let build = dir.map(|dir| dir.manifest.build);
        let mut report = payout::report(&connected).await?;
        report.builds.retain(|payouts| {
            let terms = payouts.mandate.terms();
            build.is_none_or(|build| build == terms.build)
                && self.event.as_ref().is_none_or(|event| *event == terms.event)
        });
        let event = self.event.iter().map(|event| format!("event {event}"));
        let named: Vec<String> = event.chain(build.map(|build| format!("build {build}"))).collect();
        ErrorKind::NotFound.unless(named.is_empty() || !report.builds.is_empty(), || {
            format!("there are no payouts of {}: see `hongbao payout status`", named.join(" and "))
        })?;
        Ok((connected, report))
    }

    /// Does the same for a command that changes something. Builds whose payouts are over are left out, unless
    /// they are named. `NotFound` if none is left.
    pub async fn read_unfinished(&self) -> Result<(Connected, PayoutsReport)> {
        let (connected, mut report) = self.read().await?;
        ErrorKind::NotFound.unless(!report.builds.is_empty(), || NOT_BEGUN.to_owned())?;
        if self.event.is_none() && self.build.is_none() {
            report.builds.retain(|payouts| !payouts.is_over(report.now_ms));
        }
        ErrorKind::NotFound.unless(!report.builds.is_empty(), || {
            "the payouts of all builds are over: name one with --event or --build".to_owned()
        })?;
        Ok((connected, report))
    }
}

/// Returns words for a build: `event gala (build 5a…)`.
pub(super) fn title(payouts: &BuildPayouts) -> String {
    let terms = payouts.mandate.terms();
    format!("event {} (build {})", terms.event, terms.build)
}

/// The rules by which the purses of one build are judged.
pub(super) struct Rules {
    /// Without its pause, which would hide what else each purse waits for.
    pub mandate: Mandate,
    settings: Settings,
    pub now: UnixMs,
}

impl Rules {
    pub fn new(cluster: &Cluster, mandate: &Mandate, now: UnixMs) -> Rules {
        let settings = cluster.payout.clone().unwrap_or_else(|| Settings::new(mandate.terms().backend));
        Rules { mandate: Mandate { paused: None, ..mandate.clone() }, settings, now }
    }

    pub fn standing(&self, purse: &Purse) -> Standing {
        Standing::of(purse, &self.mandate, &self.settings, self.now)
    }
}
