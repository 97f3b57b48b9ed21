//! A treasurer's access to the purses of one build, and the checks that export, import and lapse share.
//!
//! Invariant: a pause or an exceeded ceiling stops a step within one page of purses.

use kvsvr::api::{Kv, KvError};
use serde::Serialize;
use ticket::id::BuildId;
use ticket::money::{Fen, Tally, yuan};
use ticket::sign::VerifyingKey;
use ticket::user::Login;
use world::UnixMs;

use crate::payout::command::PurseCommand;
use crate::payout::id::OrderId;
use crate::payout::mandate::{self, Mandate, MandateError, Pause, Terms};
use crate::payout::purse::{NoteKind, Purse};
use crate::payout::store::{self, Purses, StoreError};
use crate::restored::{self, Restored};

/// Purses that are named for each reason. The others are only counted.
const NAMED_MAX: usize = 100;

/// Reason why a step ended. What it did stays done, and a repeat is safe.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FileError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Mandate(#[from] MandateError),
    #[error("nothing of build {0} is released for payment; run `hongbao reconcile run --release` first")]
    NotBegun(BuildId),
    #[error("the cluster's terms for the payouts of build {0} do not bear this build's signature")]
    TermsNotSigned(BuildId),
    #[error("payouts are paused by {} ({}); end the pause with `hongbao payout resume`", .0.by, .0.reason)]
    Paused(Pause),
    #[error("the deadline of these payouts has not passed")]
    TooEarly { deadline_ms: UnixMs },
    #[error(
        "{} yuan are released, but treasurers approved only {} yuan",
        yuan(.released.get()),
        yuan(.ceiling.get())
    )]
    AboveCeiling { released: Fen, ceiling: Fen },
}

impl From<KvError> for FileError {
    fn from(error: KvError) -> FileError {
        FileError::Store(error.into())
    }
}

/// A purse that a step leaves alone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct LeftOutPurse {
    pub user_id: Login,
    /// The open order, if there is one.
    pub order: Option<OrderId>,
    /// The money that is neither paid nor lapsed.
    pub fen: Fen,
}

/// The purses that a step leaves alone for one reason.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct LeftOut {
    #[serde(flatten)]
    pub tally: Tally,
    pub first: Vec<LeftOutPurse>,
}

impl LeftOut {
    pub(super) fn add(&mut self, purse: &Purse) {
        self.add_part(purse, unfinished(purse));
    }

    /// Adds a purse with this part of its money.
    pub fn add_part(&mut self, purse: &Purse, fen: Fen) {
        self.tally.add(fen);
        if self.first.len() < NAMED_MAX {
            let order = purse.open_order().map(|(id, _)| id);
            self.first.push(LeftOutPurse { user_id: purse.release.login, order, fen });
        }
    }
}

/// Returns the money of a purse that is neither paid nor lapsed.
pub(super) fn unfinished(purse: &Purse) -> Fen {
    let sums = purse.sums();
    sums.owed.checked_add(sums.sending).expect("both are parts of the credits")
}

/// The purses of one build, under its verified mandate.
pub struct MandatedPurses<'a> {
    pub(super) kv: &'a dyn Kv,
    pub(super) mandate: Mandate,
    /// The time at which the step began. Its orders are made at this time.
    pub(super) now: UnixMs,
    /// No result is booked with an earlier date.
    pub(super) month_began: UnixMs,
    pub(super) restored: Option<Restored>,
    key: VerifyingKey,
}

impl<'a> MandatedPurses<'a> {
    /// Reads a build's mandate, and checks its terms with `key`, the build's finance key.
    pub async fn open(
        kv: &'a dyn Kv,
        build: BuildId,
        key: VerifyingKey,
        now: UnixMs,
    ) -> Result<MandatedPurses<'a>, FileError> {
        let mandate = mandate::read(kv, build).await?.ok_or(FileError::NotBegun(build))?;
        if mandate.terms().build != build || !mandate.signed.is_signed_by(&key) {
            return Err(FileError::TermsNotSigned(build));
        }
        let restored = restored::read(kv, build).await?;
        Ok(MandatedPurses { kv, mandate, now, month_began: UnixMs(0), restored, key })
    }

    /// Books a result from before `month_began` with today's date.
    #[must_use]
    pub fn in_month(self, month_began: UnixMs) -> MandatedPurses<'a> {
        MandatedPurses { month_began, ..self }
    }

    pub fn terms(&self) -> &Terms {
        self.mandate.terms()
    }

    pub(super) fn is_genuine(&self, purse: &Purse) -> bool {
        purse.release.build == self.terms().build && purse.is_signed_by(&self.key)
    }

    /// Returns true if the purse is genuine, and nothing suggests that the back end disagrees with it.
    pub(super) fn is_sound(&self, purse: &Purse) -> bool {
        let is_stopped = purse.note.as_ref().is_some_and(|note| note.kind == NoteKind::Stopped);
        let may_be_paid = purse.open_order().is_none() && self.may_lack_payments(purse);
        !is_stopped && !may_be_paid && self.is_genuine(purse)
    }

    pub(super) fn may_lack_payments(&self, purse: &Purse) -> bool {
        self.restored.as_ref().is_some_and(|restored| restored.may_lack_payments(purse))
    }

    pub(super) fn check_deadline(&self) -> Result<(), FileError> {
        let deadline_ms = self.terms().deadline_ms;
        if self.now < deadline_ms {
            return Err(FileError::TooEarly { deadline_ms });
        }
        Ok(())
    }

    pub(super) fn purses(&self) -> Purses<'a> {
        Purses::new(self.kv, self.terms().build)
    }

    /// Reads the next purses, and checks that money may still move.
    pub(super) async fn next_page(&self, purses: &mut Purses<'_>) -> Result<Option<Vec<Purse>>, FileError> {
        let page = purses.next_page().await?;
        // Read in this order, the sums include these purses and the ceiling includes their release.
        let build = self.terms().build;
        let released = store::sums(self.kv, build).await?.released;
        let Mandate { ceiling, paused, .. } =
            mandate::read(self.kv, build).await?.ok_or(FileError::NotBegun(build))?;
        if let Some(pause) = paused {
            return Err(FileError::Paused(pause));
        }
        if ceiling < released {
            return Err(FileError::AboveCeiling { released, ceiling });
        }
        Ok(page)
    }

    /// Executes commands. Returns for each whether the books took it; they refuse one whose purse has changed.
    pub(super) async fn execute(&self, commands: &[PurseCommand]) -> Result<Vec<bool>, FileError> {
        let is_taken = |answer| match answer {
            Ok(_) => Ok(true),
            Err(KvError::Refused(_)) => Ok(false),
            Err(error) => Err(FileError::from(error)),
        };
        store::execute(self.kv, commands).await.into_iter().map(is_taken).collect()
    }
}
