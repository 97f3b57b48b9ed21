//! The build, and the cluster or archive, from which an export reads.

use std::path::PathBuf;
use std::sync::Arc;

use admin::clients;
use admin::error::{ErrorKind, OpError, Result};
use admin::event::distribute::BuildDir;
use clap::Args;
use kvsvr::api::Kv;
use payment::payout::mandate::{self, Mandate, MandateError};
use payment::payout::store::StoreError;
use payment::winners::{Winners, WinnersError};
use queue::api::Queue;
use shell::options::Place;
use ticket::manifest::Manifest;
use world::UnixMs;

#[derive(Debug, Args)]
pub struct Origin {
    #[command(flatten)]
    place: Place,
    /// Read this file from `event archive`, instead of a cluster
    #[arg(long, value_name = "FILE")]
    archive: Option<PathBuf>,
}

pub(super) struct Source {
    build: BuildDir,
    pub kv: Arc<dyn Kv>,
    queue: Arc<dyn Queue>,
    /// True if users can still open packets of this build, or will be able to.
    pub is_running: bool,
    /// True if `cluster.toml` names a back end for payouts.
    pub has_backend: bool,
    /// The cluster's time at the start of the export, or of the archive.
    pub now: UnixMs,
}

impl Source {
    pub async fn open(Origin { place, archive }: &Origin) -> Result<Source> {
        let Some(file) = archive else { return Source::connect(place).await };
        let (archive, build) = place.open_archive(file)?;
        let has_backend = archive.summary().has_backend;
        let now = archive.summary().archived_ms;
        Ok(Source {
            build,
            kv: Arc::clone(&archive) as _,
            queue: archive,
            is_running: false,
            has_backend,
            now,
        })
    }

    async fn connect(place: &Place) -> Result<Source> {
        let (connected, build) = place.open()?;
        let near = connected.near().await;
        let kv = clients::kv(&connected.cluster, &connected.net, near);
        admin::money::deletion::check_kept(&kv, build.manifest.build).await?;
        let (event, now) = admin::event::of_build(&connected, build.manifest.build).await?;
        if let Some(event) = &event {
            build.check_event(event)?;
        }
        Ok(Source {
            kv: Arc::new(kv),
            queue: Arc::new(clients::queue(&connected.cluster, &connected.net, near)?),
            is_running: event.is_some_and(|event| event.accepts_opens(now)),
            has_backend: connected.cluster.payout.is_some(),
            build,
            now,
        })
    }

    pub fn manifest(&self) -> &Manifest {
        &self.build.manifest
    }

    pub async fn winners(&self) -> Result<Winners<'_>> {
        Winners::begin(&*self.kv, &*self.queue, self.manifest()).await.map_err(failure)
    }

    pub async fn mandate(&self) -> Result<Option<Mandate>> {
        mandate::read(&*self.kv, self.manifest().build).await.map_err(|error| match error {
            MandateError::Kv(error) => error.into(),
            MandateError::Unreadable(error) => damaged(error),
        })
    }
}

pub(super) fn damaged(what: impl std::fmt::Display) -> OpError {
    OpError::new(ErrorKind::Unverified, format!("{what}: run `hongbao reconcile run`"))
}

pub(super) fn failure(error: WinnersError) -> OpError {
    match error {
        WinnersError::NeverBegan(_) => OpError::new(ErrorKind::NotFound, error.to_string()),
        WinnersError::Unreadable(_) | WinnersError::Mismatch { .. } => damaged(error),
        WinnersError::Kv(error) => error.into(),
        WinnersError::Queue(error) => error.into(),
    }
}

pub(super) fn purse_failure(error: StoreError) -> OpError {
    match error {
        StoreError::Kv(error) => error.into(),
        StoreError::Unreadable(_) => damaged(error),
    }
}
