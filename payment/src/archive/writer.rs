//! Copies an event from a cluster into an archive.
//!
//! Invariant: an archive is published only if no money of the build moved while it was written.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use bytes::Bytes;
use kvsvr::api::Kv;
use ticket::control::{EVENT_KEY, EventRecord, FORMAT, NAME_KEY, encode};
use ticket::digest::Digest;
use ticket::id::BuildId;
use ticket::journal::held_chunks;
use ticket::sign::SigningKey;

use super::balances::Balances;
use super::table::TableWriter;
use super::{ArchiveError, JOURNALS, SignedSummary, Summary, books_key, record_key};
use crate::books::TABLES_OF_A_BUILD;
use crate::bulk::PAIRS_PER_PAGE;
use crate::deletion::{Totals, journal_key_prefixes, record_prefixes};
use crate::keyspace;
use crate::reconcile::{Report, Sources, Stage, count_settled};

/// The event to archive.
pub struct Subject<'a> {
    /// `None` for an event that was replaced before records of past events were kept.
    pub record: Option<&'a EventRecord>,
    /// Digest of the manifest in the build directory.
    pub manifest: Digest,
    /// Result of reconciling the event in the cluster.
    pub report: &'a Report,
    /// Kinds of the report's findings.
    pub findings: Vec<String>,
    pub has_backend: bool,
}

/// Writes an archive to `path`, with the journals that the build directory has collected.
pub async fn write(
    sources: &Sources,
    subject: Subject<'_>,
    key: &SigningKey,
    path: &Path,
) -> Result<(), ArchiveError> {
    let kv = &*sources.kv;
    let build = subject.report.build;
    let balances = Balances::read(kv, build).await?;
    let partitions = sources.queue.stats_by_partition().await?.len();
    let settled = count_settled(kv, build.tag(), partitions).await?;

    let mut table = TableWriter::begin(sources.disk.draft(path)?)?;
    let mut copied = 0;
    let content = walk(kv, build, subject.record, |key, value| {
        copied += 1;
        if copied % PAIRS_PER_PAGE as u64 == 0 {
            sources.progress.tell(Stage::Rows, copied, None);
        }
        table.add(key, value)
    });
    let content = content.await?;
    add_journals(sources, &mut table)?;
    if Balances::read(kv, build).await? != balances {
        return Err(ArchiveError::Moved);
    }

    let Balances { funded, credited, refunded, payouts, .. } = balances;
    let packets = subject.report.totals.credited;
    let sign = |index: &[u8]| {
        let summary = Summary {
            format: FORMAT,
            build,
            event: subject.report.event.clone(),
            manifest: subject.manifest,
            signer: key.verifying_key(),
            archived_ms: sources.clock.now(),
            totals: Totals {
                funded,
                credited,
                refunded,
                paid: payouts.paid,
                lapsed: payouts.lapsed,
                packets,
            },
            findings: subject.findings,
            has_backend: subject.has_backend,
            data_groups: kv.data_groups(),
            settled,
            balances: balances.digest,
            content,
            index: Digest::of(index),
            index_bytes: index.len() as u64,
        };
        SignedSummary::new(&summary, key)
    };
    Ok(table.finish(sign)?)
}

fn add_journals(sources: &Sources, table: &mut TableWriter) -> io::Result<()> {
    let chunks = held_chunks(&*sources.disk, &sources.build_dir)?;
    let by_text: BTreeMap<String, _> = chunks.into_iter().map(|name| (name.to_string(), name)).collect();
    for (text, name) in by_text {
        let chunk = sources.disk.read(&name.path_in(&sources.build_dir))?;
        table.add([&[JOURNALS], text.as_bytes()].concat(), &chunk)?;
    }
    Ok(())
}

/// Returns the digest of a build's books and records in a cluster. An archive is current if its summary has
/// the same.
pub async fn content_digest(kv: &dyn Kv, build: BuildId) -> Result<Digest, ArchiveError> {
    walk(kv, build, None, |_, _| Ok(())).await
}

/// Calls `see` with the records and books of a build, in the order of an archive, and returns their digest.
/// The digest leaves out the event's own record, which is final, and what a restart of a node may add.
async fn walk(
    kv: &dyn Kv,
    build: BuildId,
    event: Option<&EventRecord>,
    mut see: impl FnMut(Vec<u8>, &[u8]) -> io::Result<()>,
) -> Result<Digest, ArchiveError> {
    let mut undigested = Vec::from(journal_key_prefixes(build));
    undigested.extend([EVENT_KEY, NAME_KEY].map(str::to_owned));
    let mut hasher = blake3::Hasher::new();
    for (key, value) in records(kv, build, event).await? {
        if !undigested.iter().any(|prefix| key.starts_with(prefix.as_bytes())) {
            digest(&mut hasher, &key, &value);
        }
        see(record_key(&key), &value)?;
    }
    for group in 0..kv.data_groups() {
        for table in TABLES_OF_A_BUILD {
            let prefix = keyspace::of_build(table, build.tag());
            let mut page = kv.scan(group, &prefix, None, PAIRS_PER_PAGE).await?;
            while let Some((last, _)) = page.last() {
                for (key, value) in &page {
                    let key = books_key(group, key);
                    digest(&mut hasher, &key, value);
                    see(key, value)?;
                }
                page = kv.scan(group, &prefix, Some(last), PAIRS_PER_PAGE).await?;
            }
        }
    }
    Ok(hasher.finalize().into())
}

async fn records(
    kv: &dyn Kv,
    build: BuildId,
    event: Option<&EventRecord>,
) -> Result<BTreeMap<Bytes, Bytes>, ArchiveError> {
    let mut records = BTreeMap::new();
    records.extend(event.map(|event| (Bytes::from(EVENT_KEY), Bytes::from(encode(event)))));
    // Reconcile checks that each user's number was derived from the name in the row.
    records.extend(kv.get(NAME_KEY.as_bytes()).await?.map(|pair| (pair.key, pair.value)));
    for prefix in record_prefixes(build) {
        let pairs = kv.range(prefix.as_bytes()).await?.pairs;
        records.extend(pairs.into_iter().map(|pair| (pair.key, pair.value)));
    }
    Ok(records)
}

fn digest(hasher: &mut blake3::Hasher, key: &[u8], value: &[u8]) {
    for part in [key, value] {
        hasher.update(&(part.len() as u64).to_be_bytes()).update(part);
    }
}
