//! Reads keys and certificates in the forms in which merchants receive them.
//!
//! ```text
//!   private key    PKCS#1 or PKCS#8, in PEM or as bare base64
//!   public key     SubjectPublicKeyInfo, in PEM or as bare base64
//!   certificates   one or more, in PEM
//! ```
//! Invariant: every error names the setting, the file and the fix.

use std::fmt::Display;
use std::path::Path;

use aws_lc_rs::signature::RsaKeyPair;
use base64_simd::STANDARD;
use world::disk::Disk;
use world::text::normalized;
use world::wrap::{HINT, unwrapped};
use x509_parser::objects::{oid_registry, oid2abbrev};
use x509_parser::prelude::{FromDer, SubjectPublicKeyInfo, X509Certificate};
use zeroize::Zeroizing;

use super::{PrivateKey, PublicKey};
use crate::setup::SetupError;

const BEGIN: &str = "-----BEGIN ";
const DASHES: &str = "-----";
const CERTIFICATE: &str = "CERTIFICATE";
/// Beginning of the object ids of RSA keys and signatures.
const RSA_OIDS: &str = "1.2.840.113549.1.1.";
/// First byte of every key and certificate in DER.
const DER_SEQUENCE: u8 = 0x30;

/// The parts of a certificate that the providers use.
pub struct Certificate {
    /// `None` unless it is an RSA key.
    key: Option<PublicKey>,
    is_ca: bool,
    pub is_signed_with_rsa: bool,
    /// The issuer's name from its last part to its first, such as `CN=Root,O=Bank,C=CN`.
    pub issuer: String,
    /// Beginning of its validity, in seconds since 1970.
    pub not_before: i64,
    pub serial_decimal: String,
    /// Upper-case digits, as `openssl x509 -serial` prints them.
    pub serial_hex: String,
}

impl Certificate {
    fn parse(der: &[u8]) -> Option<Certificate> {
        let (_, parsed) = X509Certificate::from_der(der).ok()?;
        let mut issuer = Vec::new();
        for part in parsed.issuer().iter_attributes() {
            let name = oid2abbrev(part.attr_type(), oid_registry()).unwrap_or_default();
            issuer.push(format!("{name}={}", String::from_utf8_lossy(part.as_slice())));
        }
        issuer.reverse();
        Some(Certificate {
            key: rsa_key(parsed.public_key()),
            is_ca: parsed.is_ca(),
            is_signed_with_rsa: parsed.signature_algorithm.algorithm.to_id_string().starts_with(RSA_OIDS),
            issuer: issuer.join(","),
            not_before: parsed.validity().not_before.timestamp(),
            serial_decimal: parsed.serial.to_string(),
            serial_hex: data_encoding::HEXUPPER.encode(&parsed.serial.to_bytes_be()),
        })
    }
}

fn rsa_key(info: &SubjectPublicKeyInfo<'_>) -> Option<PublicKey> {
    let is_rsa = info.algorithm.algorithm.to_id_string().starts_with(RSA_OIDS);
    is_rsa.then(|| PublicKey(info.subject_public_key.data.to_vec()))
}

/// One key or certificate of a file.
struct Block {
    /// Empty for bare base64.
    label: String,
    der: Zeroizing<Vec<u8>>,
}

fn decode(label: &str, base64: &str) -> Option<Block> {
    let mut digits = Zeroizing::new(base64.as_bytes().to_vec());
    digits.retain(|byte| !byte.is_ascii_whitespace());
    let der = Zeroizing::new(STANDARD.decode_to_vec(&*digits).ok()?);
    (der.first() == Some(&DER_SEQUENCE)).then(|| Block { label: label.to_owned(), der })
}

/// Splits a file into its blocks. Returns `None` if it has none, or a damaged one.
fn blocks(file: &[u8]) -> Option<Vec<Block>> {
    let text = str::from_utf8(file).ok()?;
    if !text.contains(BEGIN) {
        return Some(vec![decode("", text)?]);
    }
    let block = |rest: &str| {
        let (label, rest) = rest.split_once(DASHES)?;
        decode(label, rest.split_once(DASHES)?.0)
    };
    text.split(BEGIN).skip(1).map(block).collect()
}

/// The content of the file that a setting names.
pub struct KeyFile {
    /// The setting and its value.
    place: String,
    blocks: Vec<Block>,
}

