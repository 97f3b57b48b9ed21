//! The contract of a replicated state machine, and the transaction that it writes through.
//!
//! A machine keeps all durable data in the key space that it is given, which is its group's range of the
//! state engine. It may also hold caches that it can rebuild. The replica commits the writes of a run of
//! commands and the applied index in one atomic batch, and takes snapshots without the machine's help.
//!
//! Invariant: `apply` depends only on the key space, the caches and the command. It reads no clock, uses no
//! randomness, and does input and output only through `Txn`. A command that cannot be decoded or executed
//! gets a refusal as its reply, the same on every member (docs/design/replication.md).

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow, Range};

use bytes::Bytes;
use world::blocking::off_the_scheduler;
use world::mutant::{Mutant, armed};
use world::{NodeId, UnixMs};

use crate::engine::{EngineError, View, Visit};
use crate::limits::COMMAND_BYTES_MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct At {
    pub index: u64,
    pub term: u64,
    /// The leader that proposed it. Term and leader together are the fencing token.
    pub leader: NodeId,
    /// The group's clock at proposal (`world::group_clock`), which never runs backwards along the log.
    pub now: UnixMs,
}

pub trait Machine: Send + Sync + 'static {
    type Command;

    /// Rebuilds caches from the durable state, at start and after a snapshot. An error stops the replica.
    fn restore(&mut self, view: &dyn View) -> Result<(), EngineError>;

    /// Decodes a command: before it is proposed, and again when it is applied.
    fn decode(command: &Bytes) -> Result<Self::Command, String>;

    /// Executes a command and returns its reply. A refused command writes nothing. An error stops the
    /// replica.
    fn carry_out(&mut self, txn: &mut Txn<'_>, at: At, command: Self::Command) -> Result<Bytes, EngineError>;

    /// Writes what the commands of one entry have gathered in memory. It runs after the entry's last command,
    /// before anything reads the machine. An error stops the replica.
    fn end_entry(&mut self, _txn: &mut Txn<'_>) -> Result<(), EngineError> {
        Ok(())
    }

    /// Returns the feature level that a member must know to apply the command.
    fn level(_command: &Bytes) -> u32 {
        0
    }

    /// Returns true if the command can be slow even when it is small. It then runs off the async scheduler,
    /// so that it does not delay other tasks.
    fn takes_long(_command: &Self::Command) -> bool {
        false
    }

    fn refusal(reason: &str) -> Bytes;

    fn check(command: &Bytes) -> Result<(), String> {
        let size = command.len();
        if size > COMMAND_BYTES_MAX {
            return Err(format!("the command has {size} bytes; the limit is {COMMAND_BYTES_MAX}"));
        }
        if armed(Mutant::ProposeUndecoded) {
            return Ok(());
        }
        Self::decode(command).map(drop)
    }

    /// Decodes and applies a command from the log.
    fn apply(&mut self, txn: &mut Txn<'_>, at: At, command: &Bytes) -> Result<Bytes, EngineError> {
        match Self::decode(command) {
            Ok(command) if Self::takes_long(&command) => {
                off_the_scheduler(|| self.carry_out(txn, at, command))
            }
            Ok(command) => self.carry_out(txn, at, command),
            Err(reason) => Ok(Self::refusal(&reason)),
        }
    }
}

/// Minimum number of keys for a range deletion. Every read checks the range deletions that are not yet
/// compacted, so they must be rare.
pub const RANGE_KEYS_MIN: usize = 10_000;

/// Uncommitted writes on top of a [`View`]. Reads see them, and the view does not change.
pub struct Txn<'a> {
    base: &'a dyn View,
    writes: Staged,
}

