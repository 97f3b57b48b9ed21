//! Registers a process as an issuer of a build.
//!
//! Invariant: the key of a process's journal is endorsed before the process has a boot epoch.

use kvsvr::api::Kv;
use ticket::id::{BuildId, Owner};
use ticket::keys::{NodeSealKey, endorsement};
use ticket::sign::VerifyingKey;

use crate::records::{RecordError, endorse, take_boot_epoch};

/// Endorses the key of the process's `journal` with the node's `key`, and takes the node's next boot epoch.
pub(super) async fn register(
    kv: &dyn Kv,
    key: &NodeSealKey,
    build: BuildId,
    journal: VerifyingKey,
) -> Result<Owner, RecordError> {
    endorse(kv, &endorsement::by_node(key, build, &journal)).await?;
    take_boot_epoch(kv, key.node(), (build, journal)).await
}
