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
use sim::run::{Deviations, Summary};
use sim::{report_page, report_text};
use world::disk::{Disk, RealDisk};
use world::text::Language;

use super::children::Unpassed;
use super::{Failure, children};

#[derive(Args)]
pub struct DrillArgs {
    /// Print a table, or one JSON object per drill
    #[arg(short, long, value_enum, default_value_t, global = true)]
    output: Format,
    /// Language of the report: `en` or `zh` [default: the locale's]
    #[arg(long, global = true, env = "HONGBAO_LANG", value_name = "LANG")]
    lang: Option<Language>,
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
    /// Run a drill and check the invariants; exits with 11 if one is broken, and with 13 if the simulator fails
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

pub fn run(args: DrillArgs) -> Result<(), Failure> {
    shell::language::choose(args.lang);
    let language = shell::language::chosen();
    match args.command {
        DrillCommand::List { dir } => Ok(list(dir.as_deref(), args.output, language)?),
        DrillCommand::Show { drill } => {
            let text = drill_files::text(&drill)?;
            let text = match args.output {
                Format::Table => text,
                Format::Json => json!({ "text": text }).to_string(),
            };
            Ok(print_text(&text)?)
        }
        DrillCommand::Run { drill, own, seed, seeds, report } => {
            let read = drill_files::read(&drill, &own)?;
            report.as_deref().map(check_folder).transpose()?;
            let first = seed.unwrap_or(read.seed);
            let what = Deviations { drill: Some(drill), own, ..Deviations::default() };
            let mut unpassed = Unpassed::default();
            for seed in first..first.saturating_add(seeds) {
                let seconds = read.length_ms().div_ceil(1_000);
                write_error(&language.pick(
                    format!("seed {seed}: simulating {seconds} s, and then the closing of the books\n"),
                    format!("种子 {seed}：正在模拟 {seconds} 秒的活动，然后结账\n"),
                ));
                let summary = children::run(seed, &what, None)?;
                show(&summary, args.output, language)?;
                if let (Some(report), Some(story)) = (&report, &summary.story) {
                    let written = RealDisk.publish(report, report_page(story, language).as_bytes());
                    written.context(ErrorKind::Other, format!("writing {}", report.display()))?;
                }
                unpassed.note(&summary);
            }
            unpassed.conclude()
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

fn list(dir: Option<&Path>, output: Format, language: Language) -> Result<(), OpError> {
    let in_checkout = Some(Path::new(CHECKOUT_DRILLS)).filter(|dir| dir.is_dir());
    let drills = match dir.or(in_checkout) {
        Some(dir) => files_in(dir)?,
        None => SHIPPED.iter().map(|(name, _)| ((*name).to_owned(), PathBuf::from(name))).collect(),
    };
    for (name, path) in drills {
        let drill = drill_files::read(&path, &OwnFiles::default())?;
        let row = json!({ "name": name, "title": drill.title, "seed": drill.seed });
        print_line(output, &row, |_| format!("{name:26} {}", language.pick(&drill.title, &drill.title_zh)))?;
    }
    Ok(())
}

fn show(summary: &Summary, output: Format, language: Language) -> Result<(), OpError> {
    let mut object = json!(Summary { story: None, ..summary.clone() });
    if let Some(story) = &summary.story {
        object["timeline"] = json!(story.timeline);
        object["zones"] = json!(story.spells);
        object["scale"] = json!(story.scale);
        object["users"] = json!(story.users);
        object["left_behind"] = json!(story.left_behind);
        object["steps"] = json!(story.steps);
    }
    print_line(output, &object, |_| match (&summary.story, &summary.simulator_failure) {
        (Some(story), _) => report_text(story, language),
        (None, Some(why)) => format!("seed {}: the simulator failed: {why}", summary.seed),
        (None, None) => {
            let reasons: Vec<&str> =
                summary.invariants.iter().map(|verdict| verdict.detail.as_str()).collect();
            format!("seed {}: the drill did not finish: {}", summary.seed, reasons.join("; "))
        }
    })
}
