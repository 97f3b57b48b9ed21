//! The rules of an event: settings that operators may change while it runs.
//!
//! Each rule has one key, under which it is shown, set and explained. See `timeline` for changes over time.
//!
//! Invariant: rules that were read from a record are within their allowed ranges.

mod timeline;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Range, RangeInclusive};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use world::{NodeId, UnixMs, ZoneId};

pub use self::timeline::{RuleStep, RuleTimeline};
use crate::record::Kind;
use crate::user_limits::UserLimits;

/// Maximum number of entries in each group of named rules, such as pages or quota exceptions.
pub const NAMES_MAX: usize = 1_024;
pub const INTERVAL_MS_MAX: u32 = 3_600_000;
/// A hundred times the planned pace. Anything higher is probably a typing mistake.
const PACE_PERCENT_MAX: u32 = 10_000;

/// Minimum interval between a user's shakes at [`Degrade::L2`] and above.
const DEGRADED_INTERVAL_MS: u64 = 2_000;
/// Divisor of each quota at [`Degrade::L3`] and above.
const DEGRADED_QUOTA_DIVISOR: u32 = 10;

const LIMIT: &str = "a number up to the planned limit, or none to use the planned limit";
const SHOWS: &str = "logo, picture or video as the kind that apps show, or none to keep the planned kind";

/// Value of `sponsor.ID` while the sponsor is stopped.
pub const STOPPED: &str = "stopped";
/// Value that removes a rule.
pub const UNSET: &str = "none";

/// Every key, with a description of the values that it accepts. `PLACE`, `PAGE` and `ID` are placeholders.
pub const KEYS: [(&str, &str); 22] = [
    ("claims_per_user_max", LIMIT),
    ("claims_per_user_per_day_max", LIMIT),
    ("claims_per_user_per_slot_max", LIMIT),
    ("claims_per_user_per_sponsor_max", LIMIT),
    ("degrade", "L0 to L4: L0 is normal service, L4 serves opens only"),
    (
        "exposures.PAGE",
        "the total number of views over all nodes since the event began, or none to use the plan",
    ),
    ("finish_percent", "1 to 100: the percentage of the slot within which all packets become due"),
    ("nothing_percent", "0 to 100: the percentage of losing shakes that show no page"),
    ("pace_percent", "a number up to 10000: 100 is as planned, 0 stops the flow of packets"),
    ("page_weight.PAGE", "a number, or none to use the planned weight"),
    ("quota_per_s", "a number of packets per second for each node"),
    (
        "quota_per_s.PLACE",
        "a number of packets per second for this node or for each node of this zone, or none",
    ),
    ("shows.logo", SHOWS),
    ("shows.page", SHOWS),
    ("shows.picture", SHOWS),
    ("shows.video", SHOWS),
    ("sponsor.ID", "stopped to withhold the sponsor's packets and pages, or none to give them out again"),
    ("switch.opens", "on, or off to ask users to retry their opens later"),
    ("switch.packets", "on, or off to answer shakes with pages only"),
    ("switch.pages", "on, or off to show no page for losing shakes"),
    ("switch.settling", "on, or off to hold openings in the queue while packets can still be opened"),
    ("user_interval_ms", "a number up to 3600000"),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Switches {
    pub packets: bool,
    pub pages: bool,
    pub opens: bool,
    /// The switch for settling openings. Turning it off leaves more processor time for opens.
    pub settling: bool,
}

impl Default for Switches {
    fn default() -> Switches {
        Switches { packets: true, pages: true, opens: true, settling: true }
    }
}

/// The service that operators give up to protect the rest. Each level includes the lower ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Degrade {
    #[default]
    L0,
    /// Losing shakes show no page, and only shakes and opens are served.
    L1,
    /// Users shake less often.
    L2,
    /// Quotas are lower, and only a quarter of the users may shake.
    L3,
    /// Opens only.
    L4,
}

impl std::fmt::Display for Degrade {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "L{}", *self as u8)
    }
}

