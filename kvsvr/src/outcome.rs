//! The errors of calls, and their form on the wire.
//!
//! ```text
//!   metadata kv-not-done: 1      guarantee: nothing was done and nothing will be
//!   metadata kv-leader: a1       the leader, if the member knows it
//! ```
//!
//! A caller may safely retry a write only if the status carries `kv-not-done`. Any other status leaves the
//! outcome unknown, whatever its code, because it may come from a proxy, a lost connection or a deadline.
//!
//! Invariant: `Unknown` never carries `kv-not-done`.

use tonic::metadata::{Ascii, MetadataValue};
use tonic::{Code, Status};
use world::NodeId;
use world::net::leader::{GroupError, MemberError, never_sent};

use crate::refusal::Refusal;

const NOT_DONE_KEY: &str = "kv-not-done";
const LEADER_KEY: &str = "kv-leader";

/// The error text of a follower that knows the leader.
pub const NOT_LEADER: &str = "etcdserver: not leader";

/// Reason why a call failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The request itself is refused, with etcd's code and text.
    #[error("{}", .0.text())]
    Refused(Refusal),
    /// The request itself is refused; native calls only.
    #[error("{0}")]
    Invalid(String),
    /// This member does not lead; nothing was done.
    #[error("not the leader")]
    NotLeader {
        /// The leader, as far as this member knows.
        hint: Option<NodeId>,
    },
    /// The member is overloaded or shutting down; nothing was done.
    #[error("overloaded: {0}")]
    Overloaded(String),
    /// A read that no quorum confirmed in time, or whose store does not answer.
    #[error("unavailable: {0}")]
    Unavailable(String),
    /// A write that may have been or may still be applied.
    #[error("outcome unknown: {0}")]
    Unknown(String),
    /// The state cannot be read.
    #[error("storage: {0}")]
    Storage(String),
}

impl CallError {
    /// Returns the gRPC status, in etcd's codes and texts where it has them.
    pub fn status(&self) -> Status {
        match self {
            CallError::Refused(refusal) => done_nothing(refusal.status()),
            CallError::Invalid(reason) => done_nothing(Status::invalid_argument(reason)),
            CallError::NotLeader { hint: None } => done_nothing(Status::unavailable("etcdserver: no leader")),
            CallError::NotLeader { hint: Some(leader) } => {
                let mut status = done_nothing(Status::failed_precondition(NOT_LEADER));
                if let Ok(name) = leader.to_string().parse::<MetadataValue<Ascii>>() {
                    status.metadata_mut().insert(LEADER_KEY, name);
                }
                status
            }
            CallError::Overloaded(_) => {
                done_nothing(Status::resource_exhausted("etcdserver: too many requests"))
            }
            CallError::Unavailable(_) => done_nothing(Status::unavailable("etcdserver: request timed out")),
            CallError::Unknown(_) => Status::unavailable("etcdserver: request timed out"),
            CallError::Storage(reason) => Status::data_loss(format!("etcdserver: corrupt cluster: {reason}")),
        }
    }
}

/// Marks a status with the guarantee that nothing was or will be done.
pub(crate) fn done_nothing(mut status: Status) -> Status {
    status.metadata_mut().insert(NOT_DONE_KEY, MetadataValue::from_static("1"));
    status
}

/// Returns true if a status guarantees that nothing was or will be done: the server said so, or the request
/// was never sent.
pub fn not_done(status: &Status) -> bool {
    status.metadata().contains_key(NOT_DONE_KEY) || never_sent(status)
}

/// Converts the status of a failed native call to a [`MemberError`].
pub(crate) fn member_error(status: &Status) -> MemberError {
    let reason = status.message().to_owned();
    if never_sent(status) {
        return MemberError::Unreachable(reason);
    }
    let error = match status.code() {
        // The server does not know the method, or the caller has no right to it: it never ran.
        Code::Unimplemented | Code::PermissionDenied => GroupError::Denied(reason),
        _ if !not_done(status) => GroupError::Unknown(reason),
        Code::InvalidArgument | Code::OutOfRange | Code::NotFound => GroupError::Refused(reason),
        Code::ResourceExhausted => return MemberError::Busy(reason),
        _ => {
            let leader = status.metadata().get(LEADER_KEY).and_then(|leader| leader.to_str().ok());
            if let Some(leader) = leader.and_then(|leader| leader.parse::<NodeId>().ok()) {
                return MemberError::NotLeader(Some(leader));
            }
            GroupError::Unavailable(reason)
        }
    };
    error.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_open_outcome_lacks_the_promise() {
        let leader: NodeId = "b2".parse().expect("a node name");
        let text = || "x".to_owned();
        let unavailable = |reason: &str| GroupError::Unavailable(reason.to_owned());
        let refused = |reason: &str| GroupError::Refused(reason.to_owned());
        let sure = [
            (CallError::Refused(Refusal::TooManyOps), refused(Refusal::TooManyOps.text()).into()),
            (CallError::Invalid(text()), refused("x").into()),
            (CallError::NotLeader { hint: None }, unavailable("etcdserver: no leader").into()),
            (CallError::NotLeader { hint: Some(leader) }, MemberError::NotLeader(Some(leader))),
            (CallError::Overloaded(text()), MemberError::Busy("etcdserver: too many requests".to_owned())),
        ];
        for (error, expected) in sure {
            let status = error.status();
            assert!(not_done(&status), "{error} lost its promise");
            assert_eq!(member_error(&status), expected);
        }
        assert_eq!(member_error(&Status::permission_denied("x")), GroupError::Denied(text()).into());
        let open = [CallError::Unknown(text()).status(), CallError::Storage(text()).status()];
        let codes =
            [Code::Unavailable, Code::DeadlineExceeded, Code::Cancelled, Code::Internal, Code::NotFound];
        for status in open.into_iter().chain(codes.map(|code| Status::new(code, "h2"))) {
            let error = member_error(&status);
            assert!(!not_done(&status), "{status:?}");
            assert!(matches!(error, MemberError::Group(GroupError::Unknown(_))), "{error:?}");
        }
    }
}
