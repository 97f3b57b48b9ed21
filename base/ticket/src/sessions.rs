//! The keys that sign users' sessions, and the sessions that were revoked.
//!
//! ```text
//!   {"format":1,
//!    "keys":{"cluster.toml":{"key":"884b…"},                                signs our own tokens (`token`)
//!            "login":{"key":"1f0c…","issuer":"https://login.example"}},     signs JSON Web Tokens (`jwt`)
//!    "users":{"42":1771243200000},                                          sessions issued until then are void
//!    "tokens":{"9054…":1771243200000}}                                      tags of single tokens
//! ```
//! `keys` holds single Ed25519 keys. Their JSON Web Tokens name the cluster in `aud` and the user in `sub`.
//! Every other login service is listed under `"issuers":{"name":{…}}` (see `login`). A record with issuers
//! has format 2, so that an older version cannot drop them by rewriting the record. For the same reason, a record
//! with an `allowance_claim` or a `login_url` has format 3, and one with a `wx_config_url` format 4.
//!
//! Invariants: there is always at least one key or issuer. An issuer has exactly one user claim, and at most one
//! allowance claim. A revoked session stays revoked until it expires.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use world::UnixMs;

use crate::control::FORMAT;
use crate::id::UserId;
use crate::limits::{SESSIONS_FORMAT, SESSIONS_FORMAT_WITH_ISSUERS, SESSIONS_FORMAT_WITH_LOGIN};
use crate::login::{DEFAULT_USER_CLAIM, Issuer, IssuerSettings};
use crate::sign::VerifyingKey;
use crate::token::{AHEAD_MAX, Session};

/// Maximum lifetime of a session. Revocations are kept for the same time.
pub const SESSION_MAX: Duration = Duration::from_secs(30 * 24 * 3_600);
/// Maximum number of keys and issuers together.
const KEYS_MAX: usize = 8;
const KEY_ID_LEN_MAX: usize = 64;
/// Maximum number of revocations. It is small because every node reads the record five times a second.
const REVOKED_MAX: usize = 1_000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SessionKey {
    pub key: VerifyingKey,
    /// Issuer of the JSON Web Tokens that it signs. Without one it signs our own tokens.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub issuer: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionRecord {
    pub format: u32,
    /// Keys by the id that JSON Web Tokens give as `kid`.
    pub keys: BTreeMap<String, SessionKey>,
    /// Issuers by name. Keys and issuers share one namespace.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub issuers: BTreeMap<String, Issuer>,
    /// Address to which the page sends users who have no valid session.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub login_url: Option<String>,
    /// Address that signs the page's `wx.config`. The page loads WeChat's JS-SDK only if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wx_config_url: Option<String>,
    pub users: BTreeMap<UserId, UnixMs>,
    pub tokens: BTreeMap<u64, UnixMs>,
}

impl SessionRecord {
    /// Makes the record of a cluster with one key, for our own tokens.
    pub fn new(id: &str, key: VerifyingKey) -> SessionRecord {
        let keys = BTreeMap::from([(id.to_owned(), SessionKey { key, issuer: None })]);
        SessionRecord {
            format: FORMAT,
            keys,
            issuers: BTreeMap::new(),
            login_url: None,
            wx_config_url: None,
            users: BTreeMap::new(),
            tokens: BTreeMap::new(),
        }
    }

