//! Makes sure that a catch-up has the whole log, and that the lost cluster cannot add to it.
//!
//! Invariant: only a person takes a backup store over, or vouches that all directories of a build were named.

use super::CatchUpOptions;
use crate::advice::Command;
use crate::backup::controls::Controls;
use crate::connection::Connected;
use crate::error::{ErrorKind, OpError, Reason, Result};
use crate::event::amend::note_event;
use crate::event::distribute::BuildDir;
use crate::text::quoted;

/// Takes the store over, or checks that a person has confirmed the directories.
pub(super) async fn secure(
    connected: &Connected,
    build: &BuildDir,
    others: &[BuildDir],
    options: &CatchUpOptions,
) -> Result<()> {
    let Some(store) = connected.store()? else {
        // Without a back end, no directory can have released or exported anything.
        let needs_person = options.is_unconfirmed && connected.cluster.payout.is_some();
        let doubt =
            "another copy of its directory may have released, exported or held what this one does not know";
        return if needs_person {
            Err(unconfirmed(build, doubt, ", and name every other copy with --with"))
        } else {
            Ok(())
        };
    };
    store.refresh().await?;
    if options.dry_run {
        return Ok(build.records.refresh().await?);
    }
    if options.is_unconfirmed && store.check_owner().is_err() {
        let doubt = "the backup store still belongs to the old cluster";
        return Err(unconfirmed(build, doubt, " once that cluster is gone for good"));
    }
    store.take_over().await?;
    build.begin_step(connected).await?;
    for other in others {
        other.begin_step(connected).await?;
    }
    if let Some(lost) = Controls::logged(&store)?.event_of(build.manifest.build)? {
        note_event(build, &lost).await?;
    }
    // The amendments that were made on other machines.
    for manifest in store.editions(build.manifest.build)? {
        if manifest != build.digest && others.iter().all(|other| other.digest != manifest) {
            BuildDir::fetch(&store, build.manifest.build, manifest).await?;
        }
    }
    Ok(())
}

fn unconfirmed(dir: &BuildDir, doubt: &str, condition: &str) -> OpError {
    let build = dir.manifest.build;
    let message = format!(
        "event {} was restored from a snapshot, and {doubt}: run `hongbao money catch-up --build {}`{condition}",
        dir.title(),
        quoted(&dir.path)
    );
    let refusal = OpError::new(ErrorKind::Refused, message).because(Reason::Behind { build });
    refusal.advising(Command::MoneyCatchUp.of(build))
}