impl<'a> Txn<'a> {
    pub fn new(base: &'a dyn View) -> Txn<'a> {
        Txn { base, writes: Staged::default() }
    }

    pub fn put(&mut self, key: impl Into<Bytes>, value: impl Into<Bytes>) {
        self.writes.insert(key.into(), Some(value.into()));
    }

    pub fn delete(&mut self, key: impl Into<Bytes>) {
        self.writes.insert(key.into(), None);
    }

    /// Deletes all keys with `from <= key < to`, at a cost that is independent of their number. Use it for
    /// [`RANGE_KEYS_MIN`] keys or more.
    pub fn delete_range(&mut self, from: Bytes, to: Bytes) {
        if to <= from {
            return;
        }
        let written: Vec<Bytes> = self.writes.range(&from, &to, false).map(|(key, _)| key.clone()).collect();
        written.into_iter().for_each(|key| self.delete(key));
        self.writes.emptied.push((from, to));
    }

    /// Counts the keys that were put or deleted. Each costs the engine one insert.
    pub fn keys_written(&self) -> usize {
        self.writes.len()
    }

    /// Returns a key's value if this transaction has written or deleted it.
    fn staged(&self, key: &[u8]) -> Option<Option<Bytes>> {
        self.writes.get(key).cloned().or_else(|| self.writes.is_emptied(key).then_some(None))
    }

    pub(crate) fn into_writes(self) -> Staged {
        self.writes
    }
}

impl View for Txn<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.staged(key).map_or_else(|| self.base.get(key), Ok)
    }

    fn get_uncached(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.staged(key).map_or_else(|| self.base.get_uncached(key), Ok)
    }

    fn scan(&self, from: &[u8], to: &[u8], reverse: bool, visit: Visit<'_>) -> Result<(), EngineError> {
        if !to.is_empty() && from >= to {
            return Ok(());
        }
        // The base and the written points, side by side.
        let mut points = self.writes.range(from, to, reverse);
        let mut pending = points.next();
        let mut stopped = false;
        self.base.scan(from, to, reverse, &mut |key, value| {
            while let Some((written_key, written)) = pending {
                let order = written_key.as_ref().cmp(key);
                let order = if reverse { order.reverse() } else { order };
                if order == Ordering::Greater {
                    break;
                }
                pending = points.next();
                let flow = match written {
                    Some(written) => visit(written_key, written),
                    None => ControlFlow::Continue(()),
                };
                stopped = flow.is_break();
                if stopped || order == Ordering::Equal {
                    return flow;
                }
            }
            let flow =
                if self.writes.is_emptied(key) { ControlFlow::Continue(()) } else { visit(key, value) };
            stopped = flow.is_break();
            flow
        })?;
        while !stopped && let Some((key, written)) = pending {
            stopped = written.as_ref().is_some_and(|value| visit(key, value).is_break());
            pending = points.next();
        }
        Ok(())
    }
}

/// A key with its new value, or `None` for a removal.
type Write = (Bytes, Option<Bytes>);

/// The writes of a transaction in key order. Machines mostly write the keys of one kind (the same first byte)
/// in ascending order, so these are appended to that kind's run. This is cheaper than searching one large
/// map.
///
/// Invariant: no key is in both `runs` and `late`. A late key is less than the last key of its run.
#[derive(Debug, Default)]
pub(crate) struct Staged {
    runs: BTreeMap<Option<u8>, Vec<Write>>,
    late: BTreeMap<Bytes, Option<Bytes>>,
    /// Ranges that were deleted as a whole. Any key that is in one now was written later.
    pub(crate) emptied: Vec<(Bytes, Bytes)>,
}

impl Staged {
    fn insert(&mut self, key: Bytes, value: Option<Bytes>) {
        let run = self.runs.entry(key.first().copied()).or_default();
        if run.last().is_none_or(|(last, _)| *last < key) {
            run.push((key, value));
        } else if let Ok(at) = run.binary_search_by(|(written, _)| written.cmp(&key)) {
            let (_, staged) = &mut run[at];
            *staged = value;
        } else {
            self.late.insert(key, value);
        }
    }

    fn is_emptied(&self, key: &[u8]) -> bool {
        self.emptied.iter().any(|(from, to)| **from <= *key && *key < **to)
    }

    fn get(&self, key: &[u8]) -> Option<&Option<Bytes>> {
        let run = self.runs.get(&key.first().copied()).map(Vec::as_slice).unwrap_or_default();
        match run.binary_search_by(|(written, _)| written.as_ref().cmp(key)) {
            Ok(at) => run.get(at).map(|(_, value)| value),
            Err(_) => self.late.get(key),
        }
    }

