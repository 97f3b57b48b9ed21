//! Starts, continues and ends each kind of fault.
//!
//! Invariant: ending a fault undoes it.

use std::sync::Arc;

use rand::RngExt;
use rand::seq::IndexedRandom;
use world::NodeId;

use super::links::{Reason, delay};
use super::{Later, Nemesis, on_disks};
use crate::bank::FailureMode;
use crate::client_faults::Burst;
use crate::evidence::Surge;
use crate::history::OperatorCall;
use crate::history::conditions::Illness;
use crate::host::controller::ControllerTask;
use crate::host::node::{Push, Site};
use crate::host::orders::Given;
use crate::knobs::Scenario;
use crate::schedule::fault::{Aim, Effect};
use crate::schedule::loss::expected_in_loss;
use crate::schedule::{Command, Expect, Fault, Kind};
use crate::stage::Stage;
use crate::target::Target;

impl Nemesis {
    /// Returns a fault of the schedule with its victims.
    fn fault(&self, stage: &Stage, number: usize) -> (Fault, Vec<Arc<Site>>) {
        let fault = self.schedule.faults[number].clone();
        let victims = stage.sites.iter().filter(|site| fault.hits(site.id)).map(Arc::clone).collect();
        (fault, victims)
    }

    pub(super) fn begin(&mut self, stage: &mut Stage, number: usize) {
        let (fault, victims) = self.fault(stage, number);
        let row = fault.kind.row();
        if !self.knobs.engine.plays(row.class) {
            return self.count(&format!("not-played:{}", row.name));
        }
        let happened = self.act(stage, number, &fault, &victims);
        tracing::info!(target: "sim::nemesis", happened, %fault);
        if happened {
            self.count(row.name);
        }
    }

    /// Starts a fault; returns true if it happened.
    fn act(&mut self, stage: &mut Stage, number: usize, fault: &Fault, victims: &[Arc<Site>]) -> bool {
        let row = fault.kind.row();
        match (fault.kind, row.aim, row.effect) {
            (Kind::Pause, ..) | (_, Aim::Links, _) => self.strain(stage, number, fault),
            (Kind::StopSettlers, ..) | (_, Aim::All | Aim::Zone, _) => {
                self.act_outside(stage, number, fault, victims)
            }
            (Kind::Elect, ..) => {
                let group = stage.groups.choose(&mut self.chance).copied();
                let group = group.filter(|_| self.chance.random_ratio(1, 2));
                each(victims, |site| site.push(Push::Elect(group)))
            }
            (_, Aim::Pair, _) => self.swap(stage, victims),
            (_, Aim::Nodes, Effect::Outage) => {
                each(victims, |site| self.take_down(stage, number, fault, site))
            }
            (_, Aim::Nodes, _) => each(victims, |site| self.act_at(stage, fault, site)),
        }
    }

    /// Starts a fault at a running node; returns true if it happened.
    fn act_at(&mut self, stage: &Stage, fault: &Fault, site: &Site) -> bool {
        if matches!(fault.kind, Kind::ClockJump | Kind::ClockDrift) {
            stage.shared.evidence().payouts.clocks_wrong_from_ms.get_or_insert(fault.from_ms);
        }
        match fault.kind {
            Kind::ClockJump => site.clock.jump(fault.amount),
            Kind::ClockDrift => site.clock.drift(fault.amount),
            Kind::Surge => {
                site.processor.set_slow(true);
                stage.shared.evidence().conditions.note(site.id, Illness::Crowd, true, self.now_ms);
                let factor = u32::try_from(fault.amount).unwrap_or_default();
                stage
                    .shared
                    .client_faults
                    .surges
                    .lock()
                    .push((site.id, Burst { factor, until_ms: fault.to_ms }));
                return self.knobs.scenario == Scenario::Event;
            }
            Kind::TransferLeader => return self.hand_over(stage, site.id),
            Kind::Snapshot => return site.push(Push::Snapshot),
            _ => return self.spoil(stage, fault, site),
        }
        true
    }

