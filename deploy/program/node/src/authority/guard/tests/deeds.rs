//! Every kind of deed, through the guard and its real endpoint: it takes an approval, can be repeated, and
//! cannot be done a second time with that approval.

mod agendas;
mod cards;
mod figures;
mod identities;
mod payouts;
mod starts;

use std::collections::BTreeMap;

use access::records;
use admin::api::{ActivateRequest, EventRequest, Stake, Step};
use admin::security::journal::{acts, check};
use admin::security::keys::{self, Verb};
use admin::security::people::{ApprovalState, PersonRequest};
use axum::http::StatusCode;
use axum::response::IntoResponse;
use kvsvr::testing::LocalKv;
use serde_json::{Value, json};
use ticket::control::{EVENT_KEY, EventRecord, EventState, SESSIONS_KEY, encode};
use ticket::edition::Edition;
use ticket::id::BuildId;
use ticket::keys::KeyList;
use ticket::login::{IssuerSettings, KeySource, KeyUrl};
use ticket::manifest::Manifest;
use ticket::money::Fen;
use ticket::sessions::SessionRecord;
use ticket::sign::SigningKey;
use world::UnixMs;
use world::clock::ManualClock;
use world::net::PeerIdentity;

use super::super::*;
use crate::approvals::tests::id_in;
use crate::authority::deeds::{self, Worth};
use crate::authority::people::ADMIN;
use crate::context::parse_json;
use crate::event::record;
use crate::event::steer::tests::{event, roster};
use crate::logins::sessions;
use crate::payouts::balances::{Bookkeeper, Plans};
use crate::payouts::rules::Asker;
use crate::payouts::testing::mandates;

/// Within the first slot of [`event`].
const NOW: UnixMs = UnixMs(120);
const BUILD: BuildId = BuildId([1; 16]);
const NEXT_BUILD: BuildId = BuildId([2; 16]);

/// Fate of a request that has passed the guard.
#[derive(Clone, Copy)]
enum Fate {
    Answered,
    LostBefore,
    LostAfter,
}

/// A cluster with the treasurers ada and bob, whose tokens are their names.
struct Office {
    kv: Arc<LocalKv>,
    clock: Arc<ManualClock>,
    guard: Arc<Guard>,
    /// The manifests that the node holds in place of the default one, with their digests.
    plans: Arc<Mutex<BTreeMap<Edition, (Manifest, Digest)>>>,
}

struct DefaultPlans;

impl Plans for DefaultPlans {
    fn load(&self, edition: Edition) -> Result<(Manifest, Digest)> {
        Ok(agendas::manifest(edition.build))
    }
}

async fn endpoint(kv: &Arc<LocalKv>, call: Call, now: UnixMs) -> Result<()> {
    let mandates = mandates(kv);
    let kv = &**kv;
    let words = words(&call.path);
    let body = receive(&words, call.body).await?;
    match (call.method.as_str(), &*words) {
        ("PUT", ["event"]) => {
            let request: ActivateRequest = parse_json(&body)?;
            kv.put(EVENT_KEY.as_bytes(), &encode(&request.event)).await?;
        }
        (_, ["event"]) => {
            let node = "a1".parse().expect("a node");
            record::take(kv, node, &parse_json(&body)?, |_| Ok(roster()), now).await?;
        }
        (_, ["builds", _, "keys", verb]) => {
            let verb = if *verb == "revoke" { Verb::Revoke } else { Verb::Activate };
            keys::change(kv, BUILD, verb, &parse_json(&body)?).await?;
        }
        (_, ["sessions"]) => _ = sessions::change(kv, &parse_json(&body)?, now).await?,
        (_, ["people"]) => _ = people::put(kv, &parse_json(&body)?, now).await?,
        (_, ["money"]) => {
            deeds::conclude(Bookkeeper { kv, plans: &DefaultPlans, now }, &call.by, &parse_json(&body)?)
                .await?;
        }
        (_, ["payouts"]) => _ = mandates.take(&parse_json(&body)?, Asker::new(&call.by, None), now).await?,
        (_, ["queue", "purge"] | ["agendas"]) => {}
        _ => return Err(unknown(&words)),
    }
    Ok(())
}

