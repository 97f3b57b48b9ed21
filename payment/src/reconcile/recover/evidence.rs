//! Compares what a build directory remembers with the books: its payout log, and its journals of issue.
//!
//! Invariant: nothing is written. A logged row counts only if a purse with finance's signature lists it.

use std::collections::{BTreeMap, BTreeSet};

use kvsvr::api::Kv;
use ticket::id::SlotNo;
use ticket::journal::{ChunkName, Issues, read_chunk, stored_chunks};
use ticket::money::{Fen, Tally};
use ticket::sign::VerifyingKey;
use ticket::user::Login;
use world::{NodeId, UnixMs};

use super::error::RecoverError;
use super::records::Records;
use crate::payout::id::PurseId;
use crate::payout::log::{Addition, Entry, PayoutLog};
use crate::payout::purse::{Credit, NoteKind, Purse};
use crate::payout::store::{self, Purses};
use crate::places::Places;
use crate::reconcile::journals::trusted_issuers;
use crate::reconcile::{Sources, Stage};
use crate::row::{Row, RowState};
use crate::{bulk, keyspace};

/// The content of a payout log, compared with the books.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogSurvey {
    /// The distinct packets that the log has released.
    pub logged: Tally,
    /// Those of them that no purse holds.
    pub missing: Tally,
    /// The slots of the missing packets.
    pub slots: BTreeSet<SlotNo>,
    /// The last time at which a logged packet was opened.
    pub newest_ms: Option<UnixMs>,
    /// Money that is known to be released, and that this log lacks.
    pub unlogged: Fen,
    /// The highest ceiling under which anything was released.
    pub ceiling: Fen,
    /// True if the log has orders, results or lapses that the books lack.
    pub has_newer_orders: bool,
    /// The time of the last export in the log.
    pub exported_ms: Option<UnixMs>,
    /// True if the books have a later export.
    pub lacks_export: bool,
    /// True if a payer has found that the back end disagrees with a purse.
    pub has_stopped_purse: bool,
    pub has_refund: bool,
    /// The logged opens that were not released, and that the books lack.
    pub lost_opens: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WinState {
    /// The books have no row: the packet was never opened, or its open was lost.
    Unbooked,
    Unreleased,
    Released,
}

/// A packet that a journal gives to a user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Win {
    /// The row of an unbooked packet has no times, because journals keep none.
    pub row: Row,
    /// False if the row may lack its user's name, because neither the books nor the journal have it.
    pub has_login: bool,
    pub state: WinState,
    /// False if the cluster has no endorsed key of the journal, as for a process that began after the snapshot.
    pub is_endorsed: bool,
}

pub struct Evidence<'a> {
    pub(super) sources: &'a Sources,
    pub(super) log: PayoutLog,
    pub(super) records: Records<'a>,
    signer: VerifyingKey,
    /// The packets that were found in purses. A purse never loses a packet, so they are not looked up again.
    released: Places,
    /// The log's files that a survey has found to need no replay.
    pub(super) booked_files: BTreeSet<String>,
}

impl<'a> Evidence<'a> {
    pub fn open(sources: &'a Sources, signer: VerifyingKey) -> Result<Evidence<'a>, RecoverError> {
        let log = PayoutLog::of(sources.records.clone());
        let records = Records::open(sources)?;
        Ok(Evidence {
            sources,
            log,
            records,
            signer,
            released: Places::default(),
            booked_files: BTreeSet::new(),
        })
    }

    pub(super) fn kv(&self) -> &'a dyn Kv {
        &*self.sources.kv
    }

