//! `hongbao-sim`: runs seeds of the simulator.
//!
//! Invariant: a process runs one seed. Counters of tokio and hyper belong to the process, so a second seed
//! would not begin as the first did. The other commands start `child` for each seed.

mod children;
mod drills;
mod hooks;
mod many;
mod mutants;
mod shrink;

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::atomic::Ordering;
use std::time::Duration;

use admin::error::{Context, ErrorKind, OpError};
use clap::{Args, Parser, Subcommand};
use sim::run::{self, Deviations, Options};
use sim::{Schedule, time, trace};
use world::NodeId;
use world::mutant::Mutant;

/// Interval at which the watchdog looks.
const WATCH_EVERY: Duration = Duration::from_secs(1);
/// Processor time within one step after which a run is given up.
const STALLED_AFTER_CPU_MS: u64 = 40_000;

#[derive(Parser)]
#[command(name = "hongbao-sim", version, about = "The whole system in a deterministic simulation")]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run seeds and judge them; exit code 11 if an invariant is broken
    Run(many::RunArgs),
    /// Run each seed twice and compare the traces byte for byte
    Meta {
        #[command(flatten)]
        seeds: Seeds,
        #[command(flatten)]
        what: Deviations,
    },
    /// Switch on each known mistake, and count the seeds until an oracle notices it
    Mutants(mutants::MutantsArgs),
    /// Reduce a broken seed's faults to those that break it
    Shrink(shrink::ShrinkArgs),
    /// Rehearse failures: what fails when, what operators do, what must hold
    Drill(drills::DrillArgs),
    /// Run one seed in this process
    #[command(hide = true)]
    Child {
        #[arg(long)]
        seed: u64,
        #[arg(long)]
        trace: Option<PathBuf>,
        /// Directory for RocksDB
        #[arg(long)]
        scratch: Option<PathBuf>,
        #[command(flatten)]
        what: Deviations,
    },
    /// Run a real node, in real time, with a known mistake switched on
    #[command(hide = true)]
    Zone {
        /// Known mistake
        #[arg(long)]
        mutant: Mutant,
        /// Same as in `hongbao serve`
        #[arg(long)]
        cluster: PathBuf,
        /// Same as in `hongbao serve`
        #[arg(long)]
        node: NodeId,
    },
}

#[derive(Args)]
struct Seeds {
    /// First seed
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Number of seeds
    #[arg(long, default_value_t = 1)]
    seeds: u64,
}

impl Seeds {
    fn range(&self) -> Range<u64> {
        self.seed..self.seed.saturating_add(self.seeds)
    }
}

/// Reads the files that the arguments name.
fn options(what: &Deviations) -> Result<Options, OpError> {
    let schedule = what.schedule.as_deref().map(read_schedule).transpose()?;
    let drill = what.drill.as_deref().map(drills::read).transpose()?;
    Ok(Options { what: what.clone(), schedule, drill, scratch: None })
}

fn main() -> ExitCode {
    let done = match Cli::parse().command {
        Command::Run(args) => many::run(&args),
        Command::Meta { seeds, what } => many::meta(&seeds, &what),
        Command::Mutants(args) => mutants::run(&args),
        Command::Shrink(args) => shrink::run(&args),
        Command::Drill(args) => drills::run(args),
        Command::Child { seed, trace, scratch, what } => child(seed, trace.as_deref(), scratch, &what),
        Command::Zone { mutant, cluster, node } => zone(mutant, &cluster, node),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            hongbao::pipes::write_error(&format!("hongbao-sim: {failure}\n"));
            hongbao::exit::code(failure.kind)
        }
    }
}

/// Runs one seed here and prints its summary as one line of JSON.
fn child(
    seed: u64,
    trace: Option<&Path>,
    scratch: Option<PathBuf>,
    what: &Deviations,
) -> Result<(), OpError> {
    let options = Options { scratch, ..options(what)? };
    // From here on every library gets simulated time.
    time::enter(seed);
    let filter = what.filter.as_deref().unwrap_or(trace::FILTER);
    trace::begin(trace, filter).context(ErrorKind::Invalid, "beginning the trace")?;
    // The pool of reconcile, without threads: parts are done in order.
    let pool = rayon::ThreadPoolBuilder::new().num_threads(1).use_current_thread().build_global();
    pool.context(ErrorKind::Other, "making a pool")?;
    watch_over(seed, options.clone());
    let summary = run::run(seed, &options)?;
    println!("{}", serde_json::to_string(&summary).context(ErrorKind::Other, "writing the summary")?);
    // The hosts were left as they are: the process ends without cleaning up after them.
    std::process::exit(0)
}

/// Ends the process when simulated time does not move although a lot is computed.
fn watch_over(seed: u64, options: Options) {
    // A thread that is not simulated: it sees the real clock.
    std::thread::spawn(move || {
        let mut reached_ms = 0;
        let mut since_cpu_ms = run::cpu_ms();
        loop {
            std::thread::sleep(WATCH_EVERY);
            let now_ms = run::REACHED_MS.load(Ordering::Relaxed);
            if now_ms != reached_ms {
                reached_ms = now_ms;
                since_cpu_ms = run::cpu_ms();
            } else if run::cpu_ms() - since_cpu_ms > STALLED_AFTER_CPU_MS {
                let summary = run::stalled(seed, &options);
                println!("{}", serde_json::to_string(&summary).unwrap_or_default());
                std::process::exit(0);
            }
        }
    });
}

/// Serves until it is stopped. The mistake is armed before anything of the node starts; `hongbao` itself
/// cannot arm one.
fn zone(mutant: Mutant, cluster: &Path, node: NodeId) -> Result<(), OpError> {
    world::mutant::arm(mutant).context(ErrorKind::Invalid, "arming the mutant")?;
    eprintln!("hongbao-sim: this node is wrong on purpose: {}", mutant.what());
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let runtime = runtime.context(ErrorKind::Other, "making a runtime")?;
    runtime.block_on(node::run(cluster, node, false))
}

fn read_schedule(path: &Path) -> Result<Schedule, OpError> {
    let doing = || format!("reading {}", path.display());
    let text = world::text::read(&world::disk::RealDisk, path).context(ErrorKind::NotFound, doing())?;
    serde_json::from_str(&text).context(ErrorKind::Invalid, doing())
}
