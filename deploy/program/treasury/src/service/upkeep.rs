//! The tasks by which a treasury looks after the store: it saves to it, rereads it, and tries whether it takes writes.
//!
//! Invariant: each task notes its own failure, so that the nodes show it.

use std::sync::Arc;
use std::time::Duration;

use admin::backup::controls::{self, Look};
use admin::backup::{EDITIONS, LISTEN_EVERY, REHEARSE_WITHIN};
use admin::cluster::discovery::discover;
use admin::error::{ErrorKind, OpError, Result};
use admin::security::stored_journal;
use admin::standing;
use tokio::time::{Instant, sleep, timeout};
use treasurer::build::BuildDir;
use world::backoff::Backoff;

use super::problems::Task;
use super::{LOOK_EVERY, READ_STORE_EVERY, Shared};
use crate::{checks, directory, snapshots};

/// Looks after which the controls are read although no command has run, while an event is unfinished.
const FULL_LOOK_EVERY: u32 = 3;
const SAVE_AGAIN_AFTER_MAX: Duration = Duration::from_secs(60);
const PROBE_EVERY: Duration = Duration::from_secs(4);
const PROBED_WITHIN: Duration = Duration::from_secs(6);
const AUDIT_EVERY: Duration = Duration::from_secs(5);
/// The pause after each object that is reread.
const CHECK_PAUSE: Duration = Duration::from_millis(10);
/// A round is followed by a rest of this many times its length, within the limits below.
const REST_FACTOR: u32 = 20;
/// Rounds that fail in a row before that counts as damage. A store may lose single calls.
const FAILED_ROUNDS_MAX: u32 = 3;
const REST_MIN: Duration = Duration::from_secs(60);
const REST_MAX: Duration = Duration::from_secs(86_400);

impl Shared {
    pub(super) async fn keep_controls(self: Arc<Shared>) {
        for round in (0..FULL_LOOK_EVERY).cycle() {
            let is_full = round == 0 && !self.unfinished().await.is_empty();
            let look = if is_full { Look::Always } else { Look::AfterCommands };
            if self.store.check_owner().is_ok() {
                let kept = controls::keep(&self.store, &*self.kv, look).await;
                self.problems.note(Task::LogControls, kept.err().as_ref());
            }
            sleep(LOOK_EVERY).await;
        }
    }

    pub(super) async fn keep_audit(self: Arc<Shared>) {
        let mut kept = None;
        loop {
            let entries = controls::journal_entries(&*self.kv).await.ok();
            if entries.is_some() && entries != kept && self.is_owner() {
                let outcome = stored_journal::keep(&self.connected, &self.store).await;
                self.problems.note(Task::LogAudit, outcome.as_ref().err());
                kept = entries.filter(|_| outcome.is_ok());
            }
            sleep(AUDIT_EVERY).await;
        }
    }

    /// Reads the time of the last rehearsal while that is unknown, or about to be too long ago.
    pub(super) async fn keep_counting_rehearsals(self: Arc<Shared>) {
        loop {
            let now = self.clock.now();
            let known = *self.rehearsed_ms.lock();
            // The other tasks report a store that is down.
            if self.is_owner()
                && known.is_none_or(|known| now.since(known) + REST_MIN > REHEARSE_WITHIN)
                && let Ok(rehearsed_ms) = self.store.rehearsed(now).await
            {
                *self.rehearsed_ms.lock() = Some(rehearsed_ms);
            }
            sleep(PROBE_EVERY).await;
        }
    }

    pub(super) async fn keep_saving(self: Arc<Shared>) {
        let new_backoff = || Backoff::new(LOOK_EVERY, SAVE_AGAIN_AFTER_MAX);
        let mut backoff = new_backoff();
        let mut is_directory_saved = false;
        loop {
            let saved = self.save_if_due(&mut is_directory_saved).await;
            self.problems.note(Task::Save, saved.as_ref().err());
            // An attempt costs nothing while the store or the cluster is down, and a launch may wait for the next.
            if saved.is_ok() || self.problems.has(Task::ReadStore) || self.problems.has(Task::Report) {
                backoff = new_backoff();
            }
            sleep(backoff.next_pause()).await;
        }
    }

    async fn save_if_due(&self, is_directory_saved: &mut bool) -> Result<()> {
        if !self.is_owner() {
            return Ok(());
        }
        let now = self.clock.now();
        let facts = snapshots::read_events(&*self.kv).await?;
        let saved_ms = snapshots::current(&self.store, &facts)?.and_then(|_| self.saved_ms());
        let is_old = saved_ms.is_none_or(|saved_ms| now.since(saved_ms) >= snapshots::interval(&facts));
        if is_old || snapshots::lacks_spare(&self.store)? {
            let saved_ms = snapshots::save_changes(&self.connected, &self.store, now).await?;
            let newest = self.store.snapshots()?.into_iter().next();
            *self.confirmed.lock() = newest.map(|newest| (newest.id, saved_ms));
        }
        if let Some(dir) = self.directory.as_ref().filter(|_| !*is_directory_saved) {
            directory::save(dir, &self.store, now).await?;
            *is_directory_saved = true;
        }
        Ok(())
    }

