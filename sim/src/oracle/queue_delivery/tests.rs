//! Generates histories of a queue that is correct by construction, then introduces one error at a time.

use rand::RngExt;
use world::rng::{Seed, Stream};

use super::*;
use crate::history::Moments;
use crate::oracle::testing::{delivery, enqueue, expect, expect_part, history, played};

const ATTEMPTS_MAX: u32 = 5;

type Step = (u32, QueueCall, Outcome<QueueReply>);

fn sent(id: &str, reply: QueueReply) -> Step {
    (0, enqueue(id, None), Outcome::Done(reply))
}

fn duplicate(body: &str) -> QueueReply {
    QueueReply::Duplicate { body: Some(body.to_owned()) }
}

fn leased_with(client: u32, delivery: Delivery) -> Step {
    let leased = Outcome::Done(QueueReply::Leased(vec![delivery]));
    (client, QueueCall::Lease { most: 1, lease_ms: 100 }, leased)
}

fn leased(client: u32, id: &str, receipt: &str) -> Step {
    leased_with(client, delivery(id, receipt, 1, 1))
}

fn acked(client: u32, receipt: &str, outcome: Outcome<QueueReply>) -> Step {
    (client, QueueCall::Ack { receipt: receipt.to_owned() }, outcome)
}

fn done() -> Outcome<QueueReply> {
    Outcome::Done(QueueReply::Settled)
}

fn gone() -> Outcome<QueueReply> {
    Outcome::Refused("the lease is no longer held".to_owned())
}

fn judged(steps: Vec<Step>, contents: &QueueContents) -> Verdict {
    check(&played(steps), contents, ATTEMPTS_MAX)
}

fn check_steps(steps: Vec<Step>, expected: Option<&str>) {
    expect(&judged(steps, &QueueContents::default()), expected);
}

const ACCEPTED: QueueReply = QueueReply::Accepted;

#[test]
fn what_a_new_lease_an_unknown_ack_or_a_deposed_leader_explains_is_accepted() {
    let two_leases = vec![
        sent("m", ACCEPTED),
        leased(1, "m", "r1"),
        leased_with(2, delivery("m", "r2", 2, 1)),
        acked(1, "r1", gone()),
        acked(2, "r2", done()),
        acked(2, "r2", done()), // asked again
    ];
    let deposed = vec![
        sent("m", ACCEPTED),
        leased_with(1, delivery("m", "r1", 1, 7)),
        acked(1, "r1", done()),
        leased_with(2, delivery("m", "r2", 1, 6)),
    ];
    let unknown_ack = vec![
        sent("m", ACCEPTED),
        sent("n", ACCEPTED),
        leased(1, "m", "r1"),
        acked(1, "r1", Outcome::Unknown),
        leased(1, "n", "r2"),
    ];
    let unknown_enqueue = vec![(0, enqueue("m", None), Outcome::Unknown), sent("m", duplicate("bm"))];
    for steps in [two_leases, deposed, unknown_ack, unknown_enqueue, vec![sent("m", duplicate("bm"))]] {
        check_steps(steps, None);
    }
}

#[test]
fn acks_settle_a_message_once_and_only_under_its_last_lease() {
    let given = || vec![sent("m", ACCEPTED), leased(1, "m", "r1")];
    let mut stale = given();
    stale.extend([leased_with(2, delivery("m", "r2", 2, 1)), acked(1, "r1", done())]);
    let said = "client 1 acked message m after its lease had expired and client 2 held the message";
    check_steps(stale.clone(), Some(said));
    stale.insert(3, acked(2, "r2", done()));
    expect_part(&judged(stale, &QueueContents::default()), Some("message m was acked under 2 leases"));
    let mut again = given();
    again.extend([acked(1, "r1", done()), leased(2, "m", "r2")]);
    check_steps(again, Some("message m was delivered after it was acked"));
}

#[test]
fn messages_are_accepted_once_and_delivered_as_they_were_sent() {
    check_steps(vec![sent("n", ACCEPTED), sent("n", ACCEPTED)], Some("message n was accepted 2 times"));
    let other = "a duplicate of message m was shown a body that no producer had sent";
    check_steps(vec![sent("m", ACCEPTED), sent("m", duplicate("other"))], Some(other));
    let stranger =
        "message m was delivered with key k and body \"bm\", which no producer had enqueued by then";
    check_steps(vec![leased(1, "m", "r1")], Some(stranger));
    let refused = (0, enqueue("m", None), Outcome::Refused("full".to_owned()));
    check_steps(vec![refused, leased(1, "m", "r1")], Some(stranger));
    let often = leased_with(1, delivery("m", "r1", ATTEMPTS_MAX + 1, 1));
    check_steps(
        vec![sent("m", ACCEPTED), often],
        Some("message m was delivered as attempt 6; 5 are allowed"),
    );
}

