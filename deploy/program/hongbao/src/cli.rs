//! The command line. Most commands are a noun followed by a verb, such as `deploy push`.
//!
//! Invariant: a command prints its data to standard output, as a table or as one JSON object. It prints
//! everything else to standard error, and exits with a code from `exit.rs`.

mod amend;
mod amendments;
mod archive;
mod audit;
mod backup;
mod cash;
mod catch_up;
mod cluster;
mod console;
mod deploy;
mod doctor;
mod dry_run;
mod event;
mod events;
mod export;
mod findings;
mod forward;
mod help;
mod key;
mod kv;
mod lifecycle;
mod log;
mod member;
mod migrate;
mod money;
mod moves;
mod nodes;
mod payout;
mod people;
pub(crate) mod plan;
mod plan_init;
mod queue;
mod resource;
mod rules;
mod serve;
mod session;
mod slot;
mod snapshot;
mod sponsor;
mod statement_files;
mod status;
mod tls;
pub mod token;
mod trace;
mod treasury;
mod user_id;
mod waiting;
mod zone;

use std::ffi::{OsStr, OsString};
use std::io::IsTerminal;
use std::process::ExitCode;
use std::time::Duration;

use admin::api::Step;
use admin::error::{Context, ErrorKind, OpError, Result};
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use devcluster::demo::DemoArgs;
use rustix::fs::Mode;
use rustix::process::{Resource, Rlimit, setrlimit, umask};
use shell::options::Target;
use shell::output::Format;
use tracing_subscriber::filter::{EnvFilter, LevelFilter};
use world::text::Language;

const LOG_VARIABLE: &str = "HONGBAO_LOG";

