//! `money check`: after a restore, treasurers book what the bank's record adds, and confirm that.
//!
//! Invariant: they check on their word only if no bank has paid anything that the store lacks.

use admin::error::{Reason, Result};
use futures_util::FutureExt;
use payment::payout::settings::Backend;
use payment::unchecked::{self, Unchecked};
use ticket::money::Fen;
use treasurer::cash::Booking;
use treasurer::restore_check::Evidence;

use super::{HOUR, Operator, broken, skip_to};
use crate::history::week::{PaidBy, Payment};
use crate::week::outside::now;
use crate::week::steps::Step;

impl Operator {
    async fn mark(&self, number: usize) -> Result<Option<Unchecked>> {
        let treasurer = self.treasurer(self.dir(number))?;
        let kv = &*treasurer.money().sources().kv;
        self.command(async |_| Ok(unchecked::read(kv, self.dir(number).manifest.build).await?)).await
    }

    /// Returns true if the statement of an event's back end has a payment.
    pub(super) fn is_stated(&self, number: usize, paid: &Payment) -> bool {
        match self.events[number].backend {
            Some(Backend::File) => paid.by == PaidBy::Bank && !paid.is_returned,
            _ => paid.by == PaidBy::Wallet,
        }
    }

    /// Follows a catch-up's demand for the back end that has an event's orders.
    pub(super) async fn put_wallet_back(&mut self, number: usize) -> Result<()> {
        if self.events[number].backend == Some(Backend::Wallet) && !self.is_paid_by_cluster(number) {
            self.switch_back_end().await?;
        }
        Ok(())
    }

    /// Checks each event, except one whose bank has paid a file that the store lacks.
    pub(super) async fn check_restored(&self) -> Result<()> {
        for number in 0..self.events.len() {
            if self.mark(number).await?.is_none() || self.lost_file_of == Some(number) {
                continue;
            }
            let transfers = self.seen(number).cash.transfers.clone();
            for transfer in &transfers {
                self.book_transfer(number, transfer).await?;
            }
            match self.book_cash(number, &Booking::Check(Evidence::default())).await {
                Err(refusal) if matches!(refusal.reason(), Some(Reason::Unchecked { .. })) => {}
                Err(failure) => return Err(failure),
                Ok(()) => return broken(format!("event {number} counts as checked without a statement")),
            }
            self.check_on_word(number).await?;
        }
        Ok(())
    }

    async fn check_on_word(&self, number: usize) -> Result<()> {
        self.book_cash(number, &Booking::Check(Evidence { accepts_loss: true, ..Evidence::default() })).await
    }

    /// Tries to export at once. Then waits for the bank's statement, and books it if the check asks for that.
    pub(super) async fn check_by_statement(&mut self, number: usize) -> Result<()> {
        self.release(number, None).boxed_local().await?;
        let hasty = self.export(number).boxed_local().await;
        self.record(Step::Export, hasty)?;
        let Some(mark) = self.mark(number).await? else { return Ok(()) };
        skip_to(mark.paid_by_ms().plus(HOUR)).await;
        let mut payments = self.outside().history.payments.clone();
        payments.retain(|paid| self.is_stated(number, paid) && paid.id.purse.tag == mark.build.tag());
        let paid = Some(payments.iter().map(|paid| (paid.id, Fen::new(paid.fen))).collect());
        let transferred =
            Some(Fen::new(self.seen(number).cash.transfers.iter().map(|transfer| transfer.fen).sum()));
        let until_ms = Some(now());
        let check = Booking::Check(Evidence {
            paid,
            has_account: true,
            transferred,
            until_ms,
            ..Evidence::default()
        });
        for is_booked in [false, true] {
            match self.book_cash(number, &check).await {
                Err(refusal) if matches!(refusal.reason(), Some(Reason::PaymentsUnbooked { .. })) => {}
                checked => return checked.inspect(|()| self.shared.state.happened("checked-by-statement")),
            }
            if !is_booked {
                self.book_statement(number).boxed_local().await?;
            }
        }
        // What is left was paid to users who have no purse, and the catch-up has listed it.
        self.check_on_word(number).await
    }
}
