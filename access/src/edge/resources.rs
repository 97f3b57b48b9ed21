//! `GET /v1/resources/…`: what apps download before the event.
//!
//! The manifest says which version a user gets, and when that user's download begins. Files are requested by
//! their content digest. They never change, so any node can resume a download and caches can keep them
//! forever. They need no session, because digests cannot be guessed.
//!
//! Invariants: a node paces its pieces to the rate that the cluster's record allows, and buffers one piece
//! per download. Each address gets a limited number of downloads, except for a proxy that does not name its
//! clients.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::PathBuf;

use access_client::wire::{BEGIN, SIGNATURE};
use axum::Extension;
use axum::body::Body;
use axum::extract::Path;
use axum::extract::rejection::PathRejection;
use axum::http::HeaderName;
use futures_util::stream::try_unfold;
use http_range_header::{RangeUnsatisfiableError, parse_range_header};
use ticket::digest::Digest;
use ticket::manifest::signature_path;
use ticket::resources::{manifest_path, object_path};
use tokio::time::sleep;
use world::blocking::off_the_scheduler;

use super::*;

const PIECE_BYTES: u64 = 64 << 10;
/// Maximum concurrent downloads. A client that does not read keeps its call in flight, and must not starve
/// other calls.
pub(super) const DOWNLOADS_MAX: usize = 512;
/// Maximum concurrent downloads of one address that is not a proxy.
pub(super) const DOWNLOADS_PER_SOURCE_MAX: usize = 32;
/// Time that a client has to read a piece. After that, a new download may evict this one if no place is free.
const TAKEN_WITHIN: Duration = Duration::from_secs(10);
/// Backlog of pieces above which new downloads are refused.
const LINE_MAX: Duration = Duration::from_secs(2);

const NOTHING_YET: Refusal = never("not_found", "There is nothing to download yet.");
const NOT_HERE: Refusal = later("unavailable", "This node does not have these files: ask another one.");

pub(super) async fn manifest(
    State(edge): State<Arc<Edge>>,
    Caller { user, renewed, .. }: Caller,
    asked: HeaderMap,
) -> Reply {
    let manifest = from_disk(move || edge.manifest_of(user.id, &asked)).await;
    with_token(renewed, manifest.unwrap_or_else(Reply::from))
}

/// Serves the file with this digest, or the part of it that is asked for.
pub(super) async fn object(
    State(edge): State<Arc<Edge>>,
    digest: Result<Path<Digest>, PathRejection>,
    source: Option<Extension<Source>>,
    asked: HeaderMap,
) -> Result<Response, Refusal> {
    let Path(digest) = digest.map_err(|_| NOT_FOUND)?;
    let path = object_path(&edge.node.data_dir, &digest);
    let disk = Arc::clone(&edge.node.disk);
    let file = path.clone();
    let size = from_disk(move || disk.load(&file)?.len()).await.map_err(|_| NOT_FOUND)?;
    let tag = tag(&digest);
    let head = [
        (header::ACCESS_CONTROL_ALLOW_ORIGIN, "*"),
        (header::ACCESS_CONTROL_EXPOSE_HEADERS, "etag, content-range"),
        (header::ACCEPT_RANGES, "bytes"),
        (header::CACHE_CONTROL, CACHE_FOR_GOOD),
        // Apps know the type by the name. A browser must not run sponsors' pages where the sessions are.
        (header::CONTENT_TYPE, "application/octet-stream"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::ETAG, &*tag),
    ];
    if has(&asked, &tag) {
        return Ok((StatusCode::NOT_MODIFIED, head).into_response());
    }
    let Some(part) = part(&asked, &tag, size) else {
        let whole = [(header::CONTENT_RANGE, format!("bytes */{size}"))];
        return Ok((StatusCode::RANGE_NOT_SATISFIABLE, [head[0].clone()], whole).into_response());
    };
    if LINE_MAX < edge.line() {
        return Err(OVERLOADED);
    }
    let Extension(source) = source.unwrap_or_default();
    let place = edge.downloads.lock().take(source, edge.clock.uptime()).ok_or(OVERLOADED)?;
    let length = [(header::CONTENT_LENGTH, part.end - part.start)];
    let range = format!("bytes {}-{}/{size}", part.start, part.end.saturating_sub(1));
    let is_whole = part == (0..size);
    let download = Download { edge, path, left: part, source, place };
    let body = Body::from_stream(try_unfold(download, Download::next));
    Ok(match is_whole {
        true => (head, length, body).into_response(),
        false => (StatusCode::PARTIAL_CONTENT, head, length, [(header::CONTENT_RANGE, range)], body)
            .into_response(),
    })
}

/// Runs a disk read on a thread where it delays no shake.
async fn from_disk<T: Send + 'static>(read: impl FnOnce() -> T + Send + 'static) -> T {
    at_home(async { off_the_scheduler(read) }).await
}

pub(super) fn tag(digest: &Digest) -> String {
    format!("\"{digest}\"")
}

fn text(asked: &HeaderMap, name: HeaderName) -> Option<&str> {
    asked.get(name)?.to_str().ok()
}

/// Returns true if the client says that it has the content with this tag.
pub(super) fn has(asked: &HeaderMap, tag: &str) -> bool {
    text(asked, header::IF_NONE_MATCH).is_some_and(|known| known == "*" || known.contains(tag))
}

