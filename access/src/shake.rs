//! The rules of one shake, which `issuer` applies in this order. They are pure: they depend only on [`Facts`]
//! and its [`Terms`].
//!
//! ```text
//!   no slot runs ................ closed, and when the next one starts
//!   too soon .................... throttled for the rest of the interval
//!   packets are switched off .... a page, or nothing
//!   has had enough packets ...... a page, or nothing; and the limit
//!   quota of the second used .... a page, or nothing
//!   no record is due ............ a page, or nothing
//!   has had enough of its sponsor  a page, or nothing
//!   records are being claimed ... throttled for a moment
//!   otherwise ................... a packet
//! ```
//! The cheapest and most protective checks come first. So a crowd outside a slot, or a client that shakes too
//! fast, never reaches the records.
//!
//! Invariants: a packet is issued only while a slot runs, to a user below the allowance and the limits of
//! event, day and slot. No new packet and no page is a stopped sponsor's.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use access_client::wire::ClosedReason;
use ticket::allowance::{Chances, PacketCounts, WinLimit};
use ticket::control::{EventRecord, EventState, SlotWindow};
use ticket::id::{BatchId, SlotNo};
use ticket::manifest::Roster;
use ticket::record::Kind;
use ticket::resources::ResourceRecord;
use ticket::rules::Rules;
use ticket::user_limits::{PeriodLimits, UserLimits};
use world::mutant::{Mutant, armed};
use world::{NodeId, UnixMs};

use crate::exposures::Exposures;
use crate::pacing::Pace;
use crate::period_wins::{Period, PeriodWins};
use crate::sponsor_wins::SponsorWins;

/// Kind, page and sponsor's name that apps show with a packet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Look {
    pub kind: Kind,
    pub page: Option<String>,
    pub sponsor: String,
}

/// The current rules combined with the plan. They are rebuilt when either changes, never for a single shake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Terms {
    /// The rules in force, with their degrade level applied.
    pub rules: Rules,
    /// Limits of the plan, as the rules lower them.
    pub limits: UserLimits,
    /// Allowance of a user whose token has none.
    pub default_allowance: Option<u32>,
    periods: PeriodLimits,
    pub quota_per_s: u32,
    pages: BTreeMap<String, u32>,
    pub paces: BTreeMap<SlotNo, Pace>,
    pub(crate) looks: BTreeMap<BatchId, Look>,
    /// The sponsor of each batch.
    pub(crate) sponsors: BTreeMap<BatchId, u32>,
    /// Batches of the sponsors that are stopped.
    pub(crate) stopped_batches: BTreeSet<BatchId>,
    /// Name of the sponsor of each page that has one.
    pub(crate) page_sponsors: BTreeMap<String, String>,
    /// Versions that pages need; `None` while no page needs any.
    pub resources: Option<Arc<ResourceRecord>>,
}

impl Terms {
    /// Combines the rules of `event` at `now` with the plan in `roster`.
    pub fn new(event: &EventRecord, roster: &Roster, node: NodeId, now: UnixMs) -> Terms {
        let rules = event.steering.rules.at(now).degraded();
        let is_stopped = |sponsor_id: u32| rules.stopped_sponsors.contains(&sponsor_id);
        let mut pages = BTreeMap::new();
        if rules.switches.pages {
            pages.extend(roster.consolations.iter().map(|entry| (entry.page.clone(), entry.weight)));
            pages.extend(rules.page_weights.clone());
            // A rule may outlive a page that an amendment has removed.
            let is_planned = |page: &String| roster.consolations.iter().any(|entry| entry.page == *page);
            pages.retain(|page, weight| 0 < *weight && (roster.amendment.is_none() || is_planned(page)));
        }
        for entry in roster.consolations.iter().filter(|entry| entry.sponsor_id.is_some_and(is_stopped)) {
            pages.remove(&entry.page);
        }
        let stopped_batches = roster.pages.iter().filter(|entry| is_stopped(entry.sponsor_id));
        let looks = roster.pages.iter().map(|entry| {
            let kind = rules.shows.get(entry.kind.as_str()).copied().unwrap_or(entry.kind);
            let page = Some(entry.page.clone()).filter(|page| !page.is_empty());
            (entry.batch, Look { kind, page, sponsor: entry.sponsor.clone() })
        });
        let pace = |window: &SlotWindow| Pace::new(event, window);
        Terms {
            limits: roster.user_limits().lowered(&rules.user_limits()),
            default_allowance: roster.default_allowance(),
            periods: roster.period_limits.clone(),
            quota_per_s: rules.quota_of(node),
            pages,
            paces: event.slots.iter().map(|window| (window.slot, pace(window))).collect(),
            looks: looks.collect(),
            sponsors: roster.pages.iter().map(|entry| (entry.batch, entry.sponsor_id)).collect(),
            stopped_batches: stopped_batches.map(|entry| entry.batch).collect(),
            page_sponsors: page_sponsors(roster),
            resources: None,
            rules,
        }
    }

