//! Installing and watching a cluster.

mod closed_pipes;
mod console;
mod desk;
mod doctor;
mod drill_advice;
mod dry_runs;
mod half_alive;
mod install;
mod metrics;
mod notices;
mod office;
mod package;
mod protocols;
mod setup;
mod site;
