//! Reads plan, journals, rows, books and queue, and feeds them to the `Auditor`.
//!
//! Rows are read once for each slice of a few million packets. Each pass also counts the packets of a share
//! of the users.
//!
//! Invariant: everything stored under the build's tag is fed in exactly once. Unreadable data is a finding,
//! and is never skipped silently. Nothing is written.

use std::collections::BTreeSet;

use kvsvr::api::{Kv, KvError};
use queue::api::Stats;
use ticket::claims::Owner;
use ticket::id::UserId;
use ticket::money::Fen;

use super::accepted;
use super::audit::{Auditor, read_row, unreadable};
use super::journals::Journals;
use super::plan::{Difference, PlanFiles, PlanSlice};
use super::report::{Finding, Outstanding, Report};
use super::{ReconcileError, Sources, forestalled};
use crate::bulk::{Walk, each};
use crate::keyspace::{self, BuildTag};
use crate::refund;
use crate::rejection::Rejection;
use crate::row::{Reason, Row, RowState};

/// Compares the plan with everything that happened. Differences become findings in the report, not errors.
pub(super) async fn reconcile(sources: &Sources, running: BTreeSet<Owner>) -> Result<Report, ReconcileError> {
    let at_ms = sources.clock.now();
    let before = sources.queue.stats_by_partition().await?;
    let plan = PlanFiles::open(sources.disk.clone(), &sources.build_dir)?;
    let mut auditor = Auditor::new(&plan.manifest, at_ms);
    let kv = &*sources.kv;
    let tag = plan.manifest.build.tag();
    let mut journals = Journals::open(sources, &plan.manifest).await?;
    // After the refund nothing moves, and what the queue holds is the next event's.
    let over = !journals.is_of_active_build() && refund::unpaid(kv, &plan.manifest).await? == 0;
    let slices = plan.slices();
    let parts = slices.len() as u64;
    for (part, numbers) in (0..).zip(slices) {
        let mut slice = plan.load(numbers).await;
        journals.fill(&mut slice);
        rows(kv, &mut auditor, &mut journals, slice, |user| user.0 % parts == part).await?;
    }
    journals.finish(&mut auditor, &running);
    rejections(kv, &mut auditor, tag).await?;
    books(kv, &mut auditor, tag).await?;
    let settled = accepted::settled(kv, &mut auditor, tag, before.len()).await?;
    let after = sources.queue.stats_by_partition().await?;
    accepted::compare(&mut auditor, &before, &after, &settled);
    let [before, after] =
        [before, after].map(|each| each.iter().fold(Stats::default(), |sum, one| sum.plus(one)));
    let drained = |stats: &Stats| outstanding(stats).drained();
    let is_still = drained(&before) && drained(&after) && before.accepted == after.accepted;
    Ok(auditor.finish(over || is_still, outstanding(&after)))
}

fn outstanding(stats: &Stats) -> Outstanding {
    Outstanding { ready: stats.ready, in_flight: stats.in_flight, delayed: stats.delayed, dead: stats.dead }
}

/// Feeds in the rows of a slice, and what the users hold that are `counted` with it.
async fn rows(
    kv: &dyn Kv,
    auditor: &mut Auditor<'_>,
    journals: &mut Journals<'_>,
    mut slice: PlanSlice,
    counted: impl Fn(UserId) -> bool,
) -> Result<(), KvError> {
    for (file, reason) in slice.faults.drain(..) {
        auditor.finding(Finding::File { file: file.0, reason });
    }
    auditor.slice(&slice);
    for owner in forestalled::owners(kv, &slice).await? {
        auditor.difference(&Row::of(&owner, RowState::Rejected(Reason::Duplicate)), Difference::Forestalled);
    }
    let mut holders = Vec::new();
    let mut walk = Walk::new(kv, keyspace::of_build(keyspace::ROW, slice.tag));
    while let Some(pairs) = walk.next().await? {
        let mut unjournalled = Vec::new();
        for (key, value) in &pairs {
            match read_row(key, value) {
                Ok(row) => {
                    if row.state.accepted() && counted(row.user) {
                        holders.push((row.user, row.packet.batch, row.slot));
                    }
                    if slice.has(row.file) {
                        let is_unjournalled = auditor.row(&row, &slice);
                        slice.open(&row);
                        unjournalled.extend(is_unjournalled.then_some(row));
                    }
                }
                // Once, not once per slice.
                Err(finding) if slice.is_first() => auditor.finding(finding),
                Err(_) => {}
            }
        }
        journals.explain(&unjournalled, auditor).await?;
    }
    auditor.report.skipped.merge(journals.skipped(&slice));
    auditor.holders(holders);
    Ok(())
}

async fn rejections(kv: &dyn Kv, auditor: &mut Auditor<'_>, tag: BuildTag) -> Result<(), KvError> {
    each(kv, keyspace::of_build(keyspace::REJECTED, tag), |key, value| {
        let Some((packet, user)) = keyspace::parse_rejected(key) else {
            return auditor.finding(unreadable("rejection", key));
        };
        match Rejection::decode(packet, user, value) {
            Ok(rejection) => auditor.rejection(packet, user, rejection.opening.amount, rejection.reason),
            Err(error) => auditor.finding(Finding::Unreadable { what: error.to_string() }),
        }
    })
    .await?;
    each(kv, keyspace::UNDECODABLE.to_vec(), |_, _| auditor.report.unread_messages += 1).await
}

async fn books(kv: &dyn Kv, auditor: &mut Auditor<'_>, tag: BuildTag) -> Result<(), KvError> {
    let (found, damaged) = refund::accounts(kv, tag).await?;
    damaged.into_iter().for_each(|what| auditor.finding(Finding::Unreadable { what }));
    auditor.accounts(found);
    each(kv, keyspace::of_build(keyspace::FUND, tag), |key, value| {
        match keyspace::parse_fund(key).zip(keyspace::parse_fen(value)) {
            Some(((_, batch), fen)) => auditor.funded(batch, Fen::new(fen)),
            None => auditor.finding(unreadable("deposit", key)),
        }
    })
    .await
}
