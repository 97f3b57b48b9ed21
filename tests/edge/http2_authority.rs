//! The edge and the etcd port serve HTTP/2 calls whose `:authority` is not an address.

use admin::config::PERSON;
use compcol::hpack::huffman;
use tests::DevCluster;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;
use world::net::Connection;

/// Preface of a client, and its settings.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

/// A call that a port serves, as the HPACK fields before and after `:authority`. None changes the table.
struct Call {
    port: &'static str,
    before: &'static [u8],
    after: &'static [u8],
}

/// A GET of the page, and a Range.
const CALLS: [Call; 2] = [
    Call { port: "edge", before: b"\x82\x86\x84", after: b"" },
    Call {
        port: "etcd",
        before: b"\x83\x86\x04\x16/etcdserverpb.KV/Range",
        after: b"\x0f\x10\x10application/grpc",
    },
];

/// Values of `:authority` that clients of gRPC and etcd send.
const AUTHORITIES: [&[u8]; 10] = [
    b"",
    b"::1",
    b"[::1",
    b"/run/etcd.sock",
    b"run%2Fetcd.sock",
    b"10.0.0.1:2379,10.0.0.2:2379,10.0.0.3:2379",
    b"http://127.0.0.1:2379",
    b"https://127.0.0.1:2379",
    b"#initially=[http://127.0.0.1:2379]",
    b"etcd-endpoints://0xc000146000/127.0.0.1:2379",
];
/// The last of them in HPACK's Huffman code, as Go's clients send it.
const CODED_AUTHORITY: &[u8] = b"\x2a\x49\x22\xc5\xaa\x4a\xce\x6a\x92\x8b\x8c\x30\x0f\x24\x00\x00\
    \x16\x9c\x00\x00\xc0\x44\xea\xe0\x5c\x0b\x86\xe0\x99\x75\xff";

/// Makes the call once with each `:authority` field, on one connection. Counts the answers with status 200.
async fn answered(mut connection: Connection, call: &Call, fields: &[&[u8]]) -> usize {
    let mut sent = PREFACE.to_vec();
    for (stream, field) in (1_u8..).step_by(2).zip(fields) {
        let head = [call.before, field, call.after].concat();
        sent.extend([0, 0, u8::try_from(head.len()).expect("a short head"), 1, 5, 0, 0, 0, stream]);
        sent.extend(head);
    }
    connection.write_all(&sent).await.expect("the node reads");
    let mut good = 0;
    let mut ended = 0;
    while ended < fields.len() {
        let mut head = [0; 9];
        timeout(tests::PATIENCE, connection.read_exact(&mut head)).await.expect("in time").expect("a frame");
        let mut payload = vec![0; usize::from(head[1]) << 8 | usize::from(head[2])];
        connection.read_exact(&mut payload).await.expect("its payload");
        match head[3] {
            // HEADERS: `:status` 200 comes first, as one byte.
            1 => {
                good += usize::from(payload[0] == 0x88);
                ended += 1;
            }
            // RST_STREAM and GOAWAY.
            3 | 7 => return good,
            _ => {}
        }
    }
    good
}

#[tokio::test]
async fn a_call_is_served_whatever_its_authority() {
    let cluster = DevCluster::up();
    let net = tests::clients::net(&cluster.tls_dir().expect("certificates"), PERSON);
    let random = (0_u32..200).map(|number| {
        let bytes = ticket::digest::Digest::of(&number.to_be_bytes()).0;
        bytes[1..][..usize::from(bytes[0] % 31)].to_vec()
    });
    assert_eq!(huffman::encode(AUTHORITIES[9]), CODED_AUTHORITY);
    let values: Vec<Vec<u8>> = AUTHORITIES.map(<[u8]>::to_vec).into_iter().chain(random).collect();
    for call in &CALLS {
        let port = call.port;
        let answered = async |fields: &[&[u8]]| {
            let connection = net.connect(&cluster.field("a1", port)).await.expect("the node listens");
            answered(connection, call, fields).await
        };
        for (flag, value) in
            values.iter().flat_map(|value| [(0x80, huffman::encode(value)), (0, value.clone())])
        {
            let length = flag | u8::try_from(value.len()).expect("below 127");
            let literal = |name: u8| [&[name, length], &value[..]].concat();
            // Left out of the table; put into it and taken from there.
            let plain = literal(0x01);
            let indexed = literal(0x41);
            let answers = answered(&[&plain, &plain, &indexed, &[0xbe], b"\x01\x09localhost"]).await;
            assert_eq!(answers, 5, "{port}: {:?}", String::from_utf8_lossy(&value));
        }
        assert_eq!(answered(&[&[0x81]]).await, 1, "{port}: the empty one of HPACK's own table");
    }
}
