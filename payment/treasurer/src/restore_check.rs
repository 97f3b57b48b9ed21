//! The check that ends a restore: treasurers compare a build's books with the statements of whoever pays.
//!
//! Invariant: no check is asked for while its statement has a payment that the books lack.
//!
//! Not here: booking those payments (`catch_up`), and reading the statement (crate `finance`).

use std::collections::BTreeMap;

use admin::connection::Connected;
use admin::error::{Context, ErrorKind, OpError, Reason, Result};
use admin::money::{payout, restored, store_error};
use admin::text::local_time;
use payment::balance;
use payment::cash::{Fact, RestoreCheck};
use payment::payout::id::OrderId;
use payment::unchecked;
use ticket::money::{Fen, Tally};
use world::UnixMs;
use world::mutant::{Mutant, armed};

use crate::release::Treasurer;

/// The treasurers' records of the time that a restore may have lost.
#[derive(Clone, Debug, Default)]
pub struct Evidence {
    /// The build's orders that the statements show as paid; `None` without statements.
    pub paid: Option<BTreeMap<OrderId, Fen>>,
    /// False if those are only a bank's results, of which some may be missing.
    pub has_account: bool,
    /// The sum of the build's refunds that the bank has sent.
    pub transferred: Option<Fen>,
    /// The sum of the lists that finance has paid by hand.
    pub paid_by_hand: Option<Fen>,
    /// The time from which the statements are complete, if that is known.
    pub from_ms: Option<UnixMs>,
    pub until_ms: Option<UnixMs>,
    /// True if treasurers go on without sufficient statements.
    pub accepts_loss: bool,
}

impl Treasurer {
    /// Returns the entry for a check, and true if the build still needs it.
    pub(crate) async fn plan_check(
        &self,
        connected: &Connected,
        evidence: &Evidence,
    ) -> Result<(Fact, bool)> {
        let kv = &*self.money().sources().kv;
        let build = self.build().manifest.build;
        let never = format!("event {} was not restored, so nothing is to be checked", self.build().title());
        let mark = unchecked::last(kv, build).await?.context(ErrorKind::NotFound, never)?;
        let &Evidence { from_ms, until_ms, transferred, paid_by_hand, accepts_loss, .. } = evidence;
        let total = |paid: &BTreeMap<OrderId, Fen>| {
            paid.values().fold(Tally::default(), |sum, fen| sum.plus(Tally::one(*fen)))
        };
        let stated = evidence.paid.as_ref().filter(|_| evidence.has_account).map(total);
        let check = RestoreCheck {
            restored_ms: mark.restored_ms,
            until_ms,
            stated,
            transferred,
            paid_by_hand,
            accepts_loss,
        };
        if unchecked::read(kv, build).await?.is_none() {
            return Ok((Fact::Checked(check), false));
        }
        if let Some(paid) = &evidence.paid {
            self.check_booked(paid).await?;
        }
        if let Some(sent) = transferred {
            self.check_transferred(sent).await?;
        }
        if let Some(paid) = paid_by_hand.filter(|_| !accepts_loss && !armed(Mutant::HandPaymentsUnchecked)) {
            self.check_paid_by_hand(paid).await?;
        }
        restored::judge_check(kv, &mark, &check, payout::report(connected).await?.now_ms).await?;
        if let Some(from_ms) = from_ms.filter(|from_ms| mark.since_ms < *from_ms && !accepts_loss) {
            let time = |at| local_time(at, &self.build().manifest.timezone);
            let message = format!(
                "the statements begin at {}, and the books may lack payments since {}: add an earlier file or, if \
                 these cover that time, give their beginning as --statement-from",
                time(from_ms),
                time(mark.since_ms)
            );
            return Err(OpError::new(ErrorKind::Refused, message).because(restored::reason_of(&mark)));
        }
        Ok((Fact::Checked(check), true))
    }

    async fn check_transferred(&self, sent: Fen) -> Result<()> {
        let booked =
            balance::total(self.accounts().await?.values().map(|account| account.returns().transferred_fen));
        ErrorKind::Refused.unless(booked == sent, || {
            format!(
                "the bank has sent the sponsors {sent} yuan, and the books have {booked} yuan: compare with `hongbao refund \
                 show --build DIR`, and book each missing transfer with `hongbao refund transferred`"
            )
        })
    }

    async fn check_paid_by_hand(&self, paid: Fen) -> Result<()> {
        let book = self.cash_book().await?;
        let booked = book.paid_by_hand().unwrap_or_default();
        let sums = format!("finance has paid {paid} yuan by hand, and the books have {booked} yuan");
        let Some(fen) = paid.checked_sub(booked) else {
            let message = format!("{sums}: add up the whole lists, also those from before the snapshot");
            return Err(OpError::new(ErrorKind::Refused, message));
        };
        if fen.is_zero() {
            return Ok(());
        }
        let number = book.unpaid_list_number();
        let book_it =
            format!("give its sum as --yuan to `hongbao payout by-hand --list {number} --build DIR`");
        let cure = match (book.open_hand_list(), book.paid_by_hand()) {
            (Some(_), _) => {
                format!("A finish would offer list {number} again: {book_it}, and repeat this command.")
            }
            (None, None) => format!(
                "A finish would list those winners again. Run `hongbao event finish --build DIR --out closing`, which stops \
                 before the refund. Hold the winners whom finance has left out of its list, {book_it}, and repeat this command."
            ),
            (None, Some(_)) => format!(
                "If finance has paid a further list, free its winners, and {book_it}. Otherwise the restore has lost winners, \
                 and the company bears their {fen} yuan: add --accept-loss and your reason as --reason."
            ),
        };
        let message = format!("{sums}.\n{cure}");
        Err(OpError::new(ErrorKind::Refused, message).because(Reason::PaymentsUnbooked { count: 1, fen }))
    }

    async fn check_booked(&self, paid: &BTreeMap<OrderId, Fen>) -> Result<()> {
        // The cash book has these, and no purse can.
        let overpaid = self.cash_book().await?.overpayments();
        let mut paid = paid.clone();
        paid.retain(|id, fen| overpaid.get(id).is_none_or(|it| it.is_recalled || it.overpayment.fen != *fen));
        let unbooked = unchecked::unbooked(&*self.money().sources().kv, &paid).await.map_err(store_error)?;
        let Tally { count, fen } = unbooked;
        if count == 0 {
            return Ok(());
        }
        let release = match self.terms_in_force().await? {
            Some(_) => "",
            None => {
                " The books have released nothing yet, so first run `hongbao event finish --build DIR --out closing`."
            }
        };
        let message = format!(
            "the books lack {count} of the statement's payments, with {fen} yuan, and would pay that money again.{release}\n\
             For a bank, run `hongbao payout pause`, and book its results, the oldest first, with `hongbao payout import \
             FILE --build DIR`. A statement that names its payees can be booked with `hongbao money catch-up --build DIR \
             --statement FILE`. Then repeat this command."
        );
        Err(OpError::new(ErrorKind::Refused, message).because(Reason::PaymentsUnbooked { count, fen }))
    }
}
