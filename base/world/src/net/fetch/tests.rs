//! Fetches from servers on loopback.

use rcgen::CertifiedKey;
use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio_rustls::TlsAcceptor;

use super::*;
use crate::net::dialler::provider;
use crate::net::{Connection, HttpError, Proxy, ProxyError, TcpNet, UrlError};

const HELLO: &str = "HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\nhello";
const BYTES_MAX: usize = 8;
const HANG: Duration = Duration::from_secs(60);

/// Starts a server that gives one caller this answer and keeps the connection open. Returns its port.
async fn serve(answer: &'static str, tls: Option<TlsAcceptor>) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let port = listener.local_addr().expect("an address").port();
    tokio::spawn(async move {
        let (stream, _) = listener.accept().await?;
        let connection = match tls {
            Some(acceptor) => Connection::new(acceptor.accept(stream).await?, None),
            None => Connection::new(stream, None),
        };
        let mut connection = BufReader::new(connection);
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") && 0 < connection.read_line(&mut head).await? {}
        connection.write_all(answer.as_bytes()).await?;
        connection.flush().await?;
        connection.read_line(&mut head).await
    });
    port
}

/// Makes a server's TLS for this host, and the authority that vouches for it.
fn certified(host: &str) -> (TlsAcceptor, Authorities) {
    let CertifiedKey { cert, signing_key } =
        rcgen::generate_simple_self_signed([host.to_owned()]).expect("made");
    let key = PrivateKeyDer::try_from(signing_key.serialize_der()).expect("a key");
    let config = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_no_client_auth()
        .with_single_cert(vec![cert.der().clone()], key)
        .expect("a certificate");
    (TlsAcceptor::from(Arc::new(config)), Authorities::from_pem(&cert.pem()).expect("PEM"))
}

async fn fetch(url: String, authorities: Authorities, deadline: Duration) -> Result<Bytes, FetchError> {
    let url = url.parse().expect("a URL");
    Fetch { url, authorities, bytes_max: BYTES_MAX, deadline }.send(Arc::new(TcpNet)).await
}

async fn fetch_plain(answer: &'static str, deadline: Duration) -> Result<Bytes, FetchError> {
    let port = serve(answer, None).await;
    fetch(format!("http://127.0.0.1:{port}/jwks"), Authorities::System, deadline).await
}

async fn fetch_encrypted(server: TlsAcceptor, authorities: Authorities) -> Result<Bytes, FetchError> {
    let port = serve(HELLO, Some(server)).await;
    fetch(format!("https://127.0.0.1:{port}/jwks"), authorities, HANG).await
}

#[test]
fn a_url_is_encrypted_or_on_loopback() {
    for (url, expected) in [
        ("https://login.example/jwks?v=2", Ok("login.example:443 /jwks?v=2")),
        ("https://login.example", Ok("login.example:443 /")),
        ("http://localhost:8080/jwks", Ok("localhost:8080 /jwks")),
        ("http://[::1]/jwks", Ok("[::1]:80 /jwks")),
        ("http://login.example/jwks", Err(UrlError::NotEncrypted)),
        ("http://127.0.0.1.example/jwks", Err(UrlError::NotEncrypted)),
        ("https://ada:secret@login.example/", Err(UrlError::HasCredentials)),
        ("https://login.example:99999/", Err(UrlError::Malformed)),
        ("ftp://login.example/", Err(UrlError::Malformed)),
        ("login.example/jwks", Err(UrlError::Malformed)),
    ] {
        let parsed = url.parse().map(|url: WebUrl| format!("{} {}", url.address, url.target()));
        assert_eq!(parsed, expected.map(str::to_owned), "{url}");
    }
}

#[tokio::test]
async fn a_server_that_the_given_authority_vouches_for_is_read() {
    let (server, authority) = certified("127.0.0.1");
    assert_eq!(fetch_encrypted(server, authority).await.expect("fetched"), "hello");
}

#[tokio::test]
async fn a_server_of_another_authority_is_rejected() {
    let (server, _) = certified("127.0.0.1");
    let (_, other) = certified("127.0.0.1");
    assert!(matches!(fetch_encrypted(server, other).await, Err(FetchError::Tls(_))));
}

#[tokio::test]
async fn a_certificate_for_another_host_is_rejected() {
    let (server, authority) = certified("login.example");
    assert!(matches!(fetch_encrypted(server, authority).await, Err(FetchError::Tls(_))));
}

#[tokio::test]
async fn an_answer_that_is_not_the_document_is_an_error_that_says_why() {
    for (answer, expected) in [
        ("HTTP/1.1 404 Not Found\r\ncontent-length: 0\r\n\r\n", "the server answered 404 Not Found"),
        ("HTTP/1.1 302 Found\r\nlocation: /new\r\n\r\n", "the server redirects to \"/new\": use that URL"),
        ("HTTP/1.1 200 OK\r\n\r\nwithout an end", "the answer has more than 8 bytes"),
    ] {
        assert_eq!(fetch_plain(answer, HANG).await.expect_err("no document").to_string(), expected);
    }
}

#[tokio::test]
async fn an_answer_that_stalls_ends_at_the_deadline() {
    let half = "HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\nhe";
    assert!(matches!(fetch_plain(half, Duration::from_millis(200)).await, Err(FetchError::TimedOut(_))));
}

