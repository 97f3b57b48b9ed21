//! Plays the attackers of `docs/reference/threat-model.md` during an event on a real cluster with TLS. Each
//! has one machine's certificate, and knows more than that machine does.
//!
//! Invariant: users get what they won, to the fen, and nobody else gets anything. If a role misuses its own
//! rights, reconcile finds the trace.
//!
//! Not here: all that a role may not do (`deploy/program/node/src/authority/rights/tests.rs`), stolen disks
//! (`deploy/program/hongbao/tests/thieves.rs`), crowds (`strangers`).

mod secrets;

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use access::ownership::{Answer, Step};
use admin::clients;
use admin::config::Cluster;
use admin::security::pki::{Authority, NodeRole, Subject};
use base64_simd::URL_SAFE_NO_PAD;
use bytes::Bytes;
use futures_util::stream;
use kvsvr::api::{ControlOp, DataKey, DataOp, Kv, Unit};
use kvsvr::client::Client;
use kvsvr::route::data_group;
use payment::keyspace::ACCOUNT;
use payment::limits::Limits;
use payment::open::message;
use prost::Message;
use queue::api::{NewMessage, Queue};
use queue::client::QueueClient;
use replica::codec::pb::peer_client::PeerClient;
use replica::codec::pb::{AppendRequest, BeatRequest, Vote, VoteRequest};
use replica::member_id::{DiskNo, MemberId};
use serde_json::Value;
use tests::event::{ORDER, build};
use tests::{DevCluster, NODES, Ran, free_base_port, path, program, run, within};
use ticket::control::{CLAIM_PREFIX, ClaimKind, ClaimPlace, ClaimRecord, EVENT_KEY, decode, encode};
use ticket::file::TicketFile;
use ticket::id::{SlotNo, UserId};
use ticket::keys::{BuildSecret, KeyList, ProofMaster, SealMaster};
use ticket::open::{OpenKeyring, Packet};
use ticket::opening::Opening;
use ticket::proof::{PROOF_LEN, Proofs};
use ticket::seal::{Issue, Unsealer};
use ticket::sign::SigningKey;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Extensions, Request};
use treasurer::build::BuildDir;
use world::disk::RealDisk;
use world::mux::{Call, Calls};
use world::net::{Net, TcpNet, Tls, TlsNet};
use world::{NodeId, UnixMs};

const THIEF: UserId = UserId(666);
/// Slot that has not begun.
const LATER: SlotNo = SlotNo(1);
/// Packets of that slot that the thief wants to be paid.
const STOLEN: usize = 50;
/// Amount from which packets are credited as they settle.
const INSTANT_FEN: u64 = 300;
const LEASE: Duration = Duration::from_secs(30);
const SETTLED_WITHIN: Duration = Duration::from_secs(30);
/// Time after which every settler has heard of a switch, and finished what it had.
const SWITCHED_WITHIN: Duration = Duration::from_secs(2);

/// All that the planner knows.
struct Plan {
    dir: BuildDir,
    keys: OpenKeyring,
    seals: Unsealer,
}

impl Plan {
    fn read(path: &Path) -> Plan {
        let dir = BuildDir::load(Arc::new(RealDisk), path).expect("a build");
        let build = dir.manifest.build;
        let count = dir.manifest.key_count;
        let at = path.join("keys");
        let secret = BuildSecret::load(&RealDisk, &at.join("build.key")).expect("a key");
        let seals = SealMaster::load(&RealDisk, &at.join("seal.key")).expect("a key");
        let keys = OpenKeyring::new(&secret, build, count, KeyList::all(count));
        Plan { keys, seals: Unsealer::new(seals, &dir.manifest.event, build), dir }
    }

