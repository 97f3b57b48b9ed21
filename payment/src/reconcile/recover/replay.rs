//! Books what the payout log and the back end know, and the books lack.
//!
//! Invariant: a payment is booked only together with the packets that explain it, or with a signed write-off.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::BoxFuture;
use ticket::id::{BuildId, SlotNo, UserId};
use ticket::money::{Fen, Tally};
use ticket::user::{Login, NameKey};
use world::mutant::{Mutant, armed};

use super::error::RecoverError;
use super::evidence::{Evidence, Win, WinState, stored_purses};
use super::history;
use super::inquiry::{Inquirer, Inquiry};
use super::nodes::Nodes;
use super::packets::Reopener;
use crate::payout::command::PurseCommand;
use crate::payout::log::Entry;
use crate::payout::purse::Purse;
use crate::payout::purse::write_off::WriteOff;
use crate::payout::releaser::Releaser;
use crate::payout::store::{self, Purses};
use crate::reconcile::Stage;
use crate::reconcile::statement::StatedPayments;
use crate::restored::Restored;
use crate::row::Row;

const ROWS_PER_BATCH: usize = 8_192;
const USERS_PER_BATCH: usize = 4_096;

pub struct ReplayParts<'a> {
    pub nodes: &'a dyn Nodes,
    pub releaser: Releaser,
    pub restored: &'a Restored,
    /// The slots that had begun at the restore.
    pub slots: BTreeSet<SlotNo>,
    /// `None` if no payer can have paid anything after the snapshot.
    pub inquiry: Option<Inquiry>,
    /// A statement has the names that journals may lack, and stands in for a bank, which cannot be asked.
    pub stated: &'a StatedPayments,
    /// True if treasurers accept what cannot be explained.
    pub accept_loss: bool,
}

/// The result of one replay.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recovered {
    pub released: Tally,
    /// The number of opens that were booked again, and are not released.
    pub opens: u64,
    /// Users whose orders exceed every packet that is known of them, with the difference. Nothing of it is booked.
    pub unexplained: BTreeMap<Login, Fen>,
    /// True if the back end has to be asked again about some users.
    pub has_unanswered: bool,
}

pub struct Replay<'r, 'a> {
    evidence: &'r mut Evidence<'a>,
    parts: &'r ReplayParts<'r>,
    reopener: Reopener<'r>,
    build: BuildId,
    name_key: Option<NameKey>,
    /// Packets that were won before the restore, and that no purse holds.
    wins: BTreeMap<UserId, Vec<Win>>,
    recovered: Recovered,
}

