//! The etcd port: requests that pass its decoder and checks apply; reads end in an answer or a
//! refusal; no call of any service panics.

#![no_main]

mod port;

use std::sync::{Arc, LazyLock};

use kvsvr::machine::control::{ControlMachine, Fault, check, read_range, read_txn};
use kvsvr::testing::forwarded;
use kvsvr::testing::trio::lone_server;
use kvsvr::wire::etcdserverpb::RequestOp;
use kvsvr::wire::etcdserverpb::request_op::Request;
use kvsvr::wire::native::control_command::Command;
use kvsvr::wire::native::{Author, ControlCommand};
use libfuzzer_sys::fuzz_target;
use prost::Message;
use replica::testing::LocalMachine;
use world::UnixMs;
use world::clock::ManualClock;
use world::mux::Calls;

static METHODS: LazyLock<Vec<String>> =
    LazyLock::new(|| port::methods(&["kvsvr/proto/etcd", "kvsvr/proto/grpc"]));

fuzz_target!(|body: &[u8]| {
    let calls = Calls::decode(body).unwrap_or_default().calls;
    port::call(&calls, &METHODS, async || {
        let server = lone_server(Arc::new(ManualClock::at(UnixMs(1))));
        tokio::spawn(server.clone().run());
        server.etcd_port()
    });
    let mut machine = LocalMachine::new(ControlMachine::PLAIN);
    for call in calls {
        let Ok(RequestOp { request: Some(request) }) = RequestOp::decode(call.body) else { continue };
        let command = match request {
            Request::RequestRange(request) => {
                let answer = read_range(machine.view(), &Author::default(), &request, &|_| true);
                assert!(!matches!(answer, Err(Fault::Engine(_))), "{answer:?}");
                continue;
            }
            Request::RequestTxn(request) if check::is_read_only(&request) => {
                let answer = read_txn(machine.view(), &Author::default(), &request, &|_| true);
                assert!(!matches!(answer, Err(Fault::Engine(_))), "{answer:?}");
                continue;
            }
            Request::RequestTxn(request) => Command::Txn(request),
            Request::RequestPut(request) => Command::Put(request),
            Request::RequestDeleteRange(request) => Command::DeleteRange(request),
        };
        let command = ControlCommand { command: Some(command), author: None }.encode_to_vec();
        if let Some(command) = forwarded(command.into()) {
            machine.apply(&command).expect("what a port takes applies");
        }
    }
});