    /// Returns the period for which packets of `slot` count; `None` if the plan limits neither slots nor days.
    pub fn period_of(&self, slot: SlotNo) -> Option<Period> {
        (!self.periods.is_empty()).then(|| Period { slot, day: self.periods.day_of(slot) })
    }

    /// Returns true if a user who has had these packets may have another one.
    pub fn has_room(&self, wins: u32, periods: &PeriodWins) -> bool {
        wins < self.limits.event.unwrap_or(u32::MAX) && periods.has_room(&self.limits)
    }

    /// Returns true if a user has had all the packets that the sponsor of `batch` may give.
    pub(crate) fn has_had_enough_of(&self, batch: BatchId, wins: &SponsorWins) -> bool {
        self.limits.sponsor.zip(self.sponsors.get(&batch)).is_some_and(|(max, id)| max <= wins.of(*id))
    }

    /// Returns the chances of a user who has had these packets; `None` without any limit.
    pub fn chances(&self, allowance: Option<u32>, wins: u32, periods: &PeriodWins) -> Option<Chances> {
        let had = PacketCounts { in_event: wins, on_day: periods.on_day, in_slot: periods.in_slot };
        Chances::under(&self.limits, allowance, had)
    }

    /// Returns true if a client with this version of the resources has what `page` shows.
    fn can_show(&self, page: &str, version: u32) -> bool {
        self.resources.as_ref().is_none_or(|record| record.can_show(page, version))
            || armed(Mutant::FilesIgnored)
    }

    /// Picks a page by weight among those that may be shown. `draw` is a random number. `None` means no page.
    pub fn consolation(&self, draw: u64, may_show: impl Fn(&str) -> bool) -> Option<&str> {
        let (percent, draw) = split(draw, 100);
        if percent < u64::from(self.rules.nothing_percent) || self.pages.is_empty() {
            return None;
        }
        let pages = || self.pages.iter().filter(|(page, _)| may_show(page));
        let (mut point, _) = split(draw, pages().map(|(_, weight)| u64::from(*weight)).sum());
        for (page, weight) in pages() {
            if point < u64::from(*weight) {
                return Some(page);
            }
            point -= u64::from(*weight);
        }
        None
    }
}

/// Returns the sponsors' names by the ids of their pages.
fn page_sponsors(roster: &Roster) -> BTreeMap<String, String> {
    let names: BTreeMap<u32, &String> =
        roster.pages.iter().map(|batch| (batch.sponsor_id, &batch.sponsor)).collect();
    let named = roster.consolations.iter().filter_map(|entry| {
        let name = *names.get(&entry.sponsor_id?)?;
        Some((entry.page.clone(), name.clone()))
    });
    named.collect()
}

/// Picks one of `count` numbers with `draw`. Also returns the remaining randomness as a new draw.
fn split(draw: u64, count: u64) -> (u64, u64) {
    // The high bits of a 64-bit draw scale without the bias of a remainder.
    let scaled = u128::from(draw) * u128::from(count);
    ((scaled >> 64) as u64, scaled as u64)
}

/// Time after which a user may shake again while records are claimed.
pub const CLAIMING_RETRY_MS: u64 = 50;