    /// Returns the names of all keys and issuers.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.keys.keys().chain(self.issuers.keys()).map(String::as_str)
    }

    /// Returns the claim in which the tokens of `iss` name their user; `None` if that issuer is not trusted.
    pub(crate) fn user_claim_of(&self, iss: &str) -> Option<&str> {
        if self.keys.values().any(|known| known.issuer.as_deref() == Some(iss)) {
            return Some(DEFAULT_USER_CLAIM);
        }
        let mut issuers = self.issuers.values().map(Issuer::settings);
        issuers.find(|settings| settings.issuer == iss).map(|settings| settings.user_claim.as_str())
    }

    pub(crate) fn has_revoked(&self, session: &Session) -> bool {
        self.users.get(&session.user).is_some_and(|until| session.issued <= *until)
            || self.tokens.contains_key(&session.token)
    }

    /// Adds a key. Adding the same key again changes nothing.
    pub fn add(&mut self, id: &str, key: &SessionKey) -> Result<(), String> {
        if self.keys.get(id) == Some(key) {
            return Ok(());
        }
        if let Some((other, _)) = self.keys.iter().find(|(_, known)| known.key == key.key) {
            return Err(taken(other));
        }
        self.check_room_for(id)?;
        if let Some(iss) = &key.issuer {
            self.check_user_claim(iss, DEFAULT_USER_CLAIM)?;
            self.check_user_prefix(iss, "")?;
            self.check_allowance_claim(iss, None)?;
        }
        self.keys.insert(id.to_owned(), key.clone());
        Ok(())
    }

    /// Adds an issuer. Adding the same issuer again changes nothing, except that it can get an allowance claim.
    pub fn add_issuer(&mut self, id: &str, settings: &IssuerSettings) -> Result<(), String> {
        if self.issuers.get(id).map(Issuer::settings) == Some(settings) {
            return Ok(());
        }
        let mut others = self.clone();
        if self.only_sets_allowance_claim(id, settings) {
            others.issuers.remove(id);
        }
        others.check_room_for(id)?;
        others.check_user_claim(&settings.issuer, &settings.user_claim)?;
        others.check_user_prefix(&settings.issuer, &settings.user_prefix)?;
        others.check_allowance_claim(&settings.issuer, settings.allowance_claim.as_deref())?;
        self.issuers.insert(id.to_owned(), settings.clone().into());
        self.format = self.oldest_format();
        Ok(())
    }

    /// Returns true if `settings` name an allowance claim, and otherwise equal those of the issuer `id`.
    fn only_sets_allowance_claim(&self, id: &str, settings: &IssuerSettings) -> bool {
        let Some(known) = self.issuers.get(id) else { return false };
        let allowance_claim = settings.allowance_claim.clone();
        allowance_claim.is_some()
            && *settings == IssuerSettings { allowance_claim, ..known.settings().clone() }
    }

    pub fn set_login_url(&mut self, url: Option<String>) {
        self.login_url = url;
        self.format = self.oldest_format();
    }

    /// Fails for an address that a content policy cannot name.
    pub fn set_wx_config_url(&mut self, url: Option<String>) -> Result<(), String> {
        if !url.as_deref().is_none_or(is_policy_source) {
            return Err(
                "the address that signs wx.config must be like https://login.example/wx-config, without a query"
                    .to_owned(),
            );
        }
        self.wx_config_url = url;
        self.format = self.oldest_format();
        Ok(())
    }

    /// Returns true if the tokens of some login service can carry allowances.
    pub fn reads_allowances(&self) -> bool {
        self.issuers.values().any(|issuer| issuer.settings().allowance_claim.is_some())
    }

    /// Returns the oldest format that can hold the record.
    fn oldest_format(&self) -> u32 {
        if self.wx_config_url.is_some() {
            SESSIONS_FORMAT
        } else if self.login_url.is_some() || self.reads_allowances() {
            SESSIONS_FORMAT_WITH_LOGIN
        } else if self.issuers.is_empty() {
            FORMAT
        } else {
            SESSIONS_FORMAT_WITH_ISSUERS
        }
    }

    fn check_room_for(&self, id: &str) -> Result<(), String> {
        if self.names().any(|name| name == id) {
            return Err(taken(id));
        }
        if self.names().count() == KEYS_MAX || id.is_empty() || KEY_ID_LEN_MAX < id.len() {
            return Err(format!(
                "a cluster can have at most {KEYS_MAX} session keys, each with an id of 1 to {KEY_ID_LEN_MAX} bytes"
            ));
        }
        Ok(())
    }

    /// Refuses a second user claim for an issuer: one person would have two ids, and the limits of two users.
    fn check_user_claim(&self, iss: &str, user_claim: &str) -> Result<(), String> {
        match self.user_claim_of(iss) {
            Some(known) if known != user_claim => Err(format!(
                "the tokens of {iss} name their user in `{known}`: use that claim, or retire its other keys first"
            )),
            _ => Ok(()),
        }
    }

    /// Refuses a second user prefix for an issuer, for the same reason.
    fn check_user_prefix(&self, iss: &str, user_prefix: &str) -> Result<(), String> {
        let same_issuer = self.issuers.values().map(Issuer::settings).find(|settings| settings.issuer == iss);
        let known = same_issuer.map_or("", |settings| &settings.user_prefix);
        if self.user_claim_of(iss).is_none() || known == user_prefix {
            return Ok(());
        }
        Err(format!(
            "the users of {iss} have the prefix {known:?}: use the same, or retire its other keys first"
        ))
    }

    /// Refuses entries of one issuer that disagree about allowances: one of them would let a barred user win.
    fn check_allowance_claim(&self, iss: &str, allowance_claim: Option<&str>) -> Result<(), String> {
        let same_issuer = self.issuers.values().map(Issuer::settings).find(|settings| settings.issuer == iss);
        let known = same_issuer.and_then(|settings| settings.allowance_claim.as_deref());
        if self.user_claim_of(iss).is_none() || known == allowance_claim {
            return Ok(());
        }
        Err(match known {
            Some(claim) => format!(
                "the tokens of {iss} have their allowance in `{claim}`: use that claim, or retire its other keys first"
            ),
            None => format!(
                "{iss} was added without an allowance claim: add it again under the same name, or retire its other keys first"
            ),
        })
    }

    /// Removes a key or an issuer, if it exists. The sessions that it signed become invalid.
    pub fn retire(&mut self, id: &str) -> Result<(), String> {
        if self.names().eq([id]) {
            return Err(format!("{id} is the only session key: add another one first, or nobody can log in"));
        }
        self.keys.remove(id);
        self.issuers.remove(id);
        self.format = self.oldest_format();
        Ok(())
    }

    /// Revokes all sessions of `users`, and the tokens with these tags.
    pub fn revoke(
        &mut self,
        users: &BTreeSet<UserId>,
        tokens: &BTreeSet<u64>,
        now: UnixMs,
    ) -> Result<(), String> {
        let until = now.plus(AHEAD_MAX);
        self.users.retain(|_, revoked| now.since(*revoked) < SESSION_MAX);
        self.tokens.retain(|_, revoked| now.since(*revoked) < SESSION_MAX);
        self.users.extend(users.iter().map(|user| (*user, until)));
        self.tokens.extend(tokens.iter().map(|token| (*token, until)));
        if REVOKED_MAX < self.users.len() + self.tokens.len() {
            let hint = "retire the key of all these sessions, or have the login service issue shorter ones";
            return Err(format!("more than {REVOKED_MAX} users and tokens would be revoked: {hint}"));
        }
        Ok(())
    }
}

