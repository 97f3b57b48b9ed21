//! The books: audits, finance's exports, dead letters, backups and restores.

mod audit;
mod backups;
mod dead_letters;
mod snapshot;
mod sponsor_exports;
mod winners;
mod worst_week;
