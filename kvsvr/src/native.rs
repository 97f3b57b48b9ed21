//! The native service. It serves batches for the data groups, and the system group for hongbao's own client.
//!
//! Invariant: a member answers calls only for groups that it leads, but it always serves watches and requests
//! that wait for changes. The client finds the leaders itself, because it calls many groups at once and
//! forwarding would double the traffic.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use prost::Message;
use replica::codec::store;
use replica::engine::View;
use replica::member::{Member, read_with};
use tonic::{Extensions, Request, Response, Status, Streaming};
use world::net::directory::{Held, NotHeld};

use crate::api::KvError;
use crate::control_port::{AnswerMemory, ControlPort, Readers, accepted};
use crate::etcd::{Answer, Answers, WatchService};
use crate::limits::{
    BATCH_GET_KEYS_MAX, CHANGES_PREFIXES_MAX, SCAN_PAGE_BYTES_MAX, WRITE_BYTES_MAX, WRITE_UNITS_MAX,
};
use crate::machine::control::check;
use crate::machine::data;
use crate::outcome::CallError;
use crate::translate;
use crate::wire::native::batch_get_response::Value;
use crate::wire::native::scan_response::Pair;
use crate::wire::*;
use crate::witness::RemoteWitnesses;

// One log entry takes a whole write. In a command each unit has a tag and a length besides.
const _: () = assert!(WRITE_BYTES_MAX + 8 * WRITE_UNITS_MAX < replica::limits::COMMAND_BYTES_MAX);

/// A check that the caller may read or write what a request names. Its error is shown to people.
pub(crate) type Rights<T> = fn(&Extensions, &T) -> Result<(), String>;

/// A function that reduces a witness to what these units need, before it is copied into their log entry.
pub type Excerpt = Arc<dyn Fn(KeyValue, &[Unit]) -> KeyValue + Send + Sync>;

/// The reads of the system group that a member has answered.
#[derive(Debug, Default)]
pub struct SystemReads {
    ranges: AtomicU64,
    changes: AtomicU64,
    watches: AtomicU64,
}

impl SystemReads {
    /// Returns the counts by the kind of read.
    pub fn counts(&self) -> [(&'static str, u64); 3] {
        [("range", &self.ranges), ("changes", &self.changes), ("watch", &self.watches)]
            .map(|(kind, count)| (kind, count.load(Ordering::Relaxed)))
    }
}

/// The data groups that a node holds, and the checks of calls to them.
#[derive(Clone)]
pub struct DataGroups {
    pub members: Arc<Held<dyn Member>>,
    pub write_rights: Rights<WriteRequest>,
    pub read_rights: Rights<BatchGetRequest>,
    pub excerpt: Excerpt,
}

/// A node's member of the system group, and the checks of calls to it.
pub(crate) struct SystemService {
    pub reads: Arc<SystemReads>,
    pub port: ControlPort,
    pub record_rights: Rights<TxnRequest>,
    pub command_rights: Rights<Unit>,
    pub watch: WatchService,
}

#[derive(Clone)]
pub(crate) enum SystemGroup {
    Here(Arc<SystemService>),
    Elsewhere(Arc<RemoteWitnesses>),
}

#[derive(Clone)]
pub struct NativeService {
    pub(crate) system: SystemGroup,
    pub(crate) data: DataGroups,
}

impl NativeService {
    fn group(&self, number: u32) -> Result<Arc<dyn Member>, CallError> {
        self.data.members.get(number).map_err(|absence| match absence {
            NotHeld::NoSuchGroup { count } => {
                CallError::Invalid(format!("there is no data group {number}: this cluster has {count}"))
            }
            NotHeld::Elsewhere(hint) => CallError::NotLeader { hint },
        })
    }

    fn system(&self) -> Result<&SystemService, CallError> {
        match &self.system {
            SystemGroup::Here(system) => Ok(system),
            SystemGroup::Elsewhere(_) => Err(CallError::NotLeader { hint: None }),
        }
    }

    /// Reads a record of the system group, linearizable.
    async fn witness(&self, key: &[u8], memory: &mut AnswerMemory) -> Result<Option<KeyValue>, CallError> {
        match &self.system {
            SystemGroup::Here(system) => {
                let record = translate::get_request(key);
                let found = system.port.range(&Author::default(), &record, Readers::Anybody, memory).await;
                system.reads.ranges.fetch_add(1, Ordering::Relaxed);
                Ok(found?.kvs.pop())
            }
            SystemGroup::Elsewhere(witnesses) => witnesses.read(key).await.map_err(|error| match error {
                KvError::Refused(reason) => CallError::Invalid(reason),
                other => CallError::Unavailable(other.to_string()),
            }),
        }
    }
}

fn check_count(what: &str, count: usize, max: usize, items: &str) -> Result<(), CallError> {
    if (1..=max).contains(&count) {
        return Ok(());
    }
    Err(CallError::Invalid(format!("the {what} has {count} {items}; it must have 1 to {max}")))
}

fn check_right<T>(request: &Request<T>, rights: Rights<T>) -> Result<(), Status> {
    rights(request.extensions(), request.get_ref()).map_err(Status::permission_denied)
}

fn begin<T>(request: Request<T>) -> (T, AnswerMemory) {
    let memory = AnswerMemory::in_pages(request.extensions().get());
    (request.into_inner(), memory)
}

#[tonic::async_trait]
impl data_kv_server::DataKv for NativeService {
    type ControlWatchStream = Answers<WatchResponse>;

