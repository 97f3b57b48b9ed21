//! The reasons why catching up stops. What was booked stays booked, and a repeat is safe.

use kvsvr::api::KvError;
use ticket::file::FileError;
use ticket::id::{KeyId, PacketId};

use crate::payout::id::OrderId;
use crate::payout::log::LogError;
use crate::payout::releaser::ReleaseError;
use crate::payout::store::StoreError;
use crate::reconcile::ReconcileError;
use crate::reconcile::credit::CreditError;

#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    #[error("a request to the KV failed: {0}")]
    Kv(#[from] KvError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Release(#[from] ReleaseError),
    #[error(transparent)]
    Journals(#[from] ReconcileError),
    #[error(transparent)]
    Keys(#[from] CreditError),
    #[error(transparent)]
    Build(#[from] FileError),
    #[error(transparent)]
    Log(#[from] LogError),
    #[error("{0}")]
    Damaged(String),
    /// No node took a request.
    #[error("{0}")]
    Nodes(String),
    #[error("packet {0} was released, but this plan lacks it: pass the directory of the newest amendment")]
    NotInPlan(PacketId),
    #[error(
        "the statement has a later order than {0}, but no result of that one: add the bank's earlier files"
    )]
    NotStated(OrderId),
    #[error(
        "key {0} is revoked, but packets under it were released before the restore. Run `hongbao key activate {0}`, \
         catch up, and revoke it again; or add --accept-loss to leave them out of the books"
    )]
    Revoked(KeyId),
    #[error(
        "{0} recovered packets are not settled yet: check that `hongbao deploy keys` and `hongbao deploy push` \
         have run for this build, and repeat the command"
    )]
    Unsettled(usize),
    #[error("the back end does not say what it has paid ({0}): repeat the command when it answers")]
    BackEndDown(String),
    #[error(
        "the back end gives no answer about {count} users ({why}): repeat the command when it does. If it never \
         will, add --statement with its statements, and --accept-loss for the orders that those lack"
    )]
    Unanswered { count: usize, why: String },
}
