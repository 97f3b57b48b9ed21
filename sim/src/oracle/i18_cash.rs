//! I18: what a sponsor paid in is with winners, back with the sponsor, or stated as still there. Tax returns add up to
//! the tax on what winners kept. Following the advice ends every event, and lapses only money that could not be paid.
//!
//! Limits: of a user who was paid in part, outsiders cannot tell whose packets were paid, so each sponsor's share has
//! bounds, and only their sum is exact. A payee who ever had trouble, or whose payment came back, may go unpaid, and so
//! may a packet that a restore has lost. The company bears what was paid for such a packet, if a command shows that.

use std::collections::BTreeMap;

use payment::payout::id::PurseId;
use ticket::user::Login;

use super::{Findings, Verdict};
use crate::history::cash::SponsorAccount;
use crate::history::week::{SeenEvent, WeekHistory};

/// One user's money in one event.
#[derive(Default)]
struct Winner {
    told_by_sponsor: BTreeMap<u32, u64>,
    kept: u64,
    /// The part of that which no sponsor has paid for.
    written_off: u64,
    /// The packets that a restore may have lost.
    may_be_lost: u64,
}

impl Winner {
    fn told(&self) -> u64 {
        self.told_by_sponsor.values().sum()
    }

    /// Returns the minimum and the maximum that this user can have kept of one sponsor's money.
    fn kept_of(&self, sponsor: u32) -> [u64; 2] {
        let own = self.told_by_sponsor.get(&sponsor).copied().unwrap_or(0);
        [self.charged().saturating_sub(self.told() - own), own.min(self.charged())]
    }

    fn charged(&self) -> u64 {
        self.kept.saturating_sub(self.written_off)
    }
}

/// Returns a verdict if the week's operator has followed advice.
pub fn check(history: &WeekHistory) -> Option<Verdict> {
    if !history.is_advised {
        return None;
    }
    let mut findings = Findings::new("I18", "the cash and the tax add up for one who follows the advice");
    let mut all_winners = Vec::new();
    for event in &history.events {
        let winners = winners(history, event);
        check_winners(history, event, &winners, &mut findings);
        check_tax(event, &winners, &mut findings);
        all_winners.extend(winners.into_values());
    }
    check_sponsors(history, &all_winners, &mut findings);
    Some(
        findings
            .verdict(|_| format!("the accounts and tax returns of {} events agree", history.events.len())),
    )
}

fn winners(history: &WeekHistory, event: &SeenEvent) -> BTreeMap<Login, Winner> {
    let mut winners: BTreeMap<Login, Winner> = BTreeMap::new();
    for ((user, packet), told) in &event.told {
        let winner = winners.entry(*user).or_default();
        *winner.told_by_sponsor.entry(event.cash.sponsors[&packet.batch]).or_default() += told.fen;
        winner.kept = history.received(event.build, user);
        winner.written_off = event.written_off(user);
        winner.may_be_lost += if told.may_be_lost { told.fen } else { 0 };
    }
    winners
}

fn check_winners(
    history: &WeekHistory,
    event: &SeenEvent,
    winners: &BTreeMap<Login, Winner>,
    findings: &mut Findings,
) {
    let build = event.build;
    findings.must(event.cash.has_ended, None, || format!("following the advice does not end build {build}"));
    for (user, winner) in winners {
        let purse = PurseId::of(build, user);
        let has_return =
            history.payments.iter().any(|payment| payment.id.purse == purse && payment.is_returned);
        let is_unpayable =
            has_return || history.troubled.contains(user) || event.cash.held_at_lapse.contains(user);
        let is_right = winner.kept <= winner.told()
            && (is_unpayable || winner.told() - winner.kept <= winner.may_be_lost);
        findings.must(is_right, None, || {
            format!("user {user} won {} fen in build {build}, and has got {}", winner.told(), winner.kept)
        });
    }
}

