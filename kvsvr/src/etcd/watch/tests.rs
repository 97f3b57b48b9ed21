//! Tests the Watch service over one member in memory, without a network or other members.

use replica::member::Member;
use replica::testing::{Local, LocalMachine};
use tokio::time::timeout;

use super::*;
use crate::machine::control::ControlMachine;
use crate::testing::commands::{apply, compact, logged, put, read};
use crate::wire::mvccpb::Event;

struct Bed {
    member: Arc<Local<ControlMachine>>,
    service: WatchService,
    stop: signal::Sender<bool>,
}

struct Client {
    requests: mpsc::Sender<Result<WatchRequest, Status>>,
    responses: Answers<WatchResponse>,
}

fn watch(key: &str, start_revision: i64) -> WatchCreateRequest {
    WatchCreateRequest { key: key.to_owned().into(), start_revision, ..WatchCreateRequest::default() }
}

fn watch_all(start_revision: i64) -> WatchCreateRequest {
    let range_end = Bytes::from_static(b"\0");
    WatchCreateRequest { range_end, start_revision, ..WatchCreateRequest::default() }
}

fn revision_of(event: &Event) -> i64 {
    event.kv.as_ref().expect("a pair").mod_revision
}

impl Bed {
    fn new() -> Bed {
        let member = Local::new(ControlMachine::PLAIN);
        let stop = signal::Sender::new(false);
        let port = ControlPort { group: member.clone() };
        let identity = Identity { cluster_id: 7, node: member.node() };
        let service = WatchService::new(port, identity, stop.clone(), None);
        Bed { member, service, stop }
    }

    async fn apply(&self, wanted: Command) -> Reply {
        read(self.member.propose(logged(wanted)).await.expect("a leader takes it"))
    }

    fn open(&self) -> Client {
        let (requests, taken) = mpsc::channel(100);
        let responses = self.service.serve(ReceiverStream::new(taken), &MetadataMap::new());
        Client { requests, responses: responses.expect("served") }
    }
}

impl Client {
    async fn ask(&mut self, request: RequestUnion) {
        let request = WatchRequest { request_union: Some(request) };
        self.requests.send(Ok(request)).await.expect("the stream listens");
    }

    async fn next(&mut self) -> Result<WatchResponse, Status> {
        let next = timeout(Duration::from_secs(10), self.responses.next()).await.expect("in time");
        next.expect("the stream goes on")
    }

    async fn told(&mut self) -> WatchResponse {
        self.next().await.expect("a response")
    }

    async fn create(&mut self, request: WatchCreateRequest) -> WatchResponse {
        self.ask(RequestUnion::CreateRequest(request)).await;
        let response = self.told().await;
        assert!(response.created, "{response:?}");
        response
    }

    /// Returns the revisions of the events up to and with this one.
    async fn revisions_through(&mut self, revision: i64) -> Vec<i64> {
        let mut revisions = Vec::new();
        while revisions.last().is_none_or(|last| *last < revision) {
            revisions.extend(self.told().await.events.iter().map(revision_of));
        }
        revisions
    }
}

#[tokio::test]
async fn watches_of_one_stream_have_ids_and_end_one_by_one() {
    let bed = Bed::new();
    let mut client = bed.open();
    let WatchResponse { header, watch_id, .. } =
        client.create(WatchCreateRequest { watch_id: 1, ..watch("a", 0) }).await;
    let header = header.expect("a header");
    assert_eq!((watch_id, header.revision, header.cluster_id, header.raft_term), (1, 1, 7, 1));
    assert_eq!(client.create(watch("a", 0)).await.watch_id, 0);
    assert_eq!(client.create(watch("b", 0)).await.watch_id, 2, "1 is taken");
    for (request, reason) in [
        (
            WatchCreateRequest { watch_id: 2, ..watch("b", 0) },
            "mvcc: duplicate watch ID provided on the WatchStream",
        ),
        (WatchCreateRequest { range_end: "a".into(), ..watch("b", 0) }, "mvcc: watcher range is empty"),
        (watch("b", -1), "etcdserver: mvcc: required revision has been compacted"),
    ] {
        let told = client.create(request).await;
        assert_eq!((told.watch_id, told.canceled, told.cancel_reason.as_str()), (-1, true, reason));
    }
    client.ask(RequestUnion::CancelRequest(WatchCancelRequest { watch_id: 9 })).await;
    client.ask(RequestUnion::CancelRequest(WatchCancelRequest { watch_id: 1 })).await;
    let told = client.told().await;
    assert!(told.canceled, "a watch nobody knows is not answered: {told:?}");
    assert_eq!(told.watch_id, 1, "a watch nobody knows is not answered: {told:?}");
    bed.apply(put("a", "x")).await;
    assert_eq!(client.told().await.watch_id, 0);
    bed.apply(put("b", "x")).await;
    assert_eq!(client.told().await.watch_id, 2);
    let silence = timeout(Duration::from_millis(50), client.responses.next()).await;
    assert!(silence.is_err(), "{silence:?}");
}

