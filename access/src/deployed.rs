//! Folders of an access node, and the build of an event that was deployed to them.

use std::path::{Path, PathBuf};
use std::time::Duration;

use ticket::control::EventRecord;
use ticket::id::BuildId;
use ticket::keys::NodeSealKey;
use ticket::manifest::{Roster, load_signed};
use ticket::sign::VerifyingKey;
use world::NodeId;
use world::disk::Disk;

/// Key that all nodes of a cluster share. It is never shown.
#[derive(Clone, Copy)]
pub(crate) struct SharedKey(pub [u8; 32]);

world::hidden!(SharedKey);

#[derive(Clone, Debug)]
pub struct NodeConfig {
    pub node: NodeId,
    /// Folder of `tickets/<build>/` as deployed, and of `access/` for the node's own files.
    pub data_dir: PathBuf,
    /// Authenticates ticket histories.
    pub(crate) history_key: SharedKey,
    pub users_max: usize,
    /// Longest pause of the driver, and the interval of polls while the store is polled.
    pub poll: Duration,
    /// False if the node only checks sessions and forwards opens and lists.
    pub issues: bool,
    /// True if its journal of issue keeps the winners' names.
    pub journals_names: bool,
}

impl NodeConfig {
    pub fn new(node: NodeId, data_dir: PathBuf, history_key: [u8; 32]) -> NodeConfig {
        let users_max = 1 << 20;
        let poll = Duration::from_millis(200);
        let history_key = SharedKey(history_key);
        NodeConfig { node, data_dir, history_key, users_max, poll, issues: true, journals_names: false }
    }

    pub(crate) fn own_dir(&self) -> PathBuf {
        self.data_dir.join("access")
    }
}

/// Returns the folder of a build: `roster.json` with its signature, and `files/`.
pub fn build_dir(data_dir: &Path, build: BuildId) -> PathBuf {
    data_dir.join("tickets").join(build.to_string())
}

/// Returns the path of the key that verifies a roster. The key is never pushed together with the roster.
pub(crate) fn trusted_key_path(data_dir: &Path, build: BuildId) -> PathBuf {
    data_dir.join("secrets").join(build.to_string()).join("sign.pub")
}

pub fn seal_key_path(data_dir: &Path, build: BuildId, node: NodeId) -> PathBuf {
    build_dir(data_dir, build).join(format!("seal-{node}.key"))
}

/// Loads roster and seal key of the event's build, checked against the planner's signature.
pub(crate) fn load_build(
    config: &NodeConfig,
    disk: &dyn Disk,
    event: &EventRecord,
) -> Result<(Roster, NodeSealKey), Box<dyn std::error::Error>> {
    let roster = load_roster(config, disk, event)?;
    let path = seal_key_path(&config.data_dir, event.build, config.node);
    let key = NodeSealKey::load(disk, &path)?;
    if key.node() != config.node {
        let found = format!("{} is the seal key of {}", path.display(), key.node());
        return Err(format!("{found}: deploy this node's own key").into());
    }
    Ok((roster, key))
}

/// Loads the roster of the edition in force, checked against the planner's signature.
pub(crate) fn load_roster(
    config: &NodeConfig,
    disk: &dyn Disk,
    event: &EventRecord,
) -> Result<Roster, Box<dyn std::error::Error>> {
    let dir = build_dir(&config.data_dir, event.build);
    let trusted = VerifyingKey::load(disk, &trusted_key_path(&config.data_dir, event.build))?;
    let roster: Roster = load_signed(disk, &dir.join(event.edition().file_name("roster.json")), &trusted)?;
    if roster.edition() != event.edition() || roster.event != event.event {
        let found = format!("the roster in {} belongs to build {}", dir.display(), roster.edition());
        return Err(format!("{found} of event {}: deploy the right build there", roster.event).into());
    }
    Ok(roster)
}
