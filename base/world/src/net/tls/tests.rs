//! Callers with no certificate, a valid one or a stolen one at a port for members, over real sockets.

mod users;

use std::convert::Infallible;
use std::future::pending;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use http::{Method, Request, Response};
use parking_lot::Mutex;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, SanType, date_time_ymd};
use rustls::crypto::CryptoProvider;
use rustls::crypto::aws_lc_rs::kx_group;
use rustls::pki_types::ServerName;
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, RootCertStore, SupportedProtocolVersion};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tonic::body::Body;

use super::*;
use crate::disk::RealDisk;
use crate::net::frames::PREFACE;
use crate::net::{HttpClient, HttpError, Limits, Port, TcpNet, incoming, serve};
use crate::net::{Net, TlsNet};

const CLUSTER: &str = "gala";
const SOON: Duration = Duration::from_secs(3);

struct Authority {
    pem: String,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    fn new(name: &str) -> Authority {
        let mut params = CertificateParams::new(Vec::<String>::new()).expect("no hosts");
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().expect("a key");
        let pem = params.self_signed(&key).expect("a certificate").pem();
        Authority { pem, issuer: Issuer::new(params, key) }
    }

    /// Writes the files of `name`, who is the holder of `uri` until the first day of a year.
    fn issue(&self, dir: &TempDir, name: &str, uri: &str, until: i32) {
        let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).expect("an address");
        params.not_after = date_time_ymd(until, 1, 1);
        params.subject_alt_names.push(SanType::URI(uri.try_into().expect("ASCII")));
        let key = KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &self.issuer).expect("a certificate");
        write(dir, "ca.crt", &self.pem);
        write(dir, &format!("{name}.crt"), &certificate.pem());
        write(dir, &format!("{name}.key"), &key.serialize_pem());
    }
}

fn write(dir: &TempDir, name: &str, text: &str) {
    std::fs::write(dir.path().join(name), text).expect("written");
}

fn load(dir: &TempDir, name: &str, cluster: &str, plain_too: bool) -> io::Result<Arc<Tls>> {
    Tls::load(Arc::new(RealDisk), dir.path(), name, cluster, plain_too)
}

/// Returns the network of a caller who holds `uri`, by this authority, and believes those who issued the server's.
fn net(authority: &Authority, believed: &Authority, cluster: &str, uri: &str, until: i32) -> Arc<dyn Net> {
    let dir = tempfile::tempdir().expect("tempdir");
    let name = if uri.contains("/people/") { "person" } else { "b1" };
    authority.issue(&dir, name, uri, until);
    write(&dir, "ca.crt", &believed.pem);
    let tls = load(&dir, name, cluster, false).expect("sound files");
    TlsNet::over(Arc::new(TcpNet), Some(tls))
}

/// Serves every admitted caller, and answers who that is.
async fn start(security: Security, limits: Limits) -> String {
    start_port(Port { security, ..Port::from(limits) }).await
}

async fn start_port(port: Port) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("its address").to_string();
    let answer = |request: Request<Body>| async move {
        let identity = request.extensions().get::<Arc<PeerIdentity>>();
        let name = identity.map_or_else(|| "nobody".to_owned(), |identity| identity.subject.to_string());
        Ok::<_, Infallible>(Response::new(Body::new(name)))
    };
    tokio::spawn(serve(incoming(listener), tower::service_fn(answer), port, pending()));
    address
}

async fn ask(client: &mut HttpClient) -> Result<String, HttpError> {
    let answer = client.send(Method::GET, "/", Bytes::new(), SOON).await?;
    Ok(String::from_utf8_lossy(&answer.body).into_owned())
}

