//! `hongbao-sim drill list|run`: lists and runs drills, the failure scenarios that operators write.
//!
//! Invariant: an invalid drill is rejected before anything runs, with the line and the fix for each error.

use std::path::{Path, PathBuf};

use admin::error::{Context, ErrorKind, OpError};
use clap::{Args, Subcommand};
use hongbao::output::{Format, print_line};
use serde_json::json;
use sim::run::{Deviations, Summary};
use sim::{Drill, parse_drill, report_page};
use world::disk::{Disk, RealDisk};

use super::children;

/// Default folder of drills.
const DRILLS: &str = "deploy/drills";

#[derive(Args)]
pub struct DrillArgs {
    /// Print a table, or one JSON object per drill
    #[arg(short, long, value_enum, default_value_t, global = true)]
    output: Format,
    #[command(subcommand)]
    command: DrillCommand,
}

#[derive(Subcommand)]
enum DrillCommand {
    /// List the drills
    List {
        /// Directory that holds the drill files
        #[arg(long, default_value = DRILLS)]
        dir: PathBuf,
    },
    /// Run a drill and check the invariants; exits with 11 if one is broken
    #[command(visible_alias = "replay")]
    Run {
        /// Name of a drill in deploy/drills, or the path of a drill file
        drill: String,
        /// First seed; it decides everything that the drill leaves open [default: the drill's seed]
        #[arg(long)]
        seed: Option<u64>,
        /// Number of consecutive seeds to run
        #[arg(long, default_value_t = 1)]
        seeds: u64,
        /// Write an HTML report to this file
        #[arg(long)]
        report: Option<PathBuf>,
    },
}

pub fn run(args: DrillArgs) -> Result<(), OpError> {
    match args.command {
        DrillCommand::List { dir } => list(&dir, args.output),
        DrillCommand::Run { drill, seed, seeds, report } => {
            let path = find(&drill);
            let first = seed.unwrap_or(read(&path)?.seed);
            let what = Deviations { drill: Some(path), ..Deviations::default() };
            let mut broken = Vec::new();
            for seed in first..first.saturating_add(seeds) {
                let summary = children::run(seed, &what, None)?;
                show(&summary, args.output)?;
                if let (Some(report), Some(story)) = (&report, &summary.story) {
                    let written = RealDisk.publish(report, report_page(story).as_bytes());
                    written.context(ErrorKind::Other, format!("writing {}", report.display()))?;
                }
                if !summary.ok {
                    broken.push(seed);
                }
            }
            children::none_broken(&broken)
        }
    }
}

/// Returns the path of a drill. A bare name refers to the default directory.
fn find(drill: &str) -> PathBuf {
    let named = Path::new(DRILLS).join(format!("{drill}.toml"));
    if named.exists() { named } else { PathBuf::from(drill) }
}

pub fn read(path: &Path) -> Result<Drill, OpError> {
    let text = world::text::read(&world::disk::RealDisk, path)
        .context(ErrorKind::NotFound, format_args!("reading {}", path.display()))?;
    parse_drill(&text).map_err(|errors| {
        let lines: Vec<String> = errors.iter().map(|error| format!("{}: {error}", path.display())).collect();
        OpError::new(ErrorKind::Invalid, lines.join("\n"))
    })
}

fn list(dir: &Path, output: Format) -> Result<(), OpError> {
    for name in RealDisk.list(dir).context(ErrorKind::NotFound, format!("listing {}", dir.display()))? {
        let Some(short) = name.strip_suffix(".toml") else { continue };
        let drill = read(&dir.join(&name))?;
        let row = json!({ "name": short, "title": drill.title, "seed": drill.seed });
        print_line(output, &row, |_| format!("{short:24} {}", drill.title))?;
    }
    Ok(())
}

fn show(summary: &Summary, output: Format) -> Result<(), OpError> {
    let mut object = json!(Summary { story: None, ..summary.clone() });
    if let Some(story) = &summary.story {
        object["timeline"] = json!(story.timeline);
    }
    print_line(output, &object, |_| match &summary.story {
        Some(story) => story.to_string(),
        None => {
            let reasons: Vec<&str> =
                summary.invariants.iter().map(|verdict| verdict.detail.as_str()).collect();
            format!("seed {}: the drill did not finish: {}", summary.seed, reasons.join("; "))
        }
    })
}
