//! Overload protection: how often users may shake, and which calls a node admits, decided by how long calls wait.
//!
//! First the node asks for an interval between two shakes of a user ([`Throttle`]). That moves the line to the users'
//! devices, and costs nothing, while a refusal costs nearly as much as a shake. If the line stays, it refuses.
//!
//! Calls have priorities: opens before shakes before everything else, and within a class one of 128 groups of users,
//! drawn anew every hour, so that nobody loses all evening. A level cuts this order: what stands below is refused at
//! once, and the caller learns the level. So do Tencent's services (Zhou et al., *Overload Control
//! for Scaling WeChat Microservices*, 2018); how far the level moves is decided otherwise here, see ADR 0045.
//!
//! Invariants: a call is refused only if those of lower priority are; so few calls that they cannot be what overloads a
//! node are never refused, but for operators ([`floor`]).

use std::time::Duration;

use access_client::priority::{Class, GROUPS};
use ticket::rules::Degrade;

/// Shortest time between two decisions.
pub(crate) const WINDOW: Duration = Duration::from_millis(30);
/// Wait from which on calls are refused. Callers who ask again as soon as they are answered stand in line, too: each waits
/// for all others, five thousand of them for 40 ms. That line does not grow, and refusing them serves nobody sooner.
const LATE_WAIT_S: f64 = 0.060;
/// Times that such a line is served first, and the least and most seconds: an interval acts only when the users come back
/// who were told it.
const PATIENCE: (f64, f64, f64) = (6.0, 1.0, 8.0);
/// Part of its greatest length below which a line is going away, and gets three times that patience.
const SHRUNK: f64 = 0.8;
/// Wait that is aimed at then. It is above that of the interval, so that refusals end where users obey.
const TARGET_WAIT_S: f64 = 0.025;
/// Part of the budget that a window takes for each [`TARGET_WAIT_S`] above the target, or adds below it.
const STEP: f64 = 0.005;
/// Part that it takes for each [`TARGET_WAIT_S`] by which the wait grew since the last window. With more the
/// budget swings, and the processor idles between two lines.
const TREND: f64 = 0.14;
/// Most that one window adds and takes.
const CHANGE: (f64, f64) = (-0.1, 0.7);
/// The budget ends when it is this many times the demand. If it ended with the last refusal, the line would have to grow to
/// [`LATE_WAIT_S`] again whenever those come back who were refused.
const SPARE: f64 = 2.0;
/// Calls a second that are always admitted: about a hundredth of a processor's time.
const ADMITTED_MIN_PER_S: f64 = 1_000.0;

pub(crate) const CLASSES: usize = 3;
const ALL: [Class; CLASSES] = [Class::Other, Class::Shake, Class::Open];
/// Shortest and longest time, in seconds, after which those who are refused may ask again.
const REST_S: (f64, f64) = (0.5, 30.0);
/// Seconds by which that time grows in a second with too many refusals; it shrinks by one in others.
const REST_GROWTH: f64 = 10.0;
/// Refusals that the node bears for each call that it serves. They are cheap, not free.
const REFUSED_PER_SERVED_MAX: f64 = 0.1;

/// Returns the lowest level that operators allow.
pub(crate) fn floor(degrade: Degrade) -> u16 {
    match degrade {
        Degrade::L0 => 0,
        Degrade::L1 | Degrade::L2 => Class::Shake.priorities().start,
        Degrade::L3 => Class::Shake.priorities().end - GROUPS / 4,
        Degrade::L4 => Class::Open.priorities().start,
    }
}

/// The automatic part of the interval between two shakes of a user.
///
/// A user's round is wait plus interval, so another interval acts only a round later: too late for a processor that slows
/// down. Therefore about half of the replies are exempt from it. Their users are back soon, and fewer are exempt as soon as the
/// line grows, while the interval follows slowly: mid-ranging control (Allison and Isaksson, 1998).
#[derive(Debug, Default)]
pub(crate) struct Throttle {
    interval_s: f64,
    /// Shortest wait in the last window.
    wait_s: f64,
    /// Calls a second that were served while a line stood.
    capacity_per_s: f64,
    /// Rounds since a line stood.
    idle_rounds: f64,
}

/// Time that users are asked to leave between two shakes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Interval {
    /// Mean of those who are not exempt; zero for none.
    pub mean_ms: u64,
    pub exempt_percent: u64,
}