impl Office {
    async fn new(state: EventState) -> Office {
        let kv = Arc::new(journal::tests::unguarded());
        let clock = Arc::new(ManualClock::at(NOW));
        for name in ["ada", "bob"] {
            people::put(&*kv, &treasurer(name), NOW).await.expect("added");
        }
        let plans: Arc<Mutex<BTreeMap<Edition, (Manifest, Digest)>>> = Arc::default();
        let held = Arc::clone(&plans);
        let manifest = move |edition: Edition| {
            held.lock().get(&edition).cloned().unwrap_or_else(|| agendas::manifest(edition.build))
        };
        let read = manifest.clone();
        let worth: Worth =
            Box::new(move |edition, _| Ok(Stake { packets: 3, fen: read(edition).0.amount_fen }));
        let node = "a1".parse().expect("a node");
        let guard = Guard::new(
            (node, kv.clone(), clock.clone()),
            Some(ADMIN.to_owned()),
            2,
            Builds { worth, manifest: Box::new(move |edition| Ok(manifest(edition))) },
            mandates(&kv),
            Proofs::default(),
        );
        let office = Office { kv, clock, guard, plans };
        office.install(BUILD, state).await;
        office
    }

    async fn install(&self, build: BuildId, state: EventState) {
        let opens_until = (state == EventState::Closed).then_some(1);
        let record = EventRecord { build, ..event(state, opens_until) };
        self.kv.put(EVENT_KEY.as_bytes(), &encode(&record)).await.expect("put");
    }

    async fn event(&self) -> EventRecord {
        records::event(&*self.kv).await.expect("read").expect("an event").record
    }

    /// Sends a request of ada's.
    async fn send_to_fate(&self, call: &str, body: &Value, fate: Fate) -> Result<()> {
        let (method, path) = call.split_once(' ').expect("method and path");
        let request = Request::builder().method(method).uri(path).header("authorization", "Bearer ada");
        let request = request.body(Body::from(body.to_string())).expect("a request");
        let kv = self.kv.clone();
        let now = self.clock.now();
        let work = move |call| async move {
            if !matches!(fate, Fate::LostBefore) {
                endpoint(&kv, call, now).await?;
            }
            ErrorKind::Unknown.unless(matches!(fate, Fate::Answered), || "no answer".to_owned())?;
            Ok(StatusCode::OK.into_response())
        };
        self.guard.clone().pass(request, work).await.map(drop)
    }

    async fn send(&self, call: &str, body: &Value) -> Result<()> {
        self.send_to_fate(call, body, Fate::Answered).await
    }

    /// Sends a request that lacks an approval, and returns the refusal.
    async fn ask(&self, call: &str, body: &Value) -> String {
        let refusal = self.send(call, body).await.expect_err("ada is alone");
        assert_eq!(refusal.kind, ErrorKind::Refused, "{refusal}");
        assert!(refusal.message.contains("a second treasurer must approve"), "{refusal}");
        assert_eq!(self.last_approver().await, None);
        refusal.message
    }

    /// Has bob approve a request, and returns its id.
    async fn approve(&self, call: &str, body: &Value) -> String {
        let id = id_in(&self.ask(call, body).await).to_owned();
        approvals::approve(&*self.kv, &id, "bob", self.clock.now()).await.expect("approved");
        id
    }

    async fn do_together(&self, call: &str, body: &Value) {
        self.approve(call, body).await;
        self.send(call, body).await.expect("approved");
    }

    async fn state(&self, id: &str) -> ApprovalState {
        approvals::list(&*self.kv, self.clock.now()).await.expect("read")[id].state
    }

    async fn last_approver(&self) -> Option<String> {
        let page = journal::page(&*self.kv, 0).await.expect("read");
        acts(check(&page.entries).expect("sound")).pop().expect("an entry").command.approved_by
    }

