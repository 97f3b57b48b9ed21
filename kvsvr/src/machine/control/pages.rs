//! Builds long read responses page by page, so that a slow reader holds only a few pages in memory.
//!
//! ```text
//!   one view of the store    keeps the first page; of the others notes the keys and the encoded length
//!   later views, one a page  read those keys as they were at the answer's revision
//! ```
//!
//! Nothing is pinned between pages, so a slow reader keeps no old data alive. A response in key order records
//! two keys per page. A response in any other order records every key.
//!
//! Invariant: the first part and the pages together decode to the same response as one that is built at once,
//! and they have the announced length. A compaction past the response's revision makes the next page fail.

use std::collections::VecDeque;
use std::mem::take;
use std::sync::Arc;

use super::*;
use crate::wire::etcdserverpb::response_op::Response;

/// First bytes of the fields that hold a transaction's responses, and in one of these a range's.
const RESPONSES_TAG: u8 = 3 << 3 | 2;
const RANGE_TAG: u8 = 1 << 3 | 2;

enum Part {
    Encoded(Vec<u8>),
    /// Pairs that `asked` finds between other keys, and their encoded length.
    Pairs {
        asked: Arc<RangeRequest>,
        key: Bytes,
        range_end: Bytes,
        bytes: usize,
    },
}

impl Part {
    fn bytes(&self) -> usize {
        match self {
            Part::Encoded(encoded) => encoded.len(),
            Part::Pairs { bytes, .. } => *bytes,
        }
    }
}

/// The part of a response that has not been read from the store yet.
#[derive(Default)]
pub(crate) struct Rest(VecDeque<Part>);

impl Rest {
    pub(crate) fn bytes(&self) -> usize {
        self.0.iter().map(Part::bytes).sum()
    }

    /// Returns a length that no page exceeds.
    pub(crate) fn page_bytes_max(&self, page_bytes: usize) -> usize {
        page_bytes + self.0.iter().map(Part::bytes).max().unwrap_or(0)
    }

    /// Reads the next page, which has at least `page_bytes` unless it is the last. Returns an empty page when
    /// nothing is left.
    pub(crate) fn next_page(&mut self, view: &dyn View, page_bytes: usize) -> Result<Bytes, Fault> {
        let store = Mvcc::read_only(view)?;
        let mut page = Vec::new();
        while page.len() < page_bytes
            && let Some(part) = self.0.pop_front()
        {
            page.reserve(part.bytes());
            match part {
                Part::Encoded(encoded) => page.extend(encoded),
                Part::Pairs { asked, key, range_end, bytes } => {
                    let kvs = txn::range(&store, &RangeRequest { key, range_end, ..(*asked).clone() })?.kvs;
                    let pairs = RangeResponse { kvs, ..RangeResponse::default() };
                    if pairs.encoded_len() != bytes {
                        return Err(EngineError::Corrupt(format!(
                            "revision {} changed while it was read",
                            asked.revision
                        ))
                        .into());
                    }
                    pairs.encode(&mut page).expect("a vector grows");
                }
            }
        }
        Ok(page.into())
    }
}

/// Cuts the ranges of one answer into pages.
struct Cutter<'f> {
    page_bytes: usize,
    /// Bytes that are left of the first page.
    room: usize,
    fits: &'f Fits<'f>,
}

