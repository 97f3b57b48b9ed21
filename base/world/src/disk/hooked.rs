//! A disk for tests that make reads wait or writes fail.

use std::io;
use std::path::Path;

use super::{Disk, Draft, Opened, RealDisk};

/// The kind of call that a hook precedes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// A whole file is read.
    Read,
    /// A file is begun.
    Write,
}

/// The real disk with only the required methods, as the simulator's disk has. An error of the hook fails the call.
pub struct HookedDisk<F>(pub F);

impl<F: Fn(Access) -> io::Result<()> + Send + Sync + 'static> Disk for HookedDisk<F> {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        self.0(Access::Read)?;
        RealDisk.read(path)
    }

    fn draft(&self, path: &Path) -> io::Result<Box<dyn Draft>> {
        self.0(Access::Write)?;
        RealDisk.draft(path)
    }

    fn load(&self, path: &Path) -> io::Result<Box<dyn Opened>> {
        RealDisk.load(path)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        RealDisk.create_dir_all(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        RealDisk.list(path)
    }

    fn exists(&self, path: &Path) -> bool {
        RealDisk.exists(path)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        RealDisk.remove(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        RealDisk.remove_dir_all(path)
    }
}
