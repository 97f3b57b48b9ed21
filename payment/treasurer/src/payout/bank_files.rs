//! Numbers the files for a bank, and keeps each with the build's records so that it can be written again.
//!
//! ```text
//!   entry "export" --> orders --> bank-files/<time>, marked --> entry "bank file" --> mark removed --> copy to --out
//! ```
//! Invariants: a file leaves the records only after its entry is in the cash book, and its mark is gone. So an export
//! that fails while the mark stays has told no bank of its orders, and any other copy needs an approval.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use admin::advice::Command;
use admin::error::{Context, ErrorKind, OpError, Reason, Result};
use admin::money::payout::PayoutStep;
use admin::money::store_error;
use admin::security::people::MoneyStep;
use kvsvr::api::Kv;
use payment::cash::{BankFile, CashBook, Fact};
use payment::payout::file::export::{Contents, Listed};
use payment::payout::file::signature;
use payment::payout::id::OrderId;
use payment::payout::mandate::Scope;
use payment::payout::purse::Purse;
use payment::payout::store::Purses;
use payment::records::Change;
use ticket::digest::Digest;
use ticket::id::BuildId;
use ticket::money::Tally;
use ticket::sign::SigningKey;
use world::UnixMs;

use super::seal;
use super::session::PayoutSession;
use crate::build::BuildDir;

const FOLDER: &str = "bank-files";
/// Orders that one entry of the cash book names.
const OMITTED_MAX: usize = 5_000;

/// The open orders that an export has read.
#[derive(Default)]
pub(super) struct Seen {
    by_time: BTreeMap<UnixMs, Tally>,
    listed: Tally,
    listed_times: BTreeSet<UnixMs>,
}

impl Seen {
    pub fn add(&mut self, order: &Listed, is_listed: bool) {
        self.by_time.entry(order.made_ms).or_default().add(order.amount);
        if is_listed {
            self.listed.add(order.amount);
            self.listed_times.insert(order.made_ms);
        }
    }

    fn file(&self, number: u32, digest: Digest) -> BankFile {
        let made_ms =
            [self.listed_times.first(), self.listed_times.last()].map(|at| at.copied().unwrap_or_default());
        let between = self.by_time.range(made_ms[0]..=made_ms[1]);
        let open = between.fold(Tally::default(), |sum, (_, orders)| sum.plus(*orders));
        BankFile { number, digest, orders: self.listed, made_ms, open }
    }
}

/// Returns the mark which says that the file with this digest has not reached its `--out` yet.
fn undelivered_mark(digest: Digest) -> String {
    format!("{FOLDER}/{digest}.undelivered")
}

/// Finds a bank file in the records of its build.
fn find(build: &BuildDir, file: BankFile) -> Result<PathBuf> {
    let folder = build.records.path().join(FOLDER);
    let mut paths = build.records.list(FOLDER)?.into_iter().rev().map(|name| folder.join(name));
    let found = paths.find(|path| signature::digest(build.records.disk(), path).ok() == Some(file.digest));
    let missing = format!(
        "the backup store lacks bank file {}: import the directory from which it was exported with `hongbao backup save --build DIR`",
        file.number
    );
    found.context(ErrorKind::NotFound, missing)
}

/// Returns true if a failed export has left orders that no bank has got, and that an export would list.
pub(crate) async fn has_unsent_orders(
    kv: &dyn Kv,
    build: BuildId,
    directory: Option<&BuildDir>,
) -> Result<bool> {
    let book = CashBook::read(kv, build).await?;
    let restored_ms = payment::restored::read(kv, build).await?.map(|restored| restored.restored_ms);
    let unwritten = book.unwritten_orders(restored_ms);
    let omitted = book.omitted_orders(restored_ms);
    let is_undelivered =
        |file: &BankFile| directory.is_some_and(|dir| dir.records.has_note(&undelivered_mark(file.digest)));
    let undelivered = book.bank_files().last().filter(is_undelivered);
    if unwritten.is_empty() && omitted.is_empty() && undelivered.is_none() {
        return Ok(false);
    }
    let is_unsent = |made_ms: UnixMs| {
        unwritten.contains(&made_ms)
            || undelivered.is_some_and(|file| (file.made_ms[0]..=file.made_ms[1]).contains(&made_ms))
    };
    let mut purses = Purses::new(kv, build);
    while let Some(page) = purses.next_page().await.map_err(store_error)? {
        let mut open = page.iter().filter(|purse| purse.hold.is_none()).filter_map(Purse::open_order);
        if open.any(|(id, order)| order.by_file && (is_unsent(order.made_ms) || omitted.contains(&id))) {
            return Ok(true);
        }
    }
    Ok(false)
}