/// Hands out red packets to large crowds, accounts for every fen, and survives the loss of a zone.
#[derive(Debug, Parser)]
#[command(name = "hongbao", version, max_term_width = 100, arg_required_else_help = true)]
struct Cli {
    /// Output format: `table` for people, or `json` for programs
    #[arg(
        short,
        long,
        global = true,
        value_enum,
        default_value_t,
        value_name = "FORMAT",
        hide_possible_values = true
    )]
    output: Format,
    /// Language of templates, findings, zones' states and files for finance: `en` or `zh` [default: the locale's]
    #[arg(long, global = true, env = "HONGBAO_LANG", value_name = "LANG")]
    lang: Option<Language>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a whole event on this machine, and kill a zone in the middle of it
    Demo(DemoArgs),
    /// Start and stop a three-zone cluster on this machine
    #[command(subcommand)]
    Dev(devcluster::dev::DevCommand),
    /// Describe a cluster for several machines, and install or update it on them
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Add nodes to a running cluster, and remove them
    #[command(subcommand)]
    Node(nodes::NodeCommand),
    /// Run one node
    Serve(serve::Serve),
    /// Check a budget and a script, and build the packets from them
    #[command(subcommand)]
    Plan(plan::PlanCommand),
    /// Revoke leaked keys of a build, or activate them again
    #[command(subcommand)]
    Key(key::KeyCommand),
    /// Inspect, repair and back up the key-value store
    #[command(subcommand)]
    Kv(kv::KvCommand),
    /// Copy a build to the nodes, activate its event, and close it
    #[command(subcommand)]
    Deploy(deploy::DeployCommand),
    /// Launch, amend and finish an event; list, archive and delete events
    #[command(subcommand)]
    Event(events::EventsCommand),
    /// Send the pages' pictures, videos and H5 files to apps before the event
    #[command(subcommand)]
    Resource(resource::ResourceCommand),
    /// Stop issuing packets for a while; users can still open theirs
    Pause {
        #[command(flatten)]
        change: event::Change,
        /// Resume automatically after this time, such as 10m. It does not shorten a pause in force
        #[arg(long, value_name = "TIME", value_parser = event::duration)]
        ttl: Option<Duration>,
    },
    /// Issue packets again after a pause, or after the event was closed
    Resume(event::Change),
    /// Show whether each node is serving, and if not, why
    Status(status::Status),
    /// Watch the cluster and its event on a live page in your browser
    Console(console::ConsoleArgs),
    /// Check that machines, certificates, files and treasurers are ready for an event
    Doctor(doctor::Doctor),
    /// Convert the settings and data of a stopped cluster that is older than version 0.1.0
    ///
    /// Copy the three voters' data directories to one machine first. The old files are kept, and an interrupted
    /// run can be repeated. The cluster's event is closed; its build can still be reconciled and refunded.
    Migrate(migrate::Migrate),
    /// Inspect the queue of opens that wait for settlement, and handle dead letters
    #[command(subcommand)]
    Queue(queue::QueueCommand),
    /// List, drain, fail over and restore zones
    #[command(subcommand)]
    Zone(zone::ZoneCommand),
    /// Show and change the rules of the active event
    #[command(subcommand)]
    Rules(rules::RulesCommand),
    /// Issue the rest of a slot's packets faster or slower
    Pace(rules::Pace),
    /// Set how many packets a second each node may issue
    Quota(rules::Quota),
    /// Switch parts of the service on and off
    #[command(subcommand)]
    Switch(rules::SwitchCommand),
    /// Reduce the service while the nodes are overloaded
    #[command(subcommand)]
    Degrade(rules::DegradeCommand),
    /// Show the slots of the active event, and change their times
    #[command(subcommand)]
    Slot(slot::SlotCommand),
    /// Show the sponsors of the active event, and stop or resume one
    #[command(subcommand)]
    Sponsor(sponsor::SponsorCommand),
    /// Check the books against the plan, credit packets, and release them for payment
    #[command(subcommand)]
    Reconcile(money::ReconcileCommand),
    /// Watch and steer the payments to winners
    #[command(subcommand)]
    Payout(payout::PayoutCommand),
    /// Set up the backup store, see what it holds, and restore a cluster from it
    #[command(subcommand)]
    Backup(backup::BackupCommand),
    /// Run the service that pays winners and saves backups with no terminal open
    #[command(subcommand)]
    Treasury(treasury::TreasuryCommand),
    /// Bring the books of a restored cluster up to date
    #[command(subcommand)]
    Money(catch_up::MoneyCommand),
    /// End the event, and refund to the sponsors what was not credited
    #[command(subcommand)]
    Refund(money::RefundCommand),
    /// Write an event's winners, sponsors' statements, ledger or tax list to files
    #[command(subcommand)]
    Export(export::ExportCommand),
    /// Verify the signature of a reconcile report
    #[command(subcommand)]
    Report(money::ReportCommand),
    /// Manage people's roles and tokens
    #[command(subcommand)]
    Person(people::PersonCommand),
    /// List the requests for a second treasurer's approval
    Approvals(shell::options::Target),
    /// Approve another treasurer's request
    Approve(people::Approve),
    /// Decline a request, or take its approval back
    Decline(people::Decline),
    /// Read, verify and export the journal of commands
    #[command(subcommand)]
    Audit(audit::AuditCommand),
    /// Show what happened to one packet
    #[command(subcommand)]
    Packet(trace::packet::PacketCommand),
    /// Show what one user won and opened
    #[command(subcommand)]
    User(trace::user::UserCommand),
    /// Measure the throughput and latency of a cluster, or of any etcd
    #[command(disable_help_flag = true)]
    Bench {
        /// A benchmark, with its options; see `hongbao bench --help`
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        words: Vec<OsString>,
    },
    /// Rehearse failures in the simulator
    #[command(disable_help_flag = true)]
    Drill {
        /// `list`, `show`, `run` or `replay`, with its options; see `hongbao drill --help`
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        words: Vec<OsString>,
    },
    /// Connect a login service, check its tokens, and log users out
    #[command(subcommand)]
    Session(session::SessionCommand),
    /// Issue a session token for a test user
    #[command(subcommand)]
    Token(token::TokenCommand),
    /// Issue, rotate and revoke the certificates of nodes and people
    #[command(subcommand)]
    Tls(tls::TlsCommand),
    /// Print completions for a shell
    Completions {
        /// Shell to print completions for
        shell: clap_complete::Shell,
    },
}

