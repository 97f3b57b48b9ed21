//! Commands and replies of the control machine, as this crate's tests write them.

use bytes::Bytes;
use prost::Message;
use replica::codec::store;
use replica::testing::LocalMachine;

use crate::machine::control::ControlMachine;
use crate::wire::*;

pub(crate) fn logged(command: Command) -> Bytes {
    store(&ControlCommand { command: Some(command), author: None })
}

pub(crate) fn read(reply: Bytes) -> Reply {
    ControlReply::decode(reply).expect("a reply").reply.expect("a reply of some kind")
}

pub(crate) fn apply(machine: &mut LocalMachine<ControlMachine>, command: Command) -> Reply {
    read(machine.apply(&logged(command)).expect("memory does not fail"))
}

pub(crate) fn put(key: &str, value: impl Into<Bytes>) -> Command {
    Command::Put(PutRequest { key: key.to_owned().into(), value: value.into(), ..PutRequest::default() })
}

pub(crate) fn delete(key: &str, range_end: &str) -> Command {
    let key = key.to_owned().into();
    let range_end = range_end.to_owned().into();
    Command::DeleteRange(DeleteRangeRequest { key, range_end, prev_kv: false })
}

pub(crate) fn compact(revision: i64) -> Command {
    Command::Compact(CompactionRequest { revision, physical: false })
}
