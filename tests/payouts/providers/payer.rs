//! The real payer pays through each provider, with its books in memory.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use kvsvr::api::Kv;
use kvsvr::testing::LocalKv;
use payment::books::BOOKS;
use payment::payout::command::PurseCommand;
use payment::payout::id::PurseId;
use payment::payout::mandate::{Mandate, Terms, mandate_key};
use payment::payout::payer::{Payer, PayerParts, Tuning};
use payment::payout::purse::{Credit, NoteKind, Purse, Release};
use payment::payout::settings::DAY;
use payment::payout::store;
use serde_json::Value;
use tests::eventually;
use tests::providers::alipay_server::{AlipayServer, NOBODY};
use tests::providers::server::{Delivery, error, now_ms};
use tests::providers::wechat_server::WechatServer;
use ticket::control::{FORMAT, encode};
use ticket::id::{BatchId, PacketId, SlotNo};
use ticket::money::Fen;
use ticket::sign::SigningKey;
use ticket::user::Login;
use world::UnixMs;
use world::clock::SystemClock;

use super::client::{BUILD, Client, EVENT, OPENID, USER_ID};

const PAUSE_MAX: Duration = Duration::from_millis(50);

fn finance_key() -> SigningKey {
    SigningKey::from_bytes([1; 32])
}

fn login(user: &str) -> Login {
    user.parse().expect("a login")
}

/// A running payer and its books.
struct RunningPayer {
    client: Client,
    kv: LocalKv,
    payer: Payer,
}

impl RunningPayer {
    fn open(table: &str) -> RunningPayer {
        let client = Client::open(table);
        let kv = LocalKv::with(BOOKS, 2);
        let backend = client.settings.backend;
        let terms = Terms {
            build: BUILD,
            event: EVENT.to_owned(),
            backend,
            deadline_ms: UnixMs(now_ms()).plus(DAY),
            rider: None,
        };
        let signed = terms.sign(&finance_key());
        let mandate = Mandate { format: FORMAT, signed, ceiling: Fen::MAX, paused: None, grants: Vec::new() };
        client.runtime.block_on(kv.put(mandate_key(BUILD).as_bytes(), &encode(&mandate))).expect("stored");
        let payer = Payer::new(PayerParts {
            node: "a1".parse().expect("a node"),
            kv: Arc::new(kv.clone()),
            clock: Arc::new(SystemClock::new()),
            backend,
            identity: client.settings.identity(),
            provider: Arc::clone(&client.provider),
            limits: client.settings.limits(),
            keys: Arc::new(|_| Some(finance_key().verifying_key())),
            tuning: Tuning { retry_max: PAUSE_MAX, poll_max: PAUSE_MAX, ..Tuning::default() },
        });
        client.runtime.spawn(payer.clone().run());
        RunningPayer { client, kv, payer }
    }

    fn execute(&self, command: PurseCommand) {
        let answers = self.client.runtime.block_on(store::execute(&self.kv, &[command]));
        assert!(answers[0].is_ok(), "{answers:?}");
    }

    fn release(&self, user: &str, fen: u64) {
        let packet = PacketId { build_tag: BUILD.tag(), batch: BatchId(1), serial: fen };
        let credits = vec![Credit { packet, slot: SlotNo(0), amount: Fen::new(fen) }];
        self.execute(PurseCommand::Release(Release::sign(BUILD, login(user), credits, &finance_key())));
    }

    /// Asks for the order with this number, as a user's withdrawal does.
    fn request(&self, user: &str, number: u16) {
        self.execute(PurseCommand::Request(PurseId::of(BUILD, &login(user)).order(number)));
    }

    fn purse(&self, user: &str) -> Purse {
        let purse = self.client.runtime.block_on(store::purse(&self.kv, BUILD, &login(user)));
        purse.expect("readable").expect("a purse")
    }

    fn await_note(&self, user: &str, kind: NoteKind) -> String {
        eventually("the purse has the note", || self.purse(user).note.filter(|note| note.kind == kind)).text
    }

    fn await_package(&self, user: &str) -> String {
        let prompt: Value = serde_json::from_str(&self.await_note(user, NoteKind::Confirm)).expect("JSON");
        prompt["package"].as_str().expect("a package").to_owned()
    }

    fn await_paid(&self, user: &str, fen: u64) {
        eventually("the books say paid", || (self.purse(user).sums().paid == Fen::new(fen)).then_some(()));
    }

    fn await_trouble(&self, words: &str) {
        eventually(words, || {
            self.payer.status().troubles.into_iter().find(|trouble| trouble.contains(words))
        });
    }
}

