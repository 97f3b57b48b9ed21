//! The commands that determine who may issue which records, and the system group's procedure that decides
//! them. This module is pure. See `docs/design/claims.md`.
//!
//! ```text
//!   boot     takes the node's next boot epoch, and registers the key of its journal
//!   claim    takes an unclaimed place, if the boot epoch, the active zone's epoch and the event are current
//!   return   gives back the rest of this node's claim; only the first return counts
//!   event    activates, steers, closes or ends the event (see `lifecycle`), if its record is unchanged;
//!            the record of an event that another has succeeded is kept among the past ones
//!   amend    switches the event to another edition, if its record is unchanged and what it replaces is unclaimed
//!   expose   changes the node's counts of page views and their sum, if its counts are unchanged
//! ```
//! Invariant: in a running group, only this procedure changes these records, and the state machine encodes
//! them. Members of different versions apply the same log. So every version must interpret these records, and
//! a zone's record, exactly as this one does.
//!
//! The crate `node` checks that a command comes from the node that it names. `ticket::claims` resolves
//! overlapping ranges.

pub mod views;

use std::collections::BTreeMap;
use std::error::Error;

use bytes::Bytes;
use kvsvr::procedure::{Decision, Procedure, State};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use ticket::control::{
    BOOT_PREFIX, BootRecord, CLAIM_PREFIX, ClaimPlace, ClaimRecord, ControlError, ENDED_PREFIX, EVENT_KEY,
    FORMAT, ISSUER_PREFIX, IssuerRecord, PAST_PREFIX, ReturnRecord, ZoneRecord, ZoneState, boot_key, decode,
    encode, issuer_key, past_key, zone_key,
};
use ticket::id::{BuildId, FileNo, Owner};
use ticket::sign::VerifyingKey;
use ticket::view_counts::{node_views_key, view_sum_key};
use world::mutant::{Mutant, armed};
use world::{Epoch, NodeId, UnixMs};

use self::views::Views;
use crate::lifecycle::{self, Change};

/// Procedure of the system group.
pub const OWNERSHIP: Procedure = Procedure {
    tables: &[
        BOOT_PREFIX.as_bytes(),
        CLAIM_PREFIX.as_bytes(),
        ISSUER_PREFIX.as_bytes(),
        EVENT_KEY.as_bytes(),
        ENDED_PREFIX.as_bytes(),
        PAST_PREFIX.as_bytes(),
    ],
    decide,
};

/// A command as stored in the log. Like the records, it is JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Command {
    format: u32,
    pub node: NodeId,
    build: BuildId,
    pub step: Step,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase", deny_unknown_fields)]
pub enum Step {
    Boot {
        boot_epoch: u32,
        key: VerifyingKey,
    },
    Claim {
        place: ClaimPlace,
        record: ClaimRecord,
        event_revision: i64,
    },
    Return {
        place: ClaimPlace,
        first: u32,
        at_ms: UnixMs,
        #[serde(default, skip_serializing_if = "ticket::control::is_zero")]
        withheld: u64,
    },
    // The record is stored as it is sent: a member of an earlier version would drop fields.
    Event {
        change: Change,
        revision: Option<i64>,
        record: String,
        at_ms: UnixMs,
    },
    Amend {
        revision: i64,
        record: String,
        unclaimed: Vec<Unclaimed>,
    },
    Expose {
        revision: Option<i64>,
        pages: BTreeMap<String, Views>,
    },
}

/// The same place in consecutive files, which nobody may have claimed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Unclaimed {
    pub first: ClaimPlace,
    pub files: u16,
}

impl Unclaimed {
    /// Joins places that differ only by consecutive files, so that a command with many stays small.
    pub fn of(places: impl IntoIterator<Item = ClaimPlace>) -> Vec<Unclaimed> {
        let mut runs: Vec<Unclaimed> = Vec::new();
        for place in places {
            match runs.last_mut().filter(|run| run.files < u16::MAX && run.place(run.files) == place) {
                Some(run) => run.files += 1,
                None => runs.push(Unclaimed { first: place, files: 1 }),
            }
        }
        runs
    }

