//! `hongbao-sim drill list|show|run`: lists, prints and runs drills, the failure scenarios that operators write.
//!
//! Invariant: an invalid drill is rejected before anything runs, with the line and the fix for each error.

use std::path::{Path, PathBuf};

use admin::error::{Context, ErrorKind, OpError};
use clap::{Args, Subcommand};
use serde_json::json;
use shell::output::{Format, print_line, print_text};
use shell::pipes::write_error;
use sim::drill_files::{self, CHECKOUT_DRILLS, OwnFiles, SHIPPED};
use sim::report_page;
use sim::run::{Deviations, Summary};
use world::disk::{Disk, RealDisk};

use super::children;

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
        /// Directory that holds the drill files [default: the drills that come with the program]
        #[arg(long)]
        dir: Option<PathBuf>,
    },
    /// Print a drill's file, to start your own from
    Show {
        /// Name of a drill
        drill: PathBuf,
    },
    /// Run a drill and check the invariants; exits with 11 if one is broken
    #[command(visible_alias = "replay")]
    Run {
        /// Name of a drill, or the path of a drill file
        drill: PathBuf,
        #[command(flatten)]
        own: OwnFiles,
        /// First seed; it decides everything that the drill leaves open [default: the drill's seed]
        #[arg(long)]
        seed: Option<u64>,
        /// Number of consecutive seeds to run
        #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
        seeds: u64,
        /// Write an HTML report to this file
        #[arg(long)]
        report: Option<PathBuf>,
    },
}

pub fn run(args: DrillArgs) -> Result<(), OpError> {
    match args.command {
        DrillCommand::List { dir } => list(dir.as_deref(), args.output),
        DrillCommand::Show { drill } => {
            let text = drill_files::text(&drill)?;
            match args.output {
                Format::Table => print_text(&text),
                Format::Json => print_text(&json!({ "text": text }).to_string()),
            }
        }
        DrillCommand::Run { drill, own, seed, seeds, report } => {
            let read = drill_files::read(&drill, &own)?;
            report.as_deref().map(check_folder).transpose()?;
            let first = seed.unwrap_or(read.seed);
            let what = Deviations { drill: Some(drill), own, ..Deviations::default() };
            let mut broken = Vec::new();
            for seed in first..first.saturating_add(seeds) {
                let seconds = read.length_ms().div_ceil(1_000);
                write_error(&format!(
                    "seed {seed}: simulating {seconds} s, and then the closing of the books\n"
                ));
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

/// Refuses a report whose folder is missing, before the simulation takes its time.
fn check_folder(report: &Path) -> Result<(), OpError> {
    let folder = report.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    ErrorKind::NotFound.unless(folder.is_dir(), || {
        format!("cannot write {}: create the folder {} first", report.display(), folder.display())
    })
}

/// Returns the name of each drill in a directory, and the path of its file.
fn files_in(dir: &Path) -> Result<Vec<(String, PathBuf)>, OpError> {
    let files = RealDisk.list(dir).context(ErrorKind::NotFound, format!("listing {}", dir.display()))?;
    let drill = |file: &String| Some((file.strip_suffix(".toml")?.to_owned(), dir.join(file)));
    Ok(files.iter().filter_map(drill).collect())
}

fn list(dir: Option<&Path>, output: Format) -> Result<(), OpError> {
    let in_checkout = Some(Path::new(CHECKOUT_DRILLS)).filter(|dir| dir.is_dir());
    let drills = match dir.or(in_checkout) {
        Some(dir) => files_in(dir)?,
        None => SHIPPED.iter().map(|(name, _)| ((*name).to_owned(), PathBuf::from(name))).collect(),
    };
    for (name, path) in drills {
        let drill = drill_files::read(&path, &OwnFiles::default())?;
        let row = json!({ "name": name, "title": drill.title, "seed": drill.seed });
        print_line(output, &row, |_| format!("{name:24} {}", drill.title))?;
    }
    Ok(())
}

fn show(summary: &Summary, output: Format) -> Result<(), OpError> {
    let mut object = json!(Summary { story: None, ..summary.clone() });
    if let Some(story) = &summary.story {
        object["timeline"] = json!(story.timeline);
        object["scale"] = json!(story.scale);
        object["users"] = json!(story.users);
        object["left_behind"] = json!(story.left_behind);
        object["steps"] = json!(story.steps);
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
