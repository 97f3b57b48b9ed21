//! The backup store, the treasury and the restore. `release/imports.rs` tests clusters that had no store.
//!
//! Every test starts from [`company::Company`].

mod apps;
mod bucket;
mod company;
mod cost;
mod damage;
mod files;
mod keys;
mod replaced;
mod restore;
mod setup;
mod stale;
mod store;
mod treasury;
mod worst_week;