impl Cutter<'_> {
    fn range(
        &mut self,
        store: &Mvcc<'_, '_>,
        request: &RangeRequest,
    ) -> Result<(RangeResponse, Rest), Fault> {
        let revision = if request.revision <= 0 { store.revision() } else { request.revision };
        let asked = Arc::new(RangeRequest {
            key: Bytes::new(),
            range_end: Bytes::new(),
            revision,
            limit: 0,
            sort_order: SortOrder::None as i32,
            sort_target: SortTarget::Key as i32,
            ..request.clone()
        });
        let mut rest = Rest::default();
        if !txn::is_sorted(request) {
            let mut left = if request.limit <= 0 { i64::MAX } else { request.limit };
            let by_key = RangeRequest { sort_target: SortTarget::Key as i32, ..request.clone() };
            let beginning = txn::range_keeping(store, &by_key, &mut |pair| {
                left -= 1;
                0 <= left && self.keeps(pair, &asked, &mut rest, true)
            });
            return Ok((beginning?, rest));
        }
        let mut beginning = txn::range(store, &RangeRequest { keys_only: true, ..request.clone() })?;
        for KeyValue { key, .. } in take(&mut beginning.kvs) {
            let one = RangeRequest { key, ..(*asked).clone() };
            let found =
                txn::range_keeping(store, &one, &mut |pair| self.keeps(pair, &asked, &mut rest, false));
            beginning.kvs.extend(found?.kvs);
        }
        Ok((beginning, rest))
    }

    /// Returns true for a pair of the first page, and records any other pair in `rest`. `follows` means that
    /// the response contains every pair between the previous key and this one.
    fn keeps(&mut self, pair: &KeyValue, asked: &Arc<RangeRequest>, rest: &mut Rest, follows: bool) -> bool {
        let length = pair.encoded_len();
        let bytes = 1 + prost::length_delimiter_len(length) + length;
        if rest.0.is_empty() && bytes <= self.room {
            self.room -= bytes;
            return true;
        }
        match rest.0.back_mut() {
            Some(Part::Pairs { range_end, bytes: before, .. })
                if follows && *before + bytes <= self.page_bytes =>
            {
                if (self.fits)((pair.key.len() + 1).saturating_sub(range_end.len())) {
                    *range_end = [&pair.key[..], &[0]].concat().into();
                }
                *before += bytes;
            }
            _ => {
                // The list of a sorted answer has taken as much.
                let fits = !follows || (self.fits)(size_of::<Part>() + pair.key.len());
                let key = if fits { Bytes::copy_from_slice(&pair.key) } else { Bytes::new() };
                rest.0.push_back(Part::Pairs {
                    asked: Arc::clone(asked),
                    key,
                    range_end: Bytes::new(),
                    bytes,
                });
            }
        }
        false
    }
}

/// Returns the first part and the rest of the response that [`read_range`] builds at once.
pub(crate) fn range(
    view: &dyn View,
    (author, request): (&Author, &RangeRequest),
    fits: &Fits<'_>,
    page_bytes: usize,
) -> Result<(RangeResponse, Rest), Fault> {
    let store = open_for_range(view, author, request)?.within(fits);
    Cutter { page_bytes, room: page_bytes, fits }.range(&store, request)
}

/// Returns the first part and the rest of the response that [`read_txn`] builds at once.
pub(crate) fn txn(
    view: &dyn View,
    (author, request): (&Author, &TxnRequest),
    fits: &Fits<'_>,
    page_bytes: usize,
) -> Result<(TxnResponse, Rest), Fault> {
    let mut cutter = Cutter { page_bytes, room: page_bytes, fits };
    let mut rests = Vec::new();
    let mut store = open_for_txn(view, author, request)?.within(fits);
    let mut answer = txn::txn(&mut store, request, &mut |store, request| {
        let (beginning, rest) = cutter.range(store, request)?;
        rests.push(rest);
        Ok(beginning)
    })?;
    let mut parts = VecDeque::new();
    if rests.iter().any(|rest| !rest.0.is_empty()) {
        // A response has its pages inside, so all of them go behind the message.
        for (op, rest) in take(&mut answer.responses).into_iter().zip(rests) {
            let Some(Response::ResponseRange(range)) = op.response else { unreachable!("it only reads") };
            let length = range.encoded_len() + rest.bytes();
            let inner = field_head(RANGE_TAG, length);
            let outer = field_head(RESPONSES_TAG, inner.len() + length);
            parts.push_back(Part::Encoded([outer, inner, range.encode_to_vec()].concat()));
            parts.extend(rest.0);
        }
    }
    Ok((answer, Rest(parts)))
}

fn field_head(tag: u8, length: usize) -> Vec<u8> {
    let mut head = vec![tag];
    prost::encode_length_delimiter(length, &mut head).expect("a vector grows");
    head
}
