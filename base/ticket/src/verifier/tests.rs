//! Tokens and key files as login services make them, and what must not pass for one.

mod allowances;
mod key_sets;
mod names;

use std::sync::LazyLock;

use base64_simd::URL_SAFE_NO_PAD;
use ed25519_dalek::Signer;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::{Value, json};

use super::*;
use crate::id::UserId;
use crate::login::{IssuerSettings, KeyError, KeyFileError, KeyUrl, read_keys};
use crate::sessions::SessionKey;
use crate::sign::SigningKey;
use crate::token::{claimed_user, event_tag, token_tag};

const NOW_SECONDS: u64 = 1_771_243_200;
const NOW: UnixMs = UnixMs(NOW_SECONDS * 1_000);
const ISS: &str = "https://login.example";
const URL: &str = "https://login.example/jwks";
const ALGORITHMS: [&str; 4] = ["RS256", "ES256", "EdDSA", "Ed25519"];
const OWN: [u8; 32] = [6; 32];
const LOGIN: [u8; 32] = [5; 32];

static SAMPLES: LazyLock<Value> =
    LazyLock::new(|| serde_json::from_str(include_str!("samples.json")).expect("JSON"));

fn sample(pointer: &str) -> &'static str {
    SAMPLES.pointer(pointer).and_then(Value::as_str).expect("a sample")
}

fn sample_keys() -> Vec<PublicKey> {
    read_keys(SAMPLES["jwks"].to_string().as_bytes()).expect("a key set")
}

fn login_key() -> PublicKey {
    SigningKey::from_bytes(LOGIN).verifying_key().try_into().expect("a key")
}

fn settings(keys: Vec<PublicKey>) -> IssuerSettings {
    IssuerSettings {
        user_prefix: String::new(),
        issuer: ISS.to_owned(),
        audiences: BTreeSet::new(),
        user_claim: "sub".to_owned(),
        allowance_claim: None,
        keys: KeySource::Fixed(keys),
    }
}

struct Node {
    record: SessionRecord,
    key_sets: KeySets,
}

impl Node {
    fn without_issuers() -> Node {
        let record = SessionRecord::new("own", SigningKey::from_bytes(OWN).verifying_key());
        Node { record, key_sets: KeySets::new() }
    }

    fn trusting(settings: &IssuerSettings) -> Node {
        let mut node = Node::without_issuers();
        node.record.add_issuer("login", settings).expect("added");
        node
    }

    /// Makes a node that trusts `LOGIN` as a single key, as in a record of the first format.
    fn with_single_key() -> Node {
        let mut node = Node::without_issuers();
        let key =
            SessionKey { key: SigningKey::from_bytes(LOGIN).verifying_key(), issuer: Some(ISS.to_owned()) };
        node.record.add("login", &key).expect("added");
        node
    }

    /// Makes a node that has loaded the sample keys from the issuer's URL, if at all.
    fn with_key_set(loaded_at_ms: Option<UnixMs>) -> Node {
        let keys = KeySource::Published(KeyUrl { url: URL.to_owned(), ca: None });
        let mut node = Node::trusting(&IssuerSettings { keys, ..settings(Vec::new()) });
        let keys = if loaded_at_ms.is_some() { sample_keys() } else { Vec::new() };
        node.key_sets
            .insert("login".to_owned(), KeySet { url: URL.to_owned(), keys, loaded_at_ms, error: None });
        node
    }

    fn verifier(&self) -> Verifier<'_> {
        let event = event_tag("spring");
        Verifier {
            record: &self.record,
            key_sets: &self.key_sets,
            name_key: Some(&names::NAME_KEY),
            cluster: "gala",
            event,
            now: NOW,
        }
    }

    fn session(&self, token: &str) -> Result<Session, &'static str> {
        let verifier = self.verifier();
        let session = verifier.read(token).and_then(|session| verifier.check(&session).map(|()| session));
        session
            .map_err(|rejection| rejection.reason())
            .inspect_err(|it| assert!(Rejection::REASONS.contains(it)))
    }

    fn user(&self, token: &str) -> Result<u64, &'static str> {
        self.session(token).map(|session| session.user.0)
    }
}

