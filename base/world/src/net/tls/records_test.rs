//! Our records against those of rustls's own stream, and against an end that breaks the protocol under the right keys.

use std::io::ErrorKind;
use std::sync::Arc;

use rustls::client::{ClientConnectionData, UnbufferedClientConnection};
use rustls::server::{ServerConnectionData, UnbufferedServerConnection};
use rustls::{ClientConfig, ServerConfig};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::*;
use crate::net::Connection;
use crate::net::tls::handshake::{End, shake_hands};
use crate::net::tls::stream::TlsStream;
use crate::net::tls::tests::configs;

const DATA: ContentType = ContentType::ApplicationData;
const HANDSHAKE: ContentType = ContentType::Handshake;
const ALERT: ContentType = ContentType::Alert;

async fn greet<E: End>(mut end: E, pipe: DuplexStream) -> (Records<E::Data>, Connection) {
    let mut connection = Connection::new(pipe, None);
    shake_hands(&mut end, &mut connection).await.expect("a handshake");
    (end.into_records().expect("keys"), connection)
}

async fn serve(config: Arc<ServerConfig>, pipe: DuplexStream) -> (Records<ServerConnectionData>, Connection) {
    greet(UnbufferedServerConnection::new(config).expect("a server"), pipe).await
}

async fn pair() -> ((Records<ClientConnectionData>, Connection), (Records<ServerConnectionData>, Connection))
{
    let ((client, server, _), (here, there)) = (configs(), duplex(1 << 20));
    let client = UnbufferedClientConnection::new(client, "127.0.0.1".try_into().expect("an address"));
    tokio::join!(greet(client.expect("a client"), here), serve(server, there))
}

fn sealed<Data>(records: &mut Records<Data>, typ: ContentType, payload: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    records.seal(typ, payload.into(), &mut bytes).expect("sealed");
    bytes
}

#[tokio::test]
async fn rustls_reads_what_it_wrote_in_every_suite_in_pieces_of_any_size_while_both_update_their_keys() {
    let (client, server, roots) = configs();
    let data: Vec<u8> = (0..150_000_u32).map(|at| (at % 251) as u8).collect();
    for (suite, piece) in client.crypto_provider().cipher_suites.iter().zip([7, 1_000, 1 << 20]) {
        let mut provider = rustls::crypto::CryptoProvider::clone(client.crypto_provider());
        provider.cipher_suites = vec![*suite];
        let only = ClientConfig::builder_with_provider(provider.into())
            .with_protocol_versions(&[&rustls::version::TLS13]);
        let mut only = only.expect("TLS 1.3").with_root_certificates(roots.clone()).with_no_client_auth();
        // The messages of the handshake come in many records, too.
        only.max_fragment_size = (piece == 7).then_some(64);
        let (here, there) = duplex(piece);
        let host = "127.0.0.1".try_into().expect("an address");
        let theirs = async {
            let mut stream =
                TlsConnector::from(Arc::new(only)).connect(host, here).await.expect("a handshake");
            if piece != 1_000 {
                stream.get_mut().1.refresh_traffic_keys().expect("it asks for ours, too");
            }
            let (mut from, mut to) = tokio::io::split(stream);
            let mut back = Vec::new();
            let write = async { to.write_all(&data).await.and(to.shutdown().await) };
            tokio::try_join!(write, from.read_to_end(&mut back)).expect("both ends close");
            back
        };
        let ours = async {
            let (mut records, connection) = serve(Arc::clone(&server), there).await;
            records.update_at = records.sent + 1;
            let (mut from, mut to) = tokio::io::split(TlsStream::new(records, connection));
            tokio::io::copy(&mut from, &mut to).await.and(to.shutdown().await).expect("sent back");
        };
        assert!(tokio::join!(theirs, ours).0 == data, "{suite:?}");
    }
}

#[tokio::test]
async fn a_key_is_updated_before_it_is_worn_out_and_when_the_other_end_asks() {
    let ((mut client, _), (mut server, _)) = pair().await;
    let pass = |client: &mut Records<_>, server: &mut Records<_>| {
        let (mut bytes, mut data) = (Vec::new(), Vec::new());
        client.send((&b"x"[..]).into(), &mut bytes).expect("sealed");
        server.receive(&mut bytes, |part| data.extend_from_slice(part)).expect("opened");
        assert_eq!(data, b"x");
    };
    // That of AES-GCM in rustls 0.23.49.
    (client.sent, server.received) = ((1 << 24) - 2, (1 << 24) - 2);
    pass(&mut client, &mut server);
    pass(&mut client, &mut server);
    assert_eq!((client.sent, server.received), (1, 1));
    let before = server.sent;
    server.send((&b"xy"[..]).into(), &mut Vec::new()).expect("sealed");
    assert_eq!(server.sent, before + 1, "nobody has asked");
    server.receive(&mut sealed(&mut client, HANDSHAKE, &[KEY_UPDATE, 0, 0, 1, 1]), |_| {}).expect("opened");
    server.send((&b"xy"[..]).into(), &mut Vec::new()).expect("sealed");
    assert_eq!(server.sent, 1);
}

