//! The directory that a restore makes.
//!
//! ```text
//!   DIR/cluster.toml secrets/ ca/ tls/    as `cluster init` makes them
//!   DIR/a1 …                              each node's data
//!   DIR/builds/EVENT                      each event's build directory, with the plan that is in force
//!   DIR/records                           this machine's copy of the log
//! ```

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use admin::backup::RecoveryKey;
use admin::config::{BUCKET_KEYS_FILE, Backup, Cluster};
use admin::error::{Context, ErrorKind, OpError, Result};
use shell::nearby::BUILDS_FOLDER;
use world::disk::{Disk, PartialDir, RealDisk, sync_dir};

use super::events::RestoredEvent;
use crate::directory::write_file;
use crate::setup::{BUCKET_CA_FILE, RECOVERY_KEY_FILE};

pub(super) fn begin(dir: &Path) -> Result<PartialDir> {
    let in_the_way = || {
        let message = format!("{} is not empty: choose a directory that does not exist yet", dir.display());
        OpError::new(ErrorKind::Conflict, message)
    };
    if dir.is_dir() {
        fs::remove_dir(dir).map_err(|error| match error.kind() {
            io::ErrorKind::DirectoryNotEmpty => in_the_way(),
            _ => OpError::new(
                ErrorKind::Invalid,
                format!("{}: {error}; name a new directory in it", dir.display()),
            ),
        })?;
    }
    let dir = std::path::absolute(dir).context(ErrorKind::Invalid, dir.display())?;
    PartialDir::create(&dir).map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => in_the_way(),
        _ => OpError::new(ErrorKind::Other, format!("making {}: {error}", dir.display())),
    })
}

/// Writes `cluster.toml` with the store at `source`, and the keys that open it. Returns the file as it is read.
pub(super) fn describe(
    home: &Path,
    mut cluster: Cluster,
    source: &Backup,
    recovery_key: &RecoveryKey,
    bucket_keys: Option<&str>,
) -> Result<Cluster> {
    let is_dev = cluster.is_dev();
    let mut backup = Backup {
        id: source.id.clone(),
        endpoint: source.endpoint.clone(),
        vendor: source.vendor,
        addressing: source.addressing,
        region: source.region.clone(),
        recovery_public_key: Some(recovery_key.public().to_text()),
        ..Backup::at(&source.url)
    };
    write_file(&home.join(&backup.key_file), recovery_key.store_key().to_text().as_bytes(), !is_dev)?;
    if let Some(text) = bucket_keys {
        write_file(&home.join(BUCKET_KEYS_FILE), text.as_bytes(), !is_dev)?;
    }
    if let Some(file) = &source.ca_file {
        let pem = RealDisk.read(file).context(ErrorKind::Invalid, file.display())?;
        write_file(&home.join(BUCKET_CA_FILE), &pem, false)?;
        backup.ca_file = Some(PathBuf::from(BUCKET_CA_FILE));
    }
    // A real one goes back to its safe.
    if is_dev {
        write_file(&home.join(RECOVERY_KEY_FILE), recovery_key.to_text().as_bytes(), false)?;
    }
    cluster.backup = Some(backup);
    let text = toml::to_string(&cluster).context(ErrorKind::Other, "writing cluster.toml")?;
    let file = home.join("cluster.toml");
    write_file(&file, text.as_bytes(), false)?;
    Cluster::load(&file)
}

/// Moves each event's directory to `builds` below `home`, which is to be renamed to `dir`.
pub(super) fn place_builds(home: &Path, dir: &Path, events: &mut [RestoredEvent]) -> Result<()> {
    let folder = home.join(BUILDS_FOLDER);
    let doing = format!("making {}", folder.display());
    RealDisk.create_dir_all(&folder).context(ErrorKind::Other, &doing)?;
    let ids: Vec<String> = events.iter().map(|event| event.event.clone()).collect();
    for event in events {
        let Some(fetched) = event.dir.take() else { continue };
        let is_plain = admin::backup::is_contained(&event.event) && !event.event.contains('/');
        let name = match is_plain {
            true if ids.iter().filter(|id| **id == event.event).count() > 1 => {
                format!("{}-{}", event.event, event.build)
            }
            true => event.event.clone(),
            false => event.build.to_string(),
        };
        fs::rename(fetched, folder.join(&name)).context(ErrorKind::Other, &doing)?;
        event.dir = Some(dir.join(BUILDS_FOLDER).join(name));
        if let Some((account, dir)) = event.account.as_mut().zip(event.dir.as_ref()) {
            account.dir.clone_from(dir);
        }
    }
    sync_dir(&folder).context(ErrorKind::Other, &doing)
}
