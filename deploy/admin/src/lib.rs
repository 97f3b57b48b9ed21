//! A cluster from its operators' side: its configuration, the admin API with its client, and the steps that
//! operators take, as a library for commands, nodes and tests.
//!
//! Invariant: nothing here runs on a node by itself or asks a person; each step can be repeated.
//!
//! Not here: the endpoints (crate `node`), and options, tables and exit codes (crate `hongbao`).

pub mod api;
pub mod clients;
pub mod config;
pub mod connection;
pub mod copies;
pub mod distribute;
pub mod error;
pub mod event;
pub mod failover;
pub mod http;
pub mod issues;
pub mod journal;
pub mod key_source;
pub mod keys;
pub mod membership;
pub mod money;
pub mod people;
pub mod pki;
pub mod program;
pub mod resources;
pub mod support;
pub mod text;
pub mod users;
pub mod votes;
pub mod zone;
