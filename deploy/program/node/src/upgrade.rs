//! Upgrades the mutable records of a cluster that an earlier release wrote, after a start or a restore.
//!
//! | what old data lacks | written |
//! |---|---|
//! | the [level](admin::cluster::level) | by a control node, and raised once every node has reported a higher one |
//! | the key that numbers users' names | with the first level |
//! | the marks that release 0.4.0 looks for | with the first level |
//! | batches in the queue | by each partition's leader, once a level is stored (`batches.rs`) |
//!
//! Invariant: nothing is upgraded while a node answers that is older than the previous release. As a voter it would
//! diverge from the others, and as a settler it would drop money.
//!
//! Not here: signed or replayed bytes, which cannot be rewritten and are read beside their types; a disk's record of
//! its layout, which is needed before KvSvr runs (`peers/layout.rs`); and an old event's count of page views, which
//! keeps its form (`access::exposures`).

pub(crate) mod batches;

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use access::records::{self, Versioned};
use admin::backup::controls::LEVEL_KEY;
use admin::cluster::level::{self, LEVEL};
use admin::cluster::nodes::NODES_KEY;
use admin::connection::Connected;
use admin::error::{OpError, Result};
use kvsvr::api::{ControlOp, Kv};
use serde::{Deserialize, Serialize};
use ticket::control::{FORMAT, NAME_KEY, SESSIONS_KEY};
use ticket::user::{NameKey, NameKeyRecord};
use tokio::sync::mpsc;
use world::NodeId;

use crate::peers::node_list::NodeList;

/// The nodes, commands and treasury of release 0.4.0 use a feature only if its key `hongbao/knows-…` exists.
const MARKS: [&str; 9] = [
    "purses",
    "editions",
    "view-sums",
    "placement",
    "corrections",
    "campaigns",
    "cash",
    "public-page",
    "batches",
];
const ASK_AGAIN_AFTER: Duration = Duration::from_secs(2);

#[derive(Serialize, Deserialize)]
struct LevelRecord {
    format: u32,
    level: u32,
}

#[derive(Serialize)]
struct Mark {
    format: u32,
}

/// The stored level as this node has last read it.
#[derive(Default)]
pub(crate) struct KnownLevel(AtomicU32);

impl KnownLevel {
    pub fn get(&self) -> Option<u32> {
        Some(self.0.load(Ordering::Relaxed)).filter(|level| *level > 0)
    }
}

/// The nodes' levels, at one revision of the cluster's record of nodes.
struct Survey {
    levels: Vec<(NodeId, Option<u32>)>,
    nodes_revision: Option<i64>,
}

/// Returns the writes by which a new cluster has nothing to upgrade.
pub(crate) fn of_new_cluster(name_key: NameKey) -> Vec<ControlOp> {
    [put_level(LEVEL), put_name_key(name_key)].into_iter().chain(put_marks()).collect()
}

fn put_level(level: u32) -> ControlOp {
    records::put(LEVEL_KEY, &LevelRecord { format: FORMAT, level })
}

fn put_name_key(key: NameKey) -> ControlOp {
    records::put(NAME_KEY, &NameKeyRecord { format: FORMAT, key })
}

fn put_marks() -> [ControlOp; MARKS.len()] {
    MARKS.map(|mark| records::put(format!("hongbao/knows-{mark}"), &Mark { format: FORMAT }))
}

/// The task that follows the level on every node, and upgrades the records on a control node.
#[derive(Clone)]
pub(crate) struct Upgrader {
    pub kv: Arc<dyn Kv>,
    /// A client of the nodes in `cluster.toml`, which may lack some.
    pub of_file: Arc<Connected>,
    pub nodes: Arc<NodeList>,
    /// The name key for a cluster that has none; `None` unless this is a control node.
    pub name_key: Option<NameKey>,
    pub known: Arc<KnownLevel>,
    pub failures: mpsc::Sender<OpError>,
}

impl Upgrader {
    /// Runs until the cluster has this program's level, which cannot rise further while this node runs. Stops the node
    /// if its program may not run in this cluster.
    pub async fn run(self) {
        loop {
            match step(&*self.kv, self.name_key, &self.known, self.survey()).await {
                Ok(()) if self.known.get() == Some(LEVEL) => return,
                Ok(()) => {}
                Err(refusal) if level::is_refusal(&refusal) => {
                    // Nobody listening means that the node is stopping.
                    let _ = self.failures.send(refusal).await;
                    return;
                }
                Err(error) => tracing::info!(%error, "cannot check the cluster's level yet; retrying"),
            }
            tokio::time::sleep(ASK_AGAIN_AFTER).await;
        }
    }

    async fn survey(&self) -> Result<Survey> {
        let (changes, nodes_revision) = self.nodes.read(&*self.kv).await?;
        let cluster = changes.apply(&self.of_file.cluster);
        let connected = Connected::without_token(cluster, Arc::clone(&self.of_file.net));
        let reports = connected.reports(&connected.cluster.nodes).await.into_iter();
        let levels = reports.map(|(node, report)| (node, report.as_ref().ok().map(level::of))).collect();
        Ok(Survey { levels, nodes_revision })
    }
}

