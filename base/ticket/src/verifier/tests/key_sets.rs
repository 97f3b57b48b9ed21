//! Key sets in the spellings that login services publish.

use base64_simd::STANDARD;

use super::*;

/// Places of the signing keys in the sample set.
const RSA: usize = 1;
const P256: usize = 2;
const ED25519: usize = 3;

fn key_with(place: usize, changes: &Value) -> Value {
    let mut key = SAMPLES["jwks"]["keys"][place].clone();
    for (name, value) in changes.as_object().expect("members") {
        key[name] = value.clone();
    }
    key
}

fn read(keys: &[Value]) -> Result<Vec<PublicKey>, KeyFileError> {
    read_keys(json!({ "keys": keys }).to_string().as_bytes())
}

fn check_same_key(place: usize, changes: &Value) {
    let expected = sample_keys()[place - RSA].clone();
    assert_eq!(read(&[key_with(place, changes)]), Ok(vec![expected]), "{changes}");
}

fn number(place: usize, name: &str) -> Vec<u8> {
    URL_SAFE_NO_PAD.decode_to_vec(sample(&format!("/jwks/keys/{place}/{name}"))).expect("base64url")
}

#[test]
fn blank_members_count_as_absent() {
    for blank in [Value::Null, json!(""), json!([])] {
        for place in [RSA, P256, ED25519] {
            let mut changes = json!({});
            for name in ["crv", "n", "e", "x", "y", "d", "p", "q", "alg", "use", "key_ops", "x5c", "x5t"] {
                if SAMPLES["jwks"]["keys"][place][name].is_null() {
                    changes[name] = blank.clone();
                }
            }
            check_same_key(place, &changes);
        }
    }
}

#[test]
fn unknown_members_and_a_certificate_beside_the_numbers_are_ignored() {
    let changes = json!({ "issuer": ISS, "nbf": 1, "ext": true, "more": { "a": [] }, "x5c": ["MIIB"], "x5t#S256": "a" });
    check_same_key(RSA, &changes);
}

#[test]
fn numbers_may_be_padded_and_broken_into_lines() {
    let padded = STANDARD.encode_to_string(number(RSA, "n"));
    let (first, second) = padded.split_at(64);
    check_same_key(RSA, &json!({ "n": format!("{first}\r\n{second}\n"), "e": "AAEAAQ==" }));
}

#[test]
fn a_coordinate_may_be_written_as_a_big_integer() {
    let with_x = |x: &[u8]| read(&[key_with(P256, &json!({ "x": URL_SAFE_NO_PAD.encode_to_string(x) }))]);
    let x = number(P256, "x");
    assert_eq!(with_x(&[&[0], &x[..]].concat()), Ok(vec![sample_keys()[1].clone()]));
    assert_eq!(with_x(&x[1..]).expect("a key"), with_x(&[&[0], &x[1..]].concat()).expect("a key"));
    assert_eq!(with_x(&x[16..]), Err(KeyError::Damaged.into()));
    assert_eq!(with_x(&[&[1], &x[..]].concat()), Err(KeyError::Damaged.into()));
}

#[test]
fn a_key_without_numbers_is_that_of_its_first_certificate() {
    let chain: Vec<&str> = sample("/chain").split("-----").filter(|part| part.starts_with("\nMII")).collect();
    assert_eq!(chain.len(), 2);
    check_same_key(RSA, &json!({ "n": null, "e": null, "x5c": chain }));
    let for_encryption = key_with(RSA, &json!({ "n": null, "e": null, "x5c": chain, "use": "enc" }));
    assert_eq!(read(&[for_encryption]), Err(KeyError::NotForSignatures.into()));
}

#[test]
fn a_key_without_numbers_or_a_certificate_is_incomplete() {
    for (place, name) in [(RSA, "n"), (RSA, "e"), (P256, "x"), (P256, "y"), (ED25519, "x")] {
        assert_eq!(read(&[key_with(place, &json!({ name: null }))]), Err(KeyError::Damaged.into()), "{name}");
    }
}

#[test]
fn keys_of_other_types_and_uses_do_not_hide_the_one_that_signs() {
    let keys = [
        Value::Null,
        json!({ "kty": "oct", "k": "AA" }),
        key_with(P256, &json!({ "crv": "P-384" })),
        key_with(RSA, &json!({ "use": null, "alg": "RSA-OAEP" })),
        key_with(RSA, &json!({ "use": null, "key_ops": ["wrapKey"] })),
        key_with(ED25519, &json!({})),
    ];
    assert_eq!(read(&keys), Ok(vec![sample_keys()[2].clone()]));
}

#[test]
fn a_set_may_be_a_bare_list_and_an_id_a_number() {
    let list = json!([key_with(RSA, &json!({ "kid": 7 }))]);
    let keys = read_keys(list.to_string().as_bytes()).expect("a key");
    assert_eq!(keys[0].id(), Some("7"));
}
