//! Reads X.509 certificates: whom they name, when they expire, and the fingerprint that revokes them.
//!
//! Not here: verifying signatures, which rustls does during a handshake.

use std::fmt;
use std::io::{self, ErrorKind};
use std::net::IpAddr;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use x509_parser::extensions::GeneralName;
use x509_parser::oid_registry::OID_PKCS1_RSAENCRYPTION;
use x509_parser::parse_x509_certificate;

use super::identity::Fingerprint;
use crate::UnixMs;
use crate::subject::Subject;

/// The contents of a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    pub der: Vec<u8>,
    /// URIs that name its holder.
    pub names: Vec<String>,
    /// The host names and IP addresses for which it is valid.
    pub hosts: Vec<String>,
    pub expires: UnixMs,
    /// Digest by which the certificate is revoked. It covers only the signed part, because that part can have
    /// more than one valid signature.
    pub fingerprint: Fingerprint,
    /// True if the holder's key is RSA, whatever key has signed the certificate.
    pub is_rsa: bool,
}

impl Certificate {
    /// Reads the certificates of a PEM file, the holder's first. Fails with `InvalidData` if there is none.
    pub fn read_all(pem: &[u8]) -> io::Result<Vec<Certificate>> {
        chain(pem)?.iter().map(|der| Certificate::read(der)).collect()
    }

    /// Reads one certificate in the binary form, DER.
    pub fn read(der: &[u8]) -> io::Result<Certificate> {
        let (_, parsed) = parse_x509_certificate(der).map_err(|error| unreadable(&error))?;
        let names = parsed.subject_alternative_name().map_err(|error| unreadable(&error))?;
        let names = names.iter().flat_map(|names| &names.value.general_names);
        let uri = |name: &GeneralName<'_>| match name {
            GeneralName::URI(uri) => Some((*uri).to_owned()),
            _ => None,
        };
        let expires_s = u64::try_from(parsed.validity().not_after.timestamp()).unwrap_or(0);
        Ok(Certificate {
            der: der.to_vec(),
            names: names.clone().filter_map(uri).collect(),
            hosts: names.filter_map(host_of).collect(),
            expires: UnixMs(expires_s.saturating_mul(1_000)),
            fingerprint: *blake3::hash(parsed.tbs_certificate.as_ref()).as_bytes(),
            is_rsa: parsed.public_key().algorithm.algorithm == OID_PKCS1_RSAENCRYPTION,
        })
    }

    /// Returns the holder, or `None` if the certificate names no node or person of this cluster.
    pub fn subject(&self, cluster: &str) -> Option<Subject> {
        self.names.iter().find_map(|uri| Subject::parse(cluster, uri))
    }
}

fn host_of(name: &GeneralName<'_>) -> Option<String> {
    match name {
        GeneralName::DNSName(host) => Some((*host).to_owned()),
        GeneralName::IPAddress(bytes) => {
            let version_4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
            let address = version_4.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from));
            address.ok().map(|address| address.to_string())
        }
        _ => None,
    }
}

pub(super) fn chain(pem: &[u8]) -> io::Result<Vec<CertificateDer<'static>>> {
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&crate::text::normalized(pem)).collect();
    let chain = chain.map_err(|error| unreadable(&error))?;
    if chain.is_empty() { Err(unreadable(&"the file holds no certificate in PEM format")) } else { Ok(chain) }
}

pub(super) fn unreadable(error: &dyn fmt::Display) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, format!("cannot read a certificate: {error}"))
}
