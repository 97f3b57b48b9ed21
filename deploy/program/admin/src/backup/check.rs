//! Rereads a store's objects, to find damage before a restore does.
//!
//! Invariant: a content counts as damaged only if the catalogue still names it afterwards, because others prune and
//! replace contents meanwhile.
//!
//! Not here: the order of a treasury's round, and what it mends from the books (crate `treasury`).

use std::collections::BTreeSet;
use std::time::Duration;

use payment::records::RecordLog;
use serde_json::Value;
use ticket::digest::Digest;
use ticket::id::BuildId;

use super::blob::{Blob, DIRECTORY};
use super::contents::spare_of;
use super::log::Salvage;
use super::snapshots::SNAPSHOT_PREFIX;
use super::store::Store;
use super::vault::BEGIN_ANEW;
use crate::error::{OpError, Result};

const DAMAGE: &str = "damage";

/// Something that the catalogue lists, and that has objects of its own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Content {
    Snapshot {
        id: String,
    },
    Edition {
        build: BuildId,
        manifest: Digest,
    },
    Pages,
    Directory,
    /// A file of the treasury's office.
    Paper,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DamagedContent {
    pub content: Content,
    /// Its first damaged object, and what is wrong with that.
    pub flaw: String,
}

pub(super) struct Flaw {
    pub object: String,
    what: &'static str,
}

impl Content {
    pub(super) fn of(note: &str) -> Content {
        let edition = || {
            let (build, manifest) = note.strip_prefix("editions/")?.split_once('/')?;
            Some(Content::Edition { build: build.parse().ok()?, manifest: manifest.parse().ok()? })
        };
        match note.strip_prefix(SNAPSHOT_PREFIX) {
            Some(id) => Content::Snapshot { id: id.to_owned() },
            None if note == DIRECTORY => Content::Directory,
            None if note.starts_with("pages/") => Content::Pages,
            None => edition().unwrap_or(Content::Paper),
        }
    }
}

impl DamagedContent {
    /// Describes the damage and its cure.
    pub fn sentence(&self) -> String {
        let cure = match &self.content {
            Content::Snapshot { .. } => {
                "run `hongbao backup save`, and let the treasury drop this snapshot".to_owned()
            }
            Content::Edition { build, .. } => {
                format!(
                    "if you have the directory of build {build}, run `hongbao backup save --build DIR`; otherwise {BEGIN_ANEW}"
                )
            }
            Content::Pages => format!("repeat `hongbao resource publish`, or {BEGIN_ANEW}"),
            Content::Directory => "run `hongbao backup save` on the operators' machine".to_owned(),
            Content::Paper => format!("write or upload that file again in the office, or {BEGIN_ANEW}"),
        };
        format!("{}: {cure}", self.flaw)
    }
}

/// Returns the blobs that a note names anywhere, in their order.
fn blobs_in(note: &Value) -> Vec<Blob> {
    match note {
        Value::Object(fields) => match serde_json::from_value(note.clone()) {
            Ok(blob) => vec![blob],
            Err(_) => fields.values().flat_map(blobs_in).collect(),
        },
        Value::Array(values) => values.iter().flat_map(blobs_in).collect(),
        _ => Vec::new(),
    }
}

impl Store {
    /// Rereads the catalogue with a pause after each entry, and mends what it can. `Unverified` if damage is left.
    pub async fn check_catalogue(&self, pause: Duration) -> Result<()> {
        let checked = self.main.check(pause).await;
        if self.check_owner().is_ok() && self.main.checkpoint_flaw().await?.is_some() {
            self.main.write_checkpoint().await?;
        }
        Ok(checked?)
    }

    /// Mends the copies of the salts that the other checks have met, unless the store is another cluster's.
    pub async fn check_salts(&self) -> Result<()> {
        self.verify().await?;
        self.check_owner()?;
        Ok(self.site.vault.mend_salts().await?)
    }

    /// Does the same as [`Store::check_catalogue`] with a build's log.
    pub async fn check_build(&self, build: BuildId, pause: Duration) -> Result<()> {
        self.log_of(build).check(pause).await?;
        self.check_begun(build)
    }

    /// Reads every object that the store needs, and returns a sentence for each damage. It changes nothing in the store.
    /// This machine's copy must be empty.
    pub async fn inspect(&self) -> Result<Vec<String>> {
        assert_eq!(self.main.entries(), 0, "a copy would hide the entries that it has");
        self.salvage(Some(Salvage::InMemory));
        self.main.salvage_from_start().await?;
        self.read_all().await?;
        for log in self.audit_logs() {
            log.refresh().await?;
        }
        let contents = self.damaged_contents(Duration::ZERO, Err).await?;
        let mut flaws = Vec::from_iter(self.losses().into_iter().map(|loss| loss.flaw));
        flaws.extend(self.main.checkpoint_flaw().await?);
        flaws.extend(self.site.vault.salt_flaws().await?);
        let losses =
            flaws.into_iter().map(|flaw| format!("{flaw}: unless the treasury mends it, {BEGIN_ANEW}"));
        Ok(losses.chain(contents.iter().map(DamagedContent::sentence)).collect())
    }

