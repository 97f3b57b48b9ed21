//! One round of rereading the backup store, which mends what the living cluster can rebuild.
//!
//! | damaged | mended from |
//! |---|---|
//! | a head, the checkpoint, an entry | this machine's copy of the log |
//! | releases that no copy has | the books |
//! | a build's file | this machine's copy of the edition |
//! | the cluster's directory | its second copy |
//! | a salt | the cluster |
//! | a snapshot | nothing: it is dropped, and the next one is due |
//!
//! Invariant: one thing that is damaged, or cannot be read, does not keep the round from the others.

use std::time::Duration;

use access::records;
use admin::backup::{Content, DamagedContent, Store};
use admin::error::{ErrorKind, OpError, Result};
use kvsvr::api::Kv;
use treasurer::build::{BuildDir, relog};
use world::UnixMs;

/// The findings of a round that it has not mended.
#[derive(Default)]
struct Left {
    damage: Vec<String>,
    /// The first failure that shows no damage. It may pass, so nothing is replaced because of it.
    unreadable: Option<OpError>,
}

impl Left {
    fn note(&mut self, error: OpError) {
        if error.kind == ErrorKind::Unverified {
            self.damage.push(error.message);
        } else {
            self.unreadable.get_or_insert(error);
        }
    }

    /// Notes the outcome of one part. Fails if the whole store does not answer.
    async fn note_part(&mut self, store: &Store, checked: Result<()>) -> Result<()> {
        let Err(error) = checked else { return Ok(()) };
        if error.kind != ErrorKind::Unverified {
            store.refresh().await?;
        }
        self.note(error);
        Ok(())
    }
}

/// Rereads the store with a pause after each object. Returns a sentence for each damage that is left, with its cure.
/// If there is none, it fails for a part that it could not read.
pub async fn check(store: &Store, kv: &dyn Kv, now: UnixMs, pause: Duration) -> Result<Vec<String>> {
    let mut left = Left::default();
    left.note_part(store, store.check_catalogue(pause).await).await?;
    store.check_owner()?;
    let events = records::events(kv).await?;
    let mut builds = store.builds()?;
    // The newest events come first, because they still pay.
    let place = |build| events.iter().position(|event| event.record.build == build);
    builds.sort_by_key(|stored| std::cmp::Reverse(place(stored.build)));
    for stored in builds {
        let mut checked = store.check_build(stored.build, pause).await;
        if let (Ok(()), Some(place)) = (&checked, place(stored.build)) {
            checked = Box::pin(relog::relog(store, kv, &events[place].record)).await;
        }
        left.note_part(store, checked.map_err(|error| error.prefixed(format!("event {}", stored.event))))
            .await?;
    }
    left.note_part(store, store.check_audits(pause).await).await?;
    let note = |error| {
        left.note(error);
        Ok(())
    };
    let damaged = match store.damaged_contents(pause, note).await {
        // It refreshes the catalogue, which may be damaged.
        Err(error) => left.note_part(store, Err(error)).await.map(|()| Vec::new())?,
        Ok(damaged) => damaged,
    };
    for damaged in damaged {
        match Box::pin(mend(store, &damaged, now)).await {
            Ok(true) => tracing::warn!("{} in the backup store, and is mended", damaged.flaw),
            Err(error) if error.kind != ErrorKind::Unverified => return Err(error),
            _ => left.damage.push(damaged.sentence()),
        }
    }
    // A missing second copy is no damage, because release 0.4.0 saved none. The round has found any other failure.
    let _ = store.mend_directory().await;
    // It reads the catalogue, whose damage the round has found already.
    store
        .check_salts()
        .await
        .or_else(|error| if error.kind == ErrorKind::Unverified { Ok(()) } else { Err(error) })?;
    if left.damage.is_empty() {
        left.unreadable.map_or(Ok(()), Err)?;
        store.note_damage(false).await?;
    } else {
        // The damage may be in the catalogue, which then takes no note.
        let _ = store.note_damage(true).await;
    }
    Ok(left.damage)
}

/// Returns false if this machine has nothing to mend it from.
async fn mend(store: &Store, damaged: &DamagedContent, now: UnixMs) -> Result<bool> {
    match &damaged.content {
        Content::Snapshot { id } => store.unlist_snapshot(id, now).await?,
        Content::Directory => store.mend_directory().await?,
        Content::Edition { build, manifest } => match BuildDir::fetch(store, *build, *manifest).await? {
            Some(edition) => edition.mend(store).await?,
            None => return Ok(false),
        },
        Content::Pages | Content::Paper => return Ok(false),
    }
    Ok(true)
}
