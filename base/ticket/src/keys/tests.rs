//! Keys as text, key derivation, key lists.

use std::os::unix::fs::PermissionsExt;

use world::disk::RealDisk;

use super::*;
use crate::sign::{SigningKey, VerifyingKey};

fn node(name: &str) -> NodeId {
    name.parse().expect("a node")
}

fn node_key() -> NodeSealKey {
    SealMaster::from_bytes([7; 32]).node_key(&ProofMaster::from_bytes([8; 32]), node("a1"))
}

#[test]
fn key_files_read_back_and_only_their_owner_can_read_them() {
    let dir = tempfile::tempdir().expect("tempdir");
    let path = dir.path().join("build.key");
    let secret = BuildSecret::generate().expect("entropy");
    secret.publish(&path).expect("published");
    assert_eq!(BuildSecret::load(&RealDisk, &path).expect("loads").0, secret.0);
    let mode = std::fs::metadata(&path).expect("metadata").permissions().mode();
    assert_eq!(mode & 0o777, 0o600);

    let path = dir.path().join("a1.key");
    let key = node_key();
    key.publish(&path).expect("published");
    let loaded = NodeSealKey::load(&RealDisk, &path).expect("loads");
    assert_eq!((loaded.node(), &loaded.seal, &loaded.proof), (node("a1"), &key.seal, &key.proof));

    let secret_path = dir.path().join("sign.key");
    let public_path = dir.path().join("sign.pub");
    let key = SigningKey::generate().expect("entropy");
    key.publish(&secret_path).expect("published");
    key.verifying_key().publish(&public_path).expect("published");
    let loaded = SigningKey::load(&RealDisk, &secret_path).expect("loads");
    assert_eq!(loaded.verifying_key(), key.verifying_key());
    assert_eq!(VerifyingKey::load(&RealDisk, &public_path).expect("loads"), key.verifying_key());
    VerifyingKey::load(&RealDisk, &secret_path).expect_err("a secret is not taken for its public half");
    SigningKey::load(&RealDisk, &public_path).expect_err("nor the public half for a secret");
}

#[test]
fn a_key_file_of_another_kind_is_refused() {
    let text = SealMaster::from_bytes([1; 32]).to_text();
    let dir = tempfile::tempdir().expect("tempdir");
    let path = dir.path().join("x.key");
    std::fs::write(&path, text.as_bytes()).expect("written");
    let error = BuildSecret::load(&RealDisk, &path).expect_err("another kind").to_string();
    assert!(error.contains("x.key"), "{error}");
    assert!(error.contains("seal key where a build key is needed"), "{error}");
    let error = BuildSecret::load(&RealDisk, dir.path()).expect_err("a folder").to_string();
    assert!(error.contains("Is a directory"), "{error}");
}

#[test]
fn a_key_text_altered_in_any_character_is_refused_and_never_shown() {
    let secret = BuildSecret::from_bytes([0xc3; 32]);
    let text = secret.to_text();
    for at in 0..text.len() - 1 {
        for other in [b'0', b'x', b' ', b'C'] {
            let mut bytes = text.as_bytes().to_vec();
            if bytes[at] == other {
                continue;
            }
            bytes[at] = other;
            let altered = String::from_utf8(bytes).expect("ASCII");
            let error = BuildSecret::parse(&altered).expect_err("altered").to_string();
            assert!(!error.contains("c3c3"), "{error}");
        }
    }
    for text in ["", "\n", "hongbao-key-1", "hongbao-key-1 build", "hongbao-key-1 build 00 00 00"] {
        assert!(BuildSecret::parse(text).is_err(), "{text:?}");
    }
}

#[test]
fn secrets_are_not_shown() {
    let shown = format!("{:?} {:?}", BuildSecret::from_bytes([7; 32]), SealMaster::from_bytes([7; 32]));
    assert_eq!(shown, "BuildSecret(secret) SealMaster(secret)");
    assert_eq!(format!("{:?}", node_key()), "NodeSealKey(a1, secret)");
    let key = SigningKey::from_bytes([7; 32]);
    assert_eq!(format!("{key:?}"), format!("SigningKey(public {})", key.verifying_key()));
}

#[test]
fn the_blacklist_is_asked_first_and_an_empty_whitelist_allows_nothing() {
    let mut list = KeyList::all(3);
    assert_eq!(list.check(KeyId(3)), Ok(()));
    assert_eq!(list.check(KeyId(4)), Err(KeyRefusal::NotWhitelisted));
    list.blacklist.insert(KeyId(3));
    assert_eq!(list.check(KeyId(3)), Err(KeyRefusal::Revoked));
    for key in [0, 1, u16::MAX] {
        assert_eq!(KeyList::none().check(KeyId(key)), Err(KeyRefusal::NotWhitelisted));
    }
}

#[test]
fn a_key_list_with_other_fields_is_refused() {
    for bad in [
        &br#"{"format":2,"whitelist":[],"blacklist":[]}"#[..],
        br#"{"format":1,"whitelist":[1]}"#,
        br#"{"format":1,"whitelist":[],"blacklist":[],"x":0}"#,
    ] {
        assert!(crate::control::decode::<KeyList>("k", bad).is_err());
    }
}
