//! The winners are the opens that earned money, and their sums are those of the books.

use ticket::id::{PacketId, UserId};
use ticket::keys::KeyList;
use ticket::money::{Fen, Tally};
use ticket::opening::Opening;

use super::*;
use crate::testing::Scene;
use crate::testing::build::KEY_COUNT;

/// Pairs of user and packet. Packets 0, 5 and 10 are credited at once, the others stay pending.
const OPENS: [(u64, usize); 9] = [(1, 0), (2, 1), (3, 2), (4, 3), (5, 4), (6, 5), (7, 6), (8, 7), (9, 10)];

type Winner = (PacketId, UserId, Fen);

async fn begin(scene: &Scene) -> Winners<'_> {
    Winners::begin(&scene.kv, &scene.queue, &scene.test.manifest).await.expect("it is funded")
}

async fn read_to_end(mut winners: Winners<'_>) -> Result<(Vec<Winner>, Summary), WinnersError> {
    let mut found = Vec::new();
    while let Some(page) = winners.next_page().await? {
        assert!(page.len() <= PAGE_ROWS);
        found.extend(page.iter().map(|row| (row.packet, row.user, row.amount)));
    }
    found.sort_unstable();
    Ok((found, winners.finish().await?))
}

async fn read(scene: &Scene) -> Result<(Vec<Winner>, Summary), WinnersError> {
    read_to_end(begin(scene).await).await
}

fn winners_of(opened: &[Opening]) -> Vec<Winner> {
    let mut winners: Vec<Winner> = opened.iter().map(|open| (open.packet, open.user, open.amount)).collect();
    winners.sort_unstable();
    winners
}

#[tokio::test(start_paused = true)]
async fn the_winners_are_the_acknowledged_opens_and_add_up_to_reconciles_totals() {
    let (scene, opened) = Scene::settled(&OPENS).await;
    let (found, summary) = read(&scene).await.expect("the books are sound");
    assert_eq!(found.len(), OPENS.len());
    assert_eq!(found, winners_of(&opened));
    let totals = scene.clean_report("at rest").await.totals;
    assert_eq!(summary.sums.credited, Tally { fen: Fen::new(totals.credited_fen), count: 3 });
    assert_eq!(summary.sums.pending, Tally { fen: Fen::new(totals.pending_fen), count: 6 });
    assert_eq!(summary.sums.total.fen.get(), totals.credited_fen + totals.pending_fen);
    assert!(summary.equals_books);
    assert!(summary.complete);
}

#[tokio::test(start_paused = true)]
async fn a_rejected_packet_is_counted_and_on_no_page() {
    let scene = Scene::new().await;
    scene.set_keys(&KeyList::all(KEY_COUNT - 1)).await;
    let opened = scene.enqueue(&scene.test.openings(&OPENS)).await;
    scene.drain().await;
    let (paid, unlisted): (Vec<Opening>, Vec<Opening>) =
        opened.iter().partition(|open| open.key.0 < KEY_COUNT);
    assert!(!unlisted.is_empty());
    let (found, summary) = read(&scene).await.expect("the books are sound");
    assert_eq!(found, winners_of(&paid));
    assert_eq!(summary.sums.total.count, paid.len() as u64);
    assert_eq!(summary.sums.rejected.count, unlisted.len() as u64);
}

#[tokio::test(start_paused = true)]
async fn opens_in_the_queue_make_the_list_incomplete() {
    let (scene, _) = Scene::settled(&OPENS).await;
    scene.enqueue(&[scene.test.opening(20, 20)]).await;
    let (_, summary) = read(&scene).await.expect("the books are sound");
    assert_eq!(summary.queued, 1);
    assert!(summary.equals_books);
    assert!(!summary.complete);
}

#[tokio::test(start_paused = true)]
async fn the_queue_of_a_later_event_does_not_count_against_a_refunded_build() {
    let (scene, opened) = Scene::settled(&OPENS).await;
    scene.credit_all().await;
    scene.refund_all().await;
    scene.queue.force(b"the next event", b"an opening");
    let (found, summary) = read(&scene).await.expect("the books are sound");
    assert_eq!(found, winners_of(&opened));
    assert_eq!(summary.queued, 0);
    assert!(summary.complete);
}

#[tokio::test(start_paused = true)]
async fn credits_during_the_read_are_no_mismatch_and_are_told() {
    let (scene, _) = Scene::settled(&OPENS).await;
    let mut winners = begin(&scene).await;
    winners.next_page().await.expect("a page");
    scene.credit_all().await;
    let (_, summary) = read_to_end(winners).await.expect("nothing is wrong");
    assert!(!summary.equals_books);
    assert!(!summary.complete);
}

#[tokio::test(start_paused = true)]
async fn a_row_that_is_missing_or_altered_is_a_mismatch() {
    for (packet, state) in [(0, RowState::Credited), (1, RowState::Pending)] {
        let (scene, opened) = Scene::settled(&OPENS).await;
        let row = Row::of(&opened[packet], state);
        let one_fen_more = Row { amount: Fen::new(row.amount.get() + 1), ..row.clone() }.encode();
        for value in [Some(&one_fen_more[..]), None] {
            assert!(scene.kv.tamper(&keyspace::row(row.packet).key, value));
            let error = read(&scene).await.expect_err("rows and accounts differ");
            assert!(
                matches!(error, WinnersError::Mismatch { state: told, .. } if told == state.name()),
                "{error}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_row_that_cannot_be_read_is_never_skipped() {
    let (scene, opened) = Scene::settled(&OPENS).await;
    assert!(scene.kv.tamper(&keyspace::row(opened[0].packet).key, Some(b"junk")));
    assert!(matches!(read(&scene).await, Err(WinnersError::Unreadable(_))));
}

#[tokio::test(start_paused = true)]
async fn a_build_that_never_began_has_no_list() {
    let scene = Scene::new().await;
    let other = Manifest { build: BuildId([1; 16]), ..scene.test.manifest.clone() };
    let begun = Winners::begin(&scene.kv, &scene.queue, &other).await;
    assert_eq!(begun.err(), Some(WinnersError::NeverBegan(other.build)));
}
