//! The interface between an access node and the service that opens and lists packets and shows users their
//! money. Access nodes hold no key that decrypts a record, so they can only forward the sealed ticket.

use std::borrow::Cow;

pub use access_client::wire::{ListedPacket, OpenedPacket, PacketList, Payout, UserPurse};
use async_trait::async_trait;
use serde::Deserialize;
use ticket::allowance::Participant;
use ticket::id::PacketId;
use ticket::seal::Sealed;
use ticket::user::User;
use ticket::user_limits::ReachedLimit;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{code}: {message}")]
pub struct OpenRefusal {
    /// Stable code for metrics and replies, like `bad_ticket`.
    pub code: &'static str,
    /// One generic sentence for the user; details go to the log and the counters only.
    pub message: Cow<'static, str>,
    /// True if the same request may succeed later, also when the outcome is unknown: an open is idempotent.
    pub retryable: bool,
    /// The limit that caused the refusal, if any. The node then stops issuing packets that would exceed it.
    pub limit: Option<ReachedLimit>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Opened {
    pub packet: OpenedPacket,
    /// True if the user had opened it before.
    pub is_repeat: bool,
}

/// Reason why a user's money cannot be shown or withdrawn just now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PayoutFailure {
    /// Nothing was done.
    Unavailable,
    /// The books may have taken the withdrawal.
    Unknown,
}

/// The events that a list of packets covers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Events {
    #[default]
    Active,
    /// The active one, and then the past ones from the newest on.
    All,
}

#[async_trait]
pub trait Opener: Send + Sync + 'static {
    /// Opens `ticket` for a user, within the allowance. `Ok` means durable on two zones.
    ///
    /// It runs on a users' thread, so it must leave calls to other nodes to the home runtime.
    async fn open(&self, participant: &Participant, ticket: &Sealed) -> Result<Opened, OpenRefusal>;

    /// Lists one page of what a user opened in these events, starting after the packet `after`. Returns
    /// `None` if the list is unavailable right now.
    async fn packets(
        &self,
        participant: &Participant,
        events: Events,
        after: Option<PacketId>,
    ) -> Option<PacketList>;

    /// Returns those of these packets that are settled, and are the user's in the active event. It costs far less
    /// than a list. Returns `None` if that cannot be told right now.
    async fn look(&self, user: &User, packets: &[PacketId]) -> Option<Vec<ListedPacket>>;

    /// Returns the money of `user`, also of earlier events.
    async fn payout(&self, user: &User) -> Result<Payout, PayoutFailure>;

    /// Asks for the payment of all that waits for `user`, and returns the money after that. Safe to repeat.
    async fn withdraw(&self, user: &User) -> Result<Payout, PayoutFailure>;
}