impl Throttle {
    /// Wait from which on an interval is asked for, that which is aimed at then, and the least without idle time.
    const FROM_WAIT_S: f64 = 0.040;
    const WAIT_S: f64 = 0.012;
    const BUSY_WAIT_S: f64 = 0.002;
    /// Seconds of interval that each round adds for one of wait.
    const GAIN: f64 = 2.0;
    /// Share that is exempt at the wait that is aimed at, and the greatest.
    const EXEMPT: (f64, f64) = (0.5, 0.6);
    /// Share that a wait of a whole round takes from it, and a wait that grows by a second each second.
    const EXEMPT_GAINS: (f64, f64) = (6.0, 0.5);
    /// Weights of an idle round in the doubt, and of a window in the capacity.
    const WEIGHTS: (f64, f64) = (0.8, 0.1);

    /// Returns the interval to ask for after a window as in [`Overload::level`].
    pub fn interval(&mut self, window: Duration, wait: Duration, calls: [u32; CLASSES]) -> Interval {
        let window_s = window.as_secs_f64();
        let (of_round, of_window) = Throttle::WEIGHTS;
        let all_per_s = f64::from(calls.iter().sum::<u32>()) / window_s;
        // So few calls are not the cause of a line.
        let wait_s = if all_per_s < ADMITTED_MIN_PER_S { 0.0 } else { wait.as_secs_f64() };
        let growth = (wait_s - std::mem::replace(&mut self.wait_s, wait_s)) / window_s;
        if self.interval_s == 0.0 {
            self.capacity_per_s = all_per_s;
            if wait_s <= Throttle::FROM_WAIT_S {
                return Interval::default();
            }
        }
        let round_s = self.interval_s + wait_s;
        let mut error_s = wait_s - Throttle::WAIT_S;
        let (usual, most) = Throttle::EXEMPT;
        let (by_wait, by_growth) = Throttle::EXEMPT_GAINS;
        let exempt = (usual - by_wait * error_s / round_s - by_growth * growth).clamp(0.0, most);
        let rounds = (window_s / round_s).min(1.0);
        if Throttle::BUSY_WAIT_S < wait_s {
            self.capacity_per_s += of_window * (all_per_s - self.capacity_per_s);
            self.idle_rounds = 0.0;
        } else {
            // No wait is below zero: the idle time says by how much the interval is too long.
            // After a whole round without a line the capacity is in doubt: it may be that of a slow moment.
            self.idle_rounds += rounds;
            let doubt = (of_round * (self.idle_rounds - 1.0)).clamp(0.0, 1.0);
            error_s -= self.interval_s * (1.0 - all_per_s / self.capacity_per_s).max(doubt);
        }
        self.interval_s = (self.interval_s + Throttle::GAIN * rounds * error_s).clamp(0.0, REST_S.1);
        Interval { mean_ms: (1e3 * self.interval_s) as u64, exempt_percent: (100.0 * exempt) as u64 }
    }
}

impl Interval {
    /// Returns the milliseconds for one reply: `least_ms` if it is exempt, else the mean, give or take three quarters or what is
    /// above `least_ms`. With the same for all, users who were answered together would come back together, round after round.
    pub fn of_reply(self, least_ms: u64, draw: u64) -> u64 {
        if draw % 100 < self.exempt_percent {
            return least_ms.min(self.mean_ms);
        }
        let spread = (self.mean_ms / 4 * 3).min(self.mean_ms.saturating_sub(least_ms));
        self.mean_ms - spread + draw / 100 % (2 * spread + 1)
    }
}

/// The automatic part of the level.
#[derive(Debug, Default)]
pub(crate) struct Overload {
    rest_s: f64,
    /// Calls a second that are admitted; `None` while all are.
    budget: Option<f64>,
    /// Shortest wait in the last window.
    wait_s: f64,
    /// Time for which calls have been late, and their longest wait since.
    late_s: f64,
    peak_s: f64,
}

