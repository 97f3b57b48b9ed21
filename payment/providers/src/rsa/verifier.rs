//! Verifies a provider's answers. Both providers sign three lines: timestamp, nonce and body.
//!
//! ```text
//!   status   signature                result
//!   2xx      valid                    the body
//!   other    valid, or none at all    Failure::Error, which says whether it was signed
//!   2xx      none                     Failure::Unknown
//!   any      wrong or stale           Failure::Unknown
//! ```
//! Invariant: no caller sees the body of a success that the provider has not signed.

use std::fmt;
use std::time::Duration;

use base64_simd::STANDARD;
use http::StatusCode;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use world::UnixMs;
use world::net::{Answer, HttpError};
use world::text::excerpt;

use super::PublicKey;
use crate::retry_after;

/// Maximum difference between an answer's timestamp and our clock.
const SKEW_MAX: Duration = Duration::from_secs(300);
/// Timestamps below this are in seconds, the others in milliseconds.
const SECONDS_BELOW: u64 = 100_000_000_000;
const SHOWN_CHARS_MAX: usize = 200;
/// Beginning of the wrong signatures by which WeChat Pay tests whether a merchant verifies its answers.
const PROBE_PREFIX: &str = "WECHATPAY/SIGNTEST/";

/// The names of the headers in which a provider signs.
pub struct SignatureHeaders {
    pub timestamp: &'static str,
    pub nonce: &'static str,
    pub signature: &'static str,
    /// The header that names the signing key.
    pub serial: &'static str,
}

/// A call that ended without a verified success.
#[derive(Debug)]
pub enum Failure {
    Error(ErrorAnswer),
    /// The provider signed wrongly on purpose. The outcome is unknown.
    Probe,
    /// With the reason.
    Unknown(String),
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Failure::Error(error) => error.fmt(f),
            Failure::Probe => f.write_str("WeChat Pay sent a wrong signature as a test: try again"),
            Failure::Unknown(reason) => f.write_str(reason),
        }
    }
}

impl From<HttpError> for Failure {
    fn from(error: HttpError) -> Failure {
        Failure::Unknown(error.to_string())
    }
}

/// An HTTP error. It is about one call and names no order, so it is never final.
#[derive(Debug)]
pub struct ErrorAnswer {
    provider: &'static str,
    pub status: StatusCode,
    /// Empty if the body has none.
    pub code: String,
    pub message: String,
    pub is_signed: bool,
    pub retry_after: Option<Duration>,
}

impl ErrorAnswer {
    /// Returns true if the status, or one of these codes, asks calls to slow down.
    pub fn is_throttling(&self, codes: &[&str]) -> bool {
        retry_after::is_throttling(self.status, self.retry_after) || codes.contains(&self.code.as_str())
    }

    /// Returns true if the provider blames the request, by a code that is not among the `doubtful` ones.
    pub fn is_rejection(&self, doubtful: &[&str]) -> bool {
        self.status.is_client_error() && !self.code.is_empty() && !doubtful.contains(&self.code.as_str())
    }
}

impl fmt::Display for ErrorAnswer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} answered {}", self.provider, self.status.as_u16())?;
        if !self.code.is_empty() {
            write!(f, " {}", self.code)?;
        }
        if !self.is_signed {
            f.write_str(" (unsigned)")?;
        }
        if !self.message.is_empty() {
            write!(f, ": {}", self.message)?;
        }
        Ok(())
    }
}

#[derive(Default, Deserialize)]
struct ErrorBody {
    code: Option<String>,
    message: Option<String>,
}

/// Returns a provider's text as people may see it: short, and without control characters.
pub fn shown(text: &str) -> String {
    excerpt(text, SHOWN_CHARS_MAX)
}

pub struct Verifier {
    /// The provider's name in messages.
    pub provider: &'static str,
    pub headers: SignatureHeaders,
    /// The setting that names the file with `keys`.
    pub setting: &'static str,
    /// The provider's keys with their serials.
    pub keys: Vec<(String, PublicKey)>,
}

impl Verifier {
    /// Returns the body of a signed success.
    pub fn verify<T: DeserializeOwned>(&self, answer: &Answer, now: UnixMs) -> Result<T, Failure> {
        let provider = self.provider;
        let unknown = |problem: String| Failure::Unknown(format!("the answer of {provider} {problem}"));
        if header(answer, self.headers.signature).starts_with(PROBE_PREFIX) {
            return Err(Failure::Probe);
        }
        // Alipay's own SDK takes the word "null" for no signature.
        let is_signed = !matches!(header(answer, self.headers.signature), "" | "null");
        if is_signed {
            self.check_signature(answer).map_err(unknown)?;
            self.check_time(answer, now).map_err(unknown)?;
        }
        if !answer.status.is_success() {
            let body: ErrorBody = serde_json::from_slice(&answer.body).unwrap_or_default();
            let code = shown(&body.code.unwrap_or_default());
            let message = shown(&body.message.unwrap_or_default());
            return Err(Failure::Error(ErrorAnswer {
                provider,
                status: answer.status,
                code,
                message,
                is_signed,
                retry_after: retry_after::wait(answer, now),
            }));
        }
        if !is_signed {
            return Err(unknown(
                "has no signature: check payout.url, and that no proxy drops headers".to_owned(),
            ));
        }
        let body = serde_json::from_slice(&answer.body);
        body.map_err(|error| unknown(format!("is not understood: {}", shown(&error.to_string()))))
    }

    fn check_signature(&self, answer: &Answer) -> Result<(), String> {
        let timestamp = header(answer, self.headers.timestamp);
        let nonce = header(answer, self.headers.nonce);
        let message = [format!("{timestamp}\n{nonce}\n").as_bytes(), &answer.body[..], b"\n"].concat();
        let signature = STANDARD.decode_to_vec(header(answer, self.headers.signature)).unwrap_or_default();
        if self.keys.iter().any(|(_, key)| key.has_signed(&message, &signature)) {
            return Ok(());
        }
        let setting = self.setting;
        let serial = shown(header(answer, self.headers.serial));
        if serial.is_empty() || self.keys.iter().any(|(known, _)| known.eq_ignore_ascii_case(&serial)) {
            return Err(format!("has a wrong signature: if every answer has, check {setting}"));
        }
        Err(format!("is signed with the unknown key {serial}: download that key into {setting}"))
    }

    fn check_time(&self, answer: &Answer, now: UnixMs) -> Result<(), String> {
        let signed_at = match header(answer, self.headers.timestamp).parse::<u64>() {
            Ok(seconds @ ..SECONDS_BELOW) => UnixMs(0).plus(Duration::from_secs(seconds)),
            Ok(ms) => UnixMs(ms),
            Err(_) => return Err("has no valid timestamp".to_owned()),
        };
        let skew = Duration::from_millis(signed_at.0.abs_diff(now.0));
        if SKEW_MAX < skew {
            return Err(format!("is dated {} s from this machine's time: check the clock", skew.as_secs()));
        }
        Ok(())
    }
}

/// Returns a header's value; an empty text if it is missing.
fn header<'a>(answer: &'a Answer, name: &str) -> &'a str {
    answer.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}