#[tokio::test]
async fn records_that_break_the_protocol_raise_an_alert() {
    let check = async |records: &[(ContentType, &[u8])], expected: Result<&[u8], Alert>| {
        let ((mut client, _), (mut server, _)) = pair().await;
        let mut bytes: Vec<u8> =
            records.iter().flat_map(|(typ, plain)| sealed(&mut client, *typ, plain)).collect();
        let mut data = Vec::new();
        let received = server.receive(&mut bytes, |part| data.extend_from_slice(part)).map(drop);
        assert_eq!(received.map(|()| &*data), expected, "{records:?}");
    };
    check(&[(DATA, b"a"), (DATA, b""), (ALERT, &[1, USER_CANCELED]), (DATA, b"b")], Ok(b"ab")).await;
    check(&[(DATA, b"a"), (ALERT, &[1, CLOSE_NOTIFY]), (DATA, b"b")], Ok(b"a")).await;
    check(&[(HANDSHAKE, &[KEY_UPDATE, 0]), (HANDSHAKE, &[0, 1, 0])], Ok(b"")).await;
    check(&[(DATA, &b""[..]); EMPTY_MAX as usize], Ok(b"")).await;
    check(&[(ALERT, &[1, 45])], Err(Alert::Received(AlertDescription::CertificateExpired))).await;
    check(&[(DATA, &[1; PLAIN_BYTES_MAX + 1])], Err(Alert::Raised(AlertDescription::RecordOverflow))).await;
    let update = (HANDSHAKE, &[KEY_UPDATE, 0, 0, 1, 0][..]);
    check(&[update, (DATA, b"under the former key")], Err(Alert::Raised(AlertDescription::BadRecordMac)))
        .await;
    for unexpected in [
        &[(DATA, &b""[..]); EMPTY_MAX as usize + 1][..],
        &[(HANDSHAKE, b"")],
        &[(HANDSHAKE, &[NEW_SESSION_TICKET, 0, 0, 0])],
        &[(HANDSHAKE, &[KEY_UPDATE, 0, 0, 1, 2])],
        &[(HANDSHAKE, &[KEY_UPDATE, 0, 0, 1, 0, KEY_UPDATE])],
        &[(HANDSHAKE, &[KEY_UPDATE, 1, 0, 1])],
        &[(HANDSHAKE, &[KEY_UPDATE]), (DATA, b"between")],
        &[(ALERT, &[1, CLOSE_NOTIFY, 1, CLOSE_NOTIFY])],
        &[(ContentType::ChangeCipherSpec, &[1])],
    ] {
        check(unexpected, Err(UNEXPECTED)).await;
    }
}

#[tokio::test]
async fn nothing_is_read_of_a_record_that_was_altered_repeated_left_out_or_cut_short() {
    let ((mut client, _), (mut server, _)) = pair().await;
    let record = sealed(&mut client, DATA, b"money");
    for bit in 0..8 * record.len() {
        let mut altered = record.clone();
        altered[bit / 8] ^= 1 << (bit % 8);
        let _ = server.receive(&mut altered, |data| panic!("bit {bit}: {data:?}"));
    }
    for (order, kind) in [
        (&[0, 0][..], ErrorKind::InvalidData),
        (&[0, 2], ErrorKind::InvalidData),
        (&[0, 2, 1], ErrorKind::InvalidData),
        (&[0], ErrorKind::UnexpectedEof),
    ] {
        let ((mut client, mut wire), (records, connection)) = pair().await;
        let sent = [b"a", b"b", b"c"].map(|data| sealed(&mut client, DATA, data));
        let bytes: Vec<u8> = order.iter().flat_map(|at: &usize| sent[*at].clone()).collect();
        wire.write_all(&bytes).await.and(wire.shutdown().await).expect("written");
        let (mut stream, mut data) = (TlsStream::new(records, connection), Vec::new());
        for _ in 0..2 {
            assert_eq!(stream.read_to_end(&mut data).await.map_err(|error| error.kind()), Err(kind));
        }
        assert_eq!(data, b"a", "{order:?}");
    }
}

#[tokio::test]
async fn no_wrong_byte_in_the_first_flight_makes_a_handshake_panic_or_hang() {
    let (client, server, _) = configs();
    let mut hello = Vec::new();
    let host = "127.0.0.1".try_into().expect("an address");
    rustls::ClientConnection::new(client, host).expect("a client").write_tls(&mut hello).expect("written");
    for at in 0..hello.len() {
        let ((mut here, there), mut altered) = (duplex(1 << 20), hello.clone());
        altered[at] ^= 0x10;
        here.write_all(&altered).await.and(here.shutdown().await).expect("written");
        let mut end = UnbufferedServerConnection::new(Arc::clone(&server)).expect("a server");
        shake_hands(&mut end, &mut Connection::new(there, None)).await.expect_err("nobody finishes it");
    }
}

