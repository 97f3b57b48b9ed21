//! Releases, exports, imports and the lapse while a user is held.

use super::*;
use crate::payout::log::PayoutLog;
use crate::payout::testing::{held_at, review};

async fn exported_users(released: &mut Released) -> Vec<String> {
    let listed = released.export(UNBOUNDED).await.expect("exported");
    listed.iter().map(|line| line.payee.to_string()).collect()
}

#[tokio::test]
async fn held_money_is_in_no_file_and_lapses_at_the_deadline() {
    let mut released = Released::under(Backend::File).await;
    released.execute(review(2, held_at(1))).await;
    assert_eq!(exported_users(&mut released).await, ["1", "3"]);
    released.pass_deadline(0);
    let mandated = released.mandated(&released.scene.kv).await.expect("open");
    assert_eq!(mandated.export_outlook(UNBOUNDED).await.expect("read").held.tally, tally(1, 3));
    assert_eq!(mandated.lapse_outlook().await.expect("read").held, tally(1, 3));
    released.lapse().await.expect("lapsed");
    assert_eq!(released.money().await, [0, 1_006, 0, 3]);
}

#[tokio::test]
async fn an_order_from_before_the_hold_is_not_repeated_but_its_result_is_booked() {
    let mut released = Released::under(Backend::File).await;
    exported_users(&mut released).await;
    released.execute(review(2, held_at(1))).await;
    assert_eq!(exported_users(&mut released).await, ["1", "3"]);
    released.import(&[entry(1, 2, OrderState::Paid, 3)]).await.expect("booked");
    assert_eq!(released.money().await, [0, 1_006, 3, 0]);
}

#[tokio::test]
async fn a_file_with_a_lost_order_of_a_held_user_is_refused_whole() {
    let mut released = Released::under(Backend::File).await;
    released.execute(review(2, held_at(1))).await;
    released.pause().await;
    let entries = [entry(1, 2, OrderState::Paid, 3), entry(2, 3, OrderState::Paid, 4)];
    assert_eq!(released.import(&entries).await, Err(vec![(1, Problem::Held)]));
    assert_eq!(released.money().await, [1_009, 0, 0, 0]);
}

#[tokio::test]
async fn a_release_logs_the_holds_that_were_set_from_another_directory() {
    let (scene, _) = Box::pin(Scene::settled(&OPENS)).await;
    store::execute(&scene.kv, &[review(2, held_at(1))]).await.remove(0).expect("held");
    let log = PayoutLog::of(crate::testing::records_in(scene.test.dir.path()));
    let releaser = Releaser::new(&scene.test.manifest, finance_key(), Fen::MAX).keeping(log.clone());
    let rows: Vec<Row> = scene.audit(&[]).rows.into_values().collect();
    releaser.prepare(&scene.kv, &rows).await.expect("prepared");
    let logged: Vec<_> = log.reviews().expect("listed").collect();
    assert_eq!(
        logged,
        [Ok(crate::payout::log::Reviews {
            review: held_at(1),
            users: vec![login(2)],
            reach: crate::payout::log::Reach::ThisEvent
        })]
    );
}
