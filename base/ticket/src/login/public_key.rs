//! A public key of a login service. It is stored as a JSON Web Key (RFC 7517, RFC 7518, RFC 8037).
//!
//! Invariant: a key has exactly one algorithm, which follows from its type.

use std::fmt;
use std::ops::RangeInclusive;

use base64_simd::URL_SAFE_NO_PAD;
use jsonwebtoken::DecodingKey;
use serde::{Deserialize, Serialize};

use super::TEXT_BYTES_MAX;
use crate::sign::VerifyingKey;

const RSA_BITS: RangeInclusive<usize> = 2_048..=8_192;
const RSA_EXPONENT_BYTES: RangeInclusive<usize> = 1..=4;
const P256_COORDINATE_BYTES: usize = 32;
/// Leading zero bytes that a coordinate may lack. One key in 2^31 has so many; a shorter text was cut off.
const DROPPED_ZEROS_MAX: usize = 4;
/// First byte of a point with both of its coordinates (SEC 1).
const UNCOMPRESSED: u8 = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Algorithm {
    Rs256,
    Es256,
    Ed25519,
}

impl Algorithm {
    /// Returns the algorithm that an `alg` names, if it is supported. Ed25519 has two names (RFC 9864).
    pub fn named(name: &str) -> Option<Algorithm> {
        match name {
            "RS256" => Some(Algorithm::Rs256),
            "ES256" => Some(Algorithm::Es256),
            "EdDSA" | "Ed25519" => Some(Algorithm::Ed25519),
            _ => None,
        }
    }
}

impl fmt::Display for Algorithm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Algorithm::Rs256 => "RS256",
            Algorithm::Es256 => "ES256",
            Algorithm::Ed25519 => "Ed25519",
        })
    }
}

/// Reason why a key cannot verify tokens.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    #[error("it is a private key: give the public half (pipe it into `openssl pkey -pubout`)")]
    Private,
    #[error("it is not an RSA, P-256 or Ed25519 key")]
    UnsupportedType,
    #[error("it is for {0:?}, and only RS256, ES256 and Ed25519 are supported")]
    UnsupportedAlgorithm(String),
    #[error("it is not for verifying signatures")]
    NotForSignatures,
    #[error("it has {0} bits, and an RSA key must have 2048 to 8192")]
    RsaSize(usize),
    #[error("it is damaged or incomplete")]
    Damaged,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Material {
    Rsa { modulus: Vec<u8>, exponent: Vec<u8> },
    P256 { point: Vec<u8> },
    Ed25519(VerifyingKey),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Jwk", into = "Jwk")]
pub struct PublicKey {
    id: Option<String>,
    material: Material,
}

impl PublicKey {
    /// Makes an RSA key from big-endian numbers.
    pub(super) fn rsa(modulus: &[u8], exponent: &[u8]) -> Result<PublicKey, KeyError> {
        let significant = |number: &[u8]| number.iter().copied().skip_while(|byte| *byte == 0).collect();
        let modulus: Vec<u8> = significant(modulus);
        let exponent: Vec<u8> = significant(exponent);
        let unused_bits = modulus.first().map_or(0, |byte| byte.leading_zeros() as usize);
        let bits = 8 * modulus.len() - unused_bits;
        if !RSA_BITS.contains(&bits) {
            return Err(KeyError::RsaSize(bits));
        }
        if !RSA_EXPONENT_BYTES.contains(&exponent.len()) {
            return Err(KeyError::Damaged);
        }
        Ok(PublicKey { id: None, material: Material::Rsa { modulus, exponent } })
    }

    /// Makes a P-256 key from an uncompressed point.
    pub(super) fn p256(point: &[u8]) -> Result<PublicKey, KeyError> {
        match point {
            [UNCOMPRESSED, coordinates @ ..] if coordinates.len() == 2 * P256_COORDINATE_BYTES => {
                Ok(PublicKey { id: None, material: Material::P256 { point: point.to_vec() } })
            }
            _ => Err(KeyError::Damaged),
        }
    }

    pub(super) fn ed25519(bytes: &[u8]) -> Result<PublicKey, KeyError> {
        let key = bytes.try_into().ok().and_then(VerifyingKey::from_bytes);
        PublicKey::try_from(key.ok_or(KeyError::Damaged)?)
    }

    /// Returns the name that tokens give this key as `kid`. A key from a PEM file has none.
    pub fn id(&self) -> Option<&str> {
        self.id.as_deref()
    }

    pub fn algorithm(&self) -> Algorithm {
        match self.material {
            Material::Rsa { .. } => Algorithm::Rs256,
            Material::P256 { .. } => Algorithm::Es256,
            Material::Ed25519(_) => Algorithm::Ed25519,
        }
    }

    pub fn as_ed25519(&self) -> Option<VerifyingKey> {
        match self.material {
            Material::Ed25519(key) => Some(key),
            Material::Rsa { .. } | Material::P256 { .. } => None,
        }
    }

    /// Returns eight bytes of the key, which tell it from other keys.
    pub(crate) fn tag(&self) -> u64 {
        match &self.material {
            Material::Rsa { modulus: bytes, .. } | Material::P256 { point: bytes } => {
                u64::from_be_bytes(*bytes.last_chunk().expect("a key is longer than eight bytes"))
            }
            Material::Ed25519(key) => key.tag(),
        }
    }

    /// Returns true if `signature`, in base64url, is this key's over `message`.
    pub(crate) fn verifies(&self, message: &str, signature: &str) -> bool {
        use jsonwebtoken::Algorithm::{ES256, EdDSA, RS256};
        let (key, algorithm) = match &self.material {
            Material::Rsa { modulus, exponent } => {
                (DecodingKey::from_rsa_raw_components(modulus, exponent), RS256)
            }
            Material::P256 { point } => (DecodingKey::from_ec_der(point), ES256),
            Material::Ed25519(key) => (DecodingKey::from_ed_der(key.as_bytes()), EdDSA),
        };
        jsonwebtoken::crypto::verify(signature, message.as_bytes(), &key, algorithm).unwrap_or(false)
    }
}

impl TryFrom<VerifyingKey> for PublicKey {
    type Error = KeyError;

    fn try_from(key: VerifyingKey) -> Result<PublicKey, KeyError> {
        if key.is_weak() {
            return Err(KeyError::Damaged);
        }
        Ok(PublicKey { id: None, material: Material::Ed25519(key) })
    }
}

impl fmt::Display for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.id {
            Some(id) => write!(f, "{} {id:?}", self.algorithm()),
            None => write!(f, "{} {:016x}", self.algorithm(), self.tag()),
        }
    }
}