/// Runs the command that the process's arguments name, and returns its exit code.
pub fn main() -> ExitCode {
    // This keeps files private even if a library such as RocksDB creates them.
    umask(Mode::from_raw_mode(0o077));
    // Memory holds keys, so a crash must not write it to disk. Lowering a limit cannot fail.
    let _ = setrlimit(Resource::Core, Rlimit { current: Some(0), maximum: Some(0) });
    // Linux ignores that limit where dumps go to a program (core(5)). With this filter they hold no memory.
    let _ = std::fs::write("/proc/self/coredump_filter", "0");
    let matches = without_empty_variables(with_version(command())).get_matches();
    let parse = || Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    let cli = parse();
    let fail = |failure: &OpError| shell::failure::report(failure, cli.output);
    shell::hint::Invocation::of(Cli::command, &matches).install();
    shell::language::choose(cli.lang);
    // Before there is a key in memory, or a second thread, which the sandbox would not hold.
    if let Command::Treasury(treasury::TreasuryCommand::Inspect { dir, job }) = &cli.command {
        let inspected = desk::inspect::run(dir, job, plan::previews);
        return inspected.map_or_else(|failure| fail(&failure), |()| ExitCode::SUCCESS);
    }
    // Services have identities of their own.
    if shell::clerk::is_treasurys() {
        treasury::prepare_clerk(&Target::of(&matches));
    } else if !matches!(cli.command, Command::Serve(_) | Command::Treasury(_)) {
        shell::identity::adopt_persons(&Target::of(&matches));
    }
    let filter = match log_filter(std::env::var_os(LOG_VARIABLE), default_log(&cli.command)) {
        Ok(filter) => filter,
        Err(failure) => return fail(&failure),
    };
    let plain = std::env::var_os("NO_COLOR").is_some_and(|wish| !wish.is_empty());
    let log = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        .with_ansi(!plain && std::io::stderr().is_terminal())
        .with_target(false)
        // The logger would panic when it reports to standard error that standard error is closed.
        .log_internal_errors(false);
    // Only a service's log is read later.
    match cli.command {
        Command::Serve(_) | Command::Treasury(_) => log.init(),
        _ => log.without_time().init(),
    }
    let runtime = world::blocking::runtime();
    let outcome = runtime.context(ErrorKind::Other, "starting the async runtime").map(|runtime| {
        let outcome = runtime.block_on(waiting::run(&matches, || Box::pin(run(parse()))));
        // Looking up the names in an error needs the runtime.
        let code = outcome.map_or_else(|failure| fail(&failure), |()| ExitCode::SUCCESS);
        // Tasks left behind by a failed command must not keep it from ending.
        runtime.shutdown_timeout(Duration::from_secs(2));
        code
    });
    outcome.unwrap_or_else(|failure| fail(&failure))
}

/// Returns the definition of the whole command line, with its help.
pub fn command() -> clap::Command {
    help::complete(waiting::add_option(Cli::command()))
}

/// Makes `-V` print version and commit, and `--version` the data formats too. Both print a single line.
fn with_version(command: clap::Command) -> clap::Command {
    let program = node::health::program::current();
    command.version(&*program.release().leak()).long_version(&*program.summary().leak())
}

/// Treats an empty environment variable as unset. clap would read it as an option without a value.
fn without_empty_variables(command: clap::Command) -> clap::Command {
    let is_empty = |name: &OsStr| std::env::var_os(name).is_some_and(|value| value.is_empty());
    let command = command.mut_args(|arg| match arg.get_env().is_some_and(is_empty) {
        true => arg.env(None::<&'static str>),
        false => arg,
    });
    command.mut_subcommands(without_empty_variables)
}

/// Parses a log filter: a level, or modules with a level each.
fn log_filter(wish: Option<OsString>, default: &str) -> Result<EnvFilter> {
    let wish = wish.unwrap_or_default().to_string_lossy().into_owned();
    let text: String = wish.split_whitespace().collect();
    let text = if text.is_empty() { default } else { &text };
    // A single word that is not a level would name a module, and silence all others.
    let is_plain = |part: &str| !part.is_empty() && part.parse::<LevelFilter>().is_ok();
    let is_known = text.split(',').all(|part| part.contains(['=', '[']) || is_plain(part));
    let fix = "use error, warn, info, debug, trace or off, or give modules a level, as in info,kvsvr=debug";
    let wrong = format!("{LOG_VARIABLE}={wish:?} is not a valid log filter: {fix}");
    EnvFilter::try_new(text).ok().filter(|_| is_known).context(ErrorKind::Invalid, wrong)
}

fn default_log(command: &Command) -> &'static str {
    match command {
        Command::Serve(_) | Command::Treasury(_) => "info,openraft=error",
        // A restore runs nodes, whose starts and stops are no news.
        Command::Backup(_) => {
            "error,openraft=off,admin=warn,treasurer=warn,payment::reconcile=warn,treasury=warn"
        }
        _ => "warn,openraft=error",
    }
}

