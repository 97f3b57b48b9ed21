//! Activates a build, and remembers that it has begun.
//!
//! ```text
//!   BUILD/pushed-to  the recovery key's public part, of the cluster that first got its files, and of its restores
//!   BUILD/activated  an empty file in the directory, for clusters that have another store
//!   begun            a note with the name of the cluster that has activated it
//!   activated-in     a note with the id of the cluster that was asked to, written before the request
//! ```
//! Invariant: a build that may have begun in one cluster is activated in no other, unless it is seeded for trials.

use std::collections::BTreeSet;
use std::time::Duration;

use admin::api::{Accept, ActivateRequest, EventOutcome};
use admin::clients;
use admin::connection::Connected;
use admin::error::{ErrorKind, OpError, Reason, Result};
use admin::http::json_body;
use admin::money::store_error;
use admin::security::withdrawal::is_withdrawn;
use admin::text::quoted;
use futures_util::future::BoxFuture;
use http::Method;
use payment::payout::carried;
use payment::records::RecordFolder;
use ticket::sign::VerifyingKey;

use super::{BuildDir, Schedule};

pub(super) const MARK: &str = "activated";
pub(super) const BINDING: &str = "pushed-to";
const BEGUN: &str = "begun";
const ACTIVATED_IN: &str = "activated-in";
/// Time that a node may need for each order and each file of a build that it activates.
const ACTIVATION_PER_ENTRY: Duration = Duration::from_millis(1);
/// The same for each hold that it carries over.
const ACTIVATION_PER_HOLD: Duration = Duration::from_micros(500);

/// Returns true if a build's records show that its event has begun, or may have.
pub fn was_activated(records: &RecordFolder) -> bool {
    records.has_note(BEGUN) || records.has_note(ACTIVATED_IN)
}

/// Returns true if a build that this cluster does not know has begun in another one, or may have.
pub(crate) fn began_elsewhere(records: &RecordFolder, connected: &Connected) -> bool {
    let asked = records.note(ACTIVATED_IN);
    records.has_note(BEGUN) || asked.is_some_and(|id| id != connected.cluster.disk_mark().as_bytes())
}

/// Returns the key that a cluster shares with its restores, and with no other.
fn lineage(connected: &Connected) -> Option<VerifyingKey> {
    connected.cluster.backup.as_ref()?.recovery_key()
}

