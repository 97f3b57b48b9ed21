//! Snapshots: pages that a member sends, a state that a machine starts on, and files that operators
//! bring.

#![no_main]

use bytes::{Buf, Bytes};
use kvsvr::machine::control::ControlMachine;
use kvsvr::snapshot;
use libfuzzer_sys::fuzz_target;
use queue::machine::QueueMachine;
use replica::engine::sim::{SimDisk, SimEngine};
use replica::machine::Machine;
use replica::state::StateStore;
use replica::testing::MemoryView;
use world::GroupId;

fuzz_target!(|page: &[u8]| {
    // Whatever comes of it, nothing ends the process.
    let mut reader = snapshot::Reader::new(page);
    let _ = reader.begin().map(|_| reader.count());
    let mut page = Bytes::copy_from_slice(page);
    let engine = SimEngine::open(&SimDisk::new());
    let state = StateStore::open(GroupId(1), engine, ControlMachine::PLAIN).expect("an empty state");
    let _ = state.handle().stage_snapshot().write_page(page.clone());
    // The pairs of the page, as far as they are whole.
    let mut part = || {
        let length = page.try_get_u32().ok()? as usize;
        (length <= page.len()).then(|| page.split_to(length))
    };
    let mut view = MemoryView::default();
    view.commit(std::iter::from_fn(|| Some((part()?, Some(part()?)))).collect());
    let _ = { ControlMachine::PLAIN }.restore(&view);
    let _ = QueueMachine::new().restore(&view);
});
