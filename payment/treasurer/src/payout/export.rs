//! The export: stores orders, and then writes all open ones to a signed file.
//!
//! Invariants: the file appears whole, and lists no more than a second treasurer has approved. It never replaces
//! an export that somebody has edited.

use std::path::{Path, PathBuf};

use admin::error::{Context, ErrorKind, OpError, Reason, Result};
use admin::money::payout::PayoutStep;
use payment::cash::Fact;
use payment::payout::file::export::{Bounds, Contents, ExportOutlook, Listed};
use payment::payout::mandate::Scope;
use payment::payout::purse::Purse;
use payment::payout::settings::Settings;
use ticket::digest::Digest;
use ticket::money::{Fen, Tally};
use ticket::sign::SigningKey;
use world::disk::Disk;
use world::mutant::{Mutant, armed};

use super::bank_files::Seen;
use super::seal;
use super::session::{PayoutSession, orders};

/// A file of orders for a bank. It must not appear before it is published.
pub trait OrderFile {
    fn add(&mut self, order: &Listed) -> Result<()>;

    /// Makes the whole file appear at [`ExportPlan::kept_path`].
    fn publish(self) -> Result<()>;
}

/// An export that has changed nothing yet.
pub struct ExportPlan {
    path: PathBuf,
    kept_path: PathBuf,
    /// The file's number; `None` if it has no orders, or while a node has no cash book.
    number: Option<u32>,
    contents: Contents,
    outlook: ExportOutlook,
}

impl ExportPlan {
    pub fn outlook(&self) -> &ExportOutlook {
        &self.outlook
    }

    pub fn number(&self) -> Option<u32> {
        self.number
    }

    /// Creates the folder of the build's records that keeps the file, and returns the file's place there.
    pub fn kept_path(&self, disk: &dyn Disk) -> Result<&Path> {
        let folder = self.kept_path.parent().expect("it lies in the build directory");
        disk.create_dir_all(folder)
            .context(ErrorKind::Other, format_args!("creating {}", folder.display()))?;
        Ok(&self.kept_path)
    }

    /// Refuses repeated orders, for a file in which they would look like new ones.
    pub fn check_no_repeats(&self) -> Result<()> {
        if self.outlook.repeated.count > 0 && !armed(Mutant::ExportRepeats) {
            let message = format!(
                "{} are from earlier exports, and a bank may pay them again; add --new or, if no earlier file has \
                 reached the bank, --repeat",
                orders(self.outlook.repeated)
            );
            let Tally { count, fen } = self.outlook.repeated;
            return Err(OpError::new(ErrorKind::Refused, message).because(Reason::OrdersOpen { count, fen }));
        }
        Ok(())
    }

    pub fn has_orders(&self) -> bool {
        self.outlook.listed().count > 0
    }
}

/// The content of a file that was written and signed.
pub struct SignedFile {
    pub new: Tally,
    pub repeated: Tally,
    pub digest: Digest,
}

impl SignedFile {
    fn changes(&self) -> Vec<String> {
        vec![
            format!("new: {}", orders(self.new)),
            format!("repeated: {}", orders(self.repeated)),
            format!("file: {}", self.digest),
        ]
    }
}

/// Returns the bounds that flags or `cluster.toml` set. A provider's default limits are not a bank's.
pub fn bounds(settings: Option<&Settings>, minimum: Option<Fen>, maximum: Option<Fen>) -> Result<Bounds> {
    let minimum = minimum.or(settings.and_then(|set| set.minimum_fen)).unwrap_or_default().max(Fen::new(1));
    let maximum = maximum.or(settings.and_then(|set| set.maximum_fen));
    ErrorKind::Invalid.unless(maximum.is_none_or(|maximum| minimum <= maximum), || {
        format!("the maximum is below the minimum of {minimum} yuan: change --minimum or --maximum")
    })?;
    Ok(Bounds { minimum, maximum })
}

