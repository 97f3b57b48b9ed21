//! The import: books which orders a bank has paid or refused.
//!
//! Invariant: nothing changes unless every row of the file was read, and agrees with the books.

use admin::error::Result;
use admin::money::payout::PayoutStep;
use payment::cash::Fact;
use payment::payout::file::import::{Entry, Import, ImportOutlook, Problems};
use payment::payout::mandate::Scope;
use payment::payout::purse::Purse;
use ticket::digest::Digest;

use super::session::{PayoutSession, orders};

/// A bank's file, as far as it could be read. `P` is a place in it.
pub struct BankResults<P> {
    /// BLAKE3 of the file, which the approval names.
    pub digest: Digest,
    pub entries: Vec<Entry<P>>,
    pub has_unreadable_rows: bool,
}

/// A file that can be booked.
pub struct ImportPlan {
    digest: Digest,
    import: Import,
}

impl ImportPlan {
    fn of<P>(results: &BankResults<P>, import: Import) -> Option<ImportPlan> {
        if results.has_unreadable_rows {
            return None;
        }
        Some(ImportPlan { digest: results.digest, import })
    }

    pub fn outlook(&self) -> ImportOutlook {
        self.import.outlook
    }

    /// Returns false if the books have everything that the file says.
    pub fn changes_books(&self) -> bool {
        !self.import.is_booked()
    }

    /// Describes the results, for a person and for the journal.
    pub fn describe(&self) -> Vec<String> {
        let ImportOutlook {
            paid,
            refused,
            open,
            already_booked,
            recreated,
            returned,
            paid_after_all,
            overpaid,
            superseded,
        } = self.outlook();
        let always = [("paid", paid), ("refused, and owed again", refused)];
        let if_any = [
            ("of these, booked before", already_booked),
            ("of these, booked as paid and now returned", returned),
            ("of these, booked as refused and paid after all", paid_after_all),
            ("of those, paid twice or after a lapse, at the company's cost", overpaid),
            ("ignored, because a later answer has corrected them", superseded),
            ("still open", open),
            ("lost in a restore, and made again", recreated),
        ];
        let shown = always.into_iter().chain(if_any.into_iter().filter(|(_, tally)| tally.count > 0));
        shown.map(|(label, tally)| format!("{label}: {}", orders(tally))).collect()
    }
}

impl PayoutSession<'_> {
    /// Compares a file with the books. If it cannot be booked, returns the entries that disagree with them;
    /// none if its only fault is unreadable rows.
    pub async fn plan_import<'e, P: Clone + Ord>(
        &self,
        results: &'e BankResults<P>,
    ) -> Result<Result<ImportPlan, Problems<'e, P>>> {
        let checked = self.purses.check_import(&results.entries).await;
        let checked = checked.map_err(|error| self.failure(error).of_read())?;
        Ok(checked.and_then(|import| ImportPlan::of(results, import).ok_or_else(Vec::new)))
    }

    /// Does the same for a bank's later answer, which may reverse results that are booked.
    pub async fn plan_correction<'e, P: Clone + Ord>(
        &self,
        results: &'e BankResults<P>,
    ) -> Result<Result<ImportPlan, Problems<'e, P>>> {
        let overpayments = self.treasurer.cash_book().await?.overpayments();
        let checked = self.purses.check_correction(&results.entries, overpayments).await;
        let checked = checked.map_err(|error| self.failure(error).of_read())?;
        Ok(checked.and_then(|import| ImportPlan::of(results, import).ok_or_else(Vec::new)))
    }

    /// Books the file's new results, if it has any. `Refused` until they are approved.
    pub async fn import(&self, plan: &ImportPlan) -> Result<()> {
        let work = async {
            if plan.changes_books() {
                self.book(plan).await?;
            }
            if !self.treasurer.cash_book().await?.overpayments().is_empty() {
                self.treasurer.copy_cash_book().await?;
            }
            self.keep_images(&|purse: &Purse| plan.import.names(purse.id())).await
        };
        let description = format!("`hongbao payout import` of the file with the digest {}", plan.digest);
        self.build.take_logged(self.connected, &description, Box::pin(work)).await
    }

    async fn book(&self, plan: &ImportPlan) -> Result<()> {
        let ImportOutlook { paid, refused, returned, paid_after_all, .. } = plan.outlook();
        let file = plan.digest;
        let step = match returned.count + paid_after_all.count {
            0 => PayoutStep::Import { file, paid, refused },
            _ => PayoutStep::Correct { file, paid, refused, returned, paid_after_all },
        };
        self.request(step).await?;
        let outcome = async {
            self.purses.import(&plan.import).await.map_err(|error| self.failure(error))?;
            let overpaid = plan.import.overpaid.iter().copied().map(Fact::Overpaid);
            let facts =
                Vec::from_iter(overpaid.chain(plan.import.recalled.iter().copied().map(Fact::Recalled)));
            for fact in facts {
                self.note(fact).await?;
            }
            Ok(())
        };
        let outcome = outcome.await;
        self.finish(Scope::Import, &outcome, |()| plan.describe()).await;
        outcome
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unreadable_row_keeps_the_whole_file_from_being_booked() {
        let digest = Digest::of(b"results");
        let results =
            |has_unreadable_rows| BankResults::<u32> { digest, entries: Vec::new(), has_unreadable_rows };
        assert!(ImportPlan::of(&results(false), Import::default()).is_some());
        assert!(ImportPlan::of(&results(true), Import::default()).is_none());
    }
}