#[tokio::test]
async fn a_handshake_of_very_many_records_is_given_up() {
    let ((_, server, _), (mut here, there)) = (configs(), duplex(1 << 20));
    // The beginning of a hello of 4,096 bytes, each byte in a record of its own.
    let hello = [1, 0, 16, 0].into_iter().chain([0; 300]).flat_map(|byte| [22, 3, 1, 0, 1, byte]);
    here.write_all(&hello.collect::<Vec<u8>>()).await.and(here.shutdown().await).expect("written");
    let mut end = UnbufferedServerConnection::new(server).expect("a server");
    let error = shake_hands(&mut end, &mut Connection::new(there, None)).await.expect_err("too many");
    assert_eq!(error.to_string(), "the handshake does not end");
}

#[tokio::test]
async fn our_client_reads_what_a_server_of_rustls_sends_after_asking_for_another_key_share() {
    let ((client, server, _), (here, there)) = (configs(), duplex(100));
    let mut provider = rustls::crypto::CryptoProvider::clone(server.crypto_provider());
    provider.kx_groups.remove(0);
    let other = ServerConfig::builder_with_provider(provider.into());
    let other = other.with_protocol_versions(&[&rustls::version::TLS13]).expect("TLS 1.3");
    let other = other.with_no_client_auth().with_cert_resolver(Arc::clone(&server.cert_resolver));
    let theirs = async {
        let mut stream = TlsAcceptor::from(Arc::new(other)).accept(there).await.expect("a handshake");
        assert_eq!(
            stream.get_ref().1.handshake_kind(),
            Some(rustls::HandshakeKind::FullWithHelloRetryRequest)
        );
        stream.write_all(b"hello").await.and(stream.shutdown().await).expect("written");
    };
    let ours = async {
        let end = UnbufferedClientConnection::new(client, "127.0.0.1".try_into().expect("an address"));
        let ((records, connection), mut data) = (greet(end.expect("a client"), here).await, Vec::new());
        let mut stream = TlsStream::new(records, connection);
        stream.accepted().await.and(stream.read_to_end(&mut data).await).expect("a ticket, data and the end");
        data
    };
    assert_eq!(tokio::join!(theirs, ours).1, b"hello");
}

/// Returns the records of an end that sends data, updates its key and now and then anything else; the data; and how much of
/// that came before anything else.
fn random_records(
    client: &mut Records<ClientConnectionData>,
    mut below: impl FnMut(usize) -> usize,
) -> (Vec<u8>, Vec<u8>, Option<usize>) {
    let (mut wire, mut data, mut sound) = (Vec::new(), Vec::new(), None);
    for _ in 0..below(12) {
        let kind = below(12);
        if kind < 2 {
            sound.get_or_insert(data.len());
            let odd: Vec<u8> =
                (0..below(9)).map(|_| [0, 0, 1, 3, 4, 23, KEY_UPDATE, USER_CANCELED][below(8)]).collect();
            let typ = [HANDSHAKE, ALERT, ContentType::ChangeCipherSpec][below(3)];
            wire.extend(if kind == 0 { sealed(client, typ, &odd) } else { odd });
            continue;
        }
        if kind == 2 {
            client.update_at = client.sent;
        }
        let longest = 1 << below(16);
        let part: Vec<u8> = (0..=below(longest)).map(|_| below(256) as u8).collect();
        client.send((&part[..]).into(), &mut wire).expect("sealed");
        data.extend(part);
    }
    client.close(AlertDescription::CloseNotify, &mut wire).expect("sealed");
    (wire, data, sound)
}

#[tokio::test]
async fn random_records_in_random_pieces_bring_their_data_in_order_and_nothing_else() {
    for seed in 0..1_000_u64 {
        let mut draws = (seed << 32..).map(crate::rng::mix);
        let mut below = |count: usize| draws.next().expect("they never end") as usize % count;
        let ((mut client, _), (server, _)) = pair().await;
        let (wire, data, sound) = random_records(&mut client, &mut below);
        let (mut here, there) = duplex((1 << below(17)) + below(7));
        let read = async {
            let (mut stream, mut read) = (TlsStream::new(server, Connection::new(there, None)), Vec::new());
            loop {
                let mut space = vec![0; 1 << below(16)];
                match stream.read(&mut space).await {
                    Ok(count @ 1..) => read.extend_from_slice(&space[..count]),
                    end => return (read, end),
                }
            }
        };
        let (_, (read, end)) = tokio::join!(async move { here.write_all(&wire).await }, read);
        assert!(data.starts_with(&read) && sound.unwrap_or(data.len()) <= read.len(), "seed {seed}");
        assert!(end.is_ok() || sound.is_some(), "seed {seed}: {end:?}");
    }
}
