//! KvSvr as etcd's clients see it.

mod comparison;
mod consistency;
mod large_commands;
mod newest_version;
mod python_client;
mod quota;
mod snapshot;
mod stalled_member;
