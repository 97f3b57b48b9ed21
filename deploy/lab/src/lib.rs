//! Clusters on one machine, and what runs on them: `hongbao dev`, `hongbao demo` and `hongbao bench`.
//!
//! Invariant: events run through the operators' own steps (crate `admin`), with all their checks.

// Its `eprintln` survives a closed pipe.
#[macro_use]
extern crate shell;

pub mod bench;
pub mod demo;
pub mod dev;