/// The rules in force at one time. A rule that a record lacks has its default, so older records stay
/// readable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Rules {
    /// Speed at which the rest of a slot becomes due: 100 is as planned, 0 stops it.
    pub pace_percent: u32,
    /// Percentage of the slot within which all packets become due, 1..=100. The remainder is a reserve for
    /// late files and slow users.
    pub finish_percent: u32,
    pub quota_per_s: u32,
    /// Quotas of single zones and nodes, by name. A node's entry overrides its zone's.
    pub quota_exceptions: BTreeMap<String, u32>,
    pub user_interval_ms: u64,
    /// Packets that one user may open in the event. The plan's limit applies if this is absent or higher.
    pub claims_per_user_max: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub claims_per_user_per_sponsor_max: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub claims_per_user_per_slot_max: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub claims_per_user_per_day_max: Option<u32>,
    /// Weights of pages for shakes that win nothing, in place of the plan's.
    pub page_weights: BTreeMap<String, u32>,
    /// Exposures of pages since the event began, in place of those that the plan promises.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub exposures: BTreeMap<String, u32>,
    /// Percentage of losing shakes that show no page.
    pub nothing_percent: u32,
    /// Overrides of the kind that apps are told to show, by the packet's own kind or `page`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub shows: BTreeMap<String, Kind>,
    /// Sponsors whose packets and pages are withheld.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub stopped_sponsors: BTreeSet<u32>,
    pub switches: Switches,
    pub degrade: Degrade,
}

