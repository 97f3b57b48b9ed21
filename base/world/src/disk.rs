//! Files that are published atomically and read at offsets.
//!
//! Every file that we write is created through a [`Draft`]:
//! ```text
//!   NAME.partial  <- write everything -> fsync -> rename to NAME -> fsync the directory
//! ```
//! Invariant: a reader sees the old content or the new, never a part. When `publish` returns, the bytes
//! survive a power cut. Only the owner can access files and directories created here, whatever the umask.
//!
//! Not here: RocksDB's files, which it writes itself.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

/// Suffix of a file that is being written. After a crash it may be deleted.
pub const PARTIAL_SUFFIX: &str = ".partial";
/// Permission bits of the group and of others.
const OF_OTHERS: u32 = 0o077;

/// A loaded file, which is read at offsets.
pub trait Opened: Send + Sync {
    /// Fills `buffer` from `offset`; `UnexpectedEof` if the file ends before it is full.
    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;

    fn len(&self) -> io::Result<u64>;

    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
}

/// A file that is being written next to its final path. Dropping it unpublished deletes it.
pub trait Draft: Send {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()>;

    /// Moves the file to its final path, atomically and durably. After an error the old content is still
    /// there.
    fn publish(self: Box<Self>) -> io::Result<()>;
}

/// The only access to the file system.
pub trait Disk: Send + Sync + 'static {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>>;

    /// Begins a file that will be published at `path`, replacing any file there. A path may have only one
    /// draft at a time.
    fn draft(&self, path: &Path) -> io::Result<Box<dyn Draft>>;

    /// Writes a whole file atomically and durably.
    fn publish(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let mut draft = self.draft(path)?;
        draft.append(bytes)?;
        draft.publish()
    }

    /// Loads an existing file for reading.
    fn load(&self, path: &Path) -> io::Result<Box<dyn Opened>>;

    fn create_dir_all(&self, path: &Path) -> io::Result<()>;

    /// Returns the names in a directory, sorted.
    fn list(&self, path: &Path) -> io::Result<Vec<String>>;

    fn exists(&self, path: &Path) -> bool;

    /// Deletes a file, durably.
    fn remove(&self, path: &Path) -> io::Result<()>;

    /// Deletes a directory with all that is in it. After a crash or an error, a part may be left.
    fn remove_dir_all(&self, path: &Path) -> io::Result<()>;
}

#[derive(Clone, Copy, Debug, Default)]
pub struct RealDisk;

impl Opened for File {
    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        FileExt::read_exact_at(self, buffer, offset)
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }
}

impl Disk for RealDisk {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        fs::read(path)
    }

    fn draft(&self, path: &Path) -> io::Result<Box<dyn Draft>> {
        Ok(Box::new(FileDraft::create(path)?))
    }

    fn load(&self, path: &Path) -> io::Result<Box<dyn Opened>> {
        Ok(Box::new(File::open(path)?))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(!OF_OTHERS & 0o777).create(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(path)? {
            names.push(entry?.file_name().to_string_lossy().into_owned());
        }
        names.sort();
        Ok(names)
    }

    fn exists(&self, path: &Path) -> bool {
        path.exists()
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)?;
        sync_dir(parent_of(path))
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        fs::remove_dir_all(path)?;
        sync_dir(parent_of(path))
    }
}

struct FileDraft {
    file: File,
    partial: PathBuf,
    path: PathBuf,
}

impl FileDraft {
    fn create(path: &Path) -> io::Result<FileDraft> {
        let partial = partial_of(path);
        // A partial file from a killed process may be open in another user's process, which could read what
        // we write.
        match fs::remove_file(&partial) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let file = OpenOptions::new().write(true).create_new(true).mode(!OF_OTHERS & 0o666).open(&partial)?;
        Ok(FileDraft { file, partial, path: path.to_owned() })
    }
}

impl Draft for FileDraft {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all(bytes)
    }

    fn publish(mut self: Box<Self>) -> io::Result<()> {
        self.file.sync_all()?;
        fs::rename(&self.partial, &self.path)?;
        // The partial path may belong to the next draft from here on.
        self.partial.clear();
        sync_dir(parent_of(&self.path))
    }
}