#[test]
fn messages_of_a_key_come_in_order_unless_the_first_is_a_dead_letter() {
    let said = Some("message n of key k was delivered before m, which was enqueued first");
    let both = || vec![sent("m", ACCEPTED), sent("n", ACCEPTED)];
    let mut late_ack = both();
    late_ack.extend([leased(1, "m", "r1"), leased(2, "n", "r2"), acked(1, "r1", done())]);
    check_steps(late_ack, said);
    let mut skipped = both();
    skipped.push(leased(1, "n", "r1"));
    check_steps(skipped.clone(), said);
    let dead = QueueContents { dead: vec!["m".to_owned()], ..QueueContents::default() };
    expect(&judged(skipped, &dead), None);
}

#[test]
fn a_message_that_stays_is_seen() {
    let live = QueueContents { live: vec!["m".to_owned()], ..QueueContents::default() };
    let said = "1 messages were never settled, including m";
    expect(&judged(vec![sent("m", ACCEPTED)], &live), Some(said));
}

/// Ends some leases, and leases the first free message of each key.
fn lease(live: &mut [Delivery], chance: &mut Stream) -> Vec<Delivery> {
    let mut keys = BTreeSet::new();
    let mut deliveries = Vec::new();
    for message in live {
        if chance.random_ratio(1, 8) {
            message.receipt.clear();
        }
        let first = keys.insert(message.key.clone());
        if first && message.receipt.is_empty() && message.attempts < ATTEMPTS_MAX {
            message.attempts += 1;
            message.receipt = format!("{}/{}", message.dedup_id, message.attempts);
            deliveries.push(message.clone());
        }
    }
    deliveries
}

/// Returns a history of a queue that is right by construction, and whose answers are sometimes lost.
fn made(seed: u64) -> QueueHistory {
    let mut chance = Seed::from_number(seed).stream(4);
    let mut steps = Vec::new();
    let mut ids = 0;
    let mut given = Vec::<String>::new();
    // Messages in order, as they were last delivered; without a receipt unless they are leased.
    let mut live: Vec<Delivery> = Vec::new();
    for _ in 0..400 {
        let client = chance.random_range(0..6);
        let told = chance.random_ratio(9, 10);
        let (call, outcome) = match chance.random_range(0..4) {
            0 => {
                let again = chance.random_ratio(1, 5) && ids > 0;
                let number = if again { chance.random_range(0..ids) } else { ids };
                let sent =
                    Delivery { key: format!("k{}", number % 3), ..delivery(&format!("m{number}"), "", 0, 1) };
                let Delivery { key, dedup_id, body, .. } = sent.clone();
                let reply = if again {
                    QueueReply::Duplicate { body: None }
                } else {
                    ids += 1;
                    live.push(sent);
                    ACCEPTED
                };
                (QueueCall::Enqueue { key, dedup_id, body, delay_ms: 0, cap: None }, Outcome::Done(reply))
            }
            1 | 2 => {
                let deliveries = lease(&mut live, &mut chance);
                if told {
                    given.extend(deliveries.iter().map(|one| one.receipt.clone()));
                }
                (QueueCall::Lease { most: 9, lease_ms: 100 }, Outcome::Done(QueueReply::Leased(deliveries)))
            }
            _ if given.is_empty() => continue,
            _ => {
                let receipt = given[chance.random_range(0..given.len())].clone();
                // One that is lost may be lost on the way there.
                let arrives = told || chance.random_ratio(1, 2);
                let held = live.iter().position(|message| arrives && message.receipt == receipt);
                let outcome = if held.map(|at| live.remove(at)).is_some() { done() } else { gone() };
                (QueueCall::Ack { receipt }, outcome)
            }
        };
        steps.push((client, call, if told { outcome } else { Outcome::Unknown }));
    }
    played(steps)
}

