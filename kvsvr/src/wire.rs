//! The generated protocol messages: etcd's (`proto/etcd`) and the native ones (`proto/kvsvr.proto`). The
//! modules nest like the protobuf packages. Frequently used types are re-exported under short names.

#![allow(clippy::all, clippy::pedantic)] // Generated; the .proto files are the documentation.

pub mod mvccpb {
    tonic::include_proto!("mvccpb");
}

pub mod etcdserverpb {
    tonic::include_proto!("etcdserverpb");
}

pub mod authpb {
    tonic::include_proto!("authpb");
}

pub mod v3lockpb {
    tonic::include_proto!("v3lockpb");
}

pub mod v3electionpb {
    tonic::include_proto!("v3electionpb");
}

pub mod grpc_health {
    tonic::include_proto!("grpc.health.v1");
}

#[cfg(feature = "server")]
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

pub mod hongbao {
    pub mod kvsvr {
        pub mod v1 {
            tonic::include_proto!("hongbao.kvsvr.v1");
        }
    }
}

pub use authpb::Permission;
pub use etcdserverpb::alarm_request::AlarmAction;
pub use etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
pub use etcdserverpb::range_request::{SortOrder, SortTarget};
pub use etcdserverpb::request_op::Request as Op;
pub use etcdserverpb::watch_request::RequestUnion;
pub use etcdserverpb::*;
pub use hongbao::kvsvr::v1 as native;
pub use mvccpb::KeyValue;
pub use native::control_command::{Command, Sweep};
pub use native::control_reply::{Reply, Swept};
pub use native::*;
pub use v3electionpb as election;
pub use v3lockpb as lock;

world::hidden!(AuthenticateRequest, AuthUserAddRequest, AuthUserChangePasswordRequest);
world::hidden!(AuthenticateResponse, auth_change::Enable, StoredAuth, StoredUser);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_tokens_and_seeds_are_not_shown() {
        let name = "ann".to_owned();
        let password = "in clear".to_owned();
        let asked = AuthenticateRequest { name: name.clone(), password: password.clone() };
        let added = AuthUserAddRequest { name, password, ..AuthUserAddRequest::default() };
        let change = AuthChange { change: Some(auth_change::Change::UserAdd(added)) };
        let answer = AuthenticateResponse { header: None, token: "in clear".to_owned() };
        let shown = format!("{asked:?} {answer:?} {:?}", Command::Auth(change));
        assert_eq!(format!("{:?}", world::rng::Seed::from_number(7)), "Seed(secret)");
        assert!(shown.contains("UserAdd"), "{shown}");
        assert!(!shown.contains("clear"), "{shown}");
    }
}
