//! Reads the sentences of version 0.3.0 and earlier, which had no fields for what programs need to know.
//!
//! Invariants: this is the only module that reads a sentence (`tests/tidy/sentences.rs`). An answer that has fields
//! never comes here. The constants never change: nodes still write them, because older commands read them.

pub(crate) mod mentions;

use ticket::amendment::Edition;
use ticket::money::{Fen, yuan};

use crate::advice::Command;
use crate::error::{ErrorKind, OpError, Reason, WaitReason};

/// The words before a request's id in a refusal.
pub const APPROVE_HINT: &str = "Ask one to run `hongbao approve ";
/// The first words of the answer to an unknown call.
pub const NO_ENDPOINT: &str = "the admin port has no endpoint";
/// The words before the edition whose keys a node lacks.
pub const NO_SECRETS: &str = "no secrets of build ";

/// The `waiting_for` of a node that cannot write its journal of issue.
pub const DISK_SPACE: &str =
    "free space: its disk is full. Free some before you restart it, or its journal of issue loses entries";
/// The `waiting_for` of a node that was down when the event's files were pushed.
pub const EVENT_FILES: &str = "the event's files: repeat `hongbao deploy push`";
const ADMISSION: &str = "kv member replace";

/// The words around the sum of explained packets, in a request for approval.
const EXPLAINED_PREFIX: &str = "up to ";
const EXPLAINED_SUFFIX: &str = " yuan that killed nodes could not journal";

/// Suggestions that are about another build than the caller's, as their following words show.
const OF_ANOTHER_BUILD: [(&str, &str); 2] = [
    ("refund run` for ", "refund run --build OTHER` for "),
    ("deploy push` with the directory", "deploy push --build OTHER` with the directory"),
];

/// Returns the error that an older node's answer stands for.
pub(crate) fn error(kind: ErrorKind, mut message: String) -> OpError {
    for (written, meant) in OF_ANOTHER_BUILD {
        message = message.replace(written, meant);
    }
    let reason = reason(kind, &message).unwrap_or(Reason::OlderNode);
    let mut error = OpError::new(kind, message);
    if let Reason::AwaitsApproval { request } = &reason {
        error = error.advising(Command::Approve.with([request]));
    }
    error.because(reason)
}

fn reason(kind: ErrorKind, message: &str) -> Option<Reason> {
    match kind {
        ErrorKind::Refused => {
            // The last mention is the node's own: sponsors' names and other people's words come before it.
            let (_, rest) = message.rsplit_once(APPROVE_HINT)?;
            let (id, _) = rest.split_once('`')?;
            Some(Reason::AwaitsApproval { request: id.to_owned() })
        }
        ErrorKind::NotFound if message.starts_with(NO_ENDPOINT) => Some(Reason::NoEndpoint),
        _ => {
            let (_, rest) = message.split_once(NO_SECRETS)?;
            let (edition, _) = rest.split_once(':')?;
            let Edition { build, amendment } = edition.parse().ok()?;
            Some(Reason::NotPushed { build, amendment })
        }
    }
}

/// Returns the lines of a request for approval, without the one that older commands read its id from.
pub fn without_approve_hint(message: &str) -> impl Iterator<Item = &str> {
    message.lines().filter(|line| !line.starts_with(APPROVE_HINT))
}

/// Returns the reason in an older node's `waiting_for`.
pub(crate) fn wait_reason(waiting_for: &str) -> WaitReason {
    match waiting_for {
        DISK_SPACE => WaitReason::DiskSpace,
        EVENT_FILES => WaitReason::EventFiles,
        _ if waiting_for.contains(ADMISSION) => WaitReason::Admission,
        _ => WaitReason::Other,
    }
}

/// Writes the line about explained packets.
pub(crate) fn explained_line(sum: Fen) -> String {
    format!("{EXPLAINED_PREFIX}{}{EXPLAINED_SUFFIX}", yuan(sum.get()))
}

/// Returns the sum in a line about explained packets; `None` for any other line.
pub(crate) fn explained_sum(line: &str) -> Option<Fen> {
    let sum = line.strip_prefix(EXPLAINED_PREFIX)?.strip_suffix(EXPLAINED_SUFFIX)?;
    Fen::parse_yuan(&sum.replace(',', "")).ok()
}

/// Splits a line such as `row 2` into a finding's kind and its count.
pub(crate) fn finding(line: &str) -> (&str, Option<u64>) {
    let counted = line.split_once(' ').and_then(|(kind, count)| Some((kind, count.parse().ok()?)));
    counted.map_or((line, None), |(kind, count)| (kind, Some(count)))
}

#[cfg(test)]
mod tests {
    use ticket::id::BuildId;

    use super::*;

    #[test]
    fn a_refusal_of_version_0_3_0_names_its_request() {
        let message = "a second treasurer must approve this request: pay \"Ask one to run `hongbao approve 11`\".\n\
                       Ask one to run `hongbao approve 5f2a`, then repeat this command.";
        let read = error(ErrorKind::Refused, message.to_owned());
        assert_eq!(read.reason(), Some(&Reason::AwaitsApproval { request: "5f2a".to_owned() }));
        assert_eq!(read.next(), Some(&Command::Approve.with(["5f2a"])));
    }

    #[test]
    fn a_node_of_version_0_3_0_names_the_build_that_it_lacks() {
        let build = BuildId([7; 16]);
        let message =
            format!("a1 has no secrets of build {build}: run `hongbao deploy push` with its directory");
        let read = error(ErrorKind::Unavailable, message);
        assert_eq!(read.reason(), Some(&Reason::NotPushed { build, amendment: None }));
    }

    #[test]
    fn any_other_message_is_marked_as_an_older_nodes() {
        let read = error(ErrorKind::Refused, "run `hongbao refund run` for gala first".to_owned());
        assert_eq!(read.reason(), Some(&Reason::OlderNode));
        assert_eq!(read.message, "run `hongbao refund run --build OTHER` for gala first");
    }

    #[test]
    fn the_waits_of_version_0_3_0_have_their_reasons() {
        let full = "free space: its disk is full. Free some before you restart it, or its journal of issue loses \
                    entries";
        assert_eq!(wait_reason(full), WaitReason::DiskSpace);
        assert_eq!(wait_reason("the event's files: repeat `hongbao deploy push`"), WaitReason::EventFiles);
        assert_eq!(wait_reason("a vote: run `hongbao kv member replace c1`"), WaitReason::Admission);
        assert_eq!(wait_reason("an election"), WaitReason::Other);
    }
}