/// Returns true for an address that adds nothing but itself to a content policy.
pub fn is_policy_source(url: &str) -> bool {
    let has_scheme = url.starts_with("https://") || url.starts_with("http://");
    has_scheme && url.bytes().all(|byte| byte.is_ascii_alphanumeric() || b":/-._~%".contains(&byte))
}

fn taken(name: &str) -> String {
    format!("session key {name} already exists: retire it, or add a different key under a different id")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::login::{KeySets, KeySource, KeyUrl};
    use crate::sign::SigningKey;
    use crate::token;
    use crate::verifier::Verifier;

    const NOW: UnixMs = UnixMs(1_771_243_200_000);

    static NO_KEY_SETS: KeySets = KeySets::new();

    impl SessionRecord {
        fn verifier(&self, event: u64, now: UnixMs) -> Verifier<'_> {
            Verifier { record: self, key_sets: &NO_KEY_SETS, name_key: None, cluster: "gala", event, now }
        }

        fn vouches_for(&self, session: &Session, event: u64, now: UnixMs) -> bool {
            self.verifier(event, now).check(session).is_ok()
        }
    }

    fn issuer(user_claim: &str) -> IssuerSettings {
        IssuerSettings {
            user_prefix: String::new(),
            allowance_claim: None,
            issuer: "i".to_owned(),
            audiences: BTreeSet::from(["app".to_owned()]),
            user_claim: user_claim.to_owned(),
            keys: KeySource::Published(KeyUrl { url: "https://i/jwks".to_owned(), ca: None }),
        }
    }

    fn key(number: u8) -> SigningKey {
        SigningKey::from_bytes([number; 32])
    }

    fn session_key(number: u8, issuer: Option<&str>) -> SessionKey {
        SessionKey { key: key(number).verifying_key(), issuer: issuer.map(str::to_owned) }
    }

    /// Returns the session of a user whose token the key with this number signed at a time.
    fn session(known: &SessionRecord, number: u8, user: u64, issued: UnixMs) -> Session {
        let token = token::issue(&key(number), "gala", UserId(user), issued..issued.plus(SESSION_MAX));
        known.verifier(0, issued).read(&token).expect("genuine")
    }

    #[test]
    fn the_text_of_a_record_is_frozen() {
        let mut known = SessionRecord::new("cluster.toml", key(0x21).verifying_key());
        known.add("login", &session_key(0x22, Some("i"))).expect("added");
        known.revoke(&BTreeSet::from([UserId(42)]), &BTreeSet::from([u64::MAX]), UnixMs(0)).expect("revoked");
        let keys = [0x21, 0x22].map(|number| key(number).verifying_key());
        let text = format!(
            r#"{{"format":1,"keys":{{"cluster.toml":{{"key":"{}"}},"login":{{"key":"{}","issuer":"i"}}}},"#,
            keys[0], keys[1]
        );
        let text = text + r#""users":{"42":10000},"tokens":{"18446744073709551615":10000}}"#;
        assert_eq!(String::from_utf8(crate::control::encode(&known)).expect("text"), text);
        assert_eq!(crate::control::decode("hongbao/sessions", text.as_bytes()), Ok(known));
    }

    #[test]
    fn the_text_of_a_record_with_an_issuer_is_frozen() {
        let mut known = SessionRecord::new("own", key(1).verifying_key());
        known.add_issuer("login", &issuer("uid")).expect("added");
        known.retire("own").expect("the issuer is left");
        let text = concat!(
            r#"{"format":2,"keys":{},"issuers":{"login":{"issuer":"i","audiences":["app"],"user_claim":"uid","#,
            r#""keys":{"published":{"url":"https://i/jwks"}}}},"users":{},"tokens":{}}"#
        );
        assert_eq!(String::from_utf8(crate::control::encode(&known)).expect("text"), text);
        assert_eq!(crate::control::decode("hongbao/sessions", text.as_bytes()), Ok(known));
    }

    fn issuer_with_allowances() -> IssuerSettings {
        IssuerSettings { allowance_claim: Some("chances".to_owned()), ..issuer("sub") }
    }

    #[test]
    fn a_signer_of_wx_config_needs_format_4_and_cannot_widen_a_policy() {
        let text = r#"{"format":4,"keys":{},"wx_config_url":"https://i/wx-config","users":{},"tokens":{}}"#;
        let mut known: SessionRecord =
            crate::control::decode(crate::control::SESSIONS_KEY, text.as_bytes()).unwrap();
        for url in
            ["https://i/a;script-src", "https://*.i/", "https://i/ https://j/", "https://i/?a", "data:"]
        {
            assert!(known.set_wx_config_url(Some(url.to_owned())).is_err(), "{url}");
        }
        known.set_wx_config_url(Some("https://i/wx-config".to_owned())).unwrap();
        assert_eq!(serde_json::to_string(&known).unwrap(), text);
        known.set_wx_config_url(None).unwrap();
        assert_eq!(known.format, FORMAT);
    }

    #[test]
    fn the_text_of_a_record_with_allowances_and_a_login_url_is_frozen() {
        let mut known = SessionRecord::new("own", key(1).verifying_key());
        known.add_issuer("login", &issuer_with_allowances()).expect("added");
        known.retire("own").expect("the issuer is left");
        assert_eq!(known.format, 3);
        known.set_login_url(Some("https://i/login".to_owned()));
        let text = concat!(
            r#"{"format":3,"keys":{},"issuers":{"login":{"issuer":"i","audiences":["app"],"user_claim":"sub","#,
            r#""allowance_claim":"chances","keys":{"published":{"url":"https://i/jwks"}}}},"#,
            r#""login_url":"https://i/login","users":{},"tokens":{}}"#
        );
        assert_eq!(String::from_utf8(crate::control::encode(&known)).expect("text"), text);
        assert_eq!(crate::control::decode("hongbao/sessions", text.as_bytes()), Ok(known));
    }

    #[test]
    fn an_issuer_gets_an_allowance_claim_in_place_and_does_not_lose_it_so() {
        let mut known = SessionRecord::new("own", key(1).verifying_key());
        known.add_issuer("login", &issuer("sub")).expect("added");
        known.add_issuer("login", &issuer_with_allowances()).expect("only the claim is new");
        known.add_issuer("login", &issuer("sub")).expect_err("an old command would let barred users win");
        assert!(known.reads_allowances());
    }

    #[test]
    fn all_keys_of_an_issuer_agree_about_allowances() {
        let mut known = SessionRecord::new("own", key(1).verifying_key());
        known.add_issuer("login", &issuer("sub")).expect("added");
        known.add_issuer("next", &issuer_with_allowances()).expect_err("`login` would ignore them");
        known.retire("login").expect("retired");
        known.add_issuer("next", &issuer_with_allowances()).expect("added");
        known.add_issuer("login", &issuer("sub")).expect_err("it would ignore them");
        known.add("single", &session_key(2, Some("i"))).expect_err("single keys ignore them");
    }

    #[test]
    fn a_record_whose_issuers_are_retired_has_the_first_format_again() {
        let first = SessionRecord::new("own", key(1).verifying_key());
        let mut known = first.clone();
        known.add_issuer("login", &issuer("uid")).expect("added");
        known.retire("login").expect("retired");
        assert_eq!(known, first);
    }

    #[test]
    fn an_issuer_has_one_user_claim_and_a_name_of_its_own() {
        let mut known = SessionRecord::new("own", key(1).verifying_key());
        known.add_issuer("own", &issuer("uid")).expect_err("a key has that name");
        known.add_issuer("login", &issuer("uid")).expect("added");
        known.add_issuer("login", &issuer("uid")).expect("the same again");
        known.add_issuer("next", &issuer("uid")).expect("a second entry with the same claim");
        known.add_issuer("other", &issuer("sub")).expect_err("another claim");
        known.add("single", &session_key(2, Some("i"))).expect_err("single keys read `sub`");
    }

    #[test]
    fn sessions_outlast_the_addition_of_a_key_and_end_with_their_own() {
        let mut known = SessionRecord::new("one", key(1).verifying_key());
        let before = session(&known, 1, 42, NOW);
        known.retire("one").expect_err("nobody could log in");
        known.add("two", &session_key(2, None)).expect("added");
        known.add("two", &session_key(2, None)).expect("the same again");
        for (id, number) in [("two", 3), ("three", 2)] {
            known.add(id, &session_key(number, None)).expect_err("an id has one key, and a key one id");
        }
        let after = session(&known, 2, 42, NOW);
        let counts =
            |known: &SessionRecord| [before, after].map(|session| known.vouches_for(&session, 0, NOW));
        assert_eq!(counts(&known), [true, true]);
        known.retire("one").expect("retired");
        known.retire("one").expect("nothing happens twice");
        assert_eq!(counts(&known), [false, true]);
        (3..=9)
            .try_for_each(|number| known.add(&number.to_string(), &session_key(number, None)))
            .expect("eight");
        known.add("ten", &session_key(10, None)).expect_err("too many");
    }

    #[test]
    fn a_revoked_user_can_log_in_again_and_the_others_notice_nothing() {
        let mut known = SessionRecord::new("one", key(1).verifying_key());
        let [early, ahead, later] =
            [0, 9, 11].map(|s| session(&known, 1, 42, NOW.plus(Duration::from_secs(s))));
        let other = session(&known, 1, 7, NOW);
        let another = session(&known, 1, 8, NOW);
        known.revoke(&BTreeSet::from([UserId(42)]), &BTreeSet::from([other.token]), NOW).expect("revoked");
        let now = NOW.plus(Duration::from_secs(12));
        let counts = [early, ahead, later, other, another].map(|session| known.vouches_for(&session, 0, now));
        assert_eq!(counts, [false, false, true, false, true]);

        // What has expired by itself is forgotten; what has not is not.
        let many: BTreeSet<UserId> = (100..1_099).map(UserId).collect();
        known.revoke(&many, &BTreeSet::new(), now).expect_err("too many");
        let mut known = SessionRecord { users: BTreeMap::from([(UserId(42), NOW)]), ..known };
        for (later, count) in [(SESSION_MAX - AHEAD_MAX, 2), (SESSION_MAX + AHEAD_MAX, 0)] {
            known.revoke(&BTreeSet::new(), &BTreeSet::new(), NOW.plus(later)).expect("nothing more");
            assert_eq!(known.users.len() + known.tokens.len(), count);
        }
    }

    #[test]
    fn a_session_is_for_one_event_and_no_longer_than_it_can_be_revoked() {
        let known = SessionRecord::new("one", key(1).verifying_key());
        let counts = |audience: &str, event: u64, valid: std::ops::Range<UnixMs>| {
            let token = token::issue(&key(1), audience, UserId(42), valid);
            let session = known.verifier(0, NOW).read(&token).expect("genuine");
            known.vouches_for(&session, event, NOW)
        };
        let spring = token::event_tag("spring");
        let day = NOW..NOW.plus(Duration::from_secs(86_400));
        assert!(counts("gala", spring, day.clone()));
        assert!(counts("gala/spring", spring, day.clone()));
        assert!(counts("gala/spring", 0, day.clone()), "before the event is active");
        assert!(!counts("gala/autumn", spring, day.clone()));
        assert!(!counts("gala", 0, NOW..NOW.plus(SESSION_MAX + AHEAD_MAX)), "too long");
        assert!(!counts("gala", 0, NOW.plus(2 * AHEAD_MAX)..day.end), "its time has not come");
    }
}
