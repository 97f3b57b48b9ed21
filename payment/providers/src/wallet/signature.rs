//! Signatures in the format of Standard Webhooks, for requests and for their answers.
//!
//! ```text
//!   secret      "whsec_" base64(key)
//!   signature   "v1," base64(HMAC-SHA256(key, id "." timestamp "." body))     one for each secret
//! ```
//! An answer is signed with the id and the timestamp of its request, so it fits no other request.
//!
//! Invariant: signatures are compared in constant time, and no secret appears in an error.

use std::io;
use std::path::Path;
use std::time::Duration;

use aws_lc_rs::hmac;
use data_encoding::{BASE64, BASE64_NOPAD};
use http::{HeaderMap, HeaderName, HeaderValue};
use world::disk::Disk;
use world::{UnixMs, text, wrap};
use zeroize::Zeroizing;

use crate::setup::SetupError;

pub const ID: HeaderName = HeaderName::from_static("webhook-id");
pub const TIMESTAMP: HeaderName = HeaderName::from_static("webhook-timestamp");
pub const SIGNATURE: HeaderName = HeaderName::from_static("webhook-signature");
/// Maximum difference between a request's timestamp and the wallet's clock.
pub const TOLERANCE: Duration = Duration::from_secs(300);

const SECRET_PREFIX: &str = "whsec_";
const SIGNATURE_PREFIX: &str = "v1,";
/// Shortest key that the standard allows.
const KEY_BYTES_MIN: usize = 24;
const SECRETS_MAX: usize = 4;
/// Maximum number of signatures that are tried in one header.
const SIGNATURES_MAX: usize = 16;
const MS_PER_SECOND: u64 = 1_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SecretError {
    #[error("it holds no secret")]
    Empty,
    #[error("line {0} is not {SECRET_PREFIX} followed by base64")]
    Malformed(usize),
    #[error("the secret in line {0} has fewer than {KEY_BYTES_MIN} bytes")]
    TooShort(usize),
    #[error("it holds more than {SECRETS_MAX} secrets")]
    TooMany,
}

/// The id and the time of a request. Its signature and that of its answer cover them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stamp {
    id: HeaderValue,
    seconds: u64,
}

impl Stamp {
    /// Creates a stamp. The id must be visible ASCII without a full stop.
    pub fn new(id: &str, at: UnixMs) -> Stamp {
        let id = HeaderValue::from_str(id).expect("an id is visible ASCII");
        Stamp { id, seconds: at.0 / MS_PER_SECOND }
    }

    /// Reads the stamp of a request. An id with a full stop is rejected, because it could move the boundaries
    /// within the signed text.
    pub fn of(headers: &HeaderMap) -> Option<Stamp> {
        let id = headers.get(ID).filter(|id| !id.is_empty() && !id.as_bytes().contains(&b'.'))?;
        let seconds = headers.get(TIMESTAMP)?.to_str().ok()?.parse().ok()?;
        Some(Stamp { id: id.clone(), seconds })
    }

    pub fn is_fresh(&self, now: UnixMs) -> bool {
        self.seconds.abs_diff(now.0 / MS_PER_SECOND) <= TOLERANCE.as_secs()
    }

    fn signed_text(&self, body: &[u8]) -> Vec<u8> {
        [self.id.as_bytes(), format!(".{}.", self.seconds).as_bytes(), body].concat()
    }
}

/// The secrets that payers share with a wallet. There are several while one replaces another.
#[derive(Clone)]
pub struct Secrets(Vec<hmac::Key>);

impl Secrets {
    /// Returns the text of the secret with this key.
    pub fn text_of(key: &[u8; 32]) -> Zeroizing<String> {
        Zeroizing::new(format!("{SECRET_PREFIX}{}", BASE64.encode(key)))
    }

    pub fn from_key(key: &[u8; 32]) -> Secrets {
        Secrets(vec![hmac::Key::new(hmac::HMAC_SHA256, key)])
    }

    /// Parses one secret a line.
    pub fn parse(text: &str) -> Result<Secrets, SecretError> {
        let lines = (1..).zip(text.lines().map(str::trim)).filter(|(_, line)| !line.is_empty());
        let keys = lines.map(|(number, line)| parse_key(number, line)).collect::<Result<Vec<_>, _>>()?;
        match keys.len() {
            0 => Err(SecretError::Empty),
            1..=SECRETS_MAX => Ok(Secrets(keys)),
            _ => Err(SecretError::TooMany),
        }
    }

    /// Reads a file of secrets, which may be wrapped.
    pub fn load(disk: &dyn Disk, file: &Path) -> Result<Secrets, SetupError> {
        let failed =
            |why: String| SetupError(format!("cannot use the wallet's secret {}: {why}", file.display()));
        let generate = format!("generate one with `echo {SECRET_PREFIX}$(openssl rand -base64 32)`");
        let unread = |error: io::Error| match error.kind() {
            io::ErrorKind::NotFound => failed(format!(
                "there is no such file; move the secret there, or {generate}. A relative secret_file in \
                 cluster.toml starts at that file's folder"
            )),
            _ => failed(error.to_string()),
        };
        let bytes = Zeroizing::new(disk.read(file).map_err(unread)?);
        let mut text = text::normalized(&bytes);
        if !text.trim_ascii().starts_with(SECRET_PREFIX.as_bytes()) {
            text = wrap::unwrapped(&bytes).map_err(|error| failed(error.to_string()))?;
        }
        let secrets = str::from_utf8(&text).map_or(Err(SecretError::Malformed(1)), Secrets::parse);
        secrets.map_err(|error| failed(format!("{error}; {generate}, or, {}", wrap::HINT)))
    }