/// Signs a token with `secret`, with these fields of header and claims changed; `null` takes one away.
fn signed_by(secret: [u8; 32], changes: &Value) -> String {
    let mut header = json!({ "alg": "EdDSA", "kid": "login", "typ": "JWT" });
    let mut claims =
        json!({ "iss": ISS, "aud": "gala", "sub": "42", "iat": NOW_SECONDS, "exp": NOW_SECONDS + 3_600 });
    for (field, value) in changes.as_object().expect("fields") {
        let part = if ["alg", "kid", "crit", "jwk"].contains(&&**field) { &mut header } else { &mut claims };
        let part = part.as_object_mut().expect("an object");
        part.remove(field);
        part.extend((!value.is_null()).then(|| (field.clone(), value.clone())));
    }
    let signed = [header, claims].map(|part| URL_SAFE_NO_PAD.encode_to_string(part.to_string())).join(".");
    let signature = ed25519_dalek::SigningKey::from_bytes(&secret).sign(signed.as_bytes());
    format!("{signed}.{}", URL_SAFE_NO_PAD.encode_to_string(signature.to_bytes()))
}

fn token(changes: &Value) -> String {
    signed_by(LOGIN, changes)
}

#[test]
fn every_algorithm_is_verified_by_a_key_set_and_by_a_pem_file() {
    for algorithm in ALGORITHMS {
        let pem = sample(&format!("/pem/{algorithm}"));
        let of_windows = format!("\u{feff}{}", pem.replace('\n', "\r\n"));
        for file in [&SAMPLES["jwks"].to_string(), pem, &of_windows] {
            let node = Node::trusting(&settings(read_keys(file.as_bytes()).expect("keys")));
            assert_eq!(node.user(sample(&format!("/tokens/{algorithm}"))), Ok(42), "{algorithm} {file}");
        }
    }
}

#[test]
fn a_certificate_chain_yields_its_first_key_alone() {
    let expected = read_keys(sample("/pem/RS256").as_bytes()).expect("a key");
    assert_eq!(read_keys(sample("/chain").as_bytes()), Ok(expected.clone()));
    assert_eq!(read_keys(sample("/pkcs1").as_bytes()), Ok(expected));
}

