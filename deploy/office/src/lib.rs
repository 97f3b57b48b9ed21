//! The office: the page on which treasurers approve, support looks users up, and marketing watches the event.
//!
//! ```text
//!   browser --sign-in--> route (route.rs) --> who is it? --> the admin API, with that sign-in
//!                                                        \-> a view that the office reads, if the role allows
//! ```
//! The sign-in's secret travels in a header that the page sets, and never in a cookie. So another site has nothing to
//! act with.
//!
//! Invariants: the office keeps no token and no sign-in, so a revocation counts at the next call. The cluster's own
//! token opens nothing here. Only the calls that `route.rs` lists reach the admin API.
//!
//! Not here: the pages that only the treasury serves (crate `desk`).

mod backend;
mod pages;
mod picture;
mod route;
mod user;

use std::sync::Arc;

use admin::api::{EventRequest, Step};
use admin::error::{Context, ErrorKind, OpError, Result};
use admin::http::json_body;
use admin::security::journal;
use admin::security::people::Identity;
use admin::security::sign_in::{Disclosure, SignInRequest, new_secret};
use axum::Router;
use axum::body::to_bytes;
use axum::extract::Request;
use bytes::Bytes;
use http::header::AUTHORIZATION;
use http::request::Parts;
use http::{Method, Response, StatusCode};
use monitor::web::respond;
use node::office::NodeAccess;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use ticket::digest::Digest;
use world::subject::PersonRole;

pub use self::backend::{AdminCall, Backend};
use self::picture::Watch;
use self::route::Route;
pub use self::route::check_origin;

const REQUEST_BYTES_MAX: usize = 16 << 10;
const TOKEN_DIGITS: usize = 64;
/// The mark behind which a page may add something to its secret that no node gets.
pub const STAMP_MARK: char = '~';
pub const JSON: &str = "application/json";

/// Returns the routes of a node's office.
pub fn site(node_access: NodeAccess) -> Router {
    let office = Arc::new(Office::new(Arc::new(node_access)));
    Router::new().fallback(move |request: Request| async move {
        Box::pin(office.answer(request)).await.unwrap_or_else(refusal)
    })
}

pub struct Office {
    backend: Arc<dyn Backend>,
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
    /// The id of a user, a packet or an order.
    user: String,
}

impl Office {
    pub fn new(backend: Arc<dyn Backend>) -> Office {
        Office { backend, watch: Arc::default() }
    }

    pub async fn answer(&self, request: Request) -> Result<Response<String>> {
        let (head, body) = request.into_parts();
        if let Some(file) = pages::find(head.uri.path()).filter(|_| head.method.is_safe()) {
            return Ok(file);
        }
        let route = Route::of(&head)?;
        if let Some(least) = route.role() {
            let Some(person) = self.identify(&head).await? else { return Ok(unknown_token()) };
            check_role(&person, least)?;
        }
        let body =
            to_bytes(body, REQUEST_BYTES_MAX).await.context(ErrorKind::Invalid, "receiving the request")?;
        match self.serve(route, &head, body).await {
            Err(error) if route == Route::SignIn && error.kind == ErrorKind::Denied => Ok(unknown_token()),
            answer => Ok(respond(StatusCode::OK, JSON, answer?.to_string())),
        }
    }

