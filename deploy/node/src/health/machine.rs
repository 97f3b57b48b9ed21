//! Measures a node's machine for `hongbao doctor`.
//!
//! Not here: the thresholds, which the command applies. Simulated machines are never measured.

use std::io;
use std::path::Path;
use std::time::Duration;

use admin::api::MachineReport;
use admin::error::{Context, ErrorKind, Result};
use parking_lot::Mutex;
use rustix::process::{Resource, getrlimit};
use world::Clock;
use world::disk::{Disk, RealDisk};
use world::wrap::is_plain;

use crate::context::AdminContext;

const SYNCS: usize = 5;

/// Held by whoever writes the file that is timed.
static PROBE: Mutex<()> = Mutex::new(());

/// Measures the machine, blocking on its disk. `Other` if a test file cannot be written.
pub(crate) fn report(admin: &AdminContext) -> Result<MachineReport> {
    let node = admin.cluster.node(admin.node)?;
    let dir = &node.data_dir;
    let secrets = admin.cluster.secrets_of(node);
    let plain = secrets.iter().filter(|file| RealDisk.read(file).is_ok_and(|file| is_plain(&file)));
    let doing = || format!("testing the disk of {}", dir.display());
    let disk = rustix::fs::statvfs(dir).context(ErrorKind::Other, doing())?;
    let _alone =
        PROBE.try_lock().context(ErrorKind::Unavailable, "another command is testing its disk: try again")?;
    let sync = time_syncs(&dir.join("probe"), &*admin.clock).context(ErrorKind::Other, doing())?;
    Ok(MachineReport {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        cluster: admin.cluster.digest(),
        descriptors: getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX),
        disk_bytes: disk.f_blocks.saturating_mul(disk.f_frsize),
        disk_free_bytes: disk.f_bavail.saturating_mul(disk.f_frsize),
        sync_us: u64::try_from(sync.as_micros()).unwrap_or(u64::MAX),
        plain_keys: admin.store.plain_keys() + plain.count(),
    })
}

fn time_syncs(file: &Path, clock: &dyn Clock) -> io::Result<Duration> {
    let mut taken = [Duration::ZERO; SYNCS];
    for time in &mut taken {
        let began = clock.uptime();
        RealDisk.publish(file, &[0; 4_096])?;
        *time = clock.uptime() - began;
    }
    RealDisk.remove(file)?;
    taken.sort_unstable();
    Ok(taken[SYNCS / 2])
}
