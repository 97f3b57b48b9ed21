//! Derives each zone's condition over time from what `hongbao status` showed, and the times in which it was closed.
//!
//! Invariant: a zone's spells cover the whole run without gaps.

use std::ops::Range;

use admin::api::{Judgement, ZoneHealth};
use serde::{Deserialize, Serialize};
use world::ZoneId;
use world::text::Language;

use crate::history::doors::{Door, Look, Status};

/// A shorter spell of a zone whose nodes all answer is an election, which no operator sees.
const SPELL_MIN_MS: u64 = 2_000;

/// Condition of a zone, ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Condition {
    Serving,
    HalfAlive,
    Degraded,
    Lost,
}

impl Condition {
    pub const ALL: [Condition; 4] =
        [Condition::Serving, Condition::HalfAlive, Condition::Degraded, Condition::Lost];

    fn of(judgement: &Judgement) -> Condition {
        match judgement.health {
            _ if judgement.symptom.is_some() => Condition::HalfAlive,
            ZoneHealth::Serving => Condition::Serving,
            ZoneHealth::Degraded => Condition::Degraded,
            ZoneHealth::Lost => Condition::Lost,
        }
    }

    /// Returns the word that `hongbao status` has for it.
    pub fn word(self, language: Language) -> &'static str {
        match self {
            Condition::Serving => language.pick("serving", "正常"),
            Condition::HalfAlive => language.pick("half alive", "时好时坏"),
            Condition::Degraded => language.pick("degraded", "部分正常"),
            Condition::Lost => language.pick("lost", "已失效"),
        }
    }

    /// Returns its letter in the terminal, and its class in the page.
    pub fn shown(self) -> (char, &'static str) {
        match self {
            Condition::Serving => ('=', "serving"),
            Condition::HalfAlive => ('~', "half-alive"),
            Condition::Degraded => ('-', "degraded"),
            Condition::Lost => ('#', "lost"),
        }
    }
}

/// Interval during which a zone was in one condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Spell {
    pub zone: ZoneId,
    pub from_ms: u64,
    pub to_ms: u64,
    pub condition: Condition,
}

/// Returns the spells of a zone until `end_ms`. The time in which a new cluster forms its groups counts as serving.
pub fn spells(zone: ZoneId, statuses: &[Status], faults_ms: &[Range<u64>], end_ms: u64) -> Vec<Spell> {
    let judged = statuses.iter().filter(|status| status.at_ms < end_ms);
    let seen = judged.filter_map(|status| Some((status.at_ms, Condition::of(status.zones.get(&zone)?))));
    let is_struck = |at_ms: u64| faults_ms.iter().any(|fault_ms| fault_ms.contains(&at_ms));
    let mut seen: Vec<(u64, Condition)> = seen
        .skip_while(|(at_ms, condition)| *condition != Condition::Serving && !is_struck(*at_ms))
        .collect();
    seen.dedup_by_key(|(_, condition)| *condition);

    let mut spells = vec![Spell { zone, from_ms: 0, to_ms: end_ms, condition: Condition::Serving }];
    let ends_ms = seen.iter().skip(1).map(|(at_ms, _)| *at_ms).chain([end_ms]);
    for ((from_ms, condition), to_ms) in seen.iter().copied().zip(ends_ms) {
        let is_certain =
            condition == Condition::Serving || (condition == Condition::Lost && is_struck(from_ms));
        let last = spells.last_mut().expect("the first spell stays");
        if last.condition != condition && (is_certain || from_ms + SPELL_MIN_MS <= to_ms) {
            last.to_ms = from_ms;
            spells.push(Spell { zone, from_ms, to_ms: end_ms, condition });
        }
    }
    spells
}

/// Returns the times in which nodes of a zone ran, and none of them took users.
pub fn closures(zone: ZoneId, looks: &[Look], end_ms: u64) -> Vec<Range<u64>> {
    let mut closures = Vec::new();
    let mut since_ms = None;
    for look in looks {
        let own = look.nodes.iter().filter(|own| own.node.zone() == zone);
        let doors: Vec<Door> = own.filter_map(|own| own.door).collect();
        if !doors.is_empty() && doors.iter().all(|door| *door == Door::Closed) {
            since_ms.get_or_insert(look.at_ms);
        } else if !doors.is_empty() {
            closures.extend(since_ms.take().map(|from_ms| from_ms..look.at_ms));
        }
    }
    closures.extend(since_ms.map(|from_ms| from_ms..end_ms));
    closures
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracle::testing::node;

    /// Returns the spells of a zone that a fault strikes from 4 s to 6 s, and that has these letters, one a second.
    fn shown(letters: &str) -> String {
        let zone = node("b1").zone();
        let status = |(second, letter): (u64, char)| {
            let health = match letter {
                '=' => ZoneHealth::Serving,
                '-' => ZoneHealth::Degraded,
                _ => ZoneHealth::Lost,
            };
            Status {
                at_ms: second * 1_000,
                zones: [(zone, Judgement { health, ..Judgement::default() })].into(),
            }
        };
        let statuses: Vec<Status> = (0..).zip(letters.chars()).map(status).collect();
        let struck_ms = 4_000..6_000;
        let spells = spells(zone, &statuses, &[struck_ms], statuses.len() as u64 * 1_000);
        let seconds = |spell: &Spell| usize::try_from((spell.to_ms - spell.from_ms) / 1_000).expect("a few");
        spells.iter().map(|spell| spell.condition.shown().0.to_string().repeat(seconds(spell))).collect()
    }

    #[test]
    fn each_condition_has_the_word_of_status() {
        let of = |health, symptom| Judgement { health, symptom, ..Judgement::default() };
        let healths = [ZoneHealth::Serving, ZoneHealth::Degraded, ZoneHealth::Lost];
        let half_alive = of(ZoneHealth::Serving, Some(admin::api::activity::Symptom::Slow));
        for judgement in healths.map(|health| of(health, None)).into_iter().chain([half_alive]) {
            for language in [Language::English, Language::Chinese] {
                let said = judgement.describe(language);
                assert!(said.starts_with(Condition::of(&judgement).word(language)), "{said}");
            }
        }
    }

    #[test]
    fn neither_the_start_of_a_cluster_nor_an_election_is_shown() {
        assert_eq!(shown("##=-====#="), "==========");
    }

    #[test]
    fn a_short_outage_is_shown_and_so_is_any_lasting_trouble() {
        assert_eq!(shown("====#==--="), "====#==--=");
    }
}
