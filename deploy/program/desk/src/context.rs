//! The state that all parts of the treasury's office share.

use std::collections::BTreeMap;
use std::path::{self, Path, PathBuf};
use std::sync::Arc;

use admin::backup::Papers;
use admin::config::{Cluster, TreasuryOffice};
use admin::connection::Connected;
use admin::error::{Context, ErrorKind, Result};
use admin::http::ErrorDetail;
use admin::security::passkeys::RelyingParty;
use office::{Backend, Office};
use parking_lot::Mutex;
use ticket::id::BuildId;
use world::net::Tls;
use world::{Clock, UnixMs};

use crate::backend::Remote;

/// The folder in the treasury's cache in which the office works.
const WORK: &str = "desk";
const ID_BYTES: usize = 16;

pub struct DeskParts {
    /// A client with the treasury's certificate, and its backup store.
    pub connected: Connected,
    pub cluster_file: PathBuf,
    pub tls: Option<Arc<Tls>>,
    pub clock: Arc<dyn Clock>,
}

pub(crate) struct Desk {
    pub office: Arc<Office>,
    pub remote: Arc<Remote>,
    pub cluster: Cluster,
    pub cluster_file: PathBuf,
    pub place: TreasuryOffice,
    pub party: RelyingParty,
    pub papers: Papers,
    /// This machine's working files, all of which can be made again.
    pub work: PathBuf,
    /// Taken for each check of an upload, so that only one needs memory.
    pub sandbox: tokio::sync::Mutex<()>,
    /// Taken while a request reads papers and then writes others.
    pub filing: tokio::sync::Mutex<()>,
    /// Taken while a build is fetched.
    pub fetching: tokio::sync::Mutex<()>,
    /// The builds whose files are being written here, and those for which that has failed.
    pub writing: Mutex<BTreeMap<BuildId, Writing>>,
}

#[derive(Clone)]
pub(crate) enum Writing {
    Running { is_outdated: bool },
    Failed(ErrorDetail),
}

impl Desk {
    pub fn new(DeskParts { connected, cluster_file, clock, .. }: DeskParts) -> Result<Option<Desk>> {
        let cluster = connected.cluster.clone();
        let Some(place) = cluster.treasury_office() else { return Ok(None) };
        let store = connected.store()?;
        let absolute = |file: &Path| path::absolute(file).context(ErrorKind::Other, file.display());
        let remote = Arc::new(Remote::new(connected, clock));
        Ok(Some(Desk {
            office: Arc::new(Office::new(Arc::clone(&remote) as _)),
            remote,
            cluster,
            cluster_file: absolute(&cluster_file)?,
            party: RelyingParty::at(&place.url)?,
            place,
            work: absolute(&store.cache().with_file_name(WORK))?,
            papers: Papers::of(store),
            sandbox: tokio::sync::Mutex::default(),
            filing: tokio::sync::Mutex::default(),
            fetching: tokio::sync::Mutex::default(),
            writing: Mutex::default(),
        }))
    }

    pub fn now(&self) -> UnixMs {
        self.remote.now()
    }

    /// Returns the number of treasurers who confirm an instruction.
    pub fn treasurers(&self) -> usize {
        usize::from(self.cluster.treasurers)
    }

    /// Returns the path of a file in the cluster's directory.
    pub fn beside_cluster(&self, name: &str) -> PathBuf {
        self.cluster_file.with_file_name(name)
    }
}

/// Generates an id that nobody can guess.
pub(crate) fn new_id() -> Result<String> {
    world::rng::random_hex(ID_BYTES).context(ErrorKind::Other, "generating an id")
}

/// A folder that is deleted when it is dropped.
pub(crate) struct Scratch(pub PathBuf);

impl Scratch {
    pub fn new(desk: &Desk) -> Result<Scratch> {
        let folder = desk.work.join("scratch").join(new_id()?);
        std::fs::create_dir_all(&folder)
            .context(ErrorKind::Other, format_args!("making {}", folder.display()))?;
        Ok(Scratch(folder))
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // The next start clears away what is left.
        let _ = std::fs::remove_dir_all(&self.0);
    }
}
