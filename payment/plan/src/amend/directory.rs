//! Completes the directory of an amended edition, so that it needs no other directory.
//!
//! ```text
//!   manifest.json, roster.json, budget.csv, script.toml    the new ones
//!   earlier/N/                                             manifest and inputs of each earlier edition, from 0
//!   files/, instant*.bin, keys/, journals/, payout*        what is kept, as hard links if the disk allows
//! ```
//! Invariant: a linked file is never written again. Every file of a build is replaced only by renaming.

use std::fs;
use std::io;
use std::path::Path;

use ticket::edition::file_name;
use ticket::manifest::Manifest;
use world::disk::{Disk, RealDisk, sync_dir};

use super::base::Base;
use crate::build::publish_documents;
use crate::error::BuildError;
use crate::inputs::Plan;
use crate::verify::{EARLIER_FILES, earlier_dir};

/// Files and folders that an edition inherits, if they exist.
const INHERITED: [&str; 7] = ["begun", "earlier", "journals", "keys", "language", "payout.json", "payouts"];

pub(super) fn finish(base: &Base, plan: &Plan, manifest: &Manifest, dir: &Path) -> Result<(), BuildError> {
    let failed = |source| BuildError::write(dir, source);
    let own_list = dir.join(manifest.edition().file_name("instant.bin"));
    fs::rename(dir.join("instant.bin"), own_list).map_err(failed)?;

    let keep = |name: &Path, to: &Path| {
        let from = base.dir.join(name);
        link(&from, &to.join(name)).map_err(|error| {
            BuildError::System(format!("cannot copy {} to the new directory: {error}", from.display()))
        })
    };
    let earlier = base.manifest.amendments.iter().map(|amendment| Some(amendment.id));
    for amendment in earlier.chain([None]) {
        keep(Path::new(&file_name("instant.bin", amendment)), dir)?;
    }
    for name in INHERITED.into_iter().filter(|name| RealDisk.exists(&base.dir.join(name))) {
        keep(Path::new(name), dir)?;
    }
    for file in manifest.files.iter().filter(|file| base.manifest.file(file.entry.no).is_some()) {
        keep(&file.entry.path_in(Path::new("")), dir)?;
    }
    sync_dir(&dir.join("files")).map_err(failed)?;

    let history = earlier_dir(dir, base.manifest.amendments.len());
    RealDisk.create_dir_all(&history).map_err(failed)?;
    for name in EARLIER_FILES {
        // A copy, because people edit budget and script in place.
        let bytes = RealDisk.read(&base.dir.join(name)).map_err(failed)?;
        RealDisk.publish(&history.join(name), &bytes).map_err(failed)?;
    }
    publish_documents(dir, plan, manifest, &base.sign_key)
}

/// Links a file, or all files of a folder. Across file systems it copies them.
fn link(from: &Path, to: &Path) -> io::Result<()> {
    if from.is_dir() {
        RealDisk.create_dir_all(to)?;
        for name in RealDisk.list(from)? {
            match link(&from.join(&name), &to.join(&name)) {
                // A running reconcile has just renamed its draft.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                linked => linked?,
            }
        }
        return sync_dir(to);
    }
    if fs::hard_link(from, to).is_err() {
        fs::copy(from, to)?;
        fs::File::open(to)?.sync_all()?;
    }
    Ok(())
}
