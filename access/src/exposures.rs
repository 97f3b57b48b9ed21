//! Counts page views (exposures) over all nodes and the whole event, and keeps them within what sponsors were
//! promised.
//!
//! A node shows a promised page only as often as the store has granted. Once a second, it requests two
//! seconds' worth of views and returns the rest. Until the slot ends, idle nodes together hold 0.5% of a
//! promise, or at least one view each. The plan sets the promises, and rules can change them at any time.
//!
//! Invariant: no node is granted more than the remainder of the promise. A crash costs the sponsor the node's
//! two seconds' worth of views, and never adds a view.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use kvsvr::api::{Kv, KvError};
use ticket::control::{ExposureRecord, exposures_key};
use ticket::id::BuildId;
use ticket::manifest::Roster;
use ticket::rules::Rules;
use tokio::sync::watch;
use world::NodeId;

use crate::records::{self, RecordError};

const ADJUST_EVERY: Duration = Duration::from_secs(1);
const WRITES_MAX: u32 = 4;
/// Idle nodes together hold one part in this many of a promise.
const RESERVE_DIVISOR: u64 = 200;

/// Promise of a page that may be shown any number of times.
const ANY: u64 = u64::MAX;

#[derive(Debug, Default)]
struct CountedPage {
    promised: AtomicU64,
    /// Exposures that this process may show in all, if some were promised.
    granted: AtomicU64,
    shown: AtomicU64,
    /// `shown` at the last adjustment.
    counted: AtomicU64,
    /// Exposures that earlier processes of this node were granted.
    earlier: OnceLock<u64>,
}

pub struct Exposures {
    node: NodeId,
    build: BuildId,
    nodes: u64,
    /// Promises of the plan in force, by page.
    planned: BTreeMap<String, Option<u64>>,
    /// Also the pages that an amendment has removed, whose grants are returned.
    pages: BTreeMap<String, Arc<CountedPage>>,
}

impl Exposures {
    /// Starts without grants: no promised page is shown before the first adjustment.
    pub fn new(node: NodeId, roster: &Roster) -> Exposures {
        let exposures = Exposures::with_counts(node, roster, BTreeMap::new());
        exposures.promise(&Rules::default());
        exposures
    }

    /// Returns the exposures of another edition, which share their counts with these. Its promises apply
    /// from the next call of [`Exposures::promise`].
    pub(crate) fn amended(&self, roster: &Roster) -> Exposures {
        Exposures::with_counts(self.node, roster, self.pages.clone())
    }

    fn with_counts(
        node: NodeId,
        roster: &Roster,
        mut pages: BTreeMap<String, Arc<CountedPage>>,
    ) -> Exposures {
        let mut planned = BTreeMap::new();
        for entry in &roster.consolations {
            planned.insert(entry.page.clone(), entry.exposures_max);
            pages.entry(entry.page.clone()).or_default();
        }
        let nodes: BTreeSet<&NodeId> = roster.files.iter().flat_map(|entry| &entry.holders).collect();
        let nodes = u64::try_from(nodes.len()).expect("a count fits").max(1);
        Exposures { node, build: roster.build, nodes, planned, pages }
    }

    /// Applies the promises of these rules. The next adjustment returns any grants beyond them.
    pub fn promise(&self, rules: &Rules) {
        for (name, page) in &self.pages {
            let planned = self.planned.get(name);
            let promised = planned.map_or(0, |planned| rules.exposures_max(name, *planned).unwrap_or(ANY));
            page.promised.store(promised, Ordering::Relaxed);
        }
    }

    /// Returns true if the page may be shown: nothing was promised, or its grant is not used up.
    pub fn may_show(&self, page: &str) -> bool {
        let has_left = |page: &Arc<CountedPage>| {
            page.promised.load(Ordering::Relaxed) == ANY
                || page.shown.load(Ordering::Relaxed) < page.granted.load(Ordering::Relaxed)
        };
        self.pages.get(page).is_none_or(has_left)
    }

