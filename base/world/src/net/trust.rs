//! Judges a certificate as a phone would, without a connection.
//!
//! Invariant: rustls decides. This file only names its reasons.
//!
//! Not here: revocation, and the logs of certificate transparency.

use std::time::Duration;

use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::CertifiedKey;
use rustls::{CertificateError, SignatureScheme};
use x509_parser::parse_x509_certificate;

use super::certificate::Certificate;
use super::dialler::{Authorities, provider};
use crate::UnixMs;

/// The kinds of key that every browser takes. Chromium has neither P-521 nor Ed25519.
const SCHEMES_OF_PHONES: [SignatureScheme; 3] = [
    SignatureScheme::ECDSA_NISTP256_SHA256,
    SignatureScheme::ECDSA_NISTP384_SHA384,
    SignatureScheme::RSA_PSS_SHA256,
];

/// The reason why a chain is not trusted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Distrust {
    Expired(UnixMs),
    NotYetValid(UnixMs),
    /// No authority has signed it, or a certificate between the two is missing.
    UnknownIssuer,
    /// It is not meant for a server.
    Purpose,
    /// A signature is wrong, or of a kind that is no longer safe.
    Signature,
    /// There is no authority to judge by.
    NoAuthorities,
    Other(String),
}

/// The reason why a key does not serve a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyMisfit {
    NoKey,
    /// It is too short, or of a kind that phones do not take.
    Kind,
    OfAnother,
}

/// The common names of a certificate's holder and of its signer, with their organisations.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Parties {
    pub holder: String,
    pub issuer: String,
}

impl Certificate {
    pub fn parties(&self) -> Parties {
        let Ok((_, parsed)) = parse_x509_certificate(&self.der) else { return Parties::default() };
        Parties { holder: parsed.subject().to_string(), issuer: parsed.issuer().to_string() }
    }

    /// Returns true if it is valid for a name or an IP address. A wildcard stands for one label.
    pub fn covers(&self, host: &str) -> bool {
        let der = CertificateDer::from(&self.der[..]);
        let parsed = ParsedCertificate::try_from(&der).ok();
        let name = ServerName::try_from(host).ok();
        parsed.zip(name).is_some_and(|(parsed, name)| verify_server_name(&parsed, &name).is_ok())
    }

    /// Checks that a key in PEM is this certificate's, and that phones take its kind.
    pub fn check_key(&self, pem: &[u8]) -> Result<(), KeyMisfit> {
        let key = PrivateKeyDer::from_pem_slice(pem).map_err(|_| KeyMisfit::NoKey)?;
        let key = provider().key_provider.load_private_key(key).map_err(|_| KeyMisfit::Kind)?;
        let pair = CertifiedKey::new(vec![self.der.clone().into()], key);
        pair.keys_match().map_err(|_| KeyMisfit::OfAnother)?;
        pair.key.choose_scheme(&SCHEMES_OF_PHONES).map(drop).ok_or(KeyMisfit::Kind)
    }

    /// Checks that one of the `authorities` vouches for this server, through any of the `intermediates`.
    pub fn check_trust(
        &self,
        intermediates: &[Certificate],
        authorities: &Authorities,
        now: UnixMs,
    ) -> Result<(), Distrust> {
        let roots = authorities.roots().map_err(|_| Distrust::NoAuthorities)?;
        let own = CertificateDer::from(&self.der[..]);
        let own = ParsedCertificate::try_from(&own).map_err(distrust)?;
        let others: Vec<CertificateDer<'_>> = intermediates.iter().map(|it| it.der[..].into()).collect();
        let now = UnixTime::since_unix_epoch(Duration::from_millis(now.0));
        let algorithms = provider().signature_verification_algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&own, &roots, &others, now, algorithms).map_err(distrust)
    }
}

fn distrust(error: rustls::Error) -> Distrust {
    let instant = |time: UnixTime| UnixMs(time.as_secs().saturating_mul(1_000));
    let rustls::Error::InvalidCertificate(cause) = error else { return Distrust::Other(error.to_string()) };
    match cause {
        CertificateError::ExpiredContext { not_after, .. } => Distrust::Expired(instant(not_after)),
        CertificateError::NotValidYetContext { not_before, .. } => Distrust::NotYetValid(instant(not_before)),
        CertificateError::UnknownIssuer => Distrust::UnknownIssuer,
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            Distrust::Purpose
        }
        CertificateError::BadSignature
        | CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => Distrust::Signature,
        other => Distrust::Other(other.to_string()),
    }
}
