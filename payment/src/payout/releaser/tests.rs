//! Releasing rows into purses.

use std::time::Duration;

use kvsvr::testing::{Injector, LocalKv};
use ticket::id::UserId;
use tokio::time::Instant;
use world::UnixMs;

use super::*;
use crate::books::BOOKS;
use crate::keyspace;
use crate::payout::new_credits::{self, NewCredits};
use crate::payout::testing::{finance_key, login};
use crate::row::RowState;
use crate::testing::build::TestBuild;

struct ReleaseFixture {
    test: TestBuild,
    kv: LocalKv,
}

impl ReleaseFixture {
    fn new() -> ReleaseFixture {
        ReleaseFixture { test: TestBuild::new(), kv: LocalKv::with(BOOKS, 3) }
    }

    fn releaser(&self) -> Releaser {
        Releaser::new(&self.test.manifest, finance_key(), self.test.manifest.amount_fen)
    }

    fn rows(&self, opens: &[(u64, usize)]) -> Vec<Row> {
        self.test.openings(opens).iter().map(|opening| Row::of(opening, RowState::Credited)).collect()
    }

    fn fen(&self, packets: &[usize]) -> Fen {
        Fen::new(packets.iter().map(|packet| self.test.packets[*packet].amount.get()).sum())
    }

    async fn prepare(&self, opens: &[(u64, usize)]) -> Prepared {
        self.releaser().prepare(&self.kv, &self.rows(opens)).await.expect("prepared")
    }

    async fn release(&self, opens: &[(u64, usize)]) -> Tally {
        self.prepare(opens).await.commit(&self.kv).await.expect("released")
    }

    async fn purse(&self, user: u64) -> Purse {
        store::purse(&self.kv, self.test.build, &login(user)).await.expect("readable").expect("a purse")
    }
}

#[tokio::test]
async fn credits_add_up_in_a_purse_and_each_packet_counts_once() {
    let fixture = ReleaseFixture::new();
    fixture.release(&[(1, 1), (1, 1), (2, 2)]).await;
    let released = fixture.release(&[(1, 1), (1, 17), (2, 2)]).await;
    assert_eq!(released, Tally { count: 1, fen: fixture.fen(&[17]) });
    assert_eq!(fixture.purse(1).await.sums().owed, fixture.fen(&[1, 17]));
}

#[tokio::test]
async fn two_names_with_one_number_have_two_purses() {
    let fixture = ReleaseFixture::new();
    let mut rows = fixture.rows(&[(1, 1), (1, 17)]);
    rows[0].name = ticket::user::UserName::from_bytes(b"ada");
    rows[1].name = ticket::user::UserName::from_bytes(b"bob");
    let prepared = fixture.releaser().prepare(&fixture.kv, &rows).await.expect("prepared");
    prepared.commit(&fixture.kv).await.expect("released");
    let ada = store::purse(&fixture.kv, fixture.test.build, &rows[0].login()).await.expect("readable");
    assert_eq!(ada.map(|purse| purse.sums().owed), Some(fixture.fen(&[1])));
}

#[tokio::test]
async fn of_two_releases_at_once_the_second_is_refused_and_can_be_prepared_again() {
    let fixture = ReleaseFixture::new();
    let second = fixture.prepare(&[(1, 17)]).await;
    fixture.release(&[(1, 1)]).await;
    assert!(matches!(second.commit(&fixture.kv).await, Err(KvError::Refused(_))));
    fixture.release(&[(1, 17)]).await;
    assert_eq!(fixture.purse(1).await.sums().owed, fixture.fen(&[1, 17]));
}

#[tokio::test]
async fn a_treasurer_never_signs_credits_that_a_voter_added_to_a_purse() {
    let fixture = ReleaseFixture::new();
    fixture.release(&[(1, 1)]).await;
    let mut forged = fixture.purse(1).await;
    forged.release.credits[0].amount = Fen::new(99_999);
    fixture.kv.overwrite(forged.id().key(), forged.encode());
    let prepared = fixture.prepare(&[(1, 17)]).await;
    assert_eq!(prepared.obstacles, [Obstacle::NotSigned(UserId(1).into())]);
    assert_eq!(prepared.new, Tally::default());
}

