//! Tests the etcd services over gRPC on loopback, at the leader and at followers.
#![cfg(feature = "server")]

mod auth;
mod budgets;
mod kv;
mod observing;
mod recipes;
mod waiting;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvsvr::testing::trio::{Trio, nodes};
use kvsvr::wire::etcdserverpb::kv_client::KvClient;
use kvsvr::wire::etcdserverpb::lease_client::LeaseClient;
use kvsvr::wire::etcdserverpb::maintenance_client::MaintenanceClient;
use kvsvr::wire::etcdserverpb::watch_client::WatchClient;
use kvsvr::wire::grpc_health::HealthCheckRequest;
use kvsvr::wire::grpc_health::health_client::HealthClient;
use kvsvr::wire::*;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Code, Request, Status, Streaming};
use world::UnixMs;
use world::clock::ManualClock;

/// Deadline of a wait. It only catches hangs.
const LONG: Duration = Duration::from_secs(60);

/// Three members and the clock they read.
async fn trio() -> (Trio, Arc<ManualClock>) {
    let clock = Arc::new(ManualClock::at(UnixMs(1)));
    (Trio::start(clock.clone()).await, clock)
}

/// The member id of the member with this number.
fn id(number: usize) -> u64 {
    kvsvr::etcd::member_id(nodes()[number])
}

fn op(request: Op) -> RequestOp {
    RequestOp { request: Some(request) }
}

fn watched(request: WatchCreateRequest) -> WatchRequest {
    WatchRequest { request_union: Some(RequestUnion::CreateRequest(request)) }
}

/// Waits for the next message of a stream.
async fn next<T>(stream: &mut Streaming<T>) -> T {
    timeout(LONG, stream.next()).await.expect("in time").expect("an answer").expect("no error")
}

async fn alarm(channel: &Channel, action: AlarmAction, member_id: u64, alarm: AlarmType) -> Vec<AlarmMember> {
    let request = AlarmRequest { action: action as i32, member_id, alarm: alarm as i32 };
    MaintenanceClient::new(channel.clone()).alarm(request).await.expect("answered").into_inner().alarms
}

/// Three members, and a channel to the one with this number.
async fn trio_and_channel(number: usize) -> (Trio, Channel) {
    let (trio, _) = trio().await;
    let channel = trio.channel(number).await;
    (trio, channel)
}

/// Insists on an error of this code and text.
fn refused<T: std::fmt::Debug>(result: Result<T, Status>, code: Code, text: &str) {
    let status = result.expect_err("it is refused");
    assert_eq!((status.code(), status.message()), (code, text));
}

async fn put(channel: &Channel, key: &str, value: &str, lease: i64) -> Result<i64, Status> {
    let key = Bytes::from(key.to_owned());
    let value = Bytes::from(value.to_owned());
    let request = PutRequest { key, value, lease, ..PutRequest::default() };
    let response = KvClient::new(channel.clone()).put(request).await?.into_inner();
    Ok(response.header.expect("a header").revision)
}

async fn get(channel: &Channel, key: &str) -> Option<Bytes> {
    let request = RangeRequest { key: Bytes::from(key.to_owned()), ..RangeRequest::default() };
    let response = KvClient::new(channel.clone()).range(request).await.expect("it is read").into_inner();
    response.kvs.into_iter().next().map(|pair| pair.value)
}

/// Grants a lease of an hour; id 0 has the group choose one.
async fn grant(channel: &Channel, id: i64) -> Result<LeaseGrantResponse, Status> {
    let request = LeaseGrantRequest { ttl: 3_600, id };
    Ok(LeaseClient::new(channel.clone()).lease_grant(request).await?.into_inner())
}

/// Revokes a lease and returns the revision after that.
async fn revoke(channel: &Channel, id: i64) -> Result<i64, Status> {
    let revoked = LeaseClient::new(channel.clone()).lease_revoke(LeaseRevokeRequest { id }).await?;
    Ok(revoked.into_inner().header.expect("a header").revision)
}

async fn eventually(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let held = async {
        while !holds().await {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(LONG, held).await.expect(what);
}
