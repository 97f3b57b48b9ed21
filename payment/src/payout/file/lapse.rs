//! Returns to the sponsors what purses still owe after the deadline.
//!
//! Invariant: a purse with an open order does not lapse, because that order may be paid.

use serde::Serialize;
use ticket::money::Tally;

use super::mandated::{FileError, LeftOut, MandatedPurses, unfinished};
use crate::payout::command::PurseCommand;
use crate::payout::purse::Purse;

/// The effect that a lapse would have now.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct LapseOutlook {
    /// Purses that would lapse, and what they owe.
    pub due: Tally,
    /// The part of `due` whose users are held.
    pub held: Tally,
    /// Purses with an open order.
    pub open: LeftOut,
    /// Purses that lack finance's signature, or that a payer has stopped.
    pub stopped: LeftOut,
}

impl MandatedPurses<'_> {
    /// Returns what would lapse now. It changes nothing.
    pub async fn lapse_outlook(&self) -> Result<LapseOutlook, FileError> {
        self.check_deadline()?;
        let mut outlook = LapseOutlook::default();
        let mut purses = self.purses();
        while let Some(page) = self.next_page(&mut purses).await? {
            for purse in page.iter().filter(|purse| !unfinished(purse).is_zero()) {
                if self.may_lapse(purse) {
                    outlook.due.add(purse.sums().owed);
                    if purse.hold.is_some() {
                        outlook.held.add(purse.sums().owed);
                    }
                } else if purse.open_order().is_some() {
                    outlook.open.add(purse);
                } else {
                    outlook.stopped.add(purse);
                }
            }
        }
        Ok(outlook)
    }

    /// Lets purses lapse, up to the `approved` number and sum. Returns what has lapsed in this call.
    pub async fn lapse(&self, mut approved: Tally) -> Result<Tally, FileError> {
        self.check_deadline()?;
        let mut lapsed = Tally::default();
        let mut purses = self.purses();
        while let Some(mut page) = self.next_page(&mut purses).await? {
            page.retain(|purse| self.may_lapse(purse) && approved.take(purse.sums().owed));
            let commands: Vec<PurseCommand> = page.iter().map(command).collect();
            for (purse, is_taken) in page.iter().zip(self.execute(&commands).await?) {
                if is_taken {
                    lapsed.add(purse.sums().owed);
                }
            }
        }
        Ok(lapsed)
    }

    fn may_lapse(&self, purse: &Purse) -> bool {
        !purse.sums().owed.is_zero() && purse.open_order().is_none() && self.is_sound(purse)
    }
}

fn command(purse: &Purse) -> PurseCommand {
    let total = purse.lapsed.checked_add(purse.sums().owed).expect("both are parts of the credits");
    PurseCommand::Lapse { purse: purse.id(), total }
}
