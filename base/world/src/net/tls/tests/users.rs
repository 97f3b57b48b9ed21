//! Phones, browsers and clients of gRPC at a port for users: versions of TLS and HTTP, and the end of a connection.

mod storms;

use std::sync::atomic::AtomicUsize;

use futures_util::{StreamExt, stream};
use rustls::{AlertDescription, ProtocolVersion};
use tokio::io::{AsyncRead, AsyncWrite, duplex};
use tokio_rustls::client::TlsStream;

use super::*;
use crate::net::testing::Counted;
use crate::net::tls::keys::{HTTP_1, HTTP_2};
use crate::net::{Caller, FastPath, Source, Taken, UserThreads};

const HANG: Duration = Duration::from_secs(60);
const PING: &[u8; 4] = b"ping";

/// Answers [`PING`] with itself.
struct Echo;

impl FastPath for Echo {
    fn answer(&self, input: &[u8], _from: (Source, Option<&Caller>), output: &mut Vec<u8>) -> Taken {
        if !input.starts_with(PING) {
            return Taken::Other(None);
        }
        output.extend_from_slice(PING);
        Taken::Answered(PING.len())
    }
}

/// A node's certificates, and their authority.
struct Site {
    tls: Arc<Tls>,
    roots: RootCertStore,
    _dir: TempDir,
}

impl Site {
    fn new() -> Site {
        Site::with_files(|_, _| {})
    }

    fn with_files(add: impl FnOnce(&Authority, &TempDir)) -> Site {
        let authority = Authority::new("ours");
        let dir = tempfile::tempdir().expect("tempdir");
        add(&authority, &dir);
        authority.issue(&dir, "a1", "hongbao://gala/a/a1?roles=voter", 4_000);
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(chain(authority.pem.as_bytes()).expect("PEM"));
        Site { tls: load(&dir, "a1", CLUSTER, false).expect("sound files"), roots, _dir: dir }
    }

    fn edge(&self) -> Port {
        Port {
            security: Security::Users(Arc::clone(&self.tls)),
            preferred: HttpVersion::Http1,
            fast_path: Some(Arc::new(Echo)),
            ..Port::from(Limits::for_people("test"))
        }
    }

    async fn greet<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
        version: &'static SupportedProtocolVersion,
        offered: &[&[u8]],
    ) -> io::Result<TlsStream<S>> {
        let config = ClientConfig::builder_with_provider(provider()).with_protocol_versions(&[version]);
        let config = config.expect("a known version").with_root_certificates(self.roots.clone());
        let mut config = config.with_no_client_auth();
        config.alpn_protocols = offered.iter().map(|protocol| protocol.to_vec()).collect();
        let host = ServerName::try_from("127.0.0.1").expect("an address");
        TlsConnector::from(Arc::new(config)).connect(host, stream).await
    }
}

/// Serves a port, and returns a connection to it.
async fn dial(port: Port) -> TcpStream {
    TcpStream::connect(start_port(port).await).await.expect("the server listens")
}

async fn ping(stream: &mut (impl AsyncRead + AsyncWrite + Unpin)) {
    stream.write_all(PING).await.expect("the connection is open");
    let mut answer = [0; PING.len()];
    timeout(HANG, stream.read_exact(&mut answer)).await.expect("in time").expect("an answer");
    assert_eq!(&answer, PING);
}

#[tokio::test]
async fn users_may_speak_tls_1_2() {
    let site = Site::new();
    let mut stream = site.greet(dial(site.edge()).await, &TLS12, &[]).await.expect("a handshake");
    assert_eq!(stream.get_ref().1.protocol_version(), Some(ProtocolVersion::TLSv1_2));
    ping(&mut stream).await;
}

#[tokio::test]
async fn an_edge_sends_a_ticket_only_with_the_nodes_certificate() {
    let public =
        Site::with_files(|authority, dir| authority.issue(dir, "edge", "https://gala.example.org", 4_000));
    for (site, tickets) in [(Site::new(), 1), (public, 0)] {
        let mut stream = site.greet(dial(site.edge()).await, &TLS13, &[]).await.expect("a handshake");
        ping(&mut stream).await;
        assert_eq!(stream.get_ref().1.tls13_tickets_received(), tickets);
    }
}

#[test]
fn an_rsa_key_is_reported_only_if_users_get_it() {
    let key = KeyPair::generate_for(&rcgen::PKCS_RSA_SHA256).expect("a key");
    let certificate = CertificateParams::default().self_signed(&key).expect("a certificate");
    for (name, is_reported) in [("edge", true), ("site", true), ("office", false)] {
        let site = Site::with_files(|_, dir| {
            write(dir, &format!("{name}.crt"), &certificate.pem());
            write(dir, &format!("{name}.key"), &key.serialize_pem());
        });
        assert_eq!(site.tls.edge_is_rsa(), is_reported, "{name}");
    }
}

#[test]
fn a_public_certificate_is_named_if_it_expires_first() {
    let cases = [
        ("edge", 3_000, Some(PublicCertificate::Edge)),
        ("office", 3_000, Some(PublicCertificate::Office)),
        ("edge", 4_001, None),
    ];
    for (name, until, named) in cases {
        let site =
            Site::with_files(|authority, dir| authority.issue(dir, name, "https://gala.example", until));
        assert_eq!(site.tls.expires_first(), named, "{name} until {until}");
    }
    assert_eq!(Site::new().tls.expires_first(), None);
}