    /// Starts a fault of users, clients, settlers or the bank; returns true if it happened.
    fn act_outside(&self, stage: &Stage, number: usize, fault: &Fault, victims: &[Arc<Site>]) -> bool {
        let faults = &stage.shared.client_faults;
        let amount = u32::try_from(fault.amount).unwrap_or_default();
        match fault.kind {
            Kind::Burst => faults.burst(amount, fault.to_ms),
            Kind::CrashCrowd => {
                faults.devices.crash(amount);
                faults.apps.crash(amount);
                stage.shared.evidence().reconnects_ms.push(self.now_ms);
            }
            Kind::RepeatMessages => faults.send_twice(amount),
            Kind::StopSettlers => {
                faults.stop_consumers(fault.to_ms);
                // A node that is down has nothing to pause; when it starts, it settles.
                each(victims, |site| site.push(Push::PauseSettling(true)));
            }
            Kind::BankFault(how) => {
                faults.bank.lock().push(FailureMode { fault: how, percent: amount, until_ms: fault.to_ms });
                return self.knobs.scenario == Scenario::Event;
            }
            Kind::OldController(verb) => {
                let [Target::Zone(zone)] = fault.place[..] else { return false };
                // Without a receiver the run has no operator.
                let _ = stage.tasks.send(ControllerTask::Remember(number, zone, verb));
            }
            _ => return false,
        }
        true
    }

    /// Continues a fault that comes and goes.
    pub(super) fn again(&mut self, stage: &mut Stage, number: usize) {
        let (fault, victims) = self.fault(stage, number);
        let pause_ms = match fault.kind {
            Kind::Flap => self.flap(stage, number, &fault),
            Kind::LoseMessages => self.lose(stage, &fault),
            // The node starts on its empty disk, but cannot rejoin until the member is replaced.
            _ => return victims.iter().for_each(|site| self.restart(stage, site)),
        };
        if self.now_ms + pause_ms < fault.to_ms {
            self.plan(self.now_ms + pause_ms, Later::Again(number));
        }
    }

    fn restart(&mut self, stage: &mut Stage, site: &Site) {
        if self.down.contains(&site.id) {
            self.start(stage, site);
        }
    }

    pub(super) fn end(&mut self, stage: &mut Stage, number: usize) {
        let (fault, victims) = self.fault(stage, number);
        tracing::info!(target: "sim::nemesis", %fault, "ends");
        match fault.kind {
            Kind::Latency => delay(stage, &fault, &self.knobs.latency_ms),
            Kind::RepeatMessages => stage.shared.client_faults.send_twice(0),
            Kind::SwapDisks => drop(self.swap(stage, &victims)),
            Kind::OldController(_) => drop(stage.tasks.send(ControllerTask::Act(number))),
            _ => {}
        }
        if self.links.mend(Reason::Fault(number)) {
            self.links.tell(&stage.sim);
        }
        for site in victims {
            match fault.kind {
                Kind::SlowDisk | Kind::StalledStore | Kind::FullDisk => {
                    self.hampered.remove(&site.id);
                    on_disks::mend(&site);
                }
                Kind::ClockJump | Kind::ClockDrift => site.clock.set_right(),
                Kind::Surge => {
                    let mut evidence = stage.shared.evidence();
                    let turns = site.processor.set_slow(false);
                    evidence.conditions.note(site.id, Illness::Crowd, false, self.now_ms);
                    evidence.surges.push(Surge { node: site.id, time_ms: fault.from_ms..fault.to_ms, turns });
                }
                Kind::StopSettlers => drop(site.push(Push::PauseSettling(false))),
                Kind::LoseDisk if self.harmed.contains(&site.id) => self.replace_disk(stage, &site),
                _ if fault.stops(site.id) => self.restart(stage, &site),
                _ => {}
            }
        }
    }

    pub(super) fn give_order(&mut self, stage: &Stage, number: usize) {
        let command = &self.schedule.commands[number];
        let Command { order, mut expect, times, .. } = *command;
        if expect == Expect::Any
            && self.knobs.scenario == Scenario::Event
            && let Some(certain) = expected_in_loss(&self.schedule, &self.knobs.topology.voters(), command)
        {
            expect = certain;
            self.count("advice-judged");
        }
        for _ in 0..times {
            // Without a receiver the run has no operator.
            let _ = stage.orders.send(Given { call: OperatorCall { order, expect }, until_done: false });
        }
        self.count("operator");
    }

    fn hand_over(&mut self, stage: &Stage, to: NodeId) -> bool {
        let Some(group) = stage.groups.choose(&mut self.chance).copied() else { return false };
        let leads = |site: &&Arc<Site>| {
            let status = site.groups().map(|host| host.status()).unwrap_or_default();
            status.iter().any(|status| status.group == group && status.is_leader)
        };
        let leader = stage.sites.iter().find(leads).filter(|leader| leader.id != to);
        leader.is_some_and(|leader| leader.push(Push::Transfer(group, to)))
    }
}

/// Acts on every victim; returns true if any was affected.
fn each(victims: &[Arc<Site>], act: impl FnMut(&Arc<Site>) -> bool) -> bool {
    victims.iter().map(act).filter(|happened| *happened).count() > 0
}