/// Starts a fetch. Returns it, and the server's end of the connection once the request has arrived.
async fn begin_fetch() -> (JoinHandle<Result<Bytes, FetchError>>, BufReader<TcpStream>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("http://{}/jwks", listener.local_addr().expect("an address"));
    let fetching = tokio::spawn(fetch(url, Authorities::System, HANG));
    let mut server = BufReader::new(listener.accept().await.expect("a caller").0);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        assert!(server.read_line(&mut head).await.expect("a line") > 0);
    }
    (fetching, server)
}

#[tokio::test]
async fn a_body_that_arrives_after_its_head_is_read() {
    let (fetching, mut server) = begin_fetch().await;
    for piece in HELLO.split_inclusive("\r\n\r\n") {
        server.write_all(piece.as_bytes()).await.expect("sent");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert_eq!(fetching.await.expect("no panic").expect("fetched"), "hello");
}

#[tokio::test]
async fn a_request_without_an_answer_is_not_taken_for_one_that_was_never_sent() {
    let (fetching, server) = begin_fetch().await;
    drop(server);
    assert!(matches!(fetching.await.expect("no panic"), Err(FetchError::Broken(_))));
}

#[tokio::test]
async fn an_abandoned_fetch_closes_its_connection() {
    let (fetching, mut server) = begin_fetch().await;
    fetching.abort();
    let read = tokio::time::timeout(HANG, server.read_u8()).await.expect("closed in time");
    read.expect_err("the connection is closed");
}

async fn call(url: &str, authorities: &Authorities) -> Result<Bytes, HttpError> {
    let url: WebUrl = url.parse().expect("a URL");
    let client = WebClient::new(Arc::new(TcpNet), &url, authorities, HANG).expect("a client");
    let target = url.target().to_owned();
    let request =
        WebRequest { method: http::Method::POST, target, headers: Default::default(), body: "{}".into() };
    Ok(client.call(request).await?.body)
}

#[tokio::test]
async fn a_web_client_sends_nothing_to_a_server_that_cannot_prove_its_name() {
    let (tls, authorities) = certified("localhost");
    let port = serve(HELLO, Some(tls)).await;
    assert_eq!(call(&format!("https://localhost:{port}/"), &authorities).await.expect("answered"), "hello");

    let (tls, authorities) = certified("wallet.example");
    let port = serve(HELLO, Some(tls)).await;
    let refused = call(&format!("https://localhost:{port}/"), &authorities).await;
    assert!(matches!(refused, Err(HttpError::Unreachable { .. })), "{refused:?}");
}

#[tokio::test]
async fn an_answer_that_is_too_long_for_a_web_client_has_an_unknown_outcome() {
    let answer = format!("HTTP/1.1 200 OK\r\ncontent-length: 70000\r\n\r\n{}", "x".repeat(70_000));
    let port = serve(answer.leak(), None).await;
    let cut = call(&format!("http://127.0.0.1:{port}/"), &Authorities::System).await;
    assert!(matches!(cut, Err(HttpError::NoAnswer { .. })), "{cut:?}");
}

/// Fetches through a proxy that gives this answer, and then joins its caller to a port on loopback.
async fn fetch_proxied(scheme: &str, answer: &'static str) -> Result<Bytes, FetchError> {
    let (server, authorities) = certified("localhost");
    let port = serve(HELLO, Some(server)).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let proxy: Proxy =
        format!("http://{}", listener.local_addr().expect("an address")).parse().expect("a proxy");
    tokio::spawn(async move {
        let mut caller = BufReader::new(listener.accept().await?.0);
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") && caller.read_line(&mut head).await? > 0 {}
        assert!(head.starts_with(&format!("CONNECT localhost:{port} HTTP/1.1")), "{head}");
        caller.write_all(answer.as_bytes()).await?;
        let mut server = TcpStream::connect(("127.0.0.1", port)).await?;
        tokio::io::copy_bidirectional(&mut caller, &mut server).await
    });
    let url = format!("{scheme}://localhost:{port}/").parse().expect("a URL");
    Fetch { url, authorities, bytes_max: BYTES_MAX, deadline: HANG }.send(proxy.over(Arc::new(TcpNet))).await
}

#[tokio::test]
async fn a_proxy_carries_tls_and_no_plain_text() {
    let joined = "HTTP/1.1 200 OK\r\n\r\n";
    assert_eq!(fetch_proxied("https", joined).await.expect("fetched"), "hello");
    assert!(matches!(fetch_proxied("http", joined).await, Err(FetchError::NotLoopback)));
}

#[tokio::test]
async fn a_proxy_that_refuses_is_named_and_not_bypassed() {
    let error = fetch_proxied("https", "HTTP/1.1 403 Forbidden\r\n\r\n").await.expect_err("refused");
    assert!(error.to_string().contains("the proxy 127.0.0.1:"), "{error}");
}

#[test]
fn a_proxy_is_a_host_and_a_port() {
    for text in ["proxy.example:3128", "http://proxy.example", "socks5://proxy.example:1080", "http://a:1/b"]
    {
        assert_eq!(text.parse::<Proxy>(), Err(ProxyError::Malformed), "{text}");
    }
    assert_eq!("http://ada:secret@proxy.example:1".parse::<Proxy>(), Err(ProxyError::HasCredentials));
}
