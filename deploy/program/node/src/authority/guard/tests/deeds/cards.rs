//! A request of every kind, with a change for each figure of its card. `figures.rs` plays them.

mod change;

use admin::money::payout::{CLOCK_MARGIN, CatchUpGrounds, PayoutStep};
use admin::security::details::FigureName as F;
use payment::payout::mandate::{Rider, Terms};
use payment::payout::settings::{Backend, DAY};
use ticket::money::Tally;

pub(super) use self::change::plan;
use self::change::{AMENDED, AMENDMENT, Change, body, mandate, signed};
use super::agendas::{agenda, finish};
use super::starts::{delay_of, starting_at};
use super::*;
use crate::payouts::testing::{DEADLINE, IDENTITY, finance, request, terms};

const AGENDAS: &str = "POST /v1/agendas";
const MONEY: &str = "POST /v1/money";
const SOME: Tally = Tally { count: 2, fen: Fen::new(70) };

pub(super) struct Card {
    pub title: &'static str,
    pub call: String,
    pub body: Value,
    /// State of the active event, and what else is done before the request.
    pub state: EventState,
    pub setting: Vec<Change>,
    pub rows: Vec<Row>,
}

/// The changes that give one figure another value.
pub(super) struct Row {
    pub name: F,
    pub changes: Vec<Change>,
}

fn row<const N: usize>(name: F, changes: [Change; N]) -> Row {
    Row { name, changes: changes.into() }
}

/// Returns a row that changes one value of the request.
fn sent(name: F, pointer: &str, value: impl serde::Serialize) -> Row {
    row(name, [body(pointer, json!(value))])
}

impl Card {
    fn new(title: &'static str, call: &str, body: Value, state: EventState) -> Card {
        Card { title, call: call.to_owned(), body, state, setting: Vec::new(), rows: Vec::new() }
    }

    fn after(mut self, setting: impl IntoIterator<Item = Change>) -> Card {
        self.setting.extend(setting);
        self
    }

    fn with(mut self, rows: impl IntoIterator<Item = Row>) -> Card {
        self.rows.extend(rows);
        self
    }
}

pub(super) fn all() -> Vec<Card> {
    let plans = [activation(), launch(), amendment(), withdrawal(), reinstatement()];
    plans
        .into_iter()
        .chain(of_events())
        .chain(releases())
        .chain(of_files())
        .chain(of_terms())
        .chain(of_cash())
        .chain(of_trust())
        .chain([deletion()])
        .collect()
}

/// The treasurer signs another manifest for the same build.
fn plan_rows() -> [Row; 10] {
    [
        row(F::Budget, [plan("/amount_fen", json!(5))]),
        row(F::Scheme, [plan("/scheme", json!("B"))]),
        row(F::LargestPacket, [plan("/batches/0/max_fen", json!(9_000_000))]),
        row(F::LargestWin, [plan("/batches/0/max_fen", json!(9_000_000))]),
        row(F::LimitPerUser, [plan("/claims_per_user_max", json!(0))]),
        row(F::LimitPerSponsor, [plan("/claims_per_merchant_max", json!(5))]),
        row(F::LimitPerSlot, [plan("/period_limits/claims_per_slot_max", json!(5))]),
        row(F::LimitPerDay, [plan("/period_limits/claims_per_day_max", json!(5))]),
        row(F::DefaultAllowance, [plan("/campaign/default_allowance", json!(5))]),
        row(F::Tax, [plan("/campaign/terms/tax_basis_points", json!(1))]),
    ]
}

fn activation() -> Card {
    let request = json!({ "event": starting_at(NEXT_BUILD, 9_000), "accept": ["seeded"] });
    let card = Card::new("an activation", "PUT /v1/event", request, EventState::Closed);
    card.after([Change::Planned(NEXT_BUILD.into())]).with(plan_rows()).with([
        sent(F::Starts, "/event", starting_at(NEXT_BUILD, 8_999)),
        sent(F::Ends, "/event/slots/1/end_ms", 20_000),
        sent(F::Accepted, "/accept", ["past-slots"]),
        row(F::Way, [Change::PaidByHand(NEXT_BUILD)]),
        row(
            F::EndsEvent,
            [Change::Event(EventRecord { event: "f".to_owned(), ..event(EventState::Closed, Some(1)) })],
        ),
    ])
}

