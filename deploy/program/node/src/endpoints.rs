//! The admin endpoints of a node (docs/reference/admin.md): HTTP/JSON for operators and their tools.
//!
//! Invariant: every call that changes something, or reveals more than a node's health, is checked by the
//! guard (`authority/guard.rs`). Changes use KvSvr's compare-and-write, so any node can be asked.

use std::collections::BTreeMap;
use std::sync::Arc;

use admin::api::{Health, KeysReport, KeysRequest, NodeReport, PurgeRequest, SignedManifest, Stake};
use admin::error::{Context, ErrorKind, OpError, Result};
use admin::security::approvals::DeclineRequest;
use admin::security::keys::{self, Verb};
use admin::security::pki;
use admin::security::recovery::RecoveryVerifier;
use admin::security::sign_in::Disclosure;
use admin::security::withdrawal::Withdrawal;
use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::{Json, Router};
use futures_util::StreamExt;
use serde::{Deserialize, Serialize};
use ticket::control::{self, ZoneState};
use ticket::edition::Edition;
use ticket::id::{BuildId, FileNo, UserId};
use ticket::journal::{CHUNK_BYTES_MAX, ChunkName};
use ticket::keys::KeyList;
use world::blocking::off_the_scheduler;
use world::metrics::CONTENT_TYPE;
use world::subject::PersonRole::Treasurer;
use world::subject::Subject;
use world::{Clock, GroupId};

use crate::authority::guard::{Call, Guard, Proofs, unknown, words};
use crate::authority::passkeys::Passkeys;
use crate::authority::{deeds, invitations, journal, people};
use crate::cluster::{members, nodes, restored, saver, zones};
use crate::context::{AdminContext, parse_json, receive};
use crate::event::audience::Audiences;
use crate::event::dead_letters::{check_redrive, redrive, write_off};
use crate::event::{activate, amend, balances, history, holds, record, support};
use crate::files::arrival::Arrival;
use crate::files::{amended_secrets, resources, slot_keys};
use crate::health::{machine, payouts, watch};
use crate::logins::sessions;
use crate::payments::late_opens;
use crate::payouts::mandates::Mandates;
use crate::payouts::reports;
use crate::payouts::rules::Asker;
use crate::{approvals, deletion};

struct Refusal(OpError);

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let (status, body) = self.0.into_answer();
        (status, Json(body)).into_response()
    }
}

/// Returns the router for all endpoints. `token` is the cluster's own; with `None`, callers need no token.
pub fn router(admin: Arc<AdminContext>, token: Option<String>) -> Router {
    let kv = Arc::clone(&admin.kv);
    let clock = Arc::clone(&admin.clock);
    let judge = Arc::clone(&admin);
    let worth = move |edition: Edition, keys: Option<&_>| {
        let (manifest, ..) = judge.manifest(edition)?;
        Ok(Stake::of(&manifest, keys))
    };
    let reader = Arc::clone(&admin);
    let manifests =
        move |edition: Edition| reader.manifest(edition).map(|(manifest, digest, _)| (manifest, digest));
    let builds = deeds::Builds { worth: Box::new(worth), manifest: Box::new(manifests) };
    let treasurers = admin.cluster.treasurers;
    let proofs =
        Proofs { recovery: RecoveryVerifier::of(&admin.cluster), passkeys: Passkeys::of(&admin.cluster) };
    let audiences = Arc::new(Audiences::new(token.clone()));
    let guard = Guard::new((admin.node, kv, clock), token, treasurers, builds, mandates(&admin), proofs);
    Router::new().fallback(move |request: Request| async move {
        let work = |call: Call| async move {
            match words(&call.path)[..] {
                ["builds", build, "audience"] => json(Box::pin(audiences.read(&admin, parse(build)?)).await?),
                _ => answer(admin, call).await,
            }
        };
        guard.pass(request, work).await.map_err(Refusal)
    })
}

fn mandates(admin: &Arc<AdminContext>) -> Mandates {
    let has_store = admin.cluster.backup.is_some();
    Mandates { kv: Arc::clone(&admin.kv), facts: Arc::clone(admin) as _, has_store }
}