#[test]
fn the_signing_keys_of_a_set_are_stored_and_read_back() {
    let keys = sample_keys();
    assert_eq!(list(&keys), r#"RS256 "r", ES256 "e", Ed25519 "d""#);
    assert_eq!(read_keys(json!({ "keys": keys }).to_string().as_bytes()), Ok(keys));
}

#[test]
fn a_file_without_a_usable_key_says_why() {
    let rsa_with = |field: &str, value: &str| {
        let mut key = SAMPLES["jwks"]["keys"][1].clone();
        key[field] = value.into();
        key.to_string()
    };
    let low_order = json!({ "kty": "OKP", "crv": "Ed25519", "x": format!("AQ{}", "A".repeat(41)) });
    let too_many = json!({ "keys": vec![login_key(); 33] });
    let cases: [(&str, KeyFileError); 13] = [
        (sample("/rsa_1024"), KeyError::RsaSize(1_024).into()),
        (sample("/secp256k1"), KeyError::UnsupportedType.into()),
        (&sample("/pkcs1").replace("PUBLIC", "PRIVATE"), KeyError::Private.into()),
        (&rsa_with("d", "AQAB"), KeyError::Private.into()),
        (&rsa_with("alg", "PS256"), KeyError::UnsupportedAlgorithm("PS256".to_owned()).into()),
        (&rsa_with("use", "enc"), KeyError::NotForSignatures.into()),
        (&low_order.to_string(), KeyError::Damaged.into()),
        (r#"{"keys":[{"kty":"oct","k":"AA"}]}"#, KeyError::UnsupportedType.into()),
        (r#"{"keys":[]}"#, KeyFileError::Empty),
        (&too_many.to_string(), KeyFileError::TooManyKeys),
        (r#"{"jwks_uri":"https://i/jwks"}"#, KeyFileError::Discovery("https://i/jwks".to_owned())),
        ("<html>Sign in</html>", KeyFileError::UnknownFormat),
        (&" ".repeat(300_000), KeyFileError::TooLarge),
    ];
    for (file, expected) in cases {
        assert_eq!(read_keys(file.as_bytes()), Err(expected));
    }
}

#[test]
fn every_standard_spelling_of_a_token_is_accepted() {
    for node in [Node::with_single_key(), Node::trusting(&settings(vec![login_key()]))] {
        for changes in [
            json!({}),
            json!({ "alg": "Ed25519" }),
            json!({ "kid": null }),
            json!({ "kid": "a thumbprint" }),
            json!({ "aud": ["gala"] }),
            json!({ "aud": ["account", "gala"] }),
            json!({ "aud": ["gala/autumn", "gala/spring"] }),
            json!({ "sub": 42 }),
            json!({ "iat": 1_771_243_199.25, "exp": 1_771_246_800.5, "nbf": 1_771_243_199.0 }),
            json!({ "nbf": NOW_SECONDS + 5, "admin": [true], "jti": 7 }),
            json!({ "groups": "g".repeat(5_500) }),
        ] {
            assert_eq!(node.user(&token(&changes)), Ok(42), "{changes}");
        }
    }
}

#[test]
fn a_rejected_token_has_its_reason() {
    let node = Node::with_single_key();
    for (changes, reason) in [
        (json!({ "alg": "none" }), "wrong_algorithm"),
        (json!({ "alg": "HS256" }), "wrong_algorithm"),
        (json!({ "alg": "RS256" }), "wrong_algorithm"),
        (json!({ "alg": null }), "malformed"),
        (json!({ "crit": ["b64"] }), "malformed"),
        (json!({ "iss": "https://login.example/" }), "unknown_issuer"),
        (json!({ "iss": null }), "bad_claim"),
        (json!({ "aud": "trial" }), "wrong_audience"),
        (json!({ "aud": ["trial/gala", "gal"] }), "wrong_audience"),
        (json!({ "aud": [] }), "wrong_audience"),
        (json!({ "aud": null }), "bad_claim"),
        (json!({ "aud": "gala/autumn" }), "wrong_event"),
        (json!({ "sub": "" }), "bad_user"),
        (json!({ "sub": 42.0 }), "bad_claim"),
        (json!({ "sub": null }), "bad_claim"),
        (json!({ "iat": null }), "bad_claim"),
        (json!({ "iat": -1 }), "bad_claim"),
        (json!({ "exp": "1771246800" }), "bad_claim"),
        (json!({ "exp": NOW_SECONDS }), "expired"),
        (json!({ "exp": NOW.0 }), "too_long_lived"),
        (json!({ "exp": 1e300 }), "too_long_lived"),
        (json!({ "iat": NOW_SECONDS + 30 }), "not_yet_valid"),
        (json!({ "nbf": NOW_SECONDS + 30 }), "not_yet_valid"),
        (json!({ "groups": "g".repeat(6_500) }), "too_large"),
    ] {
        assert_eq!(node.user(&token(&changes)), Err(reason), "{changes}");
    }
}

#[test]
fn a_token_cannot_bring_its_own_key_or_borrow_that_of_our_own_tokens() {
    let node = Node::with_single_key();
    let stranger = PublicKey::try_from(SigningKey::from_bytes([7; 32]).verifying_key()).expect("a key");
    assert_eq!(node.user(&signed_by([7; 32], &json!({ "jwk": stranger }))), Err("bad_signature"));
    assert_eq!(node.user(&signed_by(OWN, &json!({ "kid": "own" }))), Err("bad_signature"));
}

#[test]
fn the_key_of_one_issuer_signs_for_no_other() {
    let mut node = Node::trusting(&settings(sample_keys()));
    let other = IssuerSettings { issuer: "https://other.example".to_owned(), ..settings(vec![login_key()]) };
    node.record.add_issuer("other", &other).expect("added");
    assert_eq!(node.user(&token(&json!({ "iss": other.issuer }))), Ok(42));
    assert_eq!(node.user(&token(&json!({ "kid": null }))), Err("bad_signature"));
}

#[test]
fn an_issuer_has_its_own_audiences_and_user_claim() {
    let audiences = BTreeSet::from(["https://api.example".to_owned()]);
    let user_claim = "https://example/uid".to_owned();
    let node = Node::trusting(&IssuerSettings { audiences, user_claim, ..settings(vec![login_key()]) });
    let user_for = |aud: &str| node.user(&token(&json!({ "aud": aud, "https://example/uid": u64::MAX })));
    assert_eq!(user_for("https://api.example"), Ok(u64::MAX));
    for other in ["gala", "gala/spring", "https://api.example/spring"] {
        assert_eq!(user_for(other), Err("wrong_audience"), "{other}");
    }
    assert_eq!(node.user(&token(&json!({ "aud": "https://api.example" }))), Err("bad_claim"));
}

#[test]
fn sessions_end_with_their_tenant_although_another_has_the_same_keys() {
    let mut node = Node::trusting(&settings(vec![login_key()]));
    let tenant = IssuerSettings { issuer: "https://other.example".to_owned(), ..settings(vec![login_key()]) };
    node.record.add_issuer("tenant", &tenant).expect("added");
    let session = node.session(&token(&json!({}))).expect("valid");
    node.record.retire("login").expect("retired");
    assert_eq!(node.verifier().check(&session), Err(Rejection::UnknownKey));
}

#[test]
fn sessions_last_while_their_key_is_published() {
    let session = Node::trusting(&settings(sample_keys())).session(sample("/tokens/RS256")).expect("valid");
    let mut node = Node::with_key_set(Some(NOW));
    assert_eq!(node.verifier().check(&session), Ok(()), "the same key, from a URL");
    node.key_sets.get_mut("login").expect("a set").keys.remove(0);
    assert_eq!(node.verifier().check(&session), Err(Rejection::UnknownKey));
}

#[test]
fn an_unknown_key_is_pending_until_the_node_has_a_copy_that_is_newer_than_the_token() {
    let rotated = token(&json!({ "kid": "next" }));
    for (loaded_at, reason) in [
        (None, "key_pending"),
        (Some(UnixMs(NOW.0 - 60_000)), "key_pending"),
        (Some(NOW), "key_pending"),
        (Some(NOW.plus(PUBLICATION_LAG)), "unknown_key"),
    ] {
        assert_eq!(Node::with_key_set(loaded_at).user(&rotated), Err(reason), "{loaded_at:?}");
    }
    let of_known_key = token(&json!({ "kid": "d" }));
    assert_eq!(Node::with_key_set(Some(NOW)).user(&of_known_key), Err("bad_signature"));
}

#[test]
fn a_revoked_token_stays_revoked_under_its_mirrored_signature() {
    let mut node = Node::trusting(&settings(sample_keys()));
    assert_eq!(node.user(sample("/mirrored_es256")), Ok(42));
    let tags = BTreeSet::from([token_tag(sample("/tokens/ES256"))]);
    node.record.revoke(&BTreeSet::new(), &tags, NOW).expect("revoked");
    assert_eq!(node.user(sample("/mirrored_es256")), Err("revoked"));
    assert_eq!(node.user(sample("/tokens/RS256")), Ok(42));
}

#[test]
fn a_token_is_revoked_by_its_jti_or_else_by_its_text() {
    let node = Node::with_single_key();
    let tag = |token: &str| node.session(token).expect("valid").token;
    assert_eq!(tag(&token(&json!({ "jti": "a7" }))), token_tag("a7"));
    let unnamed = token(&json!({}));
    assert_eq!(tag(&unnamed), token::tag_of_name(&unnamed));
}

#[test]
fn a_token_has_no_second_spelling() {
    let node = Node::trusting(&settings(sample_keys()));
    for algorithm in ALGORITHMS {
        let token = sample(&format!("/tokens/{algorithm}"));
        let (signed, _) = token.rsplit_once('.').expect("three parts");
        // The last character has spare bits.
        let (front, last) = token.split_at(token.len() - 1);
        let respelled = format!("{front}{}", char::from(last.as_bytes()[0] + 1));
        for text in [respelled, format!("{token}=="), format!("{token}."), format!("{signed}.")] {
            assert!(node.user(&text).is_err(), "{text}");
        }
    }
}

#[test]
fn bare_tokens_of_different_users_have_different_stand_ins() {
    let stand_in = |user: u64| claimed_user(token(&json!({ "sub": user })).as_bytes());
    let stand_ins: BTreeSet<UserId> = (0..100).filter_map(stand_in).collect();
    assert_eq!(stand_ins.len(), 100);
}

fn seeded() -> ProptestConfig {
    ProptestConfig { rng_seed: RngSeed::Fixed(7_519), failure_persistence: None, ..ProptestConfig::default() }
}

fn any_json() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        any::<f64>().prop_map(Value::from),
        "[0-9a-z/é]{0,6}".prop_map(Value::from),
    ];
    leaf.prop_recursive(2, 8, 3, |inner| prop::collection::vec(inner, 0..3).prop_map(Value::from))
}

proptest! {
    #![proptest_config(seeded())]

    #[test]
    fn what_an_issuer_signs_is_what_is_read(
        user: u64,
        is_text: bool,
        age_ms in 0..1_000_000_000_u64,
        left_ms in 1..1_000_000_000_u64,
        mut audiences in prop::collection::vec("[a-z:/]{0,8}", 0..4),
        place: prop::sample::Index,
    ) {
        audiences.insert(place.index(audiences.len() + 1), "gala".to_owned());
        let issued = UnixMs(NOW.0 - age_ms);
        let expires = UnixMs(NOW.0 + left_ms);
        let seconds = |at: UnixMs| at.0 as f64 / 1_000.0;
        let sub = if is_text { json!(user.to_string()) } else { json!(user) };
        let changes = json!({ "sub": sub, "aud": audiences, "iat": seconds(issued), "exp": seconds(expires) });
        let session = Node::with_single_key().session(&token(&changes));
        let read = session.map(|session| (session.user, session.issued, session.expires));
        prop_assert_eq!(read, Ok((UserId(user), issued, expires)));
    }

    #[test]
    fn a_token_with_any_byte_changed_is_rejected(
        algorithm in prop::sample::select(ALGORITHMS.to_vec()),
        place: prop::sample::Index,
        removed in 0..=1_usize,
        inserted in "[ -~é]?",
    ) {
        let token = sample(&format!("/tokens/{algorithm}"));
        let at = place.index(token.len());
        let altered = format!("{}{inserted}{}", &token[..at], &token[at + removed..]);
        let is_accepted = Node::trusting(&settings(sample_keys())).user(&altered).is_ok();
        prop_assert_eq!(is_accepted, altered == token);
    }

    #[test]
    fn a_signed_token_with_any_value_in_a_field_is_its_users_or_is_rejected(
        field in prop::sample::select(vec!["alg", "kid", "iss", "aud", "iat", "exp", "nbf", "jti"]),
        value in any_json(),
    ) {
        let user = Node::with_single_key().user(&token(&json!({ field: value })));
        prop_assert!(matches!(user, Ok(42) | Err(_)));
        if ["alg", "iss"].contains(&field) {
            prop_assert!(user.is_err());
        }
    }

    #[test]
    fn no_other_text_is_a_token_or_a_key(text in r"[ -~]{0,200}|([A-Za-z0-9_-]{0,60}\.){2}\PC{0,90}") {
        prop_assert!(Node::with_key_set(Some(NOW)).user(&text).is_err());
        prop_assert!(read_keys(text.as_bytes()).is_err());
    }
}
