//! Keeps the sponsors' accounts: checks that they cover a plan, books it, and adds treasurers' entries.
//!
//! ```text
//!   check the plan -> switch the event's record -> follow: book the plan in force
//! ```
//! Whatever follows from an event's record or books is booked by the next step that needs it, so no failure loses it.
//!
//! Invariant: the book is read before the records from which its entries follow. A writer that has seen an outdated
//! record therefore finds its number taken, or is followed by the one who changed that record.

use access::records;
use admin::error::{Context, ErrorKind, OpError, Result};
use admin::money::balances::{objected, refused};
use admin::money::restored::{check_caught_up, check_checked};
use admin::retry::rereading;
use admin::security::journal;
use kvsvr::api::Kv;
use payment::balance::funding::{self, Funding, Objection};
use payment::balance::{self, BalanceBook, Change, Entry, EventAccounts, Line};
use payment::cash::CashBook;
use payment::{deletion, restored, unchecked};
use ticket::digest::Digest;
use ticket::edition::Edition;
use ticket::id::BuildId;
use ticket::manifest::Manifest;
use world::UnixMs;
use world::blocking::off_the_scheduler;

use crate::files::store::TicketStore;

/// A source of manifests, each with the digest of its file.
pub(crate) trait Plans: Sync {
    fn load(&self, edition: Edition) -> Result<(Manifest, Digest)>;
}

impl Plans for TicketStore {
    fn load(&self, edition: Edition) -> Result<(Manifest, Digest)> {
        off_the_scheduler(|| self.manifest(edition)).map(|(manifest, digest, _)| (manifest, digest))
    }
}

/// The step that would put a plan in force.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Switch {
    Forward,
    /// The earlier plan's lower totals are no typing errors.
    Undo,
}

#[derive(Clone, Copy)]
pub(crate) struct Bookkeeper<'b> {
    pub kv: &'b dyn Kv,
    pub plans: &'b dyn Plans,
    pub now: UnixMs,
}

