//! The office: the page on which treasurers approve, support looks users up, and marketing watches the event.
//!
//! ```text
//!   browser --token--> route (route.rs) --> who is it? --> the node's admin API, with that token
//!                                                      \-> a view that the node reads, if the role allows
//! ```
//! The token travels in a header that the page sets, and never in a cookie. So another site has nothing to act
//! with.
//!
//! Invariants: the office keeps no token and no session, so a revocation counts at the next call. The cluster's own
//! token opens nothing here. Only the calls that `route.rs` lists reach the admin API.

mod picture;
mod route;
mod user;

use std::sync::Arc;

use admin::api::{EventRequest, Step};
use admin::error::{Context, ErrorKind, OpError, Result};
use admin::http::{Answer, json_body};
use admin::security::people::Identity;
use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::Request;
use bytes::Bytes;
use http::header::AUTHORIZATION;
use http::request::Parts;
use http::{Method, Response, StatusCode};
use monitor::web::{File, SHARED, file, respond};
use node::office::NodeAccess;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use ticket::digest::Digest;
use world::net::Source;
use world::subject::PersonRole;

use self::picture::Watch;
use self::route::Route;

const REQUEST_BYTES_MAX: usize = 8 << 10;
const ANSWER_BYTES_MAX: usize = 64 << 20;
const TOKEN_DIGITS: usize = 64;
const JSON: &str = "application/json";

const PAGE: [File; 1] = [("", include_str!("../page/index.html"))];
const PARTS: [File; 11] = [
    ("office.css", include_str!("../page/office.css")),
    ("office.js", include_str!("../page/office.js")),
    ("api.js", include_str!("../page/api.js")),
    ("parts.js", include_str!("../page/parts.js")),
    ("entrance.js", include_str!("../page/entrance.js")),
    ("figures.js", include_str!("../page/figures.js")),
    ("plan.js", include_str!("../page/plan.js")),
    ("requests.js", include_str!("../page/requests.js")),
    ("users.js", include_str!("../page/users.js")),
    ("event.js", include_str!("../page/event.js")),
    ("words.js", include_str!("../page/words.js")),
];

/// Returns the routes of a node's office.
pub fn site(node_access: NodeAccess) -> Router {
    let office = Arc::new(Office { node_access, watch: Arc::default() });
    Router::new().fallback(move |request: Request| async move {
        Box::pin(office.answer(request)).await.unwrap_or_else(refusal)
    })
}

struct Office {
    node_access: NodeAccess,
    watch: Arc<Watch>,
}

/// An invitation's code, with the token that the invited person's browser has generated.
#[derive(Deserialize)]
struct Acceptance {
    code: String,
    token: String,
}

#[derive(Deserialize)]
struct LookUp {
    user: String,
}

impl Office {
    async fn answer(&self, request: Request) -> Result<Response<String>> {
        let (head, body) = request.into_parts();
        if let Some(file) = page_file(head.uri.path()).filter(|_| head.method.is_safe()) {
            return Ok(file);
        }
        let route = Route::of(&head)?;
        if let Some(least) = route.role() {
            let Some(person) = self.identify(&head).await? else { return Ok(unknown_token()) };
            check_role(&person, least)?;
        }
        let body =
            to_bytes(body, REQUEST_BYTES_MAX).await.context(ErrorKind::Invalid, "receiving the request")?;
        let answer = self.serve(route, &head, body).await?;
        Ok(respond(StatusCode::OK, JSON, answer.to_string()))
    }

    async fn serve(&self, route: Route, head: &Parts, body: Bytes) -> Result<Value> {
        let pass_on = |body| self.call(head, head.method.clone(), head.uri.path(), body);
        let answer = match route {
            Route::Admin | Route::Invitation => pass_on(body).await?,
            Route::Accept => pass_on(with_digest(parse(&body)?)?).await?,
            Route::Pause => {
                check_pause(&parse(&body)?)?;
                pass_on(body).await?
            }
            Route::Audience(build) => json!(self.node_access.audience(build).await?),
            Route::User => Box::pin(user::look_up(&self.node_access, &parse::<LookUp>(&body)?.user)).await?,
            Route::Picture => json!(self.watch.picture(&self.node_access)),
        };
        Ok(answer)
    }

