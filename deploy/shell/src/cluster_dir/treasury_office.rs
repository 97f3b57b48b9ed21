//! The files with which the treasury serves the office, and their checks.
//!
//! Invariant: no node and no balancer gets the key of the treasury's office, or a certificate for its host name. With
//! either, it could show treasurers a page of its own, and have their passkeys sign for it.
//!
//! Not here: expiry. A notice warns of it, and an expired certificate must not hold up the repair of a cluster.

use std::path::{Path, PathBuf};

use admin::config::{Cluster, OFFICE, SITE, TREASURY_OFFICE, WEBHOOK_FILE, WEBHOOK_LABEL, read_secret};
use admin::error::{Context, ErrorKind, OpError, Result};
use world::disk::{Disk, RealDisk};
use world::net::{Certificate, check_key_pair};
use zeroize::Zeroizing;

use super::ClusterDir;

/// The names of the certificates for phones and browsers that lie on the nodes' machines.
const ON_NODES: [&str; 3] = [OFFICE, "edge", SITE];

/// A certificate chain and its key, in PEM.
pub struct KeyPair {
    chain_file: PathBuf,
    key_file: PathBuf,
    pub chain: String,
    pub key: Zeroizing<String>,
}

impl KeyPair {
    /// Reads both files. `Invalid` unless they belong together.
    pub fn read(chain: &Path, key: &Path) -> Result<KeyPair> {
        let pair = KeyPair {
            chain: read_text(chain)?,
            key: Zeroizing::new(read_text(key)?),
            chain_file: chain.to_owned(),
            key_file: key.to_owned(),
        };
        pair.check()?;
        Ok(pair)
    }

    /// Reads and unwraps the files of this name in a cluster's directory. A missing file counts as empty.
    fn stored(tls: &Path, name: &str) -> Result<KeyPair> {
        let mut pair = KeyPair::without_key(tls, name)?;
        if pair.key_file.exists() {
            // As for the directory's other keys, if the identity that has wrapped them is missing.
            let denied = |error: OpError| OpError::new(ErrorKind::Denied, error.message);
            pair.key = Zeroizing::new(read_secret(&RealDisk, &pair.key_file).map_err(denied)?);
        }
        Ok(pair)
    }

    fn without_key(tls: &Path, name: &str) -> Result<KeyPair> {
        let chain_file = tls.join(name).with_extension("crt");
        let chain = if RealDisk.exists(&chain_file) { read_text(&chain_file)? } else { String::new() };
        Ok(KeyPair {
            key_file: chain_file.with_extension("key"),
            chain_file,
            chain,
            key: Zeroizing::default(),
        })
    }

    fn check(&self) -> Result<()> {
        let chain = self.chain_file.display();
        let key = self.key_file.display();
        check_key_pair(self.chain.as_bytes(), self.key.as_bytes()).context(
            ErrorKind::Invalid,
            format_args!("{chain} and {key} are not a certificate and its key in PEM"),
        )
    }

    fn covers(&self, host: &str) -> bool {
        let chain = Certificate::read_all(self.chain.as_bytes()).unwrap_or_default();
        chain.first().is_some_and(|own| own.hosts.iter().any(|name| name_covers(name, host)))
    }

    /// Checks that browsers would take this certificate at the treasury's `host`, if they trust its CA.
    pub fn check_serves(&self, host: &str) -> Result<()> {
        if self.covers(host) {
            return Ok(());
        }
        let file = self.chain_file.display();
        let message = format!(
            "{file} is not valid for {host}, the host of the treasury's office: replace it with a certificate for \
             that name"
        );
        Err(OpError::new(ErrorKind::Invalid, message))
    }

    /// Checks that a node's machine could not pass for the treasury's `host` with the files `of_node`.
    pub fn check_apart_from(&self, of_node: &KeyPair, host: &str) -> Result<()> {
        if check_key_pair(self.chain.as_bytes(), of_node.key.as_bytes()).is_ok() {
            let message = format!(
                "{} goes to the nodes' machines, and is also the key of the treasury's office: get a certificate \
                 for {host} with a key of its own, for {} and {}",
                of_node.key_file.display(),
                self.chain_file.display(),
                self.key_file.display()
            );
            return Err(OpError::new(ErrorKind::Invalid, message));
        }
        if of_node.covers(host) {
            let message = format!(
                "{} goes to the nodes' machines, and is also valid for {host}, so a node could pass for the \
                 treasury: replace it with one that does not cover that name, or give the treasury another name",
                of_node.chain_file.display()
            );
            return Err(OpError::new(ErrorKind::Invalid, message));
        }
        Ok(())
    }
}

