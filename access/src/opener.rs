//! Interface between an access node and the service that opens packets and knows who opened which. Access nodes hold
//! no key that opens a record, so they can only pass the sealed ticket on.

use std::borrow::Cow;

pub use access_client::wire::{ListedPacket, OpenedPacket, PacketList};
use async_trait::async_trait;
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
    /// Limit that stands in the way, if one does: the node issues nothing more that it would refuse.
    pub limit: Option<ReachedLimit>,
}

#[async_trait]
pub trait Opener: Send + Sync + 'static {
    /// Opens `ticket` for `user`. `Ok` means durable on two zones.
    async fn open(&self, user: &User, ticket: &Sealed) -> Result<OpenedPacket, OpenRefusal>;

    /// Lists what `user` opened in the active event: a page, which begins behind packet `after`. `None` if that
    /// cannot be found out now.
    async fn packets(&self, user: &User, after: Option<PacketId>) -> Option<PacketList>;
}