/// Members of a JSON Web Key that matter here; others are ignored.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Jwk {
    kty: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    kid: Option<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    crv: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    n: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    e: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    x: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    y: String,
    #[serde(skip_serializing)]
    alg: Option<String>,
    #[serde(skip_serializing, rename = "use")]
    usage: Option<String>,
    #[serde(skip_serializing)]
    key_ops: Option<Vec<String>>,
    /// Private part.
    #[serde(skip_serializing)]
    d: Option<serde::de::IgnoredAny>,
}

/// Decodes base64url. Some login services pad it, break its lines or use the standard alphabet.
pub(super) fn decode(text: &str) -> Result<Vec<u8>, KeyError> {
    let text: String = text.split_ascii_whitespace().collect();
    let text = text.trim_end_matches('=').replace('+', "-").replace('/', "_");
    URL_SAFE_NO_PAD.decode_to_vec(text).map_err(|_| KeyError::Damaged)
}

/// Decodes a coordinate of P-256. Services that write it as a big integer drop leading zeros, or add one for the sign.
fn coordinate(text: &str) -> Result<Vec<u8>, KeyError> {
    let bytes = decode(text)?;
    match (P256_COORDINATE_BYTES.checked_sub(bytes.len()), bytes.as_slice()) {
        (Some(zeros @ ..=DROPPED_ZEROS_MAX), _) => Ok([vec![0; zeros], bytes].concat()),
        (None, [0, unsigned @ ..]) if unsigned.len() == P256_COORDINATE_BYTES => Ok(unsigned.to_vec()),
        _ => Err(KeyError::Damaged),
    }
}

impl TryFrom<Jwk> for PublicKey {
    type Error = KeyError;

    fn try_from(jwk: Jwk) -> Result<PublicKey, KeyError> {
        jwk.into_key(|| None)
    }
}

impl Jwk {
    /// Returns the key that the members describe. Without its numbers, it is the one that `certified` finds.
    pub(super) fn into_key(
        self,
        certified: impl FnOnce() -> Option<Result<PublicKey, KeyError>>,
    ) -> Result<PublicKey, KeyError> {
        if self.d.is_some() {
            return Err(KeyError::Private);
        }
        let has_other_use = self.usage.is_some_and(|usage| usage != "sig");
        let may_verify = self.key_ops.is_none_or(|operations| operations.iter().any(|it| it == "verify"));
        if has_other_use || !may_verify {
            return Err(KeyError::NotForSignatures);
        }
        if self.kid.as_ref().is_some_and(|id| TEXT_BYTES_MAX < id.len()) {
            return Err(KeyError::Damaged);
        }
        let has_numbers = !self.n.is_empty() || !self.x.is_empty();
        let certified = if has_numbers { None } else { certified() };
        let key = match (certified, self.kty.as_str(), self.crv.as_str()) {
            (Some(key), ..) => key?,
            (None, "RSA", _) if self.n.is_empty() => return Err(KeyError::Damaged),
            (None, "RSA", _) => PublicKey::rsa(&decode(&self.n)?, &decode(&self.e)?)?,
            (None, "EC", "P-256") => {
                PublicKey::p256(&[vec![UNCOMPRESSED], coordinate(&self.x)?, coordinate(&self.y)?].concat())?
            }
            (None, "OKP", "Ed25519") => PublicKey::ed25519(&decode(&self.x)?)?,
            _ => return Err(KeyError::UnsupportedType),
        };
        match self.alg {
            Some(name) if Algorithm::named(&name) != Some(key.algorithm()) => {
                Err(KeyError::UnsupportedAlgorithm(name))
            }
            _ => Ok(PublicKey { id: self.kid, ..key }),
        }
    }
}

impl From<PublicKey> for Jwk {
    fn from(key: PublicKey) -> Jwk {
        let encode = |bytes: &[u8]| URL_SAFE_NO_PAD.encode_to_string(bytes);
        let of_type = |kty: &str, crv: &str| Jwk {
            kty: kty.to_owned(),
            crv: crv.to_owned(),
            kid: key.id.clone(),
            ..Jwk::default()
        };
        match &key.material {
            Material::Rsa { modulus, exponent } => {
                Jwk { n: encode(modulus), e: encode(exponent), ..of_type("RSA", "") }
            }
            Material::P256 { point } => {
                let (x, y) = point[1..].split_at(P256_COORDINATE_BYTES);
                Jwk { x: encode(x), y: encode(y), ..of_type("EC", "P-256") }
            }
            Material::Ed25519(key) => Jwk { x: encode(key.as_bytes()), ..of_type("OKP", "Ed25519") },
        }
    }
}
