//! Counts page views (exposures) over all nodes and the whole event, and keeps them within what sponsors were
//! promised.
//!
//! A node shows a promised page only as often as the store has granted. Once a second, it requests two
//! seconds' worth of views and returns the rest. In a cluster of more than 100 nodes, that interval is longer.
//! Until the slot ends, idle nodes together hold 0.5% of a
//! promise, or at least one view each. The plan sets the promises, and rules can change them at any time.
//!
//! Invariant: no node is granted more than the remainder of the promise. A crash costs the sponsor the node's
//! two seconds' worth of views, and never adds a view.

mod stored;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use kvsvr::api::{Kv, KvError};
use ticket::id::BuildId;
use ticket::manifest::Roster;
use ticket::rules::Rules;
use tokio::sync::watch;
use world::NodeId;

use self::stored::Stored;
pub use self::stored::{begin_sum, totals};
pub use crate::ownership::views as command;
use crate::ownership::views::Views;
use crate::records::RecordError;

const ADJUST_EVERY: Duration = Duration::from_secs(1);
/// Time between two adjustments of any nodes, on average, below which each node adjusts less often.
const ADJUSTMENTS_APART: Duration = Duration::from_millis(10);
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

pub(crate) struct Exposures {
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
        for _ in 0..WRITES_MAX {
            let stored = Stored::read(kv, self.build, self.node).await?;
            let (changes, grants) = self.next(&stored, &recent, is_running);
            if !changes.is_empty() {
                // What is returned is not shown any more, whatever becomes of the write.
                for (page, grant) in self.pages.values().zip(&grants) {
                    page.granted.fetch_min(*grant, Ordering::Relaxed);
                }
                if !stored.write(kv, changes).await? {
                    continue;
                }
            }
            for (page, grant) in self.pages.values().zip(&grants) {
                page.granted.store(*grant, Ordering::Relaxed);
            }
            return Ok(());
        }
        let reason = format!("{WRITES_MAX} writes in a row conflicted with those of other nodes");
        Err(KvError::Unavailable(reason).into())
    }

    /// Returns this node's counts that should change, and the grant of this process by page. `recent` gives the
    /// exposures since the last adjustment.
    fn next(&self, stored: &Stored, recent: &[u64], is_running: bool) -> (BTreeMap<String, Views>, Vec<u64>) {
        let mut changes = BTreeMap::new();
        let mut grants = Vec::with_capacity(recent.len());
        for ((name, page), recent) in self.pages.iter().zip(recent) {
            let ours = stored.own.of(name);
            let shown = page.shown.load(Ordering::Relaxed);
            let used = page.earlier.get_or_init(|| ours).saturating_add(shown);
            let others = stored.sum.of(name).saturating_sub(ours);
            let promised = page.promised.load(Ordering::Relaxed);
            let left = promised.saturating_sub(others).saturating_sub(used);
            let is_granted = is_running && promised != ANY;
            let ready = if is_granted { ready(promised, left, *recent, self.nodes) } else { 0 };
            let count = used.saturating_add(ready);
            if count != ours {
                let asks_for_more = ours.max(used) < count;
                changes.insert(name.clone(), Views { count, promised: asks_for_more.then_some(promised) });
            }
            grants.push(shown.saturating_add(ready));
        }
        (changes, grants)
    }

    /// Returns true if the grants were adjusted.
    async fn adjust_in_time(&self, kv: &dyn Kv, is_running: bool) -> bool {
        match tokio::time::timeout(ADJUST_EVERY, self.adjust(kv, is_running)).await {
            Ok(Ok(())) => return true,
            Ok(Err(error)) => tracing::debug!(%error, "cannot adjust the grants of page views"),
            Err(_) => tracing::debug!("cannot adjust the grants of page views: the store did not answer"),
        }
        false
    }

    fn has_uncounted_views(&self) -> bool {
        self.pages
            .values()
            .any(|page| page.shown.load(Ordering::Relaxed) != page.counted.load(Ordering::Relaxed))
    }

    fn interval(&self) -> Duration {
        ADJUST_EVERY.max(ADJUSTMENTS_APART * u32::try_from(self.nodes).expect("nodes have 16-bit ids"))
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
pub(crate) async fn keep(
    mut current: watch::Receiver<Arc<Exposures>>,
    kv: Arc<dyn Kv>,
    is_running: impl Fn() -> bool,
) {
    // Between slots, a node that holds no grants has nothing to tell the store.
    let mut is_at_rest = true;
    loop {
        let exposures = Arc::clone(&current.borrow_and_update());
        let is_running = is_running();
        if is_running || !is_at_rest || exposures.has_uncounted_views() {
            is_at_rest = exposures.adjust_in_time(&*kv, is_running).await && !is_running;
        }
        let pause = if is_running { exposures.interval() } else { ADJUST_EVERY };
        if let Ok(Err(_)) = tokio::time::timeout(pause, current.changed()).await {
            let exposures = Arc::clone(&current.borrow());
            exposures.adjust_in_time(&*kv, false).await;
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use kvsvr::testing::LocalKv;

    use super::*;
    use crate::ownership::OWNERSHIP;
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

    async fn summed() -> LocalKv {
        let kv = LocalKv::with_system(OWNERSHIP);
        begin_sum(&kv, BUILD).await.expect("written");
        kv
    }

    async fn recorded(kv: &LocalKv, page: &str) -> u64 {
        totals(kv, BUILD).await.expect("read").of(page)
    }

    #[tokio::test]
    async fn nodes_that_read_the_same_sum_all_count_unless_they_exceed_the_promise() {
        let kv = summed().await;
        let read = async |name| Stored::read(&kv, BUILD, node(name)).await.expect("read");
        let card = |count, promised| BTreeMap::from([("card".to_owned(), Views { count, promised })]);
        let [a1, a1_delayed, b1, c1] =
            [read("a1").await, read("a1").await, read("b1").await, read("c1").await];
        assert_eq!(a1.write(&kv, card(40, Some(100))).await, Ok(true));
        assert_eq!(b1.write(&kv, card(60, Some(100))).await, Ok(true));
        assert_eq!(c1.write(&kv, card(1, Some(100))).await, Ok(false));
        assert_eq!(a1_delayed.write(&kv, card(10, None)).await, Ok(false));
        assert_eq!(recorded(&kv, "card").await, 100);
    }

    #[tokio::test]
    async fn a_promise_is_kept_to_one_percent_wherever_users_are() {
        keeps_the_promise(summed().await).await;
    }

    #[tokio::test]
    async fn so_is_that_of_an_event_without_a_sum() {
        keeps_the_promise(LocalKv::new(1)).await;
    }

    async fn keeps_the_promise(kv: LocalKv) {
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
        let kv = summed().await;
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
        let kv = summed().await;
        let nodes = ["a1", "b1"].map(start);
        for at in &nodes {
            assert_eq!(show(at, "greeting", 300), 300);
            at.adjust(&kv, true).await.expect("adjusted");
        }
        assert_eq!(recorded(&kv, "greeting").await, 600);
    }

    #[tokio::test]
    async fn rules_change_a_promise_while_the_event_runs() {
        let kv = summed().await;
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
        let kv = summed().await;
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
