//! Users on a bad network, and users who forget what they have won: real processes, and the client library.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use access_client::wire::{Shaken, WonPacket};
use access_client::{CallError, Client, Connections, Request, Session, Transport};
use async_trait::async_trait;
use serde_json::json;
use shell::login::Login;
use tests::event::{ORDER, build};
use tests::{DevCluster, NODES, eventually, within};
use tokio::task::JoinSet;
use world::clock::SystemClock;
use world::net::{Answer, HttpError};

const USERS: u64 = 120;
const PACKETS_PER_USER: u32 = 3;
const CUT_ONE_IN: u64 = 3;
const PATIENCE: Duration = Duration::from_secs(60);

/// A phone's connections, on which every third answer is lost after the node has done the call.
struct Lossy {
    connections: Connections,
    answers: u64,
}

#[async_trait]
impl Transport for Lossy {
    async fn send(&mut self, request: &Request<'_>) -> Result<Answer, HttpError> {
        let answer = self.connections.send(request).await?;
        self.answers += 1;
        let lost = || HttpError::NoAnswer { address: String::new(), reason: "cut off".to_owned() };
        if self.answers.is_multiple_of(CUT_ONE_IN) { Err(lost()) } else { Ok(answer) }
    }
}

struct Phone {
    client: Client<Lossy>,
    session: Session,
    /// Amount of each packet that was opened, in fen.
    opened: BTreeMap<String, u64>,
    /// Opens beyond the user's limit.
    refused: u32,
}

impl Phone {
    /// Shakes once, and opens what that brings.
    async fn shake(&mut self) {
        if let Ok(Shaken::Packet(WonPacket { ticket, .. })) = self.client.shake(&mut self.session).await {
            match self.client.open(&mut self.session, &ticket, PATIENCE).await {
                Ok(opened) => drop(self.opened.insert(opened.packet.to_string(), opened.amount.get())),
                Err(CallError::Refused(why)) if why.code == "limit_reached" => self.refused += 1,
                Err(error) => panic!("an open of user {}: {error}", self.session.user.0),
            }
        }
        tokio::time::sleep(Duration::from_millis(250)).await;
    }

    async fn win_all(mut self) -> Phone {
        while self.opened.len() < PACKETS_PER_USER as usize {
            self.shake().await;
        }
        self
    }

    /// Forgets its history, and goes round the nodes for more.
    async fn cheat(mut self) -> Phone {
        for _ in 0..2 * NODES.len() {
            self.session.history = None;
            self.session.near += 1;
            self.shake().await;
        }
        self
    }
}

async fn all<F: Future<Output = Phone> + Send + 'static>(
    phones: Vec<Phone>,
    act: fn(Phone) -> F,
) -> Vec<Phone> {
    let acting: JoinSet<Phone> = phones.into_iter().map(act).collect();
    tokio::time::timeout(PATIENCE, acting.join_all()).await.expect("every user gets what there is to get")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_answers_cost_no_packet_and_forgotten_histories_take_back_no_open() {
    let cluster = DevCluster::up();
    let build = build(Path::new(cluster.dir()), "gala", ORDER, PACKETS_PER_USER, &["rain"], &[]);
    cluster.begin(&build, 600);
    cluster.run("rules set finish_percent=1 pace_percent=10000 --yes").expect(0);
    let login = Login::of_dev(Path::new(cluster.dir())).expect("the cluster's session key");
    let net = tests::clients::net(&cluster.tls_dir().expect("certificates"), admin::config::PERSON);
    let edges = NODES.map(|node| cluster.field(node, "edge"));
    let phone = |user: u64| {
        // Not the same answer for all users of a node.
        let lossy = Lossy { connections: Connections::new(&net, &edges), answers: user / 3 };
        let client = Client::over(lossy, edges.len(), Arc::new(SystemClock::new()));
        Phone { client, session: Session::new(login.token(user, 1)), opened: BTreeMap::new(), refused: 0 }
    };

    let phones = all((1..=USERS).map(phone).collect(), Phone::win_all).await;
    let packets = USERS * u64::from(PACKETS_PER_USER);
    let given = || cluster.json("slot list")["slots"][0]["given"].as_u64();
    eventually("nodes have given what users have opened, no more", || (given()? == packets).then_some(()));

    let phones = all(phones, Phone::cheat).await;
    assert!(phones.iter().any(|phone| phone.refused > 0), "no cheat was given a ticket");
    assert!(phones.iter().all(|phone| phone.opened.len() == PACKETS_PER_USER as usize));
    cluster.run("deploy close --grace 0 --yes --event gala").expect(0);
    within(PATIENCE, "what was opened is credited", || {
        (cluster.types("reconcile run --credit --build BUILD", &build).code == 0).then_some(())
    });
    let books = cluster.types("refund show --build BUILD -o json", &build).expect(0).json();
    let fen: u64 = phones.iter().flat_map(|phone| phone.opened.values()).sum();
    assert_eq!(books["total"]["credited"], json!({ "packets": packets, "fen": fen }));
    let queue = cluster.json("queue stats");
    assert_eq!(queue["total"]["accepted"], packets, "an open beyond the limit is refused at once: {queue}");
    cluster.run("queue peek").says(0, &["no messages"]);
    cluster.run("queue redrive").says(0, &["0 dead letters"]);
}
