//! The operator's side of a cluster: its configuration, the admin API and its client, and the operators'
//! steps. Commands, nodes and tests use this library.
//!
//! Invariants: nothing here runs in the background or prompts a person. Every step is safe to repeat.
//!
//! Not here: the endpoints (crate `node`), and options, tables and exit codes (crate `hongbao`).

pub mod activity;
pub mod amend;
pub mod api;
pub mod archive;
pub mod clients;
pub mod config;
pub mod connection;
pub mod copies;
pub mod deletion;
pub mod distribute;
mod edition;
pub mod error;
pub mod event;
pub mod failover;
pub mod history;
pub mod http;
pub mod issues;
pub mod journal;
pub mod key_source;
pub mod keys;
pub mod membership;
pub mod money;
pub mod moves;
pub mod nodes;
pub mod payout;
pub mod people;
pub mod pki;
pub mod placement;
pub mod program;
pub mod release;
pub mod resources;
pub mod support;
pub mod text;
pub mod users;
pub mod votes;
pub mod zone;
