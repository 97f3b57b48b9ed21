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

    /// Checks each event, except those whose bank has paid a file or a list that the store lacks.
    pub(super) async fn check_restored(&self) -> Result<()> {
        for number in 0..self.events.len() {
            if self.mark(number).await?.is_none() || self.lost_file_of == Some(number) {
                continue;
            }
            let transfers = self.seen(number).cash.transfers.clone();
            for transfer in &transfers {
                self.book_transfer(number, transfer).await?;
            }
            if self.seen(number).cash.forgotten_list.is_some() {
                continue;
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

    /// Books the payment of the open list, if finance has paid that.
    pub(super) async fn book_and_forget_list(&self, number: usize) -> Result<()> {
        let treasurer = self.treasurer(self.dir(number))?;
        let book = self.command(async |_| treasurer.cash_book().await).await?;
        let open = book.open_hand_list().filter(|list| !list.payees.fen.is_zero()).map(|list| list.number);
        let Some(list) = open.filter(|list| self.seen(number).cash.paid_lists.contains(list)) else {
            return Ok(());
        };
        self.book_cash(number, &Booking::PaidByHand { list, fen: None }).await?;
        self.seen(number).cash.forgotten_list = Some(list);
        Ok(())
    }

    /// Checks an event whose payment by hand is lost, and books that only if the check asks for it.
    pub(super) async fn check_paid_by_hand(&self, number: usize) -> Result<()> {
        let Some(list) = self.seen(number).cash.forgotten_list else { return Ok(()) };
        let Some(mark) = self.mark(number).await? else { return Ok(()) };
        skip_to(mark.paid_by_ms().plus(HOUR)).await;
        let mut payments = self.outside().history.payments.clone();
        payments.retain(|paid| paid.by == PaidBy::Hand && paid.id.purse.tag == mark.build.tag());
        let paid_by_hand = Some(Fen::new(payments.iter().map(|paid| paid.fen).sum()));
        let check = Booking::Check(Evidence { paid_by_hand, ..self.read_until_now(number) });
        match self.book_cash(number, &check).await {
            Err(refusal) if matches!(refusal.reason(), Some(Reason::PaymentsUnbooked { .. })) => {}
            checked => return checked,
        }
        self.book_cash(number, &Booking::PaidByHand { list, fen: None }).await?;
        self.seen(number).cash.forgotten_list = None;
        self.shared.state.happened("checked-by-hand");
        self.book_cash(number, &check).await
    }

    /// Returns what the bank's statement says of an event's refunds.
    fn read_until_now(&self, number: usize) -> Evidence {
        let sent = self.seen(number).cash.transfers.iter().map(|transfer| transfer.fen).sum();
        Evidence { transferred: Some(Fen::new(sent)), until_ms: Some(now()), ..Evidence::default() }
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
        let check = Booking::Check(Evidence { paid, has_account: true, ..self.read_until_now(number) });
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