    fn place(&self, number: u16) -> ClaimPlace {
        ClaimPlace { file: FileNo(self.first.file.0.wrapping_add(u32::from(number))), ..self.first }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Answer {
    Done,
    /// The claim that already exists at this place, possibly from an earlier attempt.
    Claimed(ClaimRecord),
    /// Not done, and never will be: the event, the zone or the node's boot epoch has changed.
    Outdated,
}

impl Command {
    pub fn encode(node: NodeId, build: BuildId, step: Step) -> Bytes {
        encode(&Command { format: FORMAT, node, build, step }).into()
    }

    pub fn decode(command: &[u8]) -> Result<Command, ControlError> {
        decode("the command", command)
    }
}

fn read<T: DeserializeOwned>(state: &dyn State, key: &str) -> Result<Option<T>, ControlError> {
    state.get(key.as_bytes()).map(|value| decode(key, &value)).transpose()
}

type Writes = Vec<(String, Vec<u8>)>;

fn decision(answer: &Answer, writes: Writes) -> Decision {
    let writes = writes.into_iter().map(|(key, value)| (key.into(), value.into())).collect();
    Decision::new(writes, encode(answer).into())
}

fn decide(state: &dyn State, command: &Bytes) -> Result<Decision, Box<dyn Error>> {
    let Command { node, build, step, .. } = Command::decode(command)?;
    let last_boot = read(state, &boot_key(node))?.map(|last: BootRecord| last.boot_epoch);
    let outdated = || decision(&Answer::Outdated, Vec::new());
    let writes = match step {
        Step::Boot { boot_epoch, key } => {
            if last_boot.unwrap_or(0).checked_add(1) != Some(boot_epoch) {
                return Ok(outdated());
            }
            // The key of a journal comes with its start, so that no later process replaces it.
            vec![
                (boot_key(node), encode(&BootRecord { format: FORMAT, boot_epoch })),
                (
                    issuer_key(build, Owner { node, boot_epoch }),
                    encode(&IssuerRecord { format: FORMAT, key }),
                ),
            ]
        }
        Step::Claim { place, record, event_revision } => {
            if (record.format, record.node) != (FORMAT, node) || record.to <= place.from {
                let rule = "must cover at least one record and be in its own name";
                return Err(format!("a claim by {node} {rule}").into());
            }
            if let Some(stands) = read(state, &place.key(build))?.filter(|_| !armed(Mutant::ClaimOverwrites))
            {
                return Ok(decision(&Answer::Claimed(stands), Vec::new()));
            }
            let zone = read(state, &zone_key(node.zone()))?;
            let zone =
                zone.map_or((ZoneState::Active, Epoch::default()), |it: ZoneRecord| (it.state, it.epoch));
            let is_current = state.revision(EVENT_KEY.as_bytes()) == Some(event_revision)
                && last_boot == Some(record.boot_epoch)
                && (zone == (ZoneState::Active, record.zone_epoch) || armed(Mutant::ClaimNotFenced));
            if !is_current {
                return Ok(outdated());
            }
            vec![(place.key(build), encode(&record))]
        }
        Step::Return { place, first, at_ms, withheld } => {
            let key = place.return_key(build);
            match read::<ClaimRecord>(state, &place.key(build))? {
                Some(claim) if claim.node != node || first < place.from => {
                    return Err(format!("{node} cannot write {key}: it does not own this range").into());
                }
                Some(_) if state.get(key.as_bytes()).is_none() => {
                    vec![(key, encode(&ReturnRecord { format: FORMAT, first, at_ms, withheld }))]
                }
                // An earlier sending arrived; or a restored cluster lacks the claim, and nothing is left to return.
                _ => Vec::new(),
            }
        }
        Step::Event { change, revision, record, at_ms } => {
            let key = event_key(state, build);
            match state.get(key.as_bytes()) {
                // An earlier sending arrived.
                Some(stands) if stands == record => Vec::new(),
                _ if state.revision(key.as_bytes()) != revision => return Ok(outdated()),
                _ => change_event(state, (change, at_ms), build, record)?,
            }
        }
        Step::Amend { revision, record, unclaimed } => {
            return amend(state, build, (revision, record), &unclaimed);
        }
        Step::Expose { revision, pages } => return expose(state, (build, node), revision, pages),
    };
    Ok(decision(&Answer::Done, writes))
}

/// Switches the plan. A claim is thus either older than the switch and prevents it, or names the new record.
fn amend(
    state: &dyn State,
    build: BuildId,
    (revision, record): (i64, String),
    unclaimed: &[Unclaimed],
) -> Result<Decision, Box<dyn Error>> {
    let before = state.get(EVENT_KEY.as_bytes()).ok_or("no event is active")?;
    // An earlier sending arrived.
    if before == record {
        return Ok(decision(&Answer::Done, Vec::new()));
    }
    let mut places = unclaimed.iter().flat_map(|run| (0..run.files).map(|number| run.place(number)));
    let is_claimed = places.any(|place| state.get(place.key(build).as_bytes()).is_some());
    let is_current = state.revision(EVENT_KEY.as_bytes()) == Some(revision);
    if !is_current || (is_claimed && !armed(Mutant::AmendIgnoresClaims)) {
        return Ok(decision(&Answer::Outdated, Vec::new()));
    }
    lifecycle::check_amendment(&before, record.as_bytes(), build)?;
    Ok(decision(&Answer::Done, vec![(EVENT_KEY.to_owned(), record.into_bytes())]))
}

fn expose(
    state: &dyn State,
    (build, node): (BuildId, NodeId),
    revision: Option<i64>,
    pages: BTreeMap<String, Views>,
) -> Result<Decision, Box<dyn Error>> {
    let sum_key = view_sum_key(build);
    let own_key = node_views_key(build, node);
    let sum = read(state, &sum_key)?.ok_or("the event has no sum of page views")?;
    let own = read(state, &own_key)?.unwrap_or_default();
    let is_current = state.revision(own_key.as_bytes()) == revision;
    Ok(match views::count(sum, own, pages).filter(|_| is_current) {
        Some((sum, own)) => decision(&Answer::Done, vec![(sum_key, encode(&sum)), (own_key, encode(&own))]),
        None => decision(&Answer::Outdated, Vec::new()),
    })
}

/// Returns the key of the record that a change of this build's event replaces. Logs of earlier versions have
/// no past events, so their changes all go to the active one.
fn event_key(state: &dyn State, build: BuildId) -> String {
    let past = past_key(build);
    if state.get(past.as_bytes()).is_some() { past } else { EVENT_KEY.to_owned() }
}

fn change_event(
    state: &dyn State,
    (change, at_ms): (Change, UnixMs),
    build: BuildId,
    record: String,
) -> Result<Writes, Box<dyn Error>> {
    let key = event_key(state, build);
    if key != EVENT_KEY && !matches!(change, Change::Close | Change::End) {
        return Err(
            format!("the event of build {build} is a past one, and can only be closed or ended").into()
        );
    }
    let before = state.get(key.as_bytes());
    let ended = format!("{ENDED_PREFIX}{build}");
    lifecycle::check(change, (before.as_deref(), record.as_bytes()), build, at_ms)?;
    if state.get(ended.as_bytes()).is_some() {
        return Err(format!(
            "the event of build {build} has already ended in this cluster: build the plan again"
        )
        .into());
    }
    let mut writes = vec![(key, record.into_bytes())];
    if let Some(replaced) = before.filter(|_| change == Change::Succeed) {
        writes.push((past_key(lifecycle::build_of(&replaced)?), replaced.to_vec()));
    }
    writes.extend((change == Change::End).then_some((ended, Vec::new())));
    Ok(writes)
}

#[cfg(test)]
mod tests;
