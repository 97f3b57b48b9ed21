//! I16: users are never told of more than the sponsors funded. Each user receives what he was told, once, or a
//! command shows the difference.
//!
//! Limits: a packet may vanish unlisted if it was opened after a snapshot, finance's machine never saw it, and
//! its app did not open it again. Nothing that survived knows of it. With a backup store, that holds only for a packet
//! that the treasury had less than ten calm seconds to log, or that a killed node may not have journalled, or
//! that is newer than a stale copy of the store. If such a packet was paid, a write-off must show that.

use std::collections::BTreeSet;

use ticket::id::BatchId;
use ticket::user::Login;

use super::{Findings, Verdict, at};
use crate::history::week::{EventOutcome, SeenEvent, WeekHistory};

pub fn check(history: &WeekHistory) -> Verdict {
    let mut findings = Findings::new("I16", "users receive what they were told, and sponsors funded it");
    for event in &history.events {
        check_promises(event, &mut findings);
        let winners = event.told.keys().map(|(user, _)| *user);
        let users: BTreeSet<Login> =
            winners.chain(history.payments.iter().map(|payment| payment.payee)).collect();
        for user in &users {
            check_user(history, event, user, &mut findings);
        }
        if let Some(outcome) = &event.outcome {
            check_sponsors(history, event, outcome, &mut findings);
        }
    }
    let packets: usize = history.events.iter().map(|event| event.told.len()).sum();
    if packets == 0 {
        findings.give_up("nobody won a packet".to_owned());
    }
    findings.verdict(|_| format!("{packets} packets and {} payments agree", history.payments.len()))
}

fn check_promises(event: &SeenEvent, findings: &mut Findings) {
    let build = event.build;
    let batches: BTreeSet<BatchId> = event.told.keys().map(|(_, packet)| packet.batch).collect();
    for batch in batches {
        let of_batch = event.told.iter().filter(|((_, packet), _)| packet.batch == batch);
        let told: u64 = of_batch.map(|(_, told)| told.fen).sum();
        let funded = event.funded.get(&batch).copied().unwrap_or(0);
        findings.must(told <= funded, None, || {
            format!("users were told of {told} fen from batch {batch} of build {build}, which has {funded}")
        });
    }
    let mut packets = BTreeSet::new();
    for ((user, packet), told) in &event.told {
        findings.must(packets.insert(*packet), at(told.first_ms), || {
            format!("two users were told of packet {packet}")
        });
        let is_in_time = event.first_lapse_ms.is_none_or(|lapse_ms| told.first_ms <= lapse_ms);
        findings.must(is_in_time, at(told.first_ms), || {
            format!("user {user} won packet {packet} after money of its event had lapsed")
        });
    }
}

fn check_user(history: &WeekHistory, event: &SeenEvent, user: &Login, findings: &mut Findings) {
    let build = event.build;
    let won = || event.told.iter().filter(|((winner, _), _)| winner == user);
    let told: u64 = won().map(|(_, told)| told.fen).sum();
    let received = history.received(build, user);
    let facts = format!("user {user} was told of {told} fen in build {build}, and received {received}");
    findings.must(received <= told, None, || facts.clone());

    let Some(outcome) = &event.outcome else { return };
    let shown = outcome.purses.get(user).cloned().unwrap_or_default();
    let lost = won().filter(|((_, packet), told)| told.may_be_lost && !shown.packets.contains(packet));
    let lost: u64 = lost.map(|(_, told)| told.fen).sum();
    let written_off = event.written_off(user);
    findings.must(written_off <= lost, None, || {
        format!("{facts}; {written_off} are written off, and {lost} were lost")
    });
    findings.must(received + shown.unpaid + lost == told + written_off, None, || {
        format!("{facts}; {} are shown as unpaid, and {lost} were lost", shown.unpaid)
    });
    findings.must(shown.paid + written_off == received, None, || {
        format!("{facts}, but {} are shown as paid", shown.paid)
    });
}

fn check_sponsors(history: &WeekHistory, event: &SeenEvent, outcome: &EventOutcome, findings: &mut Findings) {
    let build = event.build;
    let funded: u64 = event.funded.values().sum();
    let paid = history.paid(|payment| payment.id.purse.tag == build.tag() && !payment.is_returned);
    let unpaid: u64 = outcome.purses.values().map(|purse| purse.unpaid).sum();
    let refunded = outcome.refunded;
    let users: BTreeSet<&Login> = outcome.purses.keys().chain(event.unexplained.keys()).collect();
    let written_off: u64 = users.into_iter().map(|user| event.written_off(user)).sum();
    findings.must(paid + unpaid + refunded == funded + written_off, None, || {
        format!("of the {funded} fen of build {build}, {paid} were paid, {unpaid} are unpaid and {refunded} refunded")
    });
}

#[cfg(test)]
mod tests {
    use ticket::id::UserId;

    use super::*;
    use crate::history::week::Told;
    use crate::oracle::week_testing::{TOLD, USER, packet, sound};

    fn assert_broken(words: &str, spoil: impl FnOnce(&mut WeekHistory)) {
        let mut history = sound();
        spoil(&mut history);
        let verdict = check(&history);
        assert!(!verdict.held, "{words}");
        assert!(verdict.detail.contains(words), "{}", verdict.detail);
    }

    fn tell(history: &mut WeekHistory, user: Login, serial: u64, told: Told) {
        history.events[0].told.insert((user, packet(serial)), told);
    }

    fn outcome(history: &mut WeekHistory) -> &mut EventOutcome {
        history.events[0].outcome.as_mut().expect("it is finished")
    }

    #[test]
    fn a_write_off_excuses_only_a_lost_packet() {
        assert_broken("are written off", |history| {
            let purse = outcome(history).purses.get_mut(&USER).expect("a purse");
            (purse.paid, purse.written_off) = (0, 200);
        });
    }

    #[test]
    fn a_promise_that_cannot_be_kept_is_found() {
        assert_broken("501 fen from batch", |history| tell(history, USER, 2, Told { fen: 301, ..TOLD }));
        assert_broken("two users", |history| tell(history, Login::Number(UserId(8)), 1, TOLD));
        assert_broken("had lapsed", |history| history.events[0].first_lapse_ms = Some(9));
    }

    #[test]
    fn a_second_a_missing_and_a_returned_payment_are_found() {
        assert_broken("received 400", |history| history.payments.push(history.payments[0]));
        assert_broken("received 0", |history| history.payments.clear());
        assert_broken("received 0", |history| history.payments[0].is_returned = true);
    }

    #[test]
    fn a_payment_for_a_lost_packet_does_not_count_for_the_next_one() {
        assert_broken("told of 400 fen", |history| tell(history, USER, 0, TOLD));
    }

    #[test]
    fn paid_money_that_is_also_refunded_is_found() {
        assert_broken("500 refunded", |history| outcome(history).refunded = 500);
    }

    #[test]
    fn a_week_without_winners_proves_nothing() {
        assert_broken("nobody won", |history| history.events.clear());
    }

    #[test]
    fn money_may_be_missing_if_it_is_shown_as_unpaid_or_lost() {
        let mut history = sound();
        assert!(check(&history).held);
        tell(&mut history, USER, 2, Told { may_be_lost: true, ..TOLD });
        history.payments.clear();
        let purse = outcome(&mut history).purses.get_mut(&USER).expect("a purse");
        purse.unpaid = std::mem::take(&mut purse.paid);
        assert!(check(&history).held);
    }
}
