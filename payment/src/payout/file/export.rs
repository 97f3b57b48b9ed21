//! Stores orders for a file, and then lists them.
//!
//! The list is read from the books, never from memory. So a file holds no order that the books lack, and the
//! next export lists whatever an interrupted one has stored. Memory holds one page of purses.
//!
//! Invariant: an order that a payer made is never listed, because the back end may have paid it.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::Serialize;
use ticket::money::{Fen, Tally};
use ticket::user::Login;
use world::UnixMs;

use super::mandated::{FileError, LeftOut, LeftOutPurse, MandatedPurses, unfinished};
use crate::payout::command::PurseCommand;
use crate::payout::id::OrderId;
use crate::payout::purse::{ORDERS_MAX, Order, Purse};
use crate::payout::settings::{Backend, without_unpayable_rest};
use crate::payout::store::Purses;

/// The smallest and the largest order of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    pub minimum: Fen,
    pub maximum: Option<Fen>,
}

/// The orders that a file is to have.
#[derive(Clone, Debug)]
pub struct Contents {
    pub bounds: Bounds,
    /// True to leave out the open orders of earlier exports.
    pub is_new_only: bool,
    /// The users who have a bank account; `None` if the file needs none.
    pub payable: Option<Arc<BTreeSet<Login>>>,
    /// The times of orders that an interrupted export has stored, and that no file has listed. They count as new.
    pub unwritten: BTreeSet<UnixMs>,
    /// Such orders that a later file has left out.
    pub omitted: BTreeSet<OrderId>,
}

impl From<Bounds> for Contents {
    fn from(bounds: Bounds) -> Contents {
        Contents {
            bounds,
            is_new_only: false,
            payable: None,
            unwritten: BTreeSet::new(),
            omitted: BTreeSet::new(),
        }
    }
}

impl Contents {
    pub fn includes(&self, order: &Listed) -> bool {
        (order.is_new || !self.is_new_only) && self.can_pay(&order.payee)
    }

    pub fn is_unwritten(&self, id: OrderId, made_ms: UnixMs) -> bool {
        self.unwritten.contains(&made_ms) || self.omitted.contains(&id)
    }

    pub fn has_unwritten(&self) -> bool {
        !self.unwritten.is_empty() || !self.omitted.is_empty()
    }

    fn can_pay(&self, user: &Login) -> bool {
        self.payable.as_ref().is_none_or(|payable| payable.contains(user))
    }
}

/// The effect that an export would have now.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ExportOutlook {
    /// Orders that no file has listed yet.
    pub new: Tally,
    /// Orders of earlier exports that are still open.
    pub repeated: Tally,
    /// Money behind an order of the file. A purse has one open order, so this waits for the next import.
    pub deferred: Tally,
    pub below_minimum: Tally,
    /// Open orders of earlier exports that a file of new orders leaves out.
    pub not_repeated: Tally,
    /// Purses whose users have no account. All of them are named.
    pub without_account: LeftOut,
    /// Purses with an open order that a payer made.
    pub with_payers: LeftOut,
    /// Purses that lack finance's signature, that a payer has stopped, or that can hold no more orders.
    pub stopped: LeftOut,
    /// Purses whose users are held. Their orders of earlier exports stay open, and are not repeated.
    pub held: LeftOut,
}

/// One line of the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    pub id: OrderId,
    pub payee: Login,
    pub amount: Fen,
    pub made_ms: UnixMs,
    /// True if this export made the order, so that no earlier file has it.
    pub is_new: bool,
}

/// The part that a purse has in an export.
enum Part {
    New(Fen),
    Unwritten(Fen),
    Repeated(Fen),
    NotRepeated(Fen),
    NoAccount,
    Finished,
    BelowMinimum,
    WithPayer,
    Stopped,
    Held,
}

impl<'a> MandatedPurses<'a> {
    /// Returns what an export would list now. It changes nothing.
    pub async fn export_outlook(&self, contents: impl Into<Contents>) -> Result<ExportOutlook, FileError> {
        let contents = contents.into();
        self.check_export()?;
        let mut outlook = ExportOutlook::default();
        let mut purses = self.purses();
        while let Some(page) = self.next_page(&mut purses).await? {
            page.iter().for_each(|purse| outlook.add(purse, self.part(purse, &contents)));
        }
        Ok(outlook)
    }