    /// Reads the whole payout log.
    pub async fn survey(&mut self) -> Result<LogSurvey, RecoverError> {
        let in_books = store::sums(self.kv(), self.records.manifest().build).await?.released;
        let mut survey = LogSurvey::default();
        let mut logged = Places::default();
        let mut missing = Places::default();
        let mut gap_max: u64 = 0;
        for name in self.log.names()? {
            match self.log.read(&name)? {
                Entry::Release { before, ceiling, additions } => {
                    // Whatever the books held then was released at a lower total, and so precedes this file.
                    gap_max = gap_max.max(before.get().saturating_sub(survey.logged.fen.get()));
                    survey.ceiling = survey.ceiling.max(ceiling);
                    for row in additions.iter().flat_map(|it| &it.rows).filter(|row| logged.insert(row)) {
                        survey.logged.accumulate(Tally::one(row.amount));
                        survey.newest_ms = survey.newest_ms.max(Some(row.opened_ms));
                    }
                    let rows = self.missing_rows(&name, additions).await?;
                    for row in rows.iter().filter(|row| missing.insert(row)) {
                        survey.missing.accumulate(Tally::one(row.amount));
                        survey.slots.insert(row.slot);
                    }
                    self.booked_files.extend(rows.is_empty().then_some(name));
                }
                Entry::Purses(images) => {
                    survey.exported_ms = survey.exported_ms.max(last_export(&images));
                    survey.has_newer_orders |= !self.newer(images).await?.is_empty();
                }
                Entry::Refund => survey.has_refund = true,
                Entry::Reviews(..) => {}
            }
        }
        for rows in self.log.opens()? {
            let rows = rows?;
            let stored = stored_rows(self.kv(), &rows).await?;
            for (row, _) in rows.iter().zip(stored).filter(|(_, stored)| stored.is_none()) {
                survey.lost_opens += u64::from(missing.insert(row));
                survey.slots.insert(row.slot);
            }
        }
        let released = in_books.get().saturating_add(survey.missing.fen.get());
        survey.unlogged = Fen::new(released.saturating_sub(survey.logged.fen.get()).max(gap_max));
        let mut purses = Purses::new(self.kv(), self.records.manifest().build);
        while let Some(page) = purses.next_page().await? {
            survey.lacks_export |= last_export(&page) > survey.exported_ms;
            survey.has_stopped_purse |= page.iter().any(|purse| purse.note_kind() == Some(NoteKind::Stopped));
        }
        Ok(survey)
    }

    /// Returns each user's purse as far as the log alone knows it.
    pub fn logged_purses(&self) -> Result<BTreeMap<Login, Purse>, RecoverError> {
        let mut purses: BTreeMap<Login, Purse> = BTreeMap::new();
        for name in self.log.names()? {
            let images = match self.log.read(&name)? {
                Entry::Release { additions, .. } => {
                    additions.into_iter().map(|it| Purse::new(it.release)).collect()
                }
                Entry::Purses(images) => images,
                Entry::Refund | Entry::Reviews(..) => Vec::new(),
            };
            for image in images {
                let known = purses.entry(image.release.login).or_insert_with(|| image.clone());
                *known = known.joined(&image);
                if image.release.total() > known.release.total() {
                    known.release = image.release;
                }
            }
        }
        Ok(purses)
    }

    /// Returns the logged opens that were not released at once.
    pub fn logged_opens(&self) -> Result<Vec<Row>, RecoverError> {
        let mut seen = Places::default();
        let mut opens = Vec::new();
        for rows in self.log.opens()? {
            opens.extend(rows?.into_iter().filter(|row| seen.insert(row)));
        }
        Ok(opens)
    }

    /// Returns the rows of one file of the log that their users' purses lack.
    pub(super) async fn missing_rows(
        &mut self,
        name: &str,
        additions: Vec<Addition>,
    ) -> Result<Vec<Row>, RecoverError> {
        let ids: Vec<PurseId> = additions.iter().map(|addition| addition.release.purse()).collect();
        let purses = store::purses(self.kv(), &ids).await?;
        let mut missing = Vec::new();
        for (Addition { release, mut rows }, purse) in additions.into_iter().zip(purses) {
            for row in rows.extract_if(.., |row| holds(purse.as_ref(), row)) {
                self.released.insert(&row);
            }
            if rows.is_empty() {
                continue;
            }
            let is_listed = |row: &Row| {
                let credit = Credit { packet: row.packet, slot: row.slot, amount: row.amount };
                row.login() == release.login && release.credits.contains(&credit)
            };
            let is_own = release.build == self.records.manifest().build && release.is_signed_by(&self.signer);
            if !is_own || !rows.iter().all(is_listed) {
                return Err(self.log.unreadable(name, "it does not bear this build's signature").into());
            }
            missing.extend(rows);
        }
        Ok(missing)
    }

    /// Returns those of the logged purses that have something which the books lack.
    pub(super) async fn newer(&self, images: Vec<Purse>) -> Result<Vec<Purse>, RecoverError> {
        let stored = stored_purses(self.kv(), &images).await?;
        let if_newer = |(image, stored): (Purse, Option<Purse>)| {
            stored.is_none_or(|stored| stored.joined(&image) != stored).then_some(image)
        };
        Ok(images.into_iter().zip(stored).filter_map(if_newer).collect())
    }

