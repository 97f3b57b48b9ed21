//! A treasurer's entries in the cash book, and the way in which an event's winners are paid.
//!
//! The build's records keep a copy of the book in `payouts/cash.json`, which outlasts a restore. Readers take the
//! entries of both.
//!
//! Invariant: a booking succeeds only once the records have it.

use std::path::PathBuf;

use admin::connection::Connected;
use admin::error::{Context, ErrorKind, OpError, Reason, Result};
use admin::money::{payout, restored};
use admin::retry::rereading;
use admin::security::people::MoneyStep;
use kvsvr::api::Kv;
use payment::cash::by_hand::HandList;
use payment::cash::{CashBook, Entry, Fact, Way};
use payment::deletion;
use serde::{Deserialize, Serialize};
use ticket::control::{FORMAT, decode, encode};
use ticket::money::Fen;

use crate::balances::SponsorBooking;
use crate::build::BuildDir;
use crate::release::Treasurer;
use crate::restore_check::Evidence;
use crate::revision::{Revision, RevisionPlan};

const FILE: &str = "payouts/cash.json";

#[derive(Serialize, Deserialize)]
struct StoredBook {
    format: u32,
    entries: Vec<Entry>,
}

/// An entry that a treasurer asks for. [`Treasurer::plan_booking`] finds the figures.
#[derive(Clone, Debug)]
pub enum Booking {
    /// The event is to be paid as the cluster pays now.
    Reroute,
    PaidByHand {
        list: u32,
        /// The sum that finance has paid. A list that a restore has lost needs it.
        fen: Option<Fen>,
    },
    /// The money that the lists for paying by hand still hold goes back to the sponsors.
    HandLapse,
    OfSponsor {
        sponsor_id: u32,
        booking: SponsorBooking,
        reference: String,
    },
    /// The books have every payment from before the last restore.
    Check(Evidence),
}

/// An entry that has changed nothing yet.
#[derive(Clone, Debug)]
pub struct BookingPlan {
    pub fact: Fact,
    /// False if the cluster's book says this already.
    pub is_new: bool,
    /// True for the way of payouts that have begun. It is changed in their terms, and not in the book.
    pub revises_terms: bool,
    /// The list that a payment by hand is for, if a restore has lost it. It is booked first.
    lost_list: Option<HandList>,
}

impl BookingPlan {
    fn new(fact: Fact, is_new: bool) -> BookingPlan {
        BookingPlan { fact, is_new, revises_terms: false, lost_list: None }
    }
}

/// Reads the cash book of a build from the cluster or an archive, with the entries that only its records have.
pub async fn read(kv: &dyn Kv, build: &BuildDir) -> Result<CashBook> {
    let mut book = CashBook::read(kv, build.manifest.build).await?;
    add_copies(&mut book, build.note_copies(FILE))?;
    Ok(book)
}

fn add_copies(book: &mut CashBook, copies: Vec<(PathBuf, Vec<u8>)>) -> Result<()> {
    for (path, bytes) in copies {
        let doing = format!("reading {} (copy it back from a backup)", path.display());
        let copy: StoredBook = decode(FILE, &bytes).context(ErrorKind::Unverified, &doing)?;
        copy.entries.into_iter().for_each(|entry| book.add(entry));
    }
    Ok(())
}

async fn write_copy(book: &CashBook, dir: &BuildDir) -> Result<()> {
    let copy = StoredBook { format: FORMAT, entries: book.entries().into_iter().cloned().collect() };
    let written = dir.records.set_note(FILE, &encode(&copy)).await;
    written.map_err(|error| OpError::from(error).prefixed("cannot copy the cash book; repeat the command"))
}

impl Treasurer {
    pub async fn cash_book(&self) -> Result<CashBook> {
        read(&*self.money().sources().kv, self.build()).await
    }

    /// Returns the event's way of paying; `None` if an earlier version launched it, and its payouts have not begun.
    pub async fn way(&self) -> Result<Option<Way>> {
        match self.terms_in_force().await? {
            Some(signed) => Ok(Some(Way::Through(signed.terms.backend))),
            None => Ok(self.cash_book().await?.way()),
        }
    }

