//! The sponsors' accounts of a build, as a treasurer's machine reads them and asks for their entries.
//!
//! Invariant: a booking succeeds only once the backup store has it.

use std::collections::BTreeMap;

use admin::backup::Store;
use admin::backup::controls::{self, Controls, Look};
use admin::clients;
use admin::connection::Connected;
use admin::error::{Context, ErrorKind, OpError, Reason, Result};
use admin::money::balances::{objected, refused};
use admin::money::refund_error;
use kvsvr::api::Kv;
use payment::balance::booking::{Refusal, line_of};
use payment::balance::{self, Accounts, BalanceBook, Entry, funding};
use payment::cash::{CashBook, Fact, RefundPart};
use payment::refund::Statement;
use payment::{deletion, unchecked};
use ticket::id::BuildId;
use ticket::manifest::Manifest;
use ticket::money::Fen;
use world::UnixMs;

use crate::build::BuildDir;
use crate::release::Treasurer;

/// Entries of the book, by their numbers.
pub type Entries = BTreeMap<usize, Entry>;

/// An entry for a sponsor's account, without its reference.
#[derive(Clone, Copy, Debug)]
pub enum SponsorBooking {
    Transferred(Fen),
    TakenBack(Fen),
    Reversed,
    Confirmed(Fen),
}

/// Reads a build's accounts from the cluster or an archive, with the entries that the nodes have yet to make.
pub async fn read(kv: &dyn Kv, build: &BuildDir, cash: &CashBook, now: UnixMs) -> Result<Accounts> {
    read_with(Entries::new(), kv, build, cash, now).await
}

/// Returns a build's entries as the backup store has them. With these, an archive offers no money that has left since.
pub async fn logged(store: &Store, build: BuildId) -> Result<Entries> {
    store.refresh().await?;
    let controls = Controls::logged(store)?;
    let mut entries = Entries::new();
    while let Some(entry) = controls.get(&balance::key(entries.len()))? {
        entries.insert(entries.len(), entry);
    }
    Ok(BalanceBook::of(entries).entries_of(build))
}

/// Reads a build's accounts as [`read`] does, with further entries.
pub async fn read_with(
    mut entries: Entries,
    kv: &dyn Kv,
    build: &BuildDir,
    cash: &CashBook,
    now: UnixMs,
) -> Result<Accounts> {
    entries.extend(BalanceBook::read(kv).await?.entries().clone());
    let mut book = BalanceBook::of(entries);
    if deletion::read(kv, build.manifest.build).await?.is_none() {
        catch_up(&mut book, kv, build, cash, now).await?;
    }
    Ok(book.into_accounts(build.manifest.build))
}

/// Reads the accounts that go with a statement, with further entries. Those that the nodes have yet to make are undated.
pub async fn of_statement(
    statement: &Statement,
    mut entries: Entries,
    kv: &dyn Kv,
    (build, cash): (&BuildDir, &CashBook),
) -> Result<Accounts> {
    entries.extend(BalanceBook::read(kv).await?.entries().clone());
    let mut book = BalanceBook::of(entries);
    book.catch_up_with(statement, (&build.manifest, build.digest), cash);
    Ok(book.into_accounts(build.manifest.build))
}

/// Refuses a plan that the nodes would refuse for its deposits. `base` is the plan that it amends.
pub async fn check_funding(connected: &Connected, base: Option<&BuildDir>, plan: &Manifest) -> Result<()> {
    let kv = clients::kv(&connected.cluster, &connected.net, connected.near().await);
    let mut book = BalanceBook::read(&kv).await?;
    if let Some(base) = base {
        book.follow_plan(&base.manifest, base.digest, UnixMs::default());
    }
    objected(&funding::plan(&book, plan).objections).map_or(Ok(()), Err)
}

async fn catch_up(
    book: &mut BalanceBook,
    kv: &dyn Kv,
    build: &BuildDir,
    cash: &CashBook,
    now: UnixMs,
) -> Result<()> {
    let caught_up = book.catch_up(kv, (&build.manifest, build.digest), cash, now).await;
    caught_up.map_err(refund_error)
}

impl Treasurer {
    pub async fn accounts(&self) -> Result<Accounts> {
        let sources = self.money().sources();
        read(&*sources.kv, self.build(), &self.cash_book().await?, sources.clock.now()).await
    }

    /// Returns true if the cash book lacks the refund's date, or the money that it has freed.
    pub(crate) async fn lacks_refund_entries(&self) -> Result<bool> {
        let sources = self.money().sources();
        let kv = &*sources.kv;
        let mut book = BalanceBook::read(kv).await?;
        let stored = book.next_number();
        let in_cluster = CashBook::read(kv, self.build().manifest.build).await?;
        catch_up(&mut book, kv, self.build(), &in_cluster, sources.clock.now()).await?;
        Ok(stored < book.next_number() || self.cash_book().await?.lacks_refund())
    }

    /// Returns the entry for a booking, and true if the account lacks it.
    pub(crate) async fn plan_for_sponsor(
        &self,
        sponsor_id: u32,
        booking: SponsorBooking,
        reference: &str,
    ) -> Result<(Fact, bool)> {
        let kv = &*self.money().sources().kv;
        let build = self.build().manifest.build;
        if deletion::read(kv, build).await?.is_none() {
            self.money().active_event().await?;
        }
        let accounts = self.accounts().await?;
        let account =
            accounts.get(&sponsor_id).context(ErrorKind::NotFound, "the event has no such sponsor")?;
        let refuse = |refusal| refused(refusal, &account.holder, build);
        let reference = reference.trim();
        let part = |fen| RefundPart { sponsor_id, fen, reference: reference.to_owned() };
        let fact = match booking {
            SponsorBooking::Transferred(fen) => Fact::Transferred(part(fen)),
            SponsorBooking::TakenBack(fen) => Fact::TakenBack(part(fen)),
            SponsorBooking::Confirmed(fen) => Fact::Confirmed(part(fen)),
            SponsorBooking::Reversed => {
                Fact::Reversed(part(account.transfer(reference).ok_or_else(|| refuse(Refusal::NoTransfer))?))
            }
        };
        let (_, change) = line_of(&fact).expect("it is about a sponsor");
        let verdict = match unchecked::read(kv, build).await? {
            Some(_) => account.takes_after_restore(&change),
            None => account.takes(&change),
        };
        let is_new = verdict.map_err(refuse)?;
        if let Fact::Transferred(part) = &fact
            && is_new
            && let Some(other) =
                BalanceBook::read(kv).await?.event_with_transfer(build, &account.holder, part)
        {
            let message = format!(
                "that transfer is booked for event {other}, with the same sum. If that entry is wrong, first run `hongbao \
                 refund reverse` for its event. If the transfer covers both events, add a suffix to its reference"
            );
            return Err(
                OpError::new(ErrorKind::Conflict, message).because(Reason::ReferenceUsed { fen: part.fen })
            );
        }
        Ok((fact, is_new))
    }

    /// Writes the cluster's entries to the backup store.
    pub(crate) async fn copy_balances(&self, connected: &Connected) -> Result<()> {
        let kept = controls::keep(&*connected.store()?, &*self.money().sources().kv, Look::Always).await;
        kept.map_err(|error| error.prefixed("cannot copy the cash book; repeat the command"))
    }
}