impl Overload {
    /// Returns the lowest priority to admit after a window with these calls of each class, none of which waited less
    /// than `wait`. A line that stands holds up all of them, a time slice of another program only some.
    pub fn level(&mut self, window: Duration, wait: Duration, calls: [u32; CLASSES]) -> u16 {
        let window_s = window.as_secs_f64();
        let wait_s = wait.as_secs_f64();
        let all_per_s = f64::from(calls.iter().sum::<u32>()) / window_s;
        let before_s = std::mem::replace(&mut self.wait_s, wait_s);
        let is_late = TARGET_WAIT_S < wait_s;
        (self.late_s, self.peak_s) =
            if LATE_WAIT_S < wait_s { (self.late_s + window_s, self.peak_s.max(wait_s)) } else { (0.0, 0.0) };
        let patience_s = (PATIENCE.0 * self.peak_s).clamp(PATIENCE.1, PATIENCE.2);
        let stands = SHRUNK * self.peak_s <= wait_s || 3.0 * patience_s < self.late_s;
        // What a stall has held up goes by itself.
        let is_crowded = window_s.max(LATE_WAIT_S) < self.late_s && ADMITTED_MIN_PER_S < all_per_s;
        let is_overloaded = is_crowded && stands && patience_s < self.late_s;
        let Some(budget) = self.budget.or(is_overloaded.then_some(all_per_s)) else {
            // No interval holds other calls back.
            return if is_crowded { Class::Shake.priorities().start } else { 0 };
        };
        let step = STEP * (wait_s - TARGET_WAIT_S) / TARGET_WAIT_S * window_s / WINDOW.as_secs_f64();
        let trend = TREND * (wait_s - before_s) / TARGET_WAIT_S;
        let budget = (budget * (1.0 - (step + trend).clamp(CHANGE.0, CHANGE.1))).max(ADMITTED_MIN_PER_S);
        self.budget = (is_late || budget < all_per_s * SPARE).then_some(budget);
        cut((all_per_s - budget) * window_s, calls)
    }

    /// Returns how long callers should rest who are refused after a window with these calls. While too many come back it
    /// grows, but by seconds a second: what it does shows only when they do come back.
    pub fn rest(&mut self, window: Duration, calls: [u32; CLASSES], refused: u32) -> Duration {
        let served = f64::from(calls.iter().sum::<u32>()) - f64::from(refused);
        let is_too_much = served * REFUSED_PER_SERVED_MAX < f64::from(refused);
        let change = if is_too_much { REST_GROWTH } else { -1.0 };
        self.rest_s = (self.rest_s + change * window.as_secs_f64()).clamp(REST_S.0, REST_S.1);
        Duration::from_secs_f64(self.rest_s)
    }
}

/// Returns the level that refuses this many of these calls.
fn cut(mut excess: f64, calls: [u32; CLASSES]) -> u16 {
    if excess <= 0.0 {
        return 0;
    }
    for (class, calls) in ALL.into_iter().zip(calls.map(f64::from)) {
        if excess < calls {
            return class.priorities().start + (excess / calls * f64::from(GROUPS)).ceil() as u16;
        }
        excess -= calls;
    }
    Class::Open.priorities().end
}

#[cfg(test)]
mod tests {
    use std::cmp::Reverse;
    use std::collections::BinaryHeap;

    use proptest::prelude::*;
    use ticket::id::UserId;
    use world::UnixMs;
    use world::rng::mix;

    use super::*;

    const SECOND_NS: u64 = 1_000_000_000;
    const PROBE: u64 = u64::MAX;

    /// One processor that serves calls in the order of their arrival. Users call again some time after each answer.
    #[derive(Clone, Copy, Debug)]
    struct Model {
        capacity_per_s: u64,
        /// Cost of a refusal, in percent of a served call.
        refusal_percent: u64,
        /// True if users rest as they are told.
        obeys: bool,
        users: u64,
        /// Percent by which calls cost more in every other second.
        slowdown_percent: u64,
        seed: u64,
    }

    const OBEDIENT: Model = Model {
        capacity_per_s: 16_000,
        refusal_percent: 100,
        obeys: true,
        users: 4_000,
        slowdown_percent: 0,
        seed: 7,
    };

    #[derive(Clone, Default)]
    struct Second {
        /// Waits of the served calls.
        waits_ns: Vec<u64>,
        opens: u64,
        opens_refused: u64,
        levels: Vec<u16>,
        interval_ns: u64,
    }

