//! The calls that only the treasury's office answers, and who may make each.
//!
//! Invariant: a node sees every token and every secret that it checks. So whatever a node could not do or read itself
//! needs a sign-in that the treasury has verified with a passkey, or the id of a draft, which no node learns.

mod entrance;
mod events;
mod figures;
mod instructing;
mod people;
mod preparing;
mod previews;
mod visit;

use std::sync::Arc;

use admin::error::{Context, ErrorKind, OpError, Result};
use axum::body::Body;
use axum::extract::Request;
use http::Response;
use office::{check_origin, check_role, refusal, unknown_token};
use serde_json::json;
use world::subject::PersonRole::{self, Marketing, Operator, Treasurer};

use self::visit::{Answer, Visit, json_answer};
use crate::context::Desk;
use crate::pages;

/// The least that a call asks of its caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Need {
    /// The call has a proof of its own.
    Nothing,
    SignIn(PersonRole),
    Passkey(PersonRole),
}

fn need(method: &str, words: &[&str]) -> Need {
    match (method, words) {
        (_, ["passkey" | "sign-in", _] | ["previews", ..]) => Need::Nothing,
        ("GET", ["drafts"]) | (_, ["drafts", _, "download"]) => Need::Passkey(Marketing),
        (_, ["me" | "template"] | ["drafts", ..] | ["events", _] | ["events", _, "figures"]) => {
            Need::SignIn(Marketing)
        }
        (_, ["events", _, "pause"]) => Need::SignIn(Operator),
        _ => Need::Passkey(Treasurer),
    }
}

pub(crate) async fn answer(desk: Arc<Desk>, request: Request) -> Response<Body> {
    let answered = Box::pin(try_answer(desk, request)).await;
    answered.unwrap_or_else(|error| refusal(error).map(Body::from))
}

async fn try_answer(desk: Arc<Desk>, request: Request) -> Answer {
    let path = request.uri().path().to_owned();
    if let Some(file) = pages::find(&path).filter(|_| request.method().is_safe()) {
        return Ok(file.map(Body::from));
    }
    let Some(words) = path.strip_prefix("/desk/") else {
        return Ok(desk.office.answer(request).await?.map(Body::from));
    };
    let words: Vec<&str> = words.split('/').collect();
    let (head, body) = request.into_parts();
    check_origin(&head)?;
    let method = head.method.clone();
    let (least, needs_passkey) = match need(method.as_str(), &words) {
        Need::Nothing => return Box::pin(answer_stranger(&desk, method.as_str(), &words, body)).await,
        Need::SignIn(least) => (least, false),
        Need::Passkey(least) => (least, true),
    };
    let Some(visit) = Visit::identify(desk, head).await? else { return Ok(unknown_token().map(Body::from)) };
    check_role(&visit.person, least)?;
    if needs_passkey {
        visit.check_passkey()?;
    }
    if !method.is_safe() {
        // Another treasury may have written since.
        visit.desk.papers.store().refresh().await.or_else(|error| ignore_for_pause(&words, error))?;
    }
    Box::pin(answer_person(&visit, method.as_str(), &words, body)).await
}

/// Lets a pause go on while the store is down, because it needs only the nodes.
fn ignore_for_pause(words: &[&str], error: OpError) -> Result<()> {
    if matches!(words, ["events", _, "pause"]) { Ok(()) } else { Err(error) }
}

fn no_such_page() -> OpError {
    OpError::new(ErrorKind::NotFound, "the office has no such page")
}

async fn answer_stranger(desk: &Desk, method: &str, words: &[&str], body: Body) -> Answer {
    match (method, words) {
        ("GET", ["previews", files, hour, stamp, name]) => previews::show(desk, [files, hour, stamp, name]),
        ("POST", ["passkey", "begin"]) => entrance::begin_passkey(desk, visit::read(body).await?).await,
        ("POST", ["passkey", "accept"]) => entrance::accept(desk, visit::read(body).await?).await,
        ("POST", ["sign-in", "begin"]) => entrance::begin_sign_in(desk, &visit::read(body).await?),
        ("POST", ["sign-in", "finish"]) => entrance::sign_in(desk, visit::read(body).await?).await,
        _ => Err(no_such_page()),
    }
}

async fn answer_person(visit: &Visit, method: &str, words: &[&str], body: Body) -> Answer {
    let desk = &visit.desk;
    match (method, words) {
        ("GET", ["me"]) => json_answer(&json!({
            "name": visit.person.name,
            "role": visit.person.role,
            "has_passkey": visit.has_passkey,
            "treasurers": desk.treasurers(),
            "backend": desk.cluster.payout.as_ref().map(|settings| settings.backend),
        })),
        ("POST", ["template"]) => preparing::template(visit, visit::read(body).await?),
        ("GET", ["drafts"]) => preparing::list(visit),
        ("POST", ["drafts"]) => preparing::create(visit, visit::read(body).await?).await,
        ("GET", ["drafts", id]) => preparing::show(visit, id).await,
        ("DELETE", ["drafts", id]) => preparing::delete(visit, id).await,
        ("PUT", ["drafts", id, "files", name]) => preparing::upload(visit, id, name, body).await,
        ("DELETE", ["drafts", id, "files", name]) => preparing::remove(visit, id, name).await,
        ("POST", ["drafts", id, "download"]) => {
            preparing::download(visit, id, visit::read(body).await?).await
        }
        ("GET", ["instructions"]) => instructing::list(desk),
        ("POST", ["instructions"]) => Box::pin(instructing::propose(visit, visit::read(body).await?)).await,
        ("GET", ["instructions", id]) => instructing::show(visit, id).await,
        ("POST", ["instructions", id, "confirm"]) => {
            instructing::confirm(visit, id, visit::read(body).await?).await
        }
        ("POST", ["instructions", id, "decline"]) => {
            instructing::decline(visit, id, visit::read(body).await?).await
        }
        ("POST", ["instructions", id, "download"]) => {
            instructing::download(visit, id, visit::read(body).await?).await
        }
        ("POST", ["instructions", id, "retry"]) => instructing::retry(visit, id).await,
        ("POST", ["approval"]) => instructing::begin_approval(visit, visit::read(body).await?),
        ("GET", ["approvals"]) => instructing::past_approvals(desk),
        ("GET", ["people"]) => people::list(visit).await,
        ("POST", ["invite"]) => people::invite(visit, visit::read(body).await?).await,
        ("POST", ["revoke"]) => people::revoke(visit, visit::read(body).await?).await,
        (_, ["events", build, rest @ ..]) => {
            let build = build.parse().context(ErrorKind::Invalid, "invalid build id")?;
            match (method, rest) {
                ("GET", []) => Box::pin(events::standing(visit, build)).await,
                ("POST", ["download"]) => events::download(visit, build, visit::read(body).await?).await,
                ("POST", ["files"]) => events::write_files(visit, build),
                ("POST", ["refunds"]) => events::refunds(visit, build).await,
                ("POST", ["pause"]) => events::pause(visit, build, visit::read(body).await?).await,
                ("POST", ["figures"]) => figures::export(visit, build, visit::read(body).await?).await,
                _ => Err(no_such_page()),
            }
        }
        _ => Err(no_such_page()),
    }
}
