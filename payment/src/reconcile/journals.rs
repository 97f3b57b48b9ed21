//! Checks rows against the journals, which say who received each packet, and against the claims in KvSvr.
//!
//! ```text
//!   the row's record                          result
//!   a journal gives it to the row's user      confirmed
//!   a journal gives it to another user        a difference; never credited
//!   in no journal, claimed by nobody          a difference
//!   in no journal, in the tail of a process   explained by its kill (`tail`)
//!   in no journal, otherwise claimed          unjournalled; the report is incomplete
//!     and the gap lasts several seconds       the process's journal also counts as missing
//!     and the process has no chunk            missing too: a journal has a chunk before its first packet
//!     and the process still runs              missing too: it lost nothing, so somebody else has its key
//! ```
//! Journals are collected from all nodes into the build directory. A restored cluster has lost journals, claims
//! and returns, so in slots that began before the restore any process may have claimed a record.
//!
//! Invariants:
//! - A row is never judged by claims that are older than the row: `Journals` is opened after the rows are read.
//! - Money is released only on the word of journals whose keys their nodes have endorsed.
//! - A journal is ignored for records that another process is known to have kept. Otherwise one node could take
//!   packets from any user.
//! - Memory holds the claims of the build, the names of its chunks, and the entries of one chunk.
//!
//! Limits: if an access node signs two chunks with the same number, the one collected first is trusted.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use futures_util::TryStreamExt;
use kvsvr::api::{Kv, KvError};
use ticket::claims::{Owner, SlotClaims};
use ticket::control::{EventRecord, IssuerRecord, claim_pages, decode, issuers_prefix, key_list_key};
use ticket::id::{BuildId, FileNo, SlotNo};
use ticket::journal::{ChunkName, JournalEntry, open_chunk, stored_chunks};
use ticket::keys::{KeyList, ProofMaster, endorsement};
use ticket::manifest::Manifest;
use ticket::money::Tally;
use ticket::sign::VerifyingKey;
use ticket::user::NameKey;
use world::UnixMs;

use super::audit::Auditor;
use super::plan::{Difference, PlanFiles, PlanSlice};
use super::ranked::Section;
use super::report::Finding;
use super::tail::{Claim, LOST_MS_MAX, Tail};
use super::{ReconcileError, Sources};
use crate::events::event_of;
use crate::row::Row;

/// Returns the keys that verify the journals of a build.
pub async fn issuers(kv: &dyn Kv, build: BuildId) -> Result<BTreeMap<Owner, VerifyingKey>, KvError> {
    let prefix = issuers_prefix(build);
    let read = |key: &str, value: &[u8]| {
        let (node, boot_epoch) = key.strip_prefix(&prefix)?.split_once('/')?;
        let issuer = Owner { node: node.parse().ok()?, boot_epoch: boot_epoch.parse().ok()? };
        Some((issuer, decode::<IssuerRecord>(key, value).ok()?.key))
    };
    let pairs = kv.range(prefix.as_bytes()).await?.pairs;
    // Without its key a journal is missing, which is told.
    Ok(pairs.iter().filter_map(|pair| read(&String::from_utf8_lossy(&pair.key), &pair.value)).collect())
}

/// Returns the keys of the journals that may be trusted. For a release, those are only the endorsed ones,
/// because a compromised voter could register a key of its own.
pub(super) async fn trusted_issuers(
    sources: &Sources,
    build: BuildId,
) -> Result<BTreeMap<Owner, VerifyingKey>, ReconcileError> {
    let mut keys = issuers(&*sources.kv, build).await?;
    if !sources.is_for_release {
        return Ok(keys);
    }
    let master = ProofMaster::load(&*sources.disk, &sources.build_dir.join("keys/proof.key"))?;
    let pairs = sources.kv.range(endorsement::prefix(build).as_bytes()).await?.pairs;
    let endorsed: BTreeSet<&[u8]> = pairs.iter().map(|pair| &pair.key[..]).collect();
    keys.retain(|Owner { node, boot_epoch }, key| {
        let is_endorsed = endorsed.contains(endorsement::expected(&master, *node, build, key).as_bytes());
        if !is_endorsed {
            tracing::warn!(
                "ignoring the journal of {node} (start {boot_epoch}), because the node has not endorsed its \
                 key: either the process ran version 0.1.0, or the journal is forged"
            );
        }
        is_endorsed
    });
    Ok(keys)
}

