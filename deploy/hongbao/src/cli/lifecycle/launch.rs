//! `hongbao event launch`: checks and builds the plan, and runs the launch.
//!
//! Invariant: an existing directory is used only if it was built from the same inputs, and is never deleted.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use admin::api::Accept;
use admin::config::Cluster;
use admin::connection::Connected;
use admin::error::{Context, ErrorKind, OpError, Result};
use admin::event::distribute::BuildDir;
use admin::lifecycle::Procedure;
use admin::lifecycle::launch::{LaunchOptions, Timing, check_id_is_new, check_vacant, place_aside};
use admin::money::Money;
use admin::money::release::{Followed, Progress};
use clap::Args;
use plan::{BuildOptions, Placement, Plan};
use serde_json::{Value, json};
use shell::hint::quoted;
use shell::options::{Target, newest};
use shell::output::{Format, print};
use shell::planner::{self, RequestedChanges};
use shell::progress::Meter;
use world::disk::RealDisk;
use world::subject::NodeRole;
use world::text::printable;

use super::next::finish_command;
use super::pages::PagesArgs;
use super::terminal::{Common, Terminal, approval_step};
use crate::cli::deploy::{Times, guards};
use crate::cli::event::show_event;
use crate::cli::money::follow::progress_line;
use crate::cli::plan::{Inputs, describe_checked, warn_if_incomplete};
use crate::cli::{catch_up, doctor};

#[derive(Debug, Args)]
pub(crate) struct LaunchArgs {
    #[command(flatten)]
    inputs: Inputs,
    /// Name of a scheme in the script [default: the only one]
    #[arg(long)]
    scheme: Option<String>,
    /// Build directory to create. It holds the event's keys: keep it secret, and back it up
    #[arg(long, value_name = "DIR")]
    build: PathBuf,
    /// Keep running, and pay the winners as they open their packets
    #[arg(long)]
    follow: bool,
    /// With --follow: time between an open and its payment, such as 30m, in which a user can be held.
    /// Later releases keep to it
    #[arg(long, value_name = "TIME", requires = "follow", value_parser = crate::cli::money::time::delay)]
    delay: Option<Duration>,
    #[command(flatten)]
    pages: PagesArgs,
    #[command(flatten)]
    times: Times,
    /// Skip this safety check; may be repeated
    #[arg(long, value_name = "GUARD", value_parser = guards())]
    accept: Vec<Accept>,
    #[command(flatten)]
    common: Common,
    #[command(flatten)]
    target: Target,
}

/// The content of the directory that `--build` names.
enum Found {
    Nothing,
    /// A build of other inputs that was not activated, and the name that it is to get.
    Abandoned {
        aside: PathBuf,
    },
    /// A build of these inputs.
    Built {
        build: Box<BuildDir>,
        has_begun: bool,
    },
}

impl Found {
    fn has_begun(&self) -> bool {
        matches!(self, Found::Built { has_begun: true, .. })
    }
}

/// Runs `event launch`. Exits with 2 for a wrong budget, 4 if another event runs or has this id or directory,
/// 7 without an approval, and 10 if `doctor` fails.
pub(super) async fn run(args: &LaunchArgs, format: Format) -> Result<()> {
    let LaunchArgs { inputs, common, target, .. } = args;
    let plan = inputs.load()?;
    let summary = plan.summary();
    let scheme = choose_scheme(args.scheme.as_deref(), &plan)?;
    common.check(&summary.event)?;
    let connected = common.why.give(target.connect()?);
    if args.follow && connected.cluster.payout.is_none() {
        let message =
            "this cluster pays nobody, because cluster.toml has no table [payout]: leave --follow out";
        return Err(OpError::new(ErrorKind::Invalid, message));
    }
    eprintln!("{}", describe_checked(&plan, connected.cluster.payout.as_slice()));
    let found = args.find_build(&connected, &scheme).await?;
    let has_begun = found.has_begun();
    if !has_begun {
        args.check_new(&connected, &plan).await?;
        let terms = plan.script.campaign.as_ref().map(|campaign| campaign.terms.clone());
        warn_if_incomplete(&terms.unwrap_or_default());
    }
    let pages = args.pages.load(Some(&inputs.budget), target, &connected).await?;
    let steps = args.steps(&connected, &found);
    if common.dry_run {
        let shown = json!({ "dry_run": true, "plan": summary, "scheme": scheme, "steps": steps });
        print(format, &shown, |_| common.outline(&steps))?;
        return if has_begun { Ok(()) } else { check_health(target, &connected).await };
    }
    eprintln!("{}", common.outline(&steps));

    let build = args.reuse_or_mint(found, scheme, &connected.cluster)?;
    planner::exit_on_interrupt();
    if has_begun {
        catch_up::if_behind(&connected, &build).await?;
    }
    let money = Money::connect(&connected, &build).await?;
    let attendant = &Terminal::new(target, common, &connected);
    let procedure = Procedure {
        connected: &connected,
        build: &build,
        money: &money,
        attendant,
        reason: common.why.text(),
    };
    let accept = args.accept.iter().copied().collect();
    let delay = args.delay.unwrap_or_default();
    let options = LaunchOptions { timing: args.times.timing(), accept, pages, follows: args.follow, delay };
    let outcome = procedure.launch(&options).await?;

    let next = finish_command(&args.build, &summary.event) + &target.options();
    let mut shown = json!(outcome);
    shown["dry_run"] = json!(false);
    shown["directory"] = json!(build.path.to_string_lossy());
    shown["next_command"] = json!(next);
    let launched = format!(
        "{}\nBack up {} now: nobody can be paid or refunded without it.\nAfter the last slot: {next}",
        show_event(&outcome.report),
        build.path.display()
    );
    if !args.follow {
        return print(format, &shown, |_| launched);
    }
    eprintln!("{launched}");
    follow(procedure, args, shown, format).await
}

