//! The files that finance takes out: winners, statements, ledger, tax, the report, the archive, and banks' files.
//!
//! Invariants: they are kept in the backup store, so they outlast this machine and the event's deletion. Each export of
//! a bank's file is handed out once, and only while all its orders may be paid.

use std::path::Path;
use std::sync::Arc;

use admin::backup::{Blob, Papers, files_below};
use admin::error::{Context, ErrorKind, OpError, Result};
use finance::hand_list;
use serde::{Deserialize, Serialize};
use ticket::digest::Digest;
use ticket::id::BuildId;
use world::UnixMs;
use world::disk::{Disk, RealDisk};
use world::rng::random_hex;

use crate::clerk::{self, Words};
use crate::context::{Desk, Scratch, Writing};
use crate::wish::export_again;

/// The folder of the banks' files among an event's downloads.
pub(crate) const BANK: &str = "bank";
/// The note that `event finish` puts beside files while winners are unpaid.
const PROVISIONAL: &str = "PROVISIONAL.txt";
const TAKEN_BYTES: usize = 8;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Download {
    pub name: String,
    pub blob: Blob,
    pub made_ms: UnixMs,
    /// True if it was written before the event was finished.
    pub is_provisional: bool,
    /// Only a bank's file has this. Version 0.4.0 recorded none, so its files count as handed out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub handover: Option<Handover>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Handover {
    /// The file's number in the cash book.
    pub number: u32,
    /// The id of the instruction that has written it.
    pub instruction: String,
    /// A random word of the request that has got the file. Of two treasuries, only one can store its own.
    pub taken: Option<String>,
}

impl Download {
    fn is_offered(&self) -> bool {
        let is_orders = self.name.starts_with(BANK) && !self.name.ends_with(".sig");
        !is_orders || self.handover.as_ref().is_some_and(|handover| handover.taken.is_none())
    }
}

fn note_name(build: BuildId, name: &str) -> String {
    format!("downloads/{build}/{}", Digest::of(name.as_bytes()))
}

pub(crate) fn list(papers: &Papers, build: BuildId) -> Result<Vec<Download>> {
    let mut downloads: Vec<Download> = papers.notes(&format!("downloads/{build}/"))?.into_values().collect();
    downloads.retain(Download::is_offered);
    downloads.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(downloads)
}

/// Returns a file for a download. A bank's file is then no longer offered.
pub(crate) async fn take(desk: &Desk, build: BuildId, name: &str, secret: &str) -> Result<Blob> {
    let find = || {
        let found: Option<Download> = desk.papers.note(&note_name(build, name))?;
        let found = found.context(ErrorKind::NotFound, "the event has no such file")?;
        if !found.is_offered() {
            let message = "this file has been handed out, and a bank would pay it again: a second copy needs a new request";
            return Err(OpError::new(ErrorKind::Refused, message));
        }
        Ok(found)
    };
    let Download { blob, handover, .. } = find()?;
    let Some(handover) = handover else { return Ok(blob) };
    let scratch = Scratch::new(desk)?;
    let check =
        export_again(handover.number, &scratch.0).option("build", clerk::directory(desk, build).await?);
    clerk::ask(desk, &check.word("--dry-run"), Some(secret)).await?;

    let _filing = desk.filing.lock().await;
    let mut download = find()?;
    let word = random_hex(TAKEN_BYTES).context(ErrorKind::Other, "naming the download")?;
    download.handover = download.handover.map(|handover| Handover { taken: Some(word), ..handover });
    desk.papers.set_note(&note_name(build, name), &download).await?;
    Ok(download.blob)
}

/// Keeps a file under this name, in place of an earlier one.
pub(crate) async fn keep(
    desk: &Desk,
    build: BuildId,
    (name, file): (String, &Path),
    is_provisional: bool,
    handover: Option<Handover>,
) -> Result<()> {
    let note = note_name(build, &name);
    let earlier: Option<Download> = desk.papers.note(&note)?;
    // An instruction that is repeated must not offer its file a second time.
    let both = earlier.as_ref().and_then(|earlier| earlier.handover.as_ref()).zip(handover.as_ref());
    if both.is_some_and(|(earlier, new)| earlier.instruction == new.instruction) {
        return Ok(());
    }
    let blob = desk.papers.put_file(file).await?;
    desk.papers
        .set_note(&note, &Download { name, blob, made_ms: desk.now(), is_provisional, handover })
        .await?;
    match earlier {
        Some(earlier) => desk.papers.remove_blob(&earlier.blob).await,
        None => Ok(()),
    }
}

/// Keeps all files that a command has written to `out`. A list for paying by hand that it has not written is paid.
pub(crate) async fn keep_all(desk: &Desk, build: BuildId, out: &Path, is_provisional: bool) -> Result<()> {
    let entries = RealDisk.list(out).context(ErrorKind::Other, out.display())?;
    for Download { name, blob, .. } in list(&desk.papers, build)? {
        if hand_list::is_file_name(&name) && !entries.contains(&name) {
            desk.papers.remove_note(&note_name(build, &name)).await?;
            desk.papers.remove_blob(&blob).await?;
        }
    }
    for name in entries.iter().flat_map(|entry| files_below(&RealDisk, out, entry)) {
        if name != PROVISIONAL {
            let file = out.join(&name);
            keep(desk, build, (name, &file), is_provisional, None).await?;
        }
    }
    Ok(())
}

/// Writes an event's files as the books are now. It changes nothing in the cluster.
pub(crate) async fn write(desk: &Desk, build: BuildId) -> Result<()> {
    let scratch = Scratch::new(desk)?;
    let words = Words::of("treasury files").option("build", clerk::directory(desk, build).await?);
    let printed = clerk::ask(desk, &words.option("out", &scratch.0), None).await?;
    keep_all(desk, build, &scratch.0, printed["is_final"] != true).await
}

/// Starts [`write`]. If it is running, it runs once more, because it may have read the books already.
pub(crate) fn start_writing(desk: &Arc<Desk>, build: BuildId) {
    let mut writing = desk.writing.lock();
    if let Some(Writing::Running { is_outdated }) = writing.get_mut(&build) {
        *is_outdated = true;
        return;
    }
    writing.insert(build, Writing::Running { is_outdated: false });
    let desk = Arc::clone(desk);
    tokio::spawn(async move {
        loop {
            let written = Box::pin(write(&desk, build)).await;
            let mut writing = desk.writing.lock();
            if let Some(Writing::Running { is_outdated: true }) = writing.remove(&build) {
                writing.insert(build, Writing::Running { is_outdated: false });
                continue;
            }
            writing.extend(written.err().map(|error| (build, Writing::Failed(error.to_body().error))));
            return;
        }
    });
}
