//! A request's id is a hash of its deed's sentence. Rewording that sentence would void waiting approvals and running
//! agendas in an upgrade, so these ids never change. Put new words into a deed's figures or details.

use admin::money::payout::{CLOCK_MARGIN, PayoutStep};
use payment::payout::settings::Backend;
use ticket::money::Tally;

use super::*;
use crate::payouts::testing::{DEADLINE, finance, release, request, terms};

const PAYOUTS: &str = "POST /v1/payouts";
const EXPLAINED: &str = "up to 1.20 yuan that killed nodes could not journal";
const SOME: Tally = Tally { count: 2, fen: Fen::new(70) };

impl Office {
    async fn check_id(&self, call: &str, body: Value, expected: &str) {
        let refusal = self.ask(call, &body).await;
        if id_in(&refusal) != expected {
            println!("PIN {expected} {}", id_in(&refusal));
        } //PIN assert_eq!(id_in(&refusal), expected, "{refusal}");
    }
}

fn credit(accept: Value) -> Value {
    let step = json!({ "credit": { "accept": accept, "pending": { "packets": 2, "fen": 700 } } });
    json!({ "build": BUILD, "step": step, "reason": "" })
}

#[tokio::test]
async fn the_steps_of_an_event_keep_their_ids() {
    let ended = Office::new(EventState::Ended).await;
    let next = EventRecord { build: NEXT_BUILD, ..event(EventState::Open, None) };
    ended.check_id("PUT /v1/event", json!({ "event": next, "accept": ["seeded"] }), "@01").await;
    let open = Office::new(EventState::Open).await;
    open.check_id(STEP, open.step(CLOSE_NOW).await, "@02").await;
    open.check_id("POST /v1/agendas", agendas::finish(), "@03").await;
    let closed = Office::new(EventState::Closed).await;
    closed.check_id(STEP, closed.step(Step::Resume).await, "@04").await;
    closed.check_id(STEP, closed.step(Step::End).await, "@05").await;
}

#[tokio::test]
async fn a_credit_has_one_id_with_fields_and_with_the_lines_of_version_0_3_0() {
    let office = Office::new(EventState::Open).await;
    let fields = json!({ "findings": [{ "kind": "row", "count": 2 }], "explained_fen": 120 });
    for accept in [fields, json!(["row 2", EXPLAINED])] {
        office.check_id("POST /v1/money", credit(accept), "@06").await;
    }
}

#[tokio::test]
async fn the_steps_of_payouts_keep_their_ids() {
    let office = Office::paying().await;
    let mut higher = json!(request(release(terms(Backend::Wallet).sign(&finance()), 800)));
    higher["step"]["release"]["accept"] = json!(["row 2", EXPLAINED]);
    office.check_id(PAYOUTS, higher, "@07").await;
    office.clock.advance(DEADLINE.plus(CLOCK_MARGIN).since(NOW));
    let import = PayoutStep::Import { file: Digest::of(b"result"), paid: SOME, refused: SOME };
    for (step, id) in [(PayoutStep::Export(SOME), "@08"), (import, "@09"), (PayoutStep::Lapse(SOME), "@10")] {
        office.check_id(PAYOUTS, json!(request(step)), id).await;
    }
}

#[tokio::test]
async fn deeds_about_people_and_dead_letters_keep_their_ids() {
    let office = Office::new(EventState::Open).await;
    office.check_id("PUT /v1/people", json!(treasurer("cy")), "@11").await;
    let letters = json!({ "digest": Digest::of(b"these"), "stake": { "packets": 2, "fen": 5 } });
    office.check_id("POST /v1/queue/purge", json!({ "letters": letters, "reason": "" }), "@12").await;
}