/// Runs the launch's checks of the cluster for a dry run, which has no build.
async fn check_health(target: &Target, connected: &Connected) -> Result<()> {
    let caller = doctor::caller(target, connected)?;
    let checks = admin::doctor::examine_for_launch(connected, &caller, None).await;
    doctor::print_complaints(&checks);
    checks.verdict()
}

/// Pays the winners until the event is over, and then prints the result of the whole command.
async fn follow(procedure: Procedure<'_>, args: &LaunchArgs, mut shown: Value, format: Format) -> Result<()> {
    let meter = Meter::lines();
    let mut tell = |progress: &Progress| meter.show(|| progress_line(progress));
    let followed = procedure.follow(args.delay, &mut tell).await?;
    let progress = followed.as_ref().map(|followed| followed.progress).unwrap_or_default();
    shown["ending"] = json!(followed.as_ref().map(|followed| followed.ending.name()));
    shown["progress"] = json!(progress);
    print(format, &shown, |_| format!("The follower has ended: {}.", progress_line(&progress)))?;
    followed.as_ref().map_or(Ok(()), Followed::verdict).map_err(|error| {
        let command = args.follow_command();
        OpError::new(
            error.kind,
            format!("{}\nThe event goes on. Those options belong to `{command}`.", printable(&error.message)),
        )
    })
}

fn choose_scheme(named: Option<&str>, plan: &Plan) -> Result<String> {
    let Some(named) = named else { return planner::only_scheme(plan) };
    if plan.scheme(named).is_none() {
        let message =
            format!("the plan has no scheme {named:?}; it has {}", plan.summary().schemes.join(", "));
        return Err(OpError::new(ErrorKind::Invalid, message));
    }
    Ok(named.to_owned())
}

/// Counts the access nodes that every zone has, from number 1 on. Any others share those nodes' files.
fn nodes_per_zone(cluster: &Cluster) -> u8 {
    let zones: BTreeSet<_> = cluster.nodes.iter().map(|node| node.id.zone()).collect();
    let issuers = cluster.nodes.iter().filter(|node| node.plays(NodeRole::Access));
    let is_in_every_zone =
        |number: &u8| issuers.clone().filter(|node| node.id.number() == *number).count() == zones.len();
    (1..=u8::MAX).take_while(is_in_every_zone).last().unwrap_or(1)
}

impl LaunchArgs {
    /// Finds out what an earlier run has built.
    async fn find_build(&self, connected: &Connected, scheme: &str) -> Result<Found> {
        if !self.build.join("manifest.json").exists() {
            let is_empty = self.build.read_dir().is_ok_and(|mut entries| entries.next().is_none());
            if self.build.exists() && !is_empty {
                let message = format!(
                    "{} exists, and holds no build: name a new directory with --build",
                    self.build.display()
                );
                return Err(OpError::new(ErrorKind::Conflict, message));
            }
            return Ok(Found::Nothing);
        }
        let build = newest(connected, &self.build)?;
        let has_begun = admin::event::of_build(connected, build.manifest.build).await?.0.is_some();
        let budget = Some(self.inputs.budget.clone());
        // An amendment may have switched the scheme since this command first ran.
        let scheme = build.manifest.amendment().is_none().then(|| scheme.to_owned());
        let inputs =
            RequestedChanges { budget, script: Some(self.inputs.script()), scheme, carry_over: false };
        if inputs.are_in(&build, &build) {
            return Ok(Found::Built { build: Box::new(build), has_begun });
        }
        if !has_begun {
            self.check_inputs_outside()?;
            return Ok(Found::Abandoned { aside: place_aside(&build)? });
        }
        let was_amended =
            |edition: &&BuildDir| build.manifest.amendments.iter().any(|it| it.base == edition.digest);
        if build.editions()?.iter().filter(was_amended).any(|edition| inputs.are_in(edition, edition)) {
            eprintln!(
                "hongbao: warning: these inputs were amended since; the event runs {}",
                build.path.display()
            );
            return Ok(Found::Built { build: Box::new(build), has_begun });
        }
        Err(OpError::new(ErrorKind::Conflict, self.other_inputs()))
    }