    /// Makes a user's opening of a packet. Only the proof that a node has issued it to the user is wrong.
    fn opening(&self, user: UserId, issue: &Issue) -> Opening {
        let Issue { record, slot, file, index, issued_ms } = *issue;
        let Packet { id: packet, amount, key, .. } =
            self.keys.open(issue.position(), &record).expect("in the plan");
        let node = "a1".parse().expect("a node");
        let opened_ms = issued_ms;
        let proof = [0; PROOF_LEN];
        Opening {
            packet,
            user,
            name: None,
            amount,
            slot,
            file,
            index,
            key,
            record,
            issued_ms,
            opened_ms,
            node,
            proof,
        }
    }

    /// Makes the thief's openings of all packets of a slot.
    fn stolen(&self, slot: SlotNo) -> Vec<Opening> {
        let mut openings = Vec::new();
        for entry in self.dir.manifest.files.iter().map(|file| &file.entry).filter(|file| file.slot == slot) {
            let file = TicketFile::load(&RealDisk, &entry.path_in(&self.dir.path), entry).expect("sound");
            for (index, record) in (0..).zip(file.records()) {
                let issue = Issue { record, slot, file: entry.no, index, issued_ms: UnixMs(1) };
                openings.push(self.opening(THIEF, &issue));
            }
        }
        openings
    }
}

/// Somebody who has broken into a machine with a single role.
struct Intruder {
    net: Arc<dyn Net>,
    kv: Client,
    queue: QueueClient,
}

impl Intruder {
    fn at(name: &str, role: NodeRole, cluster: &DevCluster) -> Intruder {
        let dir = Path::new(cluster.dir());
        let authority = Authority::open(&dir.join("ca"));
        let files = dir.join(format!("{name}-{role}"));
        let authority = authority.expect("the cluster's");
        let node = name.parse::<NodeId>().expect("a node");
        let subject = Subject::Node { zone: node.zone(), node, roles: [role].into() };
        let issued = authority.issue(&subject, &[], 1).expect("issued");
        issued.install(&files, name, &authority.certificate_pem()).expect("written");
        let tls = Tls::load(Arc::new(RealDisk), &files, name, "dev", false).expect("sound files");
        let net = TlsNet::over(Arc::new(TcpNet), Some(tls));
        let cluster = described(cluster);
        let queue = clients::queue(&cluster, &net, None).expect("addresses");
        Intruder { kv: clients::kv(&cluster, &net, None), queue, net }
    }
}

fn described(cluster: &DevCluster) -> Cluster {
    Cluster::load(&Path::new(cluster.dir()).join("cluster.toml")).expect("a cluster")
}

#[track_caller]
fn refused<T: Debug>(answer: Result<T, impl ToString>) {
    let error = answer.map_err(|error| error.to_string()).expect_err("an attacker was served");
    assert!(error.contains("refused"), "{error}");
}

/// User with a packet that is not opened yet.
struct Winner {
    user: u64,
    token: String,
    ticket: String,
}

struct AttackedEvent {
    cluster: DevCluster,
    plan: Plan,
    winners: Vec<Winner>,
}

impl AttackedEvent {
    /// Begins an event of two slots on nodes that log all that they can; twelve users win.
    fn begin() -> AttackedEvent {
        let dir = tempfile::tempdir().expect("tempdir");
        let port = free_base_port().to_string();
        let words = ["dev", "up", "--dir", path(dir.path()), "--base-port", &port];
        let mut up = Command::new(program());
        run(up.args(words).env("HONGBAO_LOG", "debug,openraft=error,h2=error")).expect(0);
        let cluster = DevCluster::up_in(dir, &[]);
        let build = build(Path::new(cluster.dir()), "gala", ORDER, 1, &["rain", "storm"], &[]);
        cluster.begin(&build, 600);
        cluster.run("rules set finish_percent=1 pace_percent=10000 --yes").expect(0);
        let event = AttackedEvent { plan: Plan::read(&build), cluster, winners: Vec::new() };
        AttackedEvent { winners: (1..=12).map(|user| event.winner(user)).collect(), ..event }
    }

    fn intruder(&self, role: NodeRole) -> Intruder {
        Intruder::at("b2", role, &self.cluster)
    }

