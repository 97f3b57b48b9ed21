//! What probes, dashboards and tools see: HTTP beside gRPC on one port, health, reflection.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::io::Write;
use std::process::{Command, Stdio};

use kvsvr::wire::native::ScanRequest;
use kvsvr::wire::native::data_kv_client::DataKvClient;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tonic::body::Body;
use tonic::codegen::{Service, http as net};

use super::*;

/// Asks over HTTP/1.1; answers the status and, from the next line on, the body.
async fn http(trio: &Trio, number: usize, path: &str) -> String {
    let address = &trio.members[number].etcd_address;
    let mut stream = tokio::net::TcpStream::connect(address).await.expect("the member listens");
    let request = format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.expect("written");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.expect("read");
    let (head, body) = answer.split_once("\r\n\r\n").expect("a head and a body");
    let status = head.lines().next().and_then(|line| line.strip_prefix("HTTP/1.1 "));
    format!("{}\n{body}", status.expect("a status line"))
}

/// Insists on the answers of a member to these paths.
async fn check(trio: &Trio, number: usize, answers: &[(&str, &str)]) {
    for (path, answer) in answers {
        assert_eq!(http(trio, number, path).await, *answer, "{path}");
    }
}

const WELL: &str = "200 OK\nok\n";

#[tokio::test]
async fn a_probe_is_told_whether_the_endpoint_serves_and_why_not() {
    let (trio, channel) = trio_and_channel(0).await;
    let well = "200 OK\n{\"health\":\"true\",\"reason\":\"\"}";
    check(&trio, 0, &[("/health", well)]).await;
    alarm(&channel, AlarmAction::Activate, 7, AlarmType::Nospace).await;
    let ill = "503 Service Unavailable\n{\"health\":\"false\",\"reason\":\"ALARM NOSPACE\"}";
    check(&trio, 2, &[("/health", ill), ("/health?exclude=NOSPACE", well)]).await;
    alarm(&channel, AlarmAction::Deactivate, 7, AlarmType::Nospace).await;
    trio.shared.elect(None);
    let ill = "503 Service Unavailable\n{\"health\":\"false\",\"reason\":\"RAFT NO LEADER\"}";
    check(&trio, 1, &[("/health", ill), ("/health?serializable=true", well)]).await;
}

#[tokio::test]
async fn a_lost_quorum_makes_a_member_unready_and_restarts_nobody() {
    let (trio, channel) = trio_and_channel(0).await;
    let ready = "200 OK\n[+]data_corruption ok\n[+]serializable_read ok\n[+]linearizable_read ok\n\
                 [+]non_learner ok\nok\n";
    let alive = "200 OK\n[+]serializable_read ok\nok\n";
    check(&trio, 1, &[("/livez", WELL), ("/livez?verbose", alive)]).await;
    check(&trio, 1, &[("/readyz", WELL), ("/readyz?verbose", ready)]).await;
    trio.shared.elect(None);
    let lost = "503 Service Unavailable\n[-]linearizable_read failed: etcdserver: no leader\n";
    let excluded = "/readyz?exclude=linearizable_read&exclude=nonsense";
    check(&trio, 1, &[("/livez", WELL), ("/readyz/linearizable_read", lost)]).await;
    check(&trio, 1, &[("/readyz/serializable_read", WELL), (excluded, WELL)]).await;
    assert!(http(&trio, 1, "/readyz").await.starts_with("503"));

    trio.shared.elect(Some(nodes()[0]));
    alarm(&channel, AlarmAction::Activate, 7, AlarmType::Nospace).await;
    check(&trio, 2, &[("/readyz", WELL)]).await;
    alarm(&channel, AlarmAction::Activate, 7, AlarmType::Corrupt).await;
    let corrupt = "503 Service Unavailable\n[-]data_corruption failed: alarm activated: CORRUPT\n";
    check(&trio, 2, &[("/livez", WELL), ("/readyz/data_corruption", corrupt)]).await;
}

#[tokio::test]
async fn paths_that_are_not_there_are_not_found() {
    let (trio, channel) = trio_and_channel(0).await;
    let paths = ["/", "/nonsense", "/readyz/nonsense", "/v3/kv/range", "/v3/maintenance/status", "/v2/keys"];
    for path in paths.into_iter().chain(["/etcdserverpb.KV/Range", "/etcdserverpb.Lease/LeaseLeases"]) {
        check(&trio, 0, &[(path, "404 Not Found\n404 page not found\n")]).await;
    }
    let version = "200 OK\n{\"etcdserver\":\"3.5.21\",\"etcdcluster\":\"3.5.0\"}";
    check(&trio, 0, &[("/version", version)]).await;
    // A call of what is not served is told so in gRPC's way.
    let served_elsewhere = DataKvClient::new(channel).scan(ScanRequest::default()).await;
    assert_eq!(served_elsewhere.expect_err("not on this port").code(), Code::Unimplemented);
}

