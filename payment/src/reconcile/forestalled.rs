//! Finds owners whose packet a thief opened first, using the issuing node's key. The owners' openings are
//! stored as duplicates.
//!
//! Invariant: a row is replaced only by an opening that fits plan and journals better. It is therefore
//! replaced at most twice, and never if a journal names its user.

use std::cmp::Reverse;

use kvsvr::api::{Kv, KvError};
use ticket::opening::Opening;

use super::journals::Journals;
use super::plan::{PlanFiles, PlanSlice};
use super::{ReconcileError, Sources};
use crate::bulk::Walk;
use crate::keyspace::{self, BuildTag};
use crate::rejection::Rejection;
use crate::row::{Reason, Row, RowState};

/// Returns the `wanted` duplicates that a rejected row blocks, each with that row.
async fn blocked(
    kv: &dyn Kv,
    tag: BuildTag,
    wanted: impl Fn(&Opening) -> bool,
) -> Result<Vec<(Opening, Row)>, KvError> {
    let mut walk = Walk::new(kv, keyspace::of_build(keyspace::REJECTED, tag));
    let mut blocked = Vec::new();
    while let Some(pairs) = walk.next().await? {
        // What cannot be read is a finding elsewhere.
        let duplicates = pairs.iter().filter_map(|(key, value)| {
            let (packet, user) = keyspace::parse_rejected(key)?;
            let Rejection { reason, opening } = Rejection::decode(packet, user, value).ok()?;
            (reason == Reason::Duplicate && wanted(&opening)).then_some(opening)
        });
        let duplicates: Vec<Opening> = duplicates.collect();
        if duplicates.is_empty() {
            continue;
        }
        let rows = kv.read(duplicates.iter().map(|opening| keyspace::row(opening.packet)).collect()).await?;
        for (opening, row) in duplicates.into_iter().zip(rows) {
            let row = row.and_then(|bytes| Row::decode(opening.packet, &bytes).ok());
            blocked.extend(row.filter(|row| !row.state.accepted()).map(|row| (opening, row)));
        }
    }
    Ok(blocked)
}

/// Returns the openings of a slice that are to take the place of a rejected row; one for each packet.
pub(super) async fn owners(kv: &dyn Kv, slice: &PlanSlice) -> Result<Vec<Opening>, KvError> {
    // In this order: it differs, no journal has it, a journal names its user.
    let fit = |opening: &Opening| slice.judge(&Row::of(opening, RowState::Pending)).ok();
    let blocked = blocked(kv, slice.tag, |opening| fit(opening).is_some()).await?.into_iter();
    let better = blocked.filter(|(opening, row)| slice.judge(row).ok() < fit(opening));
    let mut owners: Vec<Opening> = better.map(|(opening, _)| opening).collect();
    owners.sort_by_key(|opening| (opening.packet, Reverse(fit(opening))));
    owners.dedup_by_key(|opening| opening.packet);
    Ok(owners)
}

/// Counts the owners whom crediting would reinstate, by the journals that were collected.
pub async fn count(sources: &Sources) -> Result<usize, ReconcileError> {
    let kv = &*sources.kv;
    let plan = PlanFiles::open(sources.disk.clone(), &sources.build_dir)?;
    // Mostly there is none, and the ticket files need not be read.
    if blocked(kv, plan.manifest.build.tag(), |_| true).await?.is_empty() {
        return Ok(0);
    }
    let mut journals = Journals::open(sources, &plan.manifest).await?;
    let mut count = 0;
    for numbers in plan.slices() {
        let mut slice = plan.load(numbers).await;
        journals.fill(&mut slice);
        count += owners(kv, &slice).await?.len();
    }
    Ok(count)
}

#[cfg(test)]
mod tests {
    use ticket::id::{KeyId, UserId};
    use ticket::keys::KeyList;

    use super::super::credit::Credited;
    use super::super::plan::Difference;
    use super::super::report::Finding;
    use super::*;
    use crate::books::Command;
    use crate::testing::{Scene, block_on, every_fault};

    /// Packet 1 is small, and was issued to user 1.
    const PACKET: usize = 1;

    async fn settle(scene: &Scene, opening: Opening) {
        scene.enqueue(&[opening]).await;
        scene.drain().await;
    }

    fn turn_down(scene: &Scene) -> Command {
        Command::Finish(Row::of(&scene.test.opening(77, PACKET), RowState::Pending), Some(Reason::NotIssued))
    }

