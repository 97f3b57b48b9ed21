//! `event launch`: over an empty directory, over its own earlier run, and over a build that finance has abandoned.
//!
//! The planner needs a real disk, so a build is minted in advance as the event's backup, and copied from there.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use admin::api::{Accept, EventOutcome};
use admin::connection::Connected;
use admin::error::{Context, ErrorKind, OpError, Result};
use rand::RngExt;
use ticket::id::BuildId;
use ticket::manifest::{Manifest, publish_signed};
use ticket::sign::SigningKey;
use treasurer::build::BuildDir;
use treasurer::lifecycle::launch::{Found, LaunchInputs, LaunchOptions, judge_existing, load_existing};

use super::frontend::procedure;
use super::{Done, Operator, Phase, not_yet};
use crate::drill::Slots;
use crate::env::time::{self, EPOCH_MS};
use crate::event::deposits::Deposits;
use crate::event::{Minted, write_tree};
use crate::knobs::Knobs;
use crate::week::outside::now;

const SLOT_MS: u64 = 3_600_000;
const FIRST_SLOT_AFTER_MS: u64 = SLOT_MS / 6;
/// Shorter than a ticket's life, and so long that an event outlasts `deadline_days`.
const BETWEEN_SLOTS_MS: u64 = 19 * SLOT_MS;

/// The kind of a new event.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Launch {
    Plain,
    /// The treasury follows it.
    Followed,
    /// Its build counts as a real one, which may be activated only once.
    Unseeded,
}

/// Returns the folder with all directories of an event.
pub fn folder(number: usize) -> PathBuf {
    PathBuf::from(format!("/events/{number}"))
}

/// Returns the directory that an event is launched in.
pub fn original(number: usize) -> PathBuf {
    folder(number).join("build")
}

/// Returns the copy of an event's original directory, which was made before it began.
pub fn backup(number: usize) -> PathBuf {
    PathBuf::from(format!("/backups/{number}/build"))
}

/// The inputs from which a build was minted.
struct InputsOf(Manifest);

impl LaunchInputs for InputsOf {
    fn scheme(&self) -> &str {
        &self.0.scheme
    }

    fn are_in(&self, build: &BuildDir) -> bool {
        build.manifest.budget_digest == self.0.budget_digest
            && build.manifest.script_digest == self.0.script_digest
    }

    fn file_inside(&self, _: &Path) -> Option<PathBuf> {
        None
    }
}

impl Operator {
    /// Runs `event launch` with the inputs of an event's backup. Returns the build that it ended with.
    pub(super) async fn launch(&self, number: usize, follows: bool) -> Result<(BuildDir, EventOutcome)> {
        let options =
            LaunchOptions { accept: BTreeSet::from([Accept::Seeded]), follows, ..LaunchOptions::default() };
        self.command(async |connected| {
            let dir = self.reuse_or_mint(connected, number).await?;
            let treasurer = self.treasurer(&dir)?;
            match procedure(connected, &treasurer).launch(&options).await {
                Ok(outcome) => Ok((self.attach(dir), outcome)),
                // Nodes that have just started may not serve yet.
                Err(failure) if failure.kind == ErrorKind::Unhealthy => not_yet(failure.message),
                Err(failure) => Err(failure),
            }
        })
        .await
    }

    async fn reuse_or_mint(&self, connected: &Connected, number: usize) -> Result<BuildDir> {
        let path = original(number);
        let inputs = InputsOf(self.load(&backup(number))?.manifest);
        let existing = load_existing(connected, Arc::new(self.disk.mount()), &path).await?;
        match judge_existing(connected, &path, existing, &inputs).await? {
            Found::Built { build, .. } => {
                self.shared.state.happened("builds-reused");
                return Ok(*build);
            }
            Found::Abandoned { aside } => {
                self.shared.state.happened("builds-moved-aside");
                self.disk.copy_tree(&path, &self.disk, &aside);
                self.disk.remove_tree(&path);
            }
            Found::Nothing => {}
        }
        self.disk.copy_tree(&backup(number), &self.disk, &path);
        let dir = self.load(&path)?;
        dir.refresh(connected).await;
        Ok(dir)
    }

    /// Repeats the launch of a running event. It has to find the plan in force, and to change nothing.
    pub(super) async fn relaunch(&mut self, number: usize) -> Done {
        if self.events[number].phase != Phase::Open {
            return Ok(None);
        }
        let (dir, outcome) = self.launch(number, false).await?;
        let path = dir.path.display();
        if dir.digest != self.dir(number).digest {
            let message = format!("the launch used {path}, which is not the plan in force");
            return Err(OpError::new(ErrorKind::InvariantBroken, message));
        }
        if outcome.changed {
            let message = format!("the launch activated {path} a second time");
            return Err(OpError::new(ErrorKind::InvariantBroken, message));
        }
        Ok(Some(format!("{path} is reused")))
    }

    /// Leaves a build of another budget in the directory of the next event.
    pub(super) fn abandon(&mut self) -> Done {
        let knobs = Knobs { packets: self.knobs.packets.map(|count| count + 1), ..self.next_knobs() };
        let path = original(self.events.len());
        self.disk.remove_tree(&path);
        write_tree(
            &self.disk,
            &path,
            &Minted::mint_later(self.chance.random(), &knobs, &Deposits::default(), time::elapsed_ms())?
                .build,
        );
        // Finance's builds have no seed. A launch never moves a seeded one, whose activation leaves no mark.
        let build = self.unseed(&path)?;
        Ok(Some(format!("build {build} is left in {}", path.display())))
    }

    /// Signs a build again, as one that has no seed.
    pub(super) fn unseed(&self, path: &Path) -> Result<BuildId> {
        let BuildDir { disk, manifest, .. } = self.load(path)?;
        let doing = "signing a build without its seed";
        let key = SigningKey::load(&*disk, &path.join("keys/sign.key")).context(ErrorKind::Other, doing)?;
        let unseeded = Manifest { seeded: false, ..manifest };
        publish_signed(&*disk, &path.join("manifest.json"), &unseeded, &key)
            .context(ErrorKind::Other, doing)?;
        publish_signed(&*disk, &path.join("roster.json"), &unseeded.roster(), &key)
            .context(ErrorKind::Other, doing)?;
        Ok(unseeded.build)
    }

    /// Returns the settings of an event whose first slot begins soon.
    pub(super) fn next_knobs(&self) -> Knobs {
        let first_ms = now().0 - EPOCH_MS + FIRST_SLOT_AFTER_MS;
        let slots = Slots { first_ms, length_ms: SLOT_MS, gap_ms: BETWEEN_SLOTS_MS, count: self.knobs.slots };
        Knobs { slots_at: Some(slots), ..self.knobs.clone() }
    }
}
