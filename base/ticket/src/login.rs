//! Login services whose JSON Web Tokens the cluster trusts, and the keys that a node has loaded for them.
//!
//! ```text
//!   {"issuer":"https://login.example","audiences":["app"],"user_claim":"sub",
//!    "keys":{"published":{"url":"https://login.example/jwks"}}}       or {"fixed":[a JSON Web Key, …]}
//! ```
//! Invariant: the cluster's record says where an issuer publishes its keys, never what a node found there. Each node
//! loads them for itself, so that no node can make another one trust a key.
//!
//! `admin::security::key_source` loads the keys, and `node::logins::key_sets` decides when to reload them.

mod key_file;
mod public_key;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};
use world::UnixMs;

pub use self::key_file::{KEY_FILE_BYTES_MAX, KeyFileError, read_keys};
pub use self::public_key::{Algorithm, KeyError, PublicKey};
use crate::digest::Digest;

pub const DEFAULT_USER_CLAIM: &str = "sub";
/// Claims to which RFC 7519 gives a meaning.
const REGISTERED_CLAIMS: [&str; 7] = ["iss", "sub", "aud", "exp", "nbf", "iat", "jti"];
/// Keys that one issuer may have at a time.
const KEYS_MAX: usize = 32;
const USER_PREFIX_LETTERS_MAX: usize = 15;
const AUDIENCES_MAX: usize = 16;
/// Bytes of an issuer's name, an audience, a claim's name, a key's id or a URL.
const TEXT_BYTES_MAX: usize = 1_024;
/// Bytes of the certificates of a private authority. Every node reads them five times a second.
const CA_BYTES_MAX: usize = 16 << 10;

/// Address at which an issuer publishes its keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KeyUrl {
    pub url: String,
    /// Certificate authorities in PEM, trusted in place of the machine's own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KeySource {
    Fixed(Vec<PublicKey>),
    Published(KeyUrl),
}

/// Settings of an issuer, as treasurers approve them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct IssuerSettings {
    /// Value of the claim `iss`.
    pub issuer: String,
    /// Accepted values of the claim `aud`. If this is empty, the cluster's name is accepted.
    pub audiences: BTreeSet<String>,
    /// Name of the claim that holds the user's id.
    pub user_claim: String,
    /// Text that is put before each of its users' ids, such as `wx:`, to keep them apart from those of other issuers.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub user_prefix: String,
    /// Name of the claim that holds the number of packets that the user may open.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allowance_claim: Option<String>,
    pub keys: KeySource,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettingsError {
    #[error("{0} must have 1 to {TEXT_BYTES_MAX} bytes")]
    Length(&'static str),
    #[error("an issuer can have at most {AUDIENCES_MAX} audiences")]
    TooManyAudiences,
    #[error("an issuer must have 1 to {KEYS_MAX} keys")]
    KeyCount,
    #[error("the CA file has more than {CA_BYTES_MAX} bytes: give only the authority of the login service")]
    CaTooLarge,
    #[error(
        "the user prefix must be 1 to {USER_PREFIX_LETTERS_MAX} letters or digits and a colon, like `wx:`"
    )]
    UserPrefix,
    #[error("the claim `{0}` already means something else: give the allowance a claim of its own")]
    AllowanceClaim(String),
}

impl IssuerSettings {
    /// Checks the sizes of all settings.
    pub fn validate(&self) -> Result<(), SettingsError> {
        let check_length = |what, text: &str| match text.len() {
            1..=TEXT_BYTES_MAX => Ok(()),
            _ => Err(SettingsError::Length(what)),
        };
        check_length("the issuer", &self.issuer)?;
        check_length("the user claim", &self.user_claim)?;
        self.audiences.iter().try_for_each(|audience| check_length("an audience", audience))?;
        if !self.user_prefix.is_empty() && !is_user_prefix(&self.user_prefix) {
            return Err(SettingsError::UserPrefix);
        }
        if let Some(claim) = &self.allowance_claim {
            check_length("the allowance claim", claim)?;
            if *claim == self.user_claim || REGISTERED_CLAIMS.contains(&claim.as_str()) {
                return Err(SettingsError::AllowanceClaim(claim.clone()));
            }
        }
        if AUDIENCES_MAX < self.audiences.len() {
            return Err(SettingsError::TooManyAudiences);
        }
        match &self.keys {
            KeySource::Fixed(keys) if (1..=KEYS_MAX).contains(&keys.len()) => Ok(()),
            KeySource::Fixed(_) => Err(SettingsError::KeyCount),
            KeySource::Published(KeyUrl { ca: Some(ca), .. }) if CA_BYTES_MAX < ca.len() => {
                Err(SettingsError::CaTooLarge)
            }
            KeySource::Published(KeyUrl { url, .. }) => check_length("the URL", url),
        }
    }
}

