//! `hongbao-sim shrink`: reduces a failing seed's faults and commands to a minimal set that still fails.
//!
//! Invariant: the reduced schedule has been run, and it broke an invariant that the original seed broke.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use admin::error::{Context, ErrorKind, OpError};
use clap::Args;
use shell::output::print_text;
use sim::run::{Deviations, Summary, played, week_steps};
use sim::steps::{self, Step};
use sim::{Schedule, shrink};
use world::disk::{Disk, RealDisk};

use super::{children, options};

#[derive(Args)]
pub struct ShrinkArgs {
    /// Seed that breaks an invariant
    #[arg(long)]
    seed: u64,
    /// Maximum number of runs
    #[arg(long, default_value_t = 200)]
    runs: u32,
    /// Write the reduced schedule to this file (JSON), or a week's steps as --steps takes them
    #[arg(long)]
    out: PathBuf,
    #[command(flatten)]
    what: Deviations,
}

/// Runs smaller schedules until nothing more can be removed.
pub fn run(args: &ShrinkArgs) -> Result<(), OpError> {
    if args.what.drill.is_some() {
        return Err(OpError::new(
            ErrorKind::Invalid,
            "a drill cannot be shrunk: remove faults from its file by hand",
        ));
    }
    if let Some(steps) = week_steps(args.seed, &args.what)? {
        return shrink_week(args, steps);
    }
    let (scene, schedule) = played(args.seed, &options(&args.what)?)?;
    let whole = broken(&children::run(args.seed, &args.what, None)?);
    if whole.is_empty() {
        return Err(OpError::new(ErrorKind::Refused, format!("seed {} breaks no invariant", args.seed)));
    }
    let what = Deviations { schedule: Some(args.out.clone()), ..args.what.clone() };
    let mut fails = |candidate: &Schedule| {
        let ran = write(&args.out, candidate).and_then(|()| children::run(args.seed, &what, None));
        ran.is_ok_and(|summary| !broken(&summary).is_disjoint(&whole))
    };
    let shrunk = shrink(&schedule, &scene, args.runs, &mut fails);
    write(&args.out, &shrunk.schedule)?;
    print_text(&format!(
        "{} of {} faults and {} of {} commands are left after {} runs{}: replay them with --schedule {}",
        shrunk.schedule.faults.len(),
        schedule.faults.len(),
        shrunk.schedule.commands.len(),
        schedule.commands.len(),
        shrunk.tried,
        if shrunk.minimal { "" } else { " (perhaps not minimal: raise --runs)" },
        args.out.display()
    ))
}

fn broken(summary: &Summary) -> BTreeSet<String> {
    summary.invariants.iter().filter(|verdict| !verdict.held).map(|verdict| verdict.id.clone()).collect()
}

fn write(path: &Path, schedule: &Schedule) -> Result<(), OpError> {
    let doing = || format!("writing {}", path.display());
    let text = serde_json::to_string_pretty(schedule).context(ErrorKind::Other, doing())?;
    RealDisk.publish(path, text.as_bytes()).context(ErrorKind::Other, doing())
}

/// Removes each step of a week, the last one first, unless the same invariant then holds.
fn shrink_week(args: &ShrinkArgs, mut steps: Vec<Step>) -> Result<(), OpError> {
    let run = |steps: &[Step]| {
        children::run(args.seed, &Deviations { steps: steps.to_vec(), ..args.what.clone() }, None)
    };
    let mut least = run(&steps)?;
    let broken =
        least.invariants.iter().find(|verdict| verdict.violation_count > 0).map(|verdict| verdict.id.clone());
    let broken = broken.context(ErrorKind::Invalid, format!("seed {} breaks no invariant", args.seed))?;
    for place in (0..steps.len()).rev().take(args.runs as usize) {
        let mut fewer = steps.clone();
        fewer.remove(place);
        if fewer.is_empty() {
            break;
        }
        let summary = run(&fewer)?;
        if summary.invariants.iter().any(|verdict| verdict.id == broken && verdict.violation_count > 0) {
            steps = fewer;
            least = summary;
        }
    }
    std::fs::write(&args.out, steps::list(&steps))
        .context(ErrorKind::Other, format!("writing {}", args.out.display()))?;
    print_text(&format!("{} steps break {broken}\nreplay: {}", steps.len(), least.replay))
}
