//! Adds events' names and sponsors' codes to the text that a command shows to a person.
//!
//! All of standard error passes through [`show`]. A result does only if its command calls it, because results
//! contain users' text. Names come from the command's build directory, and else from the cluster.
//!
//! Invariant: the cluster is asked only if it has answered this command and a text lacks a name. After one
//! failure it is not asked again.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError, mpsc};

use admin::connection::Connected;
use admin::event::distribute::BuildDir;
use admin::event::names::{LOOK_UP_WITHIN, Missing, Names};
use ticket::id::BuildId;
use tokio::runtime::Handle;
use world::blocking::off_the_scheduler;
use world::disk::RealDisk;

static SOURCES: LazyLock<Mutex<Sources>> = LazyLock::new(Mutex::default);

#[derive(Default)]
struct Sources {
    names: Names,
    /// The command's build directory, until it is read. A launch creates it on the way.
    directory: Option<PathBuf>,
    cluster: Option<(Arc<Connected>, Handle)>,
    asked: BTreeSet<Missing>,
}

impl Sources {
    fn add_build(&mut self, build: &BuildDir) {
        self.names.add_event(build.manifest.build, &build.manifest.event, &build.name());
        self.names.add_sponsors(&build.roster);
        self.directory = None;
    }

    fn look_up(&mut self, text: &str) {
        if let Some(build) =
            self.directory.as_ref().and_then(|dir| BuildDir::load(Arc::new(RealDisk), dir).ok())
        {
            self.add_build(&build);
        }
        for missing in self.names.missing(text) {
            let Some((connected, runtime)) = self.cluster.clone() else { return };
            if !self.asked.insert(missing) {
                continue;
            }
            // Any thread may print, and `block_on` would panic on some.
            let (sender, answer) = mpsc::channel();
            runtime.spawn(async move { sender.send(Names::read(&connected, missing).await).is_ok() });
            match answer.recv_timeout(LOOK_UP_WITHIN) {
                Ok(Some(names)) => self.names.merge(names),
                _ => self.cluster = None,
            }
        }
    }
}

fn sources() -> MutexGuard<'static, Sources> {
    SOURCES.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns a message with its names. It may block while it looks them up.
pub fn show(text: &str) -> String {
    let mut sources = sources();
    if !sources.names.missing(text).is_empty() {
        off_the_scheduler(|| sources.look_up(text));
    }
    sources.names.apply(text)
}

/// Does the same for a text that begins with an event's id.
pub fn show_event(text: &str) -> String {
    const NOUN: &str = "event ";
    show(&format!("{NOUN}{text}")).split_off(NOUN.len())
}

/// Sets the build directory that is read when a name is needed.
pub fn use_directory(dir: Option<PathBuf>) {
    sources().directory = dir;
}

/// Takes the names from a build that the command has loaded.
pub fn add_build(build: &BuildDir) {
    sources().add_build(build);
}

/// Adds the name of an event that the cluster may not list yet.
pub fn add_event(build: BuildId, id: &str, name: &str) {
    sources().names.add_event(build, id, name);
}

pub(crate) fn use_cluster(connected: Connected) {
    sources().cluster = Some((Arc::new(connected), Handle::current()));
}

/// Stops asking a cluster that has failed to answer.
pub fn forget_cluster() {
    sources().cluster = None;
}
