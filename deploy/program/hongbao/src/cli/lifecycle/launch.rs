//! `hongbao event launch`: checks and builds the plan, and runs the launch.
//!
//! Not here: the rules of a launch, such as the use of an existing directory (`treasurer::lifecycle::launch`).

use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use admin::advice::Next;
use admin::api::Accept;
use admin::config::Cluster;
use admin::connection::Connected;
use admin::error::{Context, ErrorKind, OpError, Result};
use clap::Args;
use plan::{BuildOptions, Placement, Plan};
use serde_json::{Value, json};
use shell::hint::quoted;
use shell::options::{Target, announce};
use shell::output::{Format, print};
use shell::planner::{self, RequestedChanges};
use treasurer::balances::check_funding;
use treasurer::build::BuildDir;
use treasurer::lifecycle::Procedure;
use treasurer::lifecycle::launch::{
    Found, LaunchInputs, LaunchOptions, Refusal, Timing, check_id_is_new, check_may_follow, check_timetable,
    check_vacant, hold_warnings, judge_existing, load_existing, nodes_per_zone,
};
use treasurer::money::Money;
use treasurer::release::FollowRequest;
use world::disk::RealDisk;
use world::text::printable;

use super::next::finish_command;
use super::pages::PagesArgs;
use super::terminal::{Common, Terminal, approval_step};
use crate::cli::backup::stand_in_for_treasury;
use crate::cli::deploy::{Times, guards};
use crate::cli::event::show_event;
use crate::cli::money::follow::{self, progress_line};
use crate::cli::plan::{Inputs, describe_checked, warn_if_incomplete};
use crate::cli::{catch_up, doctor};

#[derive(Debug, Args)]
pub(crate) struct LaunchArgs {
    #[command(flatten)]
    inputs: Inputs,
    /// Name of a scheme in the script [default: the only one]
    #[arg(long)]
    scheme: Option<String>,
    /// Build directory to create. It holds the event's keys: keep it secret
    #[arg(long, value_name = "DIR")]
    build: PathBuf,
    /// Have the treasury pay the winners as they open their packets, and show its progress. Otherwise they are paid
    /// at the finish
    #[arg(long)]
    follow: bool,
    /// With --follow: time between an open and its payment, such as 30m, in which a user can be held.
    /// Later releases keep to it, and with two treasurers only both can shorten it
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

/// The files and the scheme that the command names.
struct NamedInputs<'a> {
    files: &'a Inputs,
    scheme: &'a str,
}

