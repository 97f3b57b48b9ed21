//! Records the evidence for DOOR: which nodes take users, and which zones each of them can reach.
//!
//! Invariant: in doubt, a node neither reaches a zone nor misses it.

use world::{NodeId, ZoneId};

use super::Nemesis;
use crate::env::wires;
use crate::history::doors::{Door, Look, NodeLook};
use crate::host::node::Site;
use crate::schedule::loss::LATENCY_MAX_MS;
use crate::schedule::{Fault, Kind};
use crate::stage::Stage;

impl Nemesis {
    pub fn look(&self, stage: &Stage) -> Look {
        let running: Vec<&Site> =
            stage.sites.iter().map(|site| &**site).filter(|site| self.runs(site)).collect();
        let zones = stage.voters.iter().map(|voter| voter.id.zone());
        Look {
            at_ms: self.now_ms,
            nodes: running.iter().map(|site| self.look_at(stage, site)).collect(),
            well: zones.filter(|zone| self.is_well(stage, *zone)).collect(),
        }
    }

    /// Returns true if the node has started, and has not ended. turmoil keeps the tasks of a host that has, also
    /// if a fault then takes it down.
    fn runs(&self, site: &Site) -> bool {
        site.groups().is_some() && !self.ended.contains_key(&site.id) && !self.down.contains(&site.id)
    }

    fn look_at(&self, stage: &Stage, site: &Site) -> NodeLook {
        let node = site.id;
        let abroad = || stage.voters.iter().filter(|voter| voter.id.zone() != node.zone());
        let reached = abroad().filter(|voter| self.runs(voter) && self.is_sound(node, voter.id));
        let is_silent = |other: &Site| {
            self.down.contains(&other.id) || !self.links.lets_call(&site.name(), &other.name())
        };
        let only_calls = |other: &Site| {
            self.can_call(node, other.id) && !self.links.lets_call(&other.name(), &site.name())
        };
        let is_missed =
            |zone: &ZoneId| stage.sites.iter().all(|other| other.id.zone() != *zone || is_silent(other));
        NodeLook {
            node,
            door: door(site),
            is_voter: self.knobs.topology.is_voter(node),
            leads: site.groups().is_some_and(|host| host.status().iter().any(|group| group.is_leader)),
            reaches: reached.map(|voter| voter.id.zone()).collect(),
            misses: abroad().map(|voter| voter.id.zone()).filter(is_missed).collect(),
            is_firewalled: stage
                .sites
                .iter()
                .all(|other| other.id.zone() == node.zone() || only_calls(other)),
        }
    }

    fn is_well(&self, stage: &Stage, zone: ZoneId) -> bool {
        let sites = || stage.sites.iter().filter(|site| site.id.zone() == zone);
        let ill = [&self.harmed, &self.hampered, &self.swapped];
        sites().all(|site| {
            let has_sound_disk = !ill.iter().any(|nodes| nodes.contains(&site.id));
            self.runs(site) && has_sound_disk && sites().all(|other| self.is_sound(site.id, other.id))
        })
    }

    /// Returns true if messages between two nodes pass both ways, promptly and without loss.
    fn is_sound(&self, one: NodeId, other: NodeId) -> bool {
        self.can_call(one, other) && self.can_call(other, one)
    }

    /// Returns true if calls from one node to the other are answered, promptly and without loss.
    fn can_call(&self, one: NodeId, other: NodeId) -> bool {
        let spoils = |fault: &Fault| {
            let is_unsteady = match fault.kind {
                Kind::Flap | Kind::LoseMessages => true,
                Kind::Latency => fault.amount.unsigned_abs() > LATENCY_MAX_MS,
                _ => false,
            };
            let lies_between =
                || (fault.hits(one) && fault.faces(other)) || (fault.hits(other) && fault.faces(one));
            is_unsteady && (fault.from_ms..fault.to_ms).contains(&self.now_ms) && lies_between()
        };
        let works = self.links.all_work() || self.links.lets_call(&one.to_string(), &other.to_string());
        works && !self.schedule.faults.iter().any(spoils)
    }
}

fn door(site: &Site) -> Option<Door> {
    let ports = site.user_ports();
    let open = ports.iter().filter(|port| wires::listens(&site.name(), **port)).count();
    match open {
        _ if ports.is_empty() => None,
        0 => Some(Door::Closed),
        _ if open == ports.len() => Some(Door::Open),
        _ => Some(Door::Ajar),
    }
}
