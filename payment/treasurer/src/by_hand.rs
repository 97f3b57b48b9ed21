//! The steps of an event whose winners finance pays by hand: a list, its payment, and the lapse of what stays held.
//!
//! Invariant: a list is in the cash book and in the backup store before any file has it.
//!
//! Not here: the list's file (crate `finance`).

use std::collections::{BTreeMap, BTreeSet};

use admin::advice::{Command, Next};
use admin::api::history::EventDetails;
use admin::connection::Connected;
use admin::error::{Context, ErrorKind, OpError, Reason, Result};
use admin::money::{payout, restored, store_error};
use admin::security::people::MoneyStep;
use admin::text::local_time;
use payment::cash::by_hand::{FIRST_LIST, HELD_MAX, HandList, LAPSE_NAME};
use payment::cash::{CashBook, Fact, Way};
use payment::events::Backlog;
use payment::payout::id::PurseId;
use payment::payout::settings::{Backend, DAY, Settings};
use payment::payout::store;
use payment::row::RowState;
use payment::unchecked;
use payment::winners::Winners;
use ticket::id::{BatchId, UserId};
use ticket::money::{Fen, Tally};
use world::UnixMs;
use world::mutant::{Mutant, armed};

use crate::release::Treasurer;

/// Returns the time from which held money can lapse. Winners have as long to appeal as a bank's file would give them.
pub fn deadline(book: &CashBook) -> Option<UnixMs> {
    let first = book.booked_ms(&Fact::HandList(book.hand_lists().next()?.clone()))?;
    Some(first.plus(DAY * Settings::new(Backend::File).deadline_days()))
}

/// Refuses a payment whose sum is not its list's. Nothing else shows that a lost list has been rebuilt rightly.
fn check_sum(number: u32, listed: Fen, paid: Option<Fen>, is_lost: bool) -> Result<()> {
    let message = match paid {
        None if is_lost => {
            format!("the restore has lost list {number}: give the sum that finance has paid as --yuan")
        }
        Some(paid) if is_lost && paid < listed => format!(
            "list {number} would have {listed} yuan, and finance has paid {paid} yuan: hold the winners whom it has left \
             out, and repeat this command"
        ),
        Some(paid) if is_lost && paid > listed => format!(
            "list {number} would have {listed} yuan, and finance has paid {paid} yuan: free any held winner whom it has \
             paid. If there is none, the restore has lost the other winners: book only the {listed} yuan"
        ),
        Some(paid) if paid != listed => {
            format!("list {number} has {listed} yuan, and not {paid} yuan: check --list")
        }
        _ => return Ok(()),
    };
    Err(OpError::new(ErrorKind::Refused, message))
}

impl Treasurer {
    /// Returns true if finance pays the winners itself.
    pub async fn pays_by_hand(&self) -> Result<bool> {
        Ok(matches!(self.way().await?, None | Some(Way::ByHand)))
    }

    /// Returns the list that would follow those of the book.
    async fn next_list(&self, book: &CashBook) -> Result<HandList> {
        let sources = self.money().sources();
        let manifest = &self.build().manifest;
        let last = book.hand_lists().next_back();
        let holds =
            BTreeSet::from_iter(store::held(&*sources.kv, manifest.build).await.map_err(store_error)?);
        let reading = "reading the winners";
        let winners = Winners::begin(&*sources.kv, &*sources.queue, manifest).await;
        let mut winners = winners.context(ErrorKind::Unavailable, reading)?;
        let mut payees: BTreeSet<UserId> = BTreeSet::new();
        let mut payable = Tally::default();
        let mut held = BTreeSet::new();
        let mut held_packets: BTreeMap<BatchId, Tally> = BTreeMap::new();
        while let Some(rows) = winners.next_page().await.context(ErrorKind::Unavailable, reading)? {
            let credited = rows.iter().filter(|row| row.state == RowState::Credited);
            for row in credited.filter(|row| last.is_none_or(|last| last.held.contains(&row.user))) {
                let is_held = !holds.is_empty() && holds.contains(&PurseId::of(manifest.build, &row.login()));
                if is_held && !armed(Mutant::HandListHasHeld) {
                    held.insert(row.user);
                    held_packets.entry(row.packet.batch).or_default().add(row.amount);
                } else {
                    payees.insert(row.user);
                    payable.add(row.amount);
                }
            }
        }
        Ok(HandList {
            number: last.map_or(FIRST_LIST, |last| last.number.saturating_add(1)),
            payees: Tally::new(payees.len() as u64, payable.fen),
            held,
            held_fen: held_packets.into_iter().map(|(batch, packets)| (batch, packets.fen)).collect(),
        })
    }

    /// Books a refunded event's next list, unless one is open or nobody is left for it. It is safe to repeat.
    pub(crate) async fn list_for_hand(&self, connected: &Connected, reason: &str) -> Result<()> {
        let book = self.cash_book().await?;
        if book.takes_hand_list() {
            let list = self.next_list(&book).await?;
            if list.held.len() > HELD_MAX {
                let message = format!(
                    "{} winners are held, and a list for paying by hand can leave out {HELD_MAX}. Free some, or give the \
                     cluster the back end \"file\" and run `hongbao payout reroute --build DIR`",
                    list.held.len()
                );
                return Err(OpError::new(ErrorKind::Refused, message));
            }
            if list.payees.count > 0 || (list.number == FIRST_LIST && !list.held.is_empty()) {
                self.build().begin_step(connected).await?;
                self.book_list(connected, list, reason).await?;
            }
        }
        if self.cash_book().await?.open_hand_list().is_some() {
            self.build().begin_step(connected).await?;
            self.copy_cash_book().await?;
        }
        Ok(())
    }

