//! The error type of cluster operations, shared by nodes, the admin API and commands.
//!
//! Invariants: every message says what is wrong and, if a person can fix it, how. An unknown outcome stays
//! [`ErrorKind::Unknown`] all the way from the KV, queue or network to the exit code.
//!
//! Not here: its form in HTTP (`http.rs`), and exit codes (crate `hongbao`).

use std::error::Error;
use std::fmt::Display;

use access::records::RecordError;
use kvsvr::api::KvError;
use queue::api::QueueError;
use world::NodeId;

/// Advice for when a replicated service does not answer.
const WITHOUT_QUORUM: &str = "; two of three zones must serve: `hongbao status` names those that do not";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    Other,
    /// The command line, a request or an input file is wrong.
    Invalid,
    NotFound,
    /// It exists already, or another operator changed it.
    Conflict,
    Denied,
    /// Not done: no node could serve it in time. Repeating may help.
    Unavailable,
    /// Sent, and not answered: it may have been done, or may still be.
    Unknown,
    /// A guard refused, because going on would put money or service at risk.
    Refused,
    /// Data is not what it should be: a hash, sum, signature or duplicate.
    Unverified,
    Unhealthy,
    InvariantBroken,
}

pub type Result<T, E = OpError> = std::result::Result<T, E>;

pub type Cause = Box<dyn Error + Send + Sync>;

#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct OpError {
    pub kind: ErrorKind,
    /// One sentence, or a list with one finding a line.
    pub message: String,
    /// The error from below, for callers that act on it. `message` already has its words. It stays in this
    /// process: the admin API carries only kind and message.
    #[source]
    pub cause: Option<Cause>,
}

impl ErrorKind {
    /// Fails with this kind unless the condition `holds`.
    pub fn unless(self, holds: bool, message: impl FnOnce() -> String) -> Result<()> {
        if holds { Ok(()) } else { Err(OpError::new(self, message())) }
    }
}

impl OpError {
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> OpError {
        OpError { kind, message: message.into(), cause: None }
    }

    /// Wraps an error whose message says everything.
    pub fn from_cause(kind: ErrorKind, cause: impl Into<Cause>) -> OpError {
        let cause = cause.into();
        OpError::new(kind, cause.to_string()).with_cause(cause)
    }

    #[must_use]
    pub fn with_cause(self, cause: impl Into<Cause>) -> OpError {
        OpError { cause: Some(cause.into()), ..self }
    }

    /// Returns the nearest cause of this type, at any depth.
    pub fn find_cause<E: Error + 'static>(&self) -> Option<&E> {
        let mut causes = std::iter::successors(self.source(), |&cause| cause.source());
        causes.find_map(|cause| cause.downcast_ref())
    }

    /// Returns true if a disk of this machine is full.
    pub fn is_disk_full(&self) -> bool {
        self.find_cause().is_some_and(world::disk::is_full)
    }

    /// Puts what was being done, or the place, before the message.
    #[must_use]
    pub fn prefixed(self, prefix: impl Display) -> OpError {
        OpError { message: format!("{prefix}: {}", self.message), ..self }
    }

    /// Wraps the error of a repeatable step: `Unknown` if an underlying write is unknown, else `Unavailable`.
    pub fn repeatable(doing: impl Display, cause: impl Into<Cause>) -> OpError {
        let mut error = OpError::from_cause(ErrorKind::Unavailable, cause).prefixed(doing);
        if matches!(error.find_cause(), Some(KvError::Unknown(_)))
            || matches!(error.find_cause(), Some(QueueError::Unknown(_)))
        {
            error.kind = ErrorKind::Unknown;
        }
        error.if_unknown("repeat the command, which is safe")
    }

    /// Prefixes the message with the node that it comes from, unless it already starts with it.
    pub fn of(self, node: NodeId) -> OpError {
        let is_named = self.message.starts_with(&format!("{node} "));
        if is_named { self } else { self.prefixed(node) }
    }

    /// Returns true if another node, or the same one later, may answer differently.
    pub fn is_transient(&self) -> bool {
        matches!(self.kind, ErrorKind::Unavailable | ErrorKind::Unknown)
    }

    /// Appends advice on how to check the outcome, if it is unknown.
    pub fn if_unknown(mut self, hint: &str) -> OpError {
        if self.kind == ErrorKind::Unknown {
            self.message.push_str(&format!("\nThe command may or may not have taken effect: {hint}"));
        }
        self
    }

    /// Returns the error of a command that was sent, or tried by a `dry_run`.
    pub(crate) fn of_command(self, dry_run: bool, hint: &str) -> OpError {
        if dry_run { self.of_read() } else { self.if_unknown(hint) }
    }

    /// Returns the error of a call that changes nothing, whose outcome is therefore never unknown.
    pub fn of_read(self) -> OpError {
        let kind = if self.kind == ErrorKind::Unknown { ErrorKind::Unavailable } else { self.kind };
        OpError { kind, ..self }
    }
}