    async fn control_watch(
        &self,
        request: Request<Streaming<WatchRequest>>,
    ) -> Answer<Answers<WatchResponse>> {
        let system = self.system()?;
        let (metadata, extensions, requests) = request.into_parts();
        let responses = system.watch.on_behalf_of(&extensions).serve(requests, &metadata)?;
        system.reads.watches.fetch_add(1, Ordering::Relaxed);
        Ok(Response::new(responses))
    }

    async fn control_changes(&self, request: Request<ChangesRequest>) -> Answer<ChangesResponse> {
        let system = self.system()?;
        let (_, extensions, request) = request.into_parts();
        check_count("request", request.prefixes.len(), CHANGES_PREFIXES_MAX, "prefixes")?;
        let hub = &system.watch.hub;
        if request.wait {
            hub.await_change(&request, extensions.get()).await?;
        }
        let readers = if request.wait { Readers::Anybody } else { Readers::Leader };
        system.port.barrier(false, readers).await?;
        let mut memory = AnswerMemory::of(extensions.get());
        let found = memory.fill(|fits| {
            let found = hub.changes(&request)?;
            fits(found.encoded_len());
            Ok(found)
        });
        let found = found.await?;
        system.reads.changes.fetch_add(1, Ordering::Relaxed);
        Ok(memory.respond(found))
    }

    async fn write(&self, request: Request<WriteRequest>) -> Answer<WriteResponse> {
        check_right(&request, self.data.write_rights)?;
        let (WriteRequest { group, units, witness }, mut memory) = begin(request);
        let group = self.group(group)?;
        let count = units.len();
        check_count("write", count, WRITE_UNITS_MAX, "units")?;
        let witness = match &witness[..] {
            [] => None,
            // The server reads the record itself, because a caller could forge it.
            key => self.witness(key, &mut memory).await?.map(|record| (self.data.excerpt)(record, &units)),
        };
        let command = store(&DataCommand { units, witness });
        let reply = group.propose(command).await.map_err(CallError::from)?;
        let whole = WriteResponse::decode(reply).ok().filter(|reply| reply.replies.len() == count);
        let unreadable = || CallError::Unknown("cannot decode the state machine's reply".to_owned());
        Ok(memory.respond(whole.ok_or_else(unreadable)?))
    }

    async fn batch_get(&self, request: Request<BatchGetRequest>) -> Answer<BatchGetResponse> {
        check_right(&request, self.data.read_rights)?;
        let (BatchGetRequest { group, keys }, mut memory) = begin(request);
        let group = self.group(group)?;
        check_count("batch", keys.len(), BATCH_GET_KEYS_MAX, "keys")?;
        group.read_barrier().await.map_err(CallError::from)?;
        let page = |view: &dyn View, fits: &dyn Fn(usize) -> bool| {
            let mut values = Vec::with_capacity(keys.len());
            let mut page_bytes = 0;
            for key in &keys {
                let value: Option<Bytes> = data::get(view, key)?;
                page_bytes += value.as_ref().map_or(0, Bytes::len);
                values.push(Value { value });
                if page_bytes >= SCAN_PAGE_BYTES_MAX {
                    break;
                }
            }
            fits(page_bytes);
            Ok(values)
        };
        let values = memory.fill(|fits| read_with(&*group, |view| page(view, fits))).await?;
        Ok(memory.respond(BatchGetResponse { values }))
    }

    async fn scan(&self, request: Request<ScanRequest>) -> Answer<ScanResponse> {
        let (ScanRequest { group, prefix, after, limit }, mut memory) = begin(request);
        let group = self.group(group)?;
        group.read_barrier().await.map_err(CallError::from)?;
        let page = |view: &dyn View| data::scan(view, &prefix, after.as_deref(), limit as usize);
        let pairs = memory.fill(|fits| {
            let pairs = read_with(&*group, page)?;
            fits(pairs.iter().map(|(key, value)| key.len() + value.len()).sum());
            Ok(pairs)
        });
        let pairs = pairs.await?.into_iter().map(|(key, value)| Pair { key, value }).collect();
        Ok(memory.respond(ScanResponse { pairs }))
    }

    async fn control_range(&self, request: Request<RangeRequest>) -> Answer<RangeResponse> {
        let system = self.system()?;
        let (request, mut memory) = begin(request);
        let found = system.port.range(&Author::default(), &request, Readers::Leader, &mut memory).await?;
        system.reads.ranges.fetch_add(1, Ordering::Relaxed);
        Ok(memory.respond(found))
    }

    async fn control_txn(&self, request: Request<TxnRequest>) -> Answer<TxnResponse> {
        let system = self.system()?;
        check_right(&request, system.record_rights)?;
        let (request, mut memory) = begin(request);
        let author = Author::default();
        if check::is_read_only(&request) {
            let answer = system.port.read_txn(&author, &request, Readers::Leader, &mut memory).await?;
            system.reads.ranges.fetch_add(1, Ordering::Relaxed);
            return Ok(memory.respond(answer));
        }
        let command = ControlCommand { command: Some(Command::Txn(request)), author: Some(author) };
        match accepted(system.port.execute(command).await?)? {
            Reply::Txn(response) => Ok(memory.respond(response)),
            _ => Err(mismatched_reply()),
        }
    }

    async fn control_execute(&self, request: Request<Unit>) -> Answer<UnitReply> {
        let system = self.system()?;
        check_right(&request, system.command_rights)?;
        match accepted(system.port.propose(Command::Execute(request.into_inner().command)).await?)? {
            Reply::Execute(reply) => Ok(Response::new(reply)),
            _ => Err(mismatched_reply()),
        }
    }
}

fn mismatched_reply() -> Status {
    CallError::Unknown("the state machine's reply does not match the command".to_owned()).into()
}
