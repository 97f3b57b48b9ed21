//! The KV, Lease and Maintenance services: a request means the same at the leader and at followers.
//!
//! Not here: what etcd's command line shows. `tests/etcd/comparison.rs` and `tests/etcd/quota.rs` have that.

use std::collections::BTreeSet;

use futures_util::future::{join, join_all};

use super::*;

#[tokio::test]
async fn every_member_answers_in_its_own_name_what_the_leader_has_done() {
    let (trio, _) = trio().await;
    for number in 0..3 {
        let channel = trio.channel(number).await;
        let lease = 5 + number as i64;
        let granted = grant(&channel, lease).await.expect("granted").header;
        let text = "etcdserver: lease already exists";
        refused(grant(&channel, lease).await, Code::FailedPrecondition, text);
        let mut kv = KvClient::new(channel);
        let put = PutRequest { key: "k".into(), lease, ..PutRequest::default() };
        let written = kv.put(put).await.expect("the lease is in force").into_inner().header;
        let range = RangeRequest { key: "k".into(), ..RangeRequest::default() };
        let found = kv.range(range.clone()).await.expect("read").into_inner().header;
        let txn = TxnRequest { success: vec![op(Op::RequestRange(range))], ..TxnRequest::default() };
        let read = kv.txn(txn).await.expect("read").into_inner().header;
        assert_eq!(read, found, "a transaction that reads is answered as a range is");
        for header in [granted, written, found] {
            let header = header.expect("a header");
            assert_eq!((header.cluster_id, header.member_id), (0xC1, id(number)));
        }
    }
}

#[tokio::test]
async fn every_request_gets_its_own_answer_also_while_the_members_end_their_streams() {
    let (trio, _) = trio().await;
    let channels = [trio.channel(0).await, trio.channel(1).await, trio.channel(2).await];
    let write = |number: usize| {
        let channel = channels[number % 3].clone();
        async move { put(&channel, &format!("k{number}"), "v", 0).await }
    };
    let revisions = join_all((0..1_500).map(write)).await;
    let revisions: BTreeSet<i64> = revisions.into_iter().map(|revision| revision.expect("written")).collect();
    assert_eq!(revisions, (2..1_502).collect());
    let stops = async {
        tokio::task::yield_now().await;
        trio.end_streams();
    };
    let (answers, ()) = join(join_all((0..300).map(write)), stops).await;
    let lost = answers.iter().find_map(|answer| answer.as_ref().err());
    assert!(lost.is_none(), "{lost:?}");
}

#[tokio::test]
async fn keep_alives_through_a_follower_keep_the_lease_and_a_silent_client_loses_it() {
    let (trio, clock) = trio().await;
    let channel = trio.channel(2).await;
    let mut leases = LeaseClient::new(channel.clone());
    leases.lease_grant(LeaseGrantRequest { ttl: 5, id: 7 }).await.expect("granted");
    put(&channel, "alive", "yes", 7).await.expect("the lease is in force");
    let (ask, asked) = mpsc::channel(1);
    let answers = leases.lease_keep_alive(ReceiverStream::new(asked)).await;
    let mut answers = answers.expect("a stream").into_inner();
    let mut renew = async |id: i64| {
        ask.send(LeaseKeepAliveRequest { id }).await.expect("the stream is open");
        let told = next(&mut answers).await;
        (told.id, told.ttl)
    };
    for _ in 0..4 {
        clock.advance(Duration::from_secs(4));
        assert_eq!(renew(7).await, (7, 5));
    }
    assert_eq!(renew(8).await, (8, 0), "there is no such lease");
    assert_eq!(get(&channel, "alive").await.expect("it lives"), "yes");
    clock.advance(Duration::from_secs(5));
    eventually("the lease ends by itself", async || get(&channel, "alive").await.is_none()).await;
    assert_eq!(renew(7).await, (7, 0));
}

#[tokio::test]
async fn a_request_waits_for_the_next_leader_and_is_told_when_there_is_none() {
    let (trio, channel) = trio_and_channel(0).await;
    trio.shared.elect(None);
    let elected = async {
        sleep(Duration::from_millis(200)).await;
        trio.shared.elect(Some(nodes()[1]));
    };
    let (granted, ()) = join(grant(&channel, 7), elected).await;
    assert_eq!(granted.expect("the new leader grants it").id, 7);
    trio.shared.elect(None);
    refused(grant(&channel, 8).await, Code::Unavailable, "etcdserver: no leader");
}

#[tokio::test]
async fn a_server_that_stops_ends_the_streams_it_keeps() {
    let (trio, channel) = trio_and_channel(1).await;
    let asks = tokio_stream::once(LeaseKeepAliveRequest { id: 7 }).chain(tokio_stream::pending());
    let answers = LeaseClient::new(channel.clone()).lease_keep_alive(asks).await;
    let mut answers = answers.expect("a stream").into_inner();
    assert_eq!(next(&mut answers).await.ttl, 0);
    let told = HealthClient::new(channel).watch(HealthCheckRequest::default()).await;
    let mut told = told.expect("a stream").into_inner();
    assert_eq!(next(&mut told).await.status, 1);
    trio.end_streams();
    let end = timeout(LONG, answers.next()).await.expect("it ends");
    refused(end.expect("a last word"), Code::Unavailable, "etcdserver: server stopped");
    let end = timeout(LONG, told.next()).await.expect("it ends");
    assert!(end.is_none(), "{end:?}");
}