/// Returns true for a word with a colon at its end. No such prefix begins another one, and no id with one is a number.
fn is_user_prefix(prefix: &str) -> bool {
    let Some(word) = prefix.strip_suffix(':') else { return false };
    (1..=USER_PREFIX_LETTERS_MAX).contains(&word.len())
        && word.bytes().all(|byte| byte.is_ascii_alphanumeric())
}

impl fmt::Display for KeySource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            KeySource::Fixed(keys) => f.write_str(&list(keys)),
            KeySource::Published(KeyUrl { url, ca: None }) => f.write_str(url),
            KeySource::Published(KeyUrl { url, ca: Some(_) }) => write!(f, "{url} (private CA)"),
        }
    }
}

impl fmt::Display for IssuerSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "JSON Web Tokens of {}", self.issuer)?;
        if !self.audiences.is_empty() {
            write!(f, " for {}", list(&self.audiences))?;
        }
        write!(f, ", user in `{}`", self.user_claim)?;
        if !self.user_prefix.is_empty() {
            write!(f, " behind the prefix `{}`", self.user_prefix)?;
        }
        if let Some(claim) = &self.allowance_claim {
            write!(f, ", allowance in `{claim}`")?;
        }
        Ok(())
    }
}

/// Joins items with commas.
pub fn list<T: ToString>(items: impl IntoIterator<Item = T>) -> String {
    let items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    items.join(", ")
}

/// An issuer that the cluster trusts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "IssuerSettings", into = "IssuerSettings")]
pub struct Issuer {
    settings: IssuerSettings,
    /// Digest of the settings by which tokens are read.
    tag: u64,
}

impl Issuer {
    pub fn settings(&self) -> &IssuerSettings {
        &self.settings
    }

    /// Returns the number by which a session names the key that signed its token. It depends on the settings, too:
    /// tenants of one login service may share keys, and the sessions of each must end with its own entry.
    pub(crate) fn tag_of(&self, key: &PublicKey) -> u64 {
        self.tag ^ key.tag()
    }
}

impl From<IssuerSettings> for Issuer {
    fn from(settings: IssuerSettings) -> Issuer {
        let read_by = (&settings.issuer, &settings.audiences, &settings.user_claim, &settings.user_prefix);
        let mut text = serde_json::to_vec(&read_by).expect("texts are plain data");
        // Appended, so that an issuer without one has the same tag in every version.
        text.extend_from_slice(settings.allowance_claim.as_deref().unwrap_or_default().as_bytes());
        let digest = Digest::of(&text);
        let tag = u64::from_be_bytes(*digest.0.first_chunk().expect("8 of 32 bytes"));
        Issuer { settings, tag }
    }
}

impl From<Issuer> for IssuerSettings {
    fn from(issuer: Issuer) -> IssuerSettings {
        issuer.settings
    }
}

/// Keys that one node has loaded from an issuer's URL.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeySet {
    pub url: String,
    /// Last good copy; empty before the first one.
    pub keys: Vec<PublicKey>,
    /// Time at which the node asked for that copy.
    pub loaded_at_ms: Option<UnixMs>,
    /// Reason why the last attempt failed, if it did.
    pub error: Option<String>,
}

/// Key sets of one node, by the names of their issuers in the cluster's record.
pub type KeySets = BTreeMap<String, KeySet>;
