//! An in-memory KV for the tests of its callers. It runs the real machines on one replica, without Raft,
//! network or disk.
//!
//! Invariant: it returns what a healthy cluster returns, apart from timing and the simplified watch. It fails
//! only when a test injects a fault (`faults`).

#[cfg(test)]
pub(crate) mod commands;
mod faults;
pub mod trio;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

pub use faults::{Fault, Injector};

use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::RwLock;
use prost::Message;
use replica::codec::store;
use replica::machine::Machine;
use replica::testing::LocalMachine;

use crate::api::{
    Answering, Changes, Compare, ControlOp, DataKey, KeyValue, Kv, KvError, RangePage, TxnOutcome, Unit,
    UnitOutcome, Watch, WatchBatch, WatchEnd, WatchEvent,
};
use crate::limits::WATCH_PAGE_BYTES;
use crate::machine::control::{self, ControlMachine};
use crate::machine::data::{self, DataMachine};
use crate::procedure::Procedure;
use crate::route::data_group;
use crate::translate;
use crate::unserved::{self, failed};
use crate::watch::{Page, collect_changes};
use crate::wire::*;

/// Interval at which a watch polls.
const WATCH_EVERY: Duration = Duration::from_millis(2);
/// Time for which every request for changes waits, if it may.
const CHANGES_AFTER: Duration = Duration::from_millis(10);

/// Returns the paths of all methods in the protocol files of a folder.
pub fn methods(folder: &Path) -> BTreeSet<String> {
    let mut paths = BTreeSet::new();
    let files = std::fs::read_dir(folder).expect("a folder").map(|file| file.expect("a file").path());
    for file in files.filter(|file| file.extension().is_some_and(|ending| ending == "proto")) {
        let text = std::fs::read_to_string(file).expect("a text");
        let mut package = "";
        let mut service = "";
        for line in text.lines() {
            let words = line.split([' ', '(', ';']).filter(|word| !word.is_empty());
            match words.collect::<Vec<_>>()[..] {
                ["package", name, ..] => package = name,
                ["service", name, ..] => service = name,
                ["rpc", method, ..] => paths.extend([format!("/{package}.{service}/{method}")]),
                _ => {}
            }
        }
    }
    assert!(!paths.is_empty(), "{} has no methods", folder.display());
    paths
}

/// Decodes, checks and encodes a forwarded command as the peers port does. Returns `None` if the port rejects
/// it.
pub fn forwarded(body: Bytes) -> Option<Bytes> {
    let command = ControlCommand::decode(body).ok()?;
    control::check_command(command.command.as_ref()?).ok()?;
    let command = store(&command);
    assert_eq!(ControlMachine::check(&command), Ok(()), "a port takes what no member can decode");
    Some(command)
}

type DataGroup = RwLock<LocalMachine<DataMachine>>;

/// The in-memory implementation of [`Kv`], as one process sees it. Clones share all state.
#[derive(Clone)]
pub struct LocalKv {
    control: Arc<RwLock<LocalMachine<ControlMachine>>>,
    data: Arc<[DataGroup]>,
    /// The faults to inject into calls.
    pub faults: Injector,
}

impl LocalKv {
    pub fn new(data_groups: u32) -> LocalKv {
        LocalKv::with(Procedure::NONE, data_groups)
    }

    /// Returns a store whose data groups have a procedure.
    pub fn with(procedure: Procedure, groups: u32) -> LocalKv {
        assert!(groups > 0, "a cluster without data groups takes no data");
        let machine = |group| RwLock::new(LocalMachine::new(DataMachine { procedure, group, groups }));
        LocalKv {
            control: Arc::new(RwLock::new(LocalMachine::new(ControlMachine::PLAIN))),
            data: (0..groups).map(machine).collect(),
            faults: Injector::default(),
        }
    }

    /// Returns a store whose system group has a procedure.
    pub fn with_system(procedure: Procedure) -> LocalKv {
        let control = Arc::new(RwLock::new(LocalMachine::new(ControlMachine(procedure))));
        LocalKv { control, ..LocalKv::new(1) }
    }

