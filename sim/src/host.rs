//! The participants of a run and their simulated hosts.
//!
//! ```text
//!   a1 b1 c1   node.rs             the production node, over the environment of `env`
//!   a2 ...                         further nodes of a zone, in some runs (topology.rs)
//!              probe.rs            probe writes that show whether the node could claim
//!              purse_recorder.rs   records the purses that the node stores
//!   ops        operator.rs         deploys, steers, reconciles and refunds the event
//!              orders.rs           runs the schedule's commands
//!              controller.rs       commits a stale decision about a zone
//!              auditor.rs          records claims, zones, status and accounts all the time
//!              publisher.rs        publishes resources, which the crowd downloads
//!              amender.rs          amends the event, and stops sponsors
//!              treasurer.rs        releases credits, pauses payouts, and reads the purses
//!              insider.rs          has the build's keys and forges packets
//!   bank       bank.rs             the wallet that payers pay through
//!   crowd      crowd.rs            the demo's crowd, over HTTP or long links
//!              listener.rs         keeps a long link, and records what the node says
//!              one_name.rs         resolves the one name that leads to all nodes
//!              access_recorder.rs  records its requests and their answers
//!   apps       kv.rs queue.rs      clients that record their calls, and watchers
//!              etcd.rs             etcd's API for them, and holders of leases
//!              hostile.rs          sends well-formed but invalid requests
//! ```
//!
//! Invariant: the other hosts reach the nodes only over the network.

pub mod access_recorder;
pub mod auditor;
pub mod bank;
pub mod controller;
pub mod crowd;
pub mod etcd;
pub mod hostile;
pub mod kv;
mod listener;
mod login_service;
pub mod node;
pub mod one_name;
pub mod operator;
pub mod orders;
pub mod probe;
mod purse_recorder;
pub mod queue;

use std::time::Duration;

use bytes::Bytes;
use rand::RngExt;
use rand::distr::uniform::SampleRange;
use world::rng::Stream;

pub(crate) use crate::env::net::APPS;

pub const OPERATOR: &str = "ops";
pub(crate) const BANK: &str = "bank";
pub(crate) const CROWD: &str = "crowd";

/// Waits for a time that is drawn from a range of milliseconds.
async fn pause(chance: &mut Stream, ms: impl SampleRange<u64>) {
    let pause_ms = chance.random_range(ms);
    tokio::time::sleep(Duration::from_millis(pause_ms)).await;
}

fn bytes_of(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
