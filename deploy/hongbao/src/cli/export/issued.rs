//! Reads and writes the files in which a build directory remembers what finance has been given.

use admin::error::{Context, ErrorKind, Result};
use admin::event::distribute::BuildDir;
use serde::Serialize;
use serde::de::DeserializeOwned;
use ticket::control::{decode, encode};

/// Reads the file of this name in each directory of the build that has it.
pub(super) fn read_all<T: DeserializeOwned>(build: &BuildDir, name: &str) -> Result<Vec<T>> {
    let mut found = Vec::new();
    for dir in [build].into_iter().chain(&build.editions().unwrap_or_default()) {
        let path = dir.path.join(name);
        if dir.disk.exists(&path) {
            let doing = format!("reading {} (copy it back from a backup)", path.display());
            let bytes = dir.disk.read(&path).context(ErrorKind::Other, &doing)?;
            found.push(decode(name, &bytes).context(ErrorKind::Unverified, &doing)?);
        }
    }
    Ok(found)
}

/// Writes the file, or warns with the `consequence`. An auditor's copy of the directory may be read-only.
pub(super) fn write(build: &BuildDir, name: &str, record: &impl Serialize, consequence: &str) {
    let path = build.path.join(name);
    let bytes = encode(record);
    if build.disk.read(&path).is_ok_and(|kept| kept == bytes) {
        return;
    }
    let folder = build.disk.create_dir_all(path.parent().expect("it lies in a folder"));
    if let Err(error) = folder.and_then(|()| build.disk.publish(&path, &bytes)) {
        eprintln!("hongbao: warning: cannot write {}, so {consequence}: {error}", path.display());
    }
}
