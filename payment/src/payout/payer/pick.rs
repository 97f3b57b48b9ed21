//! Chooses the purses that a payer looks at next.
//!
//! Invariant I17: while first tries wait, repeats get only a small share of the calls. A halted payer goes on
//! reading purses and asking about orders that the back end has accepted; only its sends are limited to probes.

use std::time::Duration;

use ticket::id::BuildId;
use world::mutant::{Mutant, armed};

use super::schedule::{End, Lane, Memory};
use super::shared::{State, Trusted};
use crate::payout::id::PurseId;

/// First tries for each repeat, while both kinds wait.
const TRIES_PER_REPEAT: usize = 16;
/// Maximum number of purses of one lane of repeats that are handed out at once.
const REPEATS_MAX: usize = 128;

/// Purses of one build that its schedule has handed out.
pub(super) struct Picked {
    pub trusted: Trusted,
    pub purses: Vec<(PurseId, Memory)>,
}

/// The turns of lanes and builds.
#[derive(Debug, Default)]
pub(super) struct Picker {
    /// First tries that no repeat has been set off against.
    first_tries: usize,
    /// Purses that were taken as probes so far.
    probes: usize,
}

impl Picker {
    /// Takes the due purses of a build, among them at most `len` first tries.
    pub fn batch(&mut self, state: &mut State, build: BuildId, now: Duration, len: usize) -> Option<Picked> {
        let trusted = state.permit(build, now)?.clone();
        let is_halted = state.holds_back(&trusted);
        let schedule = &mut state.builds.get_mut(&build)?.schedule;
        // The oldest are the neighbours of the orders that caused the halt.
        let untried = if is_halted { 0 } else { len.div_ceil(2) };
        let mut purses = schedule.take(Lane::Untried, End::Newest, now, untried);
        purses.extend(schedule.take(Lane::News, End::Oldest, now, len - purses.len()));
        self.first_tries = (self.first_tries + purses.len()).min(REPEATS_MAX * TRIES_PER_REPEAT);

        let is_contested = !state.gate.is_halted() && state.has_first_tries(now);
        for lane in Lane::REPEATS {
            if is_halted && lane.has_failed() {
                continue;
            }
            let schedule = &mut state.builds.get_mut(&build)?.schedule;
            let mut room = REPEATS_MAX.min(len.div_ceil(2)).saturating_sub(schedule.handed_out(lane));
            if is_contested {
                room = room.min(self.first_tries / TRIES_PER_REPEAT);
            }
            let repeats = schedule.take(lane, End::Oldest, now, room);
            self.first_tries = self.first_tries.saturating_sub(repeats.len() * TRIES_PER_REPEAT);
            purses.extend(repeats);
        }
        (!purses.is_empty()).then_some(Picked { trusted, purses })
    }

    /// Takes the purse with which a halted payer tries the back end, if it is time: the one that has failed
    /// least, of each build in turn, and from both ends of the untried ones in turn.
    pub fn probe(&mut self, state: &mut State, now: Duration) -> Option<Picked> {
        if !state.gate.is_halted() {
            return None;
        }
        let mut lanes = Vec::new();
        if state.gate.admits_untried(now) && !armed(Mutant::BadPayeeHalts) {
            lanes.push(Lane::Untried);
        }
        if state.gate.admits_failed(now) {
            lanes.extend(Lane::FAILURES);
        }
        lanes.into_iter().find_map(|lane| self.probe_from(state, lane, now))
    }

    fn probe_from(&mut self, state: &mut State, lane: Lane, now: Duration) -> Option<Picked> {
        let waiting = state.builds.iter().filter(|(_, build)| build.schedule.has_due(&[lane], now));
        let permitted = waiting.filter_map(|(id, _)| state.permit(*id, now));
        let builds: Vec<&Trusted> = permitted.filter(|trusted| !trusted.is_late).collect();
        let round = self.probes.checked_div(builds.len())?;
        let trusted = builds[self.probes % builds.len()].clone();
        self.probes += 1;
        let end = if lane == Lane::Untried && round.is_multiple_of(2) { End::Newest } else { End::Oldest };
        let purses = state.builds.get_mut(&trusted.terms.build)?.schedule.take(lane, end, now, 1);
        Some(Picked { trusted, purses })
    }
}
