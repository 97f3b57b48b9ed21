//! The front of the etcd port: it routes gRPC calls, and serves the plain HTTP pages and gRPC health.
//!
//! ```text
//!   call of /etcdserverpb.KV/Put, Range, ... --> KV service
//!   other gRPC call  --> router --> rights --> services
//!   a page's path    --> router --> /health, /livez, /readyz, /version, /metrics
//!   anything else    --> router --> 404; 415 for a method that is called with another content type
//! ```
//!
//! Calls of the KV service are the most frequent, so they bypass the router. The router clones boxes and
//! rebuilds the request for every call, which costs as much as a small call's own work.
//!
//! Invariant: paths, fields and status codes are etcd's, because probes and dashboards expect them. A call
//! that bypasses the router is answered and counted exactly as the router would do it.
//!
//! Not here: etcd's JSON gateway. `/v3/...` returns 404 like any unknown path.

use std::convert::Infallible;
use std::fmt::Write as _;
use std::task::{Context, Poll, ready};

use axum::Router;
use axum::extract::{Query, Request, State};
use axum::http::{self, StatusCode, Version, header};
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use futures_util::future::{BoxFuture, Either};
use futures_util::stream;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::service::Routes;
use world::metrics::CONTENT_TYPE;
use world::net::correct_oversized;

use super::*;
use crate::refusal::Refusal;
use crate::wire::etcdserverpb::kv_server::{Kv, KvServer};
use crate::wire::grpc_health::health_check_response::ServingStatus;
use crate::wire::grpc_health::*;

/// A health page and the checks that it runs.
struct Probe {
    path: &'static str,
    checks: &'static [&'static str],
}

/// The checks of each page, under etcd's names. `/livez` fails only for faults that a restart can fix, so a
/// lost quorum restarts no node.
const PROBES: [Probe; 2] = [
    Probe { path: "/livez", checks: &["serializable_read"] },
    Probe {
        path: "/readyz",
        checks: &["data_corruption", "serializable_read", "linearizable_read", "non_learner"],
    },
];

/// The query parameters of a URL, in order.
type Parameters = Query<Vec<(String, String)>>;

/// Returns true for a gRPC call: HTTP/2 with gRPC's content type, with or without a codec suffix.
fn is_call<B>(request: &http::Request<B>) -> bool {
    let codec = content_type(request).strip_prefix(b"application/grpc");
    request.version() == Version::HTTP_2 && matches!(codec, Some([] | [b'+' | b';', ..]))
}

fn content_type<B>(request: &http::Request<B>) -> &[u8] {
    request.headers().get(header::CONTENT_TYPE).map_or(&b""[..], |kind| kind.as_bytes())
}

/// Answers a request that is neither a gRPC call nor a page, as Go's servers do: 415 for a gRPC method with
/// the wrong content type, otherwise 404.
fn no_call(request: &Request) -> Response {
    if request.version() != Version::HTTP_2 || rights::right(request.uri().path()).is_none() {
        return (StatusCode::NOT_FOUND, "404 page not found\n").into_response();
    }
    let kind = String::from_utf8_lossy(content_type(request));
    let status = Status::invalid_argument(format!("invalid gRPC request content-type {kind:?}"));
    let mut response: Response = status.into_http();
    *response.status_mut() = StatusCode::UNSUPPORTED_MEDIA_TYPE;
    response
}

async fn probe(
    State(endpoint): State<Endpoint>,
    Query(parameters): Parameters,
    checks: &'static [&'static str],
) -> Response {
    let mut well = true;
    let mut lines = String::new();
    for check in checks {
        if parameters.iter().any(|(key, value)| key == "exclude" && value == check) {
            continue;
        }
        let result = endpoint.run_check(check).await;
        well &= result.is_ok();
        // Writing to a string cannot fail.
        let _ = match result {
            Ok(()) => writeln!(lines, "[+]{check} ok"),
            Err(error) => writeln!(lines, "[-]{check} failed: {}", error.status().message()),
        };
    }
    if !well {
        return (StatusCode::SERVICE_UNAVAILABLE, lines).into_response();
    }
    let verbose = parameters.iter().any(|(key, _)| key == "verbose");
    format!("{}ok\n", if verbose { lines.as_str() } else { "" }).into_response()
}