/// Rows of the step `step` of an agenda, which pays.
fn limit_rows(step: &str) -> [Row; 4] {
    [
        sent(F::Ceiling, &format!("{step}/ceiling"), 600),
        sent(F::Explained, &format!("{step}/ceiling"), 600),
        sent(F::PayoutTime, &format!("{step}/days"), 2),
        row(F::Backend, [mandate(terms(Backend::File))]),
    ]
}

fn shortened_delay() -> Row {
    row(F::Delay, [Change::Command(MONEY, delay_of(5, 1_000))])
}

pub(super) fn launch() -> Card {
    let steps = json!([{ "activate": { "accept": [] } }, { "follow": { "ceiling": 500, "days": 3 } }]);
    let mut request = agenda(NEXT_BUILD, steps);
    request["delay_ms"] = json!(60_000);
    request["slots"] = json!(starting_at(NEXT_BUILD, 9_000).slots);
    let card = Card::new("a launch", AGENDAS, request, EventState::Ended);
    let rows = limit_rows("/steps/1/follow").into_iter().filter(|row| row.name != F::Backend);
    card.after([Change::Planned(NEXT_BUILD.into())]).with(plan_rows()).with(rows).with([
        sent(F::Starts, "/slots", starting_at(NEXT_BUILD, 8_999).slots),
        sent(F::Ends, "/slots/1/end_ms", 20_000),
        sent(F::Delay, "/delay_ms", 0),
        row(F::Way, [Change::PaidByHand(NEXT_BUILD)]),
        row(F::Backend, [mandate(Terms { build: NEXT_BUILD, ..terms(Backend::File) })]),
    ])
}

fn switch(title: &'static str, undo: bool) -> Card {
    let request = json!({
        "build": BUILD, "amendment": AMENDMENT, "manifest": Digest([0; 32]), "undo": undo, "version": 0, "reason": "rain",
    });
    Card::new(title, "POST /v1/amendment", request, EventState::Open).with(plan_rows()).with([
        row(F::Starts, [plan("/slots/0/start_ms", json!(8_000))]),
        sent(F::AmendmentReason, "/reason", "snow"),
    ])
}

pub(super) fn amendment() -> Card {
    let replaced = EventRecord { manifest: Digest::of(b"another"), ..event(EventState::Open, None) };
    let base = [
        Change::Event(replaced),
        Change::Planned(BUILD.into()),
        plan("/amount_fen", json!(5)),
        Change::Planned(AMENDED),
    ];
    switch("an amendment", false)
        .after([Change::Planned(BUILD.into()), Change::Planned(AMENDED)])
        .with([row(F::BudgetBefore, base)])
}

fn withdrawal() -> Card {
    let amended = || Change::Event(change::amended_event());
    let card = switch("the withdrawal of an amendment", true);
    let other = [Change::Planned(AMENDED), plan("/amount_fen", json!(5)), Change::Planned(BUILD.into())];
    card.after([amended(), Change::Planned(AMENDED), Change::Planned(BUILD.into())])
        .with([row(F::BudgetBefore, other)])
}

fn reinstatement() -> Card {
    let lost = EventRecord { slots: starting_at(BUILD, 9_000).slots, ..change::amended_event() };
    let request = json!({ "lost": lost, "vouched": true, "version": 0 });
    let card = Card::new("a reinstatement", "POST /v1/reinstatement", request, EventState::Paused);
    card.after([Change::Planned(AMENDED)]).with(plan_rows()).with([
        sent(F::Starts, "/lost/slots/0/start_ms", 8_000),
        sent(F::Accepted, "/vouched", false),
        row(
            F::Amendments,
            [body("/lost/steering/amendments", json!([])), body("/lost/manifest", json!(Digest([7; 32])))],
        ),
    ])
}