    async fn serve(&self, route: Route, head: &Parts, body: Bytes) -> Result<Value> {
        let pass_on = |body| self.call(head, head.method.clone(), head.uri.path(), body);
        let answer = match route {
            Route::Admin | Route::Invitation => pass_on(body).await?,
            Route::Accept => pass_on(with_digest(parse(&body)?)?).await?,
            Route::SignIn => {
                let secret = new_secret()?;
                let request = SignInRequest { secret: Digest::of(secret.as_bytes()), confirmed: None };
                self.call(head, Method::POST, "/v1/sign-ins", json_body(&request)?).await?;
                json!({ "secret": secret })
            }
            Route::Pause => {
                check_pause(&parse(&body)?)?;
                pass_on(body).await?
            }
            Route::Audience(build) => self.get(head, &format!("/v1/builds/{build}/audience")).await?,
            Route::User => {
                let LookUp { user: id } = parse(&body)?;
                self.disclose(head, &Disclosure::LookUp(id.clone())).await?;
                Box::pin(user::look_up(&*self.backend, &id)).await?
            }
            Route::Journal => {
                let (_, entries) = journal::read(&self.backend.reader()).await?;
                json!(journal::acts(journal::check(&entries)?))
            }
            Route::Picture => json!(self.watch.picture(&*self.backend)),
        };
        Ok(answer)
    }

    /// Asks the guard whose sign-in or token a request has. Returns `None` unless it is a person's own.
    pub async fn identify(&self, head: &Parts) -> Result<Option<Identity>> {
        let identity: Identity = match self.get(head, "/v1/me").await {
            Err(error) if error.kind == ErrorKind::Denied => return Ok(None),
            answer => {
                serde_json::from_value(answer?).context(ErrorKind::Other, "reading the caller's role")?
            }
        };
        Ok(identity.is_personal.then_some(identity))
    }

    /// Writes to the journal what the visitor is about to get.
    pub async fn disclose(&self, head: &Parts, disclosure: &Disclosure) -> Result<()> {
        let written = self.call(head, Method::POST, "/v1/disclosures", json_body(disclosure)?).await;
        written.map(drop).map_err(OpError::of_read)
    }

    pub async fn get(&self, head: &Parts, path: &str) -> Result<Value> {
        self.call(head, Method::GET, path, Bytes::new()).await
    }

    /// Calls the admin API with the sign-in and the address of a request.
    pub async fn call(&self, head: &Parts, method: Method, path: &str, body: Bytes) -> Result<Value> {
        let from = head.extensions.get().copied().unwrap_or_default();
        let bearer = bearer(head).map(|(secret, _)| secret.to_owned());
        self.backend.call(AdminCall { method, path: path.to_owned(), bearer, from, body }).await
    }
}

/// Returns the secret or the token of a request, and what follows its [`STAMP_MARK`].
pub fn bearer(head: &Parts) -> Option<(&str, &str)> {
    let bearer = head.headers.get(AUTHORIZATION)?.to_str().ok()?.strip_prefix("Bearer ")?;
    let stamped =
        bearer.split_once(STAMP_MARK).filter(|(secret, _)| admin::security::sign_in::is_secret(secret));
    Some(stamped.unwrap_or((bearer, "")))
}

/// Refuses a person whose role is below `least`.
pub fn check_role(Identity { name, role, .. }: &Identity, least: PersonRole) -> Result<()> {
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
    json_body(&json!({ "code": code, "token": digest_of_token(&token)? }))
}

/// Returns the digest of a token that a browser has generated. `Invalid` if it is too short to be safe.
pub fn digest_of_token(token: &str) -> Result<Digest> {
    if token.len() != TOKEN_DIGITS || !token.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return Err(OpError::new(
            ErrorKind::Invalid,
            format!("a token has {TOKEN_DIGITS} random hex digits"),
        ));
    }
    Ok(Digest::of(token.as_bytes()))
}

/// Reads the JSON body of a request.
pub fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T> {
    serde_json::from_slice(body).context(ErrorKind::Invalid, "invalid request body")
}

pub fn refusal(error: OpError) -> Response<String> {
    let (status, body) = error.into_answer();
    respond(status, JSON, json!(body).to_string())
}

/// Answers with the status at which the page signs out.
pub fn unknown_token() -> Response<String> {
    let message =
        "the token is unknown, expired, revoked or not a person's own: ask a treasurer for an invitation";
    let mut response = refusal(OpError::new(ErrorKind::Denied, message));
    *response.status_mut() = StatusCode::UNAUTHORIZED;
    response
}