#[tokio::test]
async fn only_holders_of_a_certificate_of_this_cluster_are_served_and_the_service_knows_them() {
    let ours = Authority::new("ours");
    let others = Authority::new("others");
    let dir = tempfile::tempdir().expect("tempdir");
    ours.issue(&dir, "a1", "hongbao://gala/a/a1?roles=voter", 4_000);
    let tls = load(&dir, "a1", CLUSTER, false).expect("sound files");
    let address = &start(Security::Members(Arc::clone(&tls)), Limits::for_programs("test")).await;
    let ask_by = async |net: Arc<dyn Net>| ask(&mut HttpClient::new(net, address)).await;

    let node = "hongbao://gala/b/b1?roles=voter";
    for (uri, name) in [(node, "b1"), ("hongbao://gala/people/ann?role=viewer", "ann (viewer)")] {
        let answer = ask_by(net(&ours, &ours, CLUSTER, uri, 4_000)).await;
        assert_eq!(answer.expect("served"), name);
    }
    ask_by(Arc::new(TcpNet)).await.expect_err("no certificate");
    ask_by(net(&others, &ours, CLUSTER, node, 4_000)).await.expect_err("by another authority");
    ask_by(net(&others, &others, CLUSTER, node, 4_000)).await.expect_err("believes another authority");
    let elsewhere = "hongbao://party/b/b1?roles=voter";
    ask_by(net(&ours, &ours, "party", elsewhere, 4_000)).await.expect_err("of another cluster");
    ask_by(net(&ours, &ours, CLUSTER, node, 2_000)).await.expect_err("expired");
}

#[tokio::test]
async fn a_certificate_for_another_host_is_rejected_with_the_fix() {
    let ours = Authority::new("ours");
    let dir = tempfile::tempdir().expect("tempdir");
    ours.issue(&dir, "a1", "hongbao://gala/a/a1?roles=voter", 4_000);
    let tls = load(&dir, "a1", CLUSTER, false).expect("sound files");
    let address = start(Security::Members(Arc::clone(&tls)), Limits::for_programs("test")).await;
    let connection = TcpNet.connect(&address).await.expect("it listens");
    let Err(error) = tls.connect(connection, "a1.example.org:7000").await else { panic!("it was accepted") };
    assert!(error.to_string().contains("not issued for a1.example.org; after changing"), "{error}");
}

/// Passes one connection on, notes what the server sends, and flips a bit of that once it `alters`.
async fn tap(listener: TcpListener, server: String, seen: Arc<Mutex<Vec<u8>>>, alters: Arc<AtomicBool>) {
    let (mut client, _) = listener.accept().await.expect("a client");
    let mut server = TcpStream::connect(server).await.expect("it listens");
    let (mut asks, mut to_client) = client.split();
    let (mut answers, mut to_server) = server.split();
    let back = async {
        let mut bytes = [0; 4_096];
        while let Ok(length @ 1..) = answers.read(&mut bytes).await {
            seen.lock().extend(&bytes[..length]);
            // Before the 16 bytes of a tag and the one that names the record's kind.
            bytes[length.saturating_sub(18)] ^= u8::from(alters.load(Ordering::SeqCst));
            to_client.write_all(&bytes[..length]).await?;
        }
        io::Result::Ok(())
    };
    let _ = tokio::join!(tokio::io::copy(&mut asks, &mut to_server), back);
}

#[tokio::test]
async fn who_sits_between_two_zones_reads_nothing_and_what_he_alters_is_not_believed() {
    let ours = Authority::new("ours");
    let dir = tempfile::tempdir().expect("tempdir");
    ours.issue(&dir, "a1", "hongbao://gala/a/a1?roles=voter", 4_000);
    let tls = load(&dir, "a1", CLUSTER, false).expect("sound files");
    let server = start(Security::Members(tls), Limits::for_programs("test")).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let net = net(&ours, &ours, CLUSTER, "hongbao://gala/people/annabel?role=viewer", 4_000);
    let mut client = HttpClient::new(net, &listener.local_addr().expect("its address").to_string());
    let seen = Arc::default();
    let alters = Arc::default();
    tokio::spawn(tap(listener, server, Arc::clone(&seen), Arc::clone(&alters)));
    assert_eq!(ask(&mut client).await.expect("served"), "annabel (viewer)");
    let seen = String::from_utf8_lossy(&seen.lock()).into_owned();
    assert!(100 < seen.len(), "{seen:?}");
    assert!(!seen.contains("annabel"), "{seen:?}");
    assert!(!seen.contains("HTTP"), "{seen:?}");
    alters.store(true, Ordering::SeqCst);
    ask(&mut client).await.expect_err("an altered answer");
}