    impl Model {
        /// Plays as many seconds as `load` has entries: the demand in each, in percent of the capacity.
        fn play(self, load: &[u64]) -> Vec<Second> {
            let mut chance = self.seed;
            let mut draw = |below: u64| {
                chance = chance.wrapping_add(0x9e37_79b9_7f4a_7c15);
                mix(chance) % below
            };
            let cost_ns = SECOND_NS / self.capacity_per_s;
            let pause_ns = |percent: u64| self.users * SECOND_NS * 100 / (self.capacity_per_s * percent);
            let mut arrivals: BinaryHeap<Reverse<(u64, u64)>> =
                (0..self.users).map(|user| Reverse((draw(pause_ns(load[0])), user))).collect();
            arrivals.push(Reverse((0, PROBE)));
            let mut overload = Overload::default();
            let mut level = 0;
            let mut now = 0;
            let mut began = 0;
            let mut shortest = u64::MAX;
            let mut calls = [0; CLASSES];
            let mut refused = 0;
            let mut rest_ns = 0;
            let mut throttle = Throttle::default();
            let mut interval = Interval::default();
            let mut seconds: Vec<Second> = Vec::new();
            while let Some(Reverse((arrived, user))) = arrivals.pop() {
                now = now.max(arrived);
                let second = usize::try_from(now / SECOND_NS).expect("small");
                let Some(percent) = load.get(second) else { break };
                seconds.resize_with(second + 1, Second::default);
                let second = &mut seconds[second];
                let wait = now - arrived;
                if user == PROBE {
                    shortest = shortest.min(wait);
                    let window = Duration::from_nanos(now - began);
                    if WINDOW <= window {
                        level = overload.level(window, Duration::from_nanos(shortest), calls);
                        rest_ns = overload.rest(window, calls, refused).as_nanos() as u64;
                        interval = throttle.interval(window, Duration::from_nanos(shortest), calls);
                        second.interval_ns = interval.mean_ms * 1_000_000;
                        rest_ns = rest_ns.max(second.interval_ns);
                        second.levels.push(level);
                        began = now;
                        shortest = u64::MAX;
                        calls = [0; CLASSES];
                        refused = 0;
                    }
                    arrivals.push(Reverse((now + SECOND_NS / 100, PROBE)));
                    continue;
                }
                let class = ALL[[0, 1, 1, 1, 1, 1, 1, 1, 1, 2][draw(10) as usize]];
                calls[class as usize] += 1;
                second.opens += u64::from(class == Class::Open);
                let mut pause = pause_ns(*percent) / 2 + draw(pause_ns(*percent));
                if level <= class.priority(UserId(user), UnixMs(0)) {
                    second.waits_ns.push(wait);
                    now += cost_ns + now / SECOND_NS % 2 * cost_ns * self.slowdown_percent / 100;
                    pause =
                        pause.max(interval.of_reply(0, draw(u64::MAX)) * 1_000_000 * u64::from(self.obeys));
                } else {
                    refused += 1;
                    second.opens_refused += u64::from(class == Class::Open);
                    now += cost_ns * self.refusal_percent / 100;
                    if self.obeys {
                        pause = pause.max(rest_ns + draw(rest_ns));
                    }
                }
                arrivals.push(Reverse((now + pause, user)));
            }
            seconds
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]

        #[test]
        fn five_times_the_load_leaves_nine_tenths_of_the_service_and_passes_without_a_trace(
            capacity_per_s in 4_000u64..10_000, users_percent in 20u64..200, obeys: bool, seed: u64,
        ) {
            let users = capacity_per_s * users_percent / 100;
            // Most of a shake's price is its HTTP, which a refusal has too: such a node needs callers that obey.
            let refusal_percent = if obeys { 80 } else { 1 };
            let model = Model { capacity_per_s, refusal_percent, obeys, users, slowdown_percent: 0, seed };
            let mut seconds = model.play(&[&[50, 90][..], &[500; 20], &[50; 5]].concat());
            for calm in [&seconds[..2], &seconds[24..]].concat() {
                prop_assert!(calm.levels.iter().all(|level| *level == 0), "{:?}", calm.levels);
            }
            let crowded = &mut seconds[17..22];
            let served: usize = crowded.iter().map(|second| second.waits_ns.len()).sum();
            prop_assert!(capacity_per_s * 5 * 9 / 10 <= served as u64, "{served} served");
            for second in crowded {
                second.waits_ns.sort_unstable();
                let p99_ns = second.waits_ns[second.waits_ns.len() * 99 / 100];
                prop_assert!(p99_ns < SECOND_NS / 10, "{p99_ns} ns");
                prop_assert!(second.opens_refused * 30 <= second.opens, "{} opens", second.opens_refused);
            }
        }