impl KeyFile {
    /// Reads a file, and unwraps it if it is wrapped.
    pub fn read(disk: &dyn Disk, setting: &str, path: &Path) -> Result<KeyFile, SetupError> {
        let mut file = KeyFile { place: format!("{setting} = \"{}\"", path.display()), blocks: Vec::new() };
        let unreadable = |error| file.error(format!("{error}: copy the file there, or correct the path"));
        let bytes = Zeroizing::new(disk.read(path).map_err(unreadable)?);
        // `unwrapped` would take certificates and bare base64 for wrapped keys.
        let plain = blocks(&normalized(&bytes));
        let found = match plain {
            Some(found) => Some(found),
            None => blocks(&unwrapped(&bytes).map_err(|error| file.error(error))?),
        };
        let fix = "convert a .p12 file or a key with a password by `openssl pkcs12 -nodes` or `openssl pkey`";
        file.blocks = found.ok_or_else(|| file.error(format!("it is not PEM or base64: {fix}; {HINT}")))?;
        Ok(file)
    }

    pub fn error(&self, problem: impl Display) -> SetupError {
        SetupError(format!("{}: {problem}", self.place))
    }

    pub fn private_key(&self) -> Result<PrivateKey, SetupError> {
        let is_private = |block: &&Block| block.label.is_empty() || block.label.ends_with("PRIVATE KEY");
        let Some(Block { label, der }) = self.blocks.iter().find(is_private) else {
            return Err(self.error("it holds no private key: name the file with the private key"));
        };
        if label.starts_with("ENCRYPTED") {
            return Err(self.error("the key has a password: remove it with `openssl pkey`, and wrap the key"));
        }
        let pair = RsaKeyPair::from_pkcs8(der).or_else(|_| RsaKeyPair::from_der(der));
        let fix = "name the private key whose certificate the provider issued";
        pair.map(PrivateKey)
            .map_err(|_| self.error(format!("it is no private RSA key of 2,048 to 8,192 bits: {fix}")))
    }

    pub fn has_certificate(&self) -> bool {
        self.blocks.iter().any(|block| block.label == CERTIFICATE)
    }

    pub fn public_key(&self) -> Result<PublicKey, SetupError> {
        let parse = |block: &Block| rsa_key(&SubjectPublicKeyInfo::from_der(&block.der).ok()?.1);
        let key = self.blocks.iter().find_map(parse);
        key.ok_or_else(|| self.error("it holds no public RSA key: download the provider's key again"))
    }

    /// Returns all certificates, at least one.
    pub fn certificates(&self) -> Result<Vec<Certificate>, SetupError> {
        if !self.has_certificate() {
            return Err(self.error("it holds no certificate: name the certificate from the provider's site"));
        }
        let blocks = self.blocks.iter().filter(|block| block.label == CERTIFICATE);
        let parsed: Option<Vec<Certificate>> = blocks.map(|block| Certificate::parse(&block.der)).collect();
        parsed.ok_or_else(|| self.error("a certificate is damaged: download it again"))
    }

    /// Returns the certificate of our own key.
    pub fn certificate_of(&self, key: &PrivateKey) -> Result<Certificate, SetupError> {
        let public = Some(key.public());
        let found = self.certificates()?.into_iter().find(|certificate| certificate.key == public);
        found.ok_or_else(|| {
            self.error("it is not the certificate of key_file: name a pair that belongs together")
        })
    }

    /// Returns the provider's keys, each with the name that `serial` gives its certificate. The CAs that follow
    /// a certificate are left out: they must not sign answers.
    pub fn signers(
        &self,
        serial: fn(&Certificate) -> String,
    ) -> Result<Vec<(String, PublicKey)>, SetupError> {
        let mut signers = Vec::new();
        for certificate in self.certificates()? {
            if certificate.is_ca && !signers.is_empty() {
                continue;
            }
            let name = serial(&certificate);
            let key = certificate
                .key
                .ok_or_else(|| self.error("its key is not RSA: download the RSA certificate"))?;
            signers.push((name, key));
        }
        Ok(signers)
    }

    /// Fails if this file, which should hold the provider's keys, holds ours.
    pub fn check_foreign(&self, signers: &[(String, PublicKey)], own: &PrivateKey) -> Result<(), SetupError> {
        if signers.iter().any(|(_, key)| *key == own.public()) {
            return Err(self.error("it holds your own public key: name the provider's"));
        }
        Ok(())
    }
}