#[tokio::test]
async fn a_revoked_certificate_ends_the_connections_that_it_has() {
    let ours = Authority::new("ours");
    let dir = tempfile::tempdir().expect("tempdir");
    for name in ["a1", "b1"] {
        ours.issue(&dir, name, &format!("hongbao://gala/{}/{name}?roles=voter", &name[..1]), 4_000);
    }
    let [server, client] = ["a1", "b1"].map(|name| load(&dir, name, CLUSTER, false).expect("sound files"));
    let address = start(Security::Members(Arc::clone(&server)), Limits::for_programs("test")).await;
    let stolen = client.certificate().fingerprint;
    let net = TlsNet::over(Arc::new(TcpNet), Some(Arc::clone(&client)));
    let mut connected = HttpClient::new(Arc::clone(&net), &address);
    assert_eq!(ask(&mut connected).await.expect("served"), "b1");
    assert!(!client.is_called_revoked());
    server.revoke(BTreeSet::from([stolen]));
    ask(&mut connected).await.expect_err("on the old connection");
    ask(&mut HttpClient::new(net, &address)).await.expect_err("on a new one");
    assert!(client.is_called_revoked());
}

#[test]
fn a_certificate_is_revoked_whatever_signature_it_has() {
    let ours = Authority::new("ours");
    let dir = tempfile::tempdir().expect("tempdir");
    let [first, second] = [(); 2].map(|()| {
        ours.issue(&dir, "a1", "hongbao://gala/a/a1?roles=voter", 4_000);
        load(&dir, "a1", CLUSTER, false).expect("sound files").certificate()
    });
    // Its last byte is the signature's, which is wrong then.
    let mut der = first.der;
    *der.last_mut().expect("not empty") ^= 1;
    assert_eq!(Certificate::read(&der).expect("read").fingerprint, first.fingerprint);
    assert_ne!(second.fingerprint, first.fingerprint);
}

#[tokio::test]
async fn users_are_shown_the_certificate_of_the_edge_and_members_the_nodes() {
    let ours = Authority::new("ours");
    let public = Authority::new("public");
    let dir = tempfile::tempdir().expect("tempdir");
    public.issue(&dir, "edge", "https://gala.example.org", 4_000);
    ours.issue(&dir, "a1", "hongbao://gala/a/a1?roles=voter", 4_000);
    let tls = load(&dir, "a1", CLUSTER, false).expect("sound files");
    let ports = [Security::Users(Arc::clone(&tls)), Security::Members(tls)];
    for (security, [shown, other]) in ports.into_iter().zip([[&public, &ours], [&ours, &public]]) {
        let address = start(security, Limits::for_programs("test")).await;
        for (believed, is_served) in [(shown, true), (other, false)] {
            let net = net(&ours, believed, CLUSTER, "hongbao://gala/b/b1?roles=voter", 4_000);
            assert_eq!(ask(&mut HttpClient::new(net, &address)).await.is_ok(), is_served);
        }
    }
}

#[tokio::test]
async fn a_cluster_on_its_way_to_tls_takes_and_makes_both_kinds_of_connections() {
    let ours = Authority::new("ours");
    let dir = tempfile::tempdir().expect("tempdir");
    ours.issue(&dir, "a1", "hongbao://gala/a/a1?roles=voter", 4_000);
    let tls = load(&dir, "a1", CLUSTER, true).expect("sound files");
    let net = |tls: Option<&Arc<Tls>>| TlsNet::over(Arc::new(TcpNet), tls.cloned());
    let both = start(Security::Members(Arc::clone(&tls)), Limits::for_programs("test")).await;
    let plain = start(Security::Plain, Limits::for_programs("test")).await;
    for (net, address, name) in
        [(net(None), &both, "nobody"), (net(Some(&tls)), &both, "a1"), (net(Some(&tls)), &plain, "nobody")]
    {
        assert_eq!(ask(&mut HttpClient::new(net, address)).await.expect("served"), name);
    }
    // A plain client of HTTP/2 may wait with its first call here, too.
    let limits = Limits { request_timeout_ms: 200, ..Limits::for_programs("test") };
    let address = start(Security::Members(tls), limits).await;
    let mut idle = TcpStream::connect(address).await.expect("the server listens");
    idle.write_all(&[PREFACE, b"\0\0\0\x04\0\0\0\0\0"].concat()).await.expect("the connection is open");
    timeout(SOON / 5, idle.read_to_end(&mut Vec::new())).await.expect_err("it was closed");
}