impl BuildDir {
    /// Makes this build the active event, or reports its state if it already is. `Refused` if a check fails,
    /// `Conflict` if another event has not ended, `Unverified` if the nodes hold another manifest.
    pub fn activate<'a>(
        &'a self,
        connected: &'a Connected,
        schedule: Schedule,
        accept: &BTreeSet<Accept>,
        dry_run: bool,
    ) -> BoxFuture<'a, Result<EventOutcome>> {
        let request = ActivateRequest { event: self.event(schedule), accept: accept.clone(), dry_run };
        Box::pin(async move {
            self.check_deployable()?;
            if !self.manifest.amendments.is_empty() {
                let dir = self.path.display();
                let message = format!("{dir} is an amendment: switch to it with `hongbao deploy amend`");
                return Err(OpError::new(ErrorKind::Refused, message));
            }
            if dry_run {
                self.check_never_begun(connected)?;
                return self.request_activation(connected, &request).await;
            }
            self.begin_step(connected).await?;
            self.check_never_begun(connected)?;
            let was_asked = self.records.has_note(ACTIVATED_IN);
            self.records.set_note(ACTIVATED_IN, connected.cluster.disk_mark().as_bytes()).await?;
            let mut outcome = self.request_activation(connected, &request).await;
            match &mut outcome {
                // A call that has reached two nodes may be answered by the one that changed nothing.
                Ok(outcome) => {
                    self.note_begun_in(&connected.cluster.name).await;
                    outcome.warnings.extend(BuildDir::log_funding(connected).await);
                }
                Err(refusal) if refusal.kind != ErrorKind::Unknown && !was_asked => {
                    // If the note stays, it only keeps other clusters from this build.
                    let _ = self.records.remove_note(ACTIVATED_IN).await;
                }
                _ => {}
            }
            outcome
        })
    }

    async fn request_activation(
        &self,
        connected: &Connected,
        request: &ActivateRequest,
    ) -> Result<EventOutcome> {
        let entries = u32::try_from(self.manifest.batches.len() + self.manifest.files.len());
        let mut work = ACTIVATION_PER_ENTRY * entries.expect("the planner limits both");
        if !request.dry_run {
            let kv = clients::kv(&connected.cluster, &connected.net, connected.near().await);
            let held = carried::held_users(&kv).await.map_err(store_error)?.len();
            work += ACTIVATION_PER_HOLD.saturating_mul(u32::try_from(held).unwrap_or(u32::MAX));
        }
        let answer = connected.call_any_for(work, Method::PUT, "/v1/event", json_body(request)?).await;
        let hint = "check `hongbao slot list`, or repeat the command, which is safe";
        answer.map_err(|error: OpError| error.of_command(request.dry_run, hint))
    }

    /// Refuses a cluster other than the one that has got this directory's files before, or a restore of that.
    pub(super) async fn check_binding(&self, connected: &Connected) -> Result<()> {
        let text =
            world::text::read(&*self.disk, &self.path.join(BINDING)).ok().filter(|_| !self.manifest.seeded);
        let Some((text, own)) = text.zip(lineage(connected)) else { return Ok(()) };
        if let Ok(bound) = VerifyingKey::parse(&text)
            && (bound == own
                || is_withdrawn(&clients::kv(&connected.cluster, &connected.net, None), bound).await?)
        {
            return Ok(());
        }
        let message = format!(
            "build {} was pushed to another cluster before, and one budget runs on one cluster. If it never ran there, \
             build the event again into a new directory",
            self.manifest.build
        );
        Err(OpError::new(ErrorKind::Refused, message)
            .because(Reason::BoundElsewhere { build: self.manifest.build }))
    }

    /// Binds the directory to this cluster and its restores, before a node gets a file of it.
    pub(super) async fn bind(&self, connected: &Connected) -> Result<()> {
        self.check_binding(connected).await?;
        let path = self.path.join(BINDING);
        if let Some(own) = lineage(connected).filter(|_| !self.manifest.seeded && !self.disk.exists(&path))
            && let Err(error) = self.disk.publish(&path, own.to_text().as_bytes())
        {
            tracing::warn!(%error, "cannot mark the build as pushed; do not push it to another cluster");
        }
        Ok(())
    }

    fn check_never_begun(&self, connected: &Connected) -> Result<()> {
        if self.manifest.seeded || !(self.is_marked() || began_elsewhere(&self.records, connected)) {
            return Ok(());
        }
        let message = format!(
            "build {} was activated before, so its budget is spent as far as users have won, and this cluster would \
             pay them again. If the cluster was restored from before that event, `hongbao money catch-up --build {}` \
             lists what they won and were paid",
            self.manifest.build,
            quoted(&self.path)
        );
        Err(OpError::new(ErrorKind::Refused, message)
            .because(Reason::BudgetSpent { build: self.manifest.build }))
    }

    /// Returns false if the build's records have not seen its activation.
    pub(crate) fn may_have_begun(&self) -> bool {
        self.manifest.seeded || self.is_marked() || was_activated(&self.records)
    }

    fn is_marked(&self) -> bool {
        self.disk.exists(&self.path.join(MARK))
    }

    /// Marks the build as activated. A second cluster would issue its packets again, under the same keys and
    /// nonces. A seeded build is for trials and is not marked.
    pub async fn note_begun(&self) {
        if !self.records.has_note(BEGUN) {
            self.note_begun_in("").await;
        }
    }

    async fn note_begun_in(&self, cluster: &str) {
        if self.manifest.seeded {
            return;
        }
        let noted = self.records.set_note(BEGUN, cluster.as_bytes()).await.map_err(|error| error.to_string());
        let marked = self.disk.publish(&self.path.join(MARK), b"").map_err(|error| error.to_string());
        if let Err(error) = noted.and(marked) {
            tracing::warn!(%error, "cannot mark the build as activated; do not activate it in another cluster");
        }
    }
}