    /// Returns the value of the header `webhook-signature`.
    pub fn sign(&self, stamp: &Stamp, body: &[u8]) -> HeaderValue {
        let text = stamp.signed_text(body);
        let sign = |key| format!("{SIGNATURE_PREFIX}{}", BASE64.encode(hmac::sign(key, &text).as_ref()));
        let signatures: Vec<String> = self.0.iter().map(sign).collect();
        HeaderValue::try_from(signatures.join(" ")).expect("base64 is visible ASCII")
    }

    /// Returns the three headers of a signed request.
    pub fn headers(&self, stamp: &Stamp, body: &[u8]) -> HeaderMap {
        HeaderMap::from_iter([
            (ID, stamp.id.clone()),
            (TIMESTAMP, HeaderValue::from(stamp.seconds)),
            (SIGNATURE, self.sign(stamp, body)),
        ])
    }

    /// Returns true if any signature in the headers was made with any of these secrets.
    pub fn verify(&self, stamp: &Stamp, headers: &HeaderMap, body: &[u8]) -> bool {
        let text = stamp.signed_text(body);
        let listed = headers.get(SIGNATURE).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let signatures = listed.split(' ').filter_map(|signature| signature.strip_prefix(SIGNATURE_PREFIX));
        let mut tags = signatures.take(SIGNATURES_MAX).filter_map(|tag| BASE64.decode(tag.as_bytes()).ok());
        tags.any(|tag| self.0.iter().any(|key| hmac::verify(key, &text, &tag).is_ok()))
    }
}

fn parse_key(number: usize, line: &str) -> Result<hmac::Key, SecretError> {
    let digits = line.strip_prefix(SECRET_PREFIX).ok_or(SecretError::Malformed(number))?;
    let key = BASE64_NOPAD.decode(digits.trim_end_matches('=').as_bytes());
    let key = Zeroizing::new(key.map_err(|_| SecretError::Malformed(number))?);
    if key.len() < KEY_BYTES_MIN {
        return Err(SecretError::TooShort(number));
    }
    Ok(hmac::Key::new(hmac::HMAC_SHA256, &key))
}

#[cfg(test)]
mod tests {
    use world::disk::RealDisk;

    use super::*;

    const NOW: UnixMs = UnixMs(1_800_000_000_000);

    fn secrets(keys: &[u8]) -> Secrets {
        let lines: Vec<String> = keys.iter().map(|key| Secrets::text_of(&[*key; 32]).to_string()).collect();
        Secrets::parse(&lines.join("\n")).expect("secrets")
    }

    #[test]
    fn a_signature_covers_id_time_and_body() {
        let secrets = secrets(&[1]);
        let stamp = Stamp::new("a", NOW);
        let headers = secrets.headers(&stamp, b"body");
        assert!(secrets.verify(&stamp, &headers, b"body"));
        assert!(!secrets.verify(&stamp, &headers, b"body "));
        assert!(!secrets.verify(&Stamp::new("b", NOW), &headers, b"body"));
        assert!(!secrets.verify(&Stamp::new("a", NOW.plus(Duration::from_secs(1))), &headers, b"body"));
        assert!(!secrets.verify(&stamp, &HeaderMap::new(), b"body"));
    }

    #[test]
    fn two_ends_agree_while_they_share_any_secret() {
        let stamp = Stamp::new("a", NOW);
        let agree =
            |signer, verifier| secrets(verifier).verify(&stamp, &secrets(signer).headers(&stamp, b""), b"");
        assert!(agree(&[1, 2], &[2]));
        assert!(agree(&[2], &[1, 2]));
        assert!(!agree(&[1, 2], &[3, 4]));
    }

    #[test]
    fn a_stamp_is_fresh_for_five_minutes_in_both_directions() {
        let beyond = TOLERANCE + Duration::from_secs(1);
        assert!(Stamp::new("a", NOW).is_fresh(NOW.plus(TOLERANCE)));
        assert!(Stamp::new("a", NOW.plus(TOLERANCE)).is_fresh(NOW));
        assert!(!Stamp::new("a", NOW).is_fresh(NOW.plus(beyond)));
        assert!(!Stamp::new("a", NOW.plus(beyond)).is_fresh(NOW));
    }

    #[test]
    fn a_bad_secret_is_named_by_its_line() {
        let good = Secrets::text_of(&[1; 32]).to_string();
        assert_eq!(Secrets::parse(" \n").err(), Some(SecretError::Empty));
        assert_eq!(Secrets::parse(&format!("{good}\npassword")).err(), Some(SecretError::Malformed(2)));
        assert_eq!(Secrets::parse("whsec_c2hvcnQ=").err(), Some(SecretError::TooShort(1)));
        assert_eq!(Secrets::parse(&format!("{good}\n").repeat(5)).err(), Some(SecretError::TooMany));
    }

    #[test]
    fn a_file_of_secrets_may_come_from_windows() {
        let dir = tempfile::tempdir().expect("tempdir");
        let file = dir.path().join("secret");
        let text =
            format!("\u{feff}{}\r\n{} \r\n\r\n", *Secrets::text_of(&[1; 32]), *Secrets::text_of(&[2; 32]));
        std::fs::write(&file, text).expect("written");
        let stamp = Stamp::new("a", NOW);
        let loaded = Secrets::load(&RealDisk, &file).expect("two secrets");
        assert_eq!(loaded.sign(&stamp, b""), secrets(&[1, 2]).sign(&stamp, b""));
    }
}