    /// Stores new orders, up to the `approved` number and sum.
    pub async fn store_orders(
        &self,
        contents: impl Into<Contents>,
        mut approved: Tally,
    ) -> Result<(), FileError> {
        let contents = contents.into();
        self.check_export()?;
        let mut purses = self.purses();
        while let Some(page) = self.next_page(&mut purses).await? {
            let mut commands = Vec::new();
            for purse in &page {
                if let Part::New(amount) = self.part(purse, &contents)
                    && approved.take(amount)
                {
                    let id = purse.id().order(purse.next_number());
                    commands.push(PurseCommand::Order { id, amount, by_file: true, at: self.now });
                }
            }
            self.execute(&commands).await?;
        }
        Ok(())
    }

    /// Returns the time that the orders of this step get.
    pub fn now(&self) -> UnixMs {
        self.now
    }

    /// Returns the time of the cluster's restore, if this build has been through one.
    pub fn restored_ms(&self) -> Option<UnixMs> {
        self.restored.as_ref().map(|restored| restored.restored_ms)
    }

    /// Begins the list of all open orders that exports have made.
    pub fn listing(&self) -> Listing<'_, 'a> {
        Listing { mandated: self, purses: self.purses() }
    }

    /// Checks that no payer can send what the file will pay.
    fn check_export(&self) -> Result<(), FileError> {
        if self.terms().backend == Backend::File { Ok(()) } else { self.check_deadline() }
    }

    fn part(&self, purse: &Purse, contents: &Contents) -> Part {
        let bounds = contents.bounds;
        let owed = purse.sums().owed;
        let is_unwritten = |order: &Order| {
            purse.open_order().is_some_and(|(id, _)| contents.is_unwritten(id, order.made_ms))
        };
        match purse.open_order() {
            _ if unfinished(purse).is_zero() => Part::Finished,
            Some((_, order)) if !order.by_file => Part::WithPayer,
            _ if !self.is_sound(purse) => Part::Stopped,
            Some((_, order)) if contents.is_new_only && !is_unwritten(order) => {
                Part::NotRepeated(order.amount)
            }
            _ if purse.hold.is_some() => Part::Held,
            _ if !contents.can_pay(&purse.release.login) => Part::NoAccount,
            Some((_, order)) if is_unwritten(order) => Part::Unwritten(order.amount),
            Some((_, order)) => Part::Repeated(order.amount),
            None if ORDERS_MAX <= purse.orders.len() => Part::Stopped,
            None if owed < bounds.minimum => Part::BelowMinimum,
            None => {
                let largest = bounds.maximum.map_or(owed, |maximum| maximum.min(owed));
                Part::New(without_unpayable_rest(largest, owed, bounds.minimum))
            }
        }
    }
}

impl ExportOutlook {
    /// Returns all orders that the file would list.
    pub fn listed(&self) -> Tally {
        self.new.plus(self.repeated)
    }

    fn add(&mut self, purse: &Purse, part: Part) {
        let (orders, amount) = match part {
            Part::New(amount) | Part::Unwritten(amount) => (&mut self.new, amount),
            Part::Repeated(amount) => (&mut self.repeated, amount),
            Part::NotRepeated(amount) => (&mut self.not_repeated, amount),
            Part::NoAccount => {
                let fen = unfinished(purse);
                let order = purse.open_order().map(|(id, _)| id);
                self.without_account.tally.add(fen);
                return self.without_account.first.push(LeftOutPurse {
                    user_id: purse.release.login,
                    order,
                    fen,
                });
            }
            Part::Finished => return,
            Part::BelowMinimum => return self.below_minimum.add(purse.sums().owed),
            Part::WithPayer => return self.with_payers.add(purse),
            Part::Stopped => return self.stopped.add(purse),
            Part::Held => return self.held.add(purse),
        };
        orders.add(amount);
        let rest = unfinished(purse).checked_sub(amount).expect("an order is for at most what is owed");
        if !rest.is_zero() {
            self.deferred.add(rest);
        }
    }
}

/// A scan of the open orders that exports have made. Their order is the same in every export.
pub struct Listing<'o, 'a> {
    mandated: &'o MandatedPurses<'a>,
    purses: Purses<'a>,
}

impl Listing<'_, '_> {
    /// Returns the next orders, perhaps none; `None` after the last.
    pub async fn next_page(&mut self) -> Result<Option<Vec<Listed>>, FileError> {
        let mandated = self.mandated;
        let listed = |purse: &Purse| {
            let (id, order) =
                purse.open_order().filter(|(_, order)| order.by_file && purse.hold.is_none())?;
            mandated.is_sound(purse).then(|| Listed {
                id,
                payee: purse.release.login,
                amount: order.amount,
                made_ms: order.made_ms,
                is_new: order.made_ms == mandated.now,
            })
        };
        let page = mandated.next_page(&mut self.purses).await?;
        Ok(page.map(|page| page.iter().filter_map(listed).collect()))
    }
}