/// Reads the level and, given a `name_key`, raises it as far as the nodes allow. It asks them only if that can matter.
async fn step(
    kv: &dyn Kv,
    name_key: Option<NameKey>,
    known: &KnownLevel,
    survey: impl Future<Output = Result<Survey>>,
) -> Result<()> {
    let seen = records::get::<LevelRecord>(kv, LEVEL_KEY).await?;
    let stored = seen.as_ref().map(|seen| seen.record.level);
    known.0.store(stored.unwrap_or_default(), Ordering::Relaxed);
    level::check_stored(stored)?;
    let needs_survey = match stored {
        Some(level) => level < LEVEL && name_key.is_some(),
        // A cluster without sessions is new, and gets its level together with them.
        None => kv.get(SESSIONS_KEY.as_bytes()).await?.is_some(),
    };
    if !needs_survey {
        return Ok(());
    }
    let Survey { levels, nodes_revision } = survey.await?;
    let next = level::next(stored, &levels)?;
    match name_key {
        Some(name_key) if stored != Some(next) => raise(kv, seen, next, nodes_revision, name_key).await,
        _ => Ok(()),
    }
}

/// Stores a level with the records that it brings, unless the level or the list of nodes has changed meanwhile.
async fn raise(
    kv: &dyn Kv,
    seen: Option<Versioned<LevelRecord>>,
    level: u32,
    nodes_revision: Option<i64>,
    name_key: NameKey,
) -> Result<()> {
    let revision = seen.map(|seen| seen.revision);
    let mut conditions =
        vec![records::unchanged(LEVEL_KEY, revision), records::unchanged(NODES_KEY, nodes_revision)];
    let mut writes = vec![put_level(level)];
    if revision.is_none() {
        writes.extend(put_marks());
    }
    // Another key would give every named user another number.
    if kv.get(NAME_KEY.as_bytes()).await?.is_none() {
        conditions.push(records::unchanged(NAME_KEY, None));
        writes.push(put_name_key(name_key));
    }
    records::write(kv, conditions, writes).await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use admin::error::Reason;
    use kvsvr::testing::LocalKv;

    use super::*;

    const KEY: NameKey = NameKey([1; 32]);

    /// Returns the records of a cluster that release 0.1.0 has written.
    async fn old_cluster() -> LocalKv {
        let kv = LocalKv::new(1);
        kv.put(SESSIONS_KEY.as_bytes(), b"{}").await.expect("written");
        kv
    }

    /// Takes a step at a control node, beside a node of this level.
    async fn step_beside(kv: &LocalKv, level: Option<u32>) -> Result<()> {
        let survey = Survey { levels: vec![("c1".parse().expect("a node"), level)], nodes_revision: None };
        step(kv, Some(KEY), &KnownLevel::default(), async { Ok(survey) }).await
    }

    async fn text_of(kv: &LocalKv, key: &str) -> Option<String> {
        let pair = kv.get(key.as_bytes()).await.expect("read")?;
        Some(String::from_utf8_lossy(&pair.value).into_owned())
    }

    #[tokio::test]
    async fn old_records_are_upgraded_although_a_node_is_down() {
        let kv = old_cluster().await;
        step_beside(&kv, None).await.expect("written");
        assert_eq!(text_of(&kv, LEVEL_KEY).await.as_deref(), Some(r#"{"format":1,"level":4}"#));
        assert_eq!(text_of(&kv, "hongbao/knows-cash").await.as_deref(), Some(r#"{"format":1}"#));
        assert!(text_of(&kv, NAME_KEY).await.is_some());

        step_beside(&kv, Some(LEVEL)).await.expect("raised");
        assert_eq!(text_of(&kv, LEVEL_KEY).await.as_deref(), Some(r#"{"format":1,"level":5}"#));
    }

    #[tokio::test]
    async fn a_name_key_is_never_replaced() {
        let kv = old_cluster().await;
        kv.put(NAME_KEY.as_bytes(), b"first").await.expect("written");
        step_beside(&kv, Some(LEVEL)).await.expect("written");
        assert!(text_of(&kv, LEVEL_KEY).await.is_some());
        assert_eq!(text_of(&kv, NAME_KEY).await.as_deref(), Some("first"));
    }

    #[tokio::test]
    async fn nothing_is_upgraded_beside_an_older_node() {
        let kv = old_cluster().await;
        let refusal = step_beside(&kv, Some(0)).await.expect_err("c1 is too old");
        assert_eq!(refusal.reason(), Some(&Reason::OlderNode));
        assert_eq!(text_of(&kv, NAME_KEY).await, None);
    }

    #[tokio::test]
    async fn a_node_that_was_added_during_the_survey_holds_up_the_level() {
        let kv = old_cluster().await;
        kv.put(NODES_KEY.as_bytes(), b"{}").await.expect("written");
        step_beside(&kv, Some(LEVEL)).await.expect("read");
        assert_eq!(text_of(&kv, LEVEL_KEY).await, None);
    }

    #[tokio::test]
    async fn a_new_cluster_is_left_to_its_first_records() {
        let kv = LocalKv::new(1);
        step_beside(&kv, Some(LEVEL)).await.expect("read");
        assert_eq!(text_of(&kv, NAME_KEY).await, None);
    }

    #[tokio::test]
    async fn a_program_below_the_stored_level_is_refused() {
        let kv = old_cluster().await;
        kv.txn(Vec::new(), vec![put_level(LEVEL + 1)]).await.expect("written");
        let refusal = step_beside(&kv, None).await.expect_err("left behind");
        assert_eq!(refusal.reason(), Some(&Reason::OlderProgram));
    }
}
