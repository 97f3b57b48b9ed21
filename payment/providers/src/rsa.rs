//! RSA signatures with SHA-256, as Alipay and WeChat Pay both use them.
//!
//! Invariant: no key appears in an error.
//!
//! Not here: the text that each provider wants signed in a request.

mod files;
mod verifier;

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{
    KeyPair, RSA_PKCS1_2048_8192_SHA256, RSA_PKCS1_SHA256, RsaKeyPair, UnparsedPublicKey,
};
use base64_simd::STANDARD;
use data_encoding::HEXUPPER;
use http::{HeaderMap, HeaderValue, Method, header};
use world::net::WebRequest;

pub use self::files::{Certificate, KeyFile};
pub use self::verifier::{ErrorAnswer, Failure, SignatureHeaders, Verifier, shown};

const NONCE_BYTES: usize = 16;
const JSON: HeaderValue = HeaderValue::from_static("application/json");

pub struct PrivateKey(RsaKeyPair);

impl PrivateKey {
    /// Signs a text, and returns the signature in base64.
    pub fn sign(&self, text: &str) -> Result<String, Failure> {
        let mut signature = vec![0; self.0.public_modulus_len()];
        // This padding is deterministic, and does not use the generator.
        let signed = self.0.sign(&RSA_PKCS1_SHA256, &SystemRandom::new(), text.as_bytes(), &mut signature);
        signed.map_err(|_| Failure::Unknown("the private key cannot sign: replace its file".to_owned()))?;
        Ok(STANDARD.encode_to_string(signature))
    }

    fn public(&self) -> PublicKey {
        PublicKey(self.0.public_key().as_ref().to_vec())
    }
}

/// A public key in PKCS#1.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublicKey(Vec<u8>);

impl PublicKey {
    fn has_signed(&self, message: &[u8], signature: &[u8]) -> bool {
        UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, &self.0).verify(message, signature).is_ok()
    }
}

/// Generates 32 random hex digits.
pub fn nonce() -> Result<String, Failure> {
    let bytes = world::rng::secret_bytes().map_err(|error| Failure::Unknown(error.to_string()))?;
    Ok(HEXUPPER.encode(&bytes[..NONCE_BYTES]))
}

/// Builds a request for JSON with these further headers.
pub fn request(
    method: Method,
    target: String,
    further: [(&'static str, &str); 2],
    body: String,
) -> Result<WebRequest, Failure> {
    let mut headers = HeaderMap::new();
    headers.insert(header::ACCEPT, JSON);
    if method == Method::POST {
        headers.insert(header::CONTENT_LENGTH, HeaderValue::from(body.len()));
        headers.insert(header::CONTENT_TYPE, JSON);
    }
    for (name, value) in further {
        let invalid =
            |_| Failure::Unknown(format!("the settings make the header {name} invalid: correct them"));
        headers.insert(name, HeaderValue::from_str(value).map_err(invalid)?);
    }
    Ok(WebRequest { method, target, headers, body: body.into() })
}
