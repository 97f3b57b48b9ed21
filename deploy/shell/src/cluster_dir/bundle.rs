//! Packs the bundles that carry a cluster's settings and keys to the nodes and to the treasury.
//!
//! Invariant: no bundle holds a disk that votes, the CA's key, the session key or the recovery key.
//!
//! Not here: the data of a restored node (`restored`).

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Component, Path, PathBuf};
use std::process::Command;

use admin::config::{Cluster, Node, OFFICE, TREASURY, read_secret};
use admin::error::{Context, ErrorKind, OpError, Result};
use providers::Surroundings;
use replica::identity;
use world::disk::{Disk, RealDisk, publish_with};
use world::{NodeId, wrap};

use super::{CERTIFICATES, CLUSTER_FILE, ClusterDir, SECRETS, file_for};

/// The users of the package's units.
pub(super) const NODE_USER: &str = "hongbao";
const TREASURY_USER: &str = "hongbao-treasury";
const TREASURY_BUNDLE: &str = "treasury.tar";
/// The file in a data directory that a restore has made. It holds the disk's identity at the restore's end.
pub(super) const RESTORED_MARK: &str = "restored";

impl ClusterDir {
    /// Packs all that a node's machine needs, for the user `hongbao` there. Returns `Refused` if the node has
    /// run in this directory: its disk votes, and a copy of it would vote a second time.
    pub fn bundle(&self, id: NodeId) -> Result<PathBuf> {
        let cluster = self.cluster()?;
        let node = cluster.node(id)?;
        let own = &node.data_dir;
        self.check_never_ran(node)?;
        RealDisk.create_dir_all(own).context(ErrorKind::Other, own.display())?;
        let staged = self.dir.join(format!("{id}.packing"));
        let bundle = self.bundle_file(id);
        let packed = self.stage(&cluster, node, &staged).and_then(|parts| {
            let own = self.inside(own)?;
            pack(&bundle, NODE_USER, |tar| {
                tar.arg("--directory").arg(&staged);
                // The folders themselves too: root's umask might close them to the node.
                let folders =
                    [SECRETS, CERTIFICATES].into_iter().filter(|folder| staged.join(folder).exists());
                tar.arg("--no-recursion").args(folders).arg("--recursion").args(&parts);
                tar.arg("--directory").arg(&self.dir).arg(CLUSTER_FILE).arg(own);
            })
        });
        // It may not have been made.
        let _ = fs::remove_dir_all(&staged);
        packed.map(|()| bundle)
    }

    /// Reads and wraps what [`ClusterDir::bundle`] would pack, and returns the bundle's path. It writes nothing.
    pub fn try_bundle(&self, id: NodeId) -> Result<PathBuf> {
        let cluster = self.cluster()?;
        let node = cluster.node(id)?;
        if !is_restored(node) {
            self.check_never_ran(node)?;
        }
        for (file, _) in node_files(&cluster, node)? {
            self.inside(&file)?;
        }
        self.inside(&node.data_dir)?;
        Ok(self.bundle_file(id))
    }

    /// Packs all that the treasury's machine needs, for the user `hongbao-treasury` there. Its keys stay wrapped as
    /// they are here. Returns `None` for a cluster without a backup store.
    pub fn bundle_treasury(&self) -> Result<Option<PathBuf>> {
        let Some(parts) = self.treasury_parts()? else { return Ok(None) };
        let folders = parts.iter().flat_map(|part| part.ancestors().skip(1));
        let folders: BTreeSet<&Path> = folders.filter(|folder| !folder.as_os_str().is_empty()).collect();
        let bundle = self.dir.join(TREASURY_BUNDLE);
        pack(&bundle, TREASURY_USER, |tar| {
            tar.args(["--dereference", "--no-recursion", "--directory"]).arg(&self.dir);
            tar.args(&folders).args(&parts);
        })?;
        Ok(Some(bundle))
    }

    /// Checks what [`ClusterDir::bundle_treasury`] would pack, and returns the bundle's path. It writes nothing.
    pub fn try_bundle_treasury(&self) -> Result<Option<PathBuf>> {
        Ok(self.treasury_parts()?.map(|_| self.dir.join(TREASURY_BUNDLE)))
    }

    /// Returns the treasury's files that lie in this directory. Its machine needs its own copy of any other.
    fn treasury_parts(&self) -> Result<Option<Vec<PathBuf>>> {
        let cluster = self.cluster()?;
        let Some(backup) = &cluster.backup else { return Ok(None) };
        let mut files = vec![self.cluster_file(), backup.key_file.clone()];
        files.extend(backup.bucket_keys_file.iter().chain(&backup.ca_file).cloned());
        if let Some(tls) = &cluster.tls_dir {
            files.push(tls.join("ca.crt"));
            files.extend(["crt", "key"].map(|extension| tls.join(TREASURY).with_extension(extension)));
        } else {
            files.extend(cluster.admin_token_file.clone());
        }
        let mut parts = Vec::new();
        for file in &files {
            let Ok(part) = file.strip_prefix(&self.dir) else { continue };
            if part.components().any(|component| component == Component::ParentDir) {
                continue;
            }
            if !file.exists() {
                let hint = "run `hongbao backup init`";
                let message = format!("the treasury needs {}, which is missing: {hint}", file.display());
                return Err(OpError::new(ErrorKind::NotFound, message));
            }
            parts.push(part.to_owned());
        }
        Ok(Some(parts))
    }

