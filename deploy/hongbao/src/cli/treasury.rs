//! `hongbao treasury serve`: runs the treasury until it is told to stop.
//!
//! Not here: its work (crate `treasury`).

use std::sync::Arc;

use ::treasury::directory::is_operators;
use ::treasury::service::{Service, ServiceParts};
use admin::config::TREASURY;
use admin::connection::Connected;
use admin::error::{Context, ErrorKind, Result};
use clap::Subcommand;
use shell::cluster_dir::ClusterDir;
use shell::options::Target;
use tokio::signal::unix::{SignalKind, signal};
use world::clock::SystemClock;
use world::disk::RealDisk;
use world::net::{TcpNet, TlsNet};

#[derive(Debug, Subcommand)]
pub(super) enum TreasuryCommand {
    /// Follow every event that was launched with --follow, and save backups, until it is stopped
    ///
    /// Run it on a machine that finance controls. It opens no port, and keeps nothing that the backup store lacks. A
    /// second one stands by, and takes over within seconds.
    Serve(Target),
}

/// Runs `treasury serve`. Exits with 2 without a backup store, 5 without its keys, and 7 once a restored cluster has
/// taken the store over.
pub(super) async fn run(TreasuryCommand::Serve(target): TreasuryCommand) -> Result<()> {
    let service = Service::new(parts(&target)?)?;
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
