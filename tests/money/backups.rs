//! The backup store, the treasury and the restore, and the guards of a cluster that has no store.
//!
//! Every test starts from [`company::Company`].

mod apps;
mod bucket;
mod company;
mod files;
mod restore;
mod setup;
mod store;
mod treasury;
mod without_store;