    /// Asks the guard whose token a request has. Returns `None` unless it is a person's own.
    async fn identify(&self, head: &Parts) -> Result<Option<Identity>> {
        let identity: Identity = match self.call(head, Method::GET, "/v1/me", Bytes::new()).await {
            Err(error) if error.kind == ErrorKind::Denied => return Ok(None),
            answer => {
                serde_json::from_value(answer?).context(ErrorKind::Other, "reading the caller's role")?
            }
        };
        Ok(identity.is_personal.then_some(identity))
    }

    /// Calls the admin API with the token and the address of a request.
    async fn call(&self, head: &Parts, method: Method, path: &str, body: Bytes) -> Result<Value> {
        let from: Source = head.extensions.get().copied().unwrap_or_default();
        let mut request = http::Request::builder().method(method).uri(path).extension(from);
        if let Some(token) = head.headers.get(AUTHORIZATION) {
            request = request.header(AUTHORIZATION, token);
        }
        let request = request.body(Body::from(body)).context(ErrorKind::Invalid, "passing the request on")?;
        let (answer, body) = self.node_access.call(request).await.into_parts();
        let body =
            to_bytes(body, ANSWER_BYTES_MAX).await.context(ErrorKind::Unknown, "reading the answer")?;
        if !answer.status.is_success() {
            return Err(OpError::from_answer(
                path,
                &Answer { status: answer.status, headers: answer.headers, body },
            ));
        }
        serde_json::from_slice(&body).context(ErrorKind::Unknown, "reading the answer")
    }
}

/// Finds a file by the path that it has below `deploy`, so that the scripts' imports hold in the source too. The page
/// itself links the shared files by their shorter path.
fn page_file(path: &str) -> Option<Response<String>> {
    match path.rsplit_once('/')? {
        ("", name) => file(&PAGE, name),
        ("/office/page", name) => file(&PARTS, name),
        ("/console" | "/monitor/src/console", name) => file(&SHARED, name),
        _ => None,
    }
}

fn check_role(Identity { name, role, .. }: &Identity, least: PersonRole) -> Result<()> {
    if *role < least {
        let message = format!("{name} has the role {role}, but this needs the role {least}: ask a treasurer");
        return Err(OpError::new(ErrorKind::Denied, message));
    }
    Ok(())
}

/// Refuses all other steering: that takes a certificate as well as a token.
fn check_pause(request: &EventRequest) -> Result<()> {
    match request.step {
        Step::Pause { .. } | Step::Resume => Ok(()),
        _ => Err(OpError::new(ErrorKind::Denied, "the office only pauses and resumes: use the command line")),
    }
}

/// Replaces the token by its digest, which browsers cannot compute.
fn with_digest(Acceptance { code, token }: Acceptance) -> Result<Bytes> {
    if token.len() != TOKEN_DIGITS || !token.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return Err(OpError::new(
            ErrorKind::Invalid,
            format!("a token has {TOKEN_DIGITS} random hex digits"),
        ));
    }
    json_body(&json!({ "code": code, "token": Digest::of(token.as_bytes()) }))
}

fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T> {
    serde_json::from_slice(body).context(ErrorKind::Invalid, "invalid request body")
}

fn refusal(error: OpError) -> Response<String> {
    let (status, body) = error.into_answer();
    respond(status, JSON, json!(body).to_string())
}

/// Answers with the status at which the page signs out.
fn unknown_token() -> Response<String> {
    let message =
        "the token is unknown, expired, revoked or not a person's own: ask a treasurer for an invitation";
    let mut response = refusal(OpError::new(ErrorKind::Denied, message));
    *response.status_mut() = StatusCode::UNAUTHORIZED;
    response
}
