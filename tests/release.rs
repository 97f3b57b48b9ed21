//! The current program reads what earlier releases wrote, and keeps their names. `tests/release/README.md`
//! describes the samples.
//!
//! Invariant: the samples never change. When a test fails here, an upgrade would break for somebody.

mod described;
mod files;
mod formats;
mod migration;
mod names;
mod past_events;
mod paths;
mod payouts;
mod rolling;
mod running;
mod samples;
mod with_store;
