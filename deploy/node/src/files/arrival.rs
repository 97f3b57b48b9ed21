//! Pushed files on their way to the disk: written as they come, so that their size costs no memory.
//!
//! Invariant: nobody sees a file before its digest was found to be the expected one; until then, and when it
//! never is, the old one stays.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use admin::error::{Context, ErrorKind, OpError, Result};
use parking_lot::Mutex;
use ticket::digest::Digest;
use world::disk::{Disk, Draft};

/// Places of the files that are under way: one draft at a time for each.
#[derive(Default)]
pub(crate) struct Arrivals(Mutex<BTreeSet<PathBuf>>);

impl Arrivals {
    /// Begins to take a file with this digest and at most `bytes_max` bytes. `Conflict` when it is being pushed
    /// already.
    pub fn begin(
        self: &Arc<Self>,
        disk: &dyn Disk,
        path: PathBuf,
        name: String,
        (expected, bytes_max): (Digest, u64),
    ) -> Result<Arrival> {
        ErrorKind::Conflict.unless(self.0.lock().insert(path.clone()), || {
            format!("{name} is being pushed by another command: repeat this one when that is done")
        })?;
        let turn = Turn { arrivals: Arc::clone(self), path };
        let draft = disk.draft(&turn.path).context(ErrorKind::Other, format_args!("writing {name}"))?;
        Ok(Arrival { name, expected, bytes_max, digest: blake3::Hasher::new(), draft, _turn: turn })
    }
}

pub(crate) struct Arrival {
    name: String,
    expected: Digest,
    bytes_max: u64,
    digest: blake3::Hasher,
    draft: Box<dyn Draft>,
    /// Dropped last: the next draft of this file stands at the same place.
    _turn: Turn,
}

struct Turn {
    arrivals: Arc<Arrivals>,
    path: PathBuf,
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.arrivals.0.lock().remove(&self.path);
    }
}

impl Arrival {
    /// Writes the next bytes. `Unverified` when there are more than the file has.
    pub fn append(mut self, bytes: &[u8]) -> Result<Arrival> {
        self.digest.update(bytes);
        if self.digest.count() > self.bytes_max {
            return Err(self.another());
        }
        self.draft.append(bytes).context(ErrorKind::Other, format_args!("writing {}", self.name))?;
        Ok(self)
    }

    /// Puts the file in its place, if it is the expected one. `Unverified` otherwise.
    pub fn finish(self) -> Result<()> {
        if Digest::from(self.digest.finalize()) != self.expected {
            return Err(self.another());
        }
        self.draft.publish().context(ErrorKind::Other, format_args!("writing {}", self.name))
    }

    fn another(&self) -> OpError {
        let message = format!("{} has another content than was signed: copy or build it again", self.name);
        OpError::new(ErrorKind::Unverified, message)
    }
}