/// Adds what was being done to an error from below.
pub trait Context<T> {
    /// Wraps the error. `doing` is a phrase like `reading cluster.toml`; for `None` it is the whole message.
    fn context(self, kind: ErrorKind, doing: impl Display) -> Result<T>;
}

impl<T, E: Into<Cause>> Context<T> for Result<T, E> {
    fn context(self, kind: ErrorKind, doing: impl Display) -> Result<T> {
        self.map_err(|error| OpError::from_cause(kind, error).prefixed(doing))
    }
}

impl<T> Context<T> for Option<T> {
    fn context(self, kind: ErrorKind, doing: impl Display) -> Result<T> {
        self.ok_or_else(|| OpError::new(kind, doing.to_string()))
    }
}

impl From<KvError> for OpError {
    fn from(error: KvError) -> OpError {
        let (kind, hint) = match error {
            KvError::Refused(_) => (ErrorKind::Other, ""),
            KvError::Denied(_) => (ErrorKind::Denied, ""),
            KvError::Unavailable(_) => (ErrorKind::Unavailable, WITHOUT_QUORUM),
            KvError::Unknown(_) => (ErrorKind::Unknown, ""),
        };
        OpError::new(kind, format!("KvSvr: {error}{hint}")).with_cause(error)
    }
}

impl From<RecordError> for OpError {
    fn from(error: RecordError) -> OpError {
        match error {
            RecordError::Kv(error) => error.into(),
            unreadable => OpError::from_cause(ErrorKind::Other, unreadable),
        }
    }
}

impl From<QueueError> for OpError {
    fn from(error: QueueError) -> OpError {
        let (kind, hint) = match error {
            QueueError::Refused(_) | QueueError::Capped(_) => (ErrorKind::Other, ""),
            QueueError::Denied(_) => (ErrorKind::Denied, ""),
            QueueError::Unavailable { .. } => (ErrorKind::Unavailable, WITHOUT_QUORUM),
            QueueError::Unknown(_) => (ErrorKind::Unknown, ""),
        };
        OpError::new(kind, format!("queue: {error}{hint}")).with_cause(error)
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use payment::refund::RefundError;

    use super::*;

    #[test]
    fn an_error_names_its_node_once_and_the_fix() {
        let node: NodeId = "c1".parse().expect("a node");
        let named = |message: &str| OpError::new(ErrorKind::Unavailable, message).of(node).message;
        assert_eq!(named("c1 (127.0.0.1:7023) cannot be reached"), "c1 (127.0.0.1:7023) cannot be reached");
        assert_eq!(named("no leader"), "c1: no leader");
        let error = OpError::from(KvError::Unavailable("no leader".to_owned()));
        assert_eq!(error.kind, ErrorKind::Unavailable, "{error}");
        assert!(error.message.contains("hongbao status"), "{error}");
    }

    #[test]
    fn a_cause_is_found_below_every_context() {
        let full: io::Result<()> = Err(io::Error::new(io::ErrorKind::StorageFull, "no space left"));
        let written = full.context(ErrorKind::Other, "writing the report");
        let error = written.context(ErrorKind::Other, "reconciling").expect_err("the disk is full");
        assert_eq!(error.message, "reconciling: writing the report: no space left");
        assert_eq!(error.find_cause().map(io::Error::kind), Some(io::ErrorKind::StorageFull));
        assert!(error.is_disk_full());
        assert!(error.find_cause::<KvError>().is_none());
    }

    #[test]
    fn an_unknown_outcome_stays_unknown_through_every_layer() {
        let lost = || "the answer was lost".to_owned();
        assert_eq!(OpError::from(KvError::Unknown(lost())).kind, ErrorKind::Unknown);
        assert_eq!(OpError::from(QueueError::Unknown(lost())).kind, ErrorKind::Unknown);
        let check = |error: RefundError, expected| {
            let error = OpError::repeatable("refunding", error);
            assert_eq!(error.kind, expected, "{error}");
        };
        check(KvError::Unknown(lost()).into(), ErrorKind::Unknown);
        check(QueueError::Unknown(lost()).into(), ErrorKind::Unknown);
        check(KvError::Unavailable(lost()).into(), ErrorKind::Unavailable);
    }
}
