//! The command line of the `hongbao` program: it parses options and prints results.
//!
//! Invariant: nothing here decides about money or ownership. Commands ask the nodes (crate `node`) through
//! the operators' library (crate `admin`).

// Its `eprintln` survives a closed pipe.
#[macro_use]
extern crate shell;

pub mod cli;

// The paths of version 0.2.0.
#[doc(hidden)]
pub use shell::{exit, instant, pipes};

#[doc(hidden)]
pub mod demo {
    pub use ::judge::{books, crowd, device_faults, oracles as judge, probe, request_log};
    pub use lab::demo::{DemoArgs, Fault, run};
}

#[doc(hidden)]
pub mod output {
    pub use shell::output::*;
    pub use ticket::money::yuan;
    pub use world::text::{grouped, printable};
}