#[tokio::test]
async fn earlier_releases_count_towards_the_ceiling() {
    let fixture = ReleaseFixture::new();
    fixture.release(&[(1, 1)]).await;
    let both = fixture.fen(&[1, 2]);
    let under = |ceiling| Releaser::new(&fixture.test.manifest, finance_key(), ceiling);
    under(both).prepare(&fixture.kv, &fixture.rows(&[(2, 2)])).await.expect("it fits exactly");
    let beyond = under(Fen::new(both.get() - 1)).prepare(&fixture.kv, &fixture.rows(&[(2, 2)])).await;
    assert!(matches!(beyond, Err(ReleaseError::Ceiling { .. })), "{beyond:?}");
}

#[tokio::test]
async fn a_user_beyond_the_limits_is_left_out_unless_treasurers_accept_that() {
    let fixture = ReleaseFixture::new();
    let greedy: Vec<(u64, usize)> = (1..20).map(|packet| (1, packet)).collect();
    let prepared = fixture.prepare(&greedy).await;
    assert!(matches!(prepared.obstacles[..], [Obstacle::OverLimit { .. }]), "{:?}", prepared.obstacles);
    let accepted = fixture.releaser().ignoring_limits().prepare(&fixture.kv, &fixture.rows(&greedy)).await;
    assert_eq!(accepted.expect("prepared").new.count, 19);
}

#[tokio::test]
async fn only_a_row_of_the_same_user_and_amount_says_when_a_new_credit_was_opened() {
    let fixture = ReleaseFixture::new();
    let mut rows = fixture.rows(&[(1, 1), (1, 17), (2, 2)]);
    for (row, opened_ms) in rows.iter_mut().zip([900, 500, 100]) {
        row.opened_ms = UnixMs(opened_ms);
        fixture.kv.overwrite(keyspace::row(row.packet), row.encode());
    }
    fixture.release(&[(1, 1)]).await;
    let [known, new, foreign] =
        [0, 1, 2].map(|at| Credit { packet: rows[at].packet, slot: rows[at].slot, amount: rows[at].amount });
    let raised = Credit { amount: Fen::new(new.amount.get() + 1), ..new };
    for (credits, expected) in [
        (vec![known], NewCredits::None),
        (vec![known, new], NewCredits::OpenedBy(UnixMs(500))),
        (vec![known, foreign], NewCredits::Unbacked(foreign.packet)),
        (vec![known, raised], NewCredits::Unbacked(new.packet)),
        (vec![known, known], NewCredits::Unbacked(known.packet)),
    ] {
        let release = Release::sign(fixture.test.build, login(1), credits, &finance_key());
        assert_eq!(new_credits::examine(&fixture.kv, &[release]).await, Ok(expected));
    }
}

#[tokio::test(start_paused = true)]
async fn thousands_of_users_wait_for_as_few_round_trips_as_one() {
    const LATENCY: Duration = Duration::from_millis(200);
    let fixture = ReleaseFixture::new();
    let slow = fixture.kv.through(Injector::slow(LATENCY));
    let releaser = Releaser::new(&fixture.test.manifest, finance_key(), Fen::MAX);
    let mut took = Vec::new();
    for users in [0..1, 1..3_500] {
        let rows = fixture.rows(&users.map(|user| (user, 1)).collect::<Vec<_>>());
        let began = Instant::now();
        releaser.prepare(&slow, &rows).await.expect("prepared").commit(&slow).await.expect("released");
        took.push(began.elapsed());
        let again = releaser.prepare(&slow, &rows).await.expect("prepared");
        assert_eq!(again.new, Tally::default(), "each user has a purse");
    }
    assert_eq!(took[0], took[1]);
}
