//! The treasury: what it may do with other treasurers' agendas, and what a restore keeps of them.

use admin::security::people::APPROVAL_PREFIX;
use payment::payout::mandate::Scope;

use super::*;

const MONEY: &str = "POST /v1/money";

fn follow_step(ceiling_fen: u64) -> Value {
    json!({ "follow": { "ceiling": ceiling_fen, "days": 3 } })
}

fn follow_agenda(ceiling_fen: u64) -> Value {
    agenda(BUILD, json!([follow_step(ceiling_fen)]))
}

fn logged(mut request: Value) -> Value {
    request["is_logged"] = json!(true);
    request
}

fn end_of_follower() -> Value {
    let end = End { outcome: Outcome::Done, message: String::new(), changes: Vec::new() };
    json!(request(PayoutStep::Finish { scope: Scope::Release, end }))
}

fn delay_request(set_ms: u64, delay_ms: u64) -> Value {
    json!({ "build": BUILD, "step": { "delay": { "set_ms": set_ms, "delay_ms": delay_ms } }, "reason": "" })
}

fn check_beyond_treasury(answer: Result<Bytes>) {
    let refusal = answer.expect_err("beyond the treasury's rights");
    assert_eq!(refusal.kind, ErrorKind::Refused, "{refusal}");
    assert!(refusal.message.contains("--follow"), "{refusal}");
}

impl Office {
    pub(super) fn with_store(mut self) -> Office {
        Arc::get_mut(&mut self.guard).expect("no call is running").payouts.has_store = true;
        self
    }

    /// Returns a cluster with a store, in which ada may follow up to 5 yuan, and the id of her agenda.
    async fn followed() -> (Office, String) {
        let (office, id) = Office::with_agenda(EventState::Open, &follow_agenda(500)).await;
        (office.with_store(), id)
    }

    /// Sends a request with a treasurer's certificate and a token, and returns the guard's own answer.
    pub(super) async fn send_as(
        &self,
        certified: Option<&str>,
        token: Option<&str>,
        call: &str,
        body: &Value,
    ) -> Result<Bytes> {
        let (method, path) = call.split_once(' ').expect("method and path");
        let mut builder = Request::builder().method(method).uri(path);
        if let Some(name) = certified {
            let holder = Subject::Person { name: name.to_owned(), role: Treasurer };
            builder = builder.extension(PeerIdentity::known(holder));
        }
        if let Some(token) = token {
            builder = builder.header("authorization", format!("Bearer {token}"));
        }
        let kv = self.kv.clone();
        let now = self.clock.now();
        let work = move |call: Call| async move {
            if matches!(call.path.as_str(), "/v1/payouts" | "/v1/money") {
                endpoint(&kv, call, now).await?;
            }
            Ok(StatusCode::OK.into_response())
        };
        let sent = builder.body(Body::from(body.to_string())).expect("a request");
        let answer = self.guard.clone().pass(sent, work).await?;
        receive(&[], answer.into_body()).await
    }

    async fn send_as_treasury(&self, call: &str, body: &Value) -> Result<Bytes> {
        self.send_as(Some(TREASURY), None, call, body).await
    }

    /// Returns a follower's request for a grant.
    fn follower(&self, ceiling_fen: u64) -> Value {
        logged(release(self.first_terms(9, &[IDENTITY]), ceiling_fen, Some(NOW.plus(DAY)), &[]))
    }

    async fn grant_holders(&self) -> Vec<String> {
        let found = mandate::read(&*self.kv, BUILD).await.expect("read").expect("a mandate");
        found.grants.into_iter().map(|grant| grant.treasurer).collect()
    }

    async fn request_ids(&self) -> Vec<String> {
        approvals::list(&*self.kv, self.clock.now()).await.expect("read").into_keys().collect()
    }

    async fn entry_count(&self) -> usize {
        journal::page(&*self.kv, 0).await.expect("read").entries.len()
    }

    /// Returns what a restore from the store keeps of a request.
    async fn surviving(&self, id: &str) -> Option<Vec<u8>> {
        let key = format!("{APPROVAL_PREFIX}{id}");
        let stored = self.kv.get(key.as_bytes()).await.expect("read").expect("a request");
        approvals::surviving_follow(&key, &stored.value)
    }
}

#[tokio::test]
async fn the_treasury_follows_under_a_treasurers_agenda() {
    let (office, _) = Office::followed().await;
    office.send_as_treasury(PAYOUTS, &office.follower(500)).await.expect("covered");
    assert_eq!(office.grant_holders().await, [TREASURY]);
    assert_eq!(office.last_approver().await.as_deref(), Some("bob"));
}

/// Revokes a treasurer, and returns the ids of the requests that wait in place of hers.
async fn revoke(office: &Office, name: &str) -> Vec<String> {
    people::put(&*office.kv, &PersonRequest { days: 0, ..treasurer(name) }, NOW).await.expect("revoked");
    let requests = approvals::list(&*office.kv, NOW).await.expect("read").into_iter();
    requests.filter(|(_, request)| request.state == ApprovalState::Waiting).map(|(id, _)| id).collect()
}

