//! Reads the certificates and keys in a folder.
//!
//! Invariant: every error names its file.

use std::fmt;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;
use serde::{Deserialize, Serialize};

use crate::disk::Disk;
use crate::net::certificate::Certificate;
use crate::wrap;

/// A certificate for phones or browsers, which the cluster's CA does not renew.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PublicCertificate {
    Edge,
    Office,
}

impl PublicCertificate {
    pub fn file_name(self) -> &'static str {
        match self {
            PublicCertificate::Edge => "edge.crt",
            PublicCertificate::Office => "office.crt",
        }
    }
}

pub(super) struct File {
    pub path: PathBuf,
    pub bytes: io::Result<Vec<u8>>,
}

/// Files as they were read: authorities, own certificate and key, and the pairs for users, the office and the site.
pub(super) struct Files(pub [File; 9]);

impl Files {
    pub fn read(disk: &dyn Disk, folder: &Path, name: &str) -> Files {
        let own = format!("{name}.crt");
        let key = format!("{name}.key");
        let own_office = format!("{name}-office");
        let has_own_office = disk.exists(&folder.join(format!("{own_office}.crt")));
        let office = if has_own_office { own_office.as_str() } else { "office" };
        let office_key = format!("{office}.key");
        let office = format!("{office}.crt");
        let names =
            ["ca.crt", &own, &key, "edge.crt", "edge.key", &office, &office_key, "site.crt", "site.key"];
        Files(names.map(|name| {
            let path = folder.join(name);
            let bytes = disk.read(&path);
            File { path, bytes }
        }))
    }

    pub fn digest(&self) -> blake3::Hash {
        let mut hasher = blake3::Hasher::new();
        for File { bytes, .. } in &self.0 {
            let bytes = bytes.as_deref().unwrap_or_default();
            hasher.update(&(bytes.len() as u64).to_be_bytes()).update(bytes);
        }
        hasher.finalize()
    }

    pub fn are_at_hand(&self) -> bool {
        let [_, _, own_key, _, edge_key, _, office_key, _, site_key] = &self.0;
        [own_key, edge_key, office_key, site_key]
            .into_iter()
            .all(|key| key.bytes.as_deref().map_or(true, wrap::is_at_hand))
    }
}

pub(super) fn wrong(path: &Path, error: &dyn fmt::Display) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, format!("{}: {error}", path.display()))
}

pub(super) fn content(File { path, bytes }: &File) -> io::Result<&[u8]> {
    bytes.as_deref().map_err(|error| of_file(path, error))
}

fn of_file(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

pub(super) fn facts(file: &File) -> io::Result<Vec<Certificate>> {
    Certificate::read_all(content(file)?).map_err(|error| wrong(&file.path, &error))
}

pub(super) fn private_key(file: &File) -> io::Result<PrivateKeyDer<'static>> {
    let pem = wrap::unwrapped(content(file)?).map_err(|error| of_file(&file.path, &error))?;
    PrivateKeyDer::from_pem_slice(&pem)
        .map_err(|error| wrong(&file.path, &format!("{error}; {}", wrap::HINT)))
}

/// Describes a certificate that a port cannot present with this key.
pub(super) fn unfit(certificate: &File, key: &File, error: &rustls::Error) -> io::Error {
    let key = key.path.display();
    let needed = "give it its own key, best ECDSA P-256; RSA needs at least 2048 bits";
    wrong(&certificate.path, &format!("it cannot be used with {key} ({error}): {needed}"))
}
