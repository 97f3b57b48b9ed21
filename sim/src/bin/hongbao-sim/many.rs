//! `hongbao-sim run` runs many seeds in parallel, and `meta` runs each seed twice.
//!
//! Invariant: the output does not depend on the number of parallel jobs.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use admin::error::{Context, ErrorKind, OpError};
use clap::Args;
use shell::output::{Format, print_line, print_text};
use shell::pipes::write_error;
use shell::progress::Meter;
use sim::run::{Deviations, Summary, week_steps};

use super::children::Unpassed;
use super::{Failure, Seeds, children};

#[derive(Args)]
pub struct RunArgs {
    #[command(flatten)]
    seeds: Seeds,
    /// Number of processes to run in parallel
    #[arg(long, default_value_t = 2)]
    jobs: usize,
    /// Write the trace of a single seed to this file
    #[arg(long)]
    trace: Option<PathBuf>,
    /// Print a table, or one JSON object per seed
    #[arg(short, long, value_enum, default_value_t)]
    output: Format,
    #[command(flatten)]
    what: Deviations,
}

pub fn run(args: &RunArgs) -> Result<(), Failure> {
    let seeds: Vec<u64> = args.seeds.range().collect();
    if args.trace.is_some() && seeds.len() != 1 {
        return Err(OpError::new(ErrorKind::Invalid, "--trace records a single seed: remove --seeds").into());
    }
    week_steps(args.seeds.seed, &args.what)?;
    let meter = Meter::bar(Some(args.seeds.seeds));
    let mut unpassed = Unpassed::default();
    let mut summaries = Vec::new();
    let work = |seed: &u64| children::run(*seed, &args.what, args.trace.as_deref());
    children::in_order(&seeds, args.jobs, work, |_, summary| {
        let summary = summary?;
        unpassed.note(&summary);
        meter.suspend(|| print_line(args.output, &summary, line))?;
        summaries.push(summary);
        meter.advance(1, |done| format!("{done} of {} seeds, {} failed", seeds.len(), unpassed.count()));
        Ok(())
    })?;
    drop(meter);
    if args.output == Format::Table && seeds.len() > 1 {
        conclude(&summaries)?;
    }
    unpassed.conclude()
}

fn line(summary: &Summary) -> String {
    if let Some(why) = &summary.simulator_failure {
        return format!(
            "seed {:>6}  the simulator failed: {why}\n    replay: {}",
            summary.seed, summary.replay
        );
    }
    let faults: Vec<String> = summary.faults.iter().map(|(name, n)| format!("{name} {n}")).collect();
    let mut text = format!(
        "seed {:>6}  {:5}  {:6}  {} nodes  {:>6.1} s simulated, {:>5.1} s real, speed {:>5.1}  {:>5} operations  {}",
        summary.seed,
        if summary.ok { "ok" } else { "BROKE" },
        summary.engine,
        summary.nodes,
        summary.simulated_ms as f64 / 1e3,
        summary.wall_ms as f64 / 1e3,
        summary.speed,
        summary.operations,
        faults.join(", "),
    );
    if 0 < summary.amendments {
        text.push_str(&format!("; amendments that came into force: {}", summary.amendments));
    }
    for line in summary.diary.iter().filter(|_| !summary.ok) {
        text.push_str(&format!("\n    {line}"));
    }
    for verdict in summary.invariants.iter().filter(|verdict| !verdict.held) {
        text.push_str(&format!("\n    {}: {}", verdict.id, verdict.detail));
    }
    if !summary.ok {
        text.push_str(&format!("\n    replay: {}", summary.replay));
    }
    text
}

fn conclude(summaries: &[Summary]) -> Result<(), OpError> {
    let sum = |of: fn(&Summary) -> u64| summaries.iter().map(of).sum::<u64>();
    let simulated_ms = sum(|summary| summary.simulated_ms);
    let cpu_ms = sum(|summary| summary.cpu_ms);
    let mut text = format!(
        "{} seeds, {} ok, {} over RocksDB: {:.0} s simulated, {:.1} simulated seconds per CPU second, {} \
         operations",
        summaries.len(),
        summaries.iter().filter(|summary| summary.ok).count(),
        summaries.iter().filter(|summary| summary.engine == "rocks").count(),
        simulated_ms as f64 / 1e3,
        simulated_ms as f64 / cpu_ms.max(1) as f64,
        sum(|summary| summary.operations),
    );
    let amendments = sum(|summary| summary.amendments);
    if 0 < amendments {
        let seeds = sum(|summary| summary.amendments.min(1));
        text.push_str(&format!("\n{amendments} amendments came into force, in {seeds} seeds"));
    }
    let mut faults: BTreeMap<&str, u64> = BTreeMap::new();
    for (name, count) in summaries.iter().flat_map(|summary| &summary.faults) {
        *faults.entry(name).or_default() += count;
    }
    for (name, count) in faults {
        text.push_str(&format!("\n  {count:>8}  {name}"));
    }
    print_text(&text)
}

/// Runs each seed in two processes and compares their traces byte for byte. Replay depends on this.
pub fn meta(seeds: &Seeds, what: &Deviations) -> Result<(), OpError> {
    let mut different = Vec::new();
    for seed in seeds.range() {
        if let Some(difference) = compare(seed, what)? {
            write_error(&format!("seed {seed}: {difference}\n"));
            different.push(seed.to_string());
        }
    }
    if different.is_empty() {
        return Ok(());
    }
    let message = format!("these seeds gave different traces in two runs: {}", different.join(" "));
    Err(OpError::new(ErrorKind::InvariantBroken, message))
}

fn compare(seed: u64, what: &Deviations) -> Result<Option<String>, OpError> {
    let path = |which: char| -> PathBuf {
        std::env::temp_dir().join(format!("hongbao-sim-{}-{seed}-{which}.trace", std::process::id()))
    };
    let one = path('1');
    let other = path('2');
    let (first, second) = std::thread::scope(|scope| {
        let second = scope.spawn(|| children::run(seed, what, Some(&other)));
        let first = children::run(seed, what, Some(&one));
        (first, second.join().expect("starting a child does not panic"))
    });
    let first = first?;
    let second = second?;
    let read =
        |path: &Path| std::fs::read(path).context(ErrorKind::Other, format!("reading {}", path.display()));
    let left = read(&one)?;
    let right = read(&other)?;
    if left != right {
        // Both traces are kept for debugging.
        let difference = first_difference(&String::from_utf8_lossy(&left), &String::from_utf8_lossy(&right));
        return Ok(Some(format!("{difference}\n  traces: {} {}", one.display(), other.display())));
    }
    assert_eq!(first.trace, second.trace, "equal traces have equal hashes");
    print_text(&format!("seed {seed}: {} lines, {}", first.trace_lines, first.trace))?;
    for path in [&one, &other] {
        std::fs::remove_file(path).context(ErrorKind::Other, "removing a trace")?;
    }
    Ok(None)
}

fn first_difference(one: &str, other: &str) -> String {
    let same = one.lines().zip(other.lines()).take_while(|(one, other)| one == other).count();
    let [one, other] = [one, other].map(|text| text.lines().nth(same).unwrap_or("(end of trace)"));
    format!("line {} differs\n  1: {one}\n  2: {other}", same + 1)
}
