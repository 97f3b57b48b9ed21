//! The books: audits, finance's exports, dead letters, and a restore from a snapshot.

mod audit;
mod dead_letters;
mod snapshot;
mod sponsor_exports;
mod winners;
mod worst_week;
