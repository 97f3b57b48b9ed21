//! A node's short memory of its exchanges with one other zone, from which it writes its [`LinkReport`]. Pure.
//!
//! Invariant: its size does not grow with time.

use std::collections::VecDeque;
use std::time::Duration;

use crate::api::activity::LinkReport;

/// Time for which a break counts. Nodes ask once a second.
const BREAKS_KEPT_FOR: Duration = Duration::from_secs(120);
/// Number of answers whose median counts. One delay makes no link slow, and one quick answer hides no stalls.
const ROUND_TRIPS_KEPT: usize = 5;
/// Pause after which the other zone has stopped calling. One call may take two seconds.
const CALLS_APART_MAX: Duration = Duration::from_secs(3);
/// Time without a call after which a zone that still answers cannot get through. It asks once a second.
const UNCALLED_AFTER: Duration = Duration::from_millis(1_500);

/// All times are uptimes.
#[derive(Debug, Default)]
pub struct LinkLog {
    answered_at: Option<Duration>,
    round_trips: VecDeque<Duration>,
    is_broken: bool,
    breaks: VecDeque<Duration>,
    /// The first and the last of the other zone's calls since their last pause.
    calls: Option<(Duration, Duration)>,
}

impl LinkLog {
    pub fn note_answer(&mut self, asked: Duration, now: Duration) {
        if self.round_trips.len() == ROUND_TRIPS_KEPT {
            self.round_trips.pop_front();
        }
        self.round_trips.push_back(now.saturating_sub(asked));
        self.answered_at = Some(now);
        self.is_broken = false;
    }

    /// Notes a request without an answer. Several in a row are one break.
    pub fn note_silence(&mut self, now: Duration) {
        self.breaks.retain(|at| now < *at + BREAKS_KEPT_FOR);
        if self.answered_at.is_some() && !self.is_broken {
            self.breaks.push_back(now);
        }
        self.is_broken = true;
    }

    /// Notes that a node of the other zone has asked this one.
    pub fn note_call(&mut self, now: Duration) {
        let first = self.calling_since(now).unwrap_or(now);
        self.calls = Some((first, now));
    }

    /// Returns true if the other zone still answers this node, but its own calls have stopped arriving.
    pub fn is_outbound_only(&self) -> bool {
        let times = self.calls.zip(self.answered_at).filter(|_| !self.is_broken);
        times.is_some_and(|((_, called_at), answered_at)| called_at + UNCALLED_AFTER < answered_at)
    }

    fn calling_since(&self, now: Duration) -> Option<Duration> {
        self.calls.filter(|(_, last)| now <= *last + CALLS_APART_MAX).map(|(first, _)| first)
    }

    /// Returns `None` while the zone has never answered and does not call.
    pub fn report(&self, now: Duration) -> Option<LinkReport> {
        let in_ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let is_full = self.round_trips.len() == ROUND_TRIPS_KEPT;
        let mut sorted = Vec::from_iter(self.round_trips.iter().copied());
        sorted.sort_unstable();
        let median = sorted.get(ROUND_TRIPS_KEPT / 2).filter(|_| is_full);
        Some(LinkReport {
            silent_ms: in_ms(now.saturating_sub(self.answered_at.or(self.calling_since(now))?)),
            round_trip_ms: self.round_trips.back().copied().map_or(0, in_ms),
            median_round_trip_ms: median.copied().map_or(0, in_ms),
            breaks: self.breaks.iter().filter(|at| now < **at + BREAKS_KEPT_FOR).count(),
            calling_ms: self.calling_since(now).map_or(0, |first| in_ms(now.saturating_sub(first))),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_zone_that_calls_and_has_never_answered_is_silent_since_its_first_call() {
        let second = Duration::from_secs;
        let mut log = LinkLog::default();
        log.note_silence(second(1));
        assert!(log.report(second(1)).is_none());
        (2..=9).for_each(|at| log.note_call(second(at)));
        let report = log.report(second(9)).expect("it calls");
        assert_eq!((report.silent_ms, report.calling_ms), (7_000, 7_000));
    }

    #[test]
    fn a_zone_that_stalls_most_of_the_time_has_a_long_round_trip_and_one_delay_does_not() {
        let median_ms = |round_trips_ms: [u64; ROUND_TRIPS_KEPT]| {
            let mut log = LinkLog::default();
            for round_trip_ms in round_trips_ms {
                log.note_answer(Duration::ZERO, Duration::from_millis(round_trip_ms));
            }
            log.report(Duration::from_secs(1)).expect("it answers").median_round_trip_ms
        };
        assert_eq!(median_ms([1, 300, 600, 200, 500]), 300);
        assert_eq!(median_ms([1, 900, 1, 900, 1]), 1);
    }

    #[test]
    fn a_link_is_outbound_only_while_answers_come_and_calls_do_not() {
        let second = Duration::from_secs;
        let mut log = LinkLog::default();
        log.note_answer(second(9), second(9));
        assert!(!log.is_outbound_only(), "without certificates no call is ever noted");
        log.note_call(second(10));
        log.note_answer(second(11), second(11));
        assert!(!log.is_outbound_only());
        log.note_answer(second(12), second(12));
        assert!(log.is_outbound_only());
        log.note_silence(second(13));
        assert!(!log.is_outbound_only(), "it is cut both ways");
        log.note_answer(second(14), second(14));
        log.note_call(second(14));
        assert!(!log.is_outbound_only());
    }
}