#[tokio::test]
async fn figures_follow_what_happens() {
    let (trio, clock) = trio().await;
    let channel = trio.channel(0).await;
    for id in [1, 2] {
        let mut leases = LeaseClient::new(channel.clone());
        leases.lease_grant(LeaseGrantRequest { ttl: 5, id }).await.expect("granted");
    }
    put(&channel, "k", "v", 1).await.expect("written");
    refused(revoke(&channel, 9).await, Code::NotFound, "etcdserver: requested lease not found");
    let has = |page: &str, line: &str| page.lines().any(|found| found == line);
    let page = http(&trio, 0, "/metrics").await;
    for line in [
        "200 OK",
        "etcd_server_has_leader 1",
        "etcd_server_is_leader 1",
        "etcd_server_is_learner 0",
        "etcd_debugging_mvcc_current_revision 2",
        "etcd_debugging_lease_granted_total 2",
        "etcd_mvcc_db_total_size_in_bytes 4096",
        "etcd_server_version{server_version=\"3.5.21\"} 1",
        "grpc_server_started_total{grpc_method=\"LeaseGrant\",grpc_service=\"etcdserverpb.Lease\",grpc_type=\"unary\"} 2",
        "grpc_server_handled_total{grpc_code=\"OK\",grpc_method=\"Put\",grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"} 1",
        "grpc_server_handled_total{grpc_code=\"NotFound\",grpc_method=\"LeaseRevoke\",grpc_service=\"etcdserverpb.Lease\",grpc_type=\"unary\"} 1",
    ] {
        assert!(has(&page, line), "{line:?} is not in\n{page}");
    }
    let ended = async || {
        clock.advance(Duration::from_secs(2));
        has(&http(&trio, 0, "/metrics").await, "etcd_debugging_server_lease_expired_total 2")
    };
    eventually("both leases end", ended).await;
    let page = http(&trio, 1, "/metrics").await;
    assert!(has(&page, "etcd_server_is_leader 0"), "{page}");
}

/// Fails the test if `promtool check metrics` finds anything wrong with a page.
fn check_metrics(page: &str) {
    let mut command = Command::new("promtool");
    command.args(["check", "metrics"]).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut promtool = command.spawn().expect("`make test` installs promtool");
    promtool.stdin.take().expect("piped").write_all(page.as_bytes()).expect("it reads");
    let checked = promtool.wait_with_output().expect("it ends");
    assert!(checked.status.success(), "{}\n{page}", String::from_utf8_lossy(&checked.stderr));
}

#[tokio::test]
async fn prometheus_can_read_every_figure_and_guesses_make_none() {
    let (trio, mut channel) = trio_and_channel(0).await;
    put(&channel, "k", "v", 0).await.expect("written");
    for path in ["/a\"b/c\\d", "//etcdserverpb.KV/Put", "/{x}/y"] {
        let request = net::Request::post(path).version(net::Version::HTTP_2);
        let request = request.header("content-type", "application/grpc").body(Body::empty());
        let ready = poll_fn(|context| Service::<net::Request<Body>>::poll_ready(&mut channel, context));
        ready.await.expect("connected");
        channel.call(request.expect("a request")).await.expect("answered");
    }
    let page = http(&trio, 0, "/metrics").await;
    let services: BTreeSet<_> =
        page.split("grpc_service=\"").skip(1).map(|rest| rest.split('"').next()).collect();
    assert_eq!(services, BTreeSet::from([Some("etcdserverpb.KV")]), "{page}");
    let mut samples = BTreeSet::new();
    let twice = page.lines().find(|line| !samples.insert(line.rsplit_once(' ').map(|(sample, _)| sample)));
    assert_eq!(twice, None, "{page}");
    check_metrics(page.split_once('\n').expect("a status, then the page").1);
}

/// Who leads, as a member tells Prometheus (whether somebody does, whether it does itself) and
/// `endpoint status`.
type LeaderTold = (bool, bool, u64, Vec<String>);

async fn leader_told(trio: &Trio, number: usize) -> LeaderTold {
    let page = http(trio, number, "/metrics").await;
    let flag = |name: &str| match page.lines().find_map(|line| line.strip_prefix(name)) {
        Some(" 1") => true,
        Some(" 0") => false,
        other => panic!("{name} is {other:?}"),
    };
    let status = MaintenanceClient::new(trio.channel(number).await).status(StatusRequest {}).await;
    let status = status.expect("told").into_inner();
    (flag("etcd_server_has_leader"), flag("etcd_server_is_leader"), status.leader, status.errors)
}

