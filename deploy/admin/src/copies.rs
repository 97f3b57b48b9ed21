//! Checks which nodes hold which files of a build, and whether there are enough copies.
//!
//! Invariant: a build can be activated only if every file has verified copies in two zones, so that losing
//! one zone loses no packet.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::Serialize;
use ticket::id::FileNo;
use ticket::manifest::Roster;
use world::NodeId;

use crate::connection::Connected;
use crate::error::{ErrorKind, OpError, Result};

/// Verified copies that every file must have. A roster names one holder a zone, so copies are zones.
const COPIES_MIN: usize = 2;
const ASK_WITHIN: Duration = Duration::from_millis(1_500);

#[derive(Clone, Debug, Serialize)]
pub struct NodeCopies {
    pub node: NodeId,
    pub expected: usize,
    /// Number of files that the node holds and has verified; 0 if it did not answer.
    pub verified: usize,
    /// Why the node did not answer, or did not accept its files.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    #[serde(skip)]
    files: BTreeSet<FileNo>,
}

impl NodeCopies {
    /// Reads a node's answer about the build of `roster`: the files that it has verified.
    pub fn new(node: NodeId, roster: &Roster, answer: Result<Vec<FileNo>>) -> NodeCopies {
        let holds = roster.files.iter().filter(|file| file.holders.contains(&node));
        let expected: BTreeSet<FileNo> = holds.map(|file| file.no).collect();
        let (verified, problem) = match answer {
            Ok(verified) => (verified, None),
            Err(failure) => (Vec::new(), Some(failure.message)),
        };
        let files: BTreeSet<FileNo> = verified.into_iter().filter(|no| expected.contains(no)).collect();
        NodeCopies { node, expected: expected.len(), verified: files.len(), problem, files }
    }

    fn lack(&self) -> Option<String> {
        let missing = self.expected - self.verified;
        let files = format!("{missing} of its {} files", self.expected);
        match &self.problem {
            None if missing == 0 => None,
            // It may be one that opens, without the build's secrets.
            Some(problem) if self.expected == 0 => Some(problem.clone()),
            Some(problem) => Some(format!("{problem}; {} may lack {files}", self.node)),
            None => Some(format!("{} lacks {files}", self.node)),
        }
    }
}

pub async fn ask(connected: &Connected, roster: &Roster) -> Vec<NodeCopies> {
    let path = format!("/v1/builds/{}", roster.build);
    let answers = connected.ask_all(&connected.cluster.nodes, &path, ASK_WITHIN).await.into_iter();
    answers.map(|(node, answer)| NodeCopies::new(node, roster, answer)).collect()
}

/// Returns a warning for each node that lacks files or does not know the build. `Refused` if a file has fewer
/// than two copies.
pub fn judge(copies: &[NodeCopies], roster: &Roster) -> Result<Vec<String>> {
    let mut held: BTreeMap<FileNo, usize> = BTreeMap::new();
    for no in copies.iter().flat_map(|node| &node.files) {
        *held.entry(*no).or_default() += 1;
    }
    let too_few = |no: &FileNo| held.get(no).copied().unwrap_or(0) < COPIES_MIN;
    let short = roster.files.iter().filter(|file| too_few(&file.no)).count();
    let lacking = copies.iter().filter_map(NodeCopies::lack);
    if short == 0 {
        let cure = "every file has two verified copies; repeat `hongbao deploy push` when the node is ready";
        return Ok(lacking.map(|lack| format!("{lack}; {cure}")).collect());
    }
    let mut lines = vec![format!(
        "{short} of {} files would have fewer than two verified copies: fix the problems below and repeat \
         `hongbao deploy push`",
        roster.files.len()
    )];
    lines.extend(lacking);
    Err(OpError::new(ErrorKind::Refused, lines.join("\n")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::failover::tests::{entry, node, roster};

    /// `held`: the verified files of a1, b1 and c1; `None` for a node that is away.
    fn check(held: [Option<&[u32]>; 3], expected: Result<&[&str], &str>) {
        let roster = roster(vec![entry(0, 0, ["a1", "b1", "c1"]), entry(1, 0, ["a1", "b1", "c1"])]);
        let copies: Vec<NodeCopies> = ["a1", "b1", "c1"]
            .iter()
            .zip(held)
            .map(|(name, held)| {
                let away = || OpError::new(ErrorKind::Unavailable, format!("{name} cannot be reached"));
                // A file that the roster does not name counts for nothing.
                let verified = |files: &[u32]| files.iter().copied().chain([7]).map(FileNo).collect();
                NodeCopies::new(node(name), &roster, held.map(verified).ok_or_else(away))
            })
            .collect();
        match (judge(&copies, &roster), expected) {
            (Ok(warnings), Ok(words)) => {
                assert_eq!(warnings.len(), words.len(), "{warnings:?}");
                assert!(warnings.iter().zip(words).all(|(line, word)| line.contains(word)), "{warnings:?}");
            }
            (Err(failure), Err(words)) => {
                assert_eq!(failure.kind, ErrorKind::Refused);
                assert!(failure.message.contains(words), "{failure}");
            }
            (found, expected) => panic!("{found:?} instead of {expected:?}"),
        }
    }

    #[test]
    fn one_zone_may_be_away_or_behind_and_no_second_one() {
        let all: Option<&[u32]> = Some(&[0, 1]);
        check([all, all, all], Ok(&[]));
        check([all, None, all], Ok(&["b1 cannot be reached; b1 may lack 2 of its 2 files"]));
        check([all, all, Some(&[1])], Ok(&["c1 lacks 1 of its 2 files"]));
        check([Some(&[0]), all, Some(&[1])], Ok(&["a1 lacks 1", "c1 lacks 1"]));
        check([all, None, Some(&[1])], Err("1 of 2 files would have fewer than two"));
        check([all, None, None], Err("c1 cannot be reached"));
    }

    #[test]
    fn a_node_that_holds_no_files_and_does_not_know_the_build_is_named() {
        let answer = Err(OpError::new(ErrorKind::NotFound, "the build was not pushed to a2"));
        let opener = NodeCopies::new(node("a2"), &roster(Vec::new()), answer);
        let warnings = judge(&[opener], &roster(Vec::new())).expect("no file lacks a copy");
        assert_eq!(warnings.len(), 1, "{warnings:?}");
        assert!(warnings[0].contains("not pushed to a2"), "{warnings:?}");
    }
}