    /// Checks that those who won before an attack, and twelve after it, are paid, and that these forgeries are listed.
    fn users_get_what_they_won(&self, rejected: &[(&str, usize)]) {
        let later: Vec<Winner> = (101..=112).map(|user| self.winner(user)).collect();
        let opened: BTreeMap<String, u64> =
            self.winners.iter().chain(&later).map(|winner| self.open(winner)).collect();
        assert_eq!(opened.len(), self.winners.len() + later.len(), "a packet went to two users");
        let report: Value = within(SETTLED_WITHIN, "plan, journals, queue and books agree", || {
            let ran = self.reconcile(" -o json");
            (ran.code == 0).then(|| ran.json()["report"].take())
        });
        let [credited, fen] = ["credited", "credited_fen"].map(|name| report["totals"][name].as_u64());
        assert_eq!(
            (credited, fen),
            (Some(opened.len() as u64), Some(opened.values().sum::<u64>())),
            "{report}"
        );
        for (reason, count) in rejected {
            assert_eq!(report["rejections"][reason]["count"], *count, "{report}");
        }
    }

    fn winner(&self, user: u64) -> Winner {
        let token = self.cluster.user(user);
        let ticket = self.cluster.ticket(NODES[user as usize % NODES.len()], &token);
        Winner { user, token, ticket }
    }

    /// Opens a packet; returns its id and its amount in fen.
    fn open(&self, Winner { user, token, ticket }: &Winner) -> (String, u64) {
        let (status, answer) = self.cluster.open("c1", token, ticket);
        assert_eq!(status, 200, "user {user}: {answer}");
        let packet = answer["packet_id"].as_str().expect("an id").to_owned();
        (packet, answer["amount_fen"].as_u64().expect("an amount"))
    }

    /// Reconciles, and credits what is pending. More options begin with a space.
    fn reconcile(&self, more: &str) -> Ran {
        self.cluster.types(&format!("reconcile run --credit --build BUILD{more}"), &self.plan.dir.path)
    }
}

/// Once 50 packets of a slot that had not begun were paid to a stranger.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn packets_that_no_node_issued_are_enqueued() {
    let event = AttackedEvent::begin();
    let opener = event.intruder(NodeRole::Opener);
    let stolen = event.plan.stolen(LATER);
    let messages = stolen.iter().take(STOLEN).map(|opening| message(opening, &Limits::default()));
    let answers = opener.queue.enqueue(messages.collect()).await;
    assert!(answers.len() == STOLEN, "an opener may: {answers:?}");
    assert!(answers.iter().all(Result::is_ok), "an opener may: {answers:?}");
    event.users_get_what_they_won(&[("not_issued", STOLEN)]);
}

/// Once the keys of a build sufficed to be paid any of its packets.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_planner_proves_issues_that_never_were() {
    let event = AttackedEvent::begin();
    let opener = event.intruder(NodeRole::Opener);
    let dir = &event.plan.dir;
    let node = "c2".parse().expect("a node");
    let proofs = ProofMaster::load(&RealDisk, &dir.path.join("keys/proof.key")).expect("a key");
    let proofs = Proofs::new(proofs, &dir.manifest.event, dir.manifest.build);
    let opening = Opening { node, ..event.plan.stolen(SlotNo(0)).pop().expect("it has packets") };
    let proved = message(&Opening { proof: proofs.of(&opening), ..opening }, &Limits::default());
    opener.queue.enqueue(vec![proved]).await.remove(0).expect("an opener may");
    event.users_get_what_they_won(&[("not_claimed", 1)]);
}