async fn answer(admin: Arc<AdminContext>, Call { method, path, body, by, holder }: Call) -> Result<Response> {
    match (method.as_str(), &*words(&path)) {
        ("PUT", ["builds", build, "files", file]) => {
            let build: Edition = parse(build)?;
            let file = FileNo(parse(file)?);
            take_in(off_the_scheduler(|| admin.store.receive(build, file))?, body).await?;
            local(|| admin.store.accept(build, file))
        }
        ("PUT", ["resources", "files", digest]) => {
            let digest = parse(digest)?;
            json(take_in(off_the_scheduler(|| admin.resources.receive(digest))?, body).await?)
        }
        // From any access node: its signature says whose it is.
        ("PUT", ["builds", build, "journals", chunk]) => {
            let build = parse(build)?;
            let name: ChunkName = parse(chunk)?;
            let bytes =
                to_bytes(body, CHUNK_BYTES_MAX).await.context(ErrorKind::Invalid, "receiving a journal")?;
            let key = admin.journals.key(build, name.issuer).await?;
            local(|| admin.journals.take(build, name, &bytes, &key))
        }
        ("PUT", words @ ["builds", build, "secrets"]) => {
            let secrets = parse_json(&receive(words, body).await?)?;
            local(|| amended_secrets::put(&admin.store, admin.node, parse(build)?, &secrets))
        }
        ("POST", words @ ["amendment"]) => {
            let request = parse_json(&receive(words, body).await?)?;
            json(Box::pin(amend::amend(&admin, &request)).await?)
        }
        (_, ["builds", build, "shares", number]) => {
            let share = (parse(build)?, parse(number)?);
            let now = admin.clock.now();
            json(slot_keys::shares(&*admin.kv, &admin.store, share, holder.as_ref(), now).await?)
        }
        ("POST", words @ ["payouts"]) => {
            let request = parse_json(&receive(words, body).await?)?;
            let asker = Asker::new(&by, holder.as_ref());
            json(Box::pin(mandates(&admin).take(&request, asker, admin.clock.now())).await?)
        }
        ("POST", words @ ["builds", build, "catch-up", below @ ..]) => {
            let body = receive(words, body).await?;
            let asker = Asker::new(&by, holder.as_ref());
            json(Box::pin(restored::answer(&admin, parse(build)?, below, asker, &body)).await?)
        }
        ("POST", words @ ["builds", build, "deletion"]) => {
            let request = parse_json(&receive(words, body).await?)?;
            let books = admin.bookkeeper();
            json(Box::pin(deletion::delete((books, admin.node), parse(build)?, &request, &by)).await?)
        }
        (_, words @ ["pins", ..]) => Box::pin(pins(&admin, holder.as_ref(), words, body)).await,
        ("GET", ["time"]) => {
            admin.links.note_call(holder.as_ref(), admin.clock.uptime());
            json(admin.clock.readings())
        }
        (_, words) if method.is_safe() => Box::pin(read(&admin, words)).await,
        call @ (_, words) => {
            let body = receive(words, body).await?;
            check_certificate(words, holder.as_ref())?;
            Box::pin(change(&admin, call, &body, &by)).await
        }
    }
}

/// Refuses the commands that need a treasurer's certificate to the holders of others.
fn check_certificate(words: &[&str], holder: Option<&Subject>) -> Result<()> {
    let what = match words {
        // Letters that are written off and then stay in the queue could be paid twice: by hand, and after a
        // redrive.
        ["queue", "purge"] => "purge dead letters",
        ["builds", _, "node-keys"] => "send a build's keys",
        _ => return Ok(()),
    };
    let Some(holder) = holder else { return Ok(()) };
    let allowed = crate::authority::rights::permit((&[], Some(Treasurer)), holder, || what.to_owned());
    allowed.map_err(|denied| OpError::new(ErrorKind::Denied, denied))
}

