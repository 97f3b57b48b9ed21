//! `hongbao event amend`: plans an amendment beside the newest directory, and puts it in force.
//!
//! Invariant: a repeated command uses the directory that it planned before, so its approval still applies.

use std::path::PathBuf;

use admin::connection::Connected;
use admin::error::Result;
use clap::{ArgGroup, Args};
use plan::AmendOptions;
use serde_json::json;
use shell::output::{Format, print};
use shell::place::Place;
use shell::planner::{self, RequestedChanges};
use treasurer::amend;
use treasurer::balances::check_funding;
use treasurer::build::BuildDir;
use treasurer::lifecycle::Procedure;
use treasurer::lifecycle::amend::{next_directory, planned};
use treasurer::money::Money;
use world::disk::RealDisk;

use super::pages::PagesArgs;
use super::terminal::{Common, Terminal, approval_step};
use crate::cli::amend::{diff, warn};
use crate::cli::catch_up;
use crate::cli::event::show_event;

const UNCHANGED: &str = "The event already runs this plan.";

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("changes").args(["budget", "script", "scheme", "carry_over", "pages"]).multiple(true).required(true))]
pub(crate) struct AmendArgs {
    /// The whole event's budget or workbook, with the changes [default: the build's]
    #[arg(long)]
    budget: Option<PathBuf>,
    /// The whole event's script, with the changes [default: the workbook's timetable if the event was launched
    /// from one, or else the build's script]
    #[arg(long)]
    script: Option<PathBuf>,
    /// Scheme for the slots that have not begun [default: the build's]
    #[arg(long)]
    scheme: Option<String>,
    /// Also hand out what the slots that are over have left
    #[arg(long)]
    carry_over: bool,
    #[command(flatten)]
    place: Place,
    #[command(flatten)]
    pages: PagesArgs,
    #[command(flatten)]
    common: Common,
}

/// Runs `event amend`. Exits with 2 for wrong inputs, and 7 without an approval or if it is too late.
pub(super) async fn run(args: &AmendArgs, format: Format) -> Result<()> {
    let AmendArgs { place, common, .. } = args;
    let (connected, base) = place.open()?;
    let connected = common.why.give(connected);
    base.check_deployable()?;
    common.check(&base.manifest.event)?;
    catch_up::check_done(&connected, &base).await?;
    let options = args.options(&connected, &base).await?;
    let found = args.find_planned(&connected, &base, &options).await?;
    let warnings = args.input_warnings(&base)?;
    // Planning prints them otherwise. They may explain why an edit changes nothing.
    if found.is_some() && !warnings.is_empty() {
        eprintln!("{}", planner::warned(&warnings).trim_start());
    }
    let pages = args.pages.load(args.budget.as_deref(), &place.target, &connected).await?;
    let is_unchanged = found.as_ref().is_some_and(|found| found.digest == base.digest);
    let mut steps =
        Vec::from_iter(found.is_none().then(|| format!("plan the amendment in {}", options.out.display())));
    steps.push(args.pages.sending(args.budget.as_deref()));
    if !is_unchanged {
        steps.push("show what changes".to_owned());
        steps.extend(approval_step(&connected));
        steps.push("switch the slots that have not begun to the new plan".to_owned());
    }
    if common.dry_run {
        if !is_unchanged {
            let sketch = plan::sketch_amendment(&options).map_err(planner::built)?;
            check_funding(&connected, Some(&base), &sketch.after).await?;
        }
        let summary = if is_unchanged { None } else { Some(planner::try_amend(options)?) };
        let changes = summary.inspect(warn).map(|summary| summary.changes);
        let text =
            changes.as_ref().map_or(UNCHANGED.to_owned(), |it| diff::show(it, &base.manifest.timezone));
        let shown = json!({ "dry_run": true, "changes": changes, "steps": steps });
        return print(format, &shown, |_| format!("{text}\n{}", common.outline(&steps)));
    }
    eprintln!("{}", common.outline(&steps));

    let build = found.map_or_else(|| mint(&base, &options), Ok)?;
    planner::exit_on_interrupt();
    shell::hint::name_build(&build.path);
    let money = Money::connect(&connected, &build).await?;
    let frontend = &Terminal::new(&place.target, common, &connected).with_warnings(&warnings);
    let procedure = Procedure {
        connected: &connected,
        build: &build,
        money: &money,
        frontend,
        reason: common.why.text(),
    };
    let outcome = procedure.amend(&base, pages.as_ref()).await?;
    outcome.warnings.iter().for_each(|line| eprintln!("hongbao: {line}"));
    let mut shown = json!(outcome);
    shown["dry_run"] = json!(false);
    shown["directory"] = json!(build.path.to_string_lossy());
    let named = shell::hint::quoted(place.build.as_ref().unwrap_or(&base.path));
    let in_force = format!(
        "The amendment is in force. The backup store has {}; --build {named} leads to it.",
        build.path.display()
    );
    let result = if outcome.changed { in_force.as_str() } else { UNCHANGED };
    print(format, &shown, |_| format!("{}\n{result}", show_event(&outcome.report)))
}

fn mint(base: &BuildDir, options: &AmendOptions) -> Result<BuildDir> {
    eprintln!("==> planning the amendment");
    warn(&planner::amend(options)?);
    base.load_relative(&options.out)
}

impl AmendArgs {
    /// Returns the warnings that planning has.
    fn input_warnings(&self, base: &BuildDir) -> Result<Vec<plan::PlanError>> {
        let plan = plan::load_changed(&RealDisk, &base.path, self.budget.as_deref(), self.script.as_deref());
        Ok(plan.map_err(|error| planner::built(error.into()))?.warnings)
    }

    async fn options(&self, connected: &Connected, base: &BuildDir) -> Result<AmendOptions> {
        Ok(AmendOptions {
            build: base.path.clone(),
            budget: self.budget.clone(),
            script: self.script.clone(),
            scheme: self.scheme.clone(),
            out: next_directory(base),
            progress: amend::progress(connected, base, self.carry_over).await?,
            nodes_per_zone: None,
            jobs: 0,
            seed: None,
        })
    }

    /// Finds a directory that has these changes. That is `base` itself once they are in force.
    async fn find_planned(
        &self,
        connected: &Connected,
        base: &BuildDir,
        options: &AmendOptions,
    ) -> Result<Option<BuildDir>> {
        let requested = RequestedChanges {
            budget: self.budget.clone(),
            script: self.script.clone(),
            scheme: self.scheme.clone(),
            carry_over: self.carry_over,
        };
        let carries = !options.progress.unclaimed.is_empty();
        if !carries && requested.are_in(base, base) {
            return Ok(Some(base.clone()));
        }
        let is_requested = |found: &BuildDir| {
            let has_carried =
                found.manifest.amendment().is_some_and(|amendment| !amendment.carried.is_empty());
            has_carried == carries && requested.lead_to(base, found)
        };
        let (same, others): (Vec<BuildDir>, Vec<BuildDir>) =
            planned(base, &connected.event().await?)?.into_iter().partition(is_requested);
        for other in others {
            eprintln!("hongbao: ignoring {}, whose amendment is not in force", other.path.display());
        }
        Ok(same.into_iter().next())
    }
}