    /// Counts an exposure. Shakes that race for the last one may show one more each, until the next adjustment.
    pub fn show(&self, page: &str) {
        if let Some(page) = self.pages.get(page) {
            page.shown.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Obtains grants for the views that are expected until after the next adjustment, or none while no slot
    /// runs. After an error, the node keeps its current grants.
    async fn adjust(&self, kv: &dyn Kv, is_running: bool) -> Result<(), RecordError> {
        if self.pages.is_empty() {
            return Ok(());
        }
        let count = |page: &Arc<CountedPage>| {
            let shown = page.shown.load(Ordering::Relaxed);
            shown - page.counted.swap(shown, Ordering::Relaxed)
        };
        let recent: Vec<u64> = self.pages.values().map(count).collect();
        let key = exposures_key(self.build);
        for _ in 0..WRITES_MAX {
            let seen = records::get::<ExposureRecord>(kv, &key).await?;
            let revision = seen.as_ref().map(|seen| seen.revision);
            let record = seen.map(|seen| seen.record).unwrap_or_default();
            let (next, grants) = self.next(&record, &recent, is_running);
            if next != record {
                // What is returned is not shown any more, whatever becomes of the write.
                for (page, grant) in self.pages.values().zip(&grants) {
                    page.granted.fetch_min(*grant, Ordering::Relaxed);
                }
                if !records::compare_and_set(kv, &key, revision, &next, Vec::new()).await? {
                    continue;
                }
            }
            for (page, grant) in self.pages.values().zip(&grants) {
                page.granted.store(*grant, Ordering::Relaxed);
            }
            return Ok(());
        }
        let reason = format!("{key}: {WRITES_MAX} writes in a row conflicted with those of other nodes");
        Err(KvError::Unavailable(reason).into())
    }

    /// Returns the record with this node's grants as they should be, and the grant of this process by page.
    /// `recent` gives the exposures since the last adjustment.
    fn next(&self, record: &ExposureRecord, recent: &[u64], is_running: bool) -> (ExposureRecord, Vec<u64>) {
        let mut next = record.clone();
        let mut grants = Vec::with_capacity(recent.len());
        for ((name, page), recent) in self.pages.iter().zip(recent) {
            let ours = record.pages.get(name).and_then(|nodes| nodes.get(&self.node)).copied().unwrap_or(0);
            let shown = page.shown.load(Ordering::Relaxed);
            let used = page.earlier.get_or_init(|| ours).saturating_add(shown);
            let others = record.total(name).saturating_sub(ours);
            let promised = page.promised.load(Ordering::Relaxed);
            let left = promised.saturating_sub(others).saturating_sub(used);
            let is_granted = is_running && promised != ANY;
            let ready = if is_granted { ready(promised, left, *recent, self.nodes) } else { 0 };
            if used.saturating_add(ready) != ours {
                next.pages.entry(name.clone()).or_default().insert(self.node, used.saturating_add(ready));
            }
            grants.push(shown.saturating_add(ready));
        }
        (next, grants)
    }

    async fn adjust_in_time(&self, kv: &dyn Kv, is_running: bool) {
        match tokio::time::timeout(ADJUST_EVERY, self.adjust(kv, is_running)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::debug!(%error, "cannot adjust the grants of page views"),
            Err(_) => tracing::debug!("cannot adjust the grants of page views: the store did not answer"),
        }
    }
}

/// Returns how many of the `left` ungranted views a node should hold. That is two adjustments' worth, at
/// least a small reserve, and at most the node's equal share.
fn ready(promised: u64, left: u64, recent: u64, nodes: u64) -> u64 {
    let reserve = (promised / RESERVE_DIVISOR / nodes).max(1);
    reserve.max(recent.saturating_mul(2)).min(left.div_ceil(nodes))
}

/// Adjusts the grants of the current exposures until their sender is dropped, then returns the unused ones.
/// `is_running` says whether a slot runs.
pub async fn keep(
    mut current: watch::Receiver<Arc<Exposures>>,
    kv: Arc<dyn Kv>,
    is_running: impl Fn() -> bool,
) {
    loop {
        let exposures = Arc::clone(&current.borrow_and_update());
        exposures.adjust_in_time(&*kv, is_running()).await;
        if let Ok(Err(_)) = tokio::time::timeout(ADJUST_EVERY, current.changed()).await {
            let exposures = Arc::clone(&current.borrow());
            return exposures.adjust_in_time(&*kv, false).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use kvsvr::testing::LocalKv;

    use super::*;
    use crate::testkit::{BUILD, node, page, roster};

    const PROMISED: u64 = 20_000;

    fn start(name: &str) -> Exposures {
        let mut roster = roster(&[(0, &["a1", "b1", "c1"], 1)]);
        roster.consolations = vec![page("greeting", None), page("card", Some(PROMISED))];
        Exposures::new(node(name), &roster)
    }

    /// Shows a page to as many of `users` as may see it.
    fn show(at: &Exposures, page: &str, users: u32) -> u64 {
        let mut seen = 0;
        for _ in 0..users {
            if at.may_show(page) {
                at.show(page);
                seen += 1;
            }
        }
        seen
    }

    async fn recorded(kv: &LocalKv, page: &str) -> u64 {
        let grants = records::get::<ExposureRecord>(kv, &exposures_key(BUILD)).await;
        grants.expect("get").expect("grants").record.total(page)
    }

    #[tokio::test]
    async fn a_promise_is_kept_to_one_percent_wherever_users_are() {
        let kv = LocalKv::new(1);
        let nodes = ["a1", "b1", "c1"].map(start);
        let mut seen = 0;
        for second in 0..200 {
            for (number, at) in nodes.iter().enumerate() {
                // The whole crowd moves on every ten seconds. For a time the page is off.
                let is_here = second / 10 % 3 == number && !(15..35).contains(&second);
                seen += show(at, "card", if is_here { 400 } else { 0 });
                at.adjust(&kv, true).await.expect("adjusted");
            }
            let live = recorded(&kv, "card").await;
            assert!(seen <= live, "{live} recorded, {seen} seen");
            assert!(live <= PROMISED, "{live} recorded, {seen} seen");
        }
        assert!(PROMISED - PROMISED / 100 <= seen, "{seen} of {PROMISED}");
        assert!(nodes.iter().all(|at| at.may_show("greeting")), "nothing was promised of the greeting");
        for at in &nodes {
            at.adjust(&kv, false).await.expect("adjusted");
        }
        assert_eq!(recorded(&kv, "card").await, seen);
    }

    #[tokio::test]
    async fn a_promise_goes_on_through_an_amendment_that_raises_it() {
        let kv = LocalKv::new(1);
        let before = start("a1");
        before.adjust(&kv, true).await.expect("adjusted");
        let mut seen = show(&before, "card", 20);
        let mut amended = roster(&[(0, &["a1"], 1)]);
        amended.consolations = vec![page("card", Some(PROMISED + 5))];
        let after = before.amended(&amended);
        after.promise(&Rules::default());
        for _ in 0..20 {
            after.adjust(&kv, true).await.expect("adjusted");
            seen += show(&after, "card", 30_000);
        }
        assert_eq!(seen, PROMISED + 5);
        assert!(!after.may_show("greeting"), "the amendment has removed it");
    }

    #[tokio::test]
    async fn pages_are_counted_without_a_promise_too() {
        let kv = LocalKv::new(1);
        let nodes = ["a1", "b1"].map(start);
        for at in &nodes {
            assert_eq!(show(at, "greeting", 300), 300);
            at.adjust(&kv, true).await.expect("adjusted");
        }
        assert_eq!(recorded(&kv, "greeting").await, 600);
    }

    #[tokio::test]
    async fn rules_change_a_promise_while_the_event_runs() {
        let kv = LocalKv::new(1);
        let at = start("a1");
        let mut rules = Rules::default();
        let mut seen = 0;
        for (most, expected) in [("500", 500), ("2000", 2_000), ("100", 2_000), ("none", PROMISED)] {
            rules.set("exposures.card", most).expect("a rule");
            at.promise(&rules);
            for _ in 0..100 {
                seen += show(&at, "card", 400);
                at.adjust(&kv, true).await.expect("adjusted");
            }
            assert_eq!(seen, expected, "with {most}");
        }
        rules.set("exposures.greeting", "0").expect("a rule");
        at.promise(&rules);
        assert!(!at.may_show("greeting"), "the plan promises any number");
    }

    #[tokio::test]
    async fn a_crash_costs_exposures_and_adds_none() {
        let kv = LocalKv::new(1);
        let mut at = start("a1");
        let mut seen = 0;
        let mut lost = 0;
        for second in 0..200 {
            seen += show(&at, "card", 400);
            at.adjust(&kv, true).await.expect("adjusted");
            if second == 20 {
                lost = recorded(&kv, "card").await - seen;
                at = start("a1");
                assert!(!at.may_show("card"), "shown before the store granted it");
            }
        }
        assert!(0 < lost, "{lost} lost");
        assert!(lost <= 800, "{lost} lost");
        at.adjust(&kv, false).await.expect("adjusted");
        assert_eq!(seen + lost, PROMISED);
    }
}
