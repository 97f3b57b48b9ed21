//! Reads the files in which login services give out their keys: a JSON Web Key Set, one JSON Web Key, or PEM.
//!
//! Invariant: a file yields at least one key or an error. Keys of a set that cannot verify tokens are skipped, since
//! issuers publish their encryption keys beside those that sign.

use serde::Deserialize;
use serde_json::Value;
use x509_parser::oid_registry::{
    OID_EC_P256, OID_KEY_TYPE_EC_PUBLIC_KEY, OID_PKCS1_RSAENCRYPTION, OID_SIG_ED25519,
};
use x509_parser::pem::Pem;
use x509_parser::prelude::{FromDer, SubjectPublicKeyInfo, X509Certificate};
use x509_parser::public_key::RSAPublicKey;

use super::KEYS_MAX;
use super::public_key::{Jwk, KeyError, PublicKey, decode};
use crate::sign::VerifyingKey;

pub const KEY_FILE_BYTES_MAX: usize = 256 << 10;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyFileError {
    #[error("it has more than {KEY_FILE_BYTES_MAX} bytes")]
    TooLarge,
    #[error("it is neither a JSON Web Key Set nor a public key or certificate in PEM")]
    UnknownFormat,
    #[error("it is not valid JSON at line {line}, column {column}")]
    BadJson { line: usize, column: usize },
    #[error("it is a discovery document: use its jwks_uri, {0:?}")]
    Discovery(String),
    #[error("the key set is empty")]
    Empty,
    #[error("it has more than {KEYS_MAX} keys")]
    TooManyKeys,
    #[error("no key in it can verify tokens; the first cannot because {0}")]
    Unusable(#[from] KeyError),
}

/// Reads the keys of a file, in whichever of the formats it is.
pub fn read_keys(file: &[u8]) -> Result<Vec<PublicKey>, KeyFileError> {
    if KEY_FILE_BYTES_MAX < file.len() {
        return Err(KeyFileError::TooLarge);
    }
    let file = world::text::normalized(file);
    let text = String::from_utf8_lossy(&file);
    let text = text.trim();
    let keys = if text.starts_with(['{', '[']) {
        read_json(text)?
    } else if let Ok(key) = VerifyingKey::parse(text) {
        vec![PublicKey::try_from(key)?]
    } else {
        read_pem(text)?
    };
    if KEYS_MAX < keys.len() {
        return Err(KeyFileError::TooManyKeys);
    }
    Ok(keys)
}

fn read_json(text: &str) -> Result<Vec<PublicKey>, KeyFileError> {
    let document: Value = serde_json::from_str(text)
        .map_err(|error| KeyFileError::BadJson { line: error.line(), column: error.column() })?;
    let set = if document.is_array() { &document } else { &document["keys"] };
    let members = match (set, &document["jwks_uri"]) {
        (Value::Array(members), _) => members.as_slice(),
        (_, Value::String(url)) => return Err(KeyFileError::Discovery(url.clone())),
        _ if document["kty"].is_string() => std::slice::from_ref(&document),
        _ => return Err(KeyFileError::UnknownFormat),
    };
    let mut keys = Vec::new();
    let mut first_error = None;
    for member in members {
        match read_jwk(member) {
            Ok(key) => keys.push(key),
            Err(error) => first_error = first_error.or(Some(error)),
        }
    }
    if keys.is_empty() {
        return Err(first_error.map_or(KeyFileError::Empty, KeyFileError::Unusable));
    }
    Ok(keys)
}

/// Reads one key of a set. Many serializers write the members that a key lacks, as `null`, `""` or `[]`.
fn read_jwk(key: &Value) -> Result<PublicKey, KeyError> {
    let mut members = key.as_object().ok_or(KeyError::Damaged)?.clone();
    members.retain(|_, value| !is_blank(value));
    if let Some(id @ Value::Number(_)) = members.get_mut("kid") {
        *id = Value::String(id.to_string());
    }
    let jwk = Jwk::deserialize(Value::Object(members)).map_err(|_| KeyError::Damaged)?;
    // As in a PEM file, the rest of the chain are authorities.
    jwk.into_key(|| key["x5c"][0].as_str().map(certified_key))
}

fn is_blank(value: &Value) -> bool {
    value.is_null() || value == "" || value.as_array().is_some_and(Vec::is_empty)
}

/// Returns the key of a certificate in base64.
fn certified_key(certificate: &str) -> Result<PublicKey, KeyError> {
    let der = decode(certificate)?;
    let (_, certificate) = X509Certificate::from_der(&der).map_err(|_| KeyError::Damaged)?;
    key_of(certificate.public_key())
}

fn read_pem(text: &str) -> Result<Vec<PublicKey>, KeyFileError> {
    let mut keys = Vec::new();
    let mut has_certificate = false;
    for block in Pem::iter_from_buffer(text.as_bytes()) {
        let block = block.map_err(|_| KeyError::Damaged)?;
        match block.label.as_str() {
            "PUBLIC KEY" => {
                let parsed = SubjectPublicKeyInfo::from_der(&block.contents);
                let (_, info) = parsed.map_err(|_| KeyError::Damaged)?;
                keys.push(key_of(&info)?);
            }
            "RSA PUBLIC KEY" => keys.push(rsa_key(&block.contents)?),
            // The rest of a chain are authorities, which must not be able to sign tokens.
            "CERTIFICATE" if has_certificate => {}
            "CERTIFICATE" => {
                let certificate = block.parse_x509().map_err(|_| KeyError::Damaged)?;
                keys.push(key_of(certificate.public_key())?);
                has_certificate = true;
            }
            label if label.ends_with("PRIVATE KEY") => return Err(KeyError::Private.into()),
            _ => {}
        }
    }
    if keys.is_empty() {
        return Err(KeyFileError::UnknownFormat);
    }
    Ok(keys)
}

fn key_of(info: &SubjectPublicKeyInfo<'_>) -> Result<PublicKey, KeyError> {
    let kind = &info.algorithm.algorithm;
    let curve = info.algorithm.parameters.as_ref().and_then(|parameters| parameters.as_oid().ok());
    let bytes = &info.subject_public_key.data;
    if *kind == OID_PKCS1_RSAENCRYPTION {
        rsa_key(bytes)
    } else if *kind == OID_KEY_TYPE_EC_PUBLIC_KEY && curve == Some(OID_EC_P256) {
        PublicKey::p256(bytes)
    } else if *kind == OID_SIG_ED25519 {
        PublicKey::ed25519(bytes)
    } else {
        Err(KeyError::UnsupportedType)
    }
}

fn rsa_key(der: &[u8]) -> Result<PublicKey, KeyError> {
    let (_, key) = RSAPublicKey::from_der(der).map_err(|_| KeyError::Damaged)?;
    PublicKey::rsa(key.modulus, key.exponent)
}