impl Drop for FileDraft {
    fn drop(&mut self) {
        // Best effort: the suffix says that the file is not to be trusted.
        let _ = fs::remove_file(&self.partial);
    }
}

/// Publishes a file whose bytes `write` streams; for files too large to hold in memory.
pub fn publish_with(path: &Path, write: impl FnOnce(&mut File) -> io::Result<()>) -> io::Result<()> {
    let mut draft = Box::new(FileDraft::create(path)?);
    write(&mut draft.file)?;
    draft.publish()
}

/// Removes all permissions except the owner's from a file or a directory tree. Returns how many entries
/// changed.
pub fn make_private(path: &Path) -> io::Result<u64> {
    let metadata = fs::metadata(path)?;
    let mode = metadata.permissions().mode();
    let mut narrowed = 0;
    if mode & OF_OTHERS != 0 {
        fs::set_permissions(path, fs::Permissions::from_mode(mode & !OF_OTHERS))?;
        narrowed += 1;
    }
    if metadata.is_dir() {
        let entries = match fs::read_dir(path) {
            // The directory is private already. Only root can read `lost+found` at the top of a file system.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied && mode & OF_OTHERS == 0 => {
                return Ok(narrowed);
            }
            entries => entries?,
        };
        for entry in entries {
            let entry = entry?;
            // A symbolic link may point to something that is shared on purpose.
            if !entry.file_type()?.is_symlink() {
                narrowed += make_private(&entry.path())?;
            }
        }
    }
    Ok(narrowed)
}

/// A directory that is being filled next to its final path. Dropping it unpublished deletes it.
#[derive(Debug)]
pub struct PartialDir {
    partial: PathBuf,
    target: PathBuf,
}

impl PartialDir {
    /// Begins a directory that will be published at `path`. Fails with `AlreadyExists` if that path exists. A
    /// partial directory from an earlier run is removed first.
    pub fn create(path: &Path) -> io::Result<PartialDir> {
        if path.symlink_metadata().is_ok() {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        let partial = partial_of(path);
        if partial.symlink_metadata().is_ok() {
            fs::remove_dir_all(&partial)?;
        }
        RealDisk.create_dir_all(parent_of(path))?;
        RealDisk.create_dir_all(&partial)?;
        Ok(PartialDir { partial, target: path.to_owned() })
    }

    /// Returns the path to write files into before publishing. The caller must sync each subdirectory that it
    /// creates.
    pub fn path(&self) -> &Path {
        &self.partial
    }

    /// Moves the directory to its final path, durably. After an error nothing is at that path.
    pub fn publish(self) -> io::Result<()> {
        sync_dir(&self.partial)?;
        fs::rename(&self.partial, &self.target)?;
        sync_dir(parent_of(&self.target))
    }
}

impl Drop for PartialDir {
    fn drop(&mut self) {
        // As for files.
        let _ = fs::remove_dir_all(&self.partial);
    }
}

/// Makes the names in a directory durable.
pub fn sync_dir(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

fn partial_of(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(PARTIAL_SUFFIX);
    PathBuf::from(name)
}

fn parent_of(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    #[test]
    fn a_file_is_published_whole_or_keeps_its_old_content_and_leaves_no_partial() {
        let dir = tempfile::tempdir().expect("tempdir");
        let path = dir.path().join("file");
        let check = |content: &[u8]| {
            assert_eq!(RealDisk.read(&path).expect("read"), content);
            assert_eq!(RealDisk.list(dir.path()).expect("list"), vec!["file"]);
        };
        RealDisk.publish(&path, b"one").expect("publish");
        RealDisk.publish(&path, b"two").expect("publish again");
        check(b"two");
        let failed = publish_with(&path, |file| {
            file.write_all(b"new")?;
            Err(io::Error::other("the disk is full"))
        });
        assert!(failed.is_err());
        check(b"two");
        let mut draft = RealDisk.draft(&path).expect("begun");
        draft.append(b"half").expect("written");
        drop(draft);
        check(b"two");
    }

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).expect("metadata").permissions().mode() & 0o777
    }

