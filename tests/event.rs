//! Events from the plan to the archive.

mod amended_event;
mod amendments;
mod archive;
mod balances;
mod by_hand;
mod cash;
mod cells;
mod demo;
mod desk;
mod large_budget;
mod lifecycle;
mod next_event;
mod overlapping;
mod plan;
mod races;
mod run_page;
mod sponsor_stop;
mod verbs;
mod whole_event;
mod zone_faults;
