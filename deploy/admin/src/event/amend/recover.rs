//! Rebuilds the directory in force from a backup of any edition of its build, and from the nodes.
//!
//! ```text
//!   from the backup   keys, unchanged ticket files, and what finance has recorded there
//!   from the nodes    the manifest, the amendments' ticket files, and the encrypted side files (`backup.rs`)
//! ```
//! Invariants: nothing from a node is kept unless finance's signature covers it. The manifest is written last, so
//! no command accepts an unfinished directory, and a repeat continues it.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

use access::records;
use futures_util::future::BoxFuture;
use ticket::control::EventRecord;
use ticket::digest::Digest;
use ticket::manifest::{Manifest, Signed, publish_signed};
use tokio::sync::mpsc;
use world::NodeId;
use world::disk::{Disk, FileBatch, PARTIAL_SUFFIX};
use world::subject::NodeRole;

use super::backup::{SideFile, side_files};
use super::secrets::Secrets;
use super::switch_log::Directories;
use crate::clients;
use crate::config::Node;
use crate::connection::Connected;
use crate::error::{Context, ErrorKind, OpError, Result};
use crate::event::distribute::BuildDir;

/// File that marks an unfinished directory. It holds the digest of the manifest to come.
const UNFINISHED: &str = "recovering";
/// The entries that every edition shares, if the backup has them.
const SHARED: [&str; 7] = ["begun", "instant.bin", "journals", "keys", "language", "payout.json", "payouts"];
/// Size of the largest manifest, backup or ticket file.
const ANSWER_BYTES_MAX: usize = 1 << 30;

/// The result of [`recover`].
pub struct Recovered {
    pub build: BuildDir,
    /// Number of ticket files that came from nodes.
    pub fetched_files: u64,
    /// Files that nobody has. Without them the directory pays and refunds, but cannot be amended or verified.
    pub missing: Vec<String>,
}

/// Creates the directory of the edition in force at `out`. `Conflict` if that path is taken, `Unavailable` if a
/// node that may have a needed file does not answer, `NotFound` if no node has it.
pub fn recover<'a>(
    connected: &'a Connected,
    backup: &'a BuildDir,
    out: &'a Path,
) -> BoxFuture<'a, Result<Recovered>> {
    Box::pin(async move {
        let event = event_of(connected, backup).await?;
        Recovery { connected, backup, event: &event, out, silent: BTreeSet::new() }.run().await
    })
}

/// Checks that [`recover`] could begin, and returns the manifest that it would recover. It writes nothing.
pub async fn try_recover(connected: &Connected, backup: &BuildDir, out: &Path) -> Result<Manifest> {
    let event = event_of(connected, backup).await?;
    let mut recovery = Recovery { connected, backup, event: &event, out, silent: BTreeSet::new() };
    backup.finance_key()?;
    let (manifest, _) = recovery.fetch_manifest().await?;
    recovery.check_free()?;
    Ok(manifest)
}

async fn event_of(connected: &Connected, backup: &BuildDir) -> Result<EventRecord> {
    let kv = clients::kv(&connected.cluster, &connected.net, connected.near().await);
    let event = records::event_of(&kv, backup.manifest.build).await?.map(|event| event.record);
    let unknown = format!("this cluster has no event of the build in {}", backup.path.display());
    event.filter(|event| event.signer == backup.signer).context(ErrorKind::NotFound, unknown)
}

struct Recovery<'a> {
    connected: &'a Connected,
    backup: &'a BuildDir,
    event: &'a EventRecord,
    out: &'a Path,
    /// Nodes that have failed to answer. They are asked last.
    silent: BTreeSet<NodeId>,
}