async fn health(State(endpoint): State<Endpoint>, Query(query): Parameters) -> Response {
    let values = |name: &str| -> Vec<&str> {
        query.iter().filter(|(key, _)| key == name).map(|(_, value)| value.as_str()).collect()
    };
    let healthy = endpoint.judge(values("serializable").contains(&"true"), &values("exclude")).await;
    let code = if healthy.is_ok() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    // etcd's field is a string, not a boolean.
    let word = healthy.is_ok();
    let reason = healthy.err().unwrap_or_default();
    let reason = world::text::one_line(&reason).replace(['"', '\\'], "");
    json(code, format!("{{\"health\":\"{word}\",\"reason\":\"{reason}\"}}"))
}

fn json(code: StatusCode, body: String) -> Response {
    (code, [(header::CONTENT_TYPE, "application/json")], body).into_response()
}

async fn version() -> Response {
    let body = format!("{{\"etcdserver\":\"{ETCD_VERSION}\",\"etcdcluster\":\"{CLUSTER_VERSION}\"}}");
    json(StatusCode::OK, body)
}

async fn measured(State(endpoint): State<Endpoint>) -> Response {
    ([(header::CONTENT_TYPE, CONTENT_TYPE)], endpoint.figures()).into_response()
}

const WATCH_PAUSE: Duration = Duration::from_millis(250);

impl Endpoint {
    async fn run_check(&self, check: &str) -> Result<(), CallError> {
        let group = &self.port.group;
        match check {
            "data_corruption" => {
                let alarms = self.port.read(|view| alarm::list(view, AlarmType::Corrupt))?;
                let activated = || CallError::Invalid("alarm activated: CORRUPT".to_owned());
                if alarms.is_empty() { Ok(()) } else { Err(activated()) }
            }
            "serializable_read" => self.port.read(control::revision).map(drop),
            "linearizable_read" => Ok(group.read_barrier_anywhere().await?),
            "non_learner" if group.members().is_learner(self.identity.node) => {
                Err(CallError::Invalid("not supported for learner".to_owned()))
            }
            "non_learner" => Ok(()),
            _ => unreachable!("{check} is not in the table of probes"),
        }
    }

    /// Returns etcd's error text if this endpoint is unhealthy. Ignores the alarms named in `excluded`. With
    /// `serializable`, does not ask a quorum.
    async fn judge(&self, serializable: bool, excluded: &[&str]) -> Result<(), String> {
        let alarms = self.port.read(|view| alarm::list(view, AlarmType::None));
        for raised in alarms.map_err(|error| error.to_string())? {
            let name = AlarmType::try_from(raised.alarm).map_or("UNKNOWN", |kind| kind.as_str_name());
            if !excluded.contains(&name) {
                return Err(format!("ALARM {name}"));
            }
        }
        if serializable {
            return Ok(());
        }
        if self.leader.leader().is_none() {
            return Err("RAFT NO LEADER".to_owned());
        }
        let ask = RangeRequest { key: "health".into(), limit: 1, ..RangeRequest::default() };
        match self.range(tonic::Request::new(ask)).await {
            Ok(_) => Ok(()),
            // The probe may not read that key, but the rejection proves that the member serves requests.
            Err(status) if status.code() == Code::PermissionDenied => Ok(()),
            Err(status) if status.message() == Refusal::UserEmpty.text() => Ok(()),
            Err(status) => Err(format!("RANGE ERROR:{}", status.message())),
        }
    }

    // Uses only local knowledge, because health checks are frequent.
    fn status_of(&self, service: &str) -> ServingStatus {
        // Without a name, all of them are meant.
        if !service.is_empty() && !SERVICES.contains(&service) {
            return ServingStatus::ServiceUnknown;
        }
        match self.leader.leader() {
            Some(_) => ServingStatus::Serving,
            None => ServingStatus::NotServing,
        }
    }
}

#[tonic::async_trait]
impl health_server::Health for Endpoint {
    type WatchStream = Answers<HealthCheckResponse>;

    async fn check(&self, request: tonic::Request<HealthCheckRequest>) -> Answer<HealthCheckResponse> {
        match self.status_of(&request.into_inner().service) {
            ServingStatus::ServiceUnknown => Err(Status::not_found("unknown service")),
            status => Ok(tonic::Response::new(HealthCheckResponse { status: status as i32 })),
        }
    }