#[tokio::test]
async fn after_a_revocation_one_further_treasurer_lets_the_treasury_go_on() {
    for (revoked, remaining) in [("ada", "bob"), ("bob", "ada")] {
        let (office, _) = Office::followed().await;
        office.send_as_treasury(PAYOUTS, &office.follower(500)).await.expect("covered");
        let refiled = revoke(&office, revoked).await;
        assert_eq!(revoke(&office, revoked).await, refiled, "a repeat files nothing more");
        let [id] = &refiled[..] else { panic!("{refiled:?}") };
        check_beyond_treasury(office.send_as_treasury(PAYOUTS, &office.follower(500)).await);
        approvals::approve(&*office.kv, id, remaining, NOW).await.expect_err("one treasurer alone");

        approvals::approve(&*office.kv, id, "cy", NOW).await.expect("approved");
        check_beyond_treasury(office.send_as_treasury(PAYOUTS, &office.follower(501)).await);
        office.send_as_treasury(PAYOUTS, &office.follower(500)).await.expect("covered");
    }
}

#[tokio::test]
async fn no_request_waits_in_the_name_of_a_revoked_treasurer() {
    let (office, _) = Office::followed().await;
    assert_eq!(revoke(&office, "bob").await.len(), 1);
    assert_eq!(revoke(&office, "ada").await.len(), 0);
}

#[tokio::test]
async fn the_treasury_takes_over_from_a_terminal_under_the_same_grant() {
    let (office, _) = Office::followed().await;
    office.send(PAYOUTS, &office.follower(500)).await.expect("covered");
    office.send_as_treasury(PAYOUTS, &office.follower(500)).await.expect("covered");
    assert_eq!(office.grant_holders().await, ["ada"]);
    office.send_as_treasury(PAYOUTS, &end_of_follower()).await.expect("ended");
    assert!(!office.has_grant().await);
}

#[tokio::test]
async fn a_copy_of_a_call_that_another_node_has_overtaken_makes_no_second_request() {
    let office = Office::new(EventState::Open).await;
    office.approve(AGENDAS, &follow_agenda(500)).await;
    let Guard { kv, builds, payouts, .. } = &*office.guard;
    let judge =
        Judge { kv: &**kv, builds, payouts, asker: "ada", holder: None, is_treasury: false, now: NOW };
    let proposal = Proposal::Agenda(serde_json::from_value(follow_agenda(500)).expect("a request"));
    let deed = judge.judge(proposal.clone()).await.expect("judged").deed.expect("it has not begun");

    office.send(AGENDAS, &follow_agenda(500)).await.expect("approved");
    let requests = approvals::list(&*office.kv, NOW).await.expect("listed");
    let refusal = judge.permit(&proposal, &deed, "").await.expect_err("overtaken");
    assert_eq!(refusal.reason(), Some(&admin::error::Reason::Contended));
    assert!(approvals::list(&*office.kv, NOW).await.expect("listed").keys().eq(requests.keys()));
}

#[tokio::test]
async fn a_decline_ends_the_treasurys_grant() {
    let (office, id) = Office::followed().await;
    office.send_as_treasury(PAYOUTS, &office.follower(500)).await.expect("covered");
    approvals::decline(&*office.kv, &id, "bob", "", NOW).await.expect("declined");
    assert!(!office.has_grant().await);
    check_beyond_treasury(office.send_as_treasury(PAYOUTS, &office.follower(500)).await);
}

#[tokio::test]
async fn a_later_agenda_raises_the_treasurys_ceiling() {
    let (office, _) = Office::followed().await;
    let mut dry_run = follow_agenda(700);
    dry_run["dry_run"] = json!(true);
    assert_eq!(office.send_as_treasury(AGENDAS, &dry_run).await.expect("answered"), "false");
    office.do_together(AGENDAS, &follow_agenda(700)).await;
    assert_eq!(office.send_as_treasury(AGENDAS, &dry_run).await.expect("answered"), "true");
    office.send_as_treasury(PAYOUTS, &office.follower(700)).await.expect("covered");
}

#[tokio::test]
async fn beyond_an_agenda_the_treasury_leaves_neither_a_request_nor_an_entry() {
    let (office, id) = Office::followed().await;
    let entries = office.entry_count().await;
    let first_terms = || office.first_terms(9, &[IDENTITY]);
    let mut hurried = office.follower(500);
    hurried["shorter_delay_ms"] = json!(0);
    for beyond in [
        office.follower(501),
        hurried,
        logged(release(first_terms(), 500, Some(NOW.plus(DAY * 3)), &[])),
        logged(release(first_terms(), 500, Some(NOW.plus(DAY)), &["row"])),
    ] {
        check_beyond_treasury(office.send_as_treasury(PAYOUTS, &beyond).await);
    }
    check_beyond_treasury(office.send_as_treasury(AGENDAS, &follow_agenda(700)).await);
    assert_eq!(office.request_ids().await, [id]);
    assert_eq!(office.entry_count().await, entries);
}

