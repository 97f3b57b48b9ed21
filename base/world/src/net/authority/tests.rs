//! Clients with any `:authority` against a real server, and the filter alone against arbitrary bytes.

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::future::pending;
use std::time::Duration;

use compcol::hpack::{HeaderField, HpackDecoder, HpackEncoder};
use futures_util::{FutureExt, StreamExt, stream};
use http::{Request, Response};
use http_body_util::BodyExt;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio::time::timeout;
use tonic::body::Body;

use super::rewriter::{BLOCK_BYTES_MAX, BlockError, REPLACEMENT};
use super::*;
use crate::net::frames::*;
use crate::net::{Connection, Limits, serve};

const SEED: u64 = 33;
const DATA: u8 = 0;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;
const ACK: u8 = 1;
const WHOLE: u8 = END_HEADERS | END_STREAM;
/// The value that etcd's Go client 3.5.0 sends.
const ODD: &[u8] = b"#initially=[http://127.0.0.1:2379]";
/// HPACK for `POST http /`, and for the empty `:authority` of the static table.
const POST: &[u8] = b"\x83\x86\x84";
const EMPTY_AUTHORITY: &[u8] = b"\x81";

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    FrameHeader { length: payload.len(), kind, flags, stream }.encode(&mut bytes);
    [&bytes, payload].concat()
}

/// Returns the frames of a header block that is cut into fragments of this size.
fn fragments(stream: u32, block: &[u8], size: usize) -> Vec<u8> {
    let mut frames = Vec::new();
    for (at, fragment) in block.chunks(size).enumerate() {
        let (kind, flags) = if at == 0 { (HEADERS, END_STREAM) } else { (CONTINUATION, 0) };
        let is_last = (at + 1) * size >= block.len();
        frames.extend(frame(kind, if is_last { flags | END_HEADERS } else { flags }, stream, fragment));
    }
    frames
}

fn head(authority: &[u8], note: &[u8]) -> Vec<HeaderField> {
    vec![
        HeaderField::new(b":method", b"POST"),
        HeaderField::new(b":scheme", b"http"),
        HeaderField::new(b":path", b"/"),
        HeaderField::new(b":authority", authority),
        HeaderField::new(b"note", note),
    ]
}

/// Answers with a request's authority, the length of its header `note`, its body, and its trailer `note`.
async fn describe(request: Request<Body>) -> Result<Response<Body>, Infallible> {
    let authority = request.uri().authority().map(ToString::to_string).unwrap_or_default();
    let note = request.headers().get("note").map_or(0, |note| note.len());
    let body = request.into_body().collect().await.expect("a whole body");
    let trailer = body.trailers().map(|trailers| trailers["note"].as_bytes().to_vec()).unwrap_or_default();
    let rest = String::from_utf8([&body.to_bytes()[..], &trailer].concat()).expect("text");
    Ok(Response::new(Body::new(format!("{authority} {note} {rest}").trim_end().to_owned())))
}

/// A client that writes its own frames to a server in memory.
struct Client {
    stream: DuplexStream,
    encoder: HpackEncoder,
    decoder: HpackDecoder,
}

impl Client {
    /// Connects, and waits like a Go client until the server has sent its settings and acknowledged ours.
    async fn connect() -> Client {
        let (stream, server) = duplex(1 << 20);
        let incoming = stream::iter([Ok(Connection::new(server, None))]).chain(stream::pending());
        let limits = Limits::for_people("test");
        tokio::spawn(serve(Box::pin(incoming), tower::service_fn(describe), limits, pending()));
        let mut client = Client { stream, encoder: HpackEncoder::new(), decoder: HpackDecoder::default() };
        client.send(&[PREFACE, &frame(SETTINGS, 0, 0, b"")].concat()).await;
        loop {
            let (header, _) = client.receive().await.expect("the server's settings");
            if header.kind == SETTINGS && header.has(ACK) {
                return client;
            }
        }
    }

