//! Signatures: what verifies and what must not.

use super::*;

fn key() -> SigningKey {
    SigningKey::from_bytes([3; 32])
}

#[test]
fn a_signature_stands_for_its_domain_bytes_and_key_only() {
    let signature = key().sign("manifest", b"bytes");
    let public = key().verifying_key();
    assert_eq!(public.verify("manifest", b"bytes", &signature), Ok(()));
    assert_eq!(public.verify("roster", b"bytes", &signature), Err(BadSignature));
    assert_eq!(public.verify("manifest", b"byteS", &signature), Err(BadSignature));
    let other = SigningKey::from_bytes([4; 32]).verifying_key();
    assert_eq!(other.verify("manifest", b"bytes", &signature), Err(BadSignature));
    assert_eq!(public.verify("manifes", b"tbytes", &signature), Err(BadSignature), "the domain has an end");
    for bit in 0..SIGNATURE_LEN * 8 {
        let mut altered = signature;
        altered.0[bit / 8] ^= 1 << (bit % 8);
        assert_eq!(public.verify("manifest", b"bytes", &altered), Err(BadSignature), "bit {bit}");
    }
}

#[test]
fn a_key_reads_back_and_what_is_none_is_refused() {
    let public = key().verifying_key();
    assert_eq!(public.to_string().parse(), Ok(public));
    // y = 2 is not on the curve.
    let off_curve = format!("02{}", "00".repeat(31));
    for text in ["", "00", &"AA".repeat(32), &off_curve] {
        assert!(text.parse::<VerifyingKey>().is_err(), "{text:?}");
    }
}

#[test]
fn a_weak_key_verifies_nothing() {
    // The neutral point: with it, some signature verifies every message unless checked strictly.
    let weak: VerifyingKey = format!("01{}", "00".repeat(31)).parse().expect("on the curve");
    let mut forged = [0u8; SIGNATURE_LEN];
    forged[0] = 1;
    assert_eq!(weak.verify("d", b"b", &Signature(forged)), Err(BadSignature));
}

#[test]
fn keys_of_other_programs_are_read_as_pem() {
    // The example of RFC 8410.
    let pem = |label: &str, body: &str| format!("-----BEGIN {label}-----\n{body}\n-----END {label}-----\n");
    let private = pem("PRIVATE KEY", "MC4CAQAwBQYDK2VwBCIEINTuctv5E1hK1bbY8fdp+K06/nwoy/HU++CXqI9EdVhC");
    let public = pem("PUBLIC KEY", "MCowBQYDK2VwAyEAGb9ECWmEzf6FQbrBZ9w7lshQhqowtrbLDFw4rXAxZuE=");
    let key = SigningKey::parse(&private).expect("a private key");
    assert_eq!(VerifyingKey::parse(&public), Ok(key.verifying_key()));
    assert_eq!(VerifyingKey::parse(&key.verifying_key().to_text()), Ok(key.verifying_key()));
    assert!(VerifyingKey::parse(&private).is_err());
    assert!(SigningKey::parse(&public).is_err());
    for text in [public.replace("ZuE=", "Zg=="), public.replace("MCow", "MCoz")] {
        assert_eq!(VerifyingKey::parse(&text), Err(KeyTextError::NO_ED25519), "{text}");
    }
}
