//! Reads new chunks of the journals, and schedules a lookup for each record that they issue.
//!
//! Invariants: each chunk counts once, also if a round fails. A chunk is ignored if its node has not endorsed
//! its key, or if another process had claimed one of its records. Otherwise one voter or one node could take
//! packets from any user. A record that was issued twice is found, whichever shares its users are in.

use std::collections::{BTreeMap, BTreeSet};

use ticket::control::EventRecord;
use ticket::id::{PacketId, UserId};
use ticket::journal::{ChunkName, JournalEntry, open_chunk};

use super::Follower;
use super::lookups::Lookup;
use super::marks::Spot;
use super::outcome::{FollowError, Stop};
use crate::cores;
use crate::reconcile::journals::{is_foreign, trusted_issuers};
use crate::reconcile::report::Finding;

/// Entries after which a round reads no further chunk.
const ENTRIES_PER_ROUND: usize = 16_384;
const CHUNKS_PER_ROUND: usize = if cfg!(test) { 3 } else { 1_024 };

fn spot_of(entry: &JournalEntry) -> Spot {
    Spot { file: entry.file, index: entry.index }
}

impl Follower {
    pub(super) async fn take_chunks(&mut self) -> Result<(), FollowError> {
        let names: Vec<ChunkName> = self.chunks.iter().rev().take(CHUNKS_PER_ROUND).copied().collect();
        if names.is_empty() {
            return Ok(());
        }
        // An earlier edition would drop the entries of an amendment's files.
        let event = self.event().await?;
        if names.iter().any(|name| !self.issuers.contains_key(&name.issuer)) {
            self.issuers = trusted_issuers(&self.sources, self.records.manifest().build).await?;
        }
        let mut chunks = Vec::new();
        let mut entries = 0;
        let share = self.share();
        for some in names.chunks(cores::count()) {
            for (name, chunk) in cores::map(some.to_vec(), |name| (name, self.read_chunk(name))) {
                entries += chunk.as_ref().map_or(0, Vec::len);
                chunks.push((name, chunk));
            }
            if ENTRIES_PER_ROUND * share.count as usize <= entries {
                break;
            }
        }
        chunks.reverse();
        self.refuse_foreign(&mut chunks, event.as_ref()).await?;
        let trusted = chunks.iter().filter_map(|(_, chunk)| chunk.as_ref().ok()).flatten();
        self.issue(trusted.copied().collect()).await?;
        self.chunks.truncate(self.chunks.len() - chunks.len());
        for (name, chunk) in chunks {
            if let Err(error) = chunk {
                tracing::error!(%name, %error, "ignoring a journal chunk; its packets wait as unjournalled");
                self.ignored_chunks += 1;
            } else {
                self.killed.note_chunk(name);
            }
        }
        Ok(())
    }

    fn read_chunk(&self, name: ChunkName) -> Result<Vec<JournalEntry>, String> {
        let key = self.issuers.get(&name.issuer).ok_or("its process has no endorsed key")?;
        let bytes = self.sources.disk.read(&name.path_in(self.sources.records.path()));
        let bytes = bytes.map_err(|error| error.to_string())?;
        open_chunk(self.records.manifest().build, name, &bytes, key).map_err(|error| error.to_string())
    }

    async fn refuse_foreign(
        &self,
        chunks: &mut [(ChunkName, Result<Vec<JournalEntry>, String>)],
        event: Option<&EventRecord>,
    ) -> Result<(), FollowError> {
        let entries = chunks.iter().filter_map(|(_, chunk)| chunk.as_ref().ok()).flatten();
        let files: BTreeSet<_> = entries.map(|entry| entry.file).collect();
        let claims = self.records.claims(&*self.sources.kv, files).await?;
        for (name, chunk) in chunks {
            let is_of_another = |entry: &JournalEntry| {
                claims.get(&entry.file).is_some_and(|claims| is_foreign(claims, event, name.issuer, entry))
            };
            if chunk.iter().flatten().any(is_of_another) {
                *chunk = Err("another process claimed its records".to_owned());
            }
        }
        Ok(())
    }

    /// Cedes the records of other shares' users. Returns the other entries, and those that issue an own record again.
    fn keep_own(&mut self, mut entries: Vec<JournalEntry>) -> Vec<JournalEntry> {
        entries.retain(|entry| {
            let spot = spot_of(entry);
            let is_own = self.known.share.has(entry.user) || self.known.is_issued(spot);
            if !is_own && self.records.has(spot) {
                self.known.cede(spot);
            }
            is_own
        });
        entries
    }

    /// Records these issues. After a failed call to the KV, it can be repeated.
    async fn issue(&mut self, entries: Vec<JournalEntry>) -> Result<(), FollowError> {
        let entries = self.keep_own(entries);
        let planned = self.records.packets(entries.iter().map(spot_of))?;
        // The user of a record that is done is known only from its row.
        let done = planned.iter().filter(|(spot, _)| self.known.is_done(**spot));
        let done: Vec<PacketId> = done.map(|(_, packet)| packet.id).collect();
        let rows = self.read_rows(&done).await?;
        let winners: BTreeMap<PacketId, UserId> = rows.iter().map(|row| (row.packet, row.user)).collect();
        let now = self.sources.clock.uptime();
        for entry in entries {
            let spot = spot_of(&entry);
            let Some(packet) = planned.get(&spot).map(|planned| planned.id) else { continue };
            match winners.get(&packet).copied().or_else(|| self.known.issue(spot, entry.user)) {
                Some(first) => {
                    self.found(Stop::Finding(Finding::Issued { packet, users: [first, entry.user] }))?
                }
                None if self.known.is_ceded(spot) => self.found(Stop::IssuedElsewhere { packet })?,
                None => self.lookups.add(now, Lookup { spot, packet, reads: 0 }),
            }
        }
        Ok(())
    }
}
