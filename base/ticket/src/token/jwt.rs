//! JSON Web Tokens: session tokens of login services, which every language has a library for (RFC 7519, RFC 8037).
//!
//! ```text
//!   head     {"alg":"EdDSA","kid":"login"}          kid: id of a key that has an issuer, see `sessions`
//!   claims   {"iss":"https://login.example",        that issuer
//!             "aud":"gala/spring-2026",             cluster, and perhaps the only event that it is for
//!             "sub":"42",                           the user
//!             "iat":1771243200,"exp":1771246800}    seconds since the Unix epoch
//! ```
//! `nbf` and `jti` are obeyed if they are there, other claims passed over.
//!
//! Invariant: the key decides what counts, not the token: it has one algorithm and one issuer.

use base64_simd::URL_SAFE_NO_PAD;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use world::UnixMs;

use super::{AHEAD_MAX, Session, split_audience, token_tag};
use crate::id::UserId;
use crate::sign::{Signature, VerifyingKey};

#[derive(Deserialize)]
struct Head {
    alg: String,
    kid: String,
    /// Extensions that a reader has to know: this one knows none.
    crit: Option<IgnoredAny>,
}

#[derive(Deserialize)]
struct Claims {
    iss: String,
    aud: String,
    sub: String,
    iat: u64,
    exp: u64,
    #[serde(default)]
    nbf: u64,
    jti: Option<String>,
}

impl Claims {
    /// Returns the user; `None` for a text that is no number as programs write it.
    fn user(&self) -> Option<UserId> {
        let user: u64 = self.sub.parse().ok()?;
        (user.to_string() == self.sub).then_some(UserId(user))
    }
}

fn part<T: DeserializeOwned>(text: &str) -> Option<T> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode_to_vec(text).ok()?).ok()
}

fn time(seconds: u64) -> UnixMs {
    UnixMs(seconds.saturating_mul(1_000))
}

/// Reads a genuine token for `cluster`. `known` returns a key and its issuer by the key's id. Any other text is `None`,
/// and a token whose time has not come.
pub(crate) fn read<'k>(
    known: impl Fn(&str) -> Option<(&'k VerifyingKey, &'k str)>,
    cluster: &str,
    token: &str,
    now: UnixMs,
) -> Option<Session> {
    let (signed, signature) = token.rsplit_once('.')?;
    let (head, claims) = signed.split_once('.')?;
    let Head { alg, kid, crit } = part(head)?;
    let (key, issuer) = known(&kid)?;
    let signature = Signature(URL_SAFE_NO_PAD.decode_to_vec(signature).ok()?.try_into().ok()?);
    if alg != "EdDSA" || crit.is_some() || key.verify_text(signed.as_bytes(), &signature).is_err() {
        return None;
    }
    let claims: Claims = part(claims)?;
    let (audience, event) = split_audience(&claims.aud);
    if claims.iss != issuer || audience != cluster || now.plus(AHEAD_MAX) < time(claims.nbf) {
        return None;
    }
    Some(Session {
        user: claims.user()?,
        key: key.tag(),
        issued: time(claims.iat),
        expires: time(claims.exp),
        event,
        token: token_tag(token),
    })
}

fn claims_of(token: &str) -> Option<Claims> {
    part(token.split('.').nth(1)?)
}

/// Returns the user that a token names, genuine or not.
pub(crate) fn claimed_user(token: &str) -> Option<UserId> {
    claims_of(token)?.user()
}

/// Returns the name that its issuer gave a token.
pub(crate) fn id(token: &str) -> Option<String> {
    claims_of(token)?.jti
}

#[cfg(test)]
mod tests {
    use ed25519_dalek::Signer;
    use serde_json::{Value, json};

    use super::*;
    use crate::sessions::{SessionKey, SessionRecord};
    use crate::sign::SigningKey;
    use crate::token::event_tag;

    const NOW: UnixMs = UnixMs(1_771_243_200_000);
    const OWN: [u8; 32] = [6; 32];
    const LOGIN: [u8; 32] = [5; 32];

    fn known() -> SessionRecord {
        let [own, key] = [OWN, LOGIN].map(|secret| SigningKey::from_bytes(secret).verifying_key());
        let (mut known, issuer) = (SessionRecord::new("own", own), Some("https://login.example".to_owned()));
        known.add("login", &SessionKey { key, issuer }).expect("added");
        known
    }

