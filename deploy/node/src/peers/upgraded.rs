//! Keeps a feature from being used until every node that must know it has reported that it does.
//!
//! A voter of an earlier version would reject the feature's commands, and diverge from the others. Control
//! nodes record when all have reported the feature, so that a zone that is lost later holds nothing up. A new
//! cluster gets the records at once (`logins/name_key.rs`).
//!
//! Invariant: a check fails before every node has made that report, and while one reports otherwise.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use access::records;
use admin::api::NodeReport;
use admin::cluster::nodes::NODES_KEY;
use admin::config::Node;
use admin::connection::Connected;
use admin::error::{ErrorKind, Result};
use kvsvr::api::{ControlOp, Kv};
use serde::Serialize;
use ticket::control::FORMAT;
use ticket::manifest::MANIFEST_FORMAT_EXTENDED_BRAND;
use world::NodeId;

use super::node_list::NodeList;

const ASK_AGAIN_AFTER: Duration = Duration::from_secs(2);

/// Commands or records that earlier versions do not know.
pub(crate) struct Feature {
    /// Key of the record which says that all have reported it.
    key: &'static str,
    is_for_voters_only: bool,
    is_known: fn(&NodeReport) -> bool,
}

/// The commands about purses.
pub(crate) const PURSES: Feature =
    Feature { key: "hongbao/knows-purses", is_for_voters_only: true, is_known: |report| report.knows_purses };

/// Amendments, past events and their deletion. Access nodes, openers and settlers must know them too.
pub(crate) const EDITIONS: Feature = Feature {
    key: "hongbao/knows-editions",
    is_for_voters_only: false,
    is_known: |report| report.knows_editions,
};

/// The command that counts exposures. An access node that lacks it would not see the others' views.
pub(crate) const VIEW_SUMS: Feature = Feature {
    key: "hongbao/knows-view-sums",
    is_for_voters_only: false,
    is_known: |report| report.knows_view_sums,
};

/// Further storage nodes, and the moves of groups. A node that lacks this would not find a group that has moved.
pub(crate) const MOVES: Feature = Feature {
    key: "hongbao/knows-placement",
    is_for_voters_only: false,
    is_known: |report| report.knows_placement,
};

/// The commands and records that correct payouts. Openers and payers read purses and mandates too.
pub(crate) const CORRECTIONS: Feature = Feature {
    key: payment::payout::store::UPGRADED_KEY,
    is_for_voters_only: false,
    is_known: |report| report.knows_corrections,
};

/// Manifests and rosters of format 4. A node that lacks this could neither issue nor open their packets.
pub(crate) const CAMPAIGNS: Feature = Feature {
    key: "hongbao/knows-campaigns",
    is_for_voters_only: false,
    is_known: |report| report.knows_campaigns,
};

/// Cash books, manifests of format 5 and purses of format 4. A node that lacks this would ignore an event's way of paying.
pub(crate) const CASH: Feature = Feature {
    key: payment::payout::store::KNOWS_CASH_KEY,
    is_for_voters_only: false,
    is_known: |report| report.knows_cash,
};

/// Manifests of format 6, and records of sessions of format 4. A node that lacks this could read neither.
pub(crate) const PUBLIC_PAGE: Feature = Feature {
    key: "hongbao/knows-public-page",
    is_for_voters_only: false,
    is_known: |report| {
        let manifest = report.program.as_ref().and_then(|program| program.formats.get("manifest"));
        manifest.is_some_and(|format| *format >= MANIFEST_FORMAT_EXTENDED_BRAND)
    },
};

/// Feature level 1 of the queue. Only voters must know it. But it begins by itself, and operators may take a zone
/// back until the last node of any role is upgraded.
pub(crate) const BATCHES: Feature = Feature {
    key: "hongbao/knows-batches",
    is_for_voters_only: false,
    is_known: |report| report.knows_batches,
};

/// Each node's word on whether it knows a feature; `None` if it does not answer.
pub(crate) type Answers = BTreeMap<NodeId, Option<bool>>;

/// The answers of the nodes that the cluster had at one revision of its record of nodes.
struct Survey {
    answers: Answers,
    nodes_revision: Option<i64>,
}

#[derive(Serialize)]
struct Record {
    format: u32,
}

impl Feature {
    /// Returns the write which records that all know the feature.
    pub fn put(&self) -> ControlOp {
        records::put(self.key, &Record { format: FORMAT })
    }

    pub async fn ask(&self, connected: &Connected) -> Answers {
        let cluster = &connected.cluster;
        let must_know = |node: &&Node| !self.is_for_voters_only || cluster.is_storage_node(node.id);
        let nodes: Vec<Node> = cluster.nodes.iter().filter(must_know).cloned().collect();
        let reports = connected.reports(&nodes).await.into_iter();
        reports.map(|(node, report)| (node, report.as_ref().ok().map(self.is_known))).collect()
    }