fn read_text(file: &Path) -> Result<String> {
    world::text::read(&RealDisk, file).context(ErrorKind::Invalid, format_args!("reading {}", file.display()))
}

/// Returns true if a certificate's name stands for this host. A wildcard stands for one label.
fn name_covers(name: &str, host: &str) -> bool {
    match name.strip_prefix("*.") {
        Some(domain) => host.split_once('.').is_some_and(|(_, own)| own.eq_ignore_ascii_case(domain)),
        None => name.eq_ignore_ascii_case(host),
    }
}

/// Returns the folder of certificates and the office's host, if the treasury serves an office over TLS.
fn secured(cluster: &Cluster) -> Option<(&Path, String)> {
    let office = cluster.treasury_office().filter(|office| !office.is_local)?;
    Some((cluster.tls_dir.as_deref()?, office.host()))
}

/// Checks that no file for the nodes' machines would let them pass for the treasury's office.
pub(super) fn check_apart(cluster: &Cluster) -> Result<()> {
    let Some((tls, host)) = secured(cluster) else { return Ok(()) };
    let own = KeyPair::without_key(tls, TREASURY_OFFICE)?;
    for name in ON_NODES {
        own.check_apart_from(&KeyPair::stored(tls, name)?, &host)?;
    }
    // Only its node may be able to unwrap such a key.
    for node in &cluster.nodes {
        own.check_apart_from(&KeyPair::without_key(tls, &node.id.to_string())?, &host)?;
    }
    Ok(())
}

fn check_certificate(tls: &Path, host: &str) -> Result<()> {
    let own = KeyPair::stored(tls, TREASURY_OFFICE)?;
    if own.chain.is_empty() || own.key.is_empty() {
        let message = format!(
            "office.treasury_url needs a certificate for {host}, from a CA that the staff's browsers trust: put its \
             chain at {} and its key at {}",
            own.chain_file.display(),
            own.key_file.display()
        );
        return Err(OpError::new(ErrorKind::NotFound, message));
    }
    own.check()?;
    own.check_serves(host)
}

/// Checks the label, without which the address would not be wrapped.
fn check_webhook(file: &Path) -> Result<()> {
    let form = format!("{} must hold the word {WEBHOOK_LABEL}, and then the robot's address", file.display());
    let text = Zeroizing::new(read_secret(&RealDisk, file).map_err(|error| error.prefixed(&form))?);
    if text.split_whitespace().next() != Some(WEBHOOK_LABEL) {
        return Err(OpError::new(ErrorKind::Invalid, form));
    }
    Ok(())
}

impl ClusterDir {
    /// Returns the files that the treasury needs only for its office.
    pub(super) fn treasury_office_sources(&self, cluster: &Cluster) -> Vec<PathBuf> {
        if cluster.treasury_office().is_none() {
            return Vec::new();
        }
        let mut files = Vec::new();
        if let Some((tls, _)) = secured(cluster) {
            files.extend(["crt", "key"].map(|extension| tls.join(TREASURY_OFFICE).with_extension(extension)));
        }
        let optional = [self.resource_key_file(), self.dir.join(WEBHOOK_FILE)];
        files.extend(optional.into_iter().filter(|file| file.exists()));
        files
    }

    /// Checks the files of the treasury's office, if it serves one. `NotFound` without its certificate, and `Invalid`
    /// for a file that is unfit.
    pub fn check_treasury_office(&self, cluster: &Cluster) -> Result<()> {
        if let Some((tls, host)) = secured(cluster) {
            check_certificate(tls, &host)?;
        }
        let webhook = self.dir.join(WEBHOOK_FILE);
        if cluster.treasury_office().is_some() && webhook.exists() {
            check_webhook(&webhook)?;
        }
        check_apart(cluster)
    }
}

#[cfg(test)]
mod tests;
