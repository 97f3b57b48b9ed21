//! Decides who may do what on the admin port, and has every command leave its entries in the journal.
//!
//! ```text
//!   request -> its row in world::rights -> identify -> a deed for two treasurers? -> entry -> work -> entry with the outcome
//! ```
//! Invariants: a call without a row reaches no endpoint. A caller is judged by the head before a byte of the body is read. No command acts before its entry
//! stands. It ends although its caller has gone, so that its outcome is known.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use access::records;
use admin::api::{
    ActivateRequest, EventRequest, KeysRequest, Letters, PurgeRequest, SessionsRequest, Stake, Step,
};
use admin::error::{Context, ErrorKind, OpError, Result};
use admin::journal::{Command, End, Note, Outcome, noted};
use admin::keys::names;
use admin::people::{MoneyRequest, MoneyStep, PersonRequest};
use axum::body::{Body, Bytes};
use axum::extract::Request;
use axum::http::Method;
use axum::http::request::Parts;
use axum::response::Response;
use kvsvr::api::{Kv, KvError};
use parking_lot::Mutex;
use payment::ledger::AccountKind;
use payment::refund::accounts;
use percent_encoding::percent_decode_str;
use serde::Deserialize;
use ticket::control::{EventState, encode};
use ticket::digest::Digest;
use ticket::id::{BuildId, KeyId};
use ticket::money::Fen;
use world::net::{AuthThrottle, PeerIdentity, Source};
use world::rights::{PortKind, Right};
use world::subject::PersonRole::{Operator, Treasurer};
use world::subject::{PersonRole, Subject};
use world::{Clock, NodeId};

use crate::context::{parse_json, receive};
use crate::journal;
use crate::people::{self, ADMIN, ANYBODY, CREDIT, Deed, PURGE, People};
use crate::rights;

/// Different wrong tokens that one address may send at once. Then none of its tokens is looked at.
const WRONG_TOKENS_MAX: u32 = 50;
/// Time after which it may send another one.
const WRONG_TOKEN_EVERY: Duration = Duration::from_secs(1);
const WRONG_TOKENS_KEPT: usize = 16;
/// Time for which people are known before they are read again.
const KNOWN_FOR: Duration = Duration::from_secs(1);
const READ_WITHIN: Duration = Duration::from_secs(1);
/// Without a quorum no command is carried out, and operators hear it within 5 s.
const BEGUN_WITHIN: Duration = Duration::from_secs(3);
/// Characters of a request, an error or a change that an entry keeps.
const TEXT_MAX: usize = 2_000;
const CHANGES_MAX: usize = 50;

pub(super) fn unknown(words: &[&str]) -> OpError {
    let message = format!("the admin port has no endpoint {} for this method", words.join("/"));
    OpError::new(ErrorKind::NotFound, message)
}

pub(super) struct Guard {
    node: NodeId,
    kv: Arc<dyn Kv>,
    clock: Arc<dyn Clock>,
    /// The cluster's own token. With `None` nobody needs one.
    token: Option<String>,
    /// True if what moves or ends money takes two treasurers.
    takes_two: bool,
    worth: Worth,
    known: tokio::sync::Mutex<Known>,
    wrong: Mutex<AuthThrottle>,
    last_wrong: Mutex<VecDeque<Digest>>,
}

/// Returns the packets of a build: those under some data keys, or all.
pub(super) type Worth = Box<dyn Fn(BuildId, Option<&BTreeSet<KeyId>>) -> Result<Stake> + Send + Sync>;

#[derive(Default)]
struct Known {
    read_at: Option<Duration>,
    people: Option<Arc<People>>,
}

/// A call that its caller may make.
pub(super) struct Call {
    pub method: Method,
    pub path: String,
    pub body: Body,
    /// Name of the caller.
    pub by: String,
    /// Holder of the certificate, if the connection names one.
    pub holder: Option<Subject>,
}

