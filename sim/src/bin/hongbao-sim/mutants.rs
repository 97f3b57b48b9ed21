//! `hongbao-sim mutants`: enables each mutant and runs seeds with its preset until an oracle detects it.
//!
//! Invariant: a mutant counts as found only if a verdict fails or a host panics in a run that passes without
//! the mutant.

use admin::error::{ErrorKind, OpError};
use clap::Args;
use serde::Serialize;
use shell::output::{Format, print_line};
use sim::run::Deviations;
use world::mutant::Mutant;

use super::children;

/// openraft no longer lets a restarted leader resume its term, whatever its settings say. The name stays valid.
const HARMLESS: Mutant = Mutant::LeaderRestored;

#[derive(Args)]
pub struct MutantsArgs {
    /// First seed for each mutant
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Maximum number of seeds to try for each mutant
    #[arg(long, default_value_t = 20)]
    seeds: u64,
    /// Try only this mutant; may be repeated
    #[arg(long)]
    only: Vec<Mutant>,
    /// Number of processes to run in parallel
    #[arg(long, default_value_t = 2)]
    jobs: usize,
    /// Print a table, or one JSON object per mutant
    #[arg(short, long, value_enum, default_value_t)]
    output: Format,
}

#[derive(Serialize)]
struct Row {
    name: &'static str,
    found: bool,
    seeds_needed: Option<u64>,
    oracle: Option<String>,
    detail: Option<String>,
}

pub fn run(args: &MutantsArgs) -> Result<(), OpError> {
    let bugs: Vec<Mutant> = Mutant::ALL.iter().copied().filter(|mutant| *mutant != HARMLESS).collect();
    let chosen = if args.only.is_empty() { &bugs } else { &args.only };
    let mut missed = Vec::new();
    let work = |mutant: &Mutant| try_one(*mutant, args);
    children::in_order(chosen, args.jobs, work, |mutant, row| {
        let row = row?;
        if !row.found {
            missed.push(mutant.name());
        }
        print_line(args.output, &row, line)
    })?;
    if missed.is_empty() {
        return Ok(());
    }
    Err(OpError::new(
        ErrorKind::InvariantBroken,
        format!("no oracle detected these mutants: {}", missed.join(", ")),
    ))
}

fn line(row: &Row) -> String {
    match (&row.seeds_needed, &row.oracle, &row.detail) {
        (Some(seeds), Some(oracle), Some(detail)) => {
            let short: String = detail.chars().take(140).collect();
            format!("{:22} found after {seeds:>3} seeds by {oracle}: {short}", row.name)
        }
        _ => format!("{:22} NOT FOUND", row.name),
    }
}

fn try_one(mutant: Mutant, args: &MutantsArgs) -> Result<Row, OpError> {
    let name = mutant.name();
    let with = Deviations { mutant: Some(mutant), ..Deviations::default() };
    let without = Deviations { preset: Some(mutant), ..Deviations::default() };
    for number in 0..args.seeds {
        let seed = args.seed + number;
        let summary = children::run(seed, &with, None)?;
        let broken = summary.invariants.into_iter().find(|verdict| !verdict.held);
        // The simulator's own hosts assert what they read, so a mutant may make one of them panic.
        let of_hosts = summary.simulator_failure.map(|why| ("hosts".to_owned(), why));
        let Some((oracle, detail)) = broken.map(|verdict| (verdict.id, verdict.detail)).or(of_hosts) else {
            continue;
        };
        // A seed that also fails without the mutant proves nothing.
        if children::run(seed, &without, None)?.ok {
            let oracle = Some(oracle);
            let detail = Some(detail);
            return Ok(Row { name, found: true, seeds_needed: Some(number + 1), oracle, detail });
        }
    }
    Ok(Row { name, found: false, seeds_needed: None, oracle: None, detail: None })
}
