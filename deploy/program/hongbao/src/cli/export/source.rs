//! Opens the build, and the cluster or archive, from which an export reads.

use std::path::PathBuf;
use std::sync::Arc;

use admin::clients;
use admin::connection::Connected;
use admin::error::Result;
use admin::text::timezone;
use clap::Args;
use finance::source::Source;
use payment::cash::Way;
use shell::options::logged_balances;
use shell::place::Place;
use treasurer::build::BuildDir;
use treasurer::{balances, cash};

use super::language_of;

#[derive(Debug, Args)]
pub struct Origin {
    #[command(flatten)]
    place: Place,
    /// Read this file from `event archive`, instead of a cluster
    #[arg(long, value_name = "FILE")]
    archive: Option<PathBuf>,
    /// Show what would happen, and change nothing
    #[arg(long)]
    pub dry_run: bool,
}

impl Origin {
    pub async fn open(&self) -> Result<Source> {
        self.open_with_build().await.map(|(source, _)| source)
    }

    pub async fn open_with_build(&self) -> Result<(Source, BuildDir)> {
        let Some(file) = &self.archive else {
            let (connected, build) = self.place.open()?;
            return Ok((Origin::of_cluster(&connected, build.clone()).await?, build));
        };
        let (archive, build) = self.place.open_archive(file)?;
        let has_backend = archive.summary().has_backend;
        let now = archive.summary().archived_ms;
        let later = logged_balances(&self.place.target, &build).await?;
        let cash = cash::read(&*archive, &build).await?;
        let source = Source {
            accounts: balances::read_with(later, &*archive, &build, &cash, now).await?,
            cash,
            name: build.name(),
            language: language_of(&build),
            csv_language: shell::language::chosen(),
            timezone: timezone(&build.manifest.timezone),
            manifest: build.manifest.clone(),
            kv: Arc::clone(&archive) as _,
            queue: archive,
            is_running: false,
            has_backend,
            now,
        };
        Ok((source, build))
    }

    /// Opens a build's books in a cluster.
    pub async fn of_cluster(connected: &Connected, build: BuildDir) -> Result<Source> {
        let near = connected.near().await;
        let kv = clients::kv(&connected.cluster, &connected.net, near);
        admin::money::deletion::check_kept(&kv, build.manifest.build).await?;
        let (event, now) = admin::event::of_build(connected, build.manifest.build).await?;
        if let Some(event) = &event {
            build.check_event(event)?;
        }
        build.refresh(connected).await;
        let cash = cash::read(&kv, &build).await?;
        let has_backend = cash.way().map_or(connected.cluster.payout.is_some(), |way| way != Way::ByHand);
        Ok(Source {
            accounts: balances::read(&kv, &build, &cash, now).await?,
            cash,
            name: build.name(),
            language: language_of(&build),
            csv_language: shell::language::chosen(),
            kv: Arc::new(kv),
            queue: Arc::new(clients::queue(&connected.cluster, &connected.net, near)?),
            is_running: event.is_some_and(|event| event.accepts_opens(now)),
            has_backend,
            timezone: timezone(&build.manifest.timezone),
            manifest: build.manifest,
            now,
        })
    }
}