impl PayoutSession<'_> {
    /// Returns what an export to `path` would list. `Refused` while payouts are paused or payers may still pay.
    pub async fn plan_export(&self, contents: impl Into<Contents>, path: &Path) -> Result<ExportPlan> {
        let book = self.treasurer.cash_book().await?;
        let number = self.next_file_number(&book, path).await?;
        let restored_ms = self.purses.restored_ms();
        let contents = Contents {
            unwritten: book.unwritten_orders(restored_ms),
            omitted: book.omitted_orders(restored_ms),
            ..contents.into()
        };
        seal::check_replaceable(&*self.build.disk, path, &self.build.signer)?;
        let outlook = self.purses.export_outlook(contents.clone()).await;
        let outlook = outlook.map_err(|error| self.failure(error).of_read())?;
        self.check_bank_files().await?;
        let number = number.filter(|_| outlook.listed().count > 0);
        Ok(ExportPlan { path: path.to_owned(), kept_path: self.kept_path(path), number, contents, outlook })
    }

    /// Does the same for a file that leaves out the orders of earlier exports.
    pub async fn plan_new_export(&self, contents: impl Into<Contents>, path: &Path) -> Result<ExportPlan> {
        let contents = Contents { is_new_only: true, ..contents.into() };
        let plan = self.plan_export(contents, path).await?;
        if plan.outlook.not_repeated.count > 0 && self.build.disk.exists(path) {
            let message =
                format!("{} may be the only copy of earlier orders; give --out another name", path.display());
            return Err(OpError::new(ErrorKind::Conflict, message));
        }
        Ok(plan)
    }

    /// Stores the planned orders, and writes and signs the file. `on_start` is called once nothing more has to
    /// be approved. `Refused` until then.
    pub async fn export(
        &self,
        plan: &ExportPlan,
        file: impl OrderFile,
        on_start: impl FnOnce(),
    ) -> Result<SignedFile> {
        // Key and folder come first, so that a missing one costs no approval and stores no order.
        let key = SigningKey::load(&*self.build.disk, &self.build.path.join("keys/sign.key"));
        let key = key.context(ErrorKind::Denied, "reading sign.key")?;
        let writable = self.build.disk.draft(&plan.path).map(drop);
        writable.context(ErrorKind::Other, format_args!("writing {}", plan.path.display()))?;
        self.build.begin_step(self.connected).await?;
        if plan.has_orders() {
            let ExportOutlook { new, repeated, .. } = plan.outlook;
            let step = if repeated.count > 0 {
                PayoutStep::ExportAgain { new, repeated }
            } else {
                PayoutStep::Export(plan.outlook.listed())
            };
            self.request(step).await?;
        }
        on_start();
        let outcome = self.store_and_write(plan, file, &key).await;
        if plan.has_orders() {
            self.finish(Scope::Export, &outcome, SignedFile::changes).await;
        }
        outcome
    }

    async fn store_and_write(
        &self,
        plan: &ExportPlan,
        mut file: impl OrderFile,
        key: &SigningKey,
    ) -> Result<SignedFile> {
        if plan.number.is_some() {
            self.note(Fact::Export { made_ms: self.purses.now() }).await?;
        }
        let stored = self.purses.store_orders(plan.contents.clone(), plan.outlook.new).await;
        stored.map_err(|error| self.failure(error))?;
        let mut new = Tally::default();
        let mut repeated = Tally::default();
        let mut seen = Seen::default();
        let mut omitted = self.unwritten_ids(&plan.contents).await?;
        let mut listing = self.purses.listing();
        while let Some(mut page) = listing.next_page().await.map_err(|error| self.failure(error))? {
            for order in &mut page {
                let was_unwritten = plan.contents.is_unwritten(order.id, order.made_ms);
                order.is_new |= was_unwritten;
                if plan.contents.includes(order) {
                    omitted.remove(&order.id);
                }
                seen.add(order, plan.contents.includes(order));
            }
            for order in page.iter().filter(|order| plan.contents.includes(order)) {
                let tally = if order.is_new { &mut new } else { &mut repeated };
                tally.add(order.amount);
                file.add(order)?;
            }
        }
        check_approved(new.plus(repeated), plan.outlook.listed())?;
        check_approved(repeated, plan.outlook.repeated)?;
        self.keep_images(&is_exported).await?;
        file.publish()?;
        if let Some(number) = plan.number {
            self.number(number, &plan.kept_path, &seen, omitted).await?;
        }
        let digest = self.deliver(&plan.kept_path, &plan.path, key).await?;
        Ok(SignedFile { new, repeated, digest })
    }
}

fn is_exported(purse: &Purse) -> bool {
    purse.open_order().is_some_and(|(_, order)| order.by_file)
}

fn check_approved(listed: Tally, approved: Tally) -> Result<()> {
    if listed.fen > approved.fen {
        let open = orders(listed);
        let message = format!("another export ran meanwhile, and {open} are open now; repeat the command");
        return Err(OpError::new(ErrorKind::Conflict, message));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use payment::payout::settings::Backend;

    use super::*;

    #[test]
    fn a_flag_overrides_the_configured_bound_and_a_providers_default_does_not_count() {
        let fen = |fen| Some(Fen::new(fen));
        let settings =
            Settings { minimum_fen: fen(30), maximum_fen: fen(900), ..Settings::new(Backend::File) };
        let of = |settings, minimum, maximum| bounds(Some(settings), minimum, maximum).ok();
        assert_eq!(of(&settings, fen(5), None), Some(Bounds { minimum: Fen::new(5), maximum: fen(900) }));
        assert_eq!(of(&settings, None, fen(29)), None);
        let wechat = Settings::new(Backend::Wechat);
        assert_eq!(of(&wechat, None, None), Some(Bounds { minimum: Fen::new(1), maximum: None }));
    }

    #[test]
    fn a_file_may_list_less_than_was_approved_but_not_a_fen_more() {
        let tally = |fen| Tally { count: 2, fen: Fen::new(fen) };
        check_approved(tally(99), tally(100)).expect("less");
        check_approved(tally(100), tally(100)).expect("as approved");
        assert_eq!(check_approved(tally(101), tally(100)).expect_err("more").kind, ErrorKind::Conflict);
    }
}
