//! The generated messages, and their conversions to and from this crate's types and errors.
//!
//! Invariant: an error survives a round trip through a gRPC status. A status that the queue's own code did
//! not produce is read as an unknown outcome, whatever its code, unless the request was never sent or the
//! caller lacks permission.

use std::time::Duration;

use tonic::metadata::MetadataMap;
use tonic::{Code, Status};
use world::NodeId;
use world::net::leader::{GroupError, MemberError, never_sent};

use crate::api::{Enqueued, QueueError};

/// The generated code; its documentation is in the proto files.
#[allow(clippy::pedantic, clippy::all)] // Generated.
pub mod pb {
    tonic::include_proto!("hongbao.queue.v1");
}

use pb::failure::Kind;

const ERROR: &str = "queue-error";
const LEADER: &str = "queue-leader";

/// The reason why a partition did not serve a call.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PartitionError {
    /// Another member leads. Nothing was done.
    #[error("this member does not lead the partition")]
    NotLeader {
        /// The leader, as far as this member knows.
        hint: Option<NodeId>,
    },
    /// The caller, or all callers together, hold the maximum number of messages. Nothing was done.
    #[error("{0}")]
    TooManyLeases(String),
    /// An error that is passed on to the queue's caller.
    #[error(transparent)]
    Queue(#[from] QueueError),
}

/// Converts a duration to milliseconds, saturating at `u64::MAX`.
pub fn ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

impl From<PartitionError> for Status {
    fn from(error: PartitionError) -> Status {
        let text = error.to_string();
        let mut metadata = MetadataMap::new();
        let (name, code, message) = match error {
            PartitionError::NotLeader { hint } => {
                if let Some(leader) = hint {
                    metadata.insert(LEADER, leader.to_string().parse().expect("a letter and digits"));
                }
                ("not-leader", Code::FailedPrecondition, text)
            }
            PartitionError::TooManyLeases(_) => ("too-many-leases", Code::ResourceExhausted, text),
            PartitionError::Queue(QueueError::Capped(_)) => ("refused", Code::InvalidArgument, text),
            PartitionError::Queue(QueueError::Refused(reason) | QueueError::Denied(reason)) => {
                ("refused", Code::InvalidArgument, reason)
            }
            PartitionError::Queue(QueueError::Unavailable(reason)) => {
                ("unavailable", Code::Unavailable, reason)
            }
            PartitionError::Queue(QueueError::Unknown(reason)) => ("unknown", Code::Unknown, reason),
        };
        metadata.insert(ERROR, name.parse().expect("a lower case word"));
        Status::with_metadata(code, message, metadata)
    }
}

pub(crate) fn unavailable(reason: &str) -> QueueError {
    QueueError::Unavailable(reason.to_owned())
}

pub(crate) fn member_error(status: &Status) -> MemberError {
    let text = |name: &str| status.metadata().get(name).and_then(|value| value.to_str().ok());
    let reason = status.message().to_owned();
    let error = match text(ERROR) {
        Some("not-leader") => {
            return MemberError::NotLeader(text(LEADER).and_then(|leader| leader.parse().ok()));
        }
        Some("too-many-leases" | "refused") => GroupError::Refused(reason),
        Some("unavailable") => GroupError::Unavailable(reason),
        Some("unknown") => GroupError::Unknown(reason),
        _ if never_sent(status) => return MemberError::Unreachable(reason),
        // The caller has no right to the call: it reached no service.
        _ if status.code() == Code::PermissionDenied => GroupError::Denied(reason),
        _ => GroupError::Unknown(format!("{}: {reason}", status.code())),
    };
    error.into()
}

impl From<GroupError> for QueueError {
    fn from(error: GroupError) -> QueueError {
        match error {
            GroupError::Refused(reason) => QueueError::Refused(reason),
            GroupError::Denied(reason) => QueueError::Denied(reason),
            GroupError::Unavailable(reason) => QueueError::Unavailable(reason),
            GroupError::Unknown(reason) => QueueError::Unknown(reason),
        }
    }
}

impl From<QueueError> for pb::Failure {
    fn from(error: QueueError) -> pb::Failure {
        let (kind, reason) = match error {
            QueueError::Capped(_) => (Kind::Refused, error.to_string()),
            QueueError::Refused(reason) | QueueError::Denied(reason) => (Kind::Refused, reason),
            QueueError::Unavailable(reason) => (Kind::Unavailable, reason),
            QueueError::Unknown(reason) => (Kind::Unknown, reason),
        };
        pb::Failure { kind: kind.into(), reason }
    }
}

