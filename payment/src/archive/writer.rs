//! Copies an event from a cluster into an archive.
//!
//! Invariant: an archive is published only if no money of the build moved while it was written.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use bytes::Bytes;
use kvsvr::api::Kv;
use ticket::control::{
    ClaimKind, ClaimPlace, EVENT_KEY, EventRecord, FORMAT, NAME_KEY, decode, encode, exposures_key,
};
use ticket::digest::Digest;
use ticket::id::BuildId;
use ticket::journal::stored_chunks;
use ticket::sign::SigningKey;

use super::balances::Balances;
use super::reader::Archive;
use super::table::TableWriter;
use super::{ArchiveError, JOURNALS, SignedSummary, Summary, books_key, record_key};
use crate::balance::{self, BalanceBook};
use crate::books::TABLES_OF_A_BUILD;
use crate::bulk::PAIRS_PER_PAGE;
use crate::deletion::{Totals, booked_key, journal_key_prefixes, record_prefixes};
use crate::keyspace;
use crate::payout::mandate::{Mandate, mandate_key};
use crate::reconcile::{Report, SettledCount, Sources, Stage};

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
    let mut settled = SettledCount::begin(kv, build.tag(), partitions).await?;

    let mut table = TableWriter::begin(sources.disk.draft(path)?)?;
    let mut copied = 0;
    let records = records(kv, build, subject.record).await?;
    let content = walk(kv, build, records, Some(&mut settled), |key, value| {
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
            settled: settled.by_partition(),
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
    let chunks = stored_chunks(&*sources.disk, sources.records.path())?;
    let by_text: BTreeMap<String, _> = chunks.into_iter().map(|name| (name.to_string(), name)).collect();
    for (text, name) in by_text {
        let chunk = sources.disk.read(&name.path_in(sources.records.path()))?;
        table.add([&[JOURNALS], text.as_bytes()].concat(), &chunk)?;
    }
    Ok(())
}

/// Returns true if the cluster has the books and records of an archive, apart from nodes' late reports and
/// treasurers' grants. The signed digest covers those too, so they are taken from the archive.
pub async fn is_current(archive: &Archive, kv: &dyn Kv) -> Result<bool, ArchiveError> {
    let build = archive.summary().build;
    let mandate = mandate_key(build);
    let mut compared = records(kv, build, None).await?;
    compared.retain(|key, _| !may_arrive_late(build, key));
    for (key, archived) in records(archive, build, None).await? {
        let is_same_mandate = key == mandate
            && compared.get(&key).is_some_and(|stored| agree_but_for_grants(stored, &archived));
        if is_same_mandate || may_arrive_late(build, &key) {
            compared.insert(key, archived);
        }
    }
    let content = walk(kv, build, compared, None, |_, _| Ok(())).await?;
    Ok(content == archive.summary().content)
}

/// Returns true for a record that a node writes in its own time, which is after the refund if it was slow or
/// cut off: its page views, its unissued records, or the note that deposits are booked. None of them moves money.
fn may_arrive_late(build: BuildId, key: &[u8]) -> bool {
    let key = String::from_utf8_lossy(key);
    let is_return = matches!(ClaimPlace::parse(build, &key), Some((_, ClaimKind::Return)));
    is_return || key.starts_with(&exposures_key(build)) || key == booked_key(build)
}

/// Compares two stored mandates. A follower gives up its grant whenever it notices the event's end.
fn agree_but_for_grants(one: &[u8], other: &[u8]) -> bool {
    let read = |bytes: &[u8]| {
        let mandate: Mandate = decode("the mandate", bytes).ok()?;
        Some(Mandate { grants: Vec::new(), ..mandate })
    };
    read(one).is_some_and(|one| Some(one) == read(other))
}

/// Calls `see` with these records and the books of a build, in the order of an archive, and returns their digest.
/// The digest leaves out the event's own record, which is final, and what a restart of a node may add.
async fn walk(
    kv: &dyn Kv,
    build: BuildId,
    records: BTreeMap<Bytes, Bytes>,
    mut settled: Option<&mut SettledCount>,
    mut see: impl FnMut(Vec<u8>, &[u8]) -> io::Result<()>,
) -> Result<Digest, ArchiveError> {
    let mut undigested = Vec::from(journal_key_prefixes(build));
    undigested.extend([EVENT_KEY, NAME_KEY].map(str::to_owned));
    let mut hasher = blake3::Hasher::new();
    for (key, value) in records {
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
                    if let Some(settled) = &mut settled {
                        settled.add(key, value);
                    }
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
    let own = BalanceBook::read(kv).await?.entries_of(build).into_iter();
    records.extend(own.map(|(number, entry)| (balance::key(number).into(), encode(&entry).into())));
    Ok(records)
}

fn digest(hasher: &mut blake3::Hasher, key: &[u8], value: &[u8]) {
    for part in [key, value] {
        hasher.update(&(part.len() as u64).to_be_bytes()).update(part);
    }
}