    /// Returns the writes with `from <= key < to`, ascending or in reverse. An empty `to` means no upper bound.
    fn range<'w>(
        &'w self,
        from: &'w [u8],
        to: &'w [u8],
        reverse: bool,
    ) -> Box<dyn Iterator<Item = (&'w Bytes, &'w Option<Bytes>)> + 'w> {
        let upper = if to.is_empty() { Bound::Unbounded } else { Bound::Excluded(to) };
        let late = self.late.range::<[u8], _>((Bound::Included(from), upper));
        let runs = self.runs.values().flat_map(move |run| &run[span(run, from, to)]);
        let runs = runs.map(|(key, value)| (key, value));
        if reverse {
            Box::new(merged(runs.rev(), late.rev(), |(one, _), (other, _)| one > other))
        } else {
            Box::new(merged(runs, late, |(one, _), (other, _)| one < other))
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.runs.values().map(Vec::len).sum::<usize>() + self.late.len()
    }

    pub(crate) fn into_sorted(self) -> impl Iterator<Item = Write> {
        merged(self.runs.into_values().flatten(), self.late.into_iter(), |(one, _), (other, _)| one < other)
    }
}

fn span(run: &[Write], from: &[u8], to: &[u8]) -> Range<usize> {
    let start = run.partition_point(|(key, _)| key.as_ref() < from);
    let end = if to.is_empty() { run.len() } else { run.partition_point(|(key, _)| key.as_ref() < to) };
    start..end
}

fn merged<T>(
    one: impl Iterator<Item = T>,
    other: impl Iterator<Item = T>,
    comes_first: impl Fn(&T, &T) -> bool,
) -> impl Iterator<Item = T> {
    let mut one = one.peekable();
    let mut other = other.peekable();
    std::iter::from_fn(move || {
        let takes_one = match (one.peek(), other.peek()) {
            (Some(first), Some(second)) => comes_first(first, second),
            (first, _) => first.is_some(),
        };
        if takes_one { one.next() } else { other.next() }
    })
}

/// The keys of `base` that begin with a prefix, without it: a machine's range of the state engine.
pub struct PrefixView<'a> {
    base: &'a dyn View,
    prefix: Bytes,
    end: Bytes,
}

impl<'a> PrefixView<'a> {
    pub fn new(base: &'a dyn View, prefix: Bytes) -> PrefixView<'a> {
        let end = prefix_end(&prefix);
        PrefixView { base, prefix, end }
    }

    fn with_prefix<R>(&self, key: &[u8], read: impl FnOnce(&[u8]) -> R) -> R {
        // Most keys are short: no allocation for them.
        let len = self.prefix.len() + key.len();
        let mut short = [0u8; 128];
        if len > short.len() {
            return read(&[self.prefix.as_ref(), key].concat());
        }
        short[..self.prefix.len()].copy_from_slice(&self.prefix);
        short[self.prefix.len()..len].copy_from_slice(key);
        read(&short[..len])
    }
}

impl View for PrefixView<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.with_prefix(key, |key| self.base.get(key))
    }

    fn get_uncached(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.with_prefix(key, |key| self.base.get_uncached(key))
    }

    fn scan(&self, from: &[u8], to: &[u8], reverse: bool, visit: Visit<'_>) -> Result<(), EngineError> {
        let prefix_len = self.prefix.len();
        let lower = [self.prefix.as_ref(), from].concat();
        let upper = if to.is_empty() { self.end.clone() } else { [self.prefix.as_ref(), to].concat().into() };
        self.base.scan(&lower, &upper, reverse, &mut |key, value| {
            assert!(key.starts_with(&self.prefix), "a scan stays inside its bounds");
            visit(&key[prefix_len..], value)
        })
    }
}

/// Returns the smallest key after all keys with `prefix`. It is empty (no bound) if the prefix is all ones.
pub fn prefix_end(prefix: &[u8]) -> Bytes {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < u8::MAX {
            end.push(last + 1);
            break;
        }
    }
    end.into()
}

#[cfg(test)]
mod tests;
