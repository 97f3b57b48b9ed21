//! The simulator. It runs hongbao's production code on simulated hosts and checks the invariants.
//!
//! ```text
//!   seed -> knobs, schedule -> stage (hosts over `env`) -> run (steps, nemesis) -> judge -> summary
//! ```
//!
//! `schedule`, `history`, `oracle` and `drill` are pure: they do no input or output.
//!
//! Invariant: everything in a run follows from its seed, so the same seed gives the same trace in any
//! process.
//!
//! Not here: real time, real entropy and threads. The binary replaces libc's clock and entropy calls
//! ([`time`]).

mod bank;
mod client_faults;
mod convergence;
mod deviations;
pub mod drill;
pub mod drill_files;
mod editions;
mod effects;
mod env;
mod event;
mod evidence;
pub mod history;
pub mod host;
mod issue_recorder;
mod judge;
mod knobs;
mod kv_calls;
mod mutants;
mod narrator;
mod nemesis;
pub mod oracle;
pub mod run;
mod run_state;
mod schedule;
mod stage;
mod target;
mod topology;
pub mod trace;
mod tuning;
mod week;

pub use drill::Drill;
pub use drill::html::page as report_page;
pub use drill::terminal::report as report_text;
pub use env::rocks::Scratch;
pub use env::time;
pub use judge::clients as judge_clients;
pub use run_state::RunState;
pub use schedule::{Schedule, shrink};
pub use week::steps;