    async fn send(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).await.expect("the server reads");
    }

    async fn receive(&mut self) -> Option<(FrameHeader, Vec<u8>)> {
        let mut header = [0; HEADER_BYTES];
        let read = timeout(Duration::from_secs(60), self.stream.read_exact(&mut header));
        read.await.expect("a frame or the end").ok()?;
        let header = FrameHeader::decode(header);
        let mut payload = vec![0; header.length];
        self.stream.read_exact(&mut payload).await.ok()?;
        Some((header, payload))
    }

    /// Sends frames. Returns the body of the answer on `stream`, its status if that is not 200, or its fate.
    async fn exchange(&mut self, stream: u32, frames: &[u8]) -> String {
        self.send(frames).await;
        while let Some((header, payload)) = self.receive().await {
            match header.kind {
                HEADERS => match &self.decoder.decode(&payload).expect("HPACK")[0].value {
                    status if status == b"200" => {}
                    status => return String::from_utf8_lossy(status).into_owned(),
                },
                DATA if header.stream == stream => return String::from_utf8(payload).expect("text"),
                RST_STREAM if header.stream == stream => return "reset".to_owned(),
                GOAWAY => break,
                _ => {}
            }
        }
        "closed".to_owned()
    }

    async fn call(&mut self, stream: u32, fields: &[HeaderField]) -> String {
        let block = self.encoder.encode(fields);
        self.exchange(stream, &fragments(stream, &block, PAYLOAD_BYTES_MAX)).await
    }
}

#[tokio::test(start_paused = true)]
async fn calls_are_served_whatever_their_authority() {
    let odd: [&[u8]; 7] =
        [ODD, b"", b"::1", b"/run/etcd.sock", b"10.0.0.1:2379,10.0.0.2:2379", b"http://a:1", b"\xff\xfe\0"];
    for authority in odd {
        let mut client = Client::connect().await;
        // The second call takes the value from the dynamic table.
        assert_eq!(client.call(1, &head(authority, b"a")).await, format!("{REPLACEMENT} 1"));
        assert_eq!(client.call(3, &head(authority, b"a")).await, format!("{REPLACEMENT} 1"));
        assert_eq!(client.call(5, &head(b"localhost:1", b"a")).await, "localhost:1 1");
    }
}

#[tokio::test(start_paused = true)]
async fn the_first_request_decides() {
    let mut client = Client::connect().await;
    assert_eq!(client.call(1, &head(b"localhost", b"")).await, "localhost 0");
    assert_eq!(client.call(3, &head(ODD, b"")).await, "reset");
}

#[tokio::test(start_paused = true)]
async fn padding_priority_continuation_body_and_trailers_arrive() {
    let mut client = Client::connect().await;
    let block = client.encoder.encode(&head(ODD, b"note"));
    let trailers = client.encoder.encode(&[HeaderField::new(b"note", b"note")]);
    assert_eq!(trailers.len(), 1, "the trailer refers to the dynamic table");
    let (first, second) = block.split_at(9);
    let frames = [
        frame(HEADERS, PADDED | PRIORITY, 1, &[b"\x03", &b"\0\0\0\0\x10"[..], first, b"\0\0\0"].concat()),
        // These two flags mean nothing on a CONTINUATION frame.
        frame(CONTINUATION, PADDED | PRIORITY, 1, b""),
        frame(CONTINUATION, END_HEADERS, 1, second),
        frame(DATA, 0, 1, b"body+"),
        frame(HEADERS, WHOLE, 1, &trailers),
    ];
    assert_eq!(client.exchange(1, &frames.concat()).await, format!("{REPLACEMENT} 4 body+note"));
}

