//! Finds the other directories of a build, and copies what they remember into one.
//!
//! Invariant: files are only added, and only from directories of the same build and finance key.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use payment::reconcile::recover::RecoverError;
use ticket::journal::{held_chunks, publish_chunk};

use crate::error::{Context, ErrorKind, OpError, Result};
use crate::event::distribute::BuildDir;

/// Returns the build's directories: this one, those beside it, and the `named` ones.
pub(super) fn others(build: &BuildDir, named: &[PathBuf]) -> Result<Vec<BuildDir>> {
    let load = |dir: &PathBuf| BuildDir::load(Arc::clone(&build.disk), dir);
    let is_own =
        |other: &BuildDir| other.manifest.build == build.manifest.build && other.signer == build.signer;
    let mut found: Vec<BuildDir> =
        build.neighbours().filter_map(|dir| load(&dir).ok()).filter(is_own).collect();
    for dir in named {
        let other = load(dir)?;
        if !is_own(&other) {
            let message = format!(
                "--with {} holds build {} of event {}, not build {}: catch up each build with a command of its own",
                dir.display(),
                other.manifest.build,
                other.manifest.event,
                build.manifest.build
            );
            return Err(OpError::new(ErrorKind::Invalid, message));
        }
        found.push(other);
    }
    Ok(found)
}

/// Copies the payout logs and the journals of `others` into a directory.
pub(super) fn gather(build: &BuildDir, others: &[BuildDir]) -> Result<()> {
    for other in others {
        build.payout_log().merge(&other.payout_log()).map_err(RecoverError::from)?;
        let doing = format!("copying the journals of {} to {}", other.path.display(), build.path.display());
        copy_journals(other, build).context(ErrorKind::Other, doing)?;
    }
    Ok(())
}

fn copy_journals(from: &BuildDir, to: &BuildDir) -> io::Result<()> {
    let held = held_chunks(&*to.disk, &to.path)?;
    for name in held_chunks(&*from.disk, &from.path)?.difference(&held) {
        let bytes = from.disk.read(&name.path_in(&from.path))?;
        publish_chunk(&*to.disk, &to.path, *name, &bytes)?;
    }
    Ok(())
}
