//! Entries as they stand in a log and travel between members: whatever an entry holds, every
//! machine applies it.

#![no_main]

use bytes::Bytes;
use kvsvr::machine::control::ControlMachine;
use kvsvr::machine::data::DataMachine;
use libfuzzer_sys::fuzz_target;
use payment::books::BOOKS;
use queue::machine::QueueMachine;
use replica::codec::{entry_from_pb, load, pb};
use replica::testing::LocalMachine;
use replica::types::Proposal;

fuzz_target!(|stored: &[u8]| {
    let Ok(entry) = load::<pb::Entry>(Bytes::copy_from_slice(stored)) else { return };
    if entry_from_pb(entry.clone()).is_err() {
        return;
    }
    let Some(pb::entry::Payload::Normal(pb::Proposal { now_ms, commands, level })) = entry.payload else {
        return;
    };
    let mut control = LocalMachine::new(ControlMachine(node::authority::journal::SYSTEM));
    let mut data = LocalMachine::new(DataMachine { procedure: BOOKS, group: 0, groups: 1 });
    let mut queue = LocalMachine::new(QueueMachine::new());
    for command in (Proposal { now_ms, level, commands }).commands().map_while(Result::ok) {
        let replies = [control.apply(&command), data.apply(&command), queue.apply(&command)];
        assert!(replies.iter().all(Result::is_ok), "{replies:?}");
    }
});