/// Once all winners were told `already_opened`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn junk_is_enqueued_under_the_ids_of_packets() {
    let event = AttackedEvent::begin();
    let opener = event.intruder(NodeRole::Opener);
    let winners = &event.winners;
    let guessed = |Winner { user, ticket, .. }: &Winner| {
        let user = UserId(*user);
        let sealed = URL_SAFE_NO_PAD.decode_to_vec(ticket).expect("base64url");
        let (issue, ..) = event.plan.seals.open(user, &sealed).expect("the user's ticket");
        event.plan.opening(user, &issue)
    };
    for opening in winners.iter().map(guessed) {
        let id = Bytes::copy_from_slice(&opening.packet.to_bytes());
        let forged = message(&opening, &Limits::default());
        let junk = NewMessage { key: id.clone(), dedup_id: id.clone(), body: id, ..forged.clone() };
        let answers = opener.queue.enqueue(vec![junk, forged]).await;
        assert!(answers.iter().all(Result::is_ok), "an opener may: {answers:?}");
    }
    event.users_get_what_they_won(&[("not_issued", winners.len())]);
}

/// Each copy would be acked without a trace in the books, and no later report would be clean.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_opening_is_enqueued_again_under_other_names() {
    let event = AttackedEvent::begin();
    let opener = event.intruder(NodeRole::Opener);
    let Winner { user, ticket, .. } = &event.winners[0];
    let user = UserId(*user);
    let sealed = URL_SAFE_NO_PAD.decode_to_vec(ticket).expect("base64url");
    let (issue, node, proof) = event.plan.seals.open(user, &sealed).expect("the user's ticket");
    let own = message(&Opening { node, proof, ..event.plan.opening(user, &issue) }, &Limits::default());
    let other = || Bytes::from_static(b"other");
    let copies = vec![
        NewMessage { route: other(), ..own.clone() },
        NewMessage { key: other(), ..own.clone() },
        NewMessage { dedup_id: other(), ..own },
    ];
    opener.queue.enqueue(copies).await.into_iter().for_each(refused);
    event.users_get_what_they_won(&[]);
}

/// Once 14 of 14 acknowledged opens vanished.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn openings_are_leased_by_who_settles_none() {
    let event = AttackedEvent::begin();
    let opener = event.intruder(NodeRole::Opener);
    refused(opener.queue.lease(100, LEASE, Duration::ZERO).await);
    // Nor does he read other tables than those of users' packets.
    refused(opener.kv.read(vec![DataKey { partition: ACCOUNT.into(), key: ACCOUNT.into() }]).await);
    event.users_get_what_they_won(&[]);
}

/// Once a forged mark had 24 acknowledged opens turned down. Today the accounts say that a batch is refunded.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_books_are_written_without_a_command() {
    let event = AttackedEvent::begin();
    let intruders = [NodeRole::Access, NodeRole::Opener, NodeRole::Settler, NodeRole::Voter]
        .map(|role| event.intruder(role));
    for intruder in intruders {
        let partition = Bytes::from_static(b"x");
        let key = [ACCOUNT, b"forged"].concat().into();
        let ops = vec![DataOp::Put { key, value: Bytes::from_static(b"refunded") }];
        refused(intruder.kv.write(vec![Unit { partition, ops }]).await.remove(0));
    }
    // Nor does a control node end an event that is open.
    let kv = event.intruder(NodeRole::Control).kv;
    let node = "b2".parse().expect("a node");
    let mut stored = access::records::event(&kv).await.expect("nodes read it").expect("it is active");
    stored.record.state = ticket::control::EventState::Ended;
    stored.record.steering.version += 1;
    refused(kv.put(EVENT_KEY.as_bytes(), &encode(&stored.record)).await);
    let end = (access::lifecycle::Change::End, UnixMs(u64::MAX));
    refused(access::records::change_event(&kv, node, end, Some(stored.revision), &stored.record).await);
    event.users_get_what_they_won(&[]);
}

/// Once 27 of 90 packets went to two users.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn claims_are_deleted() {
    let event = AttackedEvent::begin();

    for access in [NodeRole::Access, NodeRole::Control].map(|role| event.intruder(role)) {
        let claims = access.kv.range(CLAIM_PREFIX.as_bytes()).await.expect("nodes read them").pairs;
        assert!(!claims.is_empty(), "packets are issued, and nobody has claimed them");
        for claim in claims {
            refused(access.kv.txn(Vec::new(), vec![ControlOp::Delete(claim.key)]).await);
        }
    }
    event.users_get_what_they_won(&[]);
}