pub(super) fn words(path: &str) -> Vec<&str> {
    path.strip_prefix("/v1/").unwrap_or(path).split('/').collect()
}

struct Caller {
    name: String,
    role: PersonRole,
    from: Source,
}

impl Caller {
    fn check(&self, least: PersonRole) -> Result<()> {
        ErrorKind::Denied.unless(least <= self.role, || {
            let Caller { name, role, .. } = self;
            format!("{name} is {role}, and this takes the role {least}: see `hongbao person list`")
        })
    }
}

/// Fields that many requests have.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Asked {
    reason: String,
    dry_run: bool,
}

impl Guard {
    pub fn new(
        (node, kv, clock): (NodeId, Arc<dyn Kv>, Arc<dyn Clock>),
        token: Option<String>,
        treasurers: u8,
        worth: Worth,
    ) -> Arc<Guard> {
        let wrong = Mutex::new(AuthThrottle::new(WRONG_TOKENS_MAX, WRONG_TOKEN_EVERY));
        let takes_two = people::takes_two(treasurers, token.as_deref());
        let (known, last_wrong) = Default::default();
        Arc::new(Guard { node, kv, clock, token, takes_two, worth, known, wrong, last_wrong })
    }

    /// Has `work` done for a request, if its caller may make it.
    pub async fn pass<F>(
        self: Arc<Guard>,
        request: Request,
        work: impl FnOnce(Call) -> F + Send + 'static,
    ) -> Result<Response>
    where
        F: Future<Output = Result<Response>> + Send + 'static,
    {
        let (head, body) = request.into_parts();
        let (method, path) = (head.method.clone(), head.uri.path().to_owned());
        let words = words(&path);
        let holder = rights::caller(&head.extensions).cloned();
        let right = PortKind::Admin.right(method.as_str(), &path);
        let role = match right {
            Some(Right::Unrecorded(role) | Right::Command(role)) => role,
            Some(Right::Anybody | Right::Certified(..)) => {
                if let (Some(Right::Certified(nodes, people)), Some(caller)) = (right, &holder) {
                    let allowed = rights::permit((nodes, people), caller, || format!("{method} {path}"));
                    allowed.map_err(|denied| OpError::new(ErrorKind::Denied, denied))?;
                }
                return work(Call { method, path, body, by: ANYBODY.to_owned(), holder }).await;
            }
            _ => return Err(unknown(&words)),
        };
        let caller = self.identify(&head).await?;
        caller.check(role)?;
        if !matches!(right, Some(Right::Command(_))) {
            return work(Call { method, path, body, by: caller.name, holder }).await;
        }
        let body = receive(&words, body).await?;
        let deed = self.deed(&method, &words, &body).await?;
        caller.check(if deed.is_some() { Treasurer } else { role })?;
        let deed = deed.filter(|_| self.takes_two);
        let mut asked: Asked = serde_json::from_slice(&body).unwrap_or_default();
        if let Some(reason) = head.uri.query().and_then(|query| query.strip_prefix("reason=")) {
            asked.reason = percent_decode_str(reason).decode_utf8_lossy().into_owned();
        }
        let is_trial = asked.dry_run
            && matches!(words[..], ["event" | "zones" | "drain" | "members", ..] | ["builds", _, "keys", _]);
        let call = Call { method, path, body: Body::from(body.clone()), by: caller.name.clone(), holder };
        if is_trial {
            return work(call).await;
        }
        let acting = async move { self.carry_out(caller, (deed, asked.reason), (call, body), work).await };
        tokio::spawn(acting).await.context(ErrorKind::Other, "the command ended in a panic")?
    }

