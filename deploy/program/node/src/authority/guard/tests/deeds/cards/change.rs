//! Changes of a command's body, and of the cluster to which it is sent.

use admin::money::delay;
use kvsvr::api::DataKey;
use payment::archive::balances::Balances;
use payment::archive::{SignedSummary, Summary};
use payment::keyspace::ACCOUNT;
use payment::ledger::AccountKind;
use payment::payout::mandate::{Mandate, Pause, SignedTerms, Terms, mandate_key};
use payment::payout::settings::Backend;
use payment::restored::restored_key;
use ticket::control::FORMAT;
use ticket::edition::AmendmentId;
use ticket::steering::AmendmentRecord;

use super::super::*;
use crate::payouts::testing::{finance, terms};

pub const AMENDMENT: AmendmentId = AmendmentId([5; 8]);
pub const AMENDED: Edition = Edition { build: BUILD, amendment: Some(AMENDMENT) };
/// The edition that [`Change::Plan`] changes.
const CHOSEN_KEY: &[u8] = b"test/edition";

#[expect(clippy::large_enum_variant, reason = "a table of a few hundred rows")]
pub enum Change {
    /// Sets a value of the body.
    Body(String, Value),
    /// Sends another command.
    Command(&'static str, Value),
    /// Gives the node a manifest of this edition with every figure, unless it has one, and chooses that edition.
    Planned(Edition),
    /// Sets a value of the chosen edition's manifest.
    Plan(&'static str, Value),
    Event(EventRecord),
    Mandate(Box<Terms>),
    /// Pauses payouts: by whom, when, and why.
    Paused(&'static str, u64, &'static str),
    Delay(u64),
    /// Gives all nodes a cash book, and launches this build without a back end.
    PaidByHand(BuildId),
    /// Leaves the sponsors 1 and 2 of an inherited event 70 fen each, after their transfers `S-1` and `S-2`.
    Balances,
    Time(UnixMs),
    Restored,
    Unchecked,
    /// Installs the sessions' record, and puts its revision into the body here.
    Sessions(&'static str),
    /// Revokes the data keys 2 and 3.
    Revoked,
    Balance(AccountKind, i64),
    /// Puts an archive of the books into the body, which has this finding.
    Archived(&'static str),
}

fn balances() -> Value {
    let changes = [
        json!("inherited"),
        json!({ "assumed": { "fen": 210 } }),
        json!({ "spent": { "fen": 0 } }),
        json!({ "transferred": { "fen": 70, "reference": "S-1" } }),
        json!({ "transferred": { "fen": 70, "reference": "S-2" } }),
    ];
    let lines: Vec<Value> =
        [1, 2].iter().flat_map(|id| changes.iter().map(move |change| json!([id, change]))).collect();
    json!({ "format": FORMAT, "booked_ms": 1, "build": BUILD, "event": "e", "lines": lines })
}

pub fn body(pointer: &str, value: Value) -> Change {
    Change::Body(pointer.to_owned(), value)
}

pub fn plan(pointer: &'static str, value: Value) -> Change {
    Change::Plan(pointer, value)
}

pub fn mandate(terms: Terms) -> Change {
    Change::Mandate(Box::new(terms))
}

pub fn signed(terms: Terms) -> SignedTerms {
    terms.sign(&finance())
}

pub fn amended_event() -> EventRecord {
    let mut record = EventRecord { manifest: Digest::of(b"amended"), ..event(EventState::Open, None) };
    record.steering.amendments.push(AmendmentRecord {
        id: AMENDMENT,
        at_ms: NOW,
        base: Digest([0; 32]),
        former_slots: Vec::new(),
        spent_slots: Vec::new(),
        reason: String::new(),
    });
    record
}

fn set(document: &mut Value, pointer: &str, value: &Value) {
    *document.pointer_mut(pointer).unwrap_or_else(|| panic!("there is no {pointer}")) = value.clone();
}

/// Returns a manifest of ten packets, of which three can hold 60,000 yuan.
fn full_manifest(build: BuildId) -> Value {
    let mut manifest = json!(agendas::manifest(build).0);
    let packets = json!({ "batch": 1, "count": 10, "amount_fen": 18_000_700 });
    let entry = json!({ "no": 0, "slot": 0, "home": "a1", "holders": ["a1"], "count": 10, "size_bytes": 1, "digest": Digest([0; 32]) });
    let more = json!({
        "amount_fen": 18_000_700, "claims_per_user_max": 5, "claims_per_merchant_max": 2,
        "period_limits": { "claims_per_slot_max": 3, "claims_per_day_max": 4, "days": [0, 0] },
        "slots": [{ "slot": 0, "id": "s", "start_ms": 9_000, "end_ms": 9_100, "count": 10 }],
        "batches": [{
            "batch": 1, "merchant_id": 1, "sponsor": "Tea", "account": "6222021234567890000", "funded_on": "1970-01-05",
            "kind": "logo", "page": "", "split": "lucky", "min_fen": 100, "max_fen": 6_000_000, "count": 10,
            "amount_fen": 18_000_700,
        }],
        "files": [{ "entry": entry, "batches": [packets] }],
        "campaign": {
            "name": "Gala", "default_allowance": 1, "brand": { "links": { "1": "https://tea.example" } },
            "terms": { "tax_basis_points": 2_000 },
        },
    });
    manifest.as_object_mut().expect("an object").extend(more.as_object().expect("an object").clone());
    manifest
}

impl Office {
    async fn store(&self, key: &str, record: &impl serde::Serialize) {
        self.kv.put(key.as_bytes(), &encode(record)).await.expect("put");
    }

    /// Gives the node a manifest. A request for that edition then names its digest.
    fn hold(&self, edition: Edition, manifest: Value, request: &mut Value) {
        let digest = Digest::of(&encode(&manifest));
        self.plans.lock().insert(edition, (serde_json::from_value(manifest).expect("a manifest"), digest));
        let named = Edition {
            build: edition.build,
            amendment: serde_json::from_value(request["amendment"].clone()).expect("an id"),
        };
        if let Some(field) = request.pointer_mut("/manifest").filter(|_| named == edition) {
            *field = json!(digest);
        }
    }

    async fn store_mandate(&self, terms: Terms, paused: Option<Pause>) {
        let key = mandate_key(terms.build);
        self.store(
            &key,
            &Mandate {
                format: FORMAT,
                signed: signed(terms),
                ceiling: Fen::ZERO,
                paused,
                grants: Vec::new(),
            },
        )
        .await;
    }

    async fn archive(&self, finding: &str) -> SignedSummary {
        let EventRecord { manifest, signer, .. } = self.event().await;
        let balances = Balances::read(&*self.kv, BUILD).await.expect("read").digest;
        let summary = Summary {
            format: FORMAT,
            build: BUILD,
            event: "e".to_owned(),
            manifest,
            signer,
            archived_ms: NOW,
            totals: Default::default(),
            findings: vec![finding.to_owned()],
            has_backend: true,
            data_groups: 1,
            settled: Vec::new(),
            balances,
            content: balances,
            index: balances,
            index_bytes: 0,
        };
        SignedSummary::new(&summary, &SigningKey::from_bytes([1; 32]))
    }
}

impl Change {
    pub fn call(&self) -> Option<&'static str> {
        if let Change::Command(call, _) = self { Some(call) } else { None }
    }

    pub async fn apply(&self, office: &Office, request: &mut Value) {
        let kv = &*office.kv;
        match self {
            Change::Body(pointer, value) => set(request, pointer, value),
            Change::Command(_, other) => *request = other.clone(),
            Change::Planned(edition) => {
                if !office.plans.lock().contains_key(edition) {
                    office.hold(*edition, full_manifest(edition.build), request);
                }
                kv.put(CHOSEN_KEY, edition.to_string().as_bytes()).await.expect("put");
            }
            Change::Plan(pointer, value) => {
                let chosen = kv.get(CHOSEN_KEY).await.expect("read").expect("an edition").value;
                let edition: Edition = str::from_utf8(&chosen).expect("text").parse().expect("an edition");
                let mut manifest = json!(office.plans.lock()[&edition].0);
                set(&mut manifest, pointer, value);
                office.hold(edition, manifest, request);
            }
            Change::Event(record) => office.store(EVENT_KEY, record).await,
            Change::Mandate(terms) => office.store_mandate((**terms).clone(), None).await,
            Change::Paused(by, at_ms, reason) => {
                let pause =
                    Pause { by: (*by).to_owned(), reason: (*reason).to_owned(), at_ms: UnixMs(*at_ms) };
                office.store_mandate(terms(Backend::Wallet), Some(pause)).await;
            }
            Change::Delay(delay_ms) => delay::impose(kv, BUILD, *delay_ms, NOW).await.expect("stored"),
            Change::PaidByHand(build) => {
                crate::payouts::cash::begin(kv, *build, payment::cash::Way::ByHand, NOW)
                    .await
                    .expect("stored");
            }
            Change::Balances => office.store(&payment::balance::key(0), &balances()).await,
            Change::Time(at) => office.clock.advance(at.since(NOW)),
            Change::Restored => {
                let restored = json!({
                    "format": FORMAT, "build": BUILD, "event": "e", "saved_ms": 1, "restored_ms": 2, "took_opens": true,
                    "caught_up_ms": null, "is_plan_in_doubt": false,
                });
                office.store(&restored_key(BUILD), &restored).await;
            }
            Change::Unchecked => {
                let mark = json!({ "format": FORMAT, "build": BUILD, "since_ms": 1, "restored_ms": 2 });
                office.store(&payment::unchecked::key(BUILD), &mark).await;
            }
            Change::Sessions(pointer) => {
                let first = SessionRecord::new("one", SigningKey::from_bytes([1; 32]).verifying_key());
                office.store(SESSIONS_KEY, &first).await;
                set(request, pointer, &json!(sessions::report(kv).await.expect("read").revision));
            }
            Change::Revoked => {
                keys::install(kv, BUILD, &KeyList::all(3)).await.expect("installed");
                let revoke = format!("POST /v1/builds/{BUILD}/keys/revoke");
                office
                    .send(&revoke, &json!({ "keys": [2, 3], "revision": null }))
                    .await
                    .expect("one person may");
            }
            Change::Balance(kind, fen) => {
                let key = [ACCOUNT, &BUILD.tag(), &[0, 1, *kind as u8]].concat();
                office.kv.overwrite(
                    DataKey { partition: Bytes::new(), key: key.into() },
                    fen.to_be_bytes().to_vec().into(),
                );
            }
            Change::Archived(finding) => request["archive"] = json!(office.archive(finding).await),
        }
    }
}