async fn read(admin: &AdminContext, words: &[&str]) -> Result<Response> {
    let kv = &*admin.kv;
    match words {
        ["health"] => {
            let NodeReport { serving, waiting_for, waiting_reason, .. } = admin.report();
            let status = if serving { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
            Ok((status, Json(Health { serving, waiting_for, waiting_reason })).into_response())
        }
        ["", "metrics"] => {
            Ok(([(header::CONTENT_TYPE, CONTENT_TYPE)], admin.metrics().await).into_response())
        }
        ["status"] => json(admin.report()),
        ["machine"] => local(|| machine::report(admin)),
        ["zones"] => json(zones::zones(admin).await?),
        ["nodes"] => local(|| Ok(nodes::report(admin))),
        ["placement"] => json(admin.placement.read(kv).await?.0),
        ["members"] => json(members::report(&admin.host, &admin.nodes.cluster())),
        ["certificates", "revoked"] => json(pki::revoked(kv).await?),
        ["builds", ..] => Box::pin(read_build(admin, words)).await,
        ["payouts"] => json(payouts::report(admin).await?),
        ["payer", "check"] => json(Box::pin(payouts::check(admin)).await?),
        ["watch"] => json(Box::pin(watch::report(admin)).await?),
        ["packets", id] => json(support::packet(admin, parse(id)?).await?),
        ["orders", id] => json(reports::payee(kv, id).await?),
        ["event"] => json(record::report(admin).await?),
        ["events"] => json(history::list(admin).await?),
        ["events", build] => json(history::show(admin, parse(build)?).await?),
        ["journal", from] => json(journal::page(kv, parse(from)?).await?),
        ["people"] => {
            let people = people::all(kv).await?.into_iter();
            json(people.map(|(name, person)| (name, person.record)).collect::<BTreeMap<_, _>>())
        }
        ["approvals"] => json(approvals::report(kv, admin.clock.now()).await?),
        ["sessions"] => json(sessions::report(kv).await?),
        ["sessions", "view"] => json(sessions::view(&admin.access)?),
        ["resources"] => json(resources::report(kv).await?),
        ["resources", which @ ("held" | "verified")] => {
            let record = resources::report(kv).await?.record;
            local(|| Ok(admin.resources.stored(&record, *which == "verified")))
        }
        ["snapshot"] => Ok(saver::save(admin).await?.into_response()),
        _ => Err(unknown(words)),
    }
}

async fn read_build(admin: &AdminContext, words: &[&str]) -> Result<Response> {
    let kv = &*admin.kv;
    match words {
        ["builds", build] => local(|| {
            // Files are worth nothing to a node without its keys.
            let edition: Edition = parse(build)?;
            admin.store.unwrap_keys(edition.build)?;
            admin.store.check_secrets(edition)?;
            admin.store.verified(edition)
        }),
        ["builds", build, "roster"] => local(|| admin.roster(parse::<Edition>(build)?)),
        ["builds", build, "keys"] => json(keys::show(kv, parse(build)?).await?),
        ["builds", build, "journals"] => local(|| admin.journals.stored(parse(build)?)),
        ["builds", build, "journals", chunk] => bytes(|| admin.journals.read(parse(build)?, parse(chunk)?)),
        ["builds", build, "deletion"] => json(admin.janitor.clearance(parse(build)?, admin.report().serving)),
        ["builds", build, "balances"] => json(balances::read(kv, parse(build)?).await?),
        ["builds", build, "statement"] => json(support::statement(admin, parse(build)?).await?),
        ["builds", build, "opens", id] => json(support::opens(admin, parse(build)?, id).await?),
        ["builds", build, "logins", user] => {
            json(support::login(admin, parse(build)?, UserId(parse(user)?)).await?)
        }
        ["builds", build, "wins", user] => {
            json(support::wins(admin, parse(build)?, UserId(parse(user)?)).await?)
        }
        ["builds", build, "purses", user] => json(reports::purse(kv, parse(build)?, user).await?),
        ["builds", build, "holds", user] => json(reports::hold(kv, parse(build)?, user).await?),
        ["builds", build, "participants"] => local(|| crate::event::participants::read(admin, parse(build)?)),
        ["builds", build, "traffic"] => local(|| crate::event::traffic::saved(&admin.store, parse(build)?)),
        ["builds", build, "node-keys"] => {
            local(|| Ok(admin.store.missing_keys(admin.cluster.node(admin.node)?, parse(build)?)))
        }
        _ => Err(unknown(words)),
    }
}

async fn change(
    admin: &AdminContext,
    (method, words): (&str, &[&str]),
    body: &[u8],
    by: &str,
) -> Result<Response> {
    let kv = &*admin.kv;
    let now = admin.clock.now();
    let queue = &admin.payments.queue;
    match (method, words) {
        ("POST", ["zones", zone, verb @ ("failover" | "restore")]) => {
            let wanted = if *verb == "restore" { ZoneState::Active } else { ZoneState::Failed };
            json(zones::operate(admin, parse(zone)?, wanted, &parse_json(body)?).await?)
        }
        ("POST", ["zones", zone, "record"]) => {
            json(zones::take_record(admin, parse(zone)?, parse_json(body)?).await?)
        }
        ("POST", ["drain"]) => json(members::drain(&admin.host, &admin.drained, &parse_json(body)?).await),
        ("POST", ["nodes"]) => json(Box::pin(nodes::change(admin, &parse_json(body)?)).await?),
        ("POST", ["watch", sender]) => json(Box::pin(watch::beat(admin, sender, body)).await?),
        ("POST", ["rebalance"]) => json(members::rebalance(&admin.host).await),
        ("POST", ["members", node]) => {
            let cluster = admin.nodes.cluster();
            json(members::change(&admin.host, cluster.node(parse(node)?)?, &parse_json(body)?).await?)
        }
        ("POST", ["placement"]) => {
            json(Box::pin(admin.placement.change(kv, &admin.cluster, &parse_json(body)?)).await?)
        }
        ("POST", ["queue", "redrive"]) => {
            check_redrive(kv).await?;
            json(redrive(queue).await?)
        }
        ("POST", ["queue", "purge"]) => {
            json(write_off(queue, kv, parse_json::<PurgeRequest>(body)?.letters, now).await?)
        }
        ("POST", ["certificates", "revoked"]) => json(pki::revoke(kv, &parse_json(body)?, by, now).await?),
        ("POST", ["reinstatement"]) => json(Box::pin(amend::reinstate(admin, &parse_json(body)?)).await?),
        ("PUT", ["event"]) => json(activate::activate(admin, &parse_json(body)?).await?),
        ("POST", ["event"]) => json(record::change(admin, &parse_json(body)?).await?),
        ("POST", ["builds", build, "review"]) => json(holds::review(admin, parse(build)?, body, by).await?),
        // The guard has written it down.
        ("POST", ["disclosures"]) => parse_json::<Disclosure>(body).and_then(|_| json(true)),
        (_, ["builds", ..]) => Box::pin(change_build(admin, (method, words), body)).await,
        (_, ["people" | "approvals" | "agendas" | "invitations" | "recovery-key", ..]) => {
            Box::pin(change_authority(admin, words, body, by)).await
        }
        // What a treasurer's machine does: the guard has judged it, and written it down.
        ("POST", ["money"]) => json(deeds::conclude(admin.bookkeeper(), by, &parse_json(body)?).await?),
        ("POST", ["sessions"]) => json(sessions::change(kv, &parse_json(body)?, now).await?),
        ("POST", ["resources"]) => json(admin.resources.change(kv, &parse_json(body)?, now).await?),
        ("PUT", ["resources", "manifest"]) => {
            let pushed = parse_json::<SignedManifest>(body)?;
            let record = resources::report(kv).await?.record;
            local(|| admin.resources.take(&pushed, record))
        }
        _ => Err(unknown(words)),
    }
}

async fn change_build(
    admin: &AdminContext,
    (method, words): (&str, &[&str]),
    body: &[u8],
) -> Result<Response> {
    let kv = &*admin.kv;
    match (method, words) {
        ("PUT", ["builds", build, "roster"]) => {
            let PushedRoster { roster, signature } = parse_json(body)?;
            local(|| admin.store.put_roster(parse(build)?, roster.as_bytes(), &signature))
        }
        ("POST", ["builds", build, "amounts"]) => {
            let build = parse(build)?;
            let settler = admin.payments.settler().filter(|settler| settler.serves(build));
            let settler = settler.context(ErrorKind::Unavailable, "this node does not settle that build")?;
            json(late_opens::amounts(&settler, &parse_json::<Vec<String>>(body)?)?)
        }
        ("PUT", ["builds", build, "keys"]) => {
            let list = control::decode::<KeyList>("the key list", body);
            let list = list.context(ErrorKind::Invalid, "invalid request body")?;
            json(keys::install(kv, parse(build)?, &list).await?)
        }
        ("POST", ["builds", build, "keys", verb @ ("revoke" | "activate")]) => {
            let verb = if *verb == "revoke" { Verb::Revoke } else { Verb::Activate };
            json(change_keys(admin, parse(build)?, verb, &parse_json(body)?).await?)
        }
        ("PUT", ["builds", build, "node-keys"]) => Box::pin(put_keys(admin, parse(build)?, body)).await,
        ("POST", ["builds", build, "holds"]) => json(holds::hold(admin, parse(build)?, body).await?),
        ("POST", ["builds", build, "holds", "lift"]) => json(holds::lift(admin, parse(build)?, body).await?),
        _ => Err(unknown(words)),
    }
}

async fn change_authority(admin: &AdminContext, words: &[&str], body: &[u8], by: &str) -> Result<Response> {
    let kv = &*admin.kv;
    let now = admin.clock.now();
    match words {
        ["people"] => json(people::put(kv, &parse_json(body)?, now).await?),
        ["recovery-key"] => json(parse_json::<Withdrawal>(body)?.record(kv).await?),
        ["approvals", id] => json(invitations::approve(kv, id, by, now).await?),
        ["approvals", id, "decline"] => {
            let request = if body.is_empty() { DeclineRequest::default() } else { parse_json(body)? };
            json(approvals::decline(kv, id, by, &request.reason, now).await?)
        }
        // The guard has found or begun its approval.
        ["agendas"] => json(true),
        ["invitations"] => json(invitations::invite(kv, parse_json(body)?, by, now).await?),
        _ => Err(unknown(words)),
    }
}

async fn put_keys(admin: &AdminContext, edition: Edition, body: &[u8]) -> Result<Response> {
    // A parser's error may quote the request, and would bring a key into the journal.
    let keys =
        serde_json::from_slice(body).ok().context(ErrorKind::Invalid, "the request holds no node's keys")?;
    admin::money::deletion::check_kept(&*admin.kv, edition.build).await?;
    let event = access::records::event_of(&*admin.kv, edition.build).await?;
    let signer = event.map(|event| event.record.signer);
    local(|| admin.store.put_keys(admin.cluster.node(admin.node)?, edition, &keys, signer))
}

/// Pins groups for a snapshot, or streams one of them. Only a first voter may ask, because they hold all data.
async fn pins(
    admin: &AdminContext,
    caller: Option<&Subject>,
    words: &[&str],
    body: Body,
) -> Result<Response> {
    let is_voter = |caller: &Subject| admin.cluster.voters().iter().any(|(voter, _)| caller.is_node(*voter));
    ErrorKind::Denied
        .unless(caller.is_none_or(is_voter), || "only a zone's first voter may pin groups".to_owned())?;
    match words {
        [_, name] => {
            let request = parse_json(&receive(words, body).await?)?;
            json(admin.pins.pin(&admin.host, parse(name)?, &request).await?)
        }
        [_, name, group] => {
            Ok(saver::part(admin.pins.take(parse(name)?, GroupId(parse(group)?))?).into_response())
        }
        _ => Err(unknown(words)),
    }
}

async fn change_keys(
    admin: &AdminContext,
    build: BuildId,
    verb: Verb,
    request: &KeysRequest,
) -> Result<KeysReport> {
    // A key that has leaked is revoked without the manifest, too.
    let of = request.nodes.is_empty().then_some(&request.keys);
    let manifest = admin.manifest(admin.edition(build).await?).ok();
    let named = manifest.map(|(manifest, ..)| Stake::of(&manifest, of));
    Ok(KeysReport { named, ..keys::change(&*admin.kv, build, verb, request).await? })
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PushedRoster {
    roster: String,
    signature: String,
}

/// Writes a file as it comes: however many are pushed, none is held in memory.
async fn take_in(mut arrival: Arrival, body: Body) -> Result<()> {
    // Each write starts a thread while those of the writes before wait for a processor, and TLS brings 16 KiB
    // a piece.
    const WRITE_BYTES: usize = 512 << 10;
    let mut pieces = body.into_data_stream();
    let mut unwritten = Vec::new();
    while let Some(piece) = pieces.next().await {
        unwritten.extend_from_slice(&piece.context(ErrorKind::Invalid, "receiving the file")?);
        if WRITE_BYTES <= unwritten.len() {
            arrival = off_the_scheduler(|| arrival.append(&unwritten))?;
            unwritten.clear();
        }
    }
    off_the_scheduler(|| arrival.append(&unwritten)?.finish())
}

fn json<T: Serialize>(answer: T) -> Result<Response> {
    Ok(Json(answer).into_response())
}

/// Answers with what reading and writing files on this node brings.
fn local<T: Serialize>(work: impl FnOnce() -> Result<T>) -> Result<Response> {
    json(off_the_scheduler(work)?)
}

/// Answers with the content of a file on this node.
fn bytes<T: IntoResponse>(read: impl FnOnce() -> Result<T>) -> Result<Response> {
    Ok(off_the_scheduler(read)?.into_response())
}

fn parse<T: std::str::FromStr>(text: &str) -> Result<T>
where
    T::Err: std::fmt::Display,
{
    text.parse().map_err(|error: T::Err| OpError::new(ErrorKind::Invalid, error.to_string()))
}
