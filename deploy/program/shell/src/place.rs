//! The options by which a command names its event: a build directory, or the event's id.
//!
//! Invariant: with both, the directory must hold that event.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use admin::connection::Connected;
use admin::error::{Context, ErrorKind, OpError, Result};
use admin::event;
use clap::{Arg, ArgMatches, Args, Command, FromArgMatches};
use payment::archive::Archive;
use ticket::control::EventRecord;
use ticket::id::BuildId;
use treasurer::build::BuildDir;
use world::disk::RealDisk;
use world::net::TcpNet;

use crate::hint;
use crate::options::{Target, block_on, load, newest, newest_at_hand, open_archive};

const EVENT: &str = "event";

/// The option `--event`. Several groups of one command's options can hold it.
#[derive(Clone, Debug, Default)]
pub struct EventId(pub Option<String>);

impl Args for EventId {
    fn augment_args(command: Command) -> Command {
        if command.get_arguments().any(|arg| arg.get_id() == EVENT) {
            return command;
        }
        let help = "Id of the event. The command is refused if it would affect another one";
        command.arg(Arg::new(EVENT).long(EVENT).value_name("ID").help(help))
    }

    fn augment_args_for_update(command: Command) -> Command {
        EventId::augment_args(command)
    }
}

impl FromArgMatches for EventId {
    fn from_arg_matches(matches: &ArgMatches) -> Result<EventId, clap::Error> {
        Ok(EventId(matches.get_one::<String>(EVENT).cloned()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = EventId::from_arg_matches(matches)?;
        Ok(())
    }
}

impl EventId {
    /// Refuses if the caller has named another event than this one.
    pub fn check(&self, affected: &str) -> Result<()> {
        let Some(other) = self.0.as_deref().filter(|named| *named != affected) else { return Ok(()) };
        let message = format!("this command would affect event {affected}, not {other}; nothing was changed");
        Err(OpError::new(ErrorKind::Refused, message))
    }
}

#[derive(Debug, Args)]
pub struct Place {
    #[command(flatten)]
    pub target: Target,
    /// Build directory that `event launch` or `plan build` created. Without it, --event fetches the build from the
    /// backup store
    #[arg(long, required_unless_present = EVENT)]
    pub build: Option<PathBuf>,
    #[command(flatten)]
    pub event: EventId,
}

impl Place {
    /// Connects to the cluster and loads the [`newest`] build directory.
    pub fn open(&self) -> Result<(Connected, BuildDir)> {
        self.open_with(newest)
    }

    /// Does the same with [`newest_at_hand`].
    pub fn open_at_once(&self) -> Result<(Connected, BuildDir)> {
        self.open_with(newest_at_hand)
    }

    /// Connects to the cluster and loads the named directory, for a command that is about one edition.
    pub fn open_as_named(&self) -> Result<(Connected, BuildDir)> {
        self.open_with(load)
    }

    /// Opens a build that nodes can serve. `Refused` for a build of version 1.
    pub fn open_deployable(&self) -> Result<(Connected, BuildDir)> {
        let (connected, build) = self.open_as_named()?;
        build.check_deployable()?;
        Ok((connected, build))
    }

    /// Loads the build directory, and verifies the archive of its event. No node is needed.
    pub fn open_archive(&self, file: &Path) -> Result<(Arc<Archive>, BuildDir)> {
        let dir = match &self.build {
            Some(dir) => dir.clone(),
            None => {
                let offline = Connected::without_token(self.target.cluster()?, Arc::new(TcpNet));
                block_on(fetch(&offline, self.id()?, async |_| None))?
            }
        };
        self.event.check(&BuildDir::load(Arc::new(RealDisk), &dir)?.manifest.event)?;
        open_archive(&self.target, file, &dir)
    }

    fn open_with(&self, open: fn(&Connected, &Path) -> Result<BuildDir>) -> Result<(Connected, BuildDir)> {
        let connected = self.target.connect()?;
        let dir = self.build.clone().map_or_else(|| block_on(fetch_event(&connected, self.id()?)), Ok)?;
        let build = open(&connected, &dir)?;
        self.event.check(&build.manifest.event)?;
        Ok((connected, build))
    }

    fn id(&self) -> Result<&str> {
        self.event.0.as_deref().context(ErrorKind::Invalid, "name the event with --event or --build")
    }
}

/// Fetches the plan that is in force for an event from the backup store, and returns its directory.
pub async fn fetch_event(connected: &Connected, id: &str) -> Result<PathBuf> {
    fetch(connected, id, async |build| event::of_build(connected, build).await.ok()?.0).await
}

/// Fetches the plan of an event's `current` record, or else the one that was last logged.
async fn fetch(
    connected: &Connected,
    id: &str,
    current: impl AsyncFn(BuildId) -> Option<EventRecord>,
) -> Result<PathBuf> {
    let store = connected.store()?;
    let (build, logged) = BuildDir::find_event(&store, id).await?;
    let event = current(build).await.or(logged);
    let lacking = format!("the backup store lacks the plan of event {id}: name its directory with --build");
    let found = BuildDir::fetch_in_force(&store, build, event.as_ref()).await?;
    let dir = found.context(ErrorKind::NotFound, lacking)?.path;
    hint::name_event(id, &dir);
    Ok(dir)
}

/// The options of a command that is about the active event, unless the caller names another.
#[derive(Debug, Args)]
pub struct OtherEvent {
    /// Build directory [default: the active event's build]
    #[arg(long)]
    build: Option<PathBuf>,
    /// Id of an event whose build is fetched from the backup store, instead of --build
    #[arg(long, value_name = "ID", conflicts_with = "build")]
    event: Option<String>,
}

impl OtherEvent {
    /// Loads the named build. It is the newest edition if the cluster answers.
    pub async fn load(&self, connected: &Connected) -> Result<Option<BuildDir>> {
        let dir = match (&self.build, &self.event) {
            (Some(dir), _) => dir.clone(),
            (None, Some(id)) => fetch_event(connected, id).await?,
            (None, None) => return Ok(None),
        };
        newest(connected, &dir).or_else(|_| BuildDir::load(Arc::new(RealDisk), &dir)).map(Some)
    }
}