    /// Refuses an event without a way of paying that has ended with credits, because finance may have paid them.
    pub(crate) async fn check_unpaid(&self) -> Result<()> {
        let money = self.money();
        if !money.is_refunded().await? || money.statement().await?.total.credited.fen.is_zero() {
            return Ok(());
        }
        let message = format!(
            "event {} has ended without payouts, so finance may have paid its winners by hand. If it has, run \
             `hongbao payout by-hand --build DIR`. If it has paid nobody, run `hongbao payout reroute --build DIR`",
            self.build().title()
        );
        let build = self.build().manifest.build;
        Err(OpError::new(ErrorKind::Refused, message).because(Reason::WayUnknown { build }))
    }

    /// Returns the entry that [`Treasurer::book`] would add. Changes nothing.
    pub async fn plan_booking(&self, connected: &Connected, booking: &Booking) -> Result<BookingPlan> {
        let kv = &*self.money().sources().kv;
        let build = self.build().manifest.build;
        restored::check_caught_up(kv, build).await?;
        if let Booking::OfSponsor { sponsor_id, booking, reference } = booking {
            let (fact, is_new) = self.plan_for_sponsor(*sponsor_id, *booking, reference).await?;
            return Ok(BookingPlan::new(fact, is_new));
        }
        if let Booking::Check(evidence) = booking {
            let (fact, is_new) = self.plan_check(connected, evidence).await?;
            return Ok(BookingPlan::new(fact, is_new));
        }
        self.money().active_event().await?;
        let in_cluster = CashBook::read(kv, build).await?;
        if matches!(booking, Booking::Reroute) {
            return self.plan_reroute(connected, &in_cluster, &self.cash_book().await?).await;
        }
        let (fact, lost_list) = match booking {
            Booking::PaidByHand { list, fen } => self.plan_paid_by_hand(connected, *list, *fen).await?,
            _ => (self.plan_hand_lapse(connected).await?, None),
        };
        let is_new = in_cluster.get(&fact.name()).is_none();
        Ok(BookingPlan { lost_list, ..BookingPlan::new(fact, is_new) })
    }

    async fn plan_reroute(
        &self,
        connected: &Connected,
        in_cluster: &CashBook,
        book: &CashBook,
    ) -> Result<BookingPlan> {
        let number = in_cluster.next_way_number();
        if self.terms_in_force().await?.is_some() {
            let RevisionPlan { before, after } = self.plan_revision(connected, &Revision::Way).await?;
            let fact = Fact::Way { number, way: Way::Through(after.backend) };
            return Ok(BookingPlan { revises_terms: true, ..BookingPlan::new(fact, before != after) });
        }
        if book.paid_by_hand().is_some() {
            let message = format!(
                "event {} keeps its way of paying, because finance has paid its winners by hand",
                self.build().title()
            );
            let build = self.build().manifest.build;
            return Err(OpError::new(ErrorKind::Refused, message).because(Reason::OtherWay { build }));
        }
        let way = Way::of(payout::report(connected).await?.backend);
        Ok(BookingPlan::new(Fact::Way { number, way }, in_cluster.way() != Some(way)))
    }

    /// Adds the planned entry. `Refused` until a second treasurer has approved it. It is safe to repeat.
    pub async fn book(&self, connected: &Connected, plan: &BookingPlan, reason: &str) -> Result<()> {
        if plan.revises_terms {
            return self.revise(connected, &Revision::Way, reason).await.map(drop);
        }
        let work = async {
            if let Some(list) = &plan.lost_list {
                self.book_list(connected, list.clone(), reason).await?;
            }
            if plan.is_new {
                let booked =
                    self.money().announce(connected, MoneyStep::Book(plan.fact.clone()), reason).await;
                booked.map_err(|error| error.if_unknown("repeat the command, which is safe"))?;
            }
            match &plan.fact {
                // The next restore needs a check of its own.
                Fact::Checked(_) => Ok(()),
                fact if fact.refund_part().is_some() => self.copy_balances(connected).await,
                _ => self.copy_cash_book().await,
            }
        };
        let is_deleted =
            deletion::read(&*self.money().sources().kv, self.build().manifest.build).await?.is_some();
        if is_deleted || matches!(plan.fact, Fact::Checked(_)) {
            return Box::pin(work).await;
        }
        let description = format!("the entry {} in the cash book", plan.fact.name());
        self.build().take_logged(connected, &description, Box::pin(work)).await
    }

    /// Writes all entries to the build's records.
    pub(crate) async fn copy_cash_book(&self) -> Result<()> {
        rereading(|| async { write_copy(&self.cash_book().await?, self.build()).await }).await
    }
}