    /// Returns the same store, seen through another process's connection.
    pub fn through(&self, faults: Injector) -> LocalKv {
        LocalKv { faults, ..self.clone() }
    }

    /// Returns the pairs of all data groups whose keys begin with `prefix`.
    pub fn all(&self, prefix: &[u8]) -> Vec<(Bytes, Bytes)> {
        let mut found = Vec::new();
        for group in self.data.iter() {
            let machine = group.read();
            let mut after = None::<Bytes>;
            loop {
                let page = data::scan(machine.view(), prefix, after.as_deref(), usize::MAX);
                let page = page.expect("memory does not fail");
                let Some((last, _)) = page.last() else { break };
                after = Some(last.clone());
                found.extend(page);
            }
        }
        found
    }

    /// Overwrites a value without any check, as a storage fault would.
    pub fn overwrite(&self, DataKey { partition, key }: DataKey, value: Bytes) {
        self.group_of(&partition).write().tamper(data::stored(&key), Some(value));
    }

    /// Changes or deletes an existing value, as a storage fault would. Returns true if the key existed.
    pub fn tamper(&self, key: &[u8], value: Option<&[u8]>) -> bool {
        let holds =
            |group: &&DataGroup| data::get(group.read().view(), key).expect("memory does not fail").is_some();
        let Some(group) = self.data.iter().find(holds) else { return false };
        group.write().tamper(data::stored(key), value.map(Bytes::copy_from_slice));
        true
    }

    fn control_txn(&self, compares: &[Compare], writes: &[ControlOp]) -> Result<TxnOutcome, KvError> {
        unserved::execute(compares, writes, |command| self.control.write().apply(command))
    }

    fn control_range(&self, request: &RangeRequest) -> Result<RangePage, KvError> {
        unserved::answer(self.control.read().view(), request)
    }

    fn control_changes(&self, request: &ChangesRequest) -> Result<Option<Changes>, KvError> {
        let machine = self.control.read();
        let newest = control::revision(machine.view()).map_err(failed)?;
        let page = |from| {
            let replay = control::replay(machine.view(), from, WATCH_PAGE_BYTES)?;
            Ok(replay.ok().map(|(events, through)| Page::new(events, through)))
        };
        let response = collect_changes(request, newest, page).map_err(failed)?;
        translate::changes(response).map_err(KvError::Unavailable)
    }

    /// Sends each group its commands in one request, as the client does.
    fn execute_by_group(
        &self,
        commands: &[(u32, Bytes)],
        witness: Option<&str>,
    ) -> Vec<Result<Bytes, KvError>> {
        let record = |key: &str| unserved::get(self.control.read().view(), key.as_bytes());
        let witness = match witness.map(record).transpose() {
            Ok(witness) => witness.flatten(),
            Err(error) => return vec![Err(error); commands.len()],
        };
        let send = |group: u32| {
            let own = commands.iter().filter(|(to, _)| *to == group);
            let units = own.map(|(_, command)| native::Unit { command: command.clone(), ops: Vec::new() });
            apply(&self.data[group as usize], units.collect(), witness.clone()).into_iter()
        };
        let mut replies = BTreeMap::new();
        let answer = |(group, _): &(u32, Bytes)| {
            let reply = replies.entry(*group).or_insert_with(|| send(*group)).next();
            translate::command_answer(reply.expect("a unit has a reply"))
        };
        commands.iter().map(answer).collect()
    }

    fn group_of(&self, partition: &[u8]) -> &DataGroup {
        &self.data[data_group(partition, self.data_groups()) as usize]
    }
}

/// Applies units as one request.
fn apply(group: &DataGroup, units: Vec<native::Unit>, witness: Option<KeyValue>) -> Vec<UnitReply> {
    let command = store(&DataCommand { units, witness });
    let reply = group.write().apply(&command).expect("memory does not fail");
    WriteResponse::decode(reply).expect("the machine's own reply").replies
}

/// A watch over an in-memory machine. It reports only the newest write of each key, and no deletes.
struct LocalWatch {
    kv: LocalKv,
    prefix: Bytes,
    from: i64,
}

