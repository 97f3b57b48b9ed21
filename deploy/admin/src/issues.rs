//! Fetches journals of issue from whichever nodes hold them.
//!
//! Invariant: each chunk is returned once, and only with a valid signature of the process that wrote it.
//!
//! Not here: the journal of commands (`journal.rs`).

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use http::Method;
use kvsvr::api::Kv;
use payment::reconcile::journals::issuers;
use ticket::claims::Owner;
use ticket::id::BuildId;
use ticket::journal::{ChunkName, open_chunk};
use ticket::sign::VerifyingKey;
use world::NodeId;

use crate::config::Node;
use crate::connection::{CALL_WITHIN, Connected, REPORT_WITHIN};
use crate::error::{Context, ErrorKind, Result};
use crate::http::{HttpClient, admin_bytes};

/// Chunks of one build that are still to be fetched.
pub struct Chunks<'a> {
    connected: &'a Connected,
    build: BuildId,
    keys: BTreeMap<Owner, VerifyingKey>,
    held: BTreeSet<ChunkName>,
    copies: VecDeque<(&'a Node, ChunkName)>,
    /// Connections, which are kept: an hour has thousands of chunks.
    clients: BTreeMap<NodeId, HttpClient>,
}

impl<'a> Chunks<'a> {
    /// Asks all nodes which chunks they have beyond those `held`. Nodes that do not answer are skipped.
    /// `Unavailable` if none answers.
    pub async fn list(
        connected: &'a Connected,
        kv: &dyn Kv,
        build: BuildId,
        held: BTreeSet<ChunkName>,
    ) -> Result<Chunks<'a>> {
        let keys = issuers(kv, build).await?;
        let nodes = &connected.cluster.nodes;
        let path = format!("/v1/builds/{build}/journals");
        let lists = connected.ask_all::<BTreeSet<ChunkName>>(nodes, &path, REPORT_WITHIN).await;
        ErrorKind::Unavailable.unless(lists.iter().any(|(_, listed)| listed.is_ok()), || {
            "no node listed its journals of issue: check `hongbao status` and repeat the command".to_owned()
        })?;
        let mut copies = VecDeque::new();
        for (node, (_, listed)) in nodes.iter().zip(lists) {
            match listed {
                Ok(listed) => copies.extend(listed.difference(&held).map(|name| (node, *name))),
                Err(failure) => {
                    tracing::warn!("journals that only {} holds are left out, because {failure}", node.id)
                }
            }
        }
        Ok(Chunks { connected, build, keys, held, copies, clients: BTreeMap::new() })
    }

    /// Returns the next chunk of which some node has a valid copy.
    pub async fn fetch(&mut self) -> Option<(ChunkName, Bytes)> {
        while let Some((node, name)) = self.copies.pop_front() {
            if self.held.contains(&name) {
                continue;
            }
            match self.read(node, name).await {
                Ok(bytes) => {
                    self.held.insert(name);
                    return Some((name, bytes));
                }
                Err(failure) => {
                    tracing::warn!(
                        %name,
                        node = %node.id,
                        %failure,
                        "cannot copy a part of a journal from this node"
                    );
                    // Otherwise a stalled node would cost one timeout per chunk.
                    if failure.is_transient() {
                        self.copies.retain(|(holder, _)| holder.id != node.id);
                    }
                }
            }
        }
        None
    }

    async fn read(&mut self, node: &Node, name: ChunkName) -> Result<Bytes> {
        let key =
            self.keys.get(&name.issuer).context(ErrorKind::Unverified, "its issuer has no registered key")?;
        let path = format!("/v1/builds/{}/journals/{name}", self.build);
        let client = self.clients.entry(node.id).or_insert_with(|| self.connected.client(node));
        let bytes = admin_bytes(client, Method::GET, &path, Bytes::new(), CALL_WITHIN).await?;
        open_chunk(self.build, name, &bytes, key).context(ErrorKind::Unverified, "verifying the chunk")?;
        Ok(bytes)
    }
}