#[tokio::test]
async fn a_revision_comes_as_a_whole_however_large_it_is() {
    let bed = Bed::new();
    let op = |number: usize| {
        let key = format!("k{number:03}").into();
        let put = PutRequest { key, value: vec![1; 10_000].into(), ..PutRequest::default() };
        RequestOp { request: Some(Op::RequestPut(put)) }
    };
    let txn = TxnRequest { success: (0..100).map(op).collect(), ..TxnRequest::default() };
    let mut live = bed.open();
    live.create(watch_all(0)).await;
    for _ in 0..3 {
        bed.apply(Command::Txn(txn.clone())).await;
    }
    let mut replayed = bed.open();
    replayed.create(watch_all(2)).await;
    for mut client in [live, replayed] {
        for revision in 2..=4 {
            let told = client.told().await;
            assert_eq!(told.events.len(), 100, "a revision of a megabyte is a page of its own");
            assert!(told.events.iter().all(|event| revision_of(event) == revision));
        }
    }
}

#[tokio::test]
async fn progress_is_told_from_time_to_time_when_nothing_happens() {
    let mut bed = Bed::new();
    bed.service.progress_interval = Duration::from_millis(100);
    let mut client = bed.open();
    client.create(WatchCreateRequest { progress_notify: true, ..watch("k", 0) }).await;
    client.create(watch("k", 0)).await;
    client.create(WatchCreateRequest { progress_notify: true, ..watch("k", 50) }).await;
    bed.apply(put("other", "x")).await;
    for _ in 0..3 {
        let told = client.told().await;
        assert_eq!((told.watch_id, told.events.len()), (0, 0), "only the watch that wished it and has begun");
    }
    assert_eq!(client.told().await.header.expect("a header").revision, 2);
}

#[tokio::test]
async fn a_client_that_does_not_read_delays_nobody_and_misses_nothing() {
    let bed = Bed::new();
    let mut slow = bed.open();
    slow.create(watch_all(0)).await;
    let mut quick = bed.open();
    quick.create(watch_all(0)).await;
    let last = 60;
    for revision in 2..=last {
        bed.apply(put("k", vec![revision as u8; 1 << 20])).await;
        let told = quick.told().await;
        assert_eq!(revision_of(&told.events[0]), revision, "the quick one is not delayed");
    }
    assert!((last as usize) << 20 > 2 * crate::limits::WATCH_RING_BYTES, "the ring does not hold that much");
    assert_eq!(slow.revisions_through(last).await, (2..=last).collect::<Vec<_>>());
}

/// Returns the state of a member that is at revision 9.
fn ahead() -> LocalMachine<ControlMachine> {
    let mut ahead = LocalMachine::new(ControlMachine::PLAIN);
    for revision in 2..=9 {
        apply(&mut ahead, put("k", format!("{revision}")));
    }
    ahead
}

#[tokio::test]
async fn a_snapshot_that_is_installed_leaves_no_gap() {
    let bed = Bed::new();
    bed.apply(put("k", "2")).await;
    let mut client = bed.open();
    client.create(watch_all(0)).await;
    bed.member.install(ahead());
    assert_eq!(client.revisions_through(9).await, [3, 4, 5, 6, 7, 8, 9]);
    bed.apply(put("k", "10")).await;
    assert_eq!(client.revisions_through(10).await, [10]);
}

#[tokio::test]
async fn a_snapshot_that_begins_after_a_gap_ends_the_watches_that_would_miss_something() {
    let bed = Bed::new();
    bed.apply(put("k", "2")).await;
    let mut client = bed.open();
    client.create(watch_all(0)).await;
    client.create(watch("k", 8)).await;
    let mut ahead = ahead();
    apply(&mut ahead, compact(7));
    bed.member.install(ahead);
    let mut told = [client.told().await, client.told().await];
    told.sort_by_key(|told| told.watch_id);
    assert_eq!((told[0].watch_id, told[0].canceled, told[0].compact_revision), (0, true, 7));
    let seen: Vec<i64> = told[1].events.iter().map(revision_of).collect();
    assert_eq!(seen, [8, 9], "the watch that misses nothing goes on");
}

#[tokio::test]
async fn streams_end_when_the_server_stops_even_when_nobody_reads() {
    let bed = Bed::new();
    let mut client = bed.open();
    client.create(watch_all(0)).await;
    for _ in 0..100 {
        bed.apply(put("k", vec![0; 300_000])).await;
    }
    bed.stop.send_replace(true);
    let mut responses = 0;
    let last = loop {
        match client.next().await {
            Ok(_) => responses += 1,
            Err(status) => break status,
        }
    };
    assert_eq!((last.code(), last.message()), (Code::Unavailable, "etcdserver: server stopped"));
    assert!(responses <= crate::limits::WATCH_RESPONSES_QUEUED_MAX + 1, "{responses} were queued");
    assert!(client.responses.next().await.is_none(), "the status is the last word");
}

#[tokio::test]
async fn watches_go_on_after_the_client_has_said_that_no_more_requests_come() {
    let bed = Bed::new();
    let mut client = bed.open();
    client.create(watch("k", 0)).await;
    let Client { requests, mut responses } = client;
    drop(requests);
    bed.apply(put("k", "v")).await;
    let told = timeout(Duration::from_secs(5), responses.next()).await.expect("in time");
    assert_eq!(told.expect("goes on").expect("a response").events.len(), 1);
}