fn of_events() -> Vec<Card> {
    let step = |step: Step| json!(EventRequest::new(&event(EventState::Open, None), step));
    let early = step(Step::MoveSlot { slot: "s".to_owned(), start_ms: UnixMs(5_000) });
    let credit = json!({ "accept": { "findings": [{ "kind": "row", "count": 1 }], "explained_fen": 5 }, "pending": { "packets": 1, "fen": 7 } });
    let letters = json!({ "letters": { "digest": Digest::of(b"these"), "stake": { "packets": 2, "fen": 5 } }, "reason": "" });
    vec![
        Card::new("a close", STEP, step(Step::Close { grace_ms: Some(9_000) }), EventState::Open)
            .with([sent(F::Grace, "/step/close/grace_ms", 0)]),
        Card::new("a reopening", STEP, step(Step::Resume), EventState::Closed),
        Card::new("an end", STEP, step(Step::End), EventState::Closed),
        Card::new("a finish", AGENDAS, finish(), EventState::Open)
            .after([Change::Delay(60_000)])
            .with(limit_rows("/steps/1/release"))
            .with([sent(F::Grace, "/steps/0/close/grace_ms", 5), shortened_delay()]),
        Card::new("a finish without payouts", AGENDAS, agenda(BUILD, json!(["credit"])), EventState::Closed)
            .after([Change::Planned(BUILD.into())])
            .with([row(F::Explained, [plan("/amount_fen", json!(5))])]),
        Card::new("an early start", STEP, early, EventState::Open)
            .after([Change::Event(starting_at(BUILD, 9_000))])
            .with([
                sent(F::Starts, "/step/move_slot/start_ms", 4_999),
                sent(F::Slot, "/step/move_slot/slot", "t"),
            ]),
        Card::new("a shorter delay", MONEY, delay_of(30_000, 1_000), EventState::Open)
            .after([Change::Delay(60_000)])
            .with([sent(F::Delay, "/step/delay/delay_ms", 0)]),
        Card::new(
            "a credit",
            MONEY,
            json!({ "build": BUILD, "step": { "credit": credit }, "reason": "" }),
            EventState::Open,
        )
        .with([
            sent(F::Finding, "/step/credit/accept/findings/0/count", 2),
            sent(F::Explained, "/step/credit/accept/explained_fen", 6),
        ]),
        Card::new("a purge", "POST /v1/queue/purge", letters, EventState::Open).with([sent(
            F::Letters,
            "/letters/stake/fen",
            6,
        )]),
    ]
}

fn payout(title: &'static str, step: PayoutStep) -> Card {
    Card::new(title, "POST /v1/payouts", json!(request(step)), EventState::Open)
}

/// Rows of a step that carries signed terms.
fn term_rows(step: &str) -> [Row; 3] {
    let later = Terms { deadline_ms: DEADLINE.plus(Duration::from_secs(1)), ..terms(Backend::Wallet) };
    [
        sent(F::Ceiling, &format!("{step}/ceiling"), 600),
        sent(F::Backend, &format!("{step}/terms"), signed(terms(Backend::File))),
        sent(F::Deadline, &format!("{step}/terms"), signed(later)),
    ]
}

fn releases() -> Vec<Card> {
    let terms = || Box::new(terms(Backend::Wallet).sign(&finance()));
    let ceiling = Fen::new(500);
    let accept = json!({ "findings": [{ "kind": "row" }], "explained_fen": 500 });
    let release = |title, until_ms| {
        let accept = serde_json::from_value(accept.clone()).expect("findings");
        let card = payout(title, PayoutStep::Release { terms: terms(), ceiling, until_ms, accept });
        card.after([Change::Delay(60_000)]).with(term_rows("/step/release")).with([
            sent(F::Until, "/step/release/until_ms", NOW.plus(DAY * 2)),
            sent(F::Finding, "/step/release/accept/findings/0/kind", "issued"),
            sent(F::Explained, "/step/release/accept/explained_fen", 501),
            shortened_delay(),
        ])
    };
    let grounds = CatchUpGrounds {
        exported_ms: Some(NOW),
        stated: Some(SOME),
        is_vouched: true,
        ..CatchUpGrounds::default()
    };
    let catch_up =
        PayoutStep::CatchUp { terms: terms(), ceiling, what: "a log".to_owned(), grounds: Some(grounds) };
    vec![
        release("a release", None),
        release("a follower", Some(NOW.plus(DAY))),
        payout("a catch-up", catch_up).after([Change::Restored]).with(term_rows("/step/catch_up")).with([
            sent(F::Logged, "/step/catch_up/grounds/logged_fen", 5),
            sent(F::LastExport, "/step/catch_up/grounds/exported_ms", 5),
            sent(F::Stated, "/step/catch_up/grounds/stated/fen", 5),
            sent(F::Accepted, "/step/catch_up/grounds/accepts_loss", true),
        ]),
    ]
}