/// Adds up each sponsor's accounts of all events, because a balance can fund another event.
fn check_sponsors(history: &WeekHistory, winners: &[Winner], findings: &mut Findings) {
    let mut accounts: BTreeMap<u32, SponsorAccount> = BTreeMap::new();
    for (sponsor, account) in history.events.iter().flat_map(|event| &event.cash.accounts) {
        let sum = accounts.entry(*sponsor).or_default();
        sum.paid_in += account.paid_in;
        sum.got_back += account.got_back;
        sum.stated_rest += account.stated_rest;
    }
    let mut all_spent = 0;
    for (sponsor, SponsorAccount { paid_in, got_back, stated_rest }) in accounts {
        let spent = i128::from(paid_in) - i128::from(got_back) - i128::from(stated_rest);
        let [minimum, maximum] =
            [0, 1].map(|bound| winners.iter().map(|winner| winner.kept_of(sponsor)[bound]).sum::<u64>());
        findings.must((i128::from(minimum)..=i128::from(maximum)).contains(&spent), None, || {
            format!(
                "sponsor {sponsor} paid in {paid_in} fen, got back {got_back}, and has {stated_rest} left, but the \
                 winners have {minimum} to {maximum}"
            )
        });
        all_spent += spent;
    }
    let charged: u64 = winners.iter().map(Winner::charged).sum();
    findings.must(all_spent == i128::from(charged), None, || {
        format!("the sponsors have spent {all_spent} fen, but the winners have {charged}")
    });
}

fn check_tax(event: &SeenEvent, winners: &BTreeMap<Login, Winner>, findings: &mut Findings) {
    let build = event.build;
    let due: u64 = winners.values().map(|winner| winner.kept).sum();
    let filed: i64 = event.cash.tax_returns.values().map(|tax| tax.filed).sum();
    let booked: u64 = winners.values().map(Winner::charged).sum();
    findings.must(u64::try_from(filed).is_ok_and(|filed| (booked..=due).contains(&filed)), None, || {
        format!("{filed} fen of tax were filed for build {build}, and {due} are due")
    });
    for (month, tax) in &event.cash.tax_returns {
        findings.must(tax.filed == tax.last_exported, None, || {
            format!(
                "the tax of {month} was filed as {} fen, and has changed to {}",
                tax.filed, tax.last_exported
            )
        });
    }
}

#[cfg(test)]
mod tests {
    use ticket::id::BatchId;

    use super::*;
    use crate::history::cash::{SeenCash, TaxReturn};
    use crate::oracle::week_testing::{USER, sound};

    fn judge(spoil: impl FnOnce(&mut WeekHistory)) -> Verdict {
        let mut history = WeekHistory { is_advised: true, ..sound() };
        history.events[0].cash = SeenCash {
            accounts: [(1, SponsorAccount { paid_in: 500, got_back: 250, stated_rest: 50 })].into(),
            sponsors: [(BatchId(1), 1)].into(),
            tax_returns: [("2026-02".to_owned(), TaxReturn { filed: 200, last_exported: 200 })].into(),
            has_ended: true,
            ..SeenCash::default()
        };
        spoil(&mut history);
        check(&history).expect("a verdict")
    }

    fn assert_broken(words: &str, spoil: impl FnOnce(&mut SeenCash)) {
        let verdict = judge(|history| spoil(&mut history.events[0].cash));
        assert!(!verdict.held, "{words}");
        assert!(verdict.detail.contains(words), "{}", verdict.detail);
    }

    #[test]
    fn cash_or_tax_that_does_not_add_up_is_found() {
        assert!(judge(|_| {}).held);
        assert_broken("got back 251", |cash| cash.accounts.get_mut(&1).unwrap().got_back += 1);
        assert_broken("201 fen of tax", |cash| cash.tax_returns.get_mut("2026-02").unwrap().filed += 1);
        assert_broken("changed to 0", |cash| cash.tax_returns.get_mut("2026-02").unwrap().last_exported = 0);
        assert_broken("does not end", |cash| cash.has_ended = false);
    }

    #[test]
    fn only_money_that_could_not_be_paid_may_lapse() {
        let lapsed = |is_held: bool| {
            judge(|history| {
                history.payments.clear();
                let cash = &mut history.events[0].cash;
                cash.tax_returns.clear();
                cash.accounts.get_mut(&1).unwrap().got_back += 200;
                cash.held_at_lapse.extend(is_held.then_some(USER));
            })
        };
        assert!(lapsed(true).held);
        assert!(lapsed(false).detail.contains("has got 0"));
    }
}