    /// Turns the identity that a caller proves into a name and a role: by a token of one's own, by a certificate, or by the
    /// cluster's token. Every way to prove one belongs here.
    async fn identify(&self, head: &Parts) -> Result<Caller> {
        let from: Source = head.extensions.get().copied().unwrap_or_default();
        let certified = match head.extensions.get::<Arc<PeerIdentity>>().map(|identity| &identity.subject) {
            Some(Subject::Person { name, role }) => Some((name.clone(), *role)),
            // Whoever has broken into a machine has the cluster's token, too.
            Some(Subject::Node { node, .. }) if self.token.is_some() => {
                let message = format!("{node} is a node, and people give commands: use your own certificate");
                return Err(OpError::new(ErrorKind::Denied, message));
            }
            _ => None,
        };
        let given = head.headers.get("authorization").and_then(|value| value.to_str().ok());
        // Digests are compared, so that the time taken says nothing about the token.
        let given = given.and_then(|value| value.strip_prefix("Bearer ")).map(|it| Digest::of(it.as_bytes()));
        let is_held_up = given.is_some() && self.wrong.lock().is_held_up(from, self.clock.uptime());
        ErrorKind::Unavailable.unless(!is_held_up, || {
            format!("too many wrong tokens came from {from}: end what sends them, and repeat in a second")
        })?;
        let unnamed = |name: &str| Some((name.to_owned(), Treasurer));
        let found = match (&self.token, given) {
            (None, _) => certified.or_else(|| unnamed(ANYBODY)),
            (Some(_), None) => certified,
            (Some(own), Some(given)) if given == Digest::of(own.as_bytes()) => {
                certified.or_else(|| unnamed(ADMIN))
            }
            (Some(_), Some(given)) => {
                let (people, now) = (self.people().await?, self.clock.now());
                let mut known = people.iter().map(|(name, person)| (name, &person.record));
                let found = known.find(|(_, person)| person.token == given && now < person.expires_ms);
                if let Some((name, person)) = found {
                    return Ok(Caller { name: name.clone(), role: person.role, from });
                }
                None
            }
        };
        let Some((name, role)) = found else {
            if let Some(given) = given {
                self.count_guess(given, from);
            }
            let message = "the admin token is missing, wrong or expired: see admin_token_file in cluster.toml, or set \
                           HONGBAO_TOKEN_FILE to the file with yours";
            return Err(OpError::new(ErrorKind::Denied, message));
        };
        // Every node has the cluster's token, and who has the authority's key can issue any certificate: they make
        // treasurers, and are none once there are two.
        let is_operator = role == Treasurer
            && self.takes_two
            && (head.method.is_safe()
                || !self.people().await.is_ok_and(|people| people::treasurers(&people) < 2));
        Ok(Caller { name, role: if is_operator { Operator } else { role }, from })
    }

    /// Counts a wrong token, unless it came a short while ago: a script that repeats an expired one guesses nothing, and
    /// must not keep the operators on its machine from `pause`.
    fn count_guess(&self, token: Digest, from: Source) {
        let mut last = self.last_wrong.lock();
        if last.contains(&token) {
            return;
        }
        last.truncate(WRONG_TOKENS_KEPT - 1);
        last.push_front(token);
        if self.wrong.lock().begin(from, self.clock.uptime()) {
            tracing::warn!(source = %from, "a request with a wrong token was refused");
        }
    }

    /// Returns everybody who is known. When KvSvr does not answer, the last ones stay.
    async fn people(&self) -> Result<Arc<People>> {
        let mut known = self.known.lock().await;
        if known.read_at.is_none_or(|at| at + KNOWN_FOR <= self.clock.uptime()) {
            match tokio::time::timeout(READ_WITHIN, people::all(&*self.kv)).await {
                Ok(Ok(people)) => known.people = Some(Arc::new(people)),
                _ => tracing::info!("KvSvr does not say who operates this cluster"),
            }
            known.read_at = Some(self.clock.uptime());
        }
        let cure = "repeat the command when two of three zones serve";
        known
            .people
            .clone()
            .context(ErrorKind::Unavailable, format_args!("your token cannot be checked: {cure}"))
    }