async fn run(cli: Cli) -> Result<()> {
    let format = cli.output;
    match cli.command {
        Command::Demo(args) => Box::pin(devcluster::demo::run(args, format)).await,
        Command::Dev(command) => devcluster::dev::run(command, format).await,
        Command::Cluster(command) => cluster::run(command, format).await,
        Command::Node(command) => Box::pin(nodes::run(command, format)).await,
        Command::Serve(args) => Box::pin(args.run()).await,
        Command::Plan(command) => Box::pin(plan::run(command, format)).await,
        Command::Drill { words } => forward::run("drill", &words, format),
        Command::Key(command) => key::run(command, format).await,
        Command::Deploy(command) => Box::pin(deploy::run(command, format)).await,
        Command::Event(command) => Box::pin(events::run(command, format)).await,
        Command::Resource(command) => resource::run(command, format).await,
        Command::Pause { change, ttl } => {
            event::run(change, Step::Pause { ttl_ms: ttl.map(event::in_ms) }, format).await
        }
        Command::Resume(change) => event::run(change, Step::Resume, format).await,
        Command::Rules(command) => rules::run(command, format).await,
        Command::Pace(args) => rules::pace(args, format).await,
        Command::Quota(args) => rules::quota(args, format).await,
        Command::Switch(command) => rules::switch(command, format).await,
        Command::Degrade(command) => rules::degrade(command, format).await,
        Command::Status(args) => Box::pin(status::run(args, format)).await,
        Command::Console(args) => console::run(args, format).await,
        Command::Doctor(args) => Box::pin(doctor::run(args, format)).await,
        Command::Migrate(args) => migrate::run(args, format).await,
        Command::Kv(command) => Box::pin(kv::run(command, format)).await,
        Command::Queue(command) => Box::pin(queue::run(command, format)).await,
        Command::Zone(command) => zone::run(command, format).await,
        Command::Slot(command) => slot::run(command, format).await,
        Command::Sponsor(command) => sponsor::run(command, format).await,
        Command::Reconcile(command) => Box::pin(money::reconcile(command, format)).await,
        Command::Money(command) => Box::pin(catch_up::run(command, format)).await,
        Command::Backup(command) => Box::pin(backup::run(command, format)).await,
        Command::Treasury(command) => Box::pin(treasury::run(command, format)).await,
        Command::Payout(command) => Box::pin(payout::run(command, format)).await,
        Command::Refund(command) => Box::pin(money::refund(command, format)).await,
        Command::Export(command) => Box::pin(export::run(command, format)).await,
        Command::Report(command) => money::report(command, format),
        Command::Person(command) => people::run(command, format).await,
        Command::Approvals(target) => people::approvals(&target, format).await,
        Command::Approve(approve) => people::approve(approve, format).await,
        Command::Decline(decline) => people::decline(decline, format).await,
        Command::Audit(command) => audit::run(command, format).await,
        Command::Packet(command) => Box::pin(trace::packet::run(command, format)).await,
        Command::User(command) => Box::pin(trace::user::run(command, format)).await,
        Command::Bench { words } => forward::run("bench", &words, format),
        Command::Session(command) => Box::pin(session::run(command, format)).await,
        Command::Token(command) => Box::pin(token::run(command, format)).await,
        Command::Tls(command) => Box::pin(tls::run(command, format)).await,
        Command::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut command(), "hongbao", &mut script);
            shell::output::print_text(&String::from_utf8_lossy(&script))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        command().debug_assert();
    }

    #[test]
    fn a_log_filter_is_understood_as_a_whole_or_refused() {
        let check = |wish: &str, expected: Option<&str>| {
            let found = log_filter(Some(wish.into()), "warn").map(|filter| filter.to_string());
            assert_eq!(found.as_deref().ok(), expected, "{wish:?}");
            if let Err(refused) = found {
                assert_eq!(refused.kind, ErrorKind::Invalid, "{refused}");
                assert!(refused.message.contains("HONGBAO_LOG="), "{refused}");
            }
        };
        check("", Some("warn"));
        check("debug", Some("debug"));
        check("info, kvsvr=debug", Some("kvsvr=debug,info"));
        for wrong in ["verbose", "info,", "kvsvr=loud", "info,kvsvr", "=", "kvsvr=debug=info"] {
            check(wrong, None);
        }
        assert_eq!(log_filter(None, "info").map(|filter| filter.to_string()).ok().as_deref(), Some("info"));
    }
}