/// Once claims that contradict each other kept all openings of a file from being settled.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_of_others_are_claimed() {
    let event = AttackedEvent::begin();
    let access = event.intruder(NodeRole::Access);
    let build = event.plan.dir.manifest.build;
    let node = "b2".parse::<NodeId>().expect("a node");
    let claims = access.kv.range(CLAIM_PREFIX.as_bytes()).await.expect("nodes read them").pairs;
    let send = async |node, step| access::records::execute(&access.kv, node, build, step).await;
    let boot = Step::Boot { boot_epoch: 1, key: SigningKey::from_bytes([6; 32]).verifying_key() };
    assert_eq!(send(node, boot).await, Ok(Answer::Done), "he may start");
    let stored = access.kv.get(EVENT_KEY.as_bytes()).await.expect("nodes read it").expect("a record");
    let mut written = 0;
    for claim in claims {
        let place = ClaimPlace::parse(build, &String::from_utf8_lossy(&claim.key)).expect("a place");
        let (place, ClaimKind::Claim) = place else { continue };
        let theirs: ClaimRecord = decode("a claim", &claim.value).expect("a claim");
        for name in [node, theirs.node] {
            refused(
                send(name, Step::Return { place, first: place.from, at_ms: UnixMs(1), withheld: 0 }).await,
            );
        }
        let place = ClaimPlace { generation: place.generation + 1, ..place };
        let record = ClaimRecord { node, boot_epoch: 1, ..theirs };
        refused(access.kv.put(place.key(build).as_bytes(), &encode(&record)).await);
        let answer = send(node, Step::Claim { place, record, event_revision: stored.mod_revision }).await;
        written += u32::from(answer.expect("he may, in his own name") == Answer::Done);
    }
    assert!(written > 0, "all places are taken");
    event.users_get_what_they_won(&[]);
}

/// Once a stranger's word deposed every leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_later_term_is_announced_in_the_name_of_b1() {
    let event = AttackedEvent::begin();
    // The last one is a member of every group.
    let intruders = [("b2", NodeRole::Opener), ("b2", NodeRole::Voter), ("a1", NodeRole::Voter)];
    let members = event.cluster.json("kv member list");
    let id = |name: &str| {
        let mut nodes = members["nodes"].as_array().expect("nodes").iter();
        let disk = nodes.find(|node| node["node"] == name).expect("it answers")["disk"].as_str();
        let disk = DiskNo::parse(disk.expect("text")).expect("a disk");
        MemberId { node: name.parse().expect("a node"), disk }.raft_id()
    };
    let cluster = described(&event.cluster);
    let [from, to] = ["b1", "c1"].map(id);
    for (holder, role) in intruders {
        let intruder = Intruder::at(holder, role, &event.cluster);
        let vote = |committed| Some(Vote { term: 1_000, node: from, committed });
        let mut metadata = MetadataMap::new();
        let name = MetadataValue::from_bytes(cluster.disk_mark().as_bytes());
        metadata.insert_bin("x-hongbao-cluster-bin", name);
        let layout = format!(
            "kv.data_groups = {}, queue.partitions = {}",
            cluster.kv.data_groups, cluster.queue.partitions
        );
        metadata.insert_bin("x-hongbao-settings-bin", MetadataValue::from_bytes(layout.as_bytes()));
        for (key, member) in [("x-hongbao-from", from), ("x-hongbao-to", to)] {
            metadata.insert(key, format!("{member:016x}").parse().expect("hex digits are ASCII"));
        }
        let at = |port| {
            let channel = world::net::channel(&intruder.net, &event.cluster.field("c1", port));
            PeerClient::new(channel.expect("an address"))
        };
        let request = VoteRequest { vote: vote(false), group: 1, ..VoteRequest::default() };
        let voted = at("raft").vote(Request::from_parts(metadata.clone(), Extensions::new(), request)).await;
        let request = Some(AppendRequest { vote: vote(true), ..AppendRequest::default() });
        let calls = vec![Call { id: 1, body: BeatRequest { group: 1, request }.encode_to_vec().into() }];
        let beats = Request::from_parts(metadata, Extensions::new(), stream::iter([Calls { calls }]));
        for refusal in [voted.map(drop), at("raft").beats(beats).await.map(drop)] {
            let refusal = refusal.expect_err("nobody votes for him, or follows him");
            let said = refusal.message();
            // The port rejects a node that is no voter; Raft rejects a voter that uses another's name.
            if role == NodeRole::Voter {
                assert!(said.contains(&format!("the certificate belongs to {holder}")), "{refusal}");
            } else {
                assert!(said.starts_with(holder), "{refusal}");
                assert!(said.contains("may not call Peer/"), "{refusal}");
            }
        }
        let refusal = at("peers").vote(VoteRequest::default()).await.expect_err("Raft is not there");
        assert!(refusal.message().contains("does not serve the call"), "{refusal}");
    }
    event.users_get_what_they_won(&[]);
}

