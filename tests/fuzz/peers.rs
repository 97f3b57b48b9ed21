//! The peers port: commands that members forward for etcd's clients, writes to the data groups, and
//! commands of the queue. What the port takes applies, and no call of the KV's or the queue's services panics. Raft's
//! messages are only read here; `slow.rs` serves them.

#![no_main]

mod port;

use std::sync::{Arc, LazyLock};

use kvsvr::machine::control::ControlMachine;
use kvsvr::machine::data::DataMachine;
use kvsvr::testing::forwarded;
use kvsvr::testing::trio::lone_server;
use kvsvr::wire::native::{DataCommand, WriteRequest};
use libfuzzer_sys::fuzz_target;
use payment::books::BOOKS;
use prost::Message;
use queue::machine::QueueMachine;
use queue::partition::PartitionConfig;
use queue::service::Service;
use queue::testing::LocalQueue;
use replica::codec::store;
use replica::machine::Machine;
use replica::testing::{LocalMachine, read_as_any_message};
use tokio::sync::watch;
use tonic::service::Routes;
use world::UnixMs;
use world::clock::ManualClock;
use world::mux::Calls;
use world::net::directory::Held;

static METHODS: LazyLock<Vec<String>> = LazyLock::new(|| port::methods(&["kvsvr/proto", "queue/proto"]));

fuzz_target!(|body: &[u8]| {
    let calls = Calls::decode(body).unwrap_or_default().calls;
    let stop = watch::Sender::new(false);
    port::call(&calls, &METHODS, async || {
        let clock = Arc::new(ManualClock::at(UnixMs(1)));
        let queue = LocalQueue::with_config(1, clock.clone(), PartitionConfig::default());
        let partitions = Held::all_of(queue.partitions().to_vec());
        let routes = lone_server(clock).peer_routes(Routes::default());
        let routes = Service::add_held(routes, Arc::clone(&partitions));
        Service::add_streams(routes, partitions, stop.subscribe())
    });
    let mut control = LocalMachine::new(ControlMachine(node::authority::journal::SYSTEM));
    let mut data = LocalMachine::new(DataMachine { procedure: BOOKS, group: 0, groups: 1 });
    let mut queue = LocalMachine::new(QueueMachine::new());
    for call in calls {
        read_as_any_message(&call.body);
        if let Some(command) = forwarded(call.body.clone()) {
            control.apply(&command).expect("a forwarded command applies");
        }
        let units = WriteRequest::decode(call.body.clone()).unwrap_or_default().units;
        let write = store(&DataCommand { units, witness: None });
        if DataMachine::check(&write).is_ok() {
            data.apply(&write).expect("a write applies");
        }
        if QueueMachine::check(&call.body).is_ok() {
            queue.apply(&call.body).expect("a command of the queue applies");
        }
    }
});
