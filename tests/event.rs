//! Events from the plan to the archive.

mod amended_event;
mod amendments;
mod archive;
mod demo;
mod large_budget;
mod lifecycle;
mod overlapping;
mod plan;
mod sponsor_stop;
mod whole_event;
mod zone_faults;
