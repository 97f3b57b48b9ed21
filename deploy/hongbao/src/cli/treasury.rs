//! `hongbao treasury serve`: runs the treasury until it is told to stop.
//!
//! Not here: its work (crate `treasury`).

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ::treasury::directory::is_operators;
use ::treasury::service::{Service, ServiceParts};
use admin::config::TREASURY;
use admin::connection::Connected;
use admin::error::{Context, ErrorKind, Result};
use clap::Subcommand;
use installer::container::Unpacked;
use shell::cluster_dir::ClusterDir;
use shell::identity::{self, OF_TREASURY};
use shell::options::Target;
use tokio::signal::unix::{SignalKind, signal};
use world::clock::SystemClock;
use world::disk::RealDisk;
use world::net::{TcpNet, TlsNet};
use world::wrap::Wraps;

#[derive(Debug, Subcommand)]
pub(super) enum TreasuryCommand {
    /// Follow every event that was launched with --follow, and save backups, until it is stopped
    ///
    /// Run it on a machine that finance controls. It opens no port, and keeps nothing that the backup store lacks.
    /// Several divide the winners, and take over from each other within seconds.
    Serve {
        #[command(flatten)]
        target: Target,
        /// Run from the treasury's bundle instead, as in a container
        #[arg(long, value_name = "FILE", conflicts_with_all = ["dir", "cluster"])]
        bundle: Option<PathBuf>,
        /// Folder for the working files of a treasury that runs from a bundle
        #[arg(long, value_name = "DIR", default_value = "/var/lib/hongbao", requires = "bundle")]
        volume: PathBuf,
    },
}

/// Runs `treasury serve`. Exits with 2 without a backup store, 5 without its keys, and 7 once a restored cluster has
/// taken the store over.
pub(super) async fn run(TreasuryCommand::Serve { target, bundle, volume }: TreasuryCommand) -> Result<()> {
    let identity = identity::of_service(OF_TREASURY);
    let Some(bundle) = bundle else { return serve(&target, &identity).await };
    let unpacked = Unpacked::of(&bundle, &volume, &identity)?;
    let target = Target { dir: None, cluster: Some(unpacked.cluster_file()) };
    tokio::select! {
        ended = serve(&target, &identity) => ended,
        never = unpacked.follow() => match never {},
    }
}

async fn serve(target: &Target, identity: &Path) -> Result<()> {
    let sample = target.cluster()?.backup.map(|backup| backup.key_file);
    identity::adopt(identity, sample.as_deref(), Wraps::OwnKeys);
    // An operator can also run it in the cluster's directory.
    if !identity.exists() {
        identity::adopt_persons(target);
    }
    let service = Service::new(parts(target)?)?;
    let mut terminate = signal(SignalKind::terminate()).context(ErrorKind::Other, "listening for SIGTERM")?;
    let mut interrupt = signal(SignalKind::interrupt()).context(ErrorKind::Other, "listening for SIGINT")?;
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
        taken_over = Box::pin(service.run()) => return Err(taken_over),
    }
    service.leave().await;
    Ok(())
}

fn parts(target: &Target) -> Result<ServiceParts> {
    let file = target.file()?;
    let mut cluster = target.cluster()?;
    // Commands on this machine have a copy of the log too, and collect the same journals into it.
    cluster.backup.iter_mut().for_each(|backup| backup.cache_dir.push(TREASURY));
    let tls = if cluster.backup.is_some() { cluster.tls(TREASURY, false)? } else { None };
    let certificate_expires = tls.as_ref().map(|tls| tls.expires());
    // The certificate says who it is.
    if tls.is_some() {
        cluster.admin_token_file = None;
    }
    let directory = file.parent().and_then(|dir| ClusterDir::load(dir).ok()).filter(is_operators);
    let connected = Connected::to(cluster, TlsNet::over(Arc::new(TcpNet), tls), &RealDisk)?;
    Ok(ServiceParts { connected, clock: Arc::new(SystemClock::new()), directory, certificate_expires })
}
