//! A watch that survives the loss of the member that serves it. It resumes from its position at the next
//! member.
//!
//! Invariant: every event is delivered once and in order, and a revision is never split, whatever happens to
//! connections, members and leaders. If the next revision was compacted, the watch ends with an error that
//! says so.

use futures_util::stream;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use tonic::metadata::MetadataValue;

use super::*;
use crate::limits::WATCH_OPEN_PATIENCE;
use crate::outcome::CallError;
use crate::wire::*;

/// The next revision that a watch needs; `None` until a member has reported the current revision.
type Position = Option<i64>;

#[derive(Clone, Debug, PartialEq, Eq)]
enum Meaning {
    Events(WatchBatch),
    Nothing,
    End(WatchEnd),
    // This stream has failed; a stream to another member may work.
    Broken(String),
}

/// A watch of the cluster's own records, created by [`Client::watch`].
pub struct Watcher {
    peers: Arc<Directory>,
    order: Vec<NodeId>,
    key: Bytes,
    range_end: Bytes,
    position: Position,
    stream: Option<Open>,
    // Place in `order` of the member that is asked next.
    turn: usize,
}

struct Open {
    responses: Streaming<WatchResponse>,
    // Dropping it tells the member that nothing more is asked.
    _requests: mpsc::Sender<WatchRequest>,
}

impl Client {
    /// Watches the records of the system group whose key begins with `prefix`. The watch starts at revision
    /// `from`, or now if that is `None`. It uses any member that answers, the nearest first.
    pub fn watch(&self, prefix: &[u8], from: Option<i64>) -> Watcher {
        let RangeRequest { key, range_end, .. } = translate::prefix_request(prefix);
        self.watch_range(key, range_end, from)
    }

    pub(super) fn watch_range(&self, key: Bytes, range_end: Bytes, from: Option<i64>) -> Watcher {
        let peers = Arc::clone(self.leaders.directory());
        let order = peers.listing().members(SYSTEM_GROUP).to_vec();
        let position = from.map(|from| from.max(1));
        Watcher { peers, order, key, range_end, position, stream: None, turn: 0 }
    }
}

impl Watcher {
    // Opens the watch at one member; answers its first response.
    async fn open(&mut self) -> Result<WatchResponse, Status> {
        let opening = async {
            let nobody = || CallError::NotLeader { hint: None }.status();
            let channel = self.peers.channel(self.order[self.turn]).ok_or_else(nobody)?;
            let mut client =
                data_kv_client::DataKvClient::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX);
            let (requests, sent) = mpsc::channel(1);
            let create = WatchCreateRequest {
                key: self.key.clone(),
                range_end: self.range_end.clone(),
                start_revision: self.position.unwrap_or(0),
                // Advances the position while there are no events, so that a compaction does not overtake it.
                progress_notify: true,
                ..WatchCreateRequest::default()
            };
            let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
            let mut request = Request::new(stream::iter([create]).chain(ReceiverStream::new(sent)));
            // A member that is cut off must not keep this watch waiting.
            request.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
            let mut responses = client.control_watch(request).await?.into_inner();
            let first = heard(responses.next().await)?;
            self.stream = Some(Open { responses, _requests: requests });
            Ok(first)
        };
        let late = |_| Err(Status::deadline_exceeded("the watch was not opened in time"));
        timeout(WATCH_OPEN_PATIENCE, opening).await.unwrap_or_else(late)
    }
}

#[async_trait]
impl Watch for Watcher {
    async fn next(&mut self) -> Result<WatchBatch, WatchEnd> {
        let mut failures = 0;
        loop {
            let response = match &mut self.stream {
                None => self.open().await,
                Some(open) => heard(open.responses.next().await),
            };
            let heard = match response {
                Ok(response) => meaning(&mut self.position, response),
                Err(status) => Meaning::Broken(status.message().to_owned()),
            };
            match heard {
                Meaning::Events(batch) => return Ok(batch),
                Meaning::Nothing => failures = 0,
                Meaning::End(end) => return Err(end),
                Meaning::Broken(reason) => {
                    let node = self.order[self.turn];
                    tracing::debug!(%node, reason, "a watch stream broke; resuming at the next node");
                    self.stream = None;
                    self.turn = (self.turn + 1) % self.order.len();
                    failures += 1;
                    if failures >= self.order.len() {
                        failures = 0;
                        sleep(RETRY_PAUSE).await;
                    }
                }
            }
        }
    }
}

