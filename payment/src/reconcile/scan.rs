//! Reads the rows of all builds once, for reconcile, and sorts those of one build by their slice of the plan.
//!
//! The books keep rows by packet id, and the plan keeps packets by file. Sorting brings both into one order.
//!
//! ```text
//!   record   order u64 | length of the key u32 | key | value
//! ```
//! Invariant: every row is counted once, and sorted at most once, wherever the scan was interrupted.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;

use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt, MaybeDone, maybe_done, poll_immediate};
use kvsvr::api::{Kv, KvError};
use serde::{Deserialize, Serialize};
use world::mutant::{Mutant, armed};

use super::accepted::Settled;
use super::audit::read_row;
use super::checkpoint::Checkpoints;
use super::plan::PlanFiles;
use super::report::Finding;
use super::spill::{Sorted, Sorter, SpillError};
use super::{ReconcileError, Sources, Stage};
use crate::bulk::PAIRS_PER_PAGE;
use crate::keyspace;
use crate::row::Row;

/// Groups that read a page at the same time.
const GROUPS_AT_ONCE: usize = 16;
/// Sort key of the rows that belong to no slice: unreadable ones, and those of builds that were never funded.
const ODD: u64 = 0;

/// The place of a row in a scan that takes a page from each group in turn. Reports list rows in this order.
#[derive(Clone, Copy, Debug)]
pub(super) struct Order(pub u64);

impl Order {
    const PAGE_SHIFT: u32 = 32;
    const AFTER_PAGE: u64 = 1 << (Order::PAGE_SHIFT - 1);

    /// Returns the place of a group's row that has `before` rows before it.
    fn of(group: u32, before: u64) -> Order {
        let page_rows = PAIRS_PER_PAGE as u64;
        let within_page = u64::from(group) * page_rows + before % page_rows;
        Order((before / page_rows) << Order::PAGE_SHIFT | within_page)
    }

    /// Returns a place behind all rows of this row's page.
    pub fn after_page(self) -> Order {
        Order(self.0 | Order::AFTER_PAGE)
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct GroupPosition {
    last_key: Option<Vec<u8>>,
    is_done: bool,
    own_rows: u64,
    other_rows: u64,
}

#[derive(Serialize, Deserialize)]
struct Position {
    groups: Vec<GroupPosition>,
    /// Rows by the partition of the queue that they came through.
    settled: Vec<u64>,
}

impl Position {
    fn rows(&self) -> u64 {
        self.groups.iter().map(|group| group.own_rows + group.other_rows).sum()
    }

    fn unfinished(&self) -> Vec<u32> {
        (0..).zip(&self.groups).filter(|(_, group)| !group.is_done).map(|(number, _)| number).collect()
    }
}

struct Scan<'a> {
    plan: &'a PlanFiles,
    settled: &'a Settled,
    own_prefix: Vec<u8>,
    position: Position,
    sorter: Sorter,
}

impl Scan<'_> {
    fn add(&mut self, group: u32, key: &[u8], value: &[u8]) -> Result<(), SpillError> {
        let is_own = key.starts_with(&self.own_prefix);
        let position = &mut self.position.groups[group as usize];
        let before = if is_own { &mut position.own_rows } else { &mut position.other_rows };
        let order = Order::of(group, *before);
        *before += 1;
        let row = read_row(key, value).ok();
        if let Some(partition) = row.as_ref().and_then(|row| self.settled.partition_of_row(row)) {
            self.position.settled[partition] += 1;
        }
        let sort_key = match row {
            Some(row) if is_own => key_of_slice(self.plan.slice_of(row.file)),
            Some(row) if self.settled.is_foreign(row.packet) => ODD,
            None if is_own => ODD,
            _ => return Ok(()),
        };
        let key_len = u32::try_from(key.len()).expect("the KV bounds its keys");
        self.sorter.push(sort_key, &[&order.0.to_be_bytes(), &key_len.to_be_bytes(), key, value])
    }
}

fn key_of_slice(number: u64) -> u64 {
    ODD + 1 + number
}

type Page = Vec<(Bytes, Bytes)>;

/// A request for the next page of a group's rows.
struct PageRequest<'a> {
    group: u32,
    answer: MaybeDone<BoxFuture<'a, Result<Page, KvError>>>,
}

