//! Whole groups of three members, over real TCP and RocksDB and over simulated disks whose power fails.

mod catching_up;
mod cluster;
mod identity;
mod latency;
mod moves;
mod power;
mod replication;
mod snapshots;
