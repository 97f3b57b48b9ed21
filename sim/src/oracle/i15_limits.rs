//! I15: payers keep the deadline, a pause, and the back end's rate, amounts and daily limit.
//!
//! Evidence: every request to pay as it left its payer, with the event time of the payer's node.
//!
//! Limits: the deadline is judged by the sender's clock. Once a clock has been wrong, two payers may hold the
//! lease, so the rate is then judged for each payer alone. Questions about orders are not counted.

use std::collections::{BTreeMap, BTreeSet};

use payment::payout::id::OrderId;
use payment::payout::purse::OrderState;
use payment::payout::settings::{Limits, day_of};
use world::NodeId;

use super::{Findings, Verdict, at};
use crate::history::payouts::{PayoutHistory, Sent};

const SECOND_MS: u64 = 1_000;
/// Time for which a payer acts on the mandate that it read last.
const PAUSE_OBEYED_WITHIN_MS: u64 = 4_000;
/// Requests by which a second may exceed the rate, because a payer that begins has its first turns at once.
const EXTRA_REQUESTS: usize = 3;
/// Share of the rate by which a second may exceed it, because a payer keeps a missed turn for 5 ms.
const EXTRA_ONE_IN: usize = 100;

pub fn check(history: &PayoutHistory, limits: &Limits) -> Verdict {
    let mut findings = Findings::new("I15", "payers keep the deadline, pauses and the bank's limits");
    for sent in &history.sent {
        one_request(history, limits, sent, &mut findings);
    }
    let clocks_are_right = |sent: &&Sent| history.clocks_wrong_from_ms.is_none_or(|from| sent.at_ms < from);
    rate("the payers", history.sent.iter().filter(clocks_are_right), limits.rate, &mut findings);
    let payers: BTreeSet<NodeId> = history.sent.iter().map(|sent| sent.node).collect();
    for payer in &payers {
        let own = history.sent.iter().filter(|sent| sent.node == *payer);
        rate(&format!("payer {payer}"), own, limits.rate, &mut findings);
    }
    daily_limit(history, limits, &mut findings);
    findings.verdict(|_| {
        let requests = history.sent.len();
        format!("{requests} requests of {} payers kept the deadline and the limits", payers.len())
    })
}

fn one_request(history: &PayoutHistory, limits: &Limits, sent: &Sent, findings: &mut Findings) {
    let Sent { at_ms, node, clock, id, amount, .. } = *sent;
    findings.must(history.deadline.is_none_or(|deadline| clock < deadline), at(at_ms), || {
        format!("{node} sent order {id} after the deadline")
    });
    let paused_ms = history.paused_ms.as_ref();
    let is_paused = paused_ms.is_some_and(|ms| (ms.start + PAUSE_OBEYED_WITHIN_MS..ms.end).contains(&at_ms));
    findings.must(!is_paused, at(at_ms), || format!("{node} sent order {id} while payouts were paused"));
    let fits = limits.minimum <= amount && limits.maximum.is_none_or(|maximum| amount <= maximum);
    findings.must(fits, at(at_ms), || format!("order {id} is for {amount} yuan, outside the bank's limits"));
}

fn rate<'a>(who: &str, sent: impl Iterator<Item = &'a Sent>, rate: u32, findings: &mut Findings) {
    let allowed = rate as usize + rate as usize / EXTRA_ONE_IN + EXTRA_REQUESTS;
    let times: Vec<u64> = sent.map(|sent| sent.at_ms).collect();
    if let Some(crowded) = times.windows(allowed + 1).find(|times| times[allowed] < times[0] + SECOND_MS) {
        let what = format!("{who} sent more than {allowed} requests in one second; the rate is {rate}");
        findings.violation(at(crowded[allowed]), what);
    }
}

/// Counts the orders that the bank has paid or may still pay. Rejected and refused ones use no limit.
fn daily_limit(history: &PayoutHistory, limits: &Limits, findings: &mut Findings) {
    let sent = &history.sent;
    let Some(limit) = limits.daily else { return };
    let days: BTreeSet<u64> = sent.iter().map(|sent| day_of(sent.clock)).collect();
    let mut orders: BTreeMap<OrderId, u64> = sent.iter().map(|sent| (sent.id, sent.amount.get())).collect();
    let entries = &history.bank.entries;
    orders.retain(|id, _| entries.get(id).is_some_and(|entry| entry.state(u64::MAX) != OrderState::Refused));
    let fen: u64 = orders.values().sum();
    if limit.get() * (days.len() as u64) < fen {
        findings
            .violation(None, format!("payers sent orders for {fen} fen; the daily limit is {limit} yuan"));
    }
}

#[cfg(test)]
mod tests {
    use ticket::money::Fen;
    use world::UnixMs;

    use super::*;
    use crate::oracle::i15_testing::history;
    use crate::oracle::testing::{expect_part, node};

    #[test]
    fn a_sound_history_holds_and_an_empty_one_does_not() {
        expect_part(&check(&history(), &Limits::WALLET), None);
        assert!(!check(&PayoutHistory::default(), &Limits::WALLET).held);
    }

    #[test]
    fn a_request_after_the_deadline_is_seen() {
        let history = PayoutHistory { deadline: Some(UnixMs(5_000)), ..history() };
        expect_part(&check(&history, &Limits::WALLET), Some("after the deadline"));
    }

    #[test]
    fn a_request_is_seen_once_a_pause_has_had_time_to_arrive() {
        for (from_ms, expected) in [(2_000, None), (500, Some("while payouts were paused"))] {
            let history = PayoutHistory { paused_ms: Some(from_ms..9_000), ..history() };
            expect_part(&check(&history, &Limits::WALLET), expected);
        }
    }

    #[test]
    fn an_amount_beyond_a_limit_is_seen() {
        let fen = |fen| Some(Fen::new(fen));
        for (limits, expected) in [
            (Limits { minimum: Fen::new(31), ..Limits::WALLET }, Some("outside the bank's limits")),
            (Limits { maximum: fen(29), ..Limits::WALLET }, Some("outside the bank's limits")),
            (Limits { daily: fen(29), ..Limits::WALLET }, Some("the daily limit is 0.29 yuan")),
            (Limits { daily: fen(30), maximum: fen(30), ..Limits::WALLET }, None),
        ] {
            expect_part(&check(&history(), &limits), expected);
        }
    }

    #[test]
    fn two_payers_share_the_rate_unless_a_clock_was_wrong() {
        let limits = Limits { rate: 1, ..Limits::WALLET };
        let mut history = history();
        let first = history.sent[0];
        history.sent =
            ["a1", "b1"].repeat(4).into_iter().map(|by| Sent { node: node(by), ..first }).collect();
        expect_part(&check(&history, &limits), Some("the payers sent more than 4 requests"));
        history.clocks_wrong_from_ms = Some(0);
        expect_part(&check(&history, &limits), None);
        history.sent.push(first);
        expect_part(&check(&history, &limits), Some("payer a1 sent more than 4 requests"));
    }
}
