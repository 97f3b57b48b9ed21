//! Errors of proposals, reads and leader transfers. An unknown outcome is not a failure: the command may
//! still be applied.

use world::NodeId;

use crate::members::MemberError;

/// The reason why a proposal has no reply. Nothing was proposed, unless the error is `Unknown`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    #[error("not the leader; {}", .hint.map_or("no leader is known".to_owned(), |l| format!("try {l}")))]
    NotLeader { hint: Option<NodeId> },
    /// The command is too large, or the machine cannot decode it. Retrying does not help.
    #[error("invalid: {0}")]
    Invalid(String),
    /// The member is overloaded or shutting down. The command may be proposed again.
    #[error("refused: {0}")]
    Refused(String),
    #[error("outcome unknown: {0}")]
    Unknown(String),
}

/// Reason for not serving a linearizable read. A read can always be repeated.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    #[error("not the leader; {}", .hint.map_or("no leader is known".to_owned(), |l| format!("try {l}")))]
    NotLeader { hint: Option<NodeId> },
    #[error("unavailable: {0}")]
    Unavailable(String),
}

/// Error of a leader transfer. After `NotLeader` or `Refused`, nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    #[error("not the leader; {}", .hint.map_or("no leader is known".to_owned(), |l| format!("try {l}")))]
    NotLeader { hint: Option<NodeId> },
    #[error("refused: {0}")]
    Refused(#[from] MemberError),
    #[error("{leader} became the leader instead")]
    Elsewhere { leader: NodeId },
    /// The group had no leader at the deadline. Its members keep trying to elect one.
    #[error("no leader was elected within {waited_ms} ms")]
    NoLeader { waited_ms: u64 },
}
