//! Publishes resources as `resource publish`, `withdraw` and `rollout` do. Each version has its own picture.
//!
//! Invariant: a version is recorded before it is sent, unless it is a deliberate mistake that no user may
//! get.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use admin::api::{ResourceStep, ResourcesReport, ResourcesRequest, RolloutStep};
use admin::error::{ErrorKind, OpError};
use admin::event::resources::{ResourceDir, change};
use ticket::control::FORMAT;
use ticket::digest::Digest;
use ticket::resources::ResourceManifest;

use super::Tools;
use crate::env::disk::SimDisk;
use crate::event::resource_key;

const NEXT_AFTER: Duration = Duration::from_secs(4);
/// Time over which users download a version.
const SPREAD_MS: u64 = 1_000;

fn folder(version: u32, picture: &str) -> Result<ResourceDir, OpError> {
    let disk = SimDisk::new();
    let mut paths = BTreeMap::new();
    for (name, content) in files_with(picture) {
        paths.insert(name.to_owned(), PathBuf::from(name));
        disk.forge(Path::new(name), Some(content.into()));
    }
    let wifi_only = false;
    let min_app_version = None;
    let files = Vec::new();
    let manifest = ResourceManifest { format: FORMAT, version, wifi_only, min_app_version, files };
    ResourceDir::of(Arc::new(disk.mount()), paths, manifest, &resource_key())
}

fn files_with(picture: &str) -> [(&str, &str); 2] {
    [("card/index.html", "a card"), ("card/picture.webp", picture)]
}

async fn take(tools: &Tools, step: ResourceStep) -> Result<ResourcesReport, OpError> {
    let seen: ResourcesReport = tools.connected.get("/v1/resources").await?;
    change(&tools.connected, &ResourcesRequest { revision: seen.revision, step }).await
}

/// Publishes a version and rolls it out. Even versions go to half of the users.
pub(super) async fn publish(tools: &Tools, version: u32) -> Result<(), OpError> {
    let picture = format!("picture {version}");
    let digests = files_with(&picture).map(|(name, content)| (name.into(), Digest::of(content.as_bytes())));
    tools.shared.evidence().published.insert(version, digests.into());
    folder(version, &picture)?.publish(&tools.connected).await?;
    let percent = if version.is_multiple_of(2) { 50 } else { 100 };
    let spread_ms = Some(SPREAD_MS);
    take(tools, ResourceStep::Rollout(RolloutStep { version, percent, spread_ms, node_bytes_per_s: None }))
        .await
        .map(drop)
}

/// Publishes the later versions in turn. Every second one first has the wrong picture, so a node that misses
/// the correction holds different files under the same version.
pub(super) async fn go_on(tools: &Tools) -> Result<(), OpError> {
    for version in 2_u32.. {
        let mistake = folder(version, "the wrong picture")?;
        if version.is_multiple_of(2) {
            tools.insist("the wrong resources", async || mistake.publish(&tools.connected).await).await?;
        }
        tokio::time::sleep(NEXT_AFTER).await;
        let withdraw = async || take(tools, ResourceStep::Withdraw(version)).await;
        let listed = tools.insist("a withdrawal", withdraw).await?.record.versions;
        ErrorKind::InvariantBroken.unless(!listed.contains_key(&version), || {
            format!("version {version} was withdrawn but is still listed")
        })?;
        tools.insist("the next resources", async || publish(tools, version).await).await?;
    }
    Ok(())
}
