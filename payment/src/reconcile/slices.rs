//! Brings the plan, the journals and rows together, one slice of the plan at a time.
//!
//! ```text
//!   record of issues   (file u32 | index u32 | user u64)...    sorted by slice
//!   record of a row    packet 12 | row                         sorted by slice, or by user
//! ```
//! Invariant: each chunk of a journal is read and verified once, however many slices there are. A slice gets
//! its issues in the order of the chunks.

use std::collections::VecDeque;

use ticket::id::{FileNo, PacketId, UserId};
use ticket::journal::JournalEntry;
use ticket::user::NameKey;

use super::audit::read_row;
use super::journals::Journals;
use super::plan::{PlanFiles, PlanSlice};
use super::spill::{Sorted, Sorter, SpillError};
use super::{ReconcileError, Sources, Stage};
use crate::bulk::Walk;
use crate::keyspace;
use crate::row::{Row, RowState};

const ISSUE_LEN: usize = 16;
const ISSUES_PER_RECORD_MAX: usize = 256;

pub(super) struct Slices<'a> {
    plan: &'a PlanFiles,
    name_key: Option<NameKey>,
    issues: Sorted,
    /// Slices that were loaded beside an earlier one.
    ahead: VecDeque<PlanSlice>,
}

impl<'a> Slices<'a> {
    /// Reads the journals, and sorts their entries by slice.
    pub async fn new(
        sources: &Sources,
        plan: &'a PlanFiles,
        journals: &mut Journals<'_>,
    ) -> Result<Slices<'a>, SpillError> {
        let mut sorter = Sorter::new(sources);
        let mut record = Vec::new();
        let chunks = journals.chunks();
        for (done, name) in (1..).zip(chunks.iter()) {
            let entries = journals.trusted_entries(*name);
            let of_one_file = entries.chunk_by(|one, next| one.file == next.file);
            for issues in of_one_file.flat_map(|issues| issues.chunks(ISSUES_PER_RECORD_MAX)) {
                record.clear();
                issues.iter().for_each(|issue| encode_issue(issue, &mut record));
                sorter.push(plan.slice_of(issues[0].file), &[&record])?;
            }
            sources.progress.tell(Stage::Journals, done, Some(chunks.len() as u64));
            tokio::task::coop::consume_budget().await;
        }
        Ok(Slices { plan, name_key: journals.name_key(), issues: sorter.finish()?, ahead: VecDeque::new() })
    }

    /// Loads a slice with the users that the journals name. Numbers must increase from call to call.
    pub async fn load(&mut self, number: u64) -> Result<PlanSlice, SpillError> {
        self.ahead.retain(|slice| slice.number >= number);
        if self.ahead.is_empty() {
            self.ahead = self.plan.load_from(number).await.into();
        }
        let mut slice = self.ahead.pop_front().expect("the plan has a slice of this number");
        slice.name_key = self.name_key;
        while let Some(record) = self.issues.next_of(number)? {
            let (issues, _) = record.as_chunks();
            issues.iter().for_each(|issue| slice.issue(&decode_issue(issue)));
        }
        Ok(slice)
    }
}

fn encode_issue(issue: &JournalEntry, record: &mut Vec<u8>) {
    record.extend_from_slice(&issue.file.0.to_be_bytes());
    record.extend_from_slice(&issue.index.to_be_bytes());
    record.extend_from_slice(&issue.user.0.to_be_bytes());
}

fn decode_issue([f0, f1, f2, f3, i0, i1, i2, i3, user @ ..]: &[u8; ISSUE_LEN]) -> JournalEntry {
    JournalEntry {
        file: FileNo(u32::from_be_bytes([*f0, *f1, *f2, *f3])),
        index: u32::from_be_bytes([*i0, *i1, *i2, *i3]),
        user: UserId(u64::from_be_bytes(*user)),
    }
}

/// Reads the build's rows once. Returns those in one state, sorted by slice, and their number.
pub(super) async fn rows_in_state(
    sources: &Sources,
    plan: &PlanFiles,
    state: RowState,
) -> Result<(Sorted, u64), ReconcileError> {
    let mut sorter = Sorter::new(sources);
    let mut walk = Walk::new(&*sources.kv, keyspace::of_build(keyspace::ROW, plan.manifest.build.tag()));
    let mut read = 0;
    let mut kept = 0;
    while let Some(pairs) = walk.next().await? {
        for (key, stored) in &pairs {
            // An unreadable row is a finding of reconcile, and no money to move.
            let Some(row) = read_row(key, stored).ok().filter(|row| row.state == state) else { continue };
            assert!(row.encode() == *stored, "a row reads back as it was written");
            sorter.push(plan.slice_of(row.file), &[&row.packet.to_bytes(), stored])?;
            kept += 1;
        }
        read += pairs.len() as u64;
        sources.progress.tell(Stage::Rows, read, None);
    }
    Ok((sorter.finish()?, kept))
}

/// Decodes the record of a row.
pub(super) fn sorted_row(record: &[u8]) -> Row {
    let (packet, stored) = record.split_first_chunk().expect("a record begins with its packet");
    Row::decode(PacketId::from_bytes(*packet), stored).expect("it was read before it was sorted")
}