/// Returns the process of the row's node that had claimed the row's record; `None` if none had.
pub(super) fn claimant(claims: &SlotClaims, event: Option<&EventRecord>, row: &Row) -> Option<Owner> {
    let forgotten = || event?.may_lack_claims(row.slot).then_some(Owner { node: row.node, boot_epoch: 0 });
    claims.owner(row.file, row.index).filter(|owner| owner.node == row.node).or_else(forgotten)
}

/// Returns true if another process than `issuer` had claimed the entry's record, and cannot have returned it.
pub(super) fn is_foreign(
    claims: &SlotClaims,
    event: Option<&EventRecord>,
    issuer: Owner,
    entry: &JournalEntry,
) -> bool {
    claims.owner(entry.file, entry.index).is_some_and(|owner| owner != issuer)
        && !event.is_some_and(|event| event.may_lack_claims(claims.slot()))
}

fn process_name(Owner { node, boot_epoch }: &Owner) -> String {
    format!("{node} (start {boot_epoch})")
}

pub(super) struct Journals<'a> {
    sources: &'a Sources,
    manifest: &'a Manifest,
    keys: BTreeMap<Owner, VerifyingKey>,
    name_key: Option<NameKey>,
    chunks: Arc<BTreeSet<ChunkName>>,
    claims: BTreeMap<SlotNo, SlotClaims>,
    /// The records of each file that some process owns.
    owned: BTreeMap<FileNo, Vec<Range<u32>>>,
    event: Option<EventRecord>,
    /// `None` if it is missing or damaged.
    key_list: Option<KeyList>,
    /// The time before the claims were read.
    opened_at: UnixMs,
    /// Reason why a claim or a return cannot be read.
    contradiction: Option<String>,
    /// First and last issue of each process that no journal has and no tail explains.
    unjournalled: BTreeMap<Owner, (UnixMs, UnixMs)>,
    missing: BTreeSet<Owner>,
}

