//! Finds the other directories of a build, and copies what they remember into one.
//!
//! Invariant: files are only added, and only from directories of the same build and finance key.

use std::io;
use std::path::{self, Path, PathBuf};

use payment::reconcile::recover::RecoverError;
use ticket::journal::{publish_chunk, stored_chunks};

use crate::config::Cluster;
use crate::error::{Context, ErrorKind, OpError, Result};
use crate::event::distribute::BuildDir;

/// The name of every dev cluster, and so of a rehearsal.
const DEV_CLUSTER: &str = "dev";

/// Refuses a rehearsal the directory of a real event. A real restore would replay what the rehearsal logs there.
pub fn check_rehearsal(cluster: &Cluster, build: &BuildDir) -> Result<()> {
    let home = cluster.nodes.first().and_then(|node| node.data_dir.parent());
    let Some(home) = home.filter(|_| cluster.name == DEV_CLUSTER) else { return Ok(()) };
    if build.records.is_in_store() {
        return Ok(());
    }
    let begun_in = others(build, &[])?.iter().chain([build]).find_map(BuildDir::begun_in);
    check_copy(begun_in.as_deref(), &build.path, home)
}

/// Refuses another cluster's directory, unless it lies in `home`, the dev cluster's folder.
fn check_copy(begun_in: Option<&str>, dir: &Path, home: &Path) -> Result<()> {
    let Some(real) = begun_in.filter(|name| *name != DEV_CLUSTER) else { return Ok(()) };
    let resolved = |given: &Path| {
        let given = Path::new(".").join(given);
        given.canonicalize().or_else(|_| path::absolute(&given)).unwrap_or(given)
    };
    if resolved(dir).starts_with(resolved(home)) {
        return Ok(());
    }
    let message = format!(
        "{} belongs to cluster {real}, whose next restore would replay what this dev cluster logs there: copy it \
         into {}, and pass the copy as --build",
        dir.display(),
        resolved(home).display()
    );
    Err(OpError::new(ErrorKind::Refused, message))
}

/// Returns the build's directories: this one, those beside it, and the `named` ones.
pub(super) fn others(build: &BuildDir, named: &[PathBuf]) -> Result<Vec<BuildDir>> {
    let load = |dir: &PathBuf| build.load_relative(dir);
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
                other.title(),
                build.manifest.build
            );
            return Err(OpError::new(ErrorKind::Invalid, message));
        }
        found.push(other);
    }
    Ok(found)
}

/// Copies the payout logs and the journals of `others` into a directory.
pub(super) async fn gather(build: &BuildDir, others: &[BuildDir]) -> Result<()> {
    for other in others.iter().filter(|other| !other.records.is_in_store()) {
        build.payout_log().merge(&other.payout_log()).await.map_err(RecoverError::from)?;
        crate::money::cash::merge(build, other).await?;
        let doing = format!("copying the journals of {} to {}", other.path.display(), build.path.display());
        copy_journals(other, build).context(ErrorKind::Other, doing)?;
    }
    Ok(())
}

fn copy_journals(from: &BuildDir, to: &BuildDir) -> io::Result<()> {
    let stored = stored_chunks(&*to.disk, &to.path)?;
    for name in stored_chunks(&*from.disk, &from.path)?.difference(&stored) {
        let bytes = from.disk.read(&name.path_in(&from.path))?;
        publish_chunk(&*to.disk, &to.path, *name, &bytes)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rehearsal_gets_only_its_own_copy_of_a_real_directory() {
        let check = |begun_in, dir: &str| check_copy(begun_in, Path::new(dir), Path::new("rehearsal"));
        assert_eq!(check(Some("gala"), "build").expect_err("the real one").kind, ErrorKind::Refused);
        check(Some("gala"), "rehearsal/build").expect("a copy");
        check(Some(DEV_CLUSTER), "build").expect("a trial");
    }
}
