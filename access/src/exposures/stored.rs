//! Reads and writes the stored counts of exposures.
//!
//! An event has a sum, to which nodes add by a command. If it was activated while a node ran version 0.1.0, it has
//! instead one record that all nodes replace.
//!
//! Invariant: an event keeps the form with which it was activated.

use std::collections::BTreeMap;

use kvsvr::api::{Kv, KvError};
use ticket::control::{ExposureRecord, exposures_key};
use ticket::id::BuildId;
use ticket::view_counts::{ViewCounts, node_views_key, view_sum_key};
use world::NodeId;

use crate::ownership::views::Views;
use crate::ownership::{Answer, Step};
use crate::records::{self, RecordError, Versioned};

/// Gives a build an empty sum, unless it has one. Call it before the event is activated.
pub async fn begin_sum(kv: &dyn Kv, build: BuildId) -> Result<(), KvError> {
    records::compare_and_set(kv, &view_sum_key(build), None, &ViewCounts::default(), Vec::new())
        .await
        .map(drop)
}

/// Reads how often each page of a build was shown.
pub async fn totals(kv: &dyn Kv, build: BuildId) -> Result<ViewCounts, RecordError> {
    if let Some(sum) = records::get(kv, &view_sum_key(build)).await? {
        return Ok(sum.record);
    }
    let shared = records::get(kv, &exposures_key(build)).await?;
    Ok(sum_of(&shared.unwrap_or_default().record))
}

fn sum_of(record: &ExposureRecord) -> ViewCounts {
    let pages = record.pages.keys().map(|page| (page.clone(), record.total(page))).collect();
    ViewCounts { pages, ..ViewCounts::default() }
}

/// The counts as one node has read them.
pub(super) struct Stored {
    build: BuildId,
    node: NodeId,
    pub sum: ViewCounts,
    pub own: ViewCounts,
    /// The revision of the record that holds the node's counts.
    revision: Option<i64>,
    /// The record of all nodes, if the event has no sum.
    shared: Option<ExposureRecord>,
}

impl Stored {
    pub async fn read(kv: &dyn Kv, build: BuildId, node: NodeId) -> Result<Stored, RecordError> {
        let keys = [view_sum_key(build), node_views_key(build, node)];
        let [sum, own] = keys.each_ref().map(|key| records::get::<ViewCounts>(kv, key));
        let (sum, own) = futures_util::try_join!(sum, own)?;
        if let Some(Versioned { record: sum, .. }) = sum {
            let revision = own.as_ref().map(|own| own.revision);
            return Ok(Stored {
                build,
                node,
                sum,
                own: own.unwrap_or_default().record,
                revision,
                shared: None,
            });
        }
        let found = records::get::<ExposureRecord>(kv, &exposures_key(build)).await?;
        let revision = found.as_ref().map(|found| found.revision);
        let shared = found.unwrap_or_default().record;
        let own = shared.pages.iter().filter_map(|(page, nodes)| Some((page.clone(), *nodes.get(&node)?)));
        let own = ViewCounts { pages: own.collect(), ..ViewCounts::default() };
        Ok(Stored { build, node, sum: sum_of(&shared), own, revision, shared: Some(shared) })
    }

    /// Changes the node's counts of some pages. Returns false if they must be decided again.
    pub async fn write(self, kv: &dyn Kv, pages: BTreeMap<String, Views>) -> Result<bool, KvError> {
        let Stored { build, node, revision, shared, .. } = self;
        let Some(mut shared) = shared else {
            return Ok(
                records::execute(kv, node, build, Step::Expose { revision, pages }).await? == Answer::Done
            );
        };
        for (page, Views { count, .. }) in pages {
            shared.pages.entry(page).or_default().insert(node, count);
        }
        records::compare_and_set(kv, &exposures_key(build), revision, &shared, Vec::new()).await
    }
}
