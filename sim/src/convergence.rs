//! Collects the evidence for I10: each replica's status, the contents of its engine, and each zone's probes.
//!
//! Invariant: states are compared by the contents of the engines, not by what nodes report.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use admin::cluster::placement::Placement;
use replica::member::Member;
use world::GroupId;

use crate::evidence::Evidence;
use crate::host::node::Site;
use crate::oracle::i10_convergence::{self, Healed, Replica};
use crate::stage::Stage;

/// Describes the first convergence condition that is not met yet.
pub(crate) fn first_unmet(stage: &Stage, evidence: &Evidence, after_ms: u64) -> Option<String> {
    let unmet = |with_states| i10_convergence::unmet(&healed(stage, evidence, after_ms, with_states));
    unmet(false).or_else(|| unmet(true))
}

/// Records the groups that a surviving zone leads, between the loss of a zone and its deadline.
pub(crate) fn record_survivors(stage: &Stage, now_ms: u64) {
    let mut evidence = stage.shared.evidence();
    let Some(survival) = &mut evidence.survival else { return };
    let loss = survival.loss;
    if !(loss.from_ms..=loss.deadline_ms).contains(&now_ms) {
        return;
    }
    let survivors = stage.sites.iter().filter(|site| site.id.zone() != loss.zone);
    let statuses = survivors.filter_map(|site| site.groups()).flat_map(|host| host.status());
    for status in statuses.filter(|status| status.is_leader) {
        survival.saw_leader(status.group.0, status.last_index, status.applied_index, now_ms);
    }
}

/// Records the sets of voters that the leaders have now, if groups move.
pub(crate) fn record_voters(stage: &Stage, now_ms: u64) {
    let hosts = stage.sites.iter().filter(|_| stage.has_moves).filter_map(|site| site.groups());
    for host in hosts {
        for id in &stage.groups {
            let Some(group) = host.group(*id).filter(|group| group.is_leader()) else { continue };
            for voters in group.members().majorities {
                let nodes = voters.iter().map(|voter| voter.node).collect();
                stage.shared.evidence().voter_sets.entry((id.0, nodes)).or_insert(now_ms);
            }
        }
    }
}

/// Gathers the evidence of I10. States are hashed only on request, because that takes time.
pub fn healed(stage: &Stage, evidence: &Evidence, after_ms: u64, with_states: bool) -> Healed {
    let mut replicas = Vec::new();
    let mut members = BTreeSet::new();
    let mut left_over = Vec::new();
    for site in &stage.sites {
        let Some(host) = site.groups() else { continue };
        let mut hashes = if with_states { hashes(site) } else { BTreeMap::new() };
        members.insert(host.identity().member.to_string());
        for status in host.status() {
            let voting = status.members.iter().filter(|member| member.votes);
            replicas.push(Replica {
                group: status.group.0,
                node: site.id,
                leader: status.leader,
                term: status.term,
                last_log: status.last_index,
                applied: status.applied_index,
                state_hash: hashes.remove(&status.group).unwrap_or_default(),
                leads: status.is_leader,
                voters: voting.map(|member| member.member.to_string()).collect(),
                others: status.members.iter().filter(|member| !member.votes).count()
                    + usize::from(status.joint),
            });
        }
        left_over.extend(
            hashes.into_keys().filter(|group| stage.groups.contains(group)).map(|group| (site.id, group.0)),
        );
    }
    let places = || evidence.placement.iter().flat_map(Placement::places);
    let unsettled = evidence.closing.as_ref().map(|closing| {
        let outstanding = &closing.after.outstanding;
        outstanding.ready + outstanding.in_flight + outstanding.delayed
    });
    Healed {
        after_ms,
        nodes: stage.voters.iter().map(|site| site.id).collect(),
        down: stage.sites.iter().filter(|site| site.groups().is_none()).map(|site| site.id).collect(),
        members,
        holders: places().map(|(group, place)| (group.0, place.holders.iter().copied().collect())).collect(),
        is_moving: stage.has_moves && !evidence.placement.as_ref().is_some_and(Placement::is_settled),
        left_over,
        groups: stage.groups.iter().map(|group| group.0).collect(),
        replicas,
        probes: evidence.probes.clone(),
        unsettled,
    }
}

/// Hashes each group's state. Keys are laid out as in `replica::state`: group, generation, the
/// machine's key. Generations differ where a snapshot was received, so they are left out.
fn hashes(site: &Site) -> BTreeMap<GroupId, String> {
    let mut states: BTreeMap<(u32, u32), blake3::Hasher> = BTreeMap::new();
    let Some(state) = site.storage().state.view() else { return BTreeMap::new() };
    let scanned = state.scan(&[], &[], false, &mut |key, value| {
        let number =
            |at: usize| key.get(at..at + 4).and_then(|raw| raw.try_into().ok()).map(u32::from_be_bytes);
        if let (Some(group), Some(generation), Some(own)) = (number(0), number(4), key.get(8..))
            && generation > 0
        {
            let hasher = states.entry((group, generation)).or_default();
            hasher.update(&(own.len() as u64).to_be_bytes()).update(own);
            hasher.update(&(value.len() as u64).to_be_bytes()).update(value);
        }
        ControlFlow::Continue(())
    });
    if let Err(error) = scanned {
        return BTreeMap::from([(GroupId(0), error.to_string())]);
    }
    // In ascending order: the highest generation, which is the one in force, stays.
    let hashed = states.into_iter().map(|((group, _), hasher)| (GroupId(group), hasher.finalize()));
    hashed.map(|(group, hash)| (group, hash.to_hex().to_string())).collect()
}