#[test]
fn alipay_pays_once_although_its_answers_are_lost_and_altered() {
    let server = AlipayServer::start();
    server.deliver(Delivery::Unsigned);
    // The answer to the send that pays.
    server.deliver(Delivery::Altered);
    server.deliver(Delivery::Lost);
    server.reply(error(400, "ORDER_NOT_EXIST", ""), Delivery::Unsigned);
    let running = RunningPayer::open(&server.table());
    running.release(USER_ID, 888);
    running.await_paid(USER_ID, 888);
    assert_eq!(server.received(USER_ID), 888);
    assert_eq!(server.requests().iter().filter(|request| request.method == "POST").count(), 2);
}

#[test]
fn an_empty_alipay_account_halts_the_payer_until_it_is_funded() {
    let server = AlipayServer::start();
    server.with(|api| api.balance_fen = 0);
    let running = RunningPayer::open(&server.table());
    running.release(USER_ID, 888);
    running.await_trouble("fund the account");
    server.with(|api| api.balance_fen = 1_000);
    running.await_paid(USER_ID, 888);
    assert_eq!(server.with(|api| api.balance_fen), 112);
}

#[test]
fn a_payee_that_alipay_does_not_know_keeps_the_order_and_holds_up_nobody() {
    let server = AlipayServer::start();
    let running = RunningPayer::open(&server.table());
    running.release(NOBODY, 500);
    assert!(running.await_note(NOBODY, NoteKind::Blocked).contains("PAYEE_NOT_EXIST"));
    running.release(USER_ID, 888);
    running.await_paid(USER_ID, 888);
    assert_eq!(running.purse(NOBODY).sums().sending, Fen::new(500));
}

#[test]
fn a_wechat_user_can_confirm_although_the_answer_with_the_package_was_lost() {
    let server = WechatServer::start();
    server.deliver(Delivery::Signed);
    server.deliver(Delivery::Lost);
    let running = RunningPayer::open(&server.table());
    running.release(OPENID, 888);
    running.request(OPENID, 0);
    server.confirm(&running.await_package(OPENID));
    running.await_paid(OPENID, 888);
    assert_eq!(server.received(OPENID), 888);
}

#[test]
fn a_wechat_bill_that_stalled_on_an_empty_account_goes_on_when_it_is_funded() {
    let server = WechatServer::start();
    server.with(|api| api.balance_fen = 0);
    let running = RunningPayer::open(&server.table());
    running.release(OPENID, 888);
    running.request(OPENID, 0);
    running.await_trouble("fund the operating account");
    server.with(|api| api.balance_fen = 1_000);
    server.confirm(&running.await_package(OPENID));
    running.await_paid(OPENID, 888);
    assert_eq!(server.with(|api| api.balance_fen), 112);
}

#[test]
fn money_that_a_wechat_user_did_not_confirm_is_paid_by_the_next_withdrawal() {
    let server = WechatServer::start();
    let running = RunningPayer::open(&server.table());
    running.release(OPENID, 888);
    running.request(OPENID, 0);
    server.expire(&running.await_package(OPENID));
    running.await_note(OPENID, NoteKind::Refused);
    assert_eq!(running.purse(OPENID).sums().owed, Fen::new(888));
    running.request(OPENID, 1);
    server.confirm(&running.await_package(OPENID));
    running.await_paid(OPENID, 888);
    assert_eq!(server.received(OPENID), 888);
}

#[test]
fn a_payer_asks_its_proxy_for_a_tunnel_and_speaks_tls_in_it() {
    const TLS_HANDSHAKE: u8 = 22;
    let server = AlipayServer::start();
    let proxy = TcpListener::bind("127.0.0.1:0").expect("a port");
    proxy.set_nonblocking(true).expect("set");
    let address = proxy.local_addr().expect("an address");
    let table: toml::Table = server.table().parse().expect("TOML");
    let any_ca = table["payout"]["alipay"]["alipay_cert_file"].as_str().expect("a file");
    let through_proxy = format!("proxy = \"http://{address}\"\nca_file = \"{any_ca}\"\nurl = \"https:");
    let running = RunningPayer::open(&server.table().replace("url = \"http:", &through_proxy));
    running.release(USER_ID, 888);

    let (mut caller, _) = eventually("the payer calls the proxy", || proxy.accept().ok());
    let lines = BufReader::new(&caller).lines().map_while(Result::ok);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    assert_eq!(head[0], format!("CONNECT {} HTTP/1.1", server.url().replace("http://", "")));
    caller.write_all(b"HTTP/1.1 200 OK\r\n\r\n").expect("answered");
    let mut first = [0];
    caller.read_exact(&mut first).expect("the tunnel is used");
    assert_eq!(first, [TLS_HANDSHAKE]);
}