    /// Returns in words what a command does, if it is one that a second treasurer has to agree to.
    async fn deed(&self, method: &Method, parts: &[&str], body: &[u8]) -> Result<Option<Deed>> {
        let worth = |build, keys: Option<&_>| match self.takes_two {
            true => (self.worth)(build, keys).map(|stake| stake.to_string()),
            false => Ok(String::new()),
        };
        let deed = match (method, parts) {
            (&Method::PUT, ["event"]) => {
                let ActivateRequest { event, accept, .. } = parse_json(body)?;
                let worth = worth(event.build, None)?;
                let aside =
                    if accept.is_empty() { String::new() } else { format!(", setting aside {accept:?}") };
                format!("activate event {} of build {}{aside}: {worth}", event.event, event.build)
            }
            (&Method::POST, ["event"]) => {
                let EventRequest { event, step, .. } = parse_json(body)?;
                let reopens = step == Step::Resume
                    && records::event(&*self.kv)
                        .await?
                        .is_some_and(|active| active.record.state == EventState::Closed);
                let deed = match step {
                    Step::Close { grace_ms: None } => format!("close event {event}"),
                    Step::Close { grace_ms: Some(ms) } => {
                        format!("close event {event}, with {ms} ms left for opens")
                    }
                    Step::Resume if reopens => format!("open event {event} again"),
                    Step::End => format!("end event {event} for good, and refund what is left"),
                    _ => return Ok(None),
                };
                let standing = tokio::time::timeout(READ_WITHIN, self.standing()).await;
                return Ok(Some((deed, standing.ok().flatten())));
            }
            (&Method::POST, ["builds", build, "keys", "activate"]) => {
                let KeysRequest { keys, nodes, revision, .. } = parse_json(body)?;
                // A node may claim any packet.
                let (of, most) = if nodes.is_empty() { (Some(&keys), "") } else { (None, "at most ") };
                let worth = worth(build.parse().context(ErrorKind::Invalid, "the build")?, of)?;
                let (keys, list) = (names(&keys, &nodes), revision.unwrap_or_default());
                format!("let revoked keys {keys} of build {build} be used again (list {list}): {most}{worth}")
            }
            (&Method::POST, ["money"]) => {
                let MoneyRequest { build, step, .. } = parse_json(body)?;
                let MoneyStep::Credit { accept, pending } = step else { return Ok(None) };
                let spite = if accept.is_empty() { "" } else { " in spite of " };
                let deed = format!("{CREDIT} of build {build}{spite}{}", accept.join(", "));
                return Ok(Some((deed, Some(format!("{pending} just now, by the asker's count")))));
            }
            (&Method::POST, ["queue", "purge"]) => {
                let Letters { digest, stake } = parse_json::<PurgeRequest>(body)?.letters;
                format!("{PURGE} {digest}, whose users are never paid: {stake}")
            }
            // Who signs sessions wins as many packets as he likes.
            (&Method::POST, ["sessions"]) => match parse_json(body)? {
                SessionsRequest::Add { id, key, .. } => {
                    format!("let key {id} act as any user: {}", String::from_utf8_lossy(&encode(&key)))
                }
                SessionsRequest::AddIssuer { id, issuer, .. } => {
                    let digest = Digest::of(&encode(&issuer));
                    format!("let {id} act as any user: {issuer}, keys {} (digest {digest})", issuer.keys)
                }
                SessionsRequest::Retire { .. } | SessionsRequest::Revoke { .. } => return Ok(None),
            },
            (&Method::PUT, ["people"]) => {
                let PersonRequest { name, role, token, days } = parse_json(body)?;
                // The first treasurer has no other one to ask. This node may not know yet that there is one.
                let takes_two = self.takes_two && role == Treasurer && days > 0;
                if !takes_two || people::treasurers(&people::all(&*self.kv).await?) == 0 {
                    return Ok(None);
                }
                format!("make {name} a treasurer for {days} days, by the token with digest {token}")
            }
            _ => return Ok(None),
        };
        Ok(Some((deed, None)))
    }

