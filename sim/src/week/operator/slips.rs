//! Finance's slips with the sponsors' money: it mistypes a deposit or a transfer, repeats an entry, and launches twice.
//!
//! Invariant: finance corrects a slip only by what the bank's record shows. That record has no slip.

use std::time::Duration;

use admin::error::{ErrorKind, Result};
use futures_util::FutureExt;
use rand::RngExt;
use ticket::money::Fen;
use treasurer::balances::SponsorBooking;
use treasurer::cash::Booking;

use super::launches::Launch;
use super::{Done, Operator, not_yet};
use crate::env::time;
use crate::event::deposits::Deposits;
use crate::event::terms;
use crate::history::cash::Transfer;

/// One transfer in this many is booked with a wrong sum at first, and one in this many is booked twice.
const SLIP_ONE_IN: u32 = 3;
const MISTYPED_DEPOSIT: Fen = Fen::new(7_700);
const CANCELLED_WITHIN_ATTEMPTS: u32 = 10;
const CANCEL_AGAIN_AFTER: Duration = Duration::from_secs(1);

impl Operator {
    async fn book_for_sponsor(
        &self,
        number: usize,
        sponsor_id: u32,
        booking: SponsorBooking,
        reference: &str,
    ) -> Result<()> {
        self.book_cash(number, &Booking::OfSponsor { sponsor_id, booking, reference: reference.to_owned() })
            .await
    }

    /// Books a transfer as the bank has made it.
    pub(super) async fn book_transfer(&self, number: usize, transfer: &Transfer) -> Result<()> {
        let booking = SponsorBooking::Transferred(Fen::new(transfer.fen));
        self.book_for_sponsor(number, transfer.sponsor_id, booking, &transfer.reference).await
    }

    /// Does the same, with slips.
    pub(super) async fn book_transfer_carelessly(
        &mut self,
        number: usize,
        transfer: &Transfer,
    ) -> Result<()> {
        if self.chance.random_ratio(1, SLIP_ONE_IN) {
            let fen = if self.chance.random() { transfer.fen * 10 } else { transfer.fen.div_ceil(10) };
            let wrong = Transfer { fen, reference: format!("{}x", transfer.reference), ..*transfer };
            match self.book_transfer(number, &wrong).await {
                Ok(()) => {
                    self.book_for_sponsor(
                        number,
                        wrong.sponsor_id,
                        SponsorBooking::Reversed,
                        &wrong.reference,
                    )
                    .await?
                }
                Err(refusal) if refusal.kind == ErrorKind::Refused => {}
                Err(failure) => return Err(failure),
            }
            self.shared.state.happened("transfers-mistyped");
        }
        self.book_transfer(number, transfer).await?;
        if self.chance.random_ratio(1, SLIP_ONE_IN) {
            self.book_transfer(number, transfer).await?;
            self.shared.state.happened("transfers-repeated");
        }
        Ok(())
    }

    /// Launches an event with a deposit that never came, cancels it, and launches it again with the true deposits.
    pub(super) async fn launch_twice(&mut self) -> Done {
        let mut deposits = Deposits::default();
        let memo = format!("twice-{}", time::elapsed_ms());
        deposits.top_up(terms(&self.next_knobs())?.totals_fen(), &memo, time::elapsed_ms());
        let (mistyped, phantom) = deposits.with_phantom(MISTYPED_DEPOSIT);
        self.launch_with(Launch::Plain, mistyped).boxed_local().await?;
        let number = self.newest();
        self.cancel(number).boxed_local().await?;
        let take_back = SponsorBooking::TakenBack(phantom.fen);
        self.book_for_sponsor(number, phantom.sponsor_id, take_back, &phantom.reference).await?;
        self.launch_with(Launch::Plain, deposits).boxed_local().await
    }

    async fn cancel(&mut self, number: usize) -> Result<()> {
        for _ in 0..CANCELLED_WITHIN_ATTEMPTS {
            self.finish_as_advised(number).await?;
            if self.events[number].archive.is_some() {
                return Ok(());
            }
            tokio::time::sleep(CANCEL_AGAIN_AFTER).await;
        }
        not_yet("an event that has not begun does not end at once")
    }
}
