//! Installing and watching a cluster.

mod closed_pipes;
mod console;
mod doctor;
mod install;
mod metrics;
mod package;