fn of_files() -> Vec<Card> {
    let file = Digest::of(b"result");
    let correct =
        PayoutStep::Correct { file, paid: SOME, refused: SOME, returned: SOME, paid_after_all: SOME };
    let overdue = |title, step| {
        payout(title, step)
            .after([mandate(terms(Backend::Wallet)), Change::Time(DEADLINE.plus(CLOCK_MARGIN))])
    };
    let sum = |name, pointer: &str| sent(name, &format!("/step/{pointer}/fen"), 71);
    vec![
        overdue("an export", PayoutStep::Export(SOME)).with([sum(F::Orders, "export")]),
        overdue("a repeated export", PayoutStep::ExportAgain { new: SOME, repeated: SOME })
            .with([sum(F::Orders, "export_again/new"), sum(F::Repeated, "export_again/repeated")]),
        overdue("an import", PayoutStep::Import { file, paid: SOME, refused: SOME }).with([
            sum(F::Paid, "import/paid"),
            sum(F::Refused, "import/refused"),
            sent(F::File, "/step/import/file", Digest::of(b"another")),
        ]),
        overdue("a correction", correct).with([
            sum(F::Paid, "correct/paid"),
            sum(F::Refused, "correct/refused"),
            sum(F::Returned, "correct/returned"),
            sum(F::PaidAfterAll, "correct/paid_after_all"),
            sent(F::File, "/step/correct/file", Digest::of(b"another")),
        ]),
        overdue("smaller orders", PayoutStep::Reduce { orders: SOME, maximum: Fen::new(5) })
            .with([sum(F::Orders, "reduce/orders"), sent(F::OrderMax, "/step/reduce/maximum", 6)]),
        overdue("closed orders", PayoutStep::Close(SOME)).with([sum(F::Orders, "close")]),
        overdue("a lapse", PayoutStep::Lapse(SOME)).with([sum(F::Orders, "lapse")]),
    ]
}

fn of_terms() -> Vec<Card> {
    let rider = Rider {
        revision: 1,
        title: "gala".to_owned(),
        identities: vec![IDENTITY.to_owned()],
        latest_ms: DEADLINE.plus(DAY),
        after_bank: None,
    };
    let revised = Terms { rider: Some(rider), ..terms(Backend::Wallet) };
    vec![
        payout("revised terms", PayoutStep::Revise(Box::new(revised)))
            .after([mandate(terms(Backend::Wallet))])
            .with([
                sent(F::Backend, "/step/revise/rider/identities/0", "https://other.example:443/"),
                sent(F::Deadline, "/step/revise/deadline_ms", DEADLINE.plus(DAY)),
            ]),
        payout("a resumption", PayoutStep::Resume).after([Change::Paused("eve", 1, "rain")]).with([
            row(F::PausedBy, [Change::Paused("cy", 1, "rain")]),
            row(F::PausedAt, [Change::Paused("eve", 2, "rain")]),
            row(F::PauseReason, [Change::Paused("eve", 2, "snow")]),
        ]),
    ]
}

fn of_cash() -> Vec<Card> {
    let booking = |title, fact: Value| {
        let request = json!({ "build": BUILD, "step": { "book": fact }, "reason": "" });
        Card::new(title, MONEY, request, EventState::Ended)
            .after([Change::PaidByHand(BUILD), Change::Balances])
    };
    let refund_part = |title, kind: &str, [reference, other]: [&str; 2]| {
        booking(title, json!({ kind: { "sponsor_id": 1, "fen": 70, "reference": reference } })).with([
            sent(F::Sponsor, &format!("/step/book/{kind}/sponsor_id"), 2),
            sent(F::Amount, &format!("/step/book/{kind}/fen"), 71),
            sent(F::Reference, &format!("/step/book/{kind}/reference"), other),
        ])
    };
    let check = json!({
        "restored_ms": 2, "until_ms": 3, "stated": { "count": 1, "fen": 70 }, "transferred": 5, "paid_by_hand": 7,
        "accepts_loss": true,
    });
    vec![
        booking("another way", json!({ "way": { "number": 1, "way": "wallet" } })).with([sent(
            F::Way,
            "/step/book/way/way",
            "file",
        )]),
        booking("a payment by hand", json!({ "paid_by_hand": { "fen": 70 } })).with([sent(
            F::Amount,
            "/step/book/paid_by_hand/fen",
            71,
        )]),
        booking("the check of a restore", json!({ "checked": check })).after([Change::Unchecked]).with([
            sent(F::StatedUntil, "/step/book/checked/until_ms", 8_000),
            sent(F::Stated, "/step/book/checked/stated/fen", 71),
            sent(F::Transferred, "/step/book/checked/transferred", 6),
            sent(F::PaidByHand, "/step/book/checked/paid_by_hand", 8),
            sent(F::Accepted, "/step/book/checked/accepts_loss", false),
        ]),
        refund_part("a transfer", "transferred", ["T-1", "T-2"]),
        refund_part("a deposit that never arrived", "taken_back", ["T-1", "T-2"]),
        refund_part("a wrong transfer", "reversed", ["S-1", "S-2"]),
        refund_part("an inherited balance", "confirmed", ["T-1", "T-2"]),
    ]
}