impl Recovery<'_> {
    async fn run(mut self) -> Result<Recovered> {
        let backup = self.backup;
        let disk = &*backup.disk;
        let key = backup.finance_key()?;
        let (manifest, signed) = self.fetch_manifest().await?;
        let kept = self.fetch_side_files().await?;
        self.begin()?;
        let fetched_files = self.write_ticket_files(&manifest).await?;
        let missing = self.write_side_files(&manifest, &kept)?;
        let doing = format!("writing {}", self.out.display());
        self.copy_shared().context(ErrorKind::Other, &doing)?;
        publish_signed(disk, &self.out.join("roster.json"), &manifest.roster(), &key)
            .context(ErrorKind::Other, &doing)?;
        self.write(&self.out.join("manifest.json.sig"), signed.signature.as_bytes())?;
        self.write(&self.out.join("manifest.json"), signed.manifest.as_bytes())?;

        let build = backup.load_relative(self.out)?;
        build.note_begun().await;
        let mut directories = Directories::around(&build, std::slice::from_ref(&backup.path))?;
        directories.log.observe(self.event);
        directories.save().await?;
        disk.remove(&self.out.join(UNFINISHED)).context(ErrorKind::Other, &doing)?;
        Ok(Recovered { build, fetched_files, missing })
    }

    fn begin(&self) -> Result<()> {
        self.check_free()?;
        self.write(&self.out.join(UNFINISHED), self.event.manifest.to_string().as_bytes())
    }

    /// Checks that the new directory is absent, empty, or left by an earlier try.
    fn check_free(&self) -> Result<()> {
        let disk = &*self.backup.disk;
        let mark = self.out.join(UNFINISHED);
        let digest = self.event.manifest.to_string();
        let is_free = !disk.exists(self.out) || disk.list(self.out).is_ok_and(|names| names.is_empty());
        if !is_free && !disk.read(&mark).is_ok_and(|found| found == digest.as_bytes()) {
            let message = format!("{} exists: name another directory with --out", self.out.display());
            return Err(OpError::new(ErrorKind::Conflict, message));
        }
        Ok(())
    }

    async fn fetch_manifest(&mut self) -> Result<(Manifest, Secrets)> {
        let event = self.event;
        let check = |answer: Vec<u8>| -> Result<(Manifest, Secrets)> {
            let doing = "reading the manifest";
            let signed: Secrets = serde_json::from_slice(&answer).context(ErrorKind::Unverified, doing)?;
            let bytes = signed.manifest.as_bytes();
            check_digest(bytes, event.manifest)?;
            let signature = signed.signature.trim().parse().context(ErrorKind::Unverified, doing)?;
            event.signer.verify(Manifest::DOMAIN, bytes, &signature).context(ErrorKind::Unverified, doing)?;
            let manifest = serde_json::from_slice(bytes).context(ErrorKind::Unverified, doing)?;
            Ok((manifest, signed))
        };
        self.fetch("manifest", NodeRole::Control, &[], check).await
    }

    /// Returns the side files that the nodes keep. Version 0.2.0 sent them none.
    async fn fetch_side_files(&mut self) -> Result<BTreeMap<String, Vec<u8>>> {
        let backup = self.backup;
        let edition = self.event.edition();
        if edition.amendment.is_none() {
            return Ok(BTreeMap::new());
        }
        let unpack = |answer: Vec<u8>| backup.unpack_backup(&answer, edition);
        match self.fetch("backup", NodeRole::Control, &[], unpack).await {
            Err(error) if error.kind == ErrorKind::NotFound => Ok(BTreeMap::new()),
            fetched => fetched,
        }
    }

    /// Writes the ticket files, and returns how many came from nodes.
    async fn write_ticket_files(&mut self, manifest: &Manifest) -> Result<u64> {
        let mut fetched = 0;
        for file in &manifest.files {
            let entry = &file.entry;
            let path = entry.path_in(self.out);
            if self.read(&path, entry.digest).is_some() {
                continue;
            }
            let bytes = match self.read(&entry.path_in(&self.backup.path), entry.digest) {
                Some(bytes) => bytes,
                None => {
                    fetched += 1;
                    let name = format!("files/{}", entry.no);
                    let check = |answer: Vec<u8>| check_digest(&answer, entry.digest).map(|()| answer);
                    self.fetch(&name, NodeRole::Access, &entry.holders, check).await?
                }
            };
            self.write(&path, &bytes)?;
        }
        Ok(fetched)
    }

    /// Writes the side files that the nodes have `kept` or the backup has, and returns the names of the others.
    fn write_side_files(&self, manifest: &Manifest, kept: &BTreeMap<String, Vec<u8>>) -> Result<Vec<String>> {
        let mut missing = Vec::new();
        for SideFile { name, digest } in side_files(manifest, |_| None) {
            let bytes = kept.get(&name).cloned().or_else(|| self.find_in_backup(manifest, &name));
            match bytes.filter(|bytes| digest.is_none_or(|digest| digest == Digest::of(bytes))) {
                Some(bytes) => self.write(&self.out.join(name), &bytes)?,
                None => missing.push(name),
            }
        }
        Ok(missing)
    }

    /// Reads a side file of `manifest` from the backup. An ancestor's own documents become earlier ones.
    fn find_in_backup(&self, manifest: &Manifest, name: &str) -> Option<Vec<u8>> {
        let backup = self.backup;
        let number = backup.manifest.amendments.len();
        let is_ancestor = manifest.amendments.starts_with(&backup.manifest.amendments);
        let places = match name.strip_prefix(&format!("earlier/{number}/")) {
            Some(own) if is_ancestor => vec![own.to_owned()],
            // The backup may be of an amendment that was taken back.
            _ => vec![format!("earlier/{}/{name}", manifest.amendments.len()), name.to_owned()],
        };
        places.iter().find_map(|place| backup.disk.read(&backup.path.join(place)).ok())
    }

    fn copy_shared(&self) -> io::Result<()> {
        let disk = &*self.backup.disk;
        let mut batch = FileBatch::new(disk);
        for name in SHARED {
            let from = self.backup.path.join(name);
            if disk.exists(&from) {
                copy_tree(disk, &from, &self.out.join(name), &mut batch)?;
            }
        }
        batch.flush()
    }

    /// Downloads a part of the edition from the first node of this role whose answer passes `check`.
    async fn fetch<T>(
        &mut self,
        name: &str,
        role: NodeRole,
        preferred: &[NodeId],
        check: impl Fn(Vec<u8>) -> Result<T>,
    ) -> Result<T> {
        let connected = self.connected;
        let edition = self.event.edition();
        let path = format!("/v1/builds/{edition}/{name}");
        let mut nodes: Vec<&Node> = connected.cluster.nodes.iter().filter(|node| node.plays(role)).collect();
        nodes.sort_by_key(|node| (self.silent.contains(&node.id), !preferred.contains(&node.id)));
        let mut kind = ErrorKind::NotFound;
        let mut reasons = Vec::new();
        for node in nodes {
            let answer = download(connected, node, &path).await;
            let error = match answer.and_then(&check) {
                Ok(part) => return Ok(part),
                Err(error) => error,
            };
            if error.is_transient() {
                self.silent.insert(node.id);
                kind = ErrorKind::Unavailable;
            } else if error.kind == ErrorKind::Denied && kind == ErrorKind::NotFound {
                kind = ErrorKind::Denied;
            }
            reasons.push(error.of(node.id).message);
        }
        let fix = "fix the problems below and repeat the command, or find a newer backup";
        Err(OpError::new(
            kind,
            format!("no node provides {name} of build {edition}: {fix}\n{}", reasons.join("\n")),
        ))
    }

    fn read(&self, path: &Path, digest: Digest) -> Option<Vec<u8>> {
        self.backup.disk.read(path).ok().filter(|bytes| Digest::of(bytes) == digest)
    }

    fn write(&self, path: &Path, bytes: &[u8]) -> Result<()> {
        let disk = &*self.backup.disk;
        let created = disk.create_dir_all(path.parent().unwrap_or(self.out));
        let written = created.and_then(|()| disk.publish(path, bytes));
        written.context(ErrorKind::Other, format_args!("writing {}", path.display()))
    }
}