/// A request of a client that wants nothing from a member without a leader.
fn wanting_a_leader<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("hasleader", "true".parse().expect("plain text"));
    request
}

#[tokio::test]
async fn a_leader_without_a_quorum_is_nobodys_leader() {
    let (trio, _) = trio().await;
    let led = |number: usize| -> LeaderTold { (true, number == 0, id(0), Vec::new()) };
    let lost: LeaderTold = (false, false, 0, vec!["etcdserver: no leader".to_owned()]);
    let told_by = async |end: Duration, expected: &dyn Fn(usize) -> LeaderTold| {
        let told = async {
            for number in 0..3 {
                while leader_told(&trio, number).await != expected(number) {
                    sleep(Duration::from_millis(50)).await;
                }
            }
        };
        timeout(end, told).await.expect("told in time");
    };
    let watch = wanting_a_leader(tokio_stream::once(watched(WatchCreateRequest::default())));
    let watching = WatchClient::new(trio.channel(1).await).watch(watch).await;
    let mut watching = watching.expect("there is a leader").into_inner();
    assert!(next(&mut watching).await.created);
    // A loaded cluster confirms late, and has a leader all the while.
    trio.shared.set_quorum(Some(Duration::from_millis(800)));
    for _ in 0..40 {
        for number in 0..3 {
            assert_eq!(leader_told(&trio, number).await, led(number));
        }
        sleep(Duration::from_millis(100)).await;
    }
    trio.shared.set_quorum(None);
    told_by(LONG, &|_| lost.clone()).await;
    let end = timeout(LONG, watching.next()).await.expect("it ends").expect("a last word");
    refused(end, Code::Unavailable, "etcdserver: no leader");
    let channel = trio.channel(0).await;
    let range = RangeRequest { key: "k".into(), serializable: true, ..RangeRequest::default() };
    let read = KvClient::new(channel.clone()).range(wanting_a_leader(range)).await;
    refused(read, Code::Unavailable, "etcdserver: no leader");
    let grant = wanting_a_leader(LeaseGrantRequest { ttl: 5, id: 0 });
    let granted = LeaseClient::new(channel).lease_grant(grant).await;
    refused(granted, Code::Unavailable, "etcdserver: no leader");
    trio.shared.set_quorum(Some(Duration::ZERO));
    told_by(Duration::from_secs(2), &led).await;
}

#[tokio::test]
async fn grpc_health_is_told_and_watched() {
    let (trio, _) = trio().await;
    let mut health = HealthClient::new(trio.channel(2).await);
    let ask = |service: &str| HealthCheckRequest { service: service.to_owned() };
    for service in ["", "etcdserverpb.KV"] {
        assert_eq!(health.check(ask(service)).await.expect("told").into_inner().status, 1);
    }
    refused(health.check(ask("nonsense")).await, Code::NotFound, "unknown service");
    let mut told = health.watch(ask("")).await.expect("a stream").into_inner();
    for (leader, status) in [(Some(nodes()[0]), 1), (None, 2), (Some(nodes()[1]), 1)] {
        trio.shared.elect(leader);
        assert_eq!(next(&mut told).await.status, status);
    }
}

#[tokio::test]
async fn reflection_lists_the_services_of_the_port_and_describes_them() {
    use tonic_reflection::pb::v1::ServerReflectionRequest;
    use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
    use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
    use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;
    let (trio, _) = trio().await;
    let mut client = ServerReflectionClient::new(trio.channel(0).await);
    let ask = |message| ServerReflectionRequest { host: String::new(), message_request: Some(message) };
    let asks = vec![
        ask(MessageRequest::ListServices(String::new())),
        ask(MessageRequest::FileContainingSymbol("etcdserverpb.Lease".to_owned())),
    ];
    let mut answers =
        client.server_reflection_info(tokio_stream::iter(asks)).await.expect("a stream").into_inner();
    let list = next(&mut answers).await.message_response;
    let Some(MessageResponse::ListServicesResponse(list)) = list else { panic!("no list") };
    let names: Vec<&str> = list.service.iter().map(|service| service.name.as_str()).collect();
    assert!(names.contains(&"etcdserverpb.KV"), "{names:?}");
    assert!(names.contains(&"etcdserverpb.Lease"), "{names:?}");
    assert!(!names.iter().any(|name| name.contains("hongbao")), "internal services are not told: {names:?}");
    let file = next(&mut answers).await.message_response;
    assert!(matches!(file, Some(MessageResponse::FileDescriptorResponse(_))), "{file:?}");
}