    fn bundle_file(&self, id: NodeId) -> PathBuf {
        self.dir.join(format!("{id}.tar"))
    }

    pub(super) fn check_never_ran(&self, node: &Node) -> Result<()> {
        let id = node.id;
        if node.data_dir.join(identity::FILE_NAME).exists() {
            let hint = "bundles are only for clusters that `hongbao cluster init` created";
            let message =
                format!("{id} has run in {}, and its disk must not be copied: {hint}", self.dir.display());
            return Err(OpError::new(ErrorKind::Refused, message));
        }
        Ok(())
    }

    /// Copies a node's secrets and certificates into a folder, as its machine is to have them; returns their
    /// paths there.
    fn stage(&self, cluster: &Cluster, node: &Node, staged: &Path) -> Result<Vec<PathBuf>> {
        let files = node_files(cluster, node)?;
        let copy = |(file, content): (PathBuf, Vec<u8>)| {
            let part = self.inside(&file)?;
            let copy = staged.join(part);
            let made = RealDisk.create_dir_all(copy.parent().unwrap_or(staged));
            made.and_then(|()| RealDisk.publish(&copy, &content))
                .context(ErrorKind::Other, copy.display())?;
            Ok(part.to_owned())
        };
        files.into_iter().map(copy).collect()
    }

    pub(super) fn inside<'p>(&self, part: &'p Path) -> Result<&'p Path> {
        let inside = part.strip_prefix(&self.dir).map_err(|_| "name it by a path relative to cluster.toml");
        inside.context(ErrorKind::Invalid, format_args!("packing {}", part.display()))
    }
}

/// Writes an archive whose files only `user` can read. `name_files` adds them to tar's arguments.
pub(super) fn pack(file: &Path, user: &str, name_files: impl Fn(&mut Command)) -> Result<()> {
    let packed = publish_with(file, |archive| {
        let mut tar = Command::new("tar");
        tar.args(["--create", "--file=-", "--sort=name", "--mode=u=rwX,go="]);
        tar.args([format!("--owner={user}:0"), format!("--group={user}:0")]);
        name_files(&mut tar);
        let ended = tar.stdout(archive.try_clone()?).status()?;
        if ended.success() { Ok(()) } else { Err(io::Error::other(format!("tar: {ended}"))) }
    });
    packed.context(ErrorKind::Other, format_args!("packing {}", file.display()))
}

/// Returns the identity of a node's disk, which changes at every start. It is empty for a node that does not vote.
pub(super) fn disk_identity(node: &Node) -> Vec<u8> {
    fs::read(node.data_dir.join(identity::FILE_NAME)).unwrap_or_default()
}

/// Returns true if a restore has made this node's data, and its disk has not voted since.
pub(super) fn is_restored(node: &Node) -> bool {
    fs::read(node.data_dir.join(RESTORED_MARK)).is_ok_and(|mark| mark == disk_identity(node))
}

/// Returns a node's secrets and certificates, as its machine is to have them.
fn node_files(cluster: &Cluster, node: &Node) -> Result<Vec<(PathBuf, Vec<u8>)>> {
    let mut files = Vec::new();
    let read = |file: &Path| RealDisk.read(file).context(ErrorKind::NotFound, file.display());
    let for_payouts = cluster.payout_secrets_of(node);
    for secret in cluster.secrets_of(node).into_iter().filter(|secret| !for_payouts.contains(secret)) {
        let found = read(&secret)?;
        let is_own = secret.ends_with(format!("{}.key", node.id));
        let content = if is_own && !wrap::is_plain(&found) {
            found
        } else {
            file_for(node, &(read_secret(&RealDisk, &secret)? + "\n"))?
        };
        let is_for_browsers = secret.ends_with("edge.key") || secret.ends_with(format!("{OFFICE}.key"));
        let certificate = (is_own || is_for_browsers).then(|| secret.with_extension("crt"));
        for file in is_own.then(|| secret.with_file_name("ca.crt")).into_iter().chain(certificate) {
            files.push((file.clone(), read(&file)?));
        }
        files.push((secret, content));
    }
    files.extend(payout_files(cluster, node)?);
    Ok(files)
}

/// Returns the back end's files as a node is to have them; none unless it is a payer.
fn payout_files(cluster: &Cluster, node: &Node) -> Result<Vec<(PathBuf, Vec<u8>)>> {
    let Some(settings) = cluster.payout_of(node) else { return Ok(Vec::new()) };
    // A file that the payer could not use is found here, and not during the event.
    providers::open(settings, &Surroundings::real()).context(ErrorKind::Invalid, "packing [payout]")?;
    let mut files = Vec::new();
    for file in cluster.payout_secrets_of(node) {
        let text = RealDisk.read(&file).and_then(|found| wrap::unwrapped(&found));
        let text = text.context(ErrorKind::Invalid, file.display())?;
        let content = file_for(node, str::from_utf8(&text).context(ErrorKind::Invalid, file.display())?)?;
        files.push((file, content));
    }
    for file in cluster.public_payout_files_of(node) {
        let content = RealDisk.read(&file).context(ErrorKind::NotFound, file.display())?;
        files.push((file, content));
    }
    Ok(files)
}