fn check_digest(bytes: &[u8], expected: Digest) -> Result<()> {
    if Digest::of(bytes) != expected {
        return Err(OpError::new(ErrorKind::Unverified, "its copy is damaged"));
    }
    Ok(())
}

async fn download(connected: &Connected, node: &Node, path: &str) -> Result<Vec<u8>> {
    let (pieces, mut arriving) = mpsc::channel::<bytes::Bytes>(1);
    let collect = async move {
        let mut answer = Vec::new();
        while let Some(piece) = arriving.recv().await
            && answer.len() < ANSWER_BYTES_MAX
        {
            answer.extend_from_slice(&piece);
        }
        answer
    };
    let (sent, answer) = tokio::join!(connected.download(node, path, pieces), collect);
    sent.map(|()| answer)
}

/// Copies a file, or a folder with all that is in it.
fn copy_tree(disk: &dyn Disk, from: &Path, to: &Path, batch: &mut FileBatch<'_>) -> io::Result<()> {
    let Ok(names) = disk.list(from) else { return batch.add(to.to_owned(), disk.read(from)?) };
    let mut whole = names.iter().filter(|name| !name.ends_with(PARTIAL_SUFFIX));
    whole.try_for_each(|name| copy_tree(disk, &from.join(name), &to.join(name), batch))
}
