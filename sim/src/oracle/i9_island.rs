//! I9: an isolated zone acknowledges nothing that needs a quorum, and rejoins by itself.
//!
//! ```text
//!   cut off  |------------------------------|  healed   |---- within ----| served again
//!                 asked and answered in here: a violation
//!   trouble  |--- of any kind, anywhere ---|            |---- within ----| never answered: a violation
//! ```
//!
//! Invariant: only calls that begin and end within the cut are checked, because any other call may have
//! reached a quorum outside it.
//!
//! Limits: a zone that gets no requests is not checked. Message leases and shakes need no quorum and may
//! continue.

use world::ZoneId;

use super::{Findings, Verdict};
use crate::history::Moment;
use crate::history::kv::KvHistory;

/// Time in which a zone could reach no other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Isolation {
    pub zone: ZoneId,
    pub from: Moment,
    /// `None` if the run ended first.
    pub to: Option<Moment>,
}

/// Time in which a node, a disk or a link was impaired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Trouble {
    pub from: Moment,
    pub to: Option<Moment>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outages {
    pub isolations: Vec<Isolation>,
    /// All times that were not calm, in order.
    pub troubles: Vec<Trouble>,
}

/// Checks the calls of clients that use a single node. Between `rejoin_ms` after a cut and the next cut, the
/// zone must answer at least one request. Unanswered requests during other faults do not count.
pub fn check(outages: &Outages, history: &KvHistory, rejoin_ms: u64) -> Verdict {
    let mut findings = Findings::new("I9", "an isolated zone acknowledges nothing, and rejoins");
    let mut silent = 0;
    for Isolation { zone, from, to } in &outages.isolations {
        let healed = to.unwrap_or(Moment { number: u64::MAX, at_ms: u64::MAX });
        let cuts = outages.isolations.iter().filter(|other| other.zone == *zone);
        let again = cuts.map(|cut| cut.from.number).filter(|again| healed.number < *again).min();
        let mut served = 0;
        let mut denied = 0;
        findings.checked();
        for op in history.ops() {
            let (Some(node), Some(ended)) = (op.asked, op.returned) else { continue };
            if node.zone() != *zone {
                continue;
            }
            let asked = op.invoked;
            let answered = op.reply().is_some();
            if from.number < asked.number && ended.number < healed.number {
                silent += u32::from(!answered);
                if answered {
                    let call = &op.call;
                    let at_ms = ended.at_ms;
                    let from_ms = from.at_ms;
                    let what = format!(
                        "{node} answered `{call}` at {at_ms} ms, though zone {zone} was cut off from {from_ms} ms on"
                    );
                    findings.violation(Some(ended), what);
                }
            }
            let apart = |trouble: &Trouble| {
                trouble.to.is_some_and(|to| to.at_ms + rejoin_ms <= asked.at_ms)
                    || ended.number < trouble.from.number
            };
            if healed.at_ms.saturating_add(rejoin_ms) <= asked.at_ms
                && again.is_none_or(|again| ended.number < again)
            {
                served += u32::from(answered);
                denied += u32::from(!answered && outages.troubles.iter().all(apart));
            }
        }
        if to.is_some() {
            findings.must(served > 0 || denied == 0, *to, || {
                format!("zone {zone} was reconnected at {} ms and answered none of {denied} requests sent {rejoin_ms} ms or more later", healed.at_ms)
            });
        }
    }
    let islands = outages.isolations.len();
    findings.verdict(|_| {
        format!("zones were cut off {islands} times and acknowledged none of {silent} requests meanwhile")
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Outcome;
    use crate::history::kv::{KvCall, KvOp, KvReply};
    use crate::oracle::testing::{expect, node};

    fn at(number: u64) -> Moment {
        Moment { number, at_ms: number * 100 }
    }

    /// Checks calls of a node from one moment to another. Zone b is cut off from moment 10 to 20;
    /// something else is wrong from 50 to 52.
    fn check_all(answered: &[(&str, u64, u64)], unanswered: &[(&str, u64, u64)], expected: Option<&str>) {
        let op = |(name, asked, ended): &(&str, u64, u64), outcome| KvOp {
            client: 1,
            asked: Some(node(name)),
            call: KvCall::Get { key: "k".to_owned() },
            invoked: at(*asked),
            returned: Some(at(*ended)),
            outcome,
        };
        let done = || Outcome::Done(KvReply::default());
        let answered = answered.iter().map(|call| op(call, done()));
        let ops = answered.chain(unanswered.iter().map(|call| op(call, Outcome::Unknown))).collect();
        let trouble = |(from, to)| Trouble { from: at(from), to: Some(at(to)) };
        let island = Isolation { zone: "b".parse().expect("a zone"), from: at(10), to: Some(at(20)) };
        let troubles = [(10, 20), (50, 52)].map(trouble).to_vec();
        let outages = Outages { isolations: vec![island], troubles };
        expect(&check(&outages, &KvHistory { ops }, 1_000), expected);
    }

    #[test]
    fn an_island_is_silent_for_requests_that_begin_and_end_within_the_cut() {
        check_all(&[("b1", 2, 5), ("a1", 12, 13), ("b1", 31, 32)], &[("b1", 12, 15), ("b1", 21, 22)], None);
        check_all(&[("b1", 8, 11), ("b1", 19, 23)], &[], None);
        let said = "b1 answered `get k` at 1500 ms, though zone b was cut off from 1000 ms on";
        check_all(&[("b1", 12, 15)], &[], Some(said));
    }

    #[test]
    fn a_zone_comes_back_unless_something_else_is_wrong_or_it_is_not_asked() {
        let said =
            "zone b was reconnected at 2000 ms and answered none of 1 requests sent 1000 ms or more later";
        check_all(&[], &[("b1", 31, 35)], Some(said));
        // Trouble before, during, or too shortly before the request.
        check_all(&[], &[("b1", 49, 50), ("b1", 51, 52), ("b1", 61, 62)], None);
        check_all(&[], &[("b1", 61, 62), ("b1", 62, 63)], Some(said));
        check_all(&[], &[], None);
    }
}
