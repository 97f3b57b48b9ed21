//! Reads whole folders, so that tests can compare them and search them.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use tests::run;

/// Returns the content of every file below a folder. Files that are deleted meanwhile are left out.
pub fn files_in(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        let path = entry.path();
        if path.is_dir() {
            files.extend(files_in(&path));
        } else if let Ok(content) = fs::read(&path) {
            files.insert(path, content);
        }
    }
    files
}

/// Fails the test unless a folder has exactly the files that it had `before`.
pub fn check_unchanged(folder: &Path, before: &BTreeMap<PathBuf, Vec<u8>>) {
    assert!(!before.is_empty(), "{} had no files", folder.display());
    let after = files_in(folder);
    let mut changed: Vec<&PathBuf> = before.keys().chain(after.keys()).collect();
    changed.retain(|file| before.get(*file) != after.get(*file));
    assert!(changed.is_empty(), "these files have changed: {changed:?}");
}

pub fn has_text(content: &[u8], text: &str) -> bool {
    content.windows(text.len()).any(|window| window == text.as_bytes())
}

/// Copies a file or a folder to a path that does not exist yet.
pub fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to.parent().expect("a folder")).expect("created");
    run(Command::new("cp").arg("-a").arg(from).arg(to)).expect(0);
}