fn of_trust() -> Vec<Card> {
    const SESSIONS: &str = "POST /v1/sessions";
    let key = |number| SigningKey::from_bytes([number; 32]).verifying_key();
    let issuer = json!({
        "issuer": "https://login.example", "audiences": ["gala"], "user_claim": "sub", "user_prefix": "wx:",
        "allowance_claim": "packets", "keys": { "published": { "url": "https://login.example/keys" } },
    });
    let setting = |name, field: &str, value: Value| sent(name, &format!("/add_issuer/issuer/{field}"), value);
    let session_key = json!({ "add": { "id": "two", "key": { "key": key(2) }, "revision": 0 } });
    let keys = format!("POST /v1/builds/{BUILD}/keys/activate");
    vec![
        Card::new(
            "a login service",
            SESSIONS,
            json!({ "add_issuer": { "id": "login", "issuer": issuer, "revision": 0 } }),
            EventState::Open,
        )
        .after([Change::Sessions("/add_issuer/revision")])
        .with([
            sent(F::Login, "/add_issuer/id", "other"),
            setting(F::Issuer, "issuer", json!("https://other.example")),
            setting(F::Audiences, "audiences", json!(["other"])),
            setting(F::UserClaim, "user_claim", json!("uid")),
            setting(F::UserPrefix, "user_prefix", json!("qq:")),
            setting(F::AllowanceClaim, "allowance_claim", json!("turns")),
            setting(F::LoginKeys, "keys/published/url", json!("https://other.example/keys")),
        ]),
        Card::new("a session key", SESSIONS, session_key, EventState::Open)
            .after([Change::Sessions("/add/revision")])
            .with([sent(F::Login, "/add/id", "three"), sent(F::LoginKeys, "/add/key/key", key(3))]),
        Card::new("a treasurer", "PUT /v1/people", json!(treasurer("cy")), EventState::Open).with([
            sent(F::Person, "/name", "dee"),
            sent(F::ValidFor, "/days", 90),
            sent(F::CheckCode, "/token", Digest::of(b"another")),
        ]),
        Card::new(
            "a recovery key",
            "PUT /v1/recovery-key",
            json!({ "withdrawn": key(1), "successor": key(2) }),
            EventState::Open,
        )
        .with([sent(F::CheckCode, "/successor", key(3))]),
        Card::new("revoked keys", &keys, json!({ "keys": [2], "revision": null }), EventState::Open)
            .after([Change::Revoked, Change::Planned(BUILD.into())])
            .with([sent(F::Keys, "/keys", [2, 3]), row(F::Covered, [plan("/amount_fen", json!(5))])]),
    ]
}

fn deletion() -> Card {
    use payment::ledger::AccountKind::{Payable, Refunded};
    let request = json!({ "archive": null, "accept": ["unreleased", "daily_limit", "row", "issued"] });
    let card =
        Card::new("a deletion", &format!("POST /v1/builds/{BUILD}/deletion"), request, EventState::Ended);
    card.after([Change::Balance(Payable, 70), Change::Archived("row")]).with([
        row(F::Credited, [Change::Balance(Payable, 71)]),
        row(F::Unreleased, [Change::Balance(Payable, 71)]),
        row(F::Refunded, [Change::Balance(Refunded, 1)]),
        row(F::Archive, [Change::Archived("issued")]),
        row(F::Finding, [Change::Archived("issued")]),
        sent(F::Accepted, "/accept", ["unreleased", "row"]),
    ])
}