#[async_trait]
impl Watch for LocalWatch {
    async fn next(&mut self) -> Result<WatchBatch, WatchEnd> {
        loop {
            let prefix = translate::prefix_request(&self.prefix);
            let news = self.kv.control_range(&RangeRequest { min_mod_revision: self.from, ..prefix });
            if let Some(mut page) = news.ok().filter(|page| !page.pairs.is_empty()) {
                page.pairs.sort_by_key(|pair| pair.mod_revision);
                self.from = page.revision + 1;
                let events = page.pairs.into_iter().map(WatchEvent::Put).collect();
                return Ok(WatchBatch { events, through: page.revision });
            }
            tokio::time::sleep(WATCH_EVERY).await;
        }
    }
}

#[async_trait]
impl Kv for LocalKv {
    async fn get(&self, key: &[u8]) -> Result<Option<KeyValue>, KvError> {
        let request = translate::get_request(key);
        let page = self.faults.read(async { self.control_range(&request) }).await?;
        Ok(page.pairs.into_iter().next())
    }

    async fn range(&self, prefix: &[u8]) -> Result<RangePage, KvError> {
        let request = translate::prefix_request(prefix);
        self.faults.read(async { self.control_range(&request) }).await
    }

    async fn txn(&self, compares: Vec<Compare>, writes: Vec<ControlOp>) -> Result<TxnOutcome, KvError> {
        self.faults.one(async { self.control_txn(&compares, &writes) }).await
    }

    async fn execute_control(&self, command: Bytes) -> Result<Bytes, KvError> {
        let apply = |command: &Bytes| self.control.write().apply(command);
        let call = async {
            match unserved::reply(Command::Execute(command), apply)? {
                Reply::Execute(reply) => translate::command_answer(reply),
                other => panic!("the machine answered another command: {other:?}"),
            }
        };
        self.faults.one(call).await
    }

    fn watch(&self, prefix: &[u8], from: i64) -> Box<dyn Watch> {
        let prefix = Bytes::copy_from_slice(prefix);
        Box::new(LocalWatch { kv: self.clone(), prefix, from: from.max(1) })
    }

    async fn changes(
        &self,
        prefixes: &[Bytes],
        after: i64,
        answering: Answering,
    ) -> Result<Option<Changes>, KvError> {
        if answering == Answering::OnChange {
            tokio::time::sleep(CHANGES_AFTER).await;
        }
        let request = ChangesRequest { prefixes: prefixes.to_vec(), after, wait: false };
        self.faults.read(async { self.control_changes(&request) }).await
    }

    async fn write(&self, units: Vec<Unit>) -> Vec<Result<UnitOutcome, KvError>> {
        let make = |unit: &Unit| {
            let mut replies =
                apply(self.group_of(&unit.partition), vec![translate::unit_to_wire(unit)], None);
            translate::unit_outcome(replies.remove(0))
        };
        self.faults.many(units, |units| async move { units.iter().map(make).collect() }).await
    }

    async fn execute(
        &self,
        commands: Vec<(u32, Bytes)>,
        witness: Option<&str>,
    ) -> Vec<Result<Bytes, KvError>> {
        self.faults.many(commands, |commands| async move { self.execute_by_group(&commands, witness) }).await
    }

    async fn read(&self, keys: Vec<DataKey>) -> Result<Vec<Option<Bytes>>, KvError> {
        let value = |DataKey { partition, key }: &DataKey| {
            data::get(self.group_of(partition).read().view(), key).map_err(failed)
        };
        self.faults.read(async { keys.iter().map(value).collect() }).await
    }

    fn data_groups(&self) -> u32 {
        u32::try_from(self.data.len()).expect("made from a u32")
    }

    async fn scan(
        &self,
        group: u32,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, KvError> {
        let scan = async {
            let Some(machine) = self.data.get(group as usize) else {
                return Err(KvError::Refused(format!("there is no data group {group}")));
            };
            data::scan(machine.read().view(), prefix, after, limit).map_err(failed)
        };
        self.faults.read(scan).await
    }
}