/// A settler may settle: what he steals is credited if it is in the instant set, and found.
async fn steal_as_a_settler(event: &AttackedEvent) {
    let settler = event.intruder(NodeRole::Settler);
    event.cluster.run("switch set settling off --yes").expect(0);
    tokio::time::sleep(SWITCHED_WITHIN).await;
    for user in 201..=203 {
        event.open(&event.winner(user));
    }
    let leased = settler.queue.lease(10, LEASE, Duration::from_secs(5)).await.expect("he may");
    let receipts: Vec<_> = leased.into_iter().map(|delivery| delivery.receipt).collect();
    let other = Intruder::at("c2", NodeRole::Settler, &event.cluster);
    let refusal = other.queue.ack(receipts.clone()).await.remove(0).expect_err("another's openings");
    assert!(refusal.to_string().contains("does not belong to this consumer"), "{refusal}");
    let acked = settler.queue.ack(receipts).await;
    assert!(!acked.is_empty(), "{acked:?}");
    assert!(acked.iter().all(Result::is_ok), "{acked:?}");

    let large = event.plan.stolen(LATER).into_iter().find(|opening| INSTANT_FEN <= opening.amount.get());
    let large = large.expect("some are in the instant set");
    let group = data_group(&large.packet.to_bytes(), settler.kv.data_groups());
    // Command 1 of the books (payment/src/books/command.rs), with no reason against it.
    let settle = [&[1u8, 0][..], &large.encode()[..]].concat();
    let keys = ticket::control::key_list_key(event.plan.dir.manifest.build);
    settler.kv.execute(vec![(group, settle.into())], Some(&keys)).await.remove(0).expect("he may");
    let credit = vec![(group, Bytes::from_static(b"\x03\x00"))];
    let refusal = settler.kv.execute(credit, None).await.remove(0).expect_err("treasurers credit");
    let expected = r#"may not run the command "finish" on the books: only a person with the role treasurer"#;
    assert!(refusal.to_string().contains(expected), "{refusal}");
    event.cluster.run("switch set settling on --yes").expect(0);
    let found = within(SETTLED_WITHIN, "the thefts are found", || {
        let error: serde_json::Value =
            serde_json::from_str(event.reconcile(" -o json").err.lines().last()?).ok()?;
        error["error"]["fields"]["findings"]["row"].is_u64().then(|| event.reconcile(" -o json"))
    });
    found.fails(8, "mismatches").says(8, &["queue", "row 1", "nothing was credited"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_settler_takes_openings_and_pays_the_thief() {
    let event = AttackedEvent::begin();
    event.users_get_what_they_won(&[]);
    steal_as_a_settler(&event).await;
}