impl<'a> PageRequest<'a> {
    async fn send(kv: &'a dyn Kv, group: u32, after: Option<Vec<u8>>) -> PageRequest<'a> {
        let scan = async move { kv.scan(group, keyspace::ROW, after.as_deref(), PAIRS_PER_PAGE).await };
        let mut answer = maybe_done(scan.boxed());
        // A request leaves when it is first polled. `answer` keeps the result.
        let _ = poll_immediate(&mut answer).await;
        PageRequest { group, answer }
    }
}

/// Waits for the oldest request, and drives the others meanwhile. Returns `None` if there is none.
async fn next_page(asked: &mut VecDeque<PageRequest<'_>>) -> Result<Option<(u32, Page)>, KvError> {
    let Some(mut oldest) = asked.pop_front() else { return Ok(None) };
    poll_fn(|context| {
        for request in asked.iter_mut() {
            let _ = request.answer.poll_unpin(context);
        }
        oldest.answer.poll_unpin(context)
    })
    .await;
    let page = Pin::new(&mut oldest.answer).take_output().expect("it has completed")?;
    Ok(Some((oldest.group, page)))
}

/// Reads the rows that no checkpoint has, and adds the counts of all rows to `settled`.
pub(super) async fn read(
    sources: &Sources,
    plan: &PlanFiles,
    settled: &mut Settled,
    mut checkpoints: Checkpoints,
    expected: u64,
) -> Result<Rows, ReconcileError> {
    let kv = &*sources.kv;
    let resumed = checkpoints.resume::<Position>();
    if let Some((position, _)) = &resumed {
        sources.progress.tell(Stage::Resuming, position.rows(), Some(expected));
    }
    let (position, runs) = resumed.unwrap_or_else(|| {
        let groups = vec![GroupPosition::default(); kv.data_groups() as usize];
        (Position { groups, settled: vec![0; settled.partitions()] }, Vec::new())
    });
    let own_prefix = keyspace::of_build(keyspace::ROW, plan.manifest.build.tag());
    let mut scan = Scan { plan, settled, own_prefix, position, sorter: Sorter::kept(sources, runs) };
    let mut unasked: VecDeque<u32> = scan.position.unfinished().into();
    let mut asked = VecDeque::new();
    loop {
        while asked.len() < GROUPS_AT_ONCE
            && let Some(group) = unasked.pop_front()
        {
            let after = scan.position.groups[group as usize].last_key.clone();
            asked.push_back(PageRequest::send(kv, group, after).await);
        }
        let Some((group, page)) = next_page(&mut asked).await? else { break };
        let last_key = page.last().map(|(key, _)| key.to_vec());
        // The group reads on while this page is sorted.
        if last_key.is_some() {
            let mut after = last_key.clone();
            if armed(Mutant::GroupsShareCursor) && scan.position.groups[group as usize].last_key.is_none() {
                after = scan.position.groups[0].last_key.clone().or(after);
            }
            asked.push_back(PageRequest::send(kv, group, after).await);
        }
        page.iter().try_for_each(|(key, value)| scan.add(group, key, value))?;
        let position = &mut scan.position.groups[group as usize];
        position.last_key = last_key;
        position.is_done = page.is_empty();
        if scan.sorter.is_full() {
            checkpoints.save(&mut scan.sorter, &scan.position)?;
        }
        sources.progress.tell(Stage::Rows, scan.position.rows(), Some(expected));
    }
    let Scan { position, mut sorter, .. } = scan;
    if sorter.has_runs() {
        checkpoints.save(&mut sorter, &position)?;
    }
    settled.add_rows(&position.settled);
    Ok(Rows(sorter.finish()?))
}

/// A row, or the reason why it cannot be read.
type Scanned = (Order, Result<Row, Finding>);

/// The sorted rows. The odd ones must be taken first, and then the slices in order.
pub(super) struct Rows(Sorted);

impl Rows {
    /// Returns the next row that is unreadable, or of a build that was never funded.
    pub fn next_odd(&mut self) -> Result<Option<Scanned>, SpillError> {
        Ok(self.0.next_of(ODD)?.map(decode))
    }

    pub fn next_of_slice(&mut self, number: u64) -> Result<Option<(Order, Row)>, SpillError> {
        let scanned = self.0.next_of(key_of_slice(number))?.map(decode);
        Ok(scanned.map(|(order, row)| (order, row.expect("it was read before it was sorted"))))
    }
}

fn decode(record: &[u8]) -> Scanned {
    let (order, rest) = record.split_first_chunk().expect("a record begins with its order");
    let (key_len, rest) = rest.split_first_chunk().expect("the length of the key follows");
    let (key, value) = rest.split_at(u32::from_be_bytes(*key_len) as usize);
    (Order(u64::from_be_bytes(*order)), read_row(key, value))
}
