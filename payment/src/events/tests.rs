//! Two events that share one queue and one settler.

use std::time::Duration;

use kvsvr::testing::Injector;
use queue::api::{NackCause, NewMessage};
use ticket::control::{EventState, encode};
use ticket::id::{PacketId, UserId};
use ticket::opening::Opening;

use super::*;
use crate::limits::Limits;
use crate::open::{envelope, message};
use crate::refund::{RefundError, refund};
use crate::testing::Scene;

const NEXT: BuildId = BuildId([0xee; 16]);

/// Makes the scene's event a past one in this state.
async fn replace(scene: &Scene, state: EventState) {
    let past = scene.test.event(state);
    scene.kv.put(past_key(past.build).as_bytes(), &encode(&past)).await.expect("put");
    scene.set_event(&EventRecord { build: NEXT, ..scene.test.event(EventState::Open) }).await;
}

async fn enqueue_for_next(scene: &Scene) {
    let opening = scene.test.opening(9, 3);
    let packet = PacketId { build_tag: NEXT.tag(), ..opening.packet };
    let body = Opening { packet, ..opening }.encode().to_vec().into();
    let message = NewMessage { body, ..envelope(UserId(9), packet, &opening.proof) };
    scene.queue.enqueue(vec![message]).await.remove(0).expect("accepted");
}

async fn backlog(scene: &Scene) -> Backlog {
    Backlog::read::<RefundError>(&scene.kv, &scene.queue, scene.test.build.tag()).await.expect("read")
}

#[tokio::test(start_paused = true)]
async fn a_past_event_is_refunded_while_openings_of_the_next_one_wait() {
    let scene = Scene::new().await;
    replace(&scene, EventState::Ended).await;
    enqueue_for_next(&scene).await;
    assert!(scene.report().await.complete);
    let refunded = refund(&scene.kv, &scene.queue, &scene.test.manifest).await;
    assert_eq!(refunded, Ok(scene.test.manifest.amount_fen));
    assert_eq!(is_refunded(&scene.kv, scene.test.build.tag()).await, Ok(true));
}

#[tokio::test(start_paused = true)]
async fn a_past_event_is_not_refunded_before_its_end_nor_while_its_own_openings_wait() {
    let scene = Scene::new().await;
    let refusal = async || {
        refund(&scene.kv, &scene.queue, &scene.test.manifest).await.expect_err("too early").to_string()
    };
    replace(&scene, EventState::Closed).await;
    let not_ended = crate::books::Refusal::EventNotEnded { state: EventState::Closed };
    assert!(refusal().await.contains(&not_ended.answer()));
    replace(&scene, EventState::Ended).await;
    enqueue_for_next(&scene).await;
    scene.enqueue(&[scene.test.opening(1, 2)]).await;
    assert!(refusal().await.contains("holds 1 ready"));
    assert_eq!(is_refunded(&scene.kv, scene.test.build.tag()).await, Ok(false));
}

#[tokio::test(start_paused = true)]
async fn a_dead_letter_counts_only_for_its_own_build() {
    let scene = Scene::new().await;
    replace(&scene, EventState::Ended).await;
    enqueue_for_next(&scene).await;
    let count = async |build: BuildId| {
        Backlog::count::<RefundError>(&scene.kv, &scene.queue, build.tag()).await.expect("counted")
    };
    while count(NEXT).await.dead == 0 {
        scene.queue.expire();
        let leased = scene.queue.lease(1, Duration::from_secs(10), Duration::ZERO).await.expect("leased");
        let receipt = leased.into_iter().next().expect("it is due").receipt;
        scene.queue.nack(receipt, Duration::ZERO, NackCause::Message, "poison").await.expect("returned");
    }
    assert!(is_drained(&count(scene.test.build).await));
}

#[tokio::test(start_paused = true)]
async fn only_its_own_openings_disturb_the_stillness_of_a_build() {
    let scene = Scene::new().await;
    replace(&scene, EventState::Closed).await;
    let before = backlog(&scene).await;
    enqueue_for_next(&scene).await;
    assert!(backlog(&scene).await.is_still_since(&before));

    let own = message(&scene.test.opening(1, 2), &Limits::of(&scene.test.manifest));
    scene.queue.enqueue(vec![own]).await.remove(0).expect("accepted");
    scene.settler(Injector::default()).settle_once().await.expect("settled");
    let after = backlog(&scene).await;
    assert!(is_drained(&after.total()));
    assert!(!after.is_still_since(&before));
}

#[tokio::test(start_paused = true)]
async fn a_settler_leaves_the_openings_of_an_unfinished_event_whose_keys_it_lacks() {
    let scene = Scene::new().await;
    replace(&scene, EventState::Closed).await;
    let next = ticket::manifest::Manifest { build: NEXT, ..scene.test.manifest.clone() };
    crate::fund::fund(&scene.kv, &next).await.expect("funded");
    enqueue_for_next(&scene).await;
    scene.enqueue(&[scene.test.opening(1, 2)]).await;
    assert_eq!(scene.settler(Injector::default()).settle_once().await, Ok((2, 1)));
    assert_eq!(scene.kv.all(keyspace::REJECTED), []);
}