    pub(crate) async fn book_list(&self, connected: &Connected, list: HandList, reason: &str) -> Result<()> {
        let booked = self.money().announce(connected, MoneyStep::Book(Fact::HandList(list)), reason).await;
        booked.map(drop).map_err(|error| error.if_unknown("repeat the command, which is safe"))
    }

    /// Returns the credited money of an event that finance pays by hand, once that can no longer change.
    async fn credited_for_hand(&self, connected: &Connected) -> Result<Fen> {
        let title = self.build().title();
        let build = self.build().manifest.build;
        if self.terms_in_force().await?.is_some() {
            let message = format!("hongbao pays the winners of event {title}: see `hongbao payout status`");
            return Err(OpError::new(ErrorKind::Refused, message).because(Reason::OtherWay { build }));
        }
        if !self.money().is_refunded().await? && !self.awaits_only_check(connected).await? {
            let message = format!("event {title} is not refunded, so its sums may change: finish it first");
            return Err(OpError::new(ErrorKind::Refused, message).because(Reason::EventNotEnded { build }));
        }
        Ok(self.money().statement().await?.total.credited.fen)
    }

    /// Returns true if a finish has credited all winners, and has stopped because the books were restored.
    async fn awaits_only_check(&self, connected: &Connected) -> Result<bool> {
        let sources = self.money().sources();
        let event = self.money().active_event().await?;
        if !restored::is_closed_for_check(&*sources.kv, &event, connected.event().await?.now_ms).await? {
            return Ok(false);
        }
        let queued = Backlog::count::<OpError>(&*sources.kv, &*sources.queue, event.build.tag()).await?;
        let is_settled = queued.ready + queued.in_flight + queued.delayed == 0;
        let details: EventDetails = connected.get(&format!("/v1/events/{}", event.build)).await?;
        Ok(is_settled && details.summary.funds.pending_fen.is_zero())
    }

    /// Returns the entry which says that a list is paid, with that list if a restore has lost it.
    pub(crate) async fn plan_paid_by_hand(
        &self,
        connected: &Connected,
        number: u32,
        paid: Option<Fen>,
    ) -> Result<(Fact, Option<HandList>)> {
        let (listed, lost) = self.find_list(connected, number).await?;
        check_sum(number, listed, paid, lost.is_some())?;
        Ok((Fact::paid_list(number, listed), lost))
    }

    /// Returns the sum of a list, with that list if a restore has lost it.
    async fn find_list(&self, connected: &Connected, number: u32) -> Result<(Fen, Option<HandList>)> {
        let credited = self.credited_for_hand(connected).await?;
        let book = self.cash_book().await?;
        if let Some(list) = book.hand_lists().find(|list| list.number == number) {
            return Ok((list.payees.fen, None));
        }
        let mark = unchecked::read(&*self.money().sources().kv, self.build().manifest.build).await?;
        if mark.is_some() && book.takes_hand_list() && number == book.unpaid_list_number() {
            let lost = self.next_list(&book).await?;
            if lost.payees.count == 0 {
                let message = format!("list {number} would have no winner, because all are paid or held");
                return Err(OpError::new(ErrorKind::Refused, message));
            }
            return Ok((lost.payees.fen, Some(lost)));
        }
        let lists = book.hand_lists().count();
        ErrorKind::NotFound
            .unless(number == FIRST_LIST, || format!("there is no list {number}; the event has {lists}"))?;
        let held = if book.paid_by_hand().is_some() { 0 } else { self.next_list(&book).await?.held.len() };
        if held > 0 {
            return Err(self.needs_list(format!("{held} winners are held, so not all can have been paid")));
        }
        Ok((credited, None))
    }

    fn needs_list(&self, why: String) -> OpError {
        let manifest = &self.build().manifest;
        let finish = Next::finish_after(None, manifest.build, &manifest.event);
        let message = format!("{why}: get the list of those who are payable with `{finish} --build DIR`");
        OpError::new(ErrorKind::Refused, message).advising(finish)
    }

    /// Returns the entry that returns the held winners' money to the sponsors.
    pub(crate) async fn plan_hand_lapse(&self, connected: &Connected) -> Result<Fact> {
        let manifest = &self.build().manifest;
        restored::check_checked(&*self.money().sources().kv, manifest.build).await?;
        let book = self.cash_book().await?;
        if let Some(entry) = book.get(LAPSE_NAME) {
            return Ok(entry.fact.clone());
        }
        let nothing =
            format!("finance pays event {} by hand, and no list holds a winner back", self.build().title());
        let list = book.holding_list().context(ErrorKind::NotFound, nothing)?;
        if book.open_hand_list().is_some() {
            let message = format!(
                "first pay list {0}, and book that with `hongbao payout by-hand --list {0} --build DIR`",
                list.number
            );
            return Err(
                OpError::new(ErrorKind::Refused, message).advising(Command::RefundShow.of(manifest.build))
            );
        }
        // One treasurer books a list, so the money that lapses is added up from the winners again.
        let HandList { payees: freed, held_fen, .. } = self.next_list(&book).await?;
        if freed.fen != Fen::ZERO {
            return Err(
                self.needs_list(format!("{} winners were freed since list {}", freed.count, list.number))
            );
        }
        let now = payout::report(connected).await?.now_ms;
        if let Some(until_ms) = deadline(&book).filter(|until_ms| now < *until_ms) {
            let deadline = local_time(until_ms, &manifest.timezone);
            let message =
                format!("held winners can be freed and paid until {deadline}; repeat the command then");
            return Err(
                OpError::new(ErrorKind::Refused, message).because(Reason::BeforeDeadline { until_ms })
            );
        }
        Ok(Fact::HandLapse { batches: held_fen })
    }
}