    /// Returns in words what the active event is worth, and what of that is left, for a second treasurer. A figure
    /// that cannot be had holds up nothing.
    async fn standing(&self) -> Option<String> {
        if !self.takes_two {
            return None;
        }
        let build = records::event(&*self.kv).await.ok()??.record.build;
        let (worth, (books, _)) =
            ((self.worth)(build, None).ok()?, accounts(&*self.kv, build.tag()).await.ok()?);
        let mut escrow = books.iter().filter(|(account, _)| account.kind == AccountKind::Escrow);
        let left = Fen::new(escrow.try_fold(0_i64, |sum, (_, fen)| sum.checked_add(fen))?.try_into().ok()?);
        Some(format!("of {worth}, {left} yuan are in packets that nobody has opened just now"))
    }

    /// Carries a command out between its two entries.
    async fn carry_out<F: Future<Output = Result<Response>>>(
        &self,
        caller: Caller,
        (deed, reason): (Option<Deed>, String),
        (call, body): (Call, Bytes),
        work: impl FnOnce(Call) -> F,
    ) -> Result<Response> {
        let (reason, now) = (beginning(reason), self.clock.now());
        let approved = match deed {
            Some(deed) => people::approver(&*self.kv, &caller.name, deed, &reason, now).await.map(Some),
            None => Ok(None),
        };
        let begun = Command {
            by: caller.name,
            role: caller.role,
            from: caller.from.to_string(),
            call: format!("{} {}", call.method, call.path),
            request: String::from_utf8_lossy(&body[..body.len().min(TEXT_MAX)]).into_owned(),
            reason,
            approved_by: approved.as_ref().ok().cloned().flatten(),
        };
        // Whatever became of the entry, nothing else has been done.
        let written = tokio::time::timeout(BEGUN_WITHIN, self.write(Note::Begun(begun))).await;
        let late = |_| Err(KvError::Unavailable("the journal takes no entry".to_owned()).into());
        let of = written.unwrap_or_else(late).map_err(OpError::of_read)?;
        let elsewhere =
            if call.path == "/v1/money" { parse_json(&body).ok().map(end_elsewhere) } else { None };
        let is_asked = approved.as_ref().is_err_and(|error| error.kind == ErrorKind::Refused);
        let (answer, changes) = noted(async {
            approved.map_err(OpError::of_read)?;
            work(call).await
        })
        .await;
        let End { outcome, message, changes } =
            elsewhere.filter(|_| answer.is_ok()).unwrap_or_else(|| End::of(&answer, changes));
        let mark = (CHANGES_MAX < changes.len()).then(|| journal::LEFT_OUT.to_owned());
        let changes = changes.into_iter().take(CHANGES_MAX).map(beginning).chain(mark).collect();
        let outcome = if is_asked { Outcome::Asked } else { outcome };
        let end = End { outcome, message: beginning(message), changes };
        if let Err(error) = self.write(Note::Ended { of, end: end.clone() }).await {
            tracing::error!(entry = of, ?end, %error, "the journal lacks the outcome of a command");
        }
        answer
    }

    async fn write(&self, note: Note) -> Result<u64> {
        journal::write(&*self.kv, self.node, self.clock.now(), note).await
    }
}

/// Returns the outcome of work that runs on a treasurer's machine, as far as that has told it.
fn end_elsewhere(request: MoneyRequest) -> End {
    match request.step {
        MoneyStep::Credited(end) | MoneyStep::Refunded(end) => end,
        MoneyStep::Credit { .. } => {
            let message = "it goes on at the treasurer's machine: a later entry says how it ended".to_owned();
            End { outcome: Outcome::Unknown, message, changes: Vec::new() }
        }
    }
}

fn beginning(text: String) -> String {
    if text.len() <= TEXT_MAX { text } else { text.chars().take(TEXT_MAX).collect() }
}

#[cfg(test)]
#[path = "guard_test.rs"]
mod tests;