impl<'r, 'a> Replay<'r, 'a> {
    /// Books everything. Payouts must be paused, and the caller must hold a grant to catch up.
    pub fn run(
        evidence: &'r mut Evidence<'a>,
        parts: &'r ReplayParts<'r>,
    ) -> BoxFuture<'r, Result<Recovered, RecoverError>> {
        Box::pin(async move {
            let name_key = crate::names::name_key(evidence.kv()).await?;
            let reopener = Reopener::new(evidence, parts.nodes, parts.accept_loss)?;
            let build = parts.restored.build;
            let recovered = Recovered::default();
            let mut replay =
                Replay { evidence, parts, reopener, build, name_key, wins: BTreeMap::new(), recovered };
            let of_purses = replay.releases().await?;
            replay.recovered.opens = replay.evidence.book_opens(parts.nodes).await?;
            replay.gather_wins().await?;
            if !armed(Mutant::OrdersNotReplayed) {
                replay.orders(of_purses).await?;
            }
            if let Some(inquiry) = parts.inquiry.as_ref().filter(|_| !armed(Mutant::BackEndNotAsked)) {
                replay.payments(inquiry).await?;
            }
            if parts.inquiry.as_ref().is_none_or(|inquiry| inquiry.is_past_deadline) {
                replay.stated_payments().await?;
                // Payers' orders may follow a bank's, which only the statement has told of.
                let follows_bank =
                    |inquiry: &&Inquiry| inquiry.bank_until_ms.is_some() && !parts.stated.is_empty();
                if let Some(inquiry) = parts.inquiry.as_ref().filter(follows_bank) {
                    replay.payments(inquiry).await?;
                }
            }
            Ok(replay.recovered)
        })
    }

    /// Repeats the log's releases. Returns the names of its files with purses.
    async fn releases(&mut self) -> Result<Vec<String>, RecoverError> {
        let mut of_purses = Vec::new();
        let mut rows = Vec::new();
        let mut names = self.evidence.log.names()?;
        names.retain(|name| !self.evidence.booked_files.contains(name));
        for name in names {
            match self.evidence.log.read(&name)? {
                Entry::Release { additions, .. } => {
                    rows.extend(self.evidence.missing_rows(&name, additions).await?)
                }
                Entry::Purses(_) => of_purses.push(name),
                Entry::Refund | Entry::Reviews(..) => {}
            }
            if rows.len() >= ROWS_PER_BATCH {
                self.release(std::mem::take(&mut rows)).await?;
            }
        }
        self.release(rows).await?;
        Ok(of_purses)
    }

    async fn release(&mut self, rows: Vec<Row>) -> Result<(), RecoverError> {
        if rows.is_empty() {
            return Ok(());
        }
        let kv = self.evidence.kv();
        let rows = self.reopener.credit(self.evidence, rows).await?;
        let prepared = self.parts.releaser.prepare(kv, &rows).await?;
        for obstacle in &prepared.obstacles {
            tracing::error!("cannot release a user's packets again: {obstacle}");
        }
        self.recovered.released.accumulate(prepared.commit(kv).await?);
        self.evidence.sources.progress.tell(Stage::Releasing, self.recovered.released.count, None);
        Ok(())
    }

    async fn gather_wins(&mut self) -> Result<(), RecoverError> {
        let Replay { evidence, parts, wins, .. } = self;
        let mut gather = |win: Win| {
            if win.state != WinState::Released && parts.slots.contains(&win.row.slot) {
                wins.entry(win.row.user).or_default().push(win);
            }
        };
        evidence.each_win(&mut gather).await?;
        // A packet that is known to be opened is the likelier one to have been paid.
        wins.values_mut().for_each(|own| own.sort_by_key(|win| win.state == WinState::Unbooked));
        Ok(())
    }

    async fn orders(&mut self, names: Vec<String>) -> Result<(), RecoverError> {
        for name in names {
            if let Entry::Purses(images) = self.evidence.log.read(&name)? {
                let newer = self.evidence.newer(images).await?;
                self.book(newer).await?;
            }
        }
        Ok(())
    }

    /// Asks about every purse, and about each winner who has none.
    async fn payments(&mut self, inquiry: &Inquiry) -> Result<(), RecoverError> {
        let parts = self.parts;
        let inquirer = Inquirer {
            inquiry,
            nodes: parts.nodes,
            restored: parts.restored,
            stated: parts.stated,
            accepts_silence: parts.accept_loss,
        };
        let mut others: BTreeSet<Login> = self.wins.values().flatten().map(|win| win.row.login()).collect();
        others.extend(parts.stated.keys());
        let mut purses = Purses::new(self.evidence.kv(), self.build);
        let mut batch = Vec::new();
        while let Some(page) = purses.next_page().await? {
            if batch.len() >= USERS_PER_BATCH {
                self.inquire(&inquirer, std::mem::take(&mut batch)).await?;
            }
            for purse in page {
                others.remove(&purse.release.login);
                batch.extend(inquirer.concerns(&purse).then_some(purse));
            }
        }
        for login in others {
            if batch.len() >= USERS_PER_BATCH {
                self.inquire(&inquirer, std::mem::take(&mut batch)).await?;
            }
            batch.push(history::blank(self.build, login));
        }
        self.inquire(&inquirer, batch).await
    }

    async fn inquire(&mut self, inquirer: &Inquirer<'_>, before: Vec<Purse>) -> Result<(), RecoverError> {
        let mut histories = before.clone();
        let is_complete = inquirer.complete(&mut histories).await?;
        self.recovered.has_unanswered |= !is_complete;
        let stored = stored_purses(self.evidence.kv(), &before).await?;
        let mut found = Vec::new();
        for ((history, before), stored) in histories.into_iter().zip(before).zip(stored) {
            // A payer that had not seen the pause yet may have made the order that was found.
            let is_untouched = stored.is_none_or(|stored| stored.orders == before.orders);
            self.recovered.has_unanswered |= !is_untouched && self.parts.restored.may_lack_payments(&before);
            if is_untouched && history != before {
                found.push(history);
            }
        }
        self.book(found).await
    }

    /// Books a bank's results.
    async fn stated_payments(&mut self) -> Result<(), RecoverError> {
        let stated = self.parts.stated;
        let blanks: Vec<Purse> = stated.keys().map(|login| history::blank(self.build, *login)).collect();
        let purses = self.joined(&blanks).await?;
        let mut found = Vec::new();
        for (results, purse) in stated.values().zip(purses) {
            let history = history::with_results(&purse, results, self.parts.restored);
            let history = history.map_err(RecoverError::NotStated)?;
            found.extend((history != purse).then_some(history));
        }
        self.book(found).await
    }

    /// Books histories, after releasing the packets that they lack.
    async fn book(&mut self, histories: Vec<Purse>) -> Result<(), RecoverError> {
        let mut rows = Vec::new();
        for history in self.joined(&histories).await? {
            let shortfall = self.shortfall(&history);
            rows.extend(self.take_cover(history.release.login, shortfall));
        }
        self.release(rows).await?;

        let mut commands = Vec::new();
        let mut logged = Vec::new();
        for mut history in self.joined(&histories).await? {
            let shortfall = self.shortfall(&history);
            let has_purse = !history.release.credits.is_empty();
            if has_purse && !shortfall.is_zero() && self.parts.accept_loss {
                self.write_off(&mut history);
            }
            if !has_purse || !self.shortfall(&history).is_zero() {
                self.note_unexplained(history.release.login, shortfall);
                continue;
            }
            // The back end could tell all else again, after another restore.
            let is_treasurers = !shortfall.is_zero() || history.orders.iter().any(|order| order.by_file);
            logged.extend(is_treasurers.then(|| history.clone()));
            commands.push(PurseCommand::Recover(Box::new(history)));
        }
        self.evidence.log.keep_purses(&logged).await?;
        let answers = store::execute(self.evidence.kv(), &commands).await;
        answers.into_iter().find_map(Result::err).map_or(Ok(()), |error| Err(error.into()))
    }

    /// Returns the stored purses of these histories' users, with the histories added.
    async fn joined(&self, histories: &[Purse]) -> Result<Vec<Purse>, RecoverError> {
        let stored = stored_purses(self.evidence.kv(), histories).await?;
        let join = |(history, stored): (&Purse, Option<Purse>)| {
            let stored = stored.unwrap_or_else(|| history::blank(self.build, history.release.login));
            Purse { note: history.note.clone(), ..stored.joined(history) }
        };
        Ok(histories.iter().zip(stored).map(join).collect())
    }

    fn shortfall(&self, history: &Purse) -> Fen {
        history::shortfall(history, &self.parts.slots, self.parts.restored.restored_ms)
    }

    fn take_cover(&mut self, login: Login, shortfall: Fen) -> Vec<Row> {
        let Some(user) = login.user(self.name_key.as_ref()) else { return Vec::new() };
        let Some(wins) = self.wins.get_mut(&user.id) else { return Vec::new() };
        let at = self.parts.restored.saved_ms;
        let row = |win: Win| Row { name: user.name, issued_ms: at, opened_ms: at, ..win.row };
        history::take_cover(wins, shortfall).into_iter().map(row).collect()
    }

    fn write_off(&self, history: &mut Purse) {
        let paid = history::paid_until(history, self.parts.restored.restored_ms);
        let key = self.parts.releaser.key();
        history.write_off = Some(WriteOff::sign(history.id(), paid, self.parts.slots.clone(), key));
        history::cut(history);
    }

    fn note_unexplained(&mut self, login: Login, amount: Fen) {
        if !amount.is_zero() {
            let known = self.recovered.unexplained.entry(login).or_default();
            *known = amount.max(*known);
        }
    }
}