impl Default for Rules {
    fn default() -> Rules {
        Rules {
            pace_percent: 100,
            // So that late files and slow users still finish the slot.
            finish_percent: 90,
            quota_per_s: 20_000,
            quota_exceptions: BTreeMap::new(),
            user_interval_ms: 200,
            claims_per_user_max: None,
            claims_per_user_per_sponsor_max: None,
            claims_per_user_per_slot_max: None,
            claims_per_user_per_day_max: None,
            page_weights: BTreeMap::new(),
            exposures: BTreeMap::new(),
            nothing_percent: 0,
            shows: BTreeMap::new(),
            stopped_sponsors: BTreeSet::new(),
            switches: Switches::default(),
            degrade: Degrade::L0,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RuleError {
    Unknown(String),
    Value { key: String, value: String, accepts: &'static str },
    TooMany { what: &'static str, most: usize },
    Planned { key: String, value: String, during: Range<UnixMs> },
}

impl RuleError {
    pub fn problem(&self) -> String {
        match self {
            RuleError::Unknown(key) => format!("there is no rule {key:?}"),
            RuleError::Value { key, value, .. } => format!("{key} cannot be {value:?}"),
            RuleError::TooMany { what, most } => format!("more than {most} {what}; remove some first"),
            RuleError::Planned { key, value, .. } => {
                format!("{key} is already set to {value} for part of this time")
            }
        }
    }

    /// Returns what to write instead, if the key or the value is wrong.
    pub fn hint(&self) -> Option<String> {
        match self {
            RuleError::Unknown(_) => {
                // Not `join`: LLVM unrolls it over this constant array, and then optimises the result for many minutes.
                let keys = KEYS.iter().map(|(key, _)| (*key).to_owned());
                let keys = keys.reduce(|list, key| format!("{list}, {key}"))?;
                Some(format!("use one of {keys}"))
            }
            RuleError::Value { accepts, .. } => Some(format!("give {accepts}")),
            RuleError::TooMany { .. } | RuleError::Planned { .. } => None,
        }
    }
}

impl std::fmt::Display for RuleError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.problem())?;
        self.hint().map_or(Ok(()), |hint| write!(f, ": {hint}"))
    }
}

impl std::error::Error for RuleError {}

impl Rules {
    /// Returns every rule by its key. `null` means that the rule is not set.
    pub fn entries(&self) -> BTreeMap<String, Value> {
        let fixed = [
            ("claims_per_user_max", self.claims_per_user_max.into()),
            ("claims_per_user_per_day_max", self.claims_per_user_per_day_max.into()),
            ("claims_per_user_per_slot_max", self.claims_per_user_per_slot_max.into()),
            ("claims_per_user_per_sponsor_max", self.claims_per_user_per_sponsor_max.into()),
            ("degrade", self.degrade.to_string().into()),
            ("finish_percent", self.finish_percent.into()),
            ("nothing_percent", self.nothing_percent.into()),
            ("pace_percent", self.pace_percent.into()),
            ("quota_per_s", self.quota_per_s.into()),
            ("switch.opens", self.switches.opens.into()),
            ("switch.packets", self.switches.packets.into()),
            ("switch.pages", self.switches.pages.into()),
            ("switch.settling", self.switches.settling.into()),
            ("user_interval_ms", self.user_interval_ms.into()),
        ];
        let mut entries: BTreeMap<String, Value> =
            fixed.into_iter().map(|(key, value)| (key.to_owned(), value)).collect();
        for (group, named) in [
            ("exposures", &self.exposures),
            ("page_weight", &self.page_weights),
            ("quota_per_s", &self.quota_exceptions),
        ] {
            entries.extend(named.iter().map(|(name, value)| (format!("{group}.{name}"), (*value).into())));
        }
        entries.extend(self.shows.iter().map(|(of, kind)| (format!("shows.{of}"), kind.as_str().into())));
        entries.extend(self.stopped_sponsors.iter().map(|id| (sponsor_key(id), STOPPED.into())));
        entries
    }

    /// Sets one rule from its text form. An error leaves the rules unchanged.
    pub fn set(&mut self, key: &str, value: &str) -> Result<(), RuleError> {
        let unknown = || RuleError::Unknown(key.to_owned());
        let (group, name) = key.split_once('.').map_or((key, None), |(group, name)| (group, Some(name)));
        let number = |within: RangeInclusive<u32>| -> Result<u32, RuleError> {
            value.parse().ok().filter(|number| within.contains(number)).ok_or_else(|| refused(key, value))
        };
        let optional = || if value == UNSET { Ok(None) } else { number(0..=u32::MAX).map(Some) };
        match (group, name) {
            ("claims_per_user_max", None) => self.claims_per_user_max = optional()?,
            ("claims_per_user_per_day_max", None) => self.claims_per_user_per_day_max = optional()?,
            ("claims_per_user_per_slot_max", None) => self.claims_per_user_per_slot_max = optional()?,
            ("claims_per_user_per_sponsor_max", None) => self.claims_per_user_per_sponsor_max = optional()?,
            ("degrade", None) => {
                self.degrade = serde_json::from_value(value.into()).map_err(|_| refused(key, value))?;
            }
            ("finish_percent", None) => self.finish_percent = number(1..=100)?,
            ("nothing_percent", None) => self.nothing_percent = number(0..=100)?,
            ("pace_percent", None) => self.pace_percent = number(0..=PACE_PERCENT_MAX)?,
            ("quota_per_s", None) => self.quota_per_s = number(0..=u32::MAX)?,
            ("user_interval_ms", None) => self.user_interval_ms = number(0..=INTERVAL_MS_MAX)?.into(),
            ("quota_per_s", Some(place)) => {
                let is_place = place.parse::<ZoneId>().is_ok() || place.parse::<NodeId>().is_ok();
                let value = optional()?;
                put(&mut self.quota_exceptions, is_place.then_some(place).ok_or_else(unknown)?, value)?;
            }
            ("exposures", Some(page)) if !page.is_empty() => put(&mut self.exposures, page, optional()?)?,
            ("page_weight", Some(page)) if !page.is_empty() => {
                put(&mut self.page_weights, page, optional()?)?
            }
            ("shows", Some(of @ ("logo" | "page" | "picture" | "video"))) => {
                let kind = (value != UNSET).then(|| value.parse::<Kind>().map_err(|_| refused(key, value)));
                put(&mut self.shows, of, kind.transpose()?)?;
            }
            ("sponsor", Some(id)) => {
                let id = id.parse().map_err(|_| unknown())?;
                match value {
                    STOPPED => self.stop_sponsor(id)?,
                    UNSET => self.stopped_sponsors.retain(|stopped| *stopped != id),
                    _ => return Err(refused(key, value)),
                }
            }
            ("switch", Some(name)) => {
                let switch = match name {
                    "opens" => &mut self.switches.opens,
                    "packets" => &mut self.switches.packets,
                    "pages" => &mut self.switches.pages,
                    "settling" => &mut self.switches.settling,
                    _ => return Err(unknown()),
                };
                *switch = match value {
                    "on" | "true" => true,
                    "off" | "false" => false,
                    _ => return Err(refused(key, value)),
                };
            }
            _ => return Err(unknown()),
        }
        Ok(())
    }

    fn stop_sponsor(&mut self, id: u32) -> Result<(), RuleError> {
        if self.stopped_sponsors.len() == NAMES_MAX && !self.stopped_sponsors.contains(&id) {
            return Err(RuleError::TooMany { what: "sponsors are stopped", most: NAMES_MAX });
        }
        self.stopped_sponsors.insert(id);
        Ok(())
    }

    /// Returns these rules with their degrade level applied.
    #[must_use]
    pub fn degraded(&self) -> Rules {
        let mut rules = self.clone();
        rules.switches.pages &= self.degrade < Degrade::L1;
        if Degrade::L2 <= self.degrade {
            rules.user_interval_ms = self.user_interval_ms.max(DEGRADED_INTERVAL_MS);
        }
        if Degrade::L3 <= self.degrade {
            let quotas = rules.quota_exceptions.values_mut().chain([&mut rules.quota_per_s]);
            quotas.for_each(|quota| *quota /= DEGRADED_QUOTA_DIVISOR);
        }
        rules
    }

    /// Returns how often all nodes together may show a page in the event. A rule overrides `planned`. `None`
    /// means no limit.
    pub fn exposures_max(&self, page: &str, planned: Option<u64>) -> Option<u64> {
        self.exposures.get(page).map(|most| u64::from(*most)).or(planned)
    }

    /// Returns the limits by which these rules lower the plan's.
    pub fn user_limits(&self) -> UserLimits {
        UserLimits {
            event: self.claims_per_user_max,
            sponsor: self.claims_per_user_per_sponsor_max,
            slot: self.claims_per_user_per_slot_max,
            day: self.claims_per_user_per_day_max,
        }
    }

    pub fn quota_of(&self, node: NodeId) -> u32 {
        let exception = |name: String| self.quota_exceptions.get(&name);
        let own = exception(node.to_string()).or_else(|| exception(node.zone().to_string()));
        *own.unwrap_or(&self.quota_per_s)
    }
}

/// Returns the page that the key of a rule names.
pub fn page_of(key: &str) -> Option<&str> {
    key.strip_prefix("exposures.").or_else(|| key.strip_prefix("page_weight."))
}

/// Returns the key of the rule that stops a sponsor.
pub fn sponsor_key(id: impl std::fmt::Display) -> String {
    format!("sponsor.{id}")
}

/// Returns the sponsor that the key of a rule names, as it is written there.
pub fn sponsor_of(key: &str) -> Option<&str> {
    key.strip_prefix("sponsor.")
}

/// Formats a value of [`Rules::entries`] as the text that [`Rules::set`] accepts.
pub fn value_text(value: &Value) -> String {
    match value {
        Value::Null => UNSET.to_owned(),
        Value::Bool(is_on) => if *is_on { "on" } else { "off" }.to_owned(),
        Value::String(text) => text.clone(),
        value => value.to_string(),
    }
}

fn refused(key: &str, value: &str) -> RuleError {
    let is_named = |known: &str| {
        let group = ["PLACE", "PAGE", "ID"].into_iter().find_map(|name| known.strip_suffix(name));
        known == key || group.is_some_and(|group| key.starts_with(group))
    };
    let accepts =
        KEYS.iter().find(|(known, _)| is_named(known)).map_or("another value", |(_, accepts)| accepts);
    RuleError::Value { key: key.to_owned(), value: value.to_owned(), accepts }
}

fn put<T>(named: &mut BTreeMap<String, T>, name: &str, value: Option<T>) -> Result<(), RuleError> {
    let Some(value) = value else {
        named.remove(name);
        return Ok(());
    };
    if named.len() == NAMES_MAX && !named.contains_key(name) {
        return Err(RuleError::TooMany { what: "names in one group of rules", most: NAMES_MAX });
    }
    named.insert(name.to_owned(), value);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_rule_is_set_by_the_key_and_value_that_show_it() {
        let mut rules = Rules::default();
        for (key, value) in [("quota_per_s.b", "7"), ("quota_per_s.b1", "8"), ("page_weight.logo.big", "9")] {
            rules.set(key, value).expect("accepted");
        }
        rules.set("shows.logo", "video").expect("accepted");
        rules.set("exposures.logo.big", "10").expect("accepted");
        rules.set("sponsor.1001", "stopped").expect("accepted");
        let mut copy = Rules {
            pace_percent: 1,
            switches: Switches { opens: false, ..rules.switches },
            degrade: Degrade::L4,
            ..Rules::default()
        };
        for (key, value) in rules.entries() {
            copy.set(&key, &value_text(&value)).expect("its own value");
        }
        assert_eq!(copy, rules);
        let shown =
            |key: &str| rules.entries().keys().any(|own| own.split('.').next() == key.split('.').next());
        assert!(KEYS.iter().all(|(key, _)| shown(key)), "{:?}", rules.entries());
        let quota = |node: &str| rules.quota_of(node.parse().expect("a node"));
        assert_eq!([quota("a1"), quota("b1"), quota("b2")], [20_000, 8, 7]);
        assert_eq!(["logo.big", "logo"].map(|page| rules.exposures_max(page, Some(5))), [Some(10), Some(5)]);
        rules.set("quota_per_s.b", "none").expect("removed");
        assert_eq!(rules.quota_of("b2".parse().expect("a node")), 20_000);
    }

    #[test]
    fn what_is_wrong_is_named_with_what_is_accepted() {
        let check = |key: &str, value: &str, words: &str| {
            let mut rules = Rules::default();
            let error = rules.set(key, value).expect_err(key).to_string();
            assert!(error.contains(words), "{error}");
            assert!(error.contains(key), "{error}");
            assert_eq!(rules, Rules::default());
        };
        check("pace", "50", "no rule");
        check("quota_per_s.7", "50", "no rule");
        check("switch.light", "on", "no rule");
        check("page_weight.", "1", "no rule");
        check("finish_percent", "0", "1 to 100");
        check("pace_percent", "fast", "100 is as planned");
        check("pace_percent", "99999", "up to 10000");
        check("degrade", "L5", "L0 to L4");
        check("switch.packets", "maybe", "answer shakes with pages only");
        check("quota_per_s.b", "-1", "or none");
        check("nothing_percent", "101", "0 to 100");
        check("sponsor.acme", "stopped", "no rule");
        check("sponsor.7", "off", "stopped to withhold");
        check("shows.logo", "banner", "logo, picture or video");
        check("shows.banner", "logo", "shows.logo, shows.page, shows.picture, shows.video");
    }

    #[test]
    fn stopped_sponsors_are_bounded_and_one_that_is_resumed_makes_room() {
        let mut rules = Rules::default();
        for id in 0..NAMES_MAX {
            rules.set(&sponsor_key(id), STOPPED).expect("room");
        }
        rules.set(&sponsor_key(0), STOPPED).expect("it is stopped already");
        assert!(matches!(rules.set(&sponsor_key(NAMES_MAX), STOPPED), Err(RuleError::TooMany { .. })));
        rules.set(&sponsor_key(0), UNSET).expect("resumed");
        rules.set(&sponsor_key(NAMES_MAX), STOPPED).expect("room again");
    }

    #[test]
    fn each_degrade_level_gives_up_more() {
        let mut rules =
            Rules { quota_exceptions: BTreeMap::from([("b".to_owned(), 50)]), ..Rules::default() };
        for (level, pages, interval_ms, quotas) in [
            ("L0", true, 200, [20_000, 50]),
            ("L1", false, 200, [20_000, 50]),
            ("L2", false, 2_000, [20_000, 50]),
            ("L3", false, 2_000, [2_000, 5]),
            ("L4", false, 2_000, [2_000, 5]),
        ] {
            rules.set("degrade", level).expect("a level");
            let left = rules.degraded();
            let found = ["a1", "b1"].map(|node| left.quota_of(node.parse().expect("a node")));
            assert_eq!(
                (left.switches.pages, left.user_interval_ms, found),
                (pages, interval_ms, quotas),
                "{level}"
            );
        }
        rules.user_interval_ms = 5_000;
        assert_eq!(rules.degraded().user_interval_ms, 5_000, "it is never shortened");
    }
}