impl From<pb::Failure> for QueueError {
    fn from(failure: pb::Failure) -> QueueError {
        match failure.kind() {
            Kind::Refused => QueueError::Refused(failure.reason),
            Kind::Unavailable => QueueError::Unavailable(failure.reason),
            Kind::Unknown => QueueError::Unknown(failure.reason),
        }
    }
}

impl From<pb::enqueue_result::Outcome> for pb::EnqueueResult {
    fn from(outcome: pb::enqueue_result::Outcome) -> pb::EnqueueResult {
        pb::EnqueueResult { outcome: Some(outcome) }
    }
}

impl From<pb::EnqueueResult> for Result<Enqueued, QueueError> {
    fn from(result: pb::EnqueueResult) -> Result<Enqueued, QueueError> {
        use pb::enqueue_result::Outcome;
        match result.outcome {
            Some(Outcome::Accepted(_)) => Ok(Enqueued::New),
            Some(Outcome::Duplicate(duplicate)) => Ok(Enqueued::Duplicate { body: duplicate.body }),
            Some(Outcome::Capped(cap)) => Err(QueueError::Capped(cap)),
            Some(Outcome::Failure(failure)) => Err(failure.into()),
            None => Err(QueueError::Unknown("the server's reply has no outcome".to_owned())),
        }
    }
}

impl From<Result<pb::EnqueueReply, PartitionError>> for pb::StreamedReply {
    fn from(result: Result<pb::EnqueueReply, PartitionError>) -> pb::StreamedReply {
        use pb::streamed_reply::Outcome;
        let outcome = match result {
            Ok(reply) => Outcome::Served(reply),
            Err(PartitionError::NotLeader { hint }) => {
                Outcome::NotLeader(hint.map(|leader| leader.to_string()).unwrap_or_default())
            }
            Err(PartitionError::TooManyLeases(reason)) => {
                Outcome::Failure(QueueError::Refused(reason).into())
            }
            Err(PartitionError::Queue(error)) => Outcome::Failure(error.into()),
        };
        pb::StreamedReply { outcome: Some(outcome) }
    }
}

impl From<pb::StreamedReply> for Result<pb::EnqueueReply, MemberError> {
    fn from(reply: pb::StreamedReply) -> Result<pb::EnqueueReply, MemberError> {
        use pb::streamed_reply::Outcome;
        match reply.outcome {
            Some(Outcome::Served(reply)) => Ok(reply),
            Some(Outcome::NotLeader(leader)) => Err(MemberError::NotLeader(leader.parse().ok())),
            Some(Outcome::Failure(failure)) => {
                Err(member_error(&PartitionError::Queue(failure.into()).into()))
            }
            None => Err(GroupError::Unknown("the server's reply has no outcome".to_owned()).into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_survive_the_way_through_a_status_and_a_stream() {
        let text = || "why".to_owned();
        let leader = "b1".parse().ok();
        for (error, expected) in [
            (PartitionError::NotLeader { hint: None }, MemberError::NotLeader(None)),
            (PartitionError::NotLeader { hint: leader }, MemberError::NotLeader(leader)),
            (PartitionError::TooManyLeases(text()), GroupError::Refused(text()).into()),
            (QueueError::Refused(text()).into(), GroupError::Refused(text()).into()),
            (QueueError::Unavailable(text()).into(), GroupError::Unavailable(text()).into()),
            (QueueError::Unknown(text()).into(), GroupError::Unknown(text()).into()),
        ] {
            let streamed = pb::StreamedReply::from(Err(error.clone()));
            assert_eq!(Result::<pb::EnqueueReply, MemberError>::from(streamed), Err(expected.clone()));
            assert_eq!(member_error(&error.into()), expected);
        }
    }

    #[test]
    fn a_status_from_below_is_an_unknown_outcome_unless_the_call_is_denied() {
        let denied = member_error(&Status::permission_denied("it is for openers"));
        assert_eq!(denied, GroupError::Denied("it is for openers".to_owned()).into());
        for code in [Code::Unavailable, Code::DeadlineExceeded, Code::Cancelled, Code::InvalidArgument] {
            let error = member_error(&Status::new(code, "broken pipe"));
            assert!(matches!(error, MemberError::Group(GroupError::Unknown(_))), "{error:?}");
        }
    }
}