#[tokio::test]
async fn an_alarm_forbids_what_would_make_it_worse_until_it_is_disarmed() {
    let (trio, channel) = trio_and_channel(1).await;
    put(&channel, "k", "v", 0).await.expect("written");
    let other = trio.channel(2).await;
    let raised = [AlarmMember { member_id: 7, alarm: AlarmType::Nospace as i32 }];
    assert_eq!(alarm(&channel, AlarmAction::Activate, 7, AlarmType::Nospace).await, raised);
    let mut kv = KvClient::new(channel.clone());
    // Whether it puts in the branch that is not taken does not matter, as at etcd.
    let putting = op(Op::RequestPut(PutRequest { key: "k".into(), ..PutRequest::default() }));
    let txn = TxnRequest { failure: vec![putting], ..TxnRequest::default() };
    let text = "etcdserver: mvcc: database space exceeded";
    refused(kv.txn(txn).await, Code::ResourceExhausted, text);
    let delete = op(Op::RequestDeleteRange(DeleteRangeRequest { key: "k".into(), ..Default::default() }));
    let txn = TxnRequest { success: vec![delete], ..TxnRequest::default() };
    kv.txn(txn).await.expect("deleting gives space back");
    assert_eq!(alarm(&other, AlarmAction::Get, 0, AlarmType::None).await, raised);
    assert_eq!(alarm(&other, AlarmAction::Get, 0, AlarmType::Corrupt).await, []);
    let status = MaintenanceClient::new(other.clone()).status(StatusRequest {}).await.expect("told");
    assert_eq!(status.into_inner().errors, ["memberID:7 alarm:NOSPACE "]);
    assert_eq!(alarm(&other, AlarmAction::Deactivate, 8, AlarmType::Nospace).await, [], "8 raised none");
    refused(put(&channel, "k", "w", 0).await, Code::ResourceExhausted, text);
    assert_eq!(alarm(&other, AlarmAction::Deactivate, 7, AlarmType::Nospace).await, raised);
    put(&channel, "k", "w", 0).await.expect("there is space again");

    alarm(&channel, AlarmAction::Activate, 7, AlarmType::Corrupt).await;
    let text = "etcdserver: corrupt cluster";
    refused(put(&channel, "k", "x", 0).await, Code::DataLoss, text);
    let range = RangeRequest { key: "k".into(), ..RangeRequest::default() };
    refused(kv.range(range).await, Code::DataLoss, text);
    alarm(&channel, AlarmAction::Deactivate, 7, AlarmType::Corrupt).await;
    assert_eq!(get(&channel, "k").await.expect("it is there"), "w");
}

#[tokio::test]
async fn leadership_moves_from_the_leader_to_a_voter_and_nothing_else() {
    let (trio, _) = trio().await;
    let mut leader = MaintenanceClient::new(trio.channel(0).await);
    let mut follower = MaintenanceClient::new(trio.channel(1).await);
    let to = |target_id| MoveLeaderRequest { target_id };
    refused(follower.move_leader(to(id(2))).await, Code::FailedPrecondition, "etcdserver: not leader");
    for nobody in [0, 77, u64::MAX] {
        let result = leader.move_leader(to(nobody)).await;
        refused(result, Code::FailedPrecondition, "etcdserver: bad leader transferee");
    }
    leader.move_leader(to(id(2))).await.expect("moved");
    let status = follower.status(StatusRequest {}).await.expect("told").into_inner();
    assert_eq!((status.leader, status.raft_term), (id(2), 2));
}

#[tokio::test]
async fn there_is_nothing_to_downgrade_to_and_members_are_changed_elsewhere() {
    let (_trio, channel) = trio_and_channel(0).await;
    for (action, version, code, text) in [
        (0, "x", Code::InvalidArgument, "etcdserver: wrong downgrade target version format"),
        (1, "3.4.0", Code::InvalidArgument, "etcdserver: invalid downgrade target version"),
        (2, "", Code::FailedPrecondition, "etcdserver: no inflight downgrade job"),
    ] {
        let request = DowngradeRequest { action, version: version.to_owned() };
        refused(MaintenanceClient::new(channel.clone()).downgrade(request).await, code, text);
    }
    let mut cluster = cluster_client::ClusterClient::new(channel);
    for changed in [
        cluster.member_add(MemberAddRequest::default()).await.map(drop),
        cluster.member_remove(MemberRemoveRequest { id: id(1) }).await.map(drop),
        cluster.member_promote(MemberPromoteRequest { id: id(1) }).await.map(drop),
    ] {
        let refusal = changed.expect_err("it is refused");
        assert!(refusal.message().contains("`kv member replace` with its node"), "{refusal}");
    }
}

/// etcd's clients take `OUT_OF_RANGE` for a compacted revision.
#[tokio::test]
async fn an_oversized_message_exhausts_a_resource_in_a_call_and_in_a_stream() {
    let (trio, _) = trio().await;
    let channel = trio.channel(0).await;
    let large = "v".repeat(2_200_000);
    let status = put(&channel, "k", &large, 0).await.expect_err("it is too large");
    assert_eq!(status.code(), Code::ResourceExhausted, "{status}");

    let request = watched(WatchCreateRequest { key: large.into(), ..WatchCreateRequest::default() });
    let watching = WatchClient::new(channel).watch(tokio_stream::once(request)).await;
    let status = watching.expect("a stream").into_inner().message().await.expect_err("it is too large");
    assert_eq!(status.code(), Code::ResourceExhausted, "{status}");
}