impl LaunchInputs for NamedInputs<'_> {
    fn scheme(&self) -> &str {
        self.scheme
    }

    fn are_in(&self, build: &BuildDir) -> bool {
        let budget = Some(self.files.budget.clone());
        let script = Some(self.files.script());
        RequestedChanges { budget, script, scheme: None, carry_over: false }.are_in(build, build)
    }

    fn file_inside(&self, dir: &Path) -> Option<PathBuf> {
        let resolved = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
        let files = [self.files.budget.clone(), self.files.script()];
        files.into_iter().find(|file| resolved(file).starts_with(resolved(dir)))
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
    connected.store()?;
    if args.follow {
        check_may_follow(&connected.cluster)?;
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
    let follows = args.follow || (!has_begun && args.ask_to_follow(&connected.cluster)?);
    let steps = args.steps(&connected, &found, follows);
    if common.dry_run {
        if !has_begun {
            let sketch = plan::sketch(plan.clone(), &scheme).map_err(planner::built)?;
            check_funding(&connected, None, &sketch.manifest).await?;
        }
        let shown = json!({ "dry_run": true, "plan": summary, "scheme": scheme, "steps": steps });
        print(format, &shown, |_| common.outline(&steps))?;
        return if has_begun { Ok(()) } else { check_health(target, &connected).await };
    }
    eprintln!("{}", common.outline(&steps));

    let build = args.reuse_or_mint(found, scheme, &connected.cluster)?.attach(&connected);
    let exit_on_interrupt = planner::exit_on_interrupt();
    if has_begun {
        catch_up::check_done(&connected, &build).await?;
    }
    let money = Money::connect(&connected, &build).await?;
    let frontend = &Terminal::new(target, common, &connected).with_warnings(&plan.warnings);
    let procedure = Procedure {
        connected: &connected,
        build: &build,
        money: &money,
        frontend,
        reason: common.why.text(),
    };
    let accept = args.accept.iter().copied().collect();
    let delay = args.delay.unwrap_or_default();
    let options = LaunchOptions { timing: args.times.timing(), accept, pages, follows, delay };
    let outcome = procedure.launch(&options).await?;

    let next = finish_command(&args.build, &summary.event) + &target.options();
    let mut shown = json!(outcome);
    shown["dry_run"] = json!(false);
    shown["directory"] = json!(build.path.to_string_lossy());
    shown["next_command"] = json!(next);
    let finish = Next::finish(outcome.report.active()?);
    shown["next"] = json!(shell::hint::advise(finish, Some(&args.build)));
    let safety = Box::pin(secure(&connected, &build, follows)).await;
    let launched = format!("{}\n{safety}\nAfter the last slot: {next}", show_event(&outcome.report));
    // Nobody watches a launch that the treasury runs.
    if !follows || shell::clerk::is_treasurys() {
        return print(format, &shown, |_| launched);
    }
    eprintln!("{launched}");
    exit_on_interrupt.abort();
    Box::pin(show_following(&connected, &build, args, shown, format)).await
}

/// Makes sure that the backup store gets the launched event, and says when its winners are paid.
async fn secure(connected: &Connected, build: &BuildDir, follows: bool) -> String {
    let waits = !follows && connected.cluster.payout.is_some();
    let winners = if waits {
        " Winners are paid at the finish; to pay them at once, repeat this with --follow."
    } else {
        ""
    };
    let dir = build.path.display();
    if stand_in_for_treasury(connected, build).await {
        return format!("The backup store has {dir}, and the treasury saves the event there.{winners}");
    }
    format!("The backup store has {dir}, but no treasury runs: start `hongbao treasury serve`.{winners}")
}

/// Runs the launch's checks of the cluster for a dry run, which has no build.
async fn check_health(target: &Target, connected: &Connected) -> Result<()> {
    let caller = doctor::caller(target, connected)?;
    let checks = admin::doctor::examine_for_launch(connected, &caller, None).await;
    doctor::print_complaints(&checks);
    checks.verdict()?;
    let kv = admin::clients::kv(&connected.cluster, &connected.net, connected.near().await);
    // Not every role may read the books.
    for warning in hold_warnings(&kv).await.unwrap_or_default() {
        eprintln!("hongbao: warning: {}", printable(&warning));
    }
    Ok(())
}

/// Shows the treasury's progress until the event is over, and then prints the result of the whole command.
async fn show_following(
    connected: &Connected,
    build: &BuildDir,
    args: &LaunchArgs,
    mut shown: Value,
    format: Format,
) -> Result<()> {
    let request = FollowRequest::read(&build.records)?
        .context(ErrorKind::Conflict, "another launch has taken --follow back")?;
    let end = follow::attend(connected, build, request).await?;
    shown["ending"] = json!(end.ending);
    shown["progress"] = json!(end.progress);
    print(format, &shown, |_| format!("The follower has ended: {}.", progress_line(&end.progress)))?;
    follow::verdict(&end).map_err(|error| {
        let message = format!(
            "{}\nThe event goes on. Those options belong to `{}`.",
            error.message,
            args.follow_command()
        );
        error.with_message(message)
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

impl LaunchArgs {
    /// Finds out what an earlier run has built.
    async fn find_build(&self, connected: &Connected, scheme: &str) -> Result<Found> {
        let existing = load_existing(connected, Arc::new(RealDisk), &self.build).await?;
        let existing = existing.map(|build| announce(&self.build, build));
        let inputs = NamedInputs { files: &self.inputs, scheme };
        let found = judge_existing(connected, &self.build, existing, &inputs).await;
        let found = found.map_err(|error| self.with_advice(error))?;
        if let Found::Built { build, are_inputs_outdated: true, .. } = &found {
            eprintln!(
                "hongbao: warning: these inputs were amended since; the event runs {}",
                build.path.display()
            );
        }
        Ok(found)
    }

    /// Adds how to go on, if the error says that the directory was launched from other inputs.
    fn with_advice(&self, error: OpError) -> OpError {
        if error.find_cause::<Refusal>() != Some(&Refusal::Launched) {
            return error;
        }
        let dir = quoted(&self.build);
        let budget = quoted(&self.inputs.budget);
        let script = self
            .inputs
            .script
            .as_ref()
            .map(|script| format!(" --script {}", quoted(script)))
            .unwrap_or_default();
        let mut lines = vec![
            error.message.clone(),
            format!(
                "To change its event, run `hongbao event amend --budget {budget}{script} --build {dir}`."
            ),
        ];
        lines.extend(
            self.follow.then(|| format!("To pay its winners as it is, run `{}`.", self.follow_command())),
        );
        error.with_message(lines.join("\n"))
    }

    /// Asks a person at a terminal whether the winners are to be paid at once. A script has decided by its options.
    fn ask_to_follow(&self, cluster: &Cluster) -> Result<bool> {
        let Common { dry_run, consent, .. } = &self.common;
        if cluster.payout.is_none() || *dry_run || consent.yes || !io::stdin().is_terminal() {
            return Ok(false);
        }
        loop {
            eprint!(
                "Pay the winners `now`, as they open their packets, or at the `finish`, after a review? "
            );
            let mut answer = String::new();
            let count =
                io::stdin().read_line(&mut answer).context(ErrorKind::Invalid, "reading the answer")?;
            match answer.trim() {
                "now" => return Ok(true),
                "finish" => return Ok(false),
                _ if count == 0 => {
                    return Err(OpError::new(ErrorKind::Invalid, "no answer was given; nothing was changed"));
                }
                _ => {}
            }
        }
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
        if matches!(self.times.timing(), Timing::AsPlanned) {
            let slots: Vec<_> =
                plan.script.slots.iter().map(|slot| (slot.id.as_str(), slot.end_ms)).collect();
            check_timetable(&slots, report.now_ms, &self.accept)?;
        }
        check_id_is_new(connected, &plan.script.event.id).await
    }

    fn steps(&self, connected: &Connected, found: &Found, follows: bool) -> Vec<String> {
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
            if let Timing::Rehearsal { start_in, slot, .. } = self.times.timing() {
                steps.push(format!(
                    "ignore the plan's times: the first slot starts {} s later, and each lasts {} s",
                    start_in.as_secs(),
                    slot.as_secs()
                ));
            }
        }
        if follows {
            steps.push("have the treasury pay the winners as they open their packets".to_owned());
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