#[tokio::test]
async fn members_may_not_speak_tls_1_2() {
    let site = Site::new();
    let port = Port { security: Security::Members(Arc::clone(&site.tls)), ..site.edge() };
    let error = site.greet(dial(port).await, &TLS12, &[]).await.expect_err("it is refused");
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
    assert_eq!(cause, Some(&rustls::Error::AlertReceived(AlertDescription::ProtocolVersion)));
}

#[tokio::test]
async fn a_port_chooses_its_preferred_protocol_among_those_offered() {
    let site = Site::new();
    let check = async |preferred, offered: &[&[u8]], expected: &[u8]| {
        let socket = dial(Port { preferred, ..site.edge() }).await;
        let stream = site.greet(socket, &TLS13, offered).await.expect("a handshake");
        assert_eq!(stream.get_ref().1.alpn_protocol(), Some(expected), "{preferred:?}");
    };
    check(HttpVersion::Http1, &[HTTP_2, HTTP_1], HTTP_1).await;
    check(HttpVersion::Http2, &[HTTP_1, HTTP_2], HTTP_2).await;
    check(HttpVersion::Http2, &[HTTP_1], HTTP_1).await;
    // The libraries of gRPC, and their older versions.
    check(HttpVersion::Http1, &[HTTP_2], HTTP_2).await;
    check(HttpVersion::Http1, &[b"grpc-exp", HTTP_2], HTTP_2).await;
}

/// grpc-go does so when its program has put `http/1.1` into the settings of TLS.
#[tokio::test]
async fn a_client_that_offers_both_and_then_speaks_http_2_is_served() {
    let site = Site::new();
    let stream = site.greet(dial(site.edge()).await, &TLS13, &[HTTP_1, HTTP_2]).await.expect("a handshake");
    assert_eq!(stream.get_ref().1.alpn_protocol(), Some(HTTP_1));
    let io = hyper_util::rt::TokioIo::new(stream);
    let greeted = hyper::client::conn::http2::handshake(hyper_util::rt::TokioExecutor::new(), io).await;
    let (mut calls, connection) = greeted.expect("HTTP/2");
    tokio::spawn(connection);
    let request = Request::get("https://127.0.0.1/").body(Body::empty()).expect("a request");
    let answer = timeout(HANG, calls.send_request(request)).await.expect("in time").expect("an answer");
    assert_eq!(answer.status(), 200);
}

/// Checks that a connection ends by `close_notify`. Without one rustls reports an unexpected end.
async fn check_announced(mut stream: TlsStream<TcpStream>) {
    timeout(HANG, stream.read_to_end(&mut Vec::new())).await.expect("it ends").expect("the end is announced");
}

#[tokio::test]
async fn the_fast_path_answers_a_close_notify_with_its_own() {
    let site = Site::new();
    for threads in [None, Some(UserThreads::start(1).expect("threads"))] {
        let socket = dial(Port { threads, ..site.edge() }).await;
        let mut stream = site.greet(socket, &TLS13, &[]).await.expect("a handshake");
        ping(&mut stream).await;
        stream.shutdown().await.expect("the connection is open");
        check_announced(stream).await;
    }
}

#[tokio::test]
async fn a_connection_that_is_closed_for_a_new_one_gets_a_close_notify() {
    let site = Site::new();
    let limits = Limits { connections: 1, ..Limits::for_people("test") };
    let threads = Some(UserThreads::start(1).expect("threads"));
    let address = start_port(Port { limits, threads, ..site.edge() }).await;
    let socket = TcpStream::connect(&address).await.expect("the server listens");
    let mut stream = site.greet(socket, &TLS13, &[]).await.expect("a handshake");
    ping(&mut stream).await;
    // The first newcomer may only find out since when the connection is idle.
    for _ in 0..2 {
        TcpStream::connect(&address).await.expect("the server listens");
    }
    check_announced(stream).await;
}

#[tokio::test]
async fn a_request_on_the_fast_path_takes_one_read_and_one_write() {
    const REQUESTS: usize = 10;
    let site = Site::new();
    let (client, pipe) = duplex(1 << 16);
    let transfers = Arc::new(AtomicUsize::new(0));
    let connection = Connection::new(Counted { pipe, transfers: Arc::clone(&transfers) }, None);
    let incoming = Box::pin(stream::iter([Ok(connection)]).chain(stream::pending()));
    let unused = tower::service_fn(|_| async { Ok::<_, Infallible>(Response::new(Body::empty())) });
    tokio::spawn(serve(incoming, unused, site.edge(), pending()));
    let mut stream = site.greet(client, &TLS13, &[]).await.expect("a handshake");
    ping(&mut stream).await;
    transfers.store(0, Ordering::SeqCst);
    for _ in 0..REQUESTS {
        ping(&mut stream).await;
    }
    assert_eq!(transfers.load(Ordering::SeqCst), 2 * REQUESTS);
}
