//! Disk faults (lost, swapped, damaged, full, slow, stalled), and the replacement of damaged disks.
//!
//! Invariant: a lost or damaged disk is replaced by an empty one. That happens when `lose-disk` ends, when
//! the node has refused to start on the disk, or when all faults end.

use std::path::Path;
use std::sync::Arc;

use rand::RngExt;
use replica::engine::sim::Faults;
use replica::identity;
use ticket::manifest::FileEntry;
use world::NodeId;

use super::{Later, Nemesis};
use crate::env::time::EPOCH_MS;
use crate::history::OperatorCall;
use crate::host::node::{DATA_DIR, Site};
use crate::host::orders::Given;
use crate::knobs::Scenario;
use crate::schedule::{Build, Damage, Expect, Fault, Kind, Order, Store, TicketDamage};
use crate::stage::Stage;

/// Time before a slot from which on a node may have loaded its files already.
const TAKEN_UP_BEFORE_MS: u64 = 1_200;

impl Nemesis {
    /// Ends a node's process and harms its disk as the fault says; returns true if it happened.
    pub(super) fn take_down(&mut self, stage: &mut Stage, number: usize, fault: &Fault, site: &Site) -> bool {
        let keeps = matches!(fault.kind, Kind::PowerCut | Kind::LoseDisk);
        let stopped =
            self.stop(stage, site, keeps.then(|| usize::try_from(fault.amount).unwrap_or_default()));
        let (store, damage) = match fault.kind {
            Kind::FileMissing(store) => (store, Damage::Missing),
            Kind::FileTruncated(store) => (store, Damage::Truncated),
            Kind::FileRolledBack(store) => (store, Damage::RolledBack),
            Kind::LoseDisk => {
                site.lose_disk();
                self.harmed.insert(site.id);
                self.plan(fault.from_ms.midpoint(fault.to_ms), Later::Again(number));
                return true;
            }
            _ => return stopped,
        };
        let file = site.damage(store, damage, &mut |n| self.chance.random_range(0..n));
        tracing::info!(target: "sim::nemesis", node = %site.id, ?file, "damaged");
        if file.is_some() {
            self.harmed.insert(site.id);
        }
        file.is_some()
    }

    /// Cuts the power of two machines and starts them on each other's disk, or on their own again.
    pub(super) fn swap(&mut self, stage: &mut Stage, victims: &[Arc<Site>]) -> bool {
        let [one, other] = victims else { return false };
        for site in victims {
            self.stop(stage, site, Some(0));
            // An empty disk belongs to the node that starts on it first: its own will refuse it.
            let is_empty = site.disk().content(&Path::new(DATA_DIR).join(identity::FILE_NAME)).is_none();
            if is_empty && !self.swapped.contains(&site.id) {
                self.harmed.insert(site.id);
            }
        }
        one.exchange(other);
        for site in victims {
            if !self.swapped.remove(&site.id) {
                self.swapped.insert(site.id);
            }
            self.start(stage, site);
        }
        true
    }

    /// Harms the disk of a running node; returns true if it happened.
    pub(super) fn spoil(&mut self, stage: &Stage, fault: &Fault, site: &Site) -> bool {
        match fault.kind {
            Kind::SlowDisk => {
                self.hampered.insert(site.id);
                site.storage().slow_down(fault.amount.unsigned_abs());
            }
            Kind::StalledStore => {
                self.hampered.insert(site.id);
                site.storage().set_stalled(true);
            }
            Kind::FullDisk => {
                self.hampered.insert(site.id);
                site.disk().set_full(true);
                let full = Faults { full_after_bytes: Some(0), ..Faults::default() };
                site.storage().log.set_faults(full);
                site.storage().state.set_faults(full);
            }
            Kind::FailSync => {
                let failing = Faults { fail_next_sync: true, ..Faults::default() };
                site.storage().log.set_faults(failing);
            }
            // While disks are exchanged this would hit another zone's, and two zones' disks must survive.
            Kind::BitRot(_) if self.swapped.contains(&site.id) => return false,
            Kind::BitRot(store) => {
                let rotten = (0..fault.amount).filter(|_| self.rot(site, store)).count() > 0;
                if rotten {
                    self.harmed.insert(site.id);
                }
                return rotten;
            }
            Kind::DamageTicketFile(damage) => return self.damage_ticket_file(stage, site, damage),
            _ => return false,
        }
        true
    }