#[test]
fn made_histories_are_accepted_and_spoilt_ones_found() {
    let judge = |history: &QueueHistory| check(history, &QueueContents::default(), ATTEMPTS_MAX);
    let mut spoilt = 0;
    let mut found = 0;
    let mut spoil = |ops: Vec<QueueOp>| {
        spoilt += 1;
        found += u32::from(judge(&QueueHistory { ops }).violation_count > 0);
    };
    for seed in 0..200 {
        let history = made(seed);
        let verdict = judge(&history);
        assert!(verdict.held, "seed {seed}: {}", verdict.detail);
        // An ack that was refused because the message was settled under another lease is accepted.
        let messages = messages(&history).0;
        let settled_under_another = |receipt: &String| {
            let of_receipt =
                |message: &&Message<'_>| message.leases.iter().any(|held| held.delivery.receipt == *receipt);
            let message = messages.values().find(of_receipt).expect("it was leased");
            message.acks.iter().any(|(ack, held)| settled(ack) && held.delivery.receipt != *receipt)
        };
        let refused = |op: &QueueOp| match (&op.call, &op.outcome) {
            (QueueCall::Ack { receipt }, Outcome::Refused(_)) => settled_under_another(receipt),
            _ => false,
        };
        if let Some(at) = history.ops.iter().position(refused) {
            let mut ops = history.ops.clone();
            ops[at].outcome = done();
            spoil(ops);
        }
        // A delivery comes a second time at the end.
        let acks = messages.values().flat_map(|message| &message.acks).filter(|(ack, _)| settled(ack));
        let Some((_, held)) = acks.max_by_key(|(ack, _)| ack.over()) else { continue };
        let mut ops = history.ops.clone();
        let mut again = held.lease.clone();
        let late = |number| Moment { number, at_ms: 9_999 };
        again.invoked = late(10_001);
        again.returned = Some(late(10_002));
        ops.push(again);
        spoil(ops);
    }
    assert!(spoilt > 300, "{found} of {spoilt} were found");
    assert!(found == spoilt, "{found} of {spoilt} were found");
}

#[test]
fn a_cap_that_is_reached_may_refuse_and_nothing_else() {
    let accepted = || Outcome::Done(QueueReply::Accepted);
    let capped = || Outcome::Refused(CAPPED.to_owned());
    let again = Outcome::Done(QueueReply::Duplicate { body: None });
    let many = "3 messages of key k were accepted; the cap is 2";
    let early = "message b was rejected although at most 1 of 2 were accepted";
    for (enqueues, expected) in [
        (vec![("a", accepted()), ("a", again), ("b", accepted()), ("c", capped())], None),
        (vec![("a", accepted()), ("b", Outcome::Unknown), ("c", capped())], None),
        (vec![("a", accepted()), ("b", accepted()), ("c", accepted())], Some(many)),
        (vec![("a", accepted()), ("b", capped()), ("c", accepted())], Some(early)),
    ] {
        let calls = enqueues.into_iter().map(|(id, outcome)| (enqueue(id, Some(2)), outcome));
        let verdict = caps(&history(calls));
        let mut found: Vec<&str> =
            verdict.violations.iter().map(|violation| violation.what.as_str()).collect();
        found.dedup();
        assert_eq!(found, Vec::from_iter(expected));
    }
}

#[test]
fn counts_add_up_never_fall_and_agree_with_what_was_sent_and_found() {
    let one = Stats { ready: 1, accepted: 1, ..Stats::default() };
    let acked = Stats { acked: 1, accepted: 1, ..Stats::default() };
    let none = Stats::default();
    let lost = Stats { accepted: 1, ..Stats::default() };
    let two = Stats { in_flight: 1, acked: 1, accepted: 2, ..Stats::default() };
    let three = Stats { ready: 3, accepted: 3, ..Stats::default() };
    let sum = "0 ready + 0 in flight + 0 delayed + 0 dead + 0 acked = 0, but 1 were accepted";
    for (stats, live, expected) in [
        (vec![one, two], 1, None),
        (vec![lost, acked], 0, Some(sum)),
        (vec![acked, one], 1, Some("acked messages fell from 1 to 0")),
        (
            vec![three],
            3,
            Some("3 messages accepted at the end; producers sent 2 and got acknowledgements for 1"),
        ),
        (
            vec![none],
            0,
            Some("0 messages accepted at the end; producers sent 2 and got acknowledgements for 1"),
        ),
        (vec![one], 0, Some("1 live and 0 dead messages were counted, but the scan found 0 and 0")),
    ] {
        let sent = [("m", Outcome::Done(QueueReply::Accepted)), ("n", Outcome::Unknown)];
        let sent = history(sent.map(|(id, outcome)| (enqueue(id, None), outcome)));
        let mut moments = Moments::default();
        let readings: Vec<_> = stats.into_iter().map(|stats| (moments.next(1), stats)).collect();
        let contents = QueueContents { live: vec!["m".to_owned(); live], ..QueueContents::default() };
        expect(&counts(&readings, &sent, &contents), expected);
    }
}