    /// Returns all records that deeds change.
    async fn records(&self) -> Vec<(Bytes, Bytes)> {
        let pairs = self.kv.range(b"hongbao/").await.expect("read").pairs.into_iter();
        let prefixes = ["hongbao/journal", "hongbao/approval", "hongbao/start"];
        let is_about_deeds = |key: &[u8]| prefixes.iter().any(|prefix| key.starts_with(prefix.as_bytes()));
        pairs.filter(|pair| !is_about_deeds(&pair.key)).map(|pair| (pair.key, pair.value)).collect()
    }

    /// Returns the request that the command line would send for a step.
    async fn step(&self, step: Step) -> Value {
        json!(EventRequest::new(&self.event().await, step))
    }

    /// Does a deed with bob's approval. Its first attempt is lost on the way, the second meets `fate`, and a
    /// third must succeed and change nothing. `command` makes each request anew, as the command line does.
    async fn do_once(&self, call: &str, command: impl AsyncFn() -> Value, fate: Fate) {
        let before = self.records().await;
        let id = self.approve(call, &command().await).await;
        assert_eq!(self.state(&id).await, ApprovalState::Approved);
        self.send_to_fate(call, &command().await, Fate::LostBefore).await.expect_err("lost");
        assert_eq!(self.state(&id).await, ApprovalState::InUse);
        assert_eq!(self.records().await, before);

        let answer = self.send_to_fate(call, &command().await, fate).await;
        assert_eq!(self.last_approver().await.as_deref(), Some("bob"));
        assert_eq!(self.state(&id).await == ApprovalState::Spent, answer.is_ok());
        let done = self.records().await;
        assert_ne!(done, before, "{answer:?}");

        self.clock.advance(Duration::from_secs(2));
        self.send(call, &command().await).await.expect("a repetition succeeds");
        assert_eq!(self.records().await, done);
        assert_eq!(self.last_approver().await, None);
    }
}

fn treasurer(name: &str) -> PersonRequest {
    let token = Digest::of(name.as_bytes());
    PersonRequest { name: name.to_owned(), role: Treasurer, token, days: 9, revision: None }
}

const FATES: [Fate; 2] = [Fate::Answered, Fate::LostAfter];
const STEP: &str = "POST /v1/event";
const CLOSE_NOW: Step = Step::Close { grace_ms: Some(0) };

#[tokio::test]
async fn an_activation_is_approved_for_one_build_with_the_guards_that_it_sets_aside() {
    const ACTIVATE: &str = "PUT /v1/event";
    let request = |build, accept: &[&str]| json!({ "event": EventRecord { build, ..event(EventState::Open, None) }, "accept": accept });
    for fate in FATES {
        let office = Office::new(EventState::Ended).await;
        office.do_once(ACTIVATE, async || request(NEXT_BUILD, &[]), fate).await;
        let too_early =
            office.send(ACTIVATE, &request(BuildId([3; 16]), &[])).await.expect_err("one is open");
        assert_eq!(too_early.kind, ErrorKind::Conflict, "nobody is asked to approve it");
        office.install(BUILD, EventState::Ended).await;
        office.approve(ACTIVATE, &request(NEXT_BUILD, &[])).await;
        let refusal = office.ask(ACTIVATE, &request(NEXT_BUILD, &["seeded"])).await;
        assert!(refusal.contains("although its keys follow from a seed"), "{refusal}");
    }
}

#[tokio::test]
async fn an_approved_close_closes_once() {
    for fate in FATES {
        let office = Office::new(EventState::Open).await;
        let close = async || office.step(Step::Close { grace_ms: Some(90) }).await;
        office.do_once(STEP, close, fate).await;
        office.do_together(STEP, &office.step(Step::Resume).await).await;
        office.ask(STEP, &close().await).await;
    }
}

#[tokio::test]
async fn an_approved_reopening_reopens_once() {
    for fate in FATES {
        let office = Office::new(EventState::Closed).await;
        office.do_once(STEP, async || office.step(Step::Resume).await, fate).await;
        office.do_together(STEP, &office.step(CLOSE_NOW).await).await;
        office.ask(STEP, &office.step(Step::Resume).await).await;
    }
}

#[tokio::test]
async fn an_approved_end_ends_once() {
    for fate in FATES {
        let office = Office::new(EventState::Closed).await;
        office.do_once(STEP, async || office.step(Step::End).await, fate).await;
        office.install(NEXT_BUILD, EventState::Closed).await;
        office.ask(STEP, &office.step(Step::End).await).await;
    }
}