    fn rot(&mut self, site: &Site, store: Store) -> bool {
        let draw = &mut |n: usize| self.chance.random_range(0..n);
        match store {
            Store::Log => site.storage().log.rot(draw),
            Store::State => site.storage().state.rot(draw),
            // Half of the time, hit one of the small documents that a node trusts about itself.
            Store::Files => {
                let part = if draw(2) == 0 { ".json" } else { DATA_DIR };
                site.disk().rot(part, draw).is_some()
            }
        }
    }

    /// Installs an empty disk, starts the node, and has the operator replace a voter and push the files.
    pub(super) fn replace_disk(&mut self, stage: &mut Stage, site: &Site) {
        if stage.sim.is_host_running(site.name()) {
            stage.sim.crash(site.name());
        }
        site.cut_power(&mut |n| n - 1);
        site.lose_disk();
        site.install_secrets();
        self.harmed.remove(&site.id);
        self.start(stage, site);
        let push = (self.knobs.scenario == Scenario::Event).then_some(Order::Push(Build::First));
        let replace = self.knobs.is_storage(site.id).then_some(Order::Replace(site.id));
        for order in replace.into_iter().chain(push) {
            let call = OperatorCall { order, expect: Expect::Any };
            // Without a receiver the run has no operator.
            let _ = stage.orders.send(Given { call, until_done: true });
        }
    }

    /// Damages the node's copy of a file that it is to issue from in a later slot.
    fn damage_ticket_file(&mut self, stage: &Stage, site: &Site, damage: TicketDamage) -> bool {
        let Some((entry, build)) = self.next_file_of(stage, site.id) else { return false };
        let disk = site.disk();
        let folder = Path::new(DATA_DIR).join("tickets").join(build);
        let path = entry.path_in(&folder);
        let Some(whole) = disk.content(&path) else { return false };
        let draw = self.chance.random_range(0..whole.len().max(1));
        let forged = match damage {
            TicketDamage::Missing => None,
            TicketDamage::Truncated => Some(whole[..draw].to_vec()),
            TicketDamage::Altered => {
                Some(whole.iter().enumerate().map(|(at, byte)| byte ^ u8::from(at == draw)).collect())
            }
            TicketDamage::Exchanged => {
                let other = tickets(stage).into_iter().find(|other| other.no != entry.no);
                other.and_then(|other| disk.content(&other.path_in(&folder)))
            }
            TicketDamage::StaleBuild => {
                let below = entry.path_in(Path::new(""));
                stage.stale.as_ref().and_then(|stale| stale.file(&below)).map(<[u8]>::to_vec)
            }
        };
        if damage != TicketDamage::Missing && forged.is_none() {
            return false;
        }
        disk.forge(&path, forged);
        stage.shared.evidence().damaged_ticket_files.insert((site.id, entry.slot, entry.no));
        tracing::info!(target: "sim::nemesis", node = %site.id, file = %entry.no, slot = %entry.slot, ?damage, "a ticket file is damaged");
        true
    }

    fn next_file_of(&self, stage: &Stage, node: NodeId) -> Option<(FileEntry, String)> {
        let event = stage.shared.event.lock().clone()?;
        let tickets = tickets(stage);
        let now_ms = EPOCH_MS + self.now_ms;
        let to_come = event.slots.iter().filter(|slot| now_ms + TAKEN_UP_BEFORE_MS < slot.start_ms.0);
        let evidence = stage.shared.evidence();
        let damaged = &evidence.damaged_ticket_files;
        let mut files = to_come.flat_map(|slot| tickets.iter().filter(|file| file.slot == slot.slot));
        let file = files.find(|file| file.home == node && !damaged.contains(&(node, file.slot, file.no)))?;
        Some((file.clone(), event.build.to_string()))
    }
}

/// Returns the files of the plan in force.
fn tickets(stage: &Stage) -> Vec<FileEntry> {
    stage.shared.in_force().map(|known| known.dir.roster.files.clone()).unwrap_or_default()
}

/// Makes a disk fast again, with free space.
pub(super) fn mend(site: &Site) {
    site.storage().slow_down(0);
    site.storage().set_stalled(false);
    site.storage().log.set_faults(Faults::default());
    site.storage().state.set_faults(Faults::default());
    site.disk().set_full(false);
}