    #[tokio::test(start_paused = true)]
    async fn the_rejection_of_the_thief_does_not_meet_the_owner_when_it_arrives_again() {
        let (scene, _) = Scene::settled(&[(77, PACKET)]).await;
        let own = scene.test.opening(1, PACKET);
        settle(&scene, own).await;
        for command in [turn_down(&scene), Command::Reinstate(own)] {
            scene.settle(&[command]).await.expect("done");
        }
        scene.settle(&[turn_down(&scene)]).await.expect_err("that row is gone");
        scene.credit_all().await;
        check_paid(&scene, "it came twice").await;
    }

    async fn check_paid(scene: &Scene, when: &str) {
        let report = scene.clean_report(when).await;
        let stored = scene.audit(&[]);
        let own = &scene.test.packets[PACKET];
        let row = &stored.rows[&own.packet];
        assert_eq!((row.user, row.state), (UserId(1), RowState::Credited), "{when}");
        assert_eq!(report.totals.credited_fen, own.amount.get(), "{when}");
        assert!(stored.rejections.values().any(|it| it.reason != Reason::Duplicate), "{when}: no evidence");
    }

    #[test]
    fn whatever_fails_the_owner_is_paid_once_whom_a_thief_has_forestalled() {
        for (faults, when) in every_fault(40) {
            block_on(async {
                let (scene, _) = Scene::settled(&[(77, PACKET)]).await;
                settle(&scene, scene.test.opening(1, PACKET)).await;
                scene.journal(("a1", 1), &[(1, PACKET)]).await;
                drop(scene.credit(faults, &scene.keys()).await);
                scene.credit_all().await;
                check_paid(&scene, &when).await;
                assert_eq!(scene.credit_all().await, Credited::default(), "{when}");
            });
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_owner_who_comes_after_a_rejected_row_is_a_finding_until_he_is_paid() {
        // Under a revoked key any record takes a row, also in the owner's own name. His node may have lost its journal.
        for (user, journalled) in [(77, &[(1, PACKET)][..]), (1, &[(1, PACKET)]), (77, &[])] {
            let scene = Scene::new().await;
            let own = scene.test.opening(1, PACKET);
            let record = scene.test.counterfeit(3, own.position(), own.packet, 5);
            let forged = scene.test.proven(Opening { user: UserId(user), key: KeyId(3), record, ..own });
            let keys = KeyList { blacklist: [KeyId(3)].into(), ..scene.keys() };
            scene.set_keys(&keys).await;
            scene.enqueue(&[forged]).await;
            let settler = scene.settler_with(Default::default(), scene.test.keyring(keys));
            settler.settle_once().await.expect("settled");
            settle(&scene, own).await;
            scene.journal(("a1", 1), journalled).await;
            let findings = scene.report().await.findings;
            assert!(
                matches!(findings[..], [Finding::Row { difference: Difference::Forestalled, .. }]),
                "{findings:?}"
            );
            let waiting = async || count(&scene.sources(Default::default())).await.expect("counted");
            assert_eq!(waiting().await, 1);
            // Without a journal he waits for the next report.
            let credited = scene.credit_all().await.count + scene.credit_all().await.count;
            assert_eq!((credited, waiting().await), (1, 0));
            check_paid(&scene, "reinstated").await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_books_reinstate_only_a_duplicate_in_the_place_of_a_rejected_row_and_before_the_refund() {
        let (scene, _) = Scene::settled(&[(77, PACKET)]).await;
        let own = scene.test.opening(1, PACKET);
        let refused = async |opening, words: &str| {
            let error = scene.settle(&[Command::Reinstate(opening)]).await.expect_err(words);
            assert!(error.to_string().contains(words), "{error}");
        };
        settle(&scene, own).await;
        refused(own, "is pending, and only a rejected row can be replaced").await;
        scene.settle(&[turn_down(&scene)]).await.expect("turned down");
        refused(scene.test.opening(2, PACKET), "was not settled as a duplicate").await;
        assert_eq!(scene.credit_all().await, Credited::default(), "no journal says whose it is");
        scene.refund_all().await;
        refused(own, "was already refunded").await;
        scene.journal(("a1", 1), &[(1, PACKET)]).await;
        assert_eq!(scene.credit_all().await, Credited::default(), "he holds up nobody");
    }
}