impl PayoutSession<'_> {
    /// Returns the place in the build directory for this export's file, with the extension of `out`.
    pub(super) fn kept_path(&self, out: &Path) -> PathBuf {
        let name = self.purses.now().0.to_string();
        self.build.records.path().join(FOLDER).join(name).with_extension(out.extension().unwrap_or_default())
    }

    /// Returns the number of the next file; `None` while a node has no cash book. Refuses while an earlier file
    /// has not left the build directory, because its orders would seem to be at the bank.
    pub(super) async fn next_file_number(&self, book: &CashBook, out: &Path) -> Result<Option<u32>> {
        for file in book.bank_files().filter(|file| self.is_undelivered(*file)) {
            if !self.is_payable(file, book).await? {
                continue;
            }
            let words =
                ["--again", &file.number.to_string(), "--out", &out.to_string_lossy()].map(str::to_owned);
            let again = Command::PayoutExport.of(self.build.manifest.build).with(words);
            let message = format!(
                "an interrupted export has left bank file {} in the backup store: get it with `{again} --build DIR`",
                file.number
            );
            return Err(OpError::new(ErrorKind::Refused, message).advising(again));
        }
        let last = book.bank_files().last().map_or(0, |file| file.number);
        Ok(Some(last.saturating_add(1)))
    }

    /// Returns true if a file's orders are all open, none of their users is held, and no later file may have them.
    async fn is_payable(&self, file: BankFile, book: &CashBook) -> Result<bool> {
        let [oldest, newest] = file.made_ms;
        if book.bank_files().any(|later| file.number < later.number && later.made_ms[0] <= newest) {
            return Ok(false);
        }
        let mut open = Tally::default();
        let mut listing = self.purses.listing();
        while let Some(page) = listing.next_page().await.map_err(|error| self.failure(error).of_read())? {
            let own = page.iter().filter(|order| (oldest..=newest).contains(&order.made_ms));
            own.for_each(|order| open.add(order.amount));
        }
        Ok(open == file.open)
    }

    fn is_undelivered(&self, file: BankFile) -> bool {
        self.build.records.has_note(&undelivered_mark(file.digest))
    }

    pub(super) async fn note(&self, fact: Fact) -> Result<()> {
        let noted = self.treasurer.money().announce(self.connected, MoneyStep::Book(fact), self.reason).await;
        noted.map_err(|error| error.if_unknown("repeat the command, which is safe"))
    }

    /// Returns the open orders that failed exports have stored, also those of held users.
    pub(super) async fn unwritten_ids(&self, contents: &Contents) -> Result<BTreeSet<OrderId>> {
        let mut ids = BTreeSet::new();
        let mut purses = Purses::new(&*self.treasurer.money().sources().kv, self.build.manifest.build);
        while contents.has_unwritten()
            && let Some(page) = purses.next_page().await.map_err(store_error)?
        {
            let open = page.iter().filter_map(Purse::open_order);
            ids.extend(
                open.filter(|(id, order)| order.by_file && contents.is_unwritten(*id, order.made_ms))
                    .map(|(id, _)| id),
            );
        }
        Ok(ids)
    }

    /// Gives a kept file its number. It lacks the `omitted` orders of failed exports.
    pub(super) async fn number(
        &self,
        number: u32,
        kept: &Path,
        seen: &Seen,
        omitted: BTreeSet<OrderId>,
    ) -> Result<()> {
        let digest = seal::digest(&*self.build.disk, kept)?;
        if omitted.len() > OMITTED_MAX {
            let message = format!(
                "this file would leave out {} orders of a failed export, and at most {OMITTED_MAX} can wait for a later \
                 one: add their users to --payees, or free them",
                omitted.len()
            );
            return Err(OpError::new(ErrorKind::Refused, message));
        }
        if !omitted.is_empty() {
            self.note(Fact::Omitted {
                made_ms: self.purses.now(),
                file: digest,
                orders: Vec::from_iter(omitted),
            })
            .await?;
        }
        let records = &self.build.records;
        let name = format!("{FOLDER}/{}", kept.file_name().unwrap_or_default().display());
        let file = Change::File { bytes: records.read_file(&name)?, name };
        records.write(vec![file, Change::Note { name: undelivered_mark(digest), bytes: Vec::new() }]).await?;
        self.note(Fact::BankFile(seen.file(number, digest))).await?;
        self.treasurer.copy_cash_book().await
    }

    /// Copies a kept file to `out`, and signs it there. Returns its digest.
    pub(super) async fn deliver(&self, kept: &Path, out: &Path, key: &SigningKey) -> Result<Digest> {
        let disk = &*self.build.disk;
        let bytes = disk.read(kept).context(ErrorKind::Other, format_args!("reading {}", kept.display()))?;
        let digest = seal::digest(disk, kept)?;
        let writing = format!("writing {}", out.display());
        let mut draft = disk.draft(out).context(ErrorKind::Other, &writing)?;
        draft.append(&bytes).context(ErrorKind::Other, &writing)?;
        seal::sign(disk, out, digest, key)?;
        // While the mark stays, the file is given out again without an approval.
        self.build.records.remove_note(&undelivered_mark(digest)).await?;
        let lost = format!("{writing} (see `hongbao payout export --help` for --again)");
        draft.publish().context(ErrorKind::Other, lost)?;
        Ok(digest)
    }

    /// Returns the bank file with this number, and its path: `out`, with the file's extension if it has none. It checks
    /// that the file can be written there, and changes nothing.
    pub async fn plan_export_again(&self, number: u32, out: &Path) -> Result<(BankFile, PathBuf)> {
        self.check_bank_files().await?;
        let book = self.treasurer.cash_book().await?;
        let last = book.bank_files().last().map_or(0, |file| file.number);
        let file = book.bank_files().find(|file| file.number == number);
        let file = file
            .context(ErrorKind::NotFound, format!("there is no bank file {number}; the event has {last}"))?;
        let kept = find(self.build, file)?;
        if !self.is_payable(file, &book).await? {
            let message = format!(
                "bank file {number} must not be paid any more, because some of its orders have a result, are on hold, \
                 or are in a later file. An export with --repeat lists those that are open, and the ledger has those that were paid"
            );
            return Err(
                OpError::new(ErrorKind::Refused, message).because(Reason::BankFileOutdated { number })
            );
        }
        if !self.is_undelivered(file) && !book.unwritten_orders(self.purses.restored_ms()).is_empty() {
            let message = "a later export has failed: repeat that one first, without --again";
            return Err(OpError::new(ErrorKind::Refused, message));
        }
        let out = &out.with_extension(out.extension().or(kept.extension()).unwrap_or_default());
        if kept.extension() != out.extension() {
            let extension = kept.extension().unwrap_or_default().display();
            let message = format!("bank file {number} is a .{extension} file: give --out that extension");
            return Err(OpError::new(ErrorKind::Invalid, message));
        }
        if seal::digest(&*self.build.disk, out).is_ok_and(|digest| digest != file.digest) {
            let message = format!("{} exists, and is another file: give --out another name", out.display());
            return Err(OpError::new(ErrorKind::Conflict, message));
        }
        Ok((file, out.clone()))
    }

    /// Writes a bank file again, byte for byte. A second copy is `Refused` until it is approved.
    pub async fn export_again(&self, file: BankFile, out: &Path) -> Result<()> {
        let key = self.treasurer.key()?;
        let kept = find(self.build, file)?;
        self.build.begin_step(self.connected).await?;
        if self.is_undelivered(file) {
            return self.deliver(&kept, out, &key).await.map(drop);
        }
        self.request(PayoutStep::ExportAgain { new: Tally::default(), repeated: file.orders }).await?;
        self.note(Fact::Copy { number: file.number, at_ms: self.purses.now() }).await?;
        self.treasurer.copy_cash_book().await?;
        let outcome = self.deliver(&kept, out, &key).await;
        self.finish(Scope::Export, &outcome, |_| vec![format!("bank file {} written again", file.number)])
            .await;
        outcome.map(drop)
    }
}
