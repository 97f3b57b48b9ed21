//! Writes the initial records about people: the session keys, the key that derives numbers from users' names, and
//! the first treasurers' invitations.
//!
//! A node of version 0.1.0 cannot read an opening with a name: as a settler it would drop the money, and as a
//! voter it would diverge. So an upgraded cluster gets its name key only when every node reports that it
//! reads names. A new cluster gets it at once. The records that allow newer features are written the same
//! way (`peers/upgraded.rs`).
//!
//! Invariant: the name key is written once.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use access::records;
use admin::cluster::placement::{PLACEMENT_KEY, Placement};
use admin::connection::Connected;
use admin::error::Result;
use kvsvr::api::{ControlOp, Kv};
use ticket::control::{FORMAT, NAME_KEY, SESSIONS_KEY};
use ticket::digest::Digest;
use ticket::sessions::SessionRecord;
use ticket::user::{NameKey, NameKeyRecord};

use crate::files::slot_keys::Neighbours;
use crate::peers::upgraded::{
    BATCHES, CAMPAIGNS, CASH, CORRECTIONS, EDITIONS, MOVES, PUBLIC_PAGE, PURSES, VIEW_SUMS,
};

const TRY_AGAIN_AFTER: Duration = Duration::from_millis(200);
const ASK_AGAIN_AFTER: Duration = Duration::from_secs(2);

/// Records that a control node writes unless another one has.
#[derive(Clone, Debug)]
pub(crate) struct FirstRecords {
    pub sessions: SessionRecord,
    pub name_key: NameKey,
    /// The digest of each first treasurer's invitation.
    pub invitations: BTreeMap<String, Digest>,
    /// The first moves, if `cluster.toml` has several storage nodes in a zone.
    pub placement: Option<Placement>,
}

impl FirstRecords {
    /// Writes the records, and returns once the cluster has them all. `invite` makes an invitation's record.
    pub async fn register(
        self,
        kv: Arc<dyn Kv>,
        others: Arc<Neighbours>,
        invite: impl Fn(&str, Digest) -> ControlOp,
    ) {
        while let Err(error) = self.write_into_new_cluster(&*kv, &invite).await {
            tracing::info!(%error, "cannot store the first session key yet; retrying");
            tokio::time::sleep(TRY_AGAIN_AFTER).await;
        }
        tokio::join!(
            self.register_name_key(&*kv, &others.connected),
            PURSES.register(&*kv, &others.connected, &others.nodes),
            EDITIONS.register(&*kv, &others.connected, &others.nodes),
            VIEW_SUMS.register(&*kv, &others.connected, &others.nodes),
            CORRECTIONS.register(&*kv, &others.connected, &others.nodes),
            CAMPAIGNS.register(&*kv, &others.connected, &others.nodes),
            BATCHES.register(&*kv, &others.connected, &others.nodes),
            CASH.register(&*kv, &others.connected, &others.nodes),
            PUBLIC_PAGE.register(&*kv, &others.connected, &others.nodes),
            MOVES.register(&*kv, &others.connected, &others.nodes)
        );
    }

    async fn register_name_key(&self, kv: &dyn Kv, connected: &Connected) {
        loop {
            match self.write_after_upgrade(kv, connected).await {
                Ok(true) => return,
                Ok(false) => {}
                Err(error) => tracing::info!(%error, "cannot store the name key yet; retrying"),
            }
            tokio::time::sleep(ASK_AGAIN_AFTER).await;
        }
    }

    fn name_key_record(&self) -> NameKeyRecord {
        NameKeyRecord { format: FORMAT, key: self.name_key }
    }

    async fn write_into_new_cluster(
        &self,
        kv: &dyn Kv,
        invite: &impl Fn(&str, Digest) -> ControlOp,
    ) -> Result<()> {
        let absent = [SESSIONS_KEY, NAME_KEY, PLACEMENT_KEY].map(|key| records::unchanged(key, None));
        let sessions = records::put(SESSIONS_KEY, &self.sessions);
        let name_key = records::put(NAME_KEY, &self.name_key_record());
        let mut writes = vec![sessions, name_key];
        writes.extend(
            [PURSES, EDITIONS, VIEW_SUMS, MOVES, CORRECTIONS, CAMPAIGNS, BATCHES, CASH, PUBLIC_PAGE]
                .map(|feature| feature.put()),
        );
        writes.extend(self.placement.iter().map(|placement| records::put(PLACEMENT_KEY, placement)));
        writes.extend(self.invitations.iter().map(|(name, code)| invite(name, *code)));
        records::write(kv, absent.into(), writes).await?;
        Ok(())
    }

    /// Returns true once the cluster has a name key, whichever node wrote it.
    async fn write_after_upgrade(&self, kv: &dyn Kv, connected: &Connected) -> Result<bool> {
        if kv.get(NAME_KEY.as_bytes()).await?.is_some() {
            return Ok(true);
        }
        let reports = connected.reports(&connected.cluster.nodes).await;
        if !reports.iter().all(|(_, report)| report.as_ref().is_ok_and(|report| report.reads_names)) {
            return Ok(false);
        }
        records::compare_and_set(kv, NAME_KEY, None, &self.name_key_record(), Vec::new()).await?;
        tracing::info!("every node supports user names, so the cluster accepts them from now on");
        Ok(true)
    }
}