/// Returns the part that is asked for, or everything; `None` if the content has no such part.
fn part(asked: &HeaderMap, tag: &str, size: u64) -> Option<Range<u64>> {
    // A client whose prefix is of different content needs the whole file.
    let goes_on = text(asked, header::IF_RANGE).is_none_or(|begun| begun == tag);
    // A request for several ranges gets the whole file, because validating them takes quadratic time.
    let range = text(asked, header::RANGE).filter(|range| goes_on && size > 0 && !range.contains(','));
    let Some(range) = range.and_then(|range| parse_range_header(range).ok()) else {
        return Some(0..size);
    };
    match range.validate(size) {
        Ok(mut ranges) => ranges.pop().map(|range| *range.start()..*range.end() + 1),
        // Asked for more bytes from its end than it has, a file is sent whole.
        Err(RangeUnsatisfiableError::FileSuffixOutOfBounds) => Some(0..size),
        Err(_) => None,
    }
}

/// Places of the downloads under way.
#[derive(Default)]
pub(super) struct Places {
    last: u64,
    /// Uptime until which each download is sure of its place.
    held_until: BTreeMap<u64, Duration>,
    /// Downloads of each address. One that has lost its place counts until it ends: its connection holds memory.
    of_source: BTreeMap<Source, usize>,
}

impl Places {
    fn take(&mut self, source: Source, uptime: Duration) -> Option<u64> {
        if !source.is_proxy() && self.of_source.get(&source) == Some(&DOWNLOADS_PER_SOURCE_MAX) {
            return None;
        }
        if self.held_until.len() == DOWNLOADS_MAX {
            // A timer in the download would not do: a body that is not read is not polled.
            let (&stalled, _) = self.held_until.iter().find(|(_, until)| **until <= uptime)?;
            self.held_until.remove(&stalled);
        }
        self.last += 1;
        self.held_until.insert(self.last, uptime + TAKEN_WITHIN);
        *self.of_source.entry(source).or_default() += 1;
        Some(self.last)
    }
}

struct Download {
    edge: Arc<Edge>,
    path: PathBuf,
    left: Range<u64>,
    source: Source,
    place: u64,
}

impl Drop for Download {
    fn drop(&mut self) {
        let mut places = self.edge.downloads.lock();
        places.held_until.remove(&self.place);
        if let Some(count @ 2..) = places.of_source.remove(&self.source) {
            places.of_source.insert(self.source, count - 1);
        }
    }
}

impl Download {
    /// Reads the next piece when it is its turn. The file is not kept open: readers may take their time.
    async fn next(mut self) -> io::Result<Option<(Bytes, Download)>> {
        let length = PIECE_BYTES.min(self.left.end - self.left.start);
        if length == 0 {
            return Ok(None);
        }
        let wait = self.edge.take_turn(length);
        let until = self.edge.clock.uptime() + wait + TAKEN_WITHIN;
        *self.edge.downloads.lock().held_until.get_mut(&self.place).ok_or(io::ErrorKind::TimedOut)? = until;
        sleep(wait).await;
        let mut piece = vec![0; usize::try_from(length).expect("a piece is small")];
        from_disk(move || {
            self.edge.node.disk.load(&self.path)?.read_exact_at(&mut piece, self.left.start)?;
            self.left.start += length;
            Ok(Some((piece.into(), self)))
        })
        .await
    }
}

impl Edge {
    fn manifest_of(&self, user: UserId, asked: &HeaderMap) -> Result<Reply, Refusal> {
        let record = self.node.resources();
        let (version, rollout, begins) = record.version_of(user).ok_or(NOTHING_YET)?;
        let tag = tag(&rollout.manifest);
        let path = manifest_path(&self.node.data_dir, version);
        let read = |path: &PathBuf| String::from_utf8(self.node.disk.read(path).ok()?).ok();
        let files = read(&path).zip(read(&signature_path(&path)));
        // Another publisher's attempt at this version may lie here.
        let files = files.filter(|(manifest, _)| Digest::of(manifest.as_bytes()) == rollout.manifest);
        let (manifest, signature) = files.ok_or(NOT_HERE)?;
        let (status, body) = match has(asked, &tag) {
            true => (StatusCode::NOT_MODIFIED, String::new()),
            false => (StatusCode::OK, manifest),
        };
        let mut headers = HeaderMap::new();
        let begin_in_ms = begins.since(self.clock.now()).as_millis().to_string();
        for (name, value) in [
            (header::ETAG, &*tag),
            (SIGNATURE, signature.trim_end()),
            (BEGIN, &*begin_in_ms),
            (header::ACCESS_CONTROL_EXPOSE_HEADERS, "etag, hongbao-signature, hongbao-begin-in-ms"),
        ] {
            headers.insert(name, HeaderValue::from_str(value).map_err(|_| NOT_HERE)?);
        }
        Ok(Reply { status, headers, body: body.into(), has_packet: false })
    }

    /// Returns how long the next piece would wait.
    fn line(&self) -> Duration {
        self.sent_at.lock().saturating_sub(self.clock.uptime())
    }

    /// Queues a piece of this size, and returns how long it must wait.
    pub(super) fn take_turn(&self, bytes: u64) -> Duration {
        let per_s = self.node.resources().node_bytes_per_s.max(1);
        let now = self.clock.uptime();
        let mut sent_at = self.sent_at.lock();
        let turn = now.max(*sent_at);
        *sent_at = turn + Duration::from_nanos(bytes * 1_000_000_000 / per_s);
        turn - now
    }
}
