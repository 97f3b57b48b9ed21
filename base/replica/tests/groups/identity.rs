//! Disks that are lost, wiped, swapped or restored under running groups. A member that has lost its votes
//! does not vote, and a lost disk can be replaced. Impossible messages are rejected before they reach Raft,
//! because one heartbeat with the highest term would stop a group permanently.

use std::time::Duration;

use futures_util::stream;
use replica::change::ChangeError;
use replica::codec::pb;
use replica::codec::pb::append_reply::Outcome;
use replica::codec::pb::peer_client::PeerClient;
use replica::limits::TERM_AHEAD_MAX;
use replica::member_id::{DiskNo, MemberId};
use replica::members::{MemberError, Step};
use tokio::time::Instant;
use tonic::Request;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::Channel;

use crate::cluster::{Cluster, GROUP, NODES, held, node, times};

/// A wiped disk under the old rules: it would say yes to a leader that lacks what it has forgotten.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wiped_disk_does_not_help_a_member_that_lacks_an_acknowledged_write_to_lead() {
    let mut cluster = Cluster::with_one_command().await;
    // Acknowledged by a1 and c1; b1 never hears of it.
    cluster.kill("b1").await;
    cluster.put(GROUP, "on two disks").await;
    // c1's disk is lost while a1 is away: only b1, which lacks the write, and c1 are there.
    cluster.kill("a1").await;
    cluster.lose_disk("c1").await;
    cluster.start("b1").await;
    let watched = Instant::now();
    while watched.elapsed() < Duration::from_secs(3) {
        for name in ["b1", "c1"] {
            assert!(!cluster.group(name, GROUP).is_leader(), "{name} leads by the vote of a wiped disk");
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let told = cluster.host("c1").problems().join("\n");
    assert!(told.contains("not a member of the group"), "{told}");
    assert!(told.contains("kv member replace c1"), "{told}");
    let told = cluster.host("b1").problems().join("\n");
    assert!(told.contains("cannot reach member c1-"), "{told}");
    assert!(told.contains("kv member replace c1"), "{told}");
    // With a1's disk back, two of the three disks are there, and so is the write.
    cluster.start("a1").await;
    cluster.put(GROUP, "afterwards").await;
    assert_eq!(times(&*cluster.leader(GROUP).await, "on two disks"), 1);
    assert_eq!(
        held(&cluster.group("c1", GROUP)).count,
        0,
        "the wiped disk was filled without being admitted"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wiped_first_leader_forms_no_second_group() {
    let mut cluster = Cluster::with_one_command().await;
    cluster.kill("b1").await;
    cluster.kill("c1").await;
    cluster.lose_disk("a1").await;
    tokio::time::sleep(Duration::from_millis(500)).await;
    assert!(!cluster.group("a1", GROUP).is_leader(), "formed alone");
    cluster.start("c1").await;
    cluster.start("b1").await;
    cluster.put(GROUP, "after").await;
    assert_eq!(times(&*cluster.leader(GROUP).await, "one"), 1);
    assert_ne!(cluster.leader(GROUP).await.status().node, node("a1"));
    let told = cluster.host("a1").problems().join("\n");
    assert!(told.contains("kv member replace a1"), "{told}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replacement_that_is_cut_off_goes_on_where_it_stood() {
    let mut cluster = Cluster::with_one_group().await;
    for number in 0..20 {
        cluster.put(GROUP, &format!("n{number}")).await;
    }
    cluster.lose_disk("c1").await;
    let abandoned = cluster.member("c1");
    let address = cluster.address("c1").to_owned();
    // Who has just died is missed a moment later, and leaders may change on a busy machine.
    for _ in 0..500 {
        let leader = cluster.leader(GROUP).await;
        let step = leader.replace(abandoned, &address, false).await;
        if matches!(step, Ok(Step::AddLearner | Step::Wait { .. })) {
            break;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let members = cluster.leader(GROUP).await.status().members;
    assert!(members.iter().any(|member| member.member == abandoned && !member.votes), "{members:?}");
    // The leader dies, and the new disk with it: the next one finds another learner already there.
    cluster.lose_disk("c1").await;
    cluster.kill("a1").await;
    cluster.start("a1").await;
    cluster.leader(GROUP).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    cluster.replace("c1", &["a1", "b1"]).await.expect("replaced");
    cluster.put(GROUP, "after").await;
    cluster.wait_equal(GROUP, 21).await;
    let members = cluster.leader(GROUP).await.status().members;
    let members: Vec<_> = members.iter().map(|member| member.member).collect();
    assert_eq!(members, ["a1", "b1", "c1"].map(|name| cluster.member(name)), "an abandoned disk is left");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_that_answers_and_a_group_without_quorum_are_left_alone() {
    let mut cluster = Cluster::with_one_command().await;
    let c1 = cluster.member("c1");
    let address = cluster.address("c1").to_owned();
    let leader = cluster.leader(GROUP).await;
    assert_eq!(leader.replace(c1, &address, false).await, Ok(Step::Done), "c1 is what it should be");
    let b1 = cluster.member("b1");
    let other = MemberId { node: c1.node, disk: b1.disk };
    let refused = cluster.host("a1").replace(other, &address, false).await;
    assert!(refused.expect_err("c1 is not that disk").contains("answers as c1-"));
    let alive = leader.replace(other, &address, false).await;
    assert_eq!(alive, Err(ChangeError::Refused(MemberError::Alive { member: c1 })));
    drop(leader);
    cluster.kill("b1").await;
    cluster.lose_disk("c1").await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    let steps = cluster.host("a1").replace(cluster.member("c1"), &address, false).await.expect("asked");
    assert!(steps.iter().all(|(_, step)| step.is_err()), "replaced without a quorum: {steps:?}");
}

/// A client that speaks to one member as another member would.
struct Liar {
    calls: PeerClient<Channel>,
    from: u64,
    to: MemberId,
}

/// Another disk of a node.
fn disk_of(name: &str) -> u64 {
    MemberId { node: node(name), disk: DiskNo::new(7).expect("48 bits") }.raft_id()
}

/// A disk that is no member, of a node that has one.
fn liar() -> u64 {
    disk_of("c1")
}

impl Liar {
    async fn facing(cluster: &Cluster, name: &str) -> Liar {
        let url = format!("http://{}", cluster.address(name));
        let channel = Channel::from_shared(url).expect("a URL").connect().await.expect("it listens");
        Liar { calls: PeerClient::new(channel), from: liar(), to: cluster.member(name) }
    }

    fn signed<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        let id = |id: u64| -> MetadataValue<Ascii> { format!("{id:016x}").parse().expect("digits") };
        request.metadata_mut().insert_bin("x-hongbao-cluster-bin", MetadataValue::from_bytes(b"test"));
        request.metadata_mut().insert("x-hongbao-from", id(self.from));
        request.metadata_mut().insert("x-hongbao-to", id(self.to.raft_id()));
        request
    }

    /// Asks for a vote as the chosen successor of a leader does, who need not wait for the lease's end.
    async fn stand(&mut self, vote: pb::Vote) {
        let last = Some(pb::LogId { term: vote.term, node: vote.node, index: 1 << 40 });
        let request = pb::VoteRequest { group: GROUP.0, vote: Some(vote), last, leadership_transfer: true };
        let request = self.signed(request);
        let answer = self.calls.vote(request).await;
        assert!(answer.is_err(), "{vote:?} was considered: {answer:?}");
    }

    /// Sends entries; returns why they are refused.
    async fn append(&mut self, request: pb::AppendRequest) -> String {
        let request = Some(request);
        let frame = pb::AppendFrame { group: GROUP.0, session: 1, sequence: 1, request, closed: Vec::new() };
        let frames = self.signed(stream::iter([frame]));
        let mut replies = self.calls.append(frames).await.expect("the stream opens").into_inner();
        let reply = replies.message().await.expect("an answer").expect("an answer");
        match reply.outcome {
            Some(Outcome::Ended(reason)) => reason,
            other => panic!("Raft was asked: {other:?}"),
        }
    }
}

fn blank(term: u64, index: u64) -> pb::Entry {
    let log_id = Some(pb::LogId { term, node: liar(), index });
    pb::Entry { log_id, payload: Some(pb::entry::Payload::Blank(pb::Blank {})) }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_no_member_can_have_sent_is_refused_and_the_group_goes_on() {
    let cluster = Cluster::with_one_group().await;
    cluster.put(GROUP, "before").await;
    let term = cluster.leader(GROUP).await.status().term;
    for name in NODES {
        let mut member = Liar::facing(&cluster, name).await;
        let own = member.to.raft_id();
        let vote = |term, node| pb::Vote { term, node, committed: true };
        for vote in [
            vote(u64::MAX, liar()),
            vote(term + TERM_AHEAD_MAX + 100, liar()),
            // It would lead without having been elected.
            vote(term + 1, own),
        ] {
            member.stand(vote).await;
            member.append(pb::AppendRequest { vote: Some(vote), ..pb::AppendRequest::default() }).await;
        }
        let soon = vote(term + 1, liar());
        for (vote, entries) in [
            (soon, vec![blank(1, 7)]),
            (soon, vec![blank(1, 0), blank(1, 2)]),
            (soon, vec![blank(2, 0), blank(1, 1)]),
            (soon, vec![blank(u64::MAX, 0)]),
            (soon, vec![blank(term + 2, 0)]),
            (pb::Vote { committed: false, ..soon }, Vec::new()),
        ] {
            let request = pb::AppendRequest { vote: Some(vote), entries, ..pb::AppendRequest::default() };
            let reason = member.append(request).await;
            assert!(reason.contains("invalid Raft message"), "{reason}");
        }
        // Nothing else is wrong with this vote than that its node has no member.
        member.from = disk_of("c9");
        member.stand(vote(term + 1, member.from)).await;
    }
    cluster.put(GROUP, "after").await;
    cluster.wait_equal(GROUP, 2).await;
    let now = cluster.leader(GROUP).await.status().term;
    assert!(now < term + 100, "term {term} became {now}");
}
