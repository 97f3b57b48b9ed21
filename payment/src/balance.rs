//! The sponsors' part of the cash book: what each has paid in, what events hold of that, and what went back.
//!
//! ```text
//!   hongbao/balance/<number>     one entry, with a line for each change of a sponsor's account
//!
//!   deposit --> balance --reserved by a plan--> packets --spent--> winners
//!                 |  ^-------- the rest, at the refund ---'
//!                 '--> transferred back, taken back, or carried over to another event
//! ```
//! A sponsor has an account in each event, and a statement offers that account's balance. So no two statements offer
//! the same money.
//!
//! Invariants: entries are numbered without gaps and only added, so a writer that takes the next number has seen all
//! others. They outlast the deletion of their event.
//!
//! Not here: who may add an entry (crate `node`).

mod account;
pub mod booking;
pub mod funding;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use kvsvr::api::{Kv, KvError};
use serde::{Deserialize, Serialize};
use ticket::control::{FORMAT, decode};
use ticket::digest::Digest;
use ticket::id::BuildId;
use ticket::manifest::Manifest;
use ticket::money::Fen;
use world::UnixMs;

pub use self::account::{Change, Holder, Movement, MovementKind, Returns, SponsorAccount};
use crate::cash::{self, CashBook};
use crate::refund::{self, RefundError, Shares, SponsorShares, Statement};

pub const PREFIX: &str = "hongbao/balance/";
/// Maximum number of sponsors in one entry, which has to fit into one write.
const SPONSORS_PER_ENTRY: usize = 500;

pub fn key(number: usize) -> String {
    format!("{PREFIX}{number:010}")
}

/// A sponsor's id, and a change of its account.
pub type Line = (u32, Change);

/// The accounts of one event, by the sponsors' ids.
pub type Accounts = BTreeMap<u32, SponsorAccount>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub format: u32,
    pub booked_ms: UnixMs,
    pub build: BuildId,
    /// The id of the build's event.
    pub event: String,
    /// The digest of the manifest whose deposits and reservations are booked once this entry is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<Digest>,
    /// Empty in the entry that precedes a launch.
    pub lines: Vec<Line>,
}

impl Entry {
    pub fn new(build: BuildId, event: &str, booked_ms: UnixMs, lines: Vec<Line>) -> Entry {
        Entry { format: FORMAT, booked_ms, build, event: event.to_owned(), plan: None, lines }
    }

    /// Divides lines into entries. All lines of a sponsor stay together.
    fn several(manifest: &Manifest, now: UnixMs, lines: &[Line]) -> Vec<Entry> {
        let by_sponsor: Vec<&[Line]> = lines.chunk_by(|one, next| one.0 == next.0).collect();
        let entry = |some: &[&[Line]]| Entry::new(manifest.build, &manifest.event, now, some.concat());
        by_sponsor.chunks(SPONSORS_PER_ENTRY).map(entry).collect()
    }

    /// Returns true if it changes an account of this build.
    fn concerns(&self, build: BuildId) -> bool {
        let takes_from =
            |(_, change): &Line| matches!(change, Change::CarriedIn { from, .. } if *from == build);
        self.build == build || self.lines.iter().any(takes_from)
    }
}

/// One event's part of the book.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EventAccounts {
    pub event: String,
    plan: Option<Digest>,
    pub accounts: Accounts,
}

impl EventAccounts {
    /// Returns true once the event's refund is booked, after which no plan changes its reservations.
    pub fn is_settled(&self) -> bool {
        self.accounts.values().any(SponsorAccount::is_settled)
    }

    /// Returns true if this manifest's deposits and reservations need no booking.
    pub fn has_plan(&self, manifest: Digest) -> bool {
        self.plan == Some(manifest) || self.is_settled()
    }

    fn held(&self) -> Fen {
        total(self.accounts.values().map(SponsorAccount::held))
    }

