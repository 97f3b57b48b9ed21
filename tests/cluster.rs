//! Zones, nodes and their storage: setting them up, changing them and losing them.

mod closed_ports;
mod damaged_log;
mod drain;
mod failover;
mod group_counts;
mod lost_zone;
mod nodes;
mod old_file;
mod placement;
mod setup;
mod shutdown;
mod site;
mod wall_clock;
mod wiped_disk;