    /// Asks the nodes that the cluster has now. `cluster.toml`, which `of_file` knows, may lack some.
    async fn survey(&self, kv: &dyn Kv, of_file: &Connected, nodes: &NodeList) -> Result<Survey> {
        let (changes, nodes_revision) = nodes.read(kv).await?;
        let connected = Connected::without_token(changes.apply(&of_file.cluster), Arc::clone(&of_file.net));
        Ok(Survey { answers: self.ask(&connected).await, nodes_revision })
    }

    /// Returns once the cluster has the record, whichever node wrote it.
    pub async fn register(&self, kv: &dyn Kv, of_file: &Connected, nodes: &NodeList) {
        loop {
            match self.record_if_all_know(kv, self.survey(kv, of_file, nodes)).await {
                Ok(true) => return,
                Ok(false) => {}
                Err(error) => tracing::info!(%error, record = self.key, "cannot record an upgrade; retrying"),
            }
            tokio::time::sleep(ASK_AGAIN_AFTER).await;
        }
    }

    /// Returns true if the cluster has the record now. The nodes are asked only if it had none.
    async fn record_if_all_know(
        &self,
        kv: &dyn Kv,
        survey: impl Future<Output = Result<Survey>>,
    ) -> Result<bool> {
        if self.is_recorded(kv).await? {
            return Ok(true);
        }
        let Survey { answers, nodes_revision } = survey.await?;
        if answers.values().any(|knows| *knows != Some(true)) {
            return Ok(false);
        }
        let unchanged =
            vec![records::unchanged(self.key, None), records::unchanged(NODES_KEY, nodes_revision)];
        records::write(kv, unchanged, vec![self.put()]).await?;
        self.is_recorded(kv).await
    }

    pub async fn is_recorded(&self, kv: &dyn Kv) -> Result<bool> {
        Ok(kv.get(self.key.as_bytes()).await?.is_some())
    }

    /// Checks that the feature may be used. `Refused`, naming the nodes that stand in the way.
    pub async fn check(&self, kv: &dyn Kv, answers: &Answers, what: &str) -> Result<()> {
        let saying = |answer: Option<bool>| {
            let nodes = answers.iter().filter(|(_, given)| **given == answer);
            nodes.map(|(node, _)| node.to_string()).collect::<Vec<_>>().join(", ")
        };
        let nodes = if self.is_for_voters_only { "voters" } else { "nodes" };
        let outdated = saying(Some(false));
        ErrorKind::Refused.unless(outdated.is_empty(), || {
            format!("these {nodes} run a version of hongbao without {what}: {outdated}. Upgrade them first")
        })?;
        let silent = saying(None);
        ErrorKind::Refused.unless(silent.is_empty() || self.is_recorded(kv).await?, || {
            format!(
                "these {nodes} do not answer, and may run a version of hongbao without {what}: {silent}. \
                 Upgrade and start them first"
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use kvsvr::testing::LocalKv;

    use super::*;

    fn with_third(third: Option<bool>) -> Answers {
        let nodes = ["a1", "b1", "c1"].map(|node| node.parse().expect("a node"));
        nodes.into_iter().zip([Some(true), Some(true), third]).collect()
    }

    async fn survey(third: Option<bool>) -> Result<Survey> {
        Ok(Survey { answers: with_third(third), nodes_revision: None })
    }

    #[tokio::test]
    async fn a_node_that_was_added_during_the_survey_holds_up_a_feature() {
        let kv = LocalKv::new(1);
        kv.txn(Vec::new(), vec![records::put(NODES_KEY, &Record { format: FORMAT })]).await.expect("written");
        assert!(!BATCHES.record_if_all_know(&kv, survey(Some(true))).await.expect("read"));
    }

    #[tokio::test]
    async fn a_silent_node_holds_up_a_feature_only_until_it_has_once_reported_that_it_knows_it() {
        let kv = LocalKv::new(1);
        for third in [None, Some(false)] {
            assert!(!PURSES.record_if_all_know(&kv, survey(third)).await.expect("read"));
        }
        let refusal = PURSES.check(&kv, &with_third(None), "payouts").await.expect_err("c1 never reported");
        assert!(refusal.message.contains("without payouts: c1."), "{refusal}");

        assert!(PURSES.record_if_all_know(&kv, survey(Some(true))).await.expect("written"));
        PURSES.check(&kv, &with_third(None), "payouts").await.expect("c1 has reported");
        EDITIONS.check(&kv, &with_third(None), "amendments").await.expect_err("it reported only purses");
    }

    #[tokio::test]
    async fn a_node_that_was_downgraded_holds_up_a_feature_in_spite_of_the_record() {
        let kv = LocalKv::new(1);
        kv.txn(Vec::new(), vec![PURSES.put()]).await.expect("written");
        let refusal = PURSES.check(&kv, &with_third(Some(false)), "payouts").await.expect_err("c1 is old");
        assert!(refusal.message.contains("without payouts: c1."), "{refusal}");
    }
}