#[tokio::test(start_paused = true)]
async fn the_dynamic_table_may_overflow_and_change_its_size() {
    let mut client = Client::connect().await;
    let mut streams = (1..).step_by(2);
    for table_bytes in [4_096, 0, 300, 4_096] {
        // An update to size 0 empties the table, which the new encoder takes for granted.
        let mut update = b"\x20".to_vec();
        client.encoder = HpackEncoder::with_max_table_size(table_bytes);
        for (note, stream) in (0..40).map(|call| call % 13 * 90).zip(&mut streams) {
            let fields = head(ODD, &vec![b'n'; note]);
            let block = [std::mem::take(&mut update), client.encoder.encode(&fields)].concat();
            let answer = client.exchange(stream, &frame(HEADERS, WHOLE, stream, &block)).await;
            assert_eq!(answer, format!("{REPLACEMENT} {note}"));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn bad_requests_end_as_on_an_ordinary_connection() {
    for authority in [b"localhost", ODD] {
        let mut client = Client::connect().await;
        let good = head(authority, b"");
        assert!(client.call(1, &good).await.ends_with(" 0"));
        let large = [good.clone(), vec![HeaderField::new(b"large", &[b'n'; 3_000]); 7]].concat();
        assert_eq!(client.call(3, &large).await, "431");
        let repeated = [&good[3..4], &good[..]].concat();
        assert_eq!(client.call(5, &repeated).await, "reset");
        let connect = [HeaderField::new(b":method", b"CONNECT"), HeaderField::new(b":authority", b"/a")];
        assert_eq!(client.call(7, &connect).await, "reset");
        assert!(client.call(9, &good).await.ends_with(" 0"));
        assert_eq!(client.exchange(11, &frame(HEADERS, WHOLE, 11, b"\x80")).await, "closed");
    }
}

#[tokio::test(start_paused = true)]
async fn no_cache_may_keep_the_rejection_of_an_oversized_head() {
    let mut client = Client::connect().await;
    let good = head(b"localhost", b"");
    let large = [good.clone(), vec![HeaderField::new(b"large", &[b'n'; 3_000]); 7]].concat();
    // The later rejections take their status from the dynamic table.
    for stream in [1, 5, 9] {
        let block = client.encoder.encode(&large);
        client.send(&fragments(stream, &block, PAYLOAD_BYTES_MAX)).await;
        let block = loop {
            let (header, payload) = client.receive().await.expect("an answer");
            if header.kind == HEADERS {
                break payload;
            }
        };
        let fields = client.decoder.decode(&block).expect("HPACK");
        let fields: Vec<_> = fields.iter().map(|field| [&field.name[..], &field.value[..]]).collect();
        assert_eq!(fields, [[&b":status"[..], b"431"], [b"cache-control", b"no-store"]]);
        assert_eq!(client.call(stream + 2, &good).await, "localhost 0");
    }
}

#[tokio::test(start_paused = true)]
async fn a_block_that_is_held_back_has_the_deadline_of_a_head() {
    let mut client = Client::connect().await;
    assert_eq!(client.exchange(1, &frame(HEADERS, 0, 1, EMPTY_AUTHORITY)).await, "closed");
}

/// Yields one piece with each read.
struct Pieces(VecDeque<Bytes>);

impl AsyncRead for Pieces {
    fn poll_read(mut self: Pin<&mut Self>, _: &mut Context<'_>, buf: &mut ReadBuf) -> Poll<io::Result<()>> {
        if let Some(piece) = self.0.front_mut() {
            buf.put_slice(&piece.split_to(piece.len().min(buf.remaining())));
        }
        self.0.pop_front_if(|piece| piece.is_empty());
        Poll::Ready(Ok(()))
    }
}

#[derive(Debug, PartialEq)]
struct Filtered {
    /// The bytes that the server reads after the preface.
    output: Vec<u8>,
    error: Option<BlockError>,
    has_state: bool,
}

/// Passes the preface and `input` through a filter. Pieces and reads have these sizes, in turn.
fn filter(input: &[u8], sizes: &[usize]) -> Filtered {
    let mut input = Bytes::from([PREFACE, input].concat());
    let mut sizes = sizes.iter().copied().cycle();
    let mut pieces = VecDeque::new();
    while let Some(size) = sizes.next().filter(|_| !input.is_empty()) {
        pieces.push_back(input.split_to(size.min(input.len())));
    }
    let mut filter = AuthorityFilter::new(Pieces(pieces), true);
    let mut output = Vec::new();
    let error = loop {
        let mut buffer = vec![0; sizes.next().expect("a cycle")];
        match filter.read(&mut buffer).now_or_never().expect("nothing waits") {
            Ok(0) => break None,
            Ok(count) => output.extend_from_slice(&buffer[..count]),
            Err(error) => break Some(error.downcast().expect("only a block fails")),
        }
    };
    let output = output.strip_prefix(PREFACE).expect("the preface passes").to_vec();
    Filtered { output, error, has_state: filter.state.is_some() }
}

fn odd_request() -> Vec<u8> {
    frame(HEADERS, WHOLE, 1, &[POST, EMPTY_AUTHORITY].concat())
}

#[test]
fn a_bad_block_is_left_to_the_server_if_it_is_the_first_and_else_closes_the_connection() {
    let begun = frame(HEADERS, 0, 3, POST);
    let entry = HpackEncoder::new().encode(&[HeaderField::new(b"bomb", &[b'n'; 4_000])]);
    let bomb = [entry, vec![0xbe; 10_000]].concat();
    let empty_frames = frame(CONTINUATION, 0, 3, b"").repeat(BLOCK_BYTES_MAX / HEADER_BYTES);
    let cases = [
        (frame(HEADERS, WHOLE, 3, &bomb), BlockError::TooLarge),
        (frame(HEADERS, WHOLE, 3, &[0x20; PAYLOAD_BYTES_MAX + 1]), BlockError::TooLarge),
        (fragments(3, &vec![0x20; BLOCK_BYTES_MAX], 1_000), BlockError::TooLarge),
        ([&begun[..], &empty_frames].concat(), BlockError::TooLarge),
        ([begun.clone(), frame(DATA, 0, 3, b"")].concat(), BlockError::Interrupted),
        ([begun.clone(), frame(CONTINUATION, END_HEADERS, 5, b"")].concat(), BlockError::Interrupted),
        (frame(HEADERS, WHOLE | PADDED, 3, b""), BlockError::TooShort),
        (frame(HEADERS, WHOLE | PADDED, 3, b"\x02\0"), BlockError::TooShort),
        (frame(HEADERS, WHOLE | PRIORITY, 3, b"\0\0\0\0"), BlockError::TooShort),
        // An unfinished integer, an unknown index, and a table of 4,097 bytes.
        (frame(HEADERS, WHOLE, 3, b"\x3f"), BlockError::Undecodable),
        (frame(HEADERS, WHOLE, 3, b"\xbe"), BlockError::Undecodable),
        (frame(HEADERS, WHOLE, 3, b"\x3f\xe2\x1f\x83"), BlockError::Undecodable),
    ];
    for (bad, error) in cases {
        assert_eq!(filter(&[&odd_request()[..], &bad].concat(), &[4_096]).error, Some(error));
        assert_eq!(filter(&bad, &[4_096]), Filtered { output: bad, error: None, has_state: false });
    }
}

#[test]
fn blocks_that_expand_are_released_one_at_a_time() {
    let mut encoder = HpackEncoder::new();
    let fields = [head(ODD, b""), vec![HeaderField::new(b"large", &[b'n'; 3_000]); 20]].concat();
    let blocks = (0..100).flat_map(|_| frame(HEADERS, WHOLE, 1, &encoder.encode(&fields)));
    let mut input: Bytes = PREFACE.iter().copied().chain(blocks).collect();
    let mut rewriter = Rewriter::new();
    while !input.is_empty() {
        assert!(rewriter.advance(&mut input).expect("valid blocks").len() <= BLOCK_BYTES_MAX);
    }
}

/// Returns the fields of each stream's header block, and all other frames.
fn parse(mut bytes: &[u8]) -> (BTreeMap<u32, Vec<HeaderField>>, Vec<u8>) {
    let mut blocks = BTreeMap::new();
    let mut others = Vec::new();
    let mut block = Vec::new();
    while let Some((header, rest)) = bytes.split_first_chunk() {
        let header = FrameHeader::decode(*header);
        let (payload, rest) = rest.split_at(header.length);
        bytes = rest;
        if !matches!(header.kind, HEADERS | CONTINUATION) {
            others.extend(frame(header.kind, header.flags, header.stream, payload));
            continue;
        }
        assert!(header.length <= PAYLOAD_BYTES_MAX);
        assert_eq!(header.has(END_STREAM), header.kind == HEADERS);
        block.extend_from_slice(payload);
        if header.has(END_HEADERS) {
            let fields = HpackDecoder::default().decode(&std::mem::take(&mut block));
            blocks.insert(header.stream, fields.expect("a block that needs no table"));
        }
    }
    (blocks, others)
}

fn sizes() -> impl Strategy<Value = Vec<usize>> {
    vec(prop_oneof![1..12_usize, 1..20_000_usize], 1..6)
}

/// Generates loose bytes and frames, mostly of header blocks and with bytes that mean something in HPACK.
fn noise() -> impl Strategy<Value = Vec<u8>> {
    let kind = prop_oneof![Just(HEADERS), Just(CONTINUATION), 0..12_u8];
    let flags = prop_oneof![Just(WHOLE), Just(0), any::<u8>()];
    let byte = prop_oneof![0x81..0x88_u8, 0..4_u8, 0x40..0x43_u8, any::<u8>()];
    let framed = (kind, flags, 0..2_u32, vec(byte, 0..10))
        .prop_map(|(kind, flags, stream, payload)| frame(kind, flags, stream, &payload));
    vec(prop_oneof![9 => framed, 1 => vec(any::<u8>(), 0..30)], 0..8).prop_map(|parts| parts.concat())
}

proptest! {
    #![proptest_config(Config { rng_seed: RngSeed::Fixed(SEED), failure_persistence: None, ..Config::default() })]

    #[test]
    fn splits_never_change_what_arbitrary_bytes_become(noises in vec(noise(), 10), sizes in sizes()) {
        for noise in noises {
            for input in [[&odd_request()[..], &noise].concat(), noise] {
                prop_assert_eq!(filter(&input, &sizes), filter(&input, &[1 << 16]));
            }
        }
    }

    #[test]
    fn an_ordinary_connection_passes_unchanged_and_keeps_no_state(noise in noise(), sizes in sizes()) {
        let block = HpackEncoder::new().encode(&head(b"localhost:2379", b"note"));
        let input = [frame(SETTINGS, 0, 0, b""), fragments(1, &block, sizes[0]), noise].concat();
        prop_assert_eq!(filter(&input, &sizes), Filtered { output: input, error: None, has_state: false });
    }

    #[test]
    fn rewriting_changes_nothing_but_the_authority(
        calls in vec((vec(any::<u8>(), 0..20), prop_oneof![4 => 0..3_usize, 1 => 0..20_000_usize]), 1..6),
        fragment_bytes in prop_oneof![5..20_usize, Just(PAYLOAD_BYTES_MAX)],
        sizes in sizes(),
    ) {
        let mut encoder = HpackEncoder::new();
        let mut input = Vec::new();
        let mut blocks = BTreeMap::new();
        let mut others = Vec::new();
        for (stream, (bytes, note)) in (1..).zip(calls) {
            let note = vec![b'n'; note];
            let block = encoder.encode(&head(&[b"/", &bytes[..]].concat(), &note));
            let data = frame(DATA, 0, stream, &bytes);
            input.extend([fragments(stream, &block, fragment_bytes), data.clone()].concat());
            others.extend(data);
            let fields = head(REPLACEMENT.as_bytes(), &note).into_iter();
            blocks.insert(stream, fields.map(|field| HeaderField { sensitive: true, ..field }).collect());
        }
        prop_assert_eq!(parse(&filter(&input, &sizes).output), (blocks, others));
    }
}
