//! A whole partition in memory, seen through the trait that everybody uses.

use super::*;
use crate::api::Cap;
use crate::wire::pb::{PauseRequest, PeekRequest, RedriveRequest, TraceRequest, Traced};
use world::UnixMs;
use world::clock::{ManualClock, SystemClock};

const LEASE: Duration = Duration::from_secs(10);

/// A queue of one partition, with a clock that stands.
fn queue(config: PartitionConfig) -> (LocalQueue, Arc<ManualClock>) {
    let clock = Arc::new(ManualClock::at(UnixMs(1_000_000)));
    (LocalQueue::with_config(1, Arc::<ManualClock>::clone(&clock), config), clock)
}

fn quick() -> PartitionConfig {
    PartitionConfig { recheck_max: Duration::from_millis(2), ..PartitionConfig::default() }
}

fn text(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

fn message(key: &str, id: &str) -> NewMessage {
    let body = text(&format!("body of {id}"));
    NewMessage { route: text(key), key: text(key), dedup_id: text(id), body, ..NewMessage::default() }
}

fn cap(scope: &str, limit: u32) -> Cap {
    Cap { scope: text(scope), limit }
}

fn capped(key: &str, id: &str, caps: &[Cap]) -> NewMessage {
    NewMessage { caps: caps.to_vec(), ..message(key, id) }
}

async fn offer(queue: &LocalQueue, message: NewMessage) -> Result<Enqueued, QueueError> {
    queue.enqueue(vec![message]).await.remove(0)
}

async fn send(queue: &LocalQueue, key: &str, id: &str) {
    assert_eq!(offer(queue, message(key, id)).await, Ok(Enqueued::New));
}

async fn take(queue: &LocalQueue, most: usize) -> Vec<Delivery> {
    let found = queue.lease(most, LEASE, Duration::ZERO).await.expect("lease");
    stats(queue).await;
    found
}

/// Returns the counts. No message has appeared or vanished.
async fn stats(queue: &LocalQueue) -> Stats {
    let stats = queue.stats().await.expect("stats");
    let held = stats.ready + stats.in_flight + stats.delayed + stats.dead + stats.acked;
    assert_eq!(held, stats.accepted, "{stats:?}");
    stats
}

async fn ack(queue: &LocalQueue, delivery: &Delivery) -> Result<(), QueueError> {
    queue.ack(vec![delivery.receipt.clone()]).await.remove(0)
}

/// Gives a message back that is to be delivered again at once.
async fn nack(queue: &LocalQueue, delivery: &Delivery, cause: NackCause) -> Result<(), QueueError> {
    queue.nack(delivery.receipt.clone(), Duration::ZERO, cause, "poison").await
}

fn ids(deliveries: &[Delivery]) -> Vec<&str> {
    deliveries.iter().map(|delivery| std::str::from_utf8(&delivery.dedup_id).expect("text")).collect()
}

#[tokio::test]
async fn a_message_is_delivered_once_and_acked_and_its_id_stays_known() {
    let (queue, clock) = queue(quick());
    send(&queue, "k", "one").await;
    clock.advance(Duration::from_millis(250));
    assert_eq!(stats(&queue).await.oldest_age_ms, 250);
    let found = take(&queue, 10).await;
    assert_eq!(ids(&found), ["one"]);
    assert_eq!(
        (found[0].attempts, found[0].enqueued_ms, &found[0].body),
        (1, 1_000_000, &text("body of one"))
    );
    assert_eq!(take(&queue, 10).await, vec![], "it is in flight");
    let kept = Some(text("body of one"));
    assert_eq!(offer(&queue, message("k", "one")).await, Ok(Enqueued::Duplicate { body: kept }));
    assert_eq!(ack(&queue, &found[0]).await, Ok(()));
    assert_eq!(offer(&queue, message("k", "one")).await, Ok(Enqueued::Duplicate { body: None }));
    let counts = stats(&queue).await;
    assert_eq!((counts.accepted, counts.acked, counts.duplicates), (1, 1, 2));
    clock.advance(LEASE * 100);
    assert_eq!(take(&queue, 10).await, vec![], "it is done");
}

#[tokio::test]
async fn an_ack_from_another_leadership_is_refused_unless_that_very_lease_was_acked() {
    let (queue, _) = queue(quick());
    send(&queue, "k", "one").await;
    let old = take(&queue, 1).await.remove(0);
    queue.depose();
    assert!(matches!(ack(&queue, &old).await, Err(QueueError::Refused(_))));
    let new = take(&queue, 1).await.remove(0);
    assert!(matches!(ack(&queue, &old).await, Err(QueueError::Refused(_))), "both leases are the first");
    queue.groups[0].lose_replies(1);
    assert!(matches!(ack(&queue, &new).await, Err(QueueError::Unknown(_))));
    queue.depose();
    assert_eq!(ack(&queue, &new).await, Ok(()), "it was applied; only its answer was lost");
    assert!(matches!(ack(&queue, &old).await, Err(QueueError::Refused(_))));
    assert_eq!(stats(&queue).await.acked, 1);
}

#[tokio::test]
async fn a_nack_delays_its_message_and_holds_back_its_key_only() {
    let (queue, clock) = queue(quick());
    for (key, id) in [("a", "a1"), ("a", "a2"), ("b", "b1")] {
        send(&queue, key, id).await;
    }
    let found = take(&queue, 10).await;
    assert_eq!(ids(&found), ["a1", "b1"], "one message of a key");
    for (delivery, delay_s) in found.into_iter().zip([5, 0]) {
        let delay = Duration::from_secs(delay_s);
        queue.nack(delivery.receipt, delay, NackCause::Message, "busy").await.expect("nack");
    }
    assert_eq!(ids(&take(&queue, 10).await), ["b1"]);
    assert_eq!(stats(&queue).await.delayed, 1);
    clock.advance(Duration::from_secs(5));
    let back = take(&queue, 10).await;
    assert_eq!((ids(&back), back[0].attempts), (vec!["a1"], 2));
}

#[tokio::test]
async fn only_what_the_message_itself_caused_makes_a_dead_letter() {
    let (queue, clock) = queue(PartitionConfig { attempts_max: 3, ..quick() });
    send(&queue, "k", "one").await;
    for outage in 0..40 {
        if outage == 20 {
            // From now on each delivery is recorded before it is made.
            assert_eq!(take(&queue, 1).await.len(), 1);
            queue.depose();
        }
        let found = take(&queue, 1).await;
        let failures = u32::from(20 <= outage);
        assert_eq!((ids(&found), found[0].attempts), (vec!["one"], failures + 1), "outage {outage}");
        if outage % 3 == 0 {
            // The consumer says that it could not reach what it needs.
            assert_eq!(nack(&queue, &found[0], NackCause::Outage).await, Ok(()));
            continue;
        }
        // The consumer answered, but the queue could not write that down before the lease ran out.
        queue.groups[0].fail_proposals(1);
        let answered = match outage % 3 {
            1 => ack(&queue, &found[0]).await,
            _ => nack(&queue, &found[0], NackCause::Message).await,
        };
        assert!(matches!(answered, Err(QueueError::Unavailable { .. })));
        clock.advance(LEASE);
    }
    let counts = stats(&queue).await;
    assert_eq!((counts.dead, counts.ready), (0, 1));
}

#[tokio::test]
async fn a_message_that_ends_its_consumers_takes_no_other_one_with_it() {
    let (queue, clock) = queue(quick());
    for id in 0..40 {
        send(&queue, &format!("k{id}"), &format!("m{id}")).await;
    }
    while stats(&queue).await.dead == 0 {
        let found = take(&queue, 40).await;
        if ids(&found).contains(&"m7") {
            // The consumer ends, and leaves all that it held.
            clock.advance(LEASE);
        } else {
            queue.ack(found.into_iter().map(|delivery| delivery.receipt).collect()).await;
            clock.advance(Duration::from_millis(250));
        }
    }
    let counts = stats(&queue).await;
    assert_eq!((counts.dead, counts.acked), (1, 39));
}

#[tokio::test]
async fn attempts_never_go_down_and_end_whatever_ends_the_deliveries() {
    const ATTEMPTS_MAX: u32 = 4;
    // Each digit of `endings` is one delivery: its leader goes, its consumer is never heard of
    // again, or it blames the message.
    for endings in 0..3_u32.pow(ATTEMPTS_MAX) {
        let (queue, clock) = queue(PartitionConfig { attempts_max: ATTEMPTS_MAX, ..quick() });
        send(&queue, "k", "one").await;
        for delivery in 0..ATTEMPTS_MAX {
            let found = take(&queue, 1).await;
            assert_eq!((ids(&found), found[0].attempts), (vec!["one"], delivery + 1), "{endings}");
            match endings / 3_u32.pow(delivery) % 3 {
                0 => queue.depose(),
                1 => clock.advance(LEASE),
                _ => nack(&queue, &found[0], NackCause::Message).await.expect("nack"),
            }
        }
        // A leader finds that the message is worn out, and then writes it down.
        assert_eq!((take(&queue, 1).await, take(&queue, 1).await), (vec![], vec![]), "{endings}");
        assert_eq!(stats(&queue).await.dead, 1, "{endings}");
    }
}

#[tokio::test]
async fn a_message_that_nobody_ever_got_is_no_dead_letter_however_often_leaders_change() {
    let (queue, _) = queue(PartitionConfig { attempts_max: 2, ..quick() });
    send(&queue, "k", "one").await;
    for _ in 0..10 {
        queue.depose();
        queue.groups[0].fail_proposals(1);
        let refused = queue.lease(1, LEASE, Duration::ZERO).await;
        assert!(matches!(refused, Err(QueueError::Unavailable { .. })), "a delivery without its record");
    }
    assert_eq!(ids(&take(&queue, 1).await), ["one"]);
}

#[tokio::test]
async fn a_delivery_that_only_its_record_tells_of_is_no_failure() {
    let (queue, _) = queue(quick());
    send(&queue, "k", "one").await;
    queue.depose();
    for _ in 0..30 {
        queue.groups[0].lose_replies(1);
        let unknown = queue.lease(1, LEASE, Duration::ZERO).await;
        assert!(matches!(unknown, Err(QueueError::Unknown(_))), "{unknown:?}");
        let found = take(&queue, 1).await;
        assert_eq!((ids(&found), found[0].attempts), (vec!["one"], 2));
        assert_eq!(nack(&queue, &found[0], NackCause::Outage).await, Ok(()));
    }
}

#[tokio::test]
async fn a_leader_that_cannot_write_neither_counts_a_failure_nor_delivers_again() {
    let (queue, clock) = queue(quick());
    send(&queue, "k", "one").await;
    assert_eq!(take(&queue, 1).await.len(), 1);
    clock.advance(LEASE);
    queue.groups[0].fail_proposals(2);
    for _ in 0..2 {
        let refused = queue.lease(1, LEASE, Duration::ZERO).await;
        assert!(matches!(refused, Err(QueueError::Unavailable { .. })), "{refused:?}");
    }
    // The answer is lost, but the failure is in the log: it is not counted twice.
    queue.groups[0].lose_replies(1);
    assert!(queue.lease(1, LEASE, Duration::ZERO).await.is_err());
    assert_eq!(take(&queue, 1).await[0].attempts, 2);
}

#[tokio::test]
async fn dead_letters_can_be_seen_and_redriven() {
    let (queue, _) = queue(PartitionConfig { attempts_max: 1, ..quick() });
    for id in ["x", "y"] {
        send(&queue, "k", id).await;
        let found = take(&queue, 1).await;
        assert_eq!(nack(&queue, &found[0], NackCause::Message).await, Ok(()));
        let known = offer(&queue, message("k", id)).await;
        assert!(matches!(known, Ok(Enqueued::Duplicate { body: Some(_) })), "{known:?}");
    }
    let partition = &queue.partitions()[0];
    let peek = |dead| PeekRequest { partition: 0, dead, from: 0, most: 10 };
    let page = partition.peek(&peek(true)).await.expect("peek");
    assert_eq!((page.messages.len(), page.next), (2, Some(3)));
    let Delivery { dead_ms, reason, body, .. } = page.messages[0].clone();
    assert_eq!((dead_ms, &*reason, body), (1_000_000, "poison", text("body of x")));
    let one = RedriveRequest { partition: 0, from: 0, to: u64::MAX, most: 1 };
    let moved = partition.redrive(one).await.expect("redrive");
    assert_eq!((moved.count, moved.next), (1, Some(2)));
    assert_eq!(partition.peek(&peek(false)).await.expect("peek").messages[0].attempts, 0);
    let found = take(&queue, 10).await;
    assert_eq!((ids(&found), found[0].attempts), (vec!["x"], 1));
    assert_eq!(ack(&queue, &found[0]).await, Ok(()));
    let counts = stats(&queue).await;
    assert_eq!((counts.acked, counts.dead), (1, 1));
}

#[tokio::test]
async fn everything_that_a_route_ever_brought_can_be_traced() {
    let (queue, _) = queue(PartitionConfig { attempts_max: 1, ..quick() });
    // More than stand in the record of a route, and not in the order of their ids.
    for id in ["k/1", "k/2", "k/6", "k/5", "a/7", "k/4"] {
        let caps = [cap("", 6), cap(&id[..1], 5)];
        assert_eq!(offer(&queue, capped("k", id, &caps)).await, Ok(Enqueued::New));
    }
    send(&queue, "another", "k/3").await;
    assert_eq!(ack(&queue, &take(&queue, 1).await[0]).await, Ok(()));
    assert_eq!(nack(&queue, &take(&queue, 1).await[0], NackCause::Message).await, Ok(()));

    let traced = async |after| {
        let request = TraceRequest { partition: 0, route: text("k"), after: text(after) };
        queue.partitions()[0].trace(&request).await.expect("traced")
    };
    let all = [("a/7", 5), ("k/1", 1), ("k/2", 2), ("k/4", 6), ("k/5", 4), ("k/6", 3)].map(|(id, seq)| {
        let body = (id != "k/1").then(|| text(&format!("body of {id}")));
        Traced { dedup_id: text(id), body, dead: (id == "k/2").then(|| "poison".to_owned()), seq }
    });
    let found = traced("").await;
    assert_eq!((&found.messages[..], found.more), (&all[..], false));
    let counts: Vec<_> = found.counts.iter().map(|count| (&count.scope[..], count.count)).collect();
    assert_eq!(counts, [(&b""[..], 6), (b"k", 5), (b"a", 1)]);
    for (place, last) in all.iter().enumerate() {
        let after = std::str::from_utf8(&last.dedup_id).expect("text");
        assert_eq!(traced(after).await.messages, all[place + 1..]);
    }
}

#[tokio::test]
async fn a_waiting_consumer_wakes_for_a_new_message_and_for_a_lease_that_ends() {
    let clock = Arc::new(SystemClock::new());
    let queue = Arc::new(LocalQueue::with_config(2, clock, PartitionConfig::default()));
    let waiting = {
        let queue = Arc::clone(&queue);
        tokio::spawn(async move { queue.lease(1, Duration::from_millis(50), Duration::from_secs(20)).await })
    };
    tokio::time::sleep(Duration::from_millis(20)).await;
    send(&queue, "k", "one").await;
    let found = waiting.await.expect("joined").expect("lease");
    assert_eq!(ids(&found), ["one"]);
    let again = queue.lease(1, LEASE, Duration::from_secs(20)).await.expect("lease");
    assert_eq!((ids(&again), again[0].attempts), (vec!["one"], 2));
}

#[tokio::test]
async fn a_pause_ends_by_itself_and_says_whether_it_lasted() {
    let (queue, clock) = queue(quick());
    send(&queue, "k", "one").await;
    let pause = async |name, pause_ms| {
        queue.partitions[0].pause(&PauseRequest { partition: 0, name, pause_ms }).await.expect("it leads")
    };
    assert!(!pause(1, 1_000).await);
    assert_eq!(take(&queue, 1).await, vec![]);
    assert!(pause(1, 1_000).await);
    clock.advance(Duration::from_millis(1_000));
    assert!(!pause(1, 1_000).await, "messages may have been delivered for a moment");
    assert!(!pause(2, 1_000).await, "another's");
    queue.depose();
    assert!(!pause(2, 1_000).await, "a new leader knows of none");
    assert!(pause(2, 0).await);
    assert_eq!(ids(&take(&queue, 1).await), ["one"]);
}

#[tokio::test]
async fn a_caller_who_holds_as_many_as_allowed_is_refused_and_counted() {
    let (queue, _) = queue(PartitionConfig { in_flight_per_caller_max: 2, ..quick() });
    for id in ["1", "2", "3"] {
        send(&queue, id, id).await;
    }
    let partition = &queue.partitions()[0];
    let lease = async || partition.lease((Source::default(), ""), 10, LEASE).await;
    assert_eq!(lease().await.expect("there is room").len(), 2);
    let refused = lease().await.expect_err("it holds two");
    assert_eq!(tonic::Status::from(refused).code(), tonic::Code::ResourceExhausted);
    assert_eq!(partition.leases_refused(), 1);
}

#[tokio::test]
async fn times_out_of_bounds_are_refused_and_the_bounds_are_named() {
    let (queue, _) = queue(quick());
    send(&queue, "k", "one").await;
    let none = Duration::ZERO;
    let endless = Duration::from_millis(u64::MAX);
    let check = |answer: Result<(), QueueError>, expected: &str| {
        assert_eq!(answer, Err(QueueError::Refused(expected.to_owned())));
    };
    let lease = async |lease: Duration, wait: Duration| queue.lease(1, lease, wait).await.map(drop);
    check(lease(endless, none).await, "the lease is 18446744073709551615 ms; 1 to 43200000 are allowed");
    check(lease(none, none).await, "the lease is 0 ms; 1 to 43200000 are allowed");
    check(lease(LEASE, endless).await, "the wait is 18446744073709551615 ms; 0 to 30000 are allowed");
    let waited = queue.partitions()[0].await_ready(Source::default(), endless).await;
    assert_eq!(tonic::Status::from(waited.expect_err("it is too long")).code(), tonic::Code::InvalidArgument);
    let paused =
        queue.partitions()[0].pause(&PauseRequest { partition: 0, name: 1, pause_ms: u64::MAX }).await;
    assert!(paused.is_err_and(|error| error.to_string().contains("0 to 5000 are allowed")));
    let found = take(&queue, 1).await;
    let nacked = queue.nack(found[0].receipt.clone(), endless, NackCause::Message, "late").await;
    check(nacked, "the delay is 18446744073709551615 ms; 0 to 900000 are allowed");
    // Nor does a settling that is dropped before it is done leave its lease pinned.
    drop(queue.ack(vec![found[0].receipt.clone()]));
    assert_eq!(ack(&queue, &found[0]).await, Ok(()), "it is still held");
}

#[tokio::test]
async fn bad_requests_are_refused_and_touch_nothing_else() {
    let (queue, _) = queue(quick());
    let answers = queue.enqueue(vec![message("", "x"), message("k", "good")]).await;
    assert!(matches!(answers[0], Err(QueueError::Refused(_))));
    assert_eq!(answers[1], Ok(Enqueued::New));
    let good = Receipt::from_opaque(&take(&queue, 1).await[0].receipt).expect("receipt");
    let mut forged = good.clone();
    forged.lease.as_mut().expect("a lease").number += 1;
    let unleased = Receipt { lease: None, ..good.clone() };
    let [forged, unleased] = [forged, unleased].map(|receipt| receipt.seal(&KEY, ""));
    let bad = [text("junk"), forged, unleased];
    for answer in queue.ack(bad.into()).await {
        assert!(matches!(answer, Err(QueueError::Refused(_))), "{answer:?}");
    }
    let another = Receipt { dedup_id: text("another"), ..good };
    assert!(queue.ack(vec![another.seal(&KEY, "")]).await[0].is_err());
    assert_eq!(stats(&queue).await.acked, 0);
}

#[tokio::test]
async fn a_receipt_is_worth_nothing_to_another_consumer_nor_one_that_was_made_up() {
    let (queue, _) = queue(quick());
    send(&queue, "k", "one").await;
    let partition = &queue.partitions()[0];
    let leased = partition.lease((Source::default(), "a1"), 1, LEASE).await.expect("leased");
    let receipt = leased[0].receipt.clone();
    let made_up = Receipt::from_opaque(&receipt).expect("a receipt").seal(&[1; 32], "a1");
    for (consumer, presented) in [("b1", &receipt), ("", &receipt), ("a1", &made_up)] {
        let refused = partition.ack(consumer, std::slice::from_ref(presented)).await.expect("answered");
        assert_eq!(
            refused,
            [Err(QueueError::Refused("the receipt does not belong to this consumer".to_owned()))]
        );
        let nacked = partition.nack((consumer, presented), Duration::ZERO, NackCause::Message, "mine").await;
        assert!(nacked.is_err());
    }
    assert_eq!(partition.ack("a1", &[receipt]).await, Ok(vec![Ok(())]));
}

#[tokio::test]
async fn past_the_high_water_mark_nothing_is_accepted_and_nothing_dropped() {
    let (queue, _) = queue(PartitionConfig { high_water_messages: 2, ..quick() });
    for id in ["1", "2"] {
        send(&queue, "k", id).await;
    }
    let refused = offer(&queue, message("k", "3")).await;
    assert!(matches!(refused, Err(QueueError::Unavailable { .. })), "{refused:?}");
    let found = take(&queue, 1).await;
    assert!(offer(&queue, message("k", "3")).await.is_err(), "in flight still counts");
    assert_eq!(ack(&queue, &found[0]).await, Ok(()));
    send(&queue, "k", "3").await;
    assert_eq!(ids(&take(&queue, 1).await), ["2"]);
}

#[tokio::test]
async fn only_the_log_tells_that_an_id_is_unknown() {
    let (queue, _) = queue(quick());
    // Under a cap of none nothing is accepted.
    let ask = async || offer(&queue, capped("k", "one", &[cap("", 0)])).await;
    queue.groups[0].fail_proposals(1);
    assert!(matches!(ask().await, Err(QueueError::Unavailable { .. })), "it may be on its way");
    assert_eq!(ask().await, Err(QueueError::Capped(cap("", 0))));
    send(&queue, "k", "one").await;
    queue.groups[0].fail_proposals(1);
    assert!(matches!(ask().await, Ok(Enqueued::Duplicate { .. })), "what is applied is known for ever");
}

#[tokio::test]
async fn a_message_that_changes_nothing_needs_no_entry_of_the_log() {
    let (queue, _) = queue(PartitionConfig { high_water_messages: 1, ..quick() });
    let own = |id: &str| capped("user", id, &[cap("", 1)]);
    assert_eq!(offer(&queue, own("1")).await, Ok(Enqueued::New));
    // Whatever is proposed from now on fails, and the partition is full.
    queue.groups[0].fail_proposals(u32::MAX);
    let kept = Some(text("body of 1"));
    assert_eq!(offer(&queue, own("1")).await, Ok(Enqueued::Duplicate { body: kept }));
    assert_eq!(offer(&queue, own("2")).await, Err(QueueError::Capped(cap("", 1))));
    assert!(matches!(offer(&queue, message("user", "3")).await, Err(QueueError::Unavailable { .. })));
    // Beside messages that are proposed, each is answered in its place.
    queue.groups[0].fail_proposals(0);
    assert_eq!(ack(&queue, &take(&queue, 1).await[0]).await, Ok(()));
    let messages = vec![own("2"), message("user", "3"), own("1"), message("", "4")];
    let request = EnqueueRequest { partition: 0, messages, partitions: 1, on_tick: false };
    let reply = queue.partitions()[0].enqueue(request).await.expect("it leads");
    let answers: Vec<Result<Enqueued, QueueError>> = reply.results.into_iter().map(Into::into).collect();
    assert!(matches!(answers[0], Err(QueueError::Capped(_))), "{answers:?}");
    assert_eq!(answers[1..3], [Ok(Enqueued::New), Ok(Enqueued::Duplicate { body: None })]);
    assert!(matches!(answers[3], Err(QueueError::Refused(_))), "{answers:?}");
}