    async fn watch(&self, request: tonic::Request<HealthCheckRequest>) -> Answer<Self::WatchStream> {
        let state = (self.clone(), request.into_inner().service, None);
        let told = stream::unfold(state, |(mut endpoint, service, last)| async move {
            loop {
                let now = endpoint.status_of(&service);
                if last != Some(now) {
                    let response = HealthCheckResponse { status: now as i32 };
                    return Some((Ok(response), (endpoint, service, Some(now))));
                }
                tokio::select! {
                    () = tokio::time::sleep(WATCH_PAUSE) => {}
                    // An error means that the server is gone.
                    _ = endpoint.stopping.wait_for(|stop| *stop) => return None,
                }
            }
        });
        Ok(tonic::Response::new(Box::pin(told)))
    }
}

const PATHS: [&str; 5] = [
    "/etcdserverpb.KV/Range",
    "/etcdserverpb.KV/Put",
    "/etcdserverpb.KV/DeleteRange",
    "/etcdserverpb.KV/Txn",
    "/etcdserverpb.KV/Compact",
];

#[derive(Clone)]
pub struct EtcdPort {
    kv: KvServer<Endpoint>,
    metrics: Arc<Metrics>,
    router: Routes,
}

impl EtcdPort {
    /// Builds the port's service from the gRPC services and the HTTP pages. `router` receives only gRPC calls
    /// that pass the rights check. Every call is counted.
    pub(crate) fn new(kv: KvServer<Endpoint>, router: Router, endpoint: Endpoint) -> EtcdPort {
        let pages = [("/health", get(health)), ("/version", get(version)), ("/metrics", get(measured))];
        let mut pages = Vec::from(pages.map(|(path, page)| (path.to_owned(), page)));
        for Probe { path, checks } in PROBES {
            let page = |checks| get(move |endpoint, parameters| probe(endpoint, parameters, checks));
            pages.push((path.to_owned(), page(checks)));
            pages.extend(checks.chunks(1).map(|one| (format!("{path}/{}", one[0]), page(one))));
        }
        let own = pages.into_iter().fold(Router::<Endpoint>::new(), |own, (path, page)| {
            assert!(rights::is_page(&path), "say in world::rights who may read {path}");
            own.route(&path, page)
        });
        let metrics = Arc::clone(&endpoint.metrics);
        let authenticator = endpoint.authenticator.clone();
        let calls = router.layer(from_fn(move |request: Request, next: Next| {
            let metrics = Arc::clone(&metrics);
            let authenticator = authenticator.clone();
            async move {
                if !is_call(&request) {
                    return no_call(&request);
                }
                let path = request.uri().path().to_owned();
                let metadata = MetadataMap::from_headers(request.headers().clone());
                let mut response = match rights::check(&path, &authenticator, &metadata) {
                    Ok(()) => next.run(request).await,
                    Err(status) => status.into_http(),
                };
                correct_oversized(response.headers_mut());
                metrics.called(&path, response.headers());
                response
            }
        }));
        let metrics = Arc::clone(&endpoint.metrics);
        let router = Routes::from(calls.merge(own.with_state(endpoint))).prepare();
        EtcdPort { kv, metrics, router }
    }
}

impl Service<Request<Body>> for EtcdPort {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Either<Counted, <Routes as Service<Request<Body>>>::Future>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        // The KV service is always ready.
        Service::<Request<Body>>::poll_ready(&mut self.router, context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let asked = request.uri().path();
        let Some(path) = PATHS.into_iter().find(|path| *path == asked && is_call(&request)) else {
            return Either::Right(self.router.call(request));
        };
        request.extensions_mut().insert(kv::Direct);
        Either::Left(Counted { call: self.kv.call(request), path, metrics: Arc::clone(&self.metrics) })
    }
}

pub struct Counted {
    call: BoxFuture<'static, Result<Response<Body>, Infallible>>,
    path: &'static str,
    metrics: Arc<Metrics>,
}

impl Future for Counted {
    type Output = Result<Response<Body>, Infallible>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Ok(mut response) = ready!(self.call.as_mut().poll(context));
        // The listener would correct it only after it is counted.
        correct_oversized(response.headers_mut());
        self.metrics.called(self.path, response.headers());
        Poll::Ready(Ok(response))
    }
}