impl<'a> Journals<'a> {
    pub async fn open(sources: &'a Sources, manifest: &'a Manifest) -> Result<Journals<'a>, ReconcileError> {
        let keys = trusted_issuers(sources, manifest.build).await?;
        let held = stored_chunks(&*sources.disk, sources.records.path());
        let chunks = held.unwrap_or_else(|error| {
            tracing::error!(%error, "cannot list the journals in the build directory");
            BTreeSet::new()
        });
        let mut next = BTreeMap::new();
        let mut missing = BTreeSet::new();
        for name in &chunks {
            let before = next.insert(name.issuer, name.number.saturating_add(1));
            if before.unwrap_or(0) != name.number {
                missing.insert(name.issuer);
            }
        }
        let list_key = key_list_key(manifest.build);
        let stored_list = sources.kv.get(list_key.as_bytes()).await?;
        let mut journals = Journals {
            sources,
            manifest,
            keys,
            name_key: crate::names::name_key(&*sources.kv).await?,
            chunks: Arc::new(chunks),
            claims: BTreeMap::new(),
            owned: BTreeMap::new(),
            event: event_of(&*sources.kv, manifest.build).await?,
            key_list: stored_list.and_then(|pair| decode(&list_key, &pair.value).ok()),
            opened_at: sources.clock.now(),
            contradiction: None,
            unjournalled: BTreeMap::new(),
            missing,
        };
        journals.read_claims().await?;
        Ok(journals)
    }

    pub fn chunks(&self) -> Arc<BTreeSet<ChunkName>> {
        Arc::clone(&self.chunks)
    }

    pub fn name_key(&self) -> Option<NameKey> {
        self.name_key
    }

    fn is_foreign(&self, issuer: Owner, entry: &JournalEntry) -> bool {
        let file = self.manifest.file(entry.file);
        let claims = file.and_then(|file| self.claims.get(&file.entry.slot));
        claims.is_some_and(|claims| is_foreign(claims, self.event.as_ref(), issuer, entry))
    }

    fn read(&mut self, name: ChunkName) -> Vec<JournalEntry> {
        let Sources { disk, records, is_for_release, .. } = self.sources;
        // `trusted_issuers` has warned once for the whole journal, and fetching it again would not help.
        if *is_for_release && !self.keys.contains_key(&name.issuer) {
            self.missing.insert(name.issuer);
            return Vec::new();
        }
        let read = || {
            let key = self.keys.get(&name.issuer).ok_or("the process that wrote it has no trusted key")?;
            let bytes = disk.read(&name.path_in(records.path())).map_err(|error| error.to_string())?;
            open_chunk(self.manifest.build, name, &bytes, key).map_err(|error| error.to_string())
        };
        read().unwrap_or_else(|error: String| {
            tracing::error!(%name, %error, "ignoring a journal chunk that cannot be verified; delete it to fetch it again");
            self.missing.insert(name.issuer);
            Vec::new()
        })
    }

    /// Returns the entries of a chunk; none if it cannot be verified, or has records of another process.
    pub fn trusted_entries(&mut self, name: ChunkName) -> Vec<JournalEntry> {
        let entries = self.read(name);
        if entries.iter().any(|entry| self.is_foreign(name.issuer, entry)) {
            tracing::error!(%name, "ignoring a journal chunk because another process claimed its records");
            self.missing.insert(name.issuer);
            return Vec::new();
        }
        entries
    }

    /// Returns the process of the row's node that had claimed the row's record; `None` if none had.
    pub fn owner(&self, row: &Row) -> Option<Owner> {
        claimant(self.claims.get(&row.slot)?, self.event.as_ref(), row)
    }

    /// Returns the tails of the processes that have ended, whose journals have no gap and whose nodes are not
    /// revoked. `is_final` is given the last chunk of each journal, and returns false if its process runs.
    pub fn tails(&mut self, is_final: impl Fn(ChunkName) -> bool) -> BTreeMap<Owner, Tail> {
        let mut last_chunks = BTreeMap::new();
        for name in self.chunks.iter() {
            last_chunks.insert(name.issuer, *name);
        }
        last_chunks.retain(|_, last| is_final(*last));
        let claims = self.claims_of(|owner| last_chunks.contains_key(owner));
        let mut tails = BTreeMap::new();
        for (owner, claims) in claims {
            tails.extend(self.tail(last_chunks[&owner], &claims).map(|tail| (owner, tail)));
        }
        tails
    }

    /// Returns the claims of some processes, in order of time. A restore cuts claims off as a kill does, but
    /// the process went on issuing, so the slots before it are left out.
    fn claims_of(&self, is_wanted: impl Fn(&Owner) -> bool) -> BTreeMap<Owner, Vec<Claim>> {
        let mut found: BTreeMap<Owner, Vec<Claim>> = BTreeMap::new();
        for (slot, claims) in &self.claims {
            if self.event.as_ref().is_none_or(|event| event.may_lack_claims(*slot)) {
                continue;
            }
            for (place, owned) in claims.owned().filter(|(_, owned)| is_wanted(&owned.owner)) {
                let records = place.from..owned.to;
                let claim = Claim { at: owned.at_ms, file: place.file, records, held: owned.held };
                found.entry(owned.owner).or_default().push(claim);
            }
        }
        found.values_mut().for_each(|claims| claims.sort_by_key(|claim| claim.at));
        found
    }

    fn tail(&mut self, last_chunk: ChunkName, claims: &[Claim]) -> Option<Tail> {
        let owner = last_chunk.issuer;
        let alive_at = claims.last()?.at;
        // A process that only this machine cannot reach goes on claiming.
        let is_silent = alive_at.0.saturating_add(LOST_MS_MAX) <= self.opened_at.0;
        let is_replaced = self.keys.keys().any(|other| other.node == owner.node && *other > owner);
        let has_ended = is_silent || is_replaced;
        let is_revoked = self.key_list.as_ref()?.nodes.contains(&owner.node);
        if !has_ended || is_revoked || self.missing.contains(&owner) {
            return None;
        }
        let quota_per_s = self.event.as_ref()?.steering.rules.at(alive_at).quota_of(owner.node);
        Tail::of(claims, &self.trusted_entries(last_chunk), quota_per_s)
    }

    /// Classifies a row that is in no journal as explained, unjournalled or never issued.
    pub fn explain(&mut self, row: &Row, tails: &BTreeMap<Owner, Tail>, auditor: &mut Auditor<'_>) {
        let Some(owner) = self.owner(row) else {
            return auditor.difference(row, Difference::NotIssued);
        };
        auditor.report.unjournalled.accumulate(Tally::one(row.amount));
        let at = row.issued_ms;
        if tails.get(&owner).is_some_and(|tail| tail.has(row.file, row.index, at)) {
            return auditor.report.explained.add(process_name(&owner), row);
        }
        let (first, last) = self.unjournalled.entry(owner).or_insert((at, at));
        *first = (*first).min(at);
        *last = (*last).max(at);
    }

    /// Sums up the packets of a slice that a process had claimed, and that nobody got.
    pub fn skipped(&self, slice: &PlanSlice) -> Tally {
        let mut skipped = Tally::default();
        for file in slice.files() {
            for range in self.owned.get(&file).into_iter().flatten() {
                skipped.accumulate(slice.skipped(file, range.clone()));
            }
        }
        skipped
    }

    async fn read_claims(&mut self) -> Result<(), KvError> {
        let build = self.manifest.build;
        for slot in self.manifest.slots.iter().map(|slot| slot.slot) {
            let files = self.manifest.files.iter().map(|file| &file.entry).filter(|entry| entry.slot == slot);
            let prefixes = claim_pages(build, slot, files.clone().map(|entry| entry.no));
            let mut claims = SlotClaims::new(slot, files.map(|entry| (entry.no, entry.count)));
            let mut pages = kvsvr::api::pages(&*self.sources.kv, prefixes);
            while let Some(page) = pages.try_next().await? {
                for pair in page.pairs {
                    let added = claims.add_pair(build, &String::from_utf8_lossy(&pair.key), &pair.value);
                    self.contradiction =
                        added.err().map(|error| error.to_string()).or(self.contradiction.take());
                }
            }
            for (place, owned) in claims.owned() {
                self.owned.entry(place.file).or_default().push(place.from..owned.to);
            }
            self.claims.insert(slot, claims);
        }
        Ok(())
    }

    /// Reports what is missing.
    pub fn finish(mut self, auditor: &mut Auditor<'_>, running: &BTreeSet<Owner>) {
        if let Some(what) = self.contradiction {
            auditor.list_at(Section::Claims, 0);
            auditor.finding(Finding::Unreadable { what });
        }
        let begun: BTreeSet<Owner> = self.chunks.iter().map(|name| name.issuer).collect();
        for (owner, (first, last)) in &self.unjournalled {
            if !begun.contains(owner) || running.contains(owner) || LOST_MS_MAX < last.0 - first.0 {
                self.missing.insert(*owner);
            }
        }
        auditor.report.missing_journals = self.missing.iter().map(process_name).collect();
    }
}

/// Returns every issue in the collected journals of a build, with the process that made it.
pub async fn issues(sources: &Sources) -> Result<Vec<(Owner, JournalEntry)>, ReconcileError> {
    let plan = PlanFiles::of(sources)?;
    let mut journals = Journals::open(sources, &plan.manifest).await?;
    let mut issues = Vec::new();
    for name in journals.chunks().iter() {
        issues.extend(journals.read(*name).into_iter().map(|entry| (name.issuer, entry)));
    }
    Ok(issues)
}