    /// Returns the most that is due to others than the company itself, if winners have got `spent`.
    pub fn due(&self, spent: Fen) -> Fen {
        total([due(&self.accounts), self.held().checked_sub(spent).unwrap_or_default()])
    }
}

/// Adds up the balances of others than the company itself.
pub fn due(accounts: &Accounts) -> Fen {
    total(accounts.values().filter(|account| !account.holder.is_own_funds()).map(SponsorAccount::balance))
}

/// Adds to a statement the sponsors who have paid for an amendment that was taken back, and so have no batch.
pub fn add_sponsors(statement: &mut Statement, accounts: &Accounts) {
    let listed: BTreeSet<u32> = statement.sponsors.iter().map(|line| line.sponsor_id).collect();
    for (sponsor_id, account) in accounts.iter().filter(|(sponsor_id, _)| !listed.contains(sponsor_id)) {
        let sponsor = account.holder.name.clone();
        statement.sponsors.push(SponsorShares {
            sponsor_id: *sponsor_id,
            sponsor,
            shares: Shares::default(),
        });
    }
}

/// Adds up amounts. The planner bounds each, so that only a forged entry could reach the maximum.
pub fn total(amounts: impl IntoIterator<Item = Fen>) -> Fen {
    ticket::money::sum(amounts).unwrap_or(Fen::MAX)
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BalanceBook {
    entries: BTreeMap<usize, Entry>,
    events: BTreeMap<BuildId, EventAccounts>,
}

impl BalanceBook {
    pub async fn read(kv: &dyn Kv) -> Result<BalanceBook, KvError> {
        let mut entries = BTreeMap::new();
        for pair in kv.range(PREFIX.as_bytes()).await?.pairs {
            let key = String::from_utf8_lossy(&pair.key);
            let number = key[PREFIX.len()..]
                .parse()
                .map_err(|_| KvError::Unavailable(format!("{key} is no entry")))?;
            entries.insert(
                number,
                decode(&key, &pair.value).map_err(|error| KvError::Unavailable(error.to_string()))?,
            );
        }
        Ok(BalanceBook::of(entries))
    }

    pub fn of(entries: BTreeMap<usize, Entry>) -> BalanceBook {
        let mut book = BalanceBook::default();
        entries.values().for_each(|entry| book.apply(entry));
        BalanceBook { entries, ..book }
    }

    /// Returns the entries by their numbers. An archive has only those of its event.
    pub fn entries(&self) -> &BTreeMap<usize, Entry> {
        &self.entries
    }

    /// Returns the entries that change an account of this build.
    pub fn entries_of(&self, build: BuildId) -> BTreeMap<usize, Entry> {
        let own = self.entries.iter().filter(|(_, entry)| entry.concerns(build));
        own.map(|(number, entry)| (*number, entry.clone())).collect()
    }

    pub fn next_number(&self) -> usize {
        self.entries.last_key_value().map_or(0, |(last, _)| last + 1)
    }

    pub fn events(&self) -> &BTreeMap<BuildId, EventAccounts> {
        &self.events
    }

    /// Returns `None` for a build that an earlier version has launched, until something is booked for it.
    pub fn event(&self, build: BuildId) -> Option<&EventAccounts> {
        self.events.get(&build)
    }

    pub fn into_accounts(mut self, build: BuildId) -> Accounts {
        self.events.remove(&build).unwrap_or_default().accounts
    }

    pub fn account(&self, build: BuildId, sponsor_id: u32) -> Option<&SponsorAccount> {
        self.event(build)?.accounts.get(&sponsor_id)
    }

    pub fn add(&mut self, entry: Entry) {
        self.apply(&entry);
        self.entries.insert(self.next_number(), entry);
    }

    fn apply(&mut self, entry: &Entry) {
        let own = self.events.entry(entry.build).or_default();
        own.event.clone_from(&entry.event);
        own.plan = entry.plan.or(own.plan);
        for (sponsor_id, change) in &entry.lines {
            let mut note = |build: BuildId, change: Change| {
                let accounts = &mut self.events.entry(build).or_default().accounts;
                accounts.entry(*sponsor_id).or_default().note(entry.booked_ms, change);
            };
            if let Change::CarriedIn { fen, from } = *change {
                note(from, Change::CarriedOver { fen, event: entry.event.clone() });
            }
            note(entry.build, change.clone());
        }
    }

    /// Adds the entries that follow from a build's plan in force, from its books, and from the entries that earlier
    /// versions have made in its `cash` book. They need no approval.
    pub async fn catch_up(
        &mut self,
        kv: &dyn Kv,
        (manifest, digest): (&Manifest, Digest),
        cash: &CashBook,
        now: UnixMs,
    ) -> Result<(), RefundError> {
        self.follow_plan(manifest, digest, now);
        self.import(manifest, cash);
        let own = &self.events[&manifest.build];
        let known = own.is_settled().then(|| own.held());
        if let Some(spent) = refund::spent(kv, manifest, cash.lapsed_by_hand(), known).await? {
            self.settle(manifest, &spent, now);
        }
        Ok(())
    }

    /// Does the same with a statement in place of the books, which not every role may read.
    pub fn catch_up_with(
        &mut self,
        statement: &Statement,
        (manifest, digest): (&Manifest, Digest),
        cash: &CashBook,
    ) {
        let undated = UnixMs::default();
        self.follow_plan(manifest, digest, undated);
        self.import(manifest, cash);
        if statement.total.left.fen.is_zero() {
            let spent = |SponsorShares { sponsor_id, shares, .. }: &SponsorShares| {
                let by_hand = cash::by_hand::part_of(cash.lapsed_by_hand(), manifest, *sponsor_id);
                let returned = total([cash::returned(shares), by_hand]);
                (*sponsor_id, shares.funded.fen.checked_sub(returned).unwrap_or_default())
            };
            self.settle(manifest, &statement.sponsors.iter().map(spent).collect(), undated);
        }
    }

    /// Books the deposits and reservations of a plan that is in force. It is too late to refuse one.
    pub fn follow_plan(&mut self, manifest: &Manifest, digest: Digest, now: UnixMs) {
        let lines = match self.event(manifest.build) {
            Some(own) if own.has_plan(digest) => return,
            Some(_) => funding::plan(self, manifest).lines,
            None => funding::inherited(manifest),
        };
        let mut entries = Entry::several(manifest, now, &lines);
        let last =
            entries.pop().unwrap_or_else(|| Entry::new(manifest.build, &manifest.event, now, Vec::new()));
        entries.into_iter().chain([Entry { plan: Some(digest), ..last }]).for_each(|entry| self.add(entry));
    }

    /// Copies the transfers that version 0.4.0 has booked, each with its date.
    fn import(&mut self, manifest: &Manifest, cash: &CashBook) {
        for entry in cash.entries() {
            let Some((sponsor_id, change)) = booking::line_of(&entry.fact) else { continue };
            if self.account(manifest.build, sponsor_id).is_some_and(|account| !account.has(&change)) {
                self.add(Entry::new(
                    manifest.build,
                    &manifest.event,
                    entry.booked_ms,
                    vec![(sponsor_id, change)],
                ));
            }
        }
    }

    /// Replaces each reservation by what the sponsor's winners have got, or are owed.
    fn settle(&mut self, manifest: &Manifest, spent: &BTreeMap<u32, Fen>, now: UnixMs) {
        let mut lines = Vec::new();
        for (sponsor_id, account) in &self.events[&manifest.build].accounts {
            let fen = spent.get(sponsor_id).copied().unwrap_or_default();
            if !account.is_settled() || account.held() != fen {
                lines.push((*sponsor_id, Change::Spent { fen }));
            }
        }
        Entry::several(manifest, now, &lines).into_iter().for_each(|entry| self.add(entry));
    }
}