fn heard(response: Option<Result<WatchResponse, Status>>) -> Result<WatchResponse, Status> {
    response.unwrap_or_else(|| Err(Status::unavailable("the stream ended")))
}

/// Interprets a response and advances the position.
fn meaning(position: &mut Position, response: WatchResponse) -> Meaning {
    let Some(header) = response.header else {
        return Meaning::Broken(malformed("it has no header"));
    };
    if response.compact_revision != 0 {
        return Meaning::End(WatchEnd::Compacted { revision: response.compact_revision });
    }
    if response.canceled {
        return Meaning::End(WatchEnd::Refused(response.cancel_reason));
    }
    if response.created {
        position.get_or_insert(header.revision + 1);
        return Meaning::Nothing;
    }
    let Some(next) = *position else {
        return Meaning::Broken(malformed("events came before the watch was created"));
    };
    let events: Option<Vec<WatchEvent>> = response.events.into_iter().map(translate::event).collect();
    let Some(mut events) = events else {
        return Meaning::Broken(malformed("an event has no key"));
    };
    events.retain(|event| event.revision() >= next);
    let newest = events.last().map_or(0, WatchEvent::revision);
    if !events.is_sorted_by_key(WatchEvent::revision) || newest > header.revision {
        return Meaning::Broken(malformed("the events are out of order"));
    }
    *position = Some(next.max(header.revision + 1));
    if events.is_empty() {
        return Meaning::Nothing;
    }
    Meaning::Events(WatchBatch { events, through: header.revision })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(revision: i64, events: &[i64]) -> WatchResponse {
        let pair = |revision: &i64| mvccpb::KeyValue { mod_revision: *revision, ..Default::default() };
        let event = |revision| mvccpb::Event { kv: Some(pair(revision)), ..Default::default() };
        WatchResponse {
            header: Some(ResponseHeader { revision, ..ResponseHeader::default() }),
            events: events.iter().map(event).collect(),
            ..WatchResponse::default()
        }
    }

    fn check(position: &mut Position, heard: WatchResponse, handed_out: &[i64], next: i64) {
        let revisions = match meaning(position, heard) {
            Meaning::Events(batch) => batch.events.iter().map(WatchEvent::revision).collect(),
            Meaning::Nothing => Vec::new(),
            other => panic!("{other:?}"),
        };
        assert_eq!((revisions.as_slice(), *position), (handed_out, Some(next)));
    }

    #[test]
    fn the_position_moves_on_with_what_is_handed_out_and_what_is_said_to_be_nothing() {
        let mut position = None;
        check(&mut position, WatchResponse { created: true, ..response(7, &[]) }, &[], 8);
        check(&mut position, response(9, &[8, 8, 9]), &[8, 8, 9], 10);
        check(&mut position, WatchResponse { created: true, ..response(3, &[]) }, &[], 10);
        check(&mut position, response(15, &[]), &[], 16);
        check(&mut position, response(17, &[9, 16, 17]), &[16, 17], 18);
        check(&mut position, response(12, &[]), &[], 18);
    }

    #[test]
    fn what_is_no_answer_ends_the_stream_and_what_is_gone_ends_the_watch() {
        let mut position = Some(5);
        let compacted = WatchResponse { canceled: true, compact_revision: 9, ..response(20, &[]) };
        assert_eq!(meaning(&mut position, compacted), Meaning::End(WatchEnd::Compacted { revision: 9 }));
        let refused = WatchResponse { canceled: true, cancel_reason: "no".to_owned(), ..response(20, &[]) };
        assert_eq!(meaning(&mut position, refused), Meaning::End(WatchEnd::Refused("no".to_owned())));
        for broken in [WatchResponse::default(), response(6, &[6, 5]), response(6, &[7])] {
            let meaning = meaning(&mut position, broken.clone());
            assert!(matches!(meaning, Meaning::Broken(_)), "{broken:?} gave {meaning:?}");
        }
        assert_eq!(position, Some(5), "none of them moved the watch");
    }
}
