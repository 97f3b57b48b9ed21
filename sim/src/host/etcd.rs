//! A client of etcd's API, built on the third-party `etcd-client` crate. It uses only one zone's endpoint.
//!
//! Invariant: after any error, the outcome of a call is unknown.

pub mod lease;

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use etcd_client::{
    Channel, Client, CompareOp, Error, Event, EventType, GetOptions, KeyValue, ResponseHeader, Txn, TxnOp,
    TxnOpResponse, WatchOptions, WatchStream,
};
use world::net::{self, Net};

use super::kv::Api;
use super::text;
use crate::evidence::{Evidence, Recorded};
use crate::history::Outcome;
use crate::history::kv::{
    Change, Compare, KvCall, KvContents, KvEnd, KvHistory, KvReply, Pair, WatchItem, Write,
};
use crate::kv_calls::Removals;

const ANSWER_WITHIN: Duration = Duration::from_millis(2_500);

#[derive(Clone)]
pub struct Etcd(pub Client);

impl Etcd {
    /// Returns a client of one endpoint. It connects on first use and reconnects automatically.
    pub async fn at(net: &Arc<dyn Net>, address: &str) -> Etcd {
        let channel = net::channel(net, address).expect("nodes have addresses");
        Etcd(Client::from_channel(Channel::Tonic(channel), None).await.expect("nothing is dialled yet"))
    }
}

/// Waits for an answer; `None` after an error, or if it takes too long.
async fn answered<T>(call: impl Future<Output = Result<T, Error>>) -> Option<T> {
    tokio::time::timeout(ANSWER_WITHIN, call).await.ok().and_then(Result::ok)
}

impl Api for Etcd {
    const PREFIX: &'static str = "e/";
    const REMOVALS: Removals = Removals::Plain;
    const TELLS_BEFORE: bool = true;
    const STAYS_MS: RangeInclusive<u64> = 500..=6_000;
    type Watch = WatchStream;

    fn recorded(evidence: &mut Evidence) -> &mut Recorded<KvHistory, KvEnd> {
        &mut evidence.etcd
    }

    async fn make(&mut self, call: &KvCall) -> Outcome<KvReply> {
        answered(ask(&mut self.0, call)).await.map_or(Outcome::Unknown, Outcome::Done)
    }

    async fn scan(&mut self, prefix: &str) -> Option<(i64, KvContents)> {
        let answer = answered(self.0.get(prefix, Some(GetOptions::new().with_prefix()))).await?;
        let pairs = answer.kvs().iter().map(|pair| (text(pair.key()), pair_of(pair))).collect();
        Some((revision(answer.header()), pairs))
    }

    async fn watch(&mut self, from: i64) -> Option<WatchStream> {
        let options = WatchOptions::new().with_prefix().with_start_revision(from);
        let options = options.with_progress_notify().with_prev_key();
        answered(self.0.watch(Self::PREFIX, Some(options))).await
    }

    async fn sent(watch: &mut WatchStream) -> Option<Vec<WatchItem>> {
        let response = watch.message().await.ok()??;
        let events: Vec<Change> = response.events().iter().filter_map(change).collect();
        Some(match response.compact_revision() {
            0 if !events.is_empty() => vec![WatchItem::Events(events)],
            0 if response.canceled() => return None,
            0 if response.created() => Vec::new(),
            0 => vec![WatchItem::Progress(revision(response.header()))],
            compacted => vec![WatchItem::Compacted(compacted)],
        })
    }
}

async fn ask(client: &mut Client, call: &KvCall) -> Result<KvReply, Error> {
    let (revision, wrote, found) = match call {
        KvCall::Put { key, value } => {
            let answer = client.put(key.as_str(), value.as_str(), None).await?;
            (revision(answer.header()), true, Vec::new())
        }
        KvCall::Get { key } => {
            let answer = client.get(key.as_str(), None).await?;
            (revision(answer.header()), false, vec![answer.kvs().first().map(pair_of)])
        }
        KvCall::Range { .. } => unreachable!("read as a scan"),
        KvCall::Delete { key } => {
            let answer = client.delete(key.as_str(), None).await?;
            (revision(answer.header()), answer.deleted() > 0, Vec::new())
        }
        KvCall::Txn { compares, writes } => {
            let reads: Vec<TxnOp> = compares.iter().map(|compare| TxnOp::get(compare.key(), None)).collect();
            let txn = Txn::new()
                .when(compares.iter().map(compare_of).collect::<Vec<_>>())
                .and_then(writes.iter().map(write_of).collect::<Vec<_>>())
                .or_else(reads);
            let answer = client.txn(txn).await?;
            let found = answer.op_responses().into_iter().filter_map(|response| match response {
                TxnOpResponse::Get(read) => Some(read.kvs().first().map(pair_of)),
                _ => None,
            });
            (revision(answer.header()), answer.succeeded(), found.collect())
        }
    };
    Ok(KvReply { revision, wrote, found })
}

fn compare_of(compare: &Compare) -> etcd_client::Compare {
    use etcd_client::Compare as Theirs;
    match compare {
        Compare::Absent(key) => Theirs::create_revision(key.as_str(), CompareOp::Equal, 0),
        Compare::ModRevision(key, revision) => {
            Theirs::mod_revision(key.as_str(), CompareOp::Equal, *revision)
        }
        Compare::Value(key, value) => Theirs::value(key.as_str(), CompareOp::Equal, value.as_str()),
    }
}

fn write_of(write: &Write) -> TxnOp {
    match write {
        Write::Put(key, value) => TxnOp::put(key.as_str(), value.as_str(), None),
        Write::Delete(key) => TxnOp::delete(key.as_str(), None),
    }
}

fn revision(header: Option<&ResponseHeader>) -> i64 {
    header.map_or(0, ResponseHeader::revision)
}

fn pair_of(pair: &KeyValue) -> Pair {
    Pair {
        value: text(pair.value()),
        create_revision: pair.create_revision(),
        mod_revision: pair.mod_revision(),
        version: pair.version(),
    }
}

fn change(event: &Event) -> Option<Change> {
    let pair = event.kv()?;
    Some(Change {
        key: text(pair.key()),
        revision: pair.mod_revision(),
        pair: (event.event_type() == EventType::Put).then(|| pair_of(pair)),
        before: event.prev_kv().map(pair_of),
    })
}