#[tokio::test]
async fn an_unused_approval_does_nothing_to_another_build_of_the_event() {
    let steps =
        [(EventState::Open, CLOSE_NOW), (EventState::Closed, Step::Resume), (EventState::Closed, Step::End)];
    for (state, step) in steps {
        let office = Office::new(state).await;
        let request = office.step(step).await;
        office.approve(STEP, &request).await;
        office.install(NEXT_BUILD, state).await;
        let refusal = office.ask(STEP, &request).await;
        assert!(refusal.contains(&NEXT_BUILD.to_string()), "{refusal}");
    }
}

#[tokio::test]
async fn a_request_that_stalls_behind_the_guard_does_nothing_to_the_next_build() {
    let office = Office::new(EventState::Open).await;
    let close = office.step(CLOSE_NOW).await;
    office.approve(STEP, &close).await;
    let request = Request::post("/v1/event").header("authorization", "Bearer ada");
    let request = request.body(Body::from(close.to_string())).expect("a request");
    let kv = office.kv.clone();
    let stalled = move |call| async move {
        let next = EventRecord { build: NEXT_BUILD, ..event(EventState::Open, None) };
        kv.put(EVENT_KEY.as_bytes(), &encode(&next)).await?;
        endpoint(&kv, call, NOW).await.map(|()| StatusCode::OK.into_response())
    };
    office.guard.clone().pass(request, stalled).await.expect_err("another build is active");
    assert_eq!(office.event().await.state, EventState::Open);
}

#[tokio::test]
async fn a_request_for_a_version_that_is_still_to_come_is_refused() {
    let office = Office::new(EventState::Open).await;
    let mut resume = office.step(Step::Resume).await;
    resume["version"] = json!(1);
    let refusal = office.send_to_fate(STEP, &resume, Fate::LostBefore).await.expect_err("refused");
    assert_eq!(refusal.kind, ErrorKind::Conflict, "it does not reach the endpoint");
}

#[tokio::test]
async fn one_command_that_reaches_three_nodes_succeeds_at_each_and_is_done_once() {
    let office = Office::new(EventState::Open).await;
    let mut close = office.step(Step::Close { grace_ms: Some(90) }).await;
    close["operation"] = json!("drawn once");
    office.approve(STEP, &close).await;
    let answers = futures_util::future::join_all((0..3).map(|_| office.send(STEP, &close))).await;
    assert!(answers.iter().all(Result::is_ok), "{answers:?}");
    assert_eq!(office.event().await.steering.version, 1);
}

#[tokio::test]
async fn an_approval_brings_a_revoked_key_back_once() {
    let [revoke, activate] =
        ["revoke", "activate"].map(|verb| format!("POST /v1/builds/{BUILD}/keys/{verb}"));
    let key = json!({ "keys": [2], "revision": null });
    for fate in FATES {
        let office = Office::new(EventState::Open).await;
        keys::install(&*office.kv, BUILD, &KeyList::all(3)).await.expect("installed");
        office.send(&revoke, &key).await.expect("one person may");
        office.do_once(&activate, async || key.clone(), fate).await;
        office.send(&revoke, &key).await.expect("one person may");
        office.ask(&activate, &key).await;
    }
}

#[tokio::test]
async fn an_approval_adds_a_session_key_once() {
    const SESSIONS: &str = "POST /v1/sessions";
    let key = |number| SigningKey::from_bytes([number; 32]).verifying_key();
    for fate in FATES {
        let office = Office::new(EventState::Open).await;
        office
            .kv
            .put(SESSIONS_KEY.as_bytes(), &encode(&SessionRecord::new("one", key(1))))
            .await
            .expect("put");
        let add = async || {
            let revision = sessions::report(&*office.kv).await.expect("read").revision;
            json!({ "add": { "id": "two", "key": { "key": key(2) }, "revision": revision } })
        };
        office.do_once(SESSIONS, add, fate).await;
        office.send(SESSIONS, &json!({ "retire": { "id": "two" } })).await.expect("one person may");
        office.ask(SESSIONS, &add().await).await;
    }
}

