//! Numbers each sponsor's statements, and says what a later one changes.
//!
//! Invariant: a statement with the figures of the last one keeps its number, and numbers are only added.
//!
//! Not here: where the register is kept.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use ticket::control::FORMAT;
use ticket::money::Fen;
use world::UnixMs;

/// The figures of a statement that can change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Figures {
    pub funded_fen: Fen,
    pub opened_fen: Fen,
    pub credited_fen: Fen,
    pub paid_fen: Fen,
    pub lapsed_fen: Fen,
    pub refunded_fen: Fen,
    pub transferred_fen: Fen,
    pub taken_back_fen: Fen,
    pub due_fen: Fen,
    pub views: u64,
    /// Number of lines about amendments and cuts.
    pub remarks: u64,
    pub is_final: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Issue {
    issued_ms: UnixMs,
    #[serde(flatten)]
    figures: Figures,
}

/// All statements of one build, by sponsor. The first has number 1.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Register {
    format: u32,
    sponsors: BTreeMap<u32, Vec<Issue>>,
}

/// A figure that differs from the replaced statement's.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Difference {
    pub item: &'static str,
    #[serde(skip)]
    pub chinese: &'static str,
    pub before: String,
    pub after: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Replaced {
    pub number: usize,
    pub issued_ms: UnixMs,
    pub changes: Vec<Difference>,
}

/// A statement's place among its sponsor's.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Numbering {
    /// `None` if it is from an archive that is older than the last statement, and was not issued then.
    pub number: Option<usize>,
    pub replaces: Option<Replaced>,
}

impl Figures {
    fn items(&self) -> [(&'static str, &'static str, String); 12] {
        let state = if self.is_final { "final 最终" } else { "provisional 暂定" };
        [
            ("funded", "出资", self.funded_fen.to_string()),
            ("opened by users", "用户已拆开", self.opened_fen.to_string()),
            ("credited to users", "已记入用户", self.credited_fen.to_string()),
            ("paid to users", "已付给用户", self.paid_fen.to_string()),
            ("lapsed", "逾期未领", self.lapsed_fen.to_string()),
            ("not opened, and refunded", "未拆开，应退还", self.refunded_fen.to_string()),
            ("transferred to you", "已退还", self.transferred_fen.to_string()),
            ("deposit that never arrived", "未到账的出资", self.taken_back_fen.to_string()),
            ("due to you", "应退还合计", self.due_fen.to_string()),
            ("views of pages", "页面曝光", self.views.to_string()),
            ("lines about changes of the plan", "计划变更的条目", self.remarks.to_string()),
            ("state", "状态", state.to_owned()),
        ]
    }

    fn since(&self, earlier: &Figures) -> Vec<Difference> {
        let pairs = earlier.items().into_iter().zip(self.items());
        let all =
            pairs.map(|((item, chinese, before), (.., after))| Difference { item, chinese, before, after });
        all.filter(|difference| difference.before != difference.after).collect()
    }
}

impl fmt::Display for Numbering {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.number {
            Some(number) => write!(f, "{number}"),
            None => write!(f, "none: outdated 无：已过时"),
        }
    }
}

impl Default for Register {
    fn default() -> Register {
        Register { format: FORMAT, sponsors: BTreeMap::new() }
    }
}

impl Register {
    /// Takes from another directory's register the sponsors for whom that has more statements.
    pub fn merge(&mut self, other: Register) {
        for (sponsor_id, issues) in other.sponsors {
            let own = self.sponsors.entry(sponsor_id).or_default();
            if own.len() < issues.len() {
                *own = issues;
            }
        }
    }

    /// Returns the number of a statement with these figures, and records it if it is new.
    pub fn issue(&mut self, sponsor_id: u32, figures: Figures, now: UnixMs) -> Numbering {
        let issues = self.sponsors.entry(sponsor_id).or_default();
        // An older archive gives a statement of its time, which replaces no later one.
        let is_own = |issue: &Issue| issue.figures == figures;
        let is_outdated = issues.last().is_some_and(|last| now < last.issued_ms);
        let known = issues.iter().rposition(is_own).filter(|place| is_outdated || place + 1 == issues.len());
        if is_outdated && known.is_none() {
            return Numbering::default();
        }
        let number = known.unwrap_or(issues.len()) + 1;
        if known.is_none() {
            issues.push(Issue { issued_ms: now, figures });
        }
        let replaces = number.checked_sub(2).map(|place| Replaced {
            number: number - 1,
            issued_ms: issues[place].issued_ms,
            changes: figures.since(&issues[place].figures),
        });
        Numbering { number: Some(number), replaces }
    }
}

#[cfg(test)]
mod tests {
    use ticket::control::{decode, encode};

    use super::*;

    fn due(fen: u64) -> Figures {
        Figures { due_fen: Fen::new(fen), ..Figures::default() }
    }

    #[test]
    fn only_other_figures_get_a_new_number_which_names_the_last_and_what_changed() {
        let mut register = Register::default();
        assert_eq!(register.issue(7, due(500), UnixMs(1)), Numbering { number: Some(1), replaces: None });
        assert_eq!(register.issue(7, due(500), UnixMs(2)).number, Some(1));
        let second = register.issue(7, due(0), UnixMs(3));
        let change = Difference {
            item: "due to you",
            chinese: "应退还合计",
            before: "5.00".into(),
            after: "0.00".into(),
        };
        assert_eq!(
            second.replaces,
            Some(Replaced { number: 1, issued_ms: UnixMs(1), changes: vec![change] })
        );
        assert_eq!(register.issue(7, due(0), UnixMs(4)), second);
        assert_eq!(register.issue(7, due(500), UnixMs(2)).number, Some(1), "from an archive of that time");
        assert_eq!(register.issue(7, due(499), UnixMs(2)).number, None);
        assert_eq!(register.issue(7, due(500), UnixMs(5)).number, Some(3));
        assert_eq!(register.issue(8, due(0), UnixMs(5)).number, Some(1));
    }

    #[test]
    fn the_bytes_of_a_register_are_frozen() {
        let sample = concat!(
            r#"{"format":1,"sponsors":{"7":[{"issued_ms":1,"funded_fen":9,"opened_fen":8,"credited_fen":7,"#,
            r#""paid_fen":6,"lapsed_fen":1,"refunded_fen":1,"transferred_fen":1,"taken_back_fen":0,"due_fen":1,"#,
            r#""views":3,"remarks":0,"is_final":true}]}}"#
        );
        let register: Register = decode("a register", sample.as_bytes()).expect("a register");
        assert_eq!(encode(&register)[..], *sample.as_bytes());
    }
}