pub struct Facts<'a> {
    pub terms: &'a Terms,
    pub exposures: &'a Exposures,
    /// Version of the resources that the client has; 0 for none.
    pub resources: u32,
    /// Time since this user's last shake, if the node remembers it.
    pub since_last_ms: Option<u64>,
    /// Packets that this user has had: the higher of the node's count and the user's history.
    pub wins: u32,
    /// Part of them in the running slot, and on its day.
    pub periods: PeriodWins,
    /// The allowance in the user's token, or else the event's default.
    pub allowance: Option<u32>,
    pub quota_open: bool,
    /// 64 random bits that select the page.
    pub draw: u64,
}

/// Returns the slot that runs at `now`, or why none does and the start of the next one.
pub fn phase(event: &EventRecord, now: UnixMs) -> Result<&SlotWindow, (ClosedReason, Option<UnixMs>)> {
    let left = event.slots.iter().find(|slot| now < slot.end_ms);
    match (event.state_at(now), left) {
        (EventState::Closed | EventState::Ended, _) | (_, None) => Err((ClosedReason::Over, None)),
        (EventState::Paused, Some(_)) => Err((ClosedReason::Paused, None)),
        (EventState::Open, Some(slot)) if slot.start_ms <= now => Ok(slot),
        (EventState::Open, Some(slot)) => Err((ClosedReason::BetweenSlots, Some(slot.start_ms))),
    }
}

/// Returns the rest of the user's interval, if the shake comes too soon.
pub fn too_soon_ms(facts: &Facts<'_>) -> Option<u64> {
    facts.terms.rules.user_interval_ms.checked_sub(facts.since_last_ms?).filter(|rest_ms| 0 < *rest_ms)
}

/// Returns true if a shake that does not come too soon wins, provided that the node has a record.
pub fn is_eligible(facts: &Facts<'_>) -> bool {
    facts.terms.rules.switches.packets
        && facts.terms.has_room(facts.wins, &facts.periods)
        && facts.wins < facts.allowance.unwrap_or(u32::MAX)
        && facts.quota_open
}

/// Returns the limit that keeps the user from winning, if any.
pub fn reached_limit(facts: &Facts<'_>) -> Option<WinLimit> {
    let chances = facts.terms.chances(facts.allowance, facts.wins, &facts.periods)?;
    (chances.left == 0).then_some(chances.limit)
}