    /// Calls `see` with each packet in the journals, unless the books have rejected it or give it to another user.
    /// A packet that was found in a purse before counts as released, whoever has it.
    pub async fn each_win(&mut self, see: &mut (dyn FnMut(Win) + Send)) -> Result<(), RecoverError> {
        let sources = self.sources;
        let build = self.records.manifest().build;
        let keys = trusted_issuers(sources, build).await?;
        let names = stored_chunks(&*sources.disk, sources.records.path());
        let names = names.map_err(|error| RecoverError::Damaged(format!("listing the journals: {error}")))?;
        for (done, name) in (1..).zip(&names) {
            let key = keys.get(&name.issuer);
            let issues = self.read_issues(*name, key);
            let has_login = issues.with_logins().next().is_some_and(|(_, login)| login.is_some());
            let is_endorsed = key.is_some();
            let mut issued = self.rows_of(&issues, name.issuer.node)?;
            for row in issued.extract_if(.., |row| self.released.contains(row)) {
                see(Win { row, has_login, state: WinState::Released, is_endorsed });
            }
            let stored = stored_rows(self.kv(), &issued).await?;
            let mut booked = Vec::new();
            for (row, stored) in issued.into_iter().zip(stored) {
                match stored {
                    None => see(Win { row, has_login, state: WinState::Unbooked, is_endorsed }),
                    Some(stored) => booked.extend(accepted_as(&Row { name: stored.name, ..row }, stored)),
                }
            }
            let ids: Vec<PurseId> = booked.iter().map(|row| PurseId::of(build, &row.login())).collect();
            let purses = store::purses(self.kv(), &ids).await?;
            for (row, purse) in booked.into_iter().zip(purses) {
                let mut state = WinState::Unreleased;
                if holds(purse.as_ref(), &row) {
                    state = WinState::Released;
                    self.released.insert(&row);
                }
                see(Win { row, has_login: true, state, is_endorsed });
            }
            sources.progress.tell(Stage::Journals, done, Some(names.len() as u64));
        }
        Ok(())
    }

    /// Returns the content of a chunk; nothing if it is damaged, which reconcile reports.
    fn read_issues(&self, name: ChunkName, key: Option<&VerifyingKey>) -> Issues {
        let build = self.records.manifest().build;
        let bytes = self.sources.disk.read(&name.path_in(self.sources.records.path())).unwrap_or_default();
        read_chunk(build, name, &bytes, key).unwrap_or_else(|error| {
            tracing::warn!(%error, "ignoring a journal chunk; its winners are missing from the account");
            Issues::default()
        })
    }

    /// Returns a row for each planned packet that a node has issued.
    fn rows_of(&mut self, issues: &Issues, node: NodeId) -> Result<Vec<Row>, RecoverError> {
        let mut entries: Vec<_> = issues.with_logins().collect();
        entries.sort_by_cached_key(|(entry, _)| (entry.file, entry.index));
        let mut rows = Vec::new();
        for (entry, login) in entries {
            let Some((_, packet)) = self.records.read(entry.file, entry.index)? else { continue };
            rows.push(Row {
                packet: packet.id,
                user: entry.user,
                name: login.and_then(Login::name),
                amount: packet.amount,
                slot: packet.position.slot,
                file: entry.file,
                index: entry.index,
                key: packet.key,
                node,
                state: RowState::Pending,
                issued_ms: UnixMs::default(),
                opened_ms: UnixMs::default(),
            });
        }
        Ok(rows)
    }
}

fn last_export(purses: &[Purse]) -> Option<UnixMs> {
    let orders = purses.iter().flat_map(|purse| &purse.orders);
    orders.filter(|order| order.by_file).map(|order| order.made_ms).max()
}

fn holds(purse: Option<&Purse>, row: &Row) -> bool {
    purse.is_some_and(|purse| purse.release.credits.iter().any(|credit| credit.packet == row.packet))
}

/// Returns a stored row if it is the expected one, and is not rejected.
pub(super) fn accepted_as(expected: &Row, stored: Row) -> Option<Row> {
    (stored.state.accepted() && stored.is_of(&expected.opening())).then_some(stored)
}

/// Reads what the books have for the packets of these rows.
pub(super) async fn stored_rows(kv: &dyn Kv, rows: &[Row]) -> Result<Vec<Option<Row>>, RecoverError> {
    let values = bulk::read(kv, rows.iter().map(|row| keyspace::row(row.packet)).collect()).await?;
    let mut stored = Vec::with_capacity(rows.len());
    for (row, value) in rows.iter().zip(values) {
        let decoded = value.map(|bytes| Row::decode(row.packet, &bytes)).transpose();
        stored.push(decoded.map_err(|error| RecoverError::Damaged(error.to_string()))?);
    }
    Ok(stored)
}

/// Reads what the books have for the users of these purses.
pub(super) async fn stored_purses(kv: &dyn Kv, purses: &[Purse]) -> Result<Vec<Option<Purse>>, RecoverError> {
    let ids: Vec<PurseId> = purses.iter().map(Purse::id).collect();
    Ok(store::purses(kv, &ids).await?)
}