    /// Returns the last time at which the newest snapshot is known to have had the cluster as it was.
    pub(super) fn saved_ms(&self) -> Option<world::UnixMs> {
        let newest = self.store.snapshots().ok()?.into_iter().next()?;
        let confirmed = self.confirmed.lock().clone().filter(|(id, _)| *id == newest.id);
        Some(confirmed.map_or(newest.saved_ms, |(_, confirmed_ms)| confirmed_ms.max(newest.saved_ms)))
    }

    fn is_owner(&self) -> bool {
        self.store.owner().is_some_and(|owner| owner == self.store.cluster())
    }

    pub(super) async fn keep_probing(self: Arc<Shared>) {
        loop {
            let began = Instant::now();
            // A store that cannot be read is reported already.
            let is_readable = !self.problems.has(Task::ReadStore) && self.store.check_owner().is_ok();
            let probed = match is_readable {
                true => timeout(PROBED_WITHIN, self.store.probe()).await.unwrap_or_else(|_| Err(self.hung())),
                false => Ok(()),
            };
            self.problems.note_since(Task::WriteStore, probed.as_ref().err(), began);
            sleep(if probed.is_ok() { PROBE_EVERY } else { LOOK_EVERY }).await;
        }
    }

    /// Tells a restore that this cluster still has a quorum.
    pub(super) async fn keep_answering(self: Arc<Shared>) {
        let mut answered = None;
        loop {
            // The other tasks report a store or a cluster that is down.
            if let Ok(Some(word)) = self.store.last_call().await
                && answered.as_ref() != Some(&word)
                && self.is_owner()
                && let Ok(Ok(_)) = timeout(LISTEN_EVERY, standing::read(&*self.kv)).await
                && self.store.answer_call(word.clone()).await.is_ok()
            {
                answered = Some(word);
            }
            sleep(LISTEN_EVERY).await;
        }
    }

    fn hung(&self) -> OpError {
        let message = format!(
            "the backup store {} has not answered for {} s: check its share or its service",
            self.store.url(),
            PROBED_WITHIN.as_secs()
        );
        OpError::new(ErrorKind::Unavailable, message)
    }

    pub(super) async fn keep_checking(self: Arc<Shared>) {
        let mut backoff = Backoff::new(READ_STORE_EVERY, REST_MIN);
        let mut failed_rounds = 0;
        loop {
            let began = Instant::now();
            let left = match Box::pin(checks::check(&self.store, &*self.kv, self.clock.now(), CHECK_PAUSE))
                .await
            {
                Ok(left) => left,
                Err(error) => {
                    // The other tasks report a store or a cluster that is down, and a takeover.
                    let is_explained = self.problems.has(Task::ReadStore)
                        || self.problems.has(Task::Report)
                        || !self.is_owner();
                    failed_rounds = if is_explained { 0 } else { failed_rounds + 1 };
                    if failed_rounds >= FAILED_ROUNDS_MAX {
                        self.problems.note(Task::CheckStore, Some(&error.prefixed("a part cannot be read")));
                    }
                    sleep(backoff.next_pause()).await;
                    continue;
                }
            };
            failed_rounds = 0;
            let more = if left.len() > 1 { " `hongbao backup list` shows more." } else { "" };
            let damage =
                left.first().map(|first| OpError::new(ErrorKind::Unverified, format!("{first}.{more}")));
            let problem = if damage.is_some() { damage } else { self.refused_deletion().await };
            self.problems.note(Task::CheckStore, problem.as_ref());
            let rest = (began.elapsed() * REST_FACTOR).clamp(REST_MIN, REST_MAX);
            if let Err(error) = Box::pin(self.supply_past_events()).await {
                tracing::warn!("{error}");
            }
            sleep(if left.is_empty() { rest } else { rest.min(began.elapsed() + REST_MIN) }).await;
        }
    }

    /// Returns the store's refusal to delete an event that is due, which no repetition would overcome.
    async fn refused_deletion(&self) -> Option<OpError> {
        let refusal = Box::pin(self.store.remove_deleted())
            .await
            .err()
            .filter(|error| error.kind == ErrorKind::Denied)?;
        Some(
            refusal.prefixed("a deleted event stays in the store until its keys may list and delete objects"),
        )
    }

    /// Sends restored nodes the files of the settled events, which a restore leaves out.
    async fn supply_past_events(&self) -> Result<()> {
        let Some(newest) = self.store.snapshots()?.into_iter().next() else { return Ok(()) };
        let connected = &discover(&self.connected).await?;
        for build in newest.ended.difference(&newest.deleted).filter(|_| self.store.owners().len() > 1) {
            let roster = connected.get::<serde::de::IgnoredAny>(&format!("/v1/builds/{build}/roster")).await;
            let is_lacking = roster.is_err_and(|error| error.kind == ErrorKind::NotFound);
            if (is_lacking || self.store.records(*build).has_file(EDITIONS))
                && let Some(edition) = BuildDir::fetch(&self.store, *build, newest.manifests[build]).await?
                && edition.check_deployable().is_ok()
            {
                edition.supply_nodes(connected).await?;
            }
        }
        Ok(())
    }
}