        #[test]
        fn a_level_refuses_as_many_calls_as_are_too_many_and_those_of_lower_classes_first(
            calls in [0u32..10_000, 0u32..10_000, 0u32..10_000], percent in 0u32..100,
        ) {
            let all: u32 = calls.iter().sum();
            let excess = f64::from(all) * f64::from(percent) / 100.0;
            let level = f64::from(cut(excess, calls));
            let share = |class: Class| (level - f64::from(class.priorities().start)) / f64::from(GROUPS);
            let shares = ALL.map(|class| share(class).clamp(0.0, 1.0));
            let refused: f64 = shares.iter().zip(calls).map(|(share, calls)| share * f64::from(calls)).sum();
            let group = f64::from(all) / f64::from(GROUPS);
            prop_assert!(excess - 1e-6 <= refused && refused <= excess + group + 1e-6, "{refused} of {excess}");
        }
    }

    #[test]
    fn users_who_keep_the_interval_are_all_served_and_soon_forget_it() {
        let seconds = OBEDIENT.play(&[&[90][..], &[500; 6], &[50; 3]].concat());
        assert!(
            seconds.iter().flat_map(|second| &second.levels).all(|level| *level <= 128),
            "shakes were refused"
        );
        for Second { waits_ns, .. } in &seconds[3..7] {
            let served = waits_ns.len();
            let longest_ns = waits_ns.iter().max();
            assert!(15_800 < served, "{served}, {longest_ns:?} ns");
            assert!(longest_ns < Some(&(SECOND_NS / 20)), "{served}, {longest_ns:?} ns");
        }
        assert_eq!([0, 8].map(|second| seconds[second].interval_ns), [0, 0]);
    }

    #[test]
    fn the_line_stays_short_when_the_processor_slows_down() {
        let seconds = Model { users: 8_000, slowdown_percent: 40, ..OBEDIENT }.play(&[500; 14]);
        let waits_ns = || seconds[4..].iter().flat_map(|second| &second.waits_ns);
        let served = waits_ns().count();
        let longest_ns = waits_ns().max();
        let capacity = 5 * (16_000 + 16_000 * 100 / 140);
        assert!(capacity * 9 / 10 < served, "{served}, {longest_ns:?} ns");
        assert!(longest_ns < Some(&(SECOND_NS / 10)), "{served}, {longest_ns:?} ns");
    }

    #[test]
    fn the_interval_of_a_slow_moment_ends_although_the_users_stay() {
        let mut throttle = Throttle::default();
        while throttle.interval(WINDOW, 10 * WINDOW, [0, 300, 0]).mean_ms < 1_000 {}
        let calm = (0..200).map(|_| throttle.interval(WINDOW, Duration::ZERO, [0, 300, 0]).mean_ms);
        assert_eq!(calm.min(), Some(0), "after six seconds");
    }

    #[test]
    fn users_get_different_intervals_and_none_below_that_of_the_rules() {
        for (mean_ms, exempt_percent, least, expected) in [
            (0, 0, 0, 0..=0),
            (400, 0, 0, 100..=700),
            (400, 50, 350, 350..=450),
            (400, 50, 400, 400..=400),
            (400, 100, 20, 20..=20),
        ] {
            let interval = Interval { mean_ms, exempt_percent };
            let drawn: std::collections::BTreeSet<u64> =
                (0..70_000).map(|draw| interval.of_reply(least, draw)).collect();
            assert!(drawn.into_iter().eq(expected), "{interval:?}, {least} at least");
        }
    }

    #[test]
    fn a_line_behind_few_calls_asks_nobody_to_rest() {
        let mut throttle = Throttle::default();
        let intervals =
            [0, 29, 31].map(|calls| throttle.interval(WINDOW, 10 * WINDOW, [0, calls, 0]).mean_ms == 0);
        assert_eq!(intervals, [true, true, false]);
    }

    #[test]
    fn a_short_stall_and_a_line_that_does_not_grow_refuse_nobody() {
        let mut overload = Overload::default();
        let levels = [90, 75, 25, 5, 90, 0, 45, 45, 50]
            .map(|wait_ms| overload.level(WINDOW, Duration::from_millis(wait_ms), [0, 1_000, 0]));
        assert_eq!(levels, [0; 9]);
        let held_up =
            [70; 34].map(|wait_ms| overload.level(WINDOW, Duration::from_millis(wait_ms), [0, 1_000, 0]));
        assert!(held_up[..3] == [0, 0, 128], "{held_up:?}");
        assert_eq!(held_up[32], 128, "{held_up:?}");
        assert!(128 < held_up[33], "{held_up:?}");
    }
}
