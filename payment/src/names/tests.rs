//! Named users from the open to the credit.

use kvsvr::api::Kv;
use ticket::control::{FORMAT, encode};
use ticket::id::UserId;
use ticket::opening::Opening;
use ticket::user::UserName;

use super::*;
use crate::books::Command;
use crate::keyspace;
use crate::reconcile::report::FindingKind;
use crate::row::{Row, RowState};
use crate::testing::Scene;

const KEY: NameKey = NameKey([7; 32]);
/// A packet that waits for reconcile.
const PACKET: usize = 1;

async fn scene() -> Scene {
    let scene = Scene::new().await;
    scene.kv.put(NAME_KEY.as_bytes(), &encode(&NameKeyRecord { format: FORMAT, key: KEY })).await.unwrap();
    scene
}

/// Returns the opening of a packet that a node has issued to `name`, and enters it in the node's journal.
async fn won_by(scene: &Scene, name: &str) -> Opening {
    let user = find(&scene.kv, name.parse().unwrap()).await.unwrap().unwrap();
    scene.journal(("a1", 1), &[(user.id.0, PACKET)]).await;
    Opening { name: user.name, ..scene.test.opening(user.id.0, PACKET) }
}

async fn row(scene: &Scene) -> Option<Row> {
    let packet = scene.test.packets[PACKET].packet;
    let stored = scene.kv.read(vec![keyspace::row(packet)]).await.unwrap().remove(0);
    stored.map(|bytes| Row::decode(packet, &bytes).unwrap())
}

#[tokio::test(start_paused = true)]
async fn the_row_of_a_named_user_keeps_the_name_until_it_is_credited() {
    let scene = scene().await;
    scene.enqueue(&[won_by(&scene, "青禾_ada").await]).await;
    scene.drain().await;
    assert_eq!(scene.credit_all().await.count, 1);
    scene.clean_report("credited").await;
    let row = row(&scene).await.unwrap();
    assert_eq!(row.state, RowState::Credited);
    assert_eq!(row.login().to_string(), "青禾_ada");
}

#[tokio::test(start_paused = true)]
async fn an_opener_cannot_put_another_name_on_a_packet() {
    let scene = scene().await;
    let stolen = Opening { name: UserName::from_bytes(b"thief"), ..won_by(&scene, "ada").await };
    scene.enqueue(&[stolen]).await;
    scene.drain().await;
    assert_eq!(row(&scene).await, None);
    assert_eq!(scene.report().await.rejections["altered"].count, 1);
}

#[tokio::test(start_paused = true)]
async fn a_name_that_a_settler_has_changed_is_found_and_never_credited() {
    let scene = scene().await;
    let stolen = Opening { name: UserName::from_bytes(b"thief"), ..won_by(&scene, "ada").await };
    scene.settle(&[Command::Settle(stolen, None)]).await.unwrap();
    assert_eq!(scene.report().await.mismatches[&FindingKind::Row], 1);
    assert_eq!(scene.credit_all().await.count, 0);
}

#[tokio::test(start_paused = true)]
async fn an_opening_waits_while_the_name_key_cannot_be_read() {
    let scene = scene().await;
    scene.enqueue(&[won_by(&scene, "ada").await]).await;
    scene.kv.put(NAME_KEY.as_bytes(), b"damaged").await.unwrap();
    scene.settler(Default::default()).settle_once().await.expect_err("nothing is decided");
    assert!(!scene.queue.drained());
}

#[tokio::test(start_paused = true)]
async fn a_cluster_without_a_name_key_knows_numbers_only() {
    let scene = Scene::new().await;
    assert_eq!(find(&scene.kv, "ada".parse().unwrap()).await, Ok(None));
    assert_eq!(find(&scene.kv, "42".parse().unwrap()).await, Ok(Some(UserId(42).into())));
}