#[tokio::test]
async fn changed_files_are_taken_when_they_fit_together() {
    let ours = Authority::new("ours");
    let dir = tempfile::tempdir().expect("tempdir");
    let issue = || ours.issue(&dir, "a1", "hongbao://gala/a/a1?roles=voter", 4_000);
    issue();
    let tls = load(&dir, "a1", CLUSTER, false).expect("sound files");
    let first = tls.certificate();
    let key = std::fs::read_to_string(dir.path().join("a1.key")).expect("a key");
    issue();
    let next_key = std::fs::read_to_string(dir.path().join("a1.key")).expect("a key");
    write(&dir, "a1.key", &key);
    tokio::time::sleep(LOOK_EVERY + SOON / 10).await;
    assert_eq!(tls.certificate(), first, "the new certificate does not fit the old key");
    write(&dir, "a1.key", &next_key);
    tokio::time::sleep(LOOK_EVERY + SOON / 10).await;
    assert_ne!(tls.certificate(), first);
    let wrong = load(&dir, "a1", "party", false).expect_err("another cluster");
    assert!(wrong.to_string().contains("names no node or person of cluster party"), "{wrong}");
}

#[tokio::test]
async fn who_only_begins_handshakes_keeps_nobody_out() {
    let ours = Authority::new("ours");
    let dir = tempfile::tempdir().expect("tempdir");
    ours.issue(&dir, "a1", "hongbao://gala/a/a1?roles=voter", 4_000);
    let tls = load(&dir, "a1", CLUSTER, false).expect("sound files");
    let limits = Limits { connections: 8, ..Limits::for_programs("test") };
    let address = start(Security::Members(Arc::clone(&tls)), limits).await;
    let net = TlsNet::over(Arc::new(TcpNet), Some(tls));
    let mut silent = Vec::new();
    for _ in 0..6 {
        silent.push(TcpStream::connect(&address).await.expect("the server listens"));
    }
    assert_eq!(ask(&mut HttpClient::new(net, &address)).await.expect("served"), "a1");
    let ended = timeout(SOON, silent[0].read_u8()).await;
    ended.expect("the oldest ended long before its time").expect_err("nothing was sent");
}

/// Servers of rustls 0.23.49 take P-384 by default, whatever the client prefers and has ready. Browsers offer it, too.
#[tokio::test]
async fn a_handshake_takes_the_cheap_key_exchange_that_clients_have_ready() {
    let ours = Authority::new("ours");
    let dir = tempfile::tempdir().expect("tempdir");
    ours.issue(&dir, "a1", "hongbao://gala/a/a1?roles=voter", 4_000);
    let tls = load(&dir, "a1", CLUSTER, false).expect("sound files");
    let address = start(Security::Members(tls), Limits::for_programs("test")).await;
    let mut roots = RootCertStore::empty();
    roots.add(chain(ours.pem.as_bytes()).expect("PEM").remove(0)).expect("an authority");
    let kx_groups = vec![kx_group::X25519, kx_group::SECP384R1];
    let browser = CryptoProvider { kx_groups, ..CryptoProvider::clone(&provider()) };
    let browser = ClientConfig::builder_with_provider(Arc::new(browser)).with_protocol_versions(&[&TLS13]);
    let browser = browser.expect("TLS 1.3").with_root_certificates(roots).with_no_client_auth();
    let stream = TcpStream::connect(&address).await.expect("the server listens");
    let host = ServerName::try_from("127.0.0.1").expect("an address");
    let greeted = TlsConnector::from(Arc::new(browser)).connect(host, stream).await.expect("a handshake");
    let taken = greeted.get_ref().1.negotiated_key_exchange_group().map(|group| group.name());
    assert_eq!(taken, Some(rustls::NamedGroup::X25519));
    assert_eq!(greeted.get_ref().1.handshake_kind(), Some(rustls::HandshakeKind::Full), "in one round trip");
}