    fn open_to_all(path: &Path) {
        fs::write(path, b"seen by all").expect("write");
        fs::set_permissions(path, fs::Permissions::from_mode(0o666)).expect("open");
    }

    #[test]
    fn what_is_made_is_its_owners_alone_even_over_an_old_file() {
        let dir = tempfile::tempdir().expect("tempdir");
        let below = dir.path().join("a/b");
        RealDisk.create_dir_all(&below).expect("made");
        let path = below.join("key");
        open_to_all(&path);
        // Who has opened the partial file of a killed run must not see what comes next.
        open_to_all(&partial_of(&path));
        let mut overheard = File::open(partial_of(&path)).expect("open to all");
        RealDisk.publish(&path, b"secret").expect("publish");
        assert_eq!((mode(&below), mode(&dir.path().join("a")), mode(&path)), (0o700, 0o700, 0o600));
        assert_eq!(RealDisk.read(&path).expect("read"), b"secret");
        let mut text = String::new();
        overheard.read_to_string(&mut text).expect("read");
        assert_eq!(text, "seen by all");
    }

    #[test]
    fn what_was_open_to_others_is_narrowed_once_and_links_are_left_alone() {
        let dir = tempfile::tempdir().expect("tempdir");
        let elsewhere = tempfile::tempdir().expect("tempdir");
        let file = dir.path().join("log/000012.sst");
        let shared = elsewhere.path().join("shared");
        fs::create_dir(dir.path().join("log")).expect("made");
        for dir in [dir.path(), &dir.path().join("log")] {
            fs::set_permissions(dir, fs::Permissions::from_mode(0o755)).expect("open");
        }
        open_to_all(&file);
        open_to_all(&shared);
        std::os::unix::fs::symlink(&shared, dir.path().join("link")).expect("linked");
        assert_eq!(make_private(dir.path()).expect("narrowed"), 3);
        assert_eq!(make_private(dir.path()).expect("narrowed"), 0);
        assert_eq!((mode(&dir.path().join("log")), mode(&file), mode(&shared)), (0o700, 0o600, 0o666));
    }

    #[test]
    fn a_directory_that_nobody_may_read_ends_no_narrowing() {
        let dir = tempfile::tempdir().expect("tempdir");
        // Root reads it all the same.
        let closed = dir.path().join("lost+found");
        fs::create_dir(&closed).expect("made");
        fs::set_permissions(&closed, fs::Permissions::from_mode(0o000)).expect("closed");
        let file = dir.path().join("log");
        open_to_all(&file);
        let narrowed = make_private(dir.path());
        fs::set_permissions(&closed, fs::Permissions::from_mode(0o700)).expect("so that it can be removed");
        assert!(narrowed.expect("the rest is narrowed") > 0);
        assert_eq!(mode(&file), 0o600);
    }

    #[test]
    fn a_directory_is_published_whole_or_not_at_all() {
        let dir = tempfile::tempdir().expect("tempdir");
        let path = dir.path().join("made");
        let abandoned = PartialDir::create(&path).expect("begin");
        fs::write(abandoned.path().join("file"), b"half").expect("write");
        drop(abandoned);
        assert_eq!(RealDisk.list(dir.path()).expect("list"), Vec::<String>::new());

        fs::create_dir(dir.path().join("made.partial")).expect("a crash left this");
        let filled = PartialDir::create(&path).expect("begin again");
        fs::write(filled.path().join("file"), b"whole").expect("write");
        filled.publish().expect("publish");
        assert_eq!(RealDisk.list(dir.path()).expect("list"), vec!["made"]);
        let error = PartialDir::create(&path).expect_err("it stands");
        assert_eq!(error.kind(), io::ErrorKind::AlreadyExists);
        assert_eq!(RealDisk.read(&path.join("file")).expect("read"), b"whole");
    }
}