impl Bookkeeper<'_> {
    /// Returns what putting a plan in force would book now.
    pub async fn funding(self, manifest: &Manifest) -> Result<Funding> {
        Ok(funding::plan(&self.book_before(manifest).await?, manifest))
    }

    /// Reads the book, with all that follows from the events whose money may fund a plan.
    async fn book_before(self, manifest: &Manifest) -> Result<BalanceBook> {
        let mut book = BalanceBook::read(self.kv).await?;
        self.catch_up(&mut book, manifest.build).await?;
        self.catch_up_others(&mut book, manifest).await?;
        Ok(book)
    }

    /// Refuses a plan that the sponsors' money does not cover, or whose deposits are unclear.
    pub async fn check(self, manifest: &Manifest, switch: Switch) -> Result<()> {
        let book = self.book_before(manifest).await?;
        let mut funding = funding::plan(&book, manifest);
        funding
            .objections
            .retain(|(_, why)| switch == Switch::Forward || matches!(why, Objection::Uncovered { .. }));
        objected(&funding.objections).map_or(Ok(()), Err)?;
        for build in funding.draws_on(&book, manifest.build) {
            check_checked(self.kv, build).await?;
        }
        Ok(())
    }

    /// Notes that this version launches a build, so that its deposits do not count as inherited.
    pub async fn open(self, manifest: &Manifest) -> Result<()> {
        rereading(|| async move {
            let mut book = BalanceBook::read(self.kv).await?;
            let first_new = book.next_number();
            if book.event(manifest.build).is_none() {
                book.add(Entry::new(manifest.build, &manifest.event, self.now, Vec::new()));
            }
            self.write(&book, first_new).await
        })
        .await
    }

    /// Books what follows from a build's plan in force, and from its refund.
    pub async fn follow(self, build: BuildId) -> Result<()> {
        rereading(|| async move {
            let mut book = BalanceBook::read(self.kv).await?;
            let first_new = book.next_number();
            self.catch_up(&mut book, build).await?;
            self.write(&book, first_new).await
        })
        .await
    }

    /// Checks a treasurer's entry, and says what it is about. Returns `None` if the account has it already.
    pub async fn judge(self, build: BuildId, line: &Line) -> Result<Option<String>> {
        let mut book = BalanceBook::read(self.kv).await?;
        Ok(self.add(&mut book, build, line).await?.map(|event| sentence(build, &event, line)))
    }

    /// Adds a treasurer's entry. It is safe to repeat.
    pub async fn book(self, build: BuildId, line: &Line) -> Result<()> {
        let added = rereading(|| async move {
            let mut book = BalanceBook::read(self.kv).await?;
            let first_new = book.next_number();
            let event = self.add(&mut book, build, line).await?;
            self.write(&book, first_new).await.map(|()| event)
        });
        if let Some(event) = added.await? {
            journal::note([sentence(build, &event, line)]);
        }
        Ok(())
    }

    /// Adds a line to the book in memory, and returns the id of its event; `None` if the account has it already.
    async fn add(self, book: &mut BalanceBook, build: BuildId, line: &Line) -> Result<Option<String>> {
        let (sponsor_id, change) = line;
        check_caught_up(self.kv, build).await?;
        self.catch_up(book, build).await?;
        let unknown =
            format!("sponsor {sponsor_id} has no account in build {build}: see `hongbao refund balances`");
        let account = book.account(build, *sponsor_id).context(ErrorKind::NotFound, unknown)?;
        let verdict = match unchecked::read(self.kv, build).await? {
            Some(_) => account.takes_after_restore(change),
            None => account.takes(change),
        };
        if !verdict.map_err(|refusal| refused(refusal, &account.holder, build))? {
            return Ok(None);
        }
        let event = book.events()[&build].event.clone();
        book.add(Entry::new(build, &event, self.now, vec![line.clone()]));
        Ok(Some(event))
    }

    /// Adds a build's missing entries to the book in memory.
    async fn catch_up(self, book: &mut BalanceBook, build: BuildId) -> Result<()> {
        let Some(edition) = self.edition_to_follow(build).await? else { return Ok(()) };
        let (manifest, digest) = match self.plans.load(edition) {
            // A restore gives the nodes no plan of an event that is over.
            Err(_) if book.event(build).is_some_and(EventAccounts::is_settled) => return Ok(()),
            loaded => loaded?,
        };
        if book.event(build).is_some_and(|own| !own.has_plan(digest)) {
            self.catch_up_others(book, &manifest).await?;
        }
        self.add_missing(book, &manifest, digest).await
    }

    /// Does so for the events whose balances may fund a plan. One whose manifest this node lacks offers what is booked.
    async fn catch_up_others(self, book: &mut BalanceBook, manifest: &Manifest) -> Result<()> {
        let others = book.events().iter().filter(|(build, other)| {
            let has_sponsor =
                manifest.batches.iter().any(|batch| other.accounts.contains_key(&batch.sponsor_id));
            **build != manifest.build && (has_sponsor || other.accounts.is_empty())
        });
        for build in others.map(|(build, _)| *build).collect::<Vec<BuildId>>() {
            let edition = self.edition_to_follow(build).await?;
            if let Some(Ok((manifest, digest))) = edition.map(|edition| self.plans.load(edition)) {
                self.add_missing(book, &manifest, digest).await?;
            }
        }
        Ok(())
    }

    /// Returns a build's plan in force; `None` if it has no books, or if a restore has left them outdated.
    async fn edition_to_follow(self, build: BuildId) -> Result<Option<Edition>> {
        let is_held = restored::read(self.kv, build).await?.is_some_and(|restore| restore.holds_event());
        if is_held || deletion::read(self.kv, build).await?.is_some() {
            return Ok(None);
        }
        Ok(records::event_of(self.kv, build).await?.map(|event| event.record.edition()))
    }

    async fn add_missing(self, book: &mut BalanceBook, manifest: &Manifest, digest: Digest) -> Result<()> {
        let cash = CashBook::read(self.kv, manifest.build).await?;
        let caught_up = book.catch_up(self.kv, (manifest, digest), &cash, self.now).await;
        caught_up.map_err(|error| OpError::repeatable("reading the sponsors' refunds", error))
    }

    /// Stores the entries from a number on.
    async fn write(self, book: &BalanceBook, first_new: usize) -> Result<()> {
        for (number, entry) in book.entries().range(first_new..) {
            let key = balance::key(*number);
            let absent = vec![records::unchanged(key.clone(), None)];
            if !records::write(self.kv, absent, vec![records::put(key, entry)]).await?.succeeded {
                return Err(OpError::contended(
                    "another command changed the cash book meanwhile: repeat this one",
                ));
            }
        }
        Ok(())
    }
}

fn sentence(build: BuildId, event: &str, (sponsor_id, change): &Line) -> String {
    let deed = match change {
        Change::Transferred { fen, reference } => {
            format!("book that {fen} yuan were transferred to sponsor {sponsor_id}, reference {reference:?}")
        }
        Change::TakenBack { fen, reference } => format!(
            "take back {fen} yuan that sponsor {sponsor_id} never paid in, and so does not get back, reference \
             {reference:?}"
        ),
        Change::Reversed { fen, reference } => {
            format!(
                "reverse the transfer {reference:?}, so that {fen} yuan are due to sponsor {sponsor_id} again"
            )
        }
        Change::Confirmed { fen, reference } => {
            format!(
                "let the {fen} yuan that are left of sponsor {sponsor_id} fund other events, reference {reference:?}"
            )
        }
        _ => unreachable!("an account takes no other change from a treasurer"),
    };
    format!("for event {event} (build {build}), {deed}")
}