#[tokio::test]
async fn an_approval_adds_a_login_service_once() {
    const SESSIONS: &str = "POST /v1/sessions";
    let issuer = IssuerSettings {
        issuer: "https://login.example".to_owned(),
        audiences: Default::default(),
        user_claim: "sub".to_owned(),
        allowance_claim: None,
        user_prefix: String::new(),
        keys: KeySource::Published(KeyUrl { url: "file:///keys.json".to_owned(), ca: None }),
    };
    let first = SessionRecord::new("one", SigningKey::from_bytes([1; 32]).verifying_key());
    for fate in FATES {
        let office = Office::new(EventState::Open).await;
        office.kv.put(SESSIONS_KEY.as_bytes(), &encode(&first)).await.expect("put");
        let add = async || {
            let revision = sessions::report(&*office.kv).await.expect("read").revision;
            json!({ "add_issuer": { "id": "login", "issuer": issuer, "revision": revision } })
        };
        office.do_once(SESSIONS, add, fate).await;
        office.send(SESSIONS, &json!({ "retire": { "id": "login" } })).await.expect("one person may");
        office.ask(SESSIONS, &add().await).await;
    }
}

#[tokio::test]
async fn an_approval_makes_a_treasurer_once() {
    const PEOPLE: &str = "PUT /v1/people";
    for fate in FATES {
        let office = Office::new(EventState::Open).await;
        office.do_once(PEOPLE, async || json!(treasurer("cy")), fate).await;
        office
            .send(PEOPLE, &json!(PersonRequest { days: 0, ..treasurer("cy") }))
            .await
            .expect("one person may");
        office.ask(PEOPLE, &json!(treasurer("cy"))).await;
    }
}

#[tokio::test]
async fn an_approval_lets_credits_in_from_the_command_until_it_is_done() {
    const MONEY: &str = "POST /v1/money";
    let office = Office::new(EventState::Open).await;
    let request = |step: Value| json!({ "build": BUILD, "step": step, "reason": "" });
    let credit = request(
        json!({ "credit": { "accept": { "findings": [] }, "pending": { "packets": 2, "fen": 700 } } }),
    );
    let credited =
        |outcome: &str| request(json!({ "credited": { "outcome": outcome, "message": "", "changes": [] } }));
    let may_credit = async || !approvals::credited_builds(&*office.kv, NOW).await.expect("read").is_empty();

    office.approve(MONEY, &credit).await;
    assert!(!may_credit().await);
    for outcome in ["unknown", "failed", "done"] {
        office.send(MONEY, &credit).await.expect("approved, and not done yet");
        assert!(may_credit().await);
        office.send(MONEY, &credited(outcome)).await.expect("noted");
    }
    assert!(!may_credit().await);
    office.ask(MONEY, &credit).await;
}

#[tokio::test]
async fn an_approval_purges_its_own_letters_once() {
    const PURGE: &str = "POST /v1/queue/purge";
    let office = Office::new(EventState::Open).await;
    let kv = &*office.kv;
    let request = |digest| json!({ "letters": { "digest": digest, "stake": { "packets": 2, "fen": 5 } }, "reason": "" });
    let digest = Digest::of(b"these");
    let id = office.approve(PURGE, &request(digest)).await;
    office.ask(PURGE, &request(Digest::of(b"others"))).await;
    office.send(PURGE, &request(digest)).await.expect("approved");
    approvals::begin_purge(kv, digest, &BTreeMap::from([(0, vec![7]), (1, vec![9])]), NOW)
        .await
        .expect("noted");

    for (partition, seqs) in [(0, [7]), (1, [9])] {
        assert!(approvals::may_purge(kv, partition, &seqs, NOW).await.expect("read").is_some());
        approvals::note_purged(kv, &id, partition, &seqs).await.expect("noted");
        assert!(approvals::may_purge(kv, partition, &seqs, NOW).await.expect("read").is_none());
    }
    assert_eq!(office.state(&id).await, ApprovalState::Spent);
    office.ask(PURGE, &request(digest)).await;
}