    /// Makes a token as a login service does, with these fields of head and claims changed; `null` takes one away.
    fn token(changes: &Value) -> String {
        let mut head = json!({ "alg": "EdDSA", "kid": "login", "typ": "JWT" });
        let mut claims = json!({ "iss": "https://login.example", "aud": "gala", "sub": "42" });
        (claims["iat"], claims["exp"]) = (json!(1_771_243_200), json!(1_771_246_800));
        for (field, value) in changes.as_object().expect("fields") {
            let part = if ["alg", "kid", "crit"].contains(&&**field) { &mut head } else { &mut claims };
            let part = part.as_object_mut().expect("an object");
            part.remove(field);
            part.extend((!value.is_null()).then(|| (field.clone(), value.clone())));
        }
        let secret = if head["kid"] == "own" { OWN } else { LOGIN };
        let [head, claims] = [head, claims].map(|part| URL_SAFE_NO_PAD.encode_to_string(part.to_string()));
        let signed = format!("{head}.{claims}");
        let signature = ed25519_dalek::SigningKey::from_bytes(&secret).sign(signed.as_bytes());
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode_to_string(signature.to_bytes()))
    }

    fn check(changes: &Value) -> Option<Session> {
        let token = token(changes);
        let session = known().read(&token, "gala", NOW);
        assert!(session.is_none_or(|session| claimed_user(&token) == Some(session.user)));
        session
    }

    #[test]
    fn a_token_says_who_for_how_long_and_where() {
        let session = check(&json!({})).expect("genuine");
        assert_eq!((session.user, session.issued, session.event), (UserId(42), NOW, 0));
        assert_eq!(session.expires, UnixMs(NOW.0 + 3_600_000));
        let of_event = check(&json!({ "aud": "gala/spring" })).map(|session| session.event);
        assert_eq!(of_event, Some(event_tag("spring")));
        assert_eq!(check(&json!({ "jti": "a7" })).map(|session| session.token), Some(token_tag("a7")));
        assert!(check(&json!({ "nbf": 1_771_243_205, "admin": [true] })).is_some(), "its clock may be ahead");
    }

    #[test]
    fn what_is_not_strictly_so_is_no_token() {
        for changes in [
            json!({ "alg": "none" }),
            json!({ "alg": "HS256" }),
            json!({ "crit": ["b64"] }),
            json!({ "kid": "other" }),
            json!({ "kid": "own" }),
            json!({ "kid": null }),
            json!({ "iss": "https://other.example" }),
            json!({ "iss": null }),
            json!({ "aud": "trial" }),
            json!({ "aud": "trial/gala" }),
            json!({ "aud": null }),
            json!({ "sub": "042" }),
            json!({ "sub": 42 }),
            json!({ "iat": null }),
            json!({ "exp": null }),
            json!({ "exp": "1771246800" }),
            json!({ "nbf": 1_771_243_300 }),
            json!({ "padding": "x".repeat(1_000) }),
        ] {
            assert_eq!(check(&changes), None, "{changes}");
        }
    }

    #[test]
    fn a_token_altered_in_any_character_is_refused() {
        let token = token(&json!({}));
        for at in 0..token.len() {
            let mut altered = token.clone();
            altered.replace_range(at..=at, if &token[at..=at] == "A" { "B" } else { "A" });
            assert_eq!(known().read(&altered, "gala", NOW), None, "character {at}");
        }
        // A token is revoked by its text, so it has no second spelling: not in the spare bits of its last character.
        let (front, last) = token.split_at(token.len() - 1);
        let respelled = format!("{front}{}", char::from(last.as_bytes()[0] + 1));
        for text in [respelled, format!("{token}==")] {
            assert_eq!(known().read(&text, "gala", NOW), None, "{text}");
        }
        let (signed, _) = token.rsplit_once('.').expect("three parts");
        for text in ["", ".", "..", signed, &format!("{signed}."), &format!("{token}."), &format!(".{token}")]
        {
            assert_eq!(known().read(text, "gala", NOW), None, "{text}");
        }
    }
}
