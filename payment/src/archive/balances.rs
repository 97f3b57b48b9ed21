//! The balances of one build, read from its accounts and sums alone. They show cheaply whether the event's
//! money has come to rest, and whether any has moved since an archive was written.

use kvsvr::api::Kv;
use ticket::digest::Digest;
use ticket::id::BuildId;
use ticket::money::Fen;

use super::ArchiveError;
use crate::ledger::{AccountKind, Ledger};
use crate::payout::store::{self, StoreError};
use crate::payout::sums::Sums;
use crate::{keyspace, refund};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Balances {
    pub funded: Fen,
    pub credited: Fen,
    pub refunded: Fen,
    /// Funded batches that some group has not refunded.
    pub batches_open: usize,
    pub payouts: Sums,
    /// Digest of every account and of the payouts.
    pub digest: Digest,
}

impl Balances {
    pub async fn read(kv: &dyn Kv, build: BuildId) -> Result<Balances, ArchiveError> {
        let tag = build.tag();
        let (accounts, unreadable) = refund::accounts(kv, tag).await?;
        if let Some(what) = unreadable.into_iter().next() {
            return Err(ArchiveError::Books(what));
        }
        let payouts = store::sums(kv, build).await.map_err(|error| match error {
            StoreError::Kv(error) => ArchiveError::Kv(error),
            StoreError::Unreadable(what) => ArchiveError::Books(format!("{what} cannot be read")),
        })?;
        let mut hasher = blake3::Hasher::new();
        for (account, fen) in accounts.iter() {
            hasher.update(&keyspace::account(account)).update(&fen.to_be_bytes());
        }
        hasher.update(&ticket::control::encode(&payouts));
        // The deposit of an amendment that was taken back is zero, and has no refund.
        let deposits =
            accounts.iter().filter(|(account, fen)| account.kind == AccountKind::Sponsor && *fen != 0);
        let open = deposits.filter(|(account, _)| accounts.refunded(tag, account.batch).is_none());
        Ok(Balances {
            funded: total(&accounts, AccountKind::Sponsor)?,
            credited: total(&accounts, AccountKind::Payable)?,
            refunded: total(&accounts, AccountKind::Refunded)?,
            batches_open: open.count(),
            payouts,
            digest: hasher.finalize().into(),
        })
    }

    /// Returns the money that purses still have to pay.
    pub fn unpaid(&self) -> Fen {
        Fen::new(self.payouts.owed.get().saturating_add(self.payouts.sending.get()))
    }

    /// Returns the credited money that never reached a purse.
    pub fn unreleased(&self) -> Fen {
        self.credited.checked_sub(self.payouts.released).unwrap_or(Fen::ZERO)
    }
}

/// Adds up one kind of account. The sponsors' accounts are negative, because the money came from them.
fn total(accounts: &Ledger, kind: AccountKind) -> Result<Fen, ArchiveError> {
    let of_kind = accounts.iter().filter(|(account, _)| account.kind == kind);
    let sum: i128 = of_kind.map(|(_, fen)| i128::from(fen)).sum();
    let sum = if kind == AccountKind::Sponsor { -sum } else { sum };
    let impossible = |_| ArchiveError::Books(format!("the {kind} accounts add up to {sum} fen"));
    u64::try_from(sum).map(Fen::new).map_err(impossible)
}
