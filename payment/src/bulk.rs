//! Bulk access to the KV: commands and reads, a thousand to a call, and scans over all data groups.

use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::stream::{self, StreamExt};
use kvsvr::api::{DataKey, Kv, KvError};

use crate::books::Command;

pub(crate) const COMMANDS_PER_WRITE: usize = 1_000;
pub(crate) const WRITES_IN_FLIGHT: usize = 4;
const KEYS_PER_READ: usize = 1_000;
/// A busy node answers late, so one read at a time would fall behind the opens.
const READS_IN_FLIGHT: usize = 8;
pub(crate) const PAIRS_PER_PAGE: usize = 4_096;

/// Reads keys, and returns their values in order.
pub(crate) async fn read(kv: &dyn Kv, keys: Vec<DataKey>) -> Result<Vec<Option<Bytes>>, KvError> {
    let mut reads = Vec::with_capacity(keys.len().div_ceil(KEYS_PER_READ));
    for part in keys.chunks(KEYS_PER_READ) {
        reads.push(kv.read(part.to_vec()));
    }
    let mut reads = stream::iter(reads).buffered(READS_IN_FLIGHT);
    let mut values = Vec::with_capacity(keys.len());
    while let Some(read) = reads.next().await {
        values.extend(read?);
    }
    Ok(values)
}

/// Executes commands. `witness` is the key of the record that they depend on, if any. After an error some may
/// have taken effect, and all are safe to repeat.
pub(crate) async fn execute(kv: &dyn Kv, commands: &[Command], witness: Option<&str>) -> Result<(), KvError> {
    let calls: Vec<_> = commands.iter().flat_map(|command| command.calls(kv.data_groups())).collect();
    let mut writes = Vec::with_capacity(calls.len().div_ceil(COMMANDS_PER_WRITE));
    for part in calls.chunks(COMMANDS_PER_WRITE) {
        writes.push(kv.execute(part.to_vec(), witness));
    }
    let mut writes = stream::iter(writes).buffered(WRITES_IN_FLIGHT);
    let mut answered = 0;
    while let Some(answers) = writes.next().await {
        answered += answers.len();
        if let Some(error) = answers.into_iter().find_map(Result::err) {
            return Err(error);
        }
    }
    assert!(answered == calls.len(), "{} commands, {answered} answers", calls.len());
    Ok(())
}

type Pairs = Vec<(Bytes, Bytes)>;

/// A scan of a key prefix over all data groups. Each step reads one page from every unfinished group.
pub(crate) struct Walk<'a> {
    kv: &'a dyn Kv,
    prefix: Vec<u8>,
    /// The groups not at their end, and the last key seen in each.
    groups: Vec<(u32, Option<Bytes>)>,
}

impl<'a> Walk<'a> {
    pub(crate) fn new(kv: &'a dyn Kv, prefix: Vec<u8>) -> Walk<'a> {
        assert!(!prefix.is_empty(), "a walk is over one table");
        Walk { kv, prefix, groups: (0..kv.data_groups()).map(|group| (group, None)).collect() }
    }

    pub(crate) async fn next(&mut self) -> Result<Option<Pairs>, KvError> {
        let pages = self
            .groups
            .iter()
            .map(|(group, after)| self.kv.scan(*group, &self.prefix, after.as_deref(), PAIRS_PER_PAGE));
        let pages = join_all(pages).await;
        let mut found = Vec::new();
        let mut left = Vec::new();
        for ((group, _), page) in self.groups.iter().zip(pages) {
            let page = page?;
            let Some((last, _)) = page.last() else { continue };
            left.push((*group, Some(last.clone())));
            found.extend(page);
        }
        self.groups = left;
        Ok((!found.is_empty()).then_some(found))
    }
}

pub(crate) async fn each(
    kv: &dyn Kv,
    prefix: Vec<u8>,
    mut see: impl FnMut(&[u8], &Bytes),
) -> Result<(), KvError> {
    let mut walk = Walk::new(kv, prefix);
    while let Some(pairs) = walk.next().await? {
        pairs.iter().for_each(|(key, value)| see(key, value));
    }
    Ok(())
}

/// Calls `see` with all pairs of a table. Keys that differ only in the last byte, such as the accounts of a
/// batch, are read in one page. Otherwise money that moves between two pages would count twice or not at all.
pub(crate) async fn each_family(
    kv: &dyn Kv,
    prefix: &[u8],
    mut see: impl FnMut(&[u8], &Bytes),
) -> Result<(), KvError> {
    for group in 0..kv.data_groups() {
        let mut after: Option<Vec<u8>> = None;
        loop {
            let mut page = kv.scan(group, prefix, after.as_deref(), PAIRS_PER_PAGE).await?;
            let Some((last, _)) = page.last() else { break };
            let earlier = page.partition_point(|(key, _)| **key < last[..last.len() - 1]);
            // A page may end within its last family: that one is read again, from its beginning.
            page.truncate(if earlier == 0 { page.len() } else { earlier });
            let (last, _) = page.last().expect("pairs are left");
            after = Some([&last[..last.len() - 1], &[u8::MAX]].concat());
            page.iter().for_each(|(key, value)| see(key, value));
        }
    }
    Ok(())
}