    /// Refuses inputs that would move away with the build directory.
    fn check_inputs_outside(&self) -> Result<()> {
        let resolved = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
        for input in [self.inputs.budget.clone(), self.inputs.script()] {
            if resolved(&input).starts_with(resolved(&self.build)) {
                let message =
                    format!("{} lies in the build directory: edit a copy outside it", input.display());
                return Err(OpError::new(ErrorKind::Invalid, message));
            }
        }
        Ok(())
    }

    /// Says how to go on if the directory was launched from other inputs.
    fn other_inputs(&self) -> String {
        let dir = quoted(&self.build);
        let budget = quoted(&self.inputs.budget);
        let script = self
            .inputs
            .script
            .as_ref()
            .map(|script| format!(" --script {}", quoted(script)))
            .unwrap_or_default();
        let mut lines = vec![
            format!(
                "{dir} was launched from other inputs: for a new event, name a new directory with --build"
            ),
            format!(
                "To change its event, run `hongbao event amend --budget {budget}{script} --build {dir}`."
            ),
        ];
        lines.extend(
            self.follow.then(|| format!("To pay its winners as it is, run `{}`.", self.follow_command())),
        );
        lines.join("\n")
    }

    /// Returns the single command that pays as `--follow` does.
    fn follow_command(&self) -> String {
        let delay = self.delay.map(|delay| format!(" --delay {}s", delay.as_secs())).unwrap_or_default();
        format!("hongbao reconcile run --follow{delay} --build {}", quoted(&self.build))
    }

    /// Makes the checks that need no build, so that a refusal leaves no directory behind.
    async fn check_new(&self, connected: &Connected, plan: &Plan) -> Result<()> {
        let report = connected.event().await?;
        check_vacant(&report)?;
        let over = plan.script.slots.iter().filter(|slot| slot.end_ms <= report.now_ms);
        let over: Vec<&str> = over.map(|slot| slot.id.as_str()).collect();
        let is_planned = matches!(self.times.timing(), Timing::AsPlanned);
        if is_planned && !over.is_empty() && !self.accept.contains(&Accept::PastSlots) {
            let message = format!(
                "these slots are already over: {}; correct the timetable, or rehearse with --start-in 60",
                over.join(", ")
            );
            return Err(OpError::new(ErrorKind::Refused, message));
        }
        check_id_is_new(connected, &plan.script.event.id).await
    }

    fn steps(&self, connected: &Connected, found: &Found) -> Vec<String> {
        let mut steps = Vec::new();
        if let Found::Abandoned { aside } = found {
            let dir = self.build.display();
            steps.push(format!(
                "move {dir}, which has other inputs and was not activated, to {}",
                aside.display()
            ));
        }
        if !matches!(found, Found::Built { .. }) {
            steps.push(format!("build the packets in {}", self.build.display()));
        }
        steps.push(self.pages.sending(Some(&self.inputs.budget)));
        if !found.has_begun() {
            steps.push("check the cluster, and show the plan".to_owned());
            steps.extend(approval_step(connected));
            steps.push("book the sponsors' money, and activate the event".to_owned());
        }
        if self.follow {
            steps.push("keep running, and pay the winners".to_owned());
        }
        steps
    }

    fn reuse_or_mint(&self, found: Found, scheme: String, cluster: &Cluster) -> Result<BuildDir> {
        match found {
            Found::Built { build, .. } => return Ok(*build),
            Found::Abandoned { aside } => {
                let doing = format!("moving {} to {}", self.build.display(), aside.display());
                std::fs::rename(&self.build, &aside).context(ErrorKind::Other, doing)?;
            }
            Found::Nothing => {}
        }
        eprintln!("==> building the packets");
        // Only an empty directory can be removed like this. The planner reports whatever else is in its way.
        let _ = std::fs::remove_dir(&self.build);
        planner::build(&BuildOptions {
            budget: self.inputs.budget.clone(),
            script: self.inputs.script(),
            scheme,
            out: self.build.clone(),
            placement: Placement { nodes_per_zone: nodes_per_zone(cluster), ..Placement::default() },
            jobs: 0,
            seed: None,
        })?;
        BuildDir::load(Arc::new(RealDisk), &self.build)
    }
}