#[tokio::test]
async fn the_treasury_takes_no_other_step_of_an_agenda() {
    let (office, _) = Office::with_agenda(EventState::Closed, &finish()).await;
    let office = office.with_store();
    let once = logged(release(office.first_terms(3, &[IDENTITY]), 500, None, &[]));
    check_beyond_treasury(office.send_as_treasury(PAYOUTS, &once).await);
    check_beyond_treasury(office.send_as_treasury(PAYOUTS, &office.follower(500)).await);
    check_beyond_treasury(office.send_as_treasury(STEP, &office.step(CLOSE).await).await);
    check_beyond_treasury(office.send_as_treasury(STEP, &office.step(Step::End).await).await);
}

#[tokio::test]
async fn the_treasurys_certificate_approves_nothing_whatever_token_comes_with_it() {
    let (office, _) = Office::followed().await;
    let refusal = office.ask(STEP, &office.step(CLOSE).await).await;
    let approve = format!("POST /v1/approvals/{}", id_in(&refusal));
    for token in [None, Some(ADMIN), Some("bob")] {
        check_beyond_treasury(office.send_as(Some(TREASURY), token, &approve, &Value::Null).await);
    }
}

#[tokio::test]
async fn the_treasury_adds_no_treasurer_even_to_a_cluster_that_has_only_one() {
    let office = Office::new(EventState::Open).await.with_store();
    let bob = kvsvr::api::ControlOp::Delete("hongbao/people/bob".into());
    office.kv.txn(Vec::new(), vec![bob]).await.expect("deleted");
    check_beyond_treasury(office.send_as_treasury("PUT /v1/people", &json!(treasurer("cy"))).await);
}

#[tokio::test]
async fn the_treasury_can_lengthen_the_delay_but_not_shorten_it() {
    let (office, _) = Office::followed().await;
    office.send_as_treasury(MONEY, &delay_request(1, 60_000)).await.expect("longer");
    office.send_as_treasury(MONEY, &delay_request(2, 60_000)).await.expect("the same");
    check_beyond_treasury(office.send_as_treasury(MONEY, &delay_request(3, 0)).await);
}

#[tokio::test]
async fn the_treasury_reads_pushes_and_reports_without_a_token() {
    let (office, _) = Office::followed().await;
    for call in [
        "GET /v1/snapshot",
        "GET /v1/builds/b/journals/c",
        "PUT /v1/builds/b/node-keys",
        "PUT /v1/builds/b/roster",
        "PUT /v1/resources/manifest",
        "POST /v1/watch/treasury",
    ] {
        office.send_as_treasury(call, &Value::Null).await.expect(call);
    }
}

#[tokio::test]
async fn without_tls_the_treasury_follows_with_the_clusters_token() {
    let (office, _) = Office::followed().await;
    office.send_as(None, Some(ADMIN), PAYOUTS, &office.follower(500)).await.expect("covered");
    assert_eq!(office.grant_holders().await, [TREASURY]);
}

#[tokio::test]
async fn no_other_certificate_follows_under_adas_agenda() {
    let (office, _) = Office::followed().await;
    let answer = office.send_as(Some("zoe"), Some(ADMIN), PAYOUTS, &office.follower(500)).await;
    assert_eq!(answer.expect_err("an operator").kind, ErrorKind::Denied);
}

#[tokio::test]
async fn without_a_store_the_treasurys_name_means_nothing() {
    let (office, _) = Office::with_agenda(EventState::Open, &follow_agenda(500)).await;
    let answer = office.send_as_treasury(PAYOUTS, &office.follower(500)).await;
    assert_eq!(answer.expect_err("an operator").kind, ErrorKind::Denied);
}

#[tokio::test]
async fn a_machine_that_lacks_the_store_asks_for_no_approval() {
    let office = Office::new(EventState::Open).await.with_store();
    let unlogged = release(terms(Backend::Wallet), 500, None, &[]);
    let refusal = office.send(PAYOUTS, &unlogged).await.expect_err("not logged");
    assert!(refusal.message.contains("secrets/backup.key"), "{refusal}");
    assert!(office.request_ids().await.is_empty());
}

#[tokio::test]
async fn a_restore_keeps_only_the_follower_of_an_agenda() {
    let steps = json!([{ "close": { "grace_ms": 0 } }, follow_step(500)]);
    let (office, id) = Office::with_agenda(EventState::Open, &agenda(BUILD, steps)).await;
    let office = office.with_store();
    let kept = office.surviving(&id).await.expect("it has a follower");
    office.kv.put(format!("{APPROVAL_PREFIX}{id}").as_bytes(), &kept).await.expect("put");
    office.send_as_treasury(PAYOUTS, &office.follower(500)).await.expect("covered");
    office.ask(STEP, &office.step(CLOSE).await).await;
}

#[tokio::test]
async fn a_restore_keeps_no_agenda_without_a_follower() {
    let (office, id) = Office::with_agenda(EventState::Closed, &finish()).await;
    assert_eq!(office.surviving(&id).await, None);
}

#[tokio::test]
async fn a_restore_keeps_no_declined_agenda() {
    let (office, id) = Office::followed().await;
    approvals::decline(&*office.kv, &id, "bob", "", NOW).await.expect("declined");
    assert_eq!(office.surviving(&id).await, None);
}