    /// Rereads all that the catalogue's notes name, with a pause after each object. It passes over a content that cannot
    /// be read, if the rest of the store answers and `unreadable` accepts the error.
    pub async fn damaged_contents(
        &self,
        pause: Duration,
        mut unreadable: impl FnMut(OpError) -> Result<()>,
    ) -> Result<Vec<DamagedContent>> {
        let mut whole = BTreeSet::new();
        let mut damaged = Vec::new();
        for (name, bytes) in self.live_notes() {
            match self.first_flaw(&name, &bytes, &mut whole, pause).await {
                Ok(flaw) => damaged.extend(flaw.map(|flaw| (name, bytes, flaw))),
                Err(error) => {
                    self.refresh().await?;
                    unreadable(error)?;
                }
            }
        }
        self.refresh().await?;
        let notes = self.live_notes();
        damaged.retain(|(name, bytes, _)| notes.iter().any(|note| (&note.0, &note.1) == (name, bytes)));
        let describe = |(name, _, Flaw { object, what }): (String, _, Flaw)| DamagedContent {
            content: Content::of(&name),
            flaw: format!("{object} {what}"),
        };
        Ok(damaged.into_iter().map(describe).collect())
    }

    /// Rereads the objects of a note that are not known to be `whole`.
    async fn first_flaw(
        &self,
        name: &str,
        note: &[u8],
        whole: &mut BTreeSet<String>,
        pause: Duration,
    ) -> Result<Option<Flaw>> {
        let (mut objects, mut flaws) = self.objects_of(name, note).await?;
        objects.retain(|object| !whole.contains(object));
        for object in objects {
            match self.site.vault.find(&object).await?.flaw() {
                Some(what) => flaws.push(Flaw { object, what }),
                None => drop(whole.insert(object)),
            }
            tokio::time::sleep(pause).await;
        }
        Ok(flaws.into_iter().next())
    }

    /// Returns the objects that a note names, and the flaws that hide further ones.
    pub(super) async fn objects_of(&self, name: &str, note: &[u8]) -> Result<(Vec<String>, Vec<Flaw>)> {
        let mut blobs = blobs_in(&serde_json::from_slice(note).unwrap_or_default());
        let mut flaws = Vec::new();
        match (Content::of(name), blobs.first().cloned()) {
            (Content::Edition { .. } | Content::Pages, Some(list)) => {
                flaws = self.flaws_of(&list).await?;
                if flaws.is_empty() {
                    blobs.extend(
                        self.site.vault.get_tree(&list).await?.files.into_iter().map(|file| file.blob),
                    );
                }
            }
            (Content::Directory, Some(blob)) => {
                // Release 0.4.0 saved no second copy.
                let spare = spare_of(&blob);
                for object in spare.objects().take(1) {
                    blobs.extend(self.site.vault.exists(&object).await?.then(|| spare.clone()));
                }
            }
            _ => {}
        }
        Ok((blobs.iter().flat_map(Blob::objects).collect(), flaws))
    }

    pub(super) async fn flaws_of(&self, blob: &Blob) -> Result<Vec<Flaw>> {
        let mut flaws = Vec::new();
        for object in blob.objects() {
            flaws.extend(self.site.vault.find(&object).await?.flaw().map(|what| Flaw { object, what }));
        }
        Ok(flaws)
    }

    /// Returns the flaws of a list of files or, if that is whole, of its files.
    pub(super) async fn flaws_of_tree(&self, list: &Blob) -> Result<Vec<Flaw>> {
        let mut flaws = self.flaws_of(list).await?;
        if flaws.is_empty() {
            for file in self.site.vault.get_tree(list).await?.files {
                flaws.extend(self.flaws_of(&file.blob).await?);
            }
        }
        Ok(flaws)
    }

    /// Returns true if the last check has left damage.
    pub(super) fn is_damaged(&self) -> bool {
        self.catalogue().has_note(DAMAGE)
    }

    /// Records whether a check has left damage. Nothing is deleted while it has.
    pub async fn note_damage(&self, is_damaged: bool) -> Result<()> {
        let catalogue = self.catalogue();
        if is_damaged {
            return Ok(catalogue.set_note(DAMAGE, b"").await?);
        }
        Ok(catalogue.remove_note(DAMAGE).await?)
    }

    /// Returns true for a note of the catalogue that says nothing about another store.
    pub(super) fn is_about_damage(name: &str) -> bool {
        name == DAMAGE
    }
}