/// Returns the page for a shake that wins no packet. `None` means no page.
pub fn consolation<'a>(facts: &Facts<'a>) -> Option<&'a str> {
    let may_show = |page: &str| facts.terms.can_show(page, facts.resources) && facts.exposures.may_show(page);
    facts.terms.consolation(facts.draw, may_show)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use ticket::manifest::{ConsolationEntry, PageEntry};

    use super::*;
    use crate::testkit::{self, node, roster};

    fn event(state: EventState) -> EventRecord {
        EventRecord { state, ..testkit::event(&[(100, 200), (300, 400)]) }
    }

    /// Decides a shake under these rules, of an eligible user but for `change`. The error is the time to wait.
    fn decide(rules: &[(&str, &str)], change: impl FnOnce(&mut Facts<'_>)) -> Result<bool, u64> {
        let rules = [&[("page_weight.logo", "1"), ("claims_per_user_max", "3")][..], rules].concat();
        let terms = terms(&roster(&[]), &rules);
        let exposures = Exposures::new(node("a1"), &roster(&[]));
        let resources = 0;
        let since_last_ms = None;
        let wins = 0;
        let quota_open = true;
        let draw = 0;
        let mut facts = Facts {
            terms: &terms,
            exposures: &exposures,
            resources,
            since_last_ms,
            wins,
            periods: PeriodWins::default(),
            allowance: None,
            quota_open,
            draw,
        };
        change(&mut facts);
        assert_eq!(consolation(&facts), Some("logo"));
        too_soon_ms(&facts).map_or(Ok(is_eligible(&facts)), Err)
    }

    #[test]
    fn a_slot_runs_from_its_start_until_just_before_its_end_while_the_event_is_open() {
        use ClosedReason::{BetweenSlots, Over, Paused};
        let open = event(EventState::Open);
        for now in [100, 199] {
            assert_eq!(phase(&open, UnixMs(now)), Ok(&open.slots[0]));
        }
        for (state, now, reason, next) in [
            (EventState::Open, 99, BetweenSlots, Some(100)),
            (EventState::Open, 200, BetweenSlots, Some(300)),
            (EventState::Open, 400, Over, None),
            (EventState::Paused, 150, Paused, None),
            (EventState::Paused, 400, Over, None),
            (EventState::Closed, 150, Over, None),
            (EventState::Ended, 150, Over, None),
        ] {
            let closed = Err((reason, next.map(UnixMs)));
            assert_eq!(phase(&event(state), UnixMs(now)), closed, "{state:?} at {now}");
        }
    }

    #[test]
    fn a_user_who_shakes_too_soon_waits_for_the_rest_of_the_interval() {
        for (since_ms, rest_ms) in [(0, 200), (150, 50)] {
            assert_eq!(decide(&[], |facts| facts.since_last_ms = Some(since_ms)), Err(rest_ms));
        }
        assert_eq!(decide(&[("switch.packets", "off")], |_| {}), Ok(false), "no packets, but pages");
    }

    proptest! {
        #[test]
        fn a_packet_needs_a_quota_and_a_user_below_the_limit(
            since in proptest::option::of(0u64..400), wins in 0u32..6, quota_open: bool, draw: u64,
            allowance in proptest::option::of(0u32..6),
        ) {
            let has_room = wins < 3 && allowance.is_none_or(|allowance| wins < allowance);
            let decided = decide(&[], |facts| {
                facts.since_last_ms = since;
                facts.wins = wins;
                facts.quota_open = quota_open;
                facts.draw = draw;
                facts.allowance = allowance;
                assert_eq!(reached_limit(facts).is_none(), has_room);
            });
            let is_soon = since.is_some_and(|ms| ms < 200);
            let may = !is_soon && has_room && quota_open;
            prop_assert_eq!(decided == Ok(true), may);
            prop_assert_eq!(decided.is_err(), is_soon);
        }
    }

    fn terms(roster: &Roster, rules: &[(&str, &str)]) -> Terms {
        let mut event = testkit::event(&[]);
        for (key, value) in rules {
            event.steering.rules.first.set(key, value).expect("a rule");
        }
        Terms::new(&event, roster, node("b1"), UnixMs(0))
    }

    /// Returns a draw of this percent, and of the middle of this quarter for the page.
    fn draw(percent: u128, quarter: u128) -> u64 {
        u64::try_from(((8 * percent + 2 * quarter + 1) << 64) / 800).expect("below 100 percent")
    }

    #[test]
    fn pages_come_by_weight() {
        let check = |rules: &[(&str, &str)], used_up: &str, expected: [Option<&str>; 4]| {
            let terms = terms(&roster(&[]), rules);
            for percent in [0, 50, 99] {
                let draws = [0, 1, 2, 3].map(|quarter| draw(percent, quarter));
                assert_eq!(draws.map(|draw| terms.consolation(draw, |page| page != used_up)), expected);
            }
        };
        let rules = [("page_weight.a", "1"), ("page_weight.b", "2"), ("page_weight.c", "1")];
        check(&rules, "", [Some("a"), Some("b"), Some("b"), Some("c")]);
        check(&rules, "b", [Some("a"), Some("a"), Some("c"), Some("c")]);
        check(&[rules[0], ("page_weight.b", "0")], "", [Some("a"); 4]);
        check(&[rules[0], ("page_weight.b", "0")], "a", [None; 4]);
        check(&[], "", [None; 4]);
        check(&[rules[0], ("switch.pages", "off")], "", [None; 4]);
    }

    #[test]
    fn three_of_ten_shakes_without_a_packet_show_nothing() {
        let terms = terms(&roster(&[]), &[("page_weight.a", "7"), ("nothing_percent", "30")]);
        for percent in 0..100 {
            let shown = terms.consolation(draw(percent, 0), |_| true);
            assert_eq!(shown, (30 <= percent).then_some("a"), "{percent}");
        }
    }

    #[test]
    fn what_is_planned_for_a_time_holds_then_and_not_before_or_after() {
        let mut event = testkit::event(&[(100, 500)]);
        let changes = [("page_weight.card", "0"), ("shows.logo", "video"), ("shows.page", "picture")];
        let changes = changes.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        let planned = event.steering.rules.planned(&changes, UnixMs(0), UnixMs(200)..UnixMs(300));
        event.steering.rules = planned.expect("planned");
        let mut roster = roster(&[]);
        roster.consolations = vec![testkit::page("card", None)];
        roster.pages = vec![logos("acme")];
        for (now, card, kind, page_kind) in [
            (199, Some("card"), Kind::Logo, None),
            (200, None, Kind::Video, Some(Kind::Picture)),
            (299, None, Kind::Video, Some(Kind::Picture)),
            (300, Some("card"), Kind::Logo, None),
        ] {
            let terms = Terms::new(&event, &roster, node("b1"), UnixMs(now));
            assert_eq!(terms.consolation(7, |_| true), card, "{now}");
            let shown = (terms.looks[&BatchId(3)].kind, terms.rules.shows.get("page").copied());
            assert_eq!(shown, (kind, page_kind), "{now}");
        }
    }

    fn logos(page: &str) -> PageEntry {
        let batch = BatchId(3);
        let kind = Kind::Logo;
        let sponsor = "Acme".to_owned();
        let page = page.to_owned();
        PageEntry { batch, sponsor_id: 1, sponsor_code: None, sponsor, kind, page }
    }

    #[test]
    fn every_page_of_a_sponsor_has_the_name_from_the_budget() {
        let of_acme = |page| ConsolationEntry { sponsor_id: Some(1), ..testkit::page(page, None) };
        let mut roster = roster(&[]);
        roster.pages = vec![logos("p1")];
        roster.consolations = vec![of_acme("p1"), of_acme("p2"), testkit::page("greeting", None)];
        let expected = ["p1", "p2"].map(|page| (page.to_owned(), "Acme".to_owned()));
        assert_eq!(terms(&roster, &[]).page_sponsors, BTreeMap::from(expected));
    }

    #[test]
    fn a_stopped_sponsors_page_is_not_shown_whatever_its_weight() {
        let mut roster = roster(&[]);
        let of_acme = ConsolationEntry { sponsor_id: Some(1), ..testkit::page("acme", None) };
        roster.consolations = vec![of_acme, testkit::page("greeting", None)];
        let terms = terms(&roster, &[("page_weight.acme", "1000"), ("sponsor.1", "stopped")]);
        for quarter in 0..4 {
            assert_eq!(terms.consolation(draw(0, quarter), |_| true), Some("greeting"));
        }
    }

    #[test]
    fn the_plan_fills_what_the_rules_leave_open() {
        let mut roster = roster(&[]);
        roster.claims_per_user_max = 5;
        roster.pages = vec![logos("acme")];
        roster.consolations = ["better luck", "greeting"].map(|page| testkit::page(page, None)).into();
        let planned = terms(&roster, &[]);
        assert_eq!((planned.limits.event, planned.quota_per_s), (Some(5), 20_000));
        let look = Look { kind: Kind::Logo, page: Some("acme".to_owned()), sponsor: "Acme".to_owned() };
        assert_eq!(planned.looks, BTreeMap::from([(BatchId(3), look)]));
        roster.pages = vec![logos("")];
        assert_eq!(terms(&roster, &[]).looks[&BatchId(3)].page, None);
        assert_eq!(planned.consolation(7, |_| true), Some("better luck"));
        let rules = [("claims_per_user_max", "2"), ("page_weight.better luck", "0"), ("quota_per_s.b", "9")];
        let changed = terms(&roster, &rules);
        assert_eq!((changed.limits.event, changed.quota_per_s), (Some(2), 9));
        assert_eq!(changed.consolation(7, |_| true), Some("greeting"));
        roster.claims_per_user_max = 0;
        assert_eq!(terms(&roster, &[]).limits.event, None);
    }
}
