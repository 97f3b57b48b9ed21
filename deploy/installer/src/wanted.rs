//! The parts that a cluster's directory describes, with their digests and their bundles.
//!
//! Invariant: a digest changes only if its part has to learn of the change. So a comment, or a further node,
//! restarts no node.

use std::collections::BTreeMap;
use std::path::PathBuf;

use admin::config::Cluster;
use admin::error::{Context, ErrorKind, Result};
use shell::cluster_dir::ClusterDir;
use ticket::control::encode;
use ticket::digest::Digest;
use world::NodeId;
use world::disk::{Disk, RealDisk};

use crate::balancer;
use crate::part::{Digests, Part};
use crate::platform::{Payload, Platform};

pub struct Wanted<'a> {
    pub dir: &'a ClusterDir,
    pub cluster: Cluster,
    /// The text of `cluster.toml`.
    pub text: String,
}

/// Returns the digest of the settings that a node reads at its start. It learns of other nodes while it runs.
pub fn settings_digest(cluster: &Cluster, id: NodeId) -> Digest {
    let mut own = cluster.clone();
    own.nodes.retain(|node| node.id == id);
    let office = own.nodes.first().and_then(|node| cluster.office_of(node));
    let office_url = cluster.office.as_ref().and_then(|office| office.url.as_ref());
    let balancers: Vec<_> = cluster.install.iter().flat_map(|install| &install.balancer_addresses).collect();
    Digest::of(&encode(&(own.digest(), office, office_url, balancers)))
}

impl<'a> Wanted<'a> {
    pub fn load(dir: &'a ClusterDir) -> Result<Wanted<'a>> {
        let cluster = dir.cluster()?;
        let file = dir.cluster_file();
        let text = world::text::read(&RealDisk, &file).context(ErrorKind::Invalid, file.display())?;
        Ok(Wanted { dir, cluster, text })
    }

    /// Returns every part with its digests.
    pub fn parts(&self, platform: &dyn Platform) -> Result<BTreeMap<Part, Digests>> {
        let nodes = self.cluster.nodes.iter().map(|node| Part::Node(node.id));
        let balancers = self.cluster.balancers().map(|node| Part::Balancer(node.id));
        let mut parts = BTreeMap::new();
        for part in nodes.chain(balancers).chain(platform.treasuries()) {
            let digests = self.digests(&part, &platform.definition(&part))?;
            parts.insert(part, digests);
        }
        Ok(parts)
    }

    /// Reads and wraps a part's files.
    pub fn payload(&self, part: &Part, platform: &dyn Platform) -> Result<Payload> {
        let bundle = match part {
            Part::Node(id) => self.dir.node_bundle(&self.cluster, self.cluster.node(*id)?)?,
            Part::Balancer(_) => balancer::bundle(&self.cluster)?,
            Part::Treasury(_) => {
                let missing = "install.treasury: a treasury needs a backup store: run `hongbao backup init`";
                self.dir.treasury_bundle()?.context(ErrorKind::Invalid, missing)?
            }
        };
        Ok(Payload { part: part.clone(), digests: self.digests(part, &platform.definition(part))?, bundle })
    }

    fn digests(&self, part: &Part, definition: &str) -> Result<Digests> {
        let tls = self.cluster.tls_dir.clone().unwrap_or_default();
        Ok(match part {
            Part::Node(id) => {
                let sources = ClusterDir::node_sources(&self.cluster, self.cluster.node(*id)?);
                Digests {
                    settings: settings_digest(&self.cluster, *id),
                    keys: digest_of(definition, sources.iter().filter(|file| !file.starts_with(&tls))),
                    files: digest_of(&self.text, &sources),
                }
            }
            Part::Balancer(_) => {
                let files: Vec<Digest> =
                    balancer::bundle(&self.cluster)?.files().map(|(_, file)| Digest::of(file)).collect();
                let settings = Digest::of(balancer::RUN_SCRIPT.as_bytes());
                Digests {
                    settings,
                    keys: Digest::of(definition.as_bytes()),
                    files: Digest::of(&encode(&files)),
                }
            }
            // Its restart costs nobody a call.
            Part::Treasury(_) => {
                let keys = digest_of(definition, &self.dir.treasury_sources(&self.cluster));
                Digests { settings: Digest::of(self.text.as_bytes()), keys, files: keys }
            }
        })
    }
}

/// Hashes a text, and files as they lie here: wrapping gives other bytes each time. A certificate that is yet to be
/// issued counts as empty.
fn digest_of<'f>(text: &str, files: impl IntoIterator<Item = &'f PathBuf>) -> Digest {
    let contents = files.into_iter().map(|file| Digest::of(&RealDisk.read(file).unwrap_or_default()));
    Digest::of(&encode(&(text, contents.collect::<Vec<Digest>>())))
}
