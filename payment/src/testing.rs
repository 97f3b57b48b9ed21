//! Fixtures for this crate's tests: a small event from funding to refund, on the real state machines of KV
//! and queue in memory. A simple oracle checks it independently of reconcile.
//!
//! Invariant: every call of KV and queue passes an injector of faults, one for each process.

pub mod amended;
pub mod build;
pub mod watched;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::FutureExt;
use kvsvr::api::Kv;
use kvsvr::testing::{Fault, Injector, LocalKv};
use proptest::prelude::*;
use queue::api::{Delivery, Enqueued, NackCause, NewMessage, Queue, QueueError, Stats};
use queue::testing::LocalQueue;
use ticket::claims::Owner;
use ticket::control::{
    EVENT_KEY, EventRecord, EventState, FORMAT, IssuerRecord, encode, issuer_key, key_list_key,
};
use ticket::id::{PacketId, UserId};
use ticket::journal::{ChunkName, JournalEntry, publish_chunk, seal_chunk};
use ticket::keys::KeyList;
use ticket::money::Fen;
use ticket::open::OpenKeyring;
use ticket::opening::Opening;
use ticket::sign::SigningKey;
use tokio::sync::watch;
use world::UnixMs;
use world::clock::ManualClock;
use world::disk::RealDisk;

use self::build::TestBuild;
use crate::books::{BOOKS, Command};
use crate::keyspace;
use crate::ledger::{Account, AccountKind, Ledger, Transfer};
use crate::limits::Limits;
use crate::open::decide::EventView;
use crate::open::{EventWatches, message, route_of};
use crate::reconcile::credit::{CreditError, Credited, credit};
use crate::reconcile::report::Verdict;
use crate::reconcile::{Observer, Report, Sizes, Sources, reconcile};
use crate::records::{Change, LogError, RecordFolder, RecordLog};
use crate::refund::{RefundError, refund};
use crate::rejection::Rejection;
use crate::row::{Row, RowState};
use crate::settle::Settler;

pub struct Scene {
    pub test: TestBuild,
    pub kv: LocalKv,
    pub queue: TestQueue,
    pub clock: Arc<ManualClock>,
    /// The time of a restore, as settlers see it.
    pub restored_ms: Option<UnixMs>,
}

impl Scene {
    pub async fn new() -> Scene {
        let kv = LocalKv::with(BOOKS, 3);
        let clock = Arc::new(ManualClock::at(UnixMs(9_000)));
        let scene =
            Scene { test: TestBuild::new(), kv, queue: TestQueue::default(), clock, restored_ms: None };
        crate::fund::fund(&scene.kv, &scene.test.manifest).await.expect("funded");
        scene.test.preload(&scene.kv).await.expect("preloaded");
        scene.test.claim(&scene.kv).await;
        scene.set_keys(&scene.keys()).await;
        scene.journal(("a1", 0), &[]).await;
        scene
    }

    /// Writes a chunk of a node's journal: these packets went to these users. Node a1 has claimed all.
    pub async fn journal(&self, (node, number): (&str, u32), issues: &[(u64, usize)]) {
        let build = self.test.build;
        let key = SigningKey::from_bytes([3; 32]);
        let issuer = Owner { node: node.parse().expect("a node"), boot_epoch: 1 };
        let record = IssuerRecord { format: FORMAT, key: key.verifying_key() };
        self.kv.put(issuer_key(build, issuer).as_bytes(), &encode(&record)).await.expect("registered");
        let endorsement = self.test.endorsement(issuer.node, &key.verifying_key());
        self.kv.put(endorsement.as_bytes(), &[]).await.expect("endorsed");
        let entry = |(user, packet): &(u64, usize)| {
            let Opening { file, index, .. } = self.test.packets[*packet];
            JournalEntry { file, index, user: UserId(*user) }
        };
        let name = ChunkName { issuer, number };
        let entries = issues.iter().map(entry).collect::<Vec<_>>();
        let bytes = seal_chunk(build, name, &entries.into(), &key);
        publish_chunk(&RealDisk, self.test.dir.path(), name, &bytes).expect("published");
    }

    pub fn sources(&self, faults: Injector) -> Sources {
        let kv: Arc<dyn Kv> = Arc::new(self.kv.through(faults.clone()));
        let queue: Arc<dyn Queue> = Arc::new(self.queue.through(faults));
        let build_dir = self.test.dir.path().to_owned();
        let clock = self.clock.clone();
        // The small build has two slices.
        let sizes = Sizes { slice_packets: 20, ..Sizes::default() };
        let progress = Observer::default();
        Sources {
            disk: Arc::new(RealDisk),
            records: records_in(&build_dir),
            build_dir,
            kv,
            queue,
            clock,
            is_for_release: false,
            progress,
            sizes,
        }
    }

    pub fn keys(&self) -> KeyList {
        KeyList::all(self.test.manifest.key_count)
    }

    pub fn settler(&self, faults: Injector) -> Settler {
        self.settler_with(faults, self.test.all_keys())
    }

    pub fn settler_with(&self, faults: Injector, keys: Arc<OpenKeyring>) -> Settler {
        let kv = self.kv.through(faults.clone());
        let queue = self.queue.through(faults);
        let mut event = self.test.event(EventState::Open);
        event.steering.restored_ms = self.restored_ms;
        let view = EventView {
            event,
            limits: Arc::default(),
            confirmed: Duration::ZERO,
            awaits_deposits: false,
            awaits_catch_up: false,
        };
        let event = watch::channel(Some(Arc::new(view))).1;
        let keys = watch::channel(keys).1;
        let watches = EventWatches { event, keys };
        Settler::new(Arc::new(kv), Arc::new(queue), watches, self.test.proofs(), self.clock.clone())
    }

    /// Enqueues as the opener does. Returns what was accepted: not what is over a limit.
    pub async fn enqueue(&self, openings: &[Opening]) -> Vec<Opening> {
        let limits = Limits::of(&self.test.manifest);
        let messages = openings.iter().map(|opening| message(opening, &limits)).collect();
        let outcomes = self.queue.enqueue(messages).await;
        let accepted = |(opening, outcome): (&Opening, _)| match outcome {
            Ok(_) => Some(*opening),
            Err(QueueError::Capped(_)) => None,
            Err(error) => panic!("no faults here: {error}"),
        };
        openings.iter().zip(outcomes).filter_map(accepted).collect()
    }

    pub async fn drain(&self) {
        for _ in 0..64 {
            if self.queue.drained() {
                return;
            }
            self.queue.expire();
            self.settler(Injector::default()).settle_once().await.expect("no faults any more");
        }
        panic!("the queue never drained");
    }

    /// Funded, preloaded, and these (user, packet) opened and settled; with what was accepted of them.
    pub async fn settled(opens: &[(u64, usize)]) -> (Scene, Vec<Opening>) {
        let scene = Scene::new().await;
        let accepted = scene.enqueue(&scene.test.openings(opens)).await;
        scene.drain().await;
        (scene, accepted)
    }

    pub async fn report(&self) -> Report {
        reconcile(&self.sources(Injector::default()), [].into()).await.expect("no faults here")
    }

    /// Returns a report that is clean, but for the entries that few tests write to a journal.
    pub async fn clean_report(&self, when: &str) -> Report {
        let report = self.report().await;
        let verdict = Report { unjournalled: Default::default(), ..report.clone() }.judge();
        assert_eq!(verdict, Verdict::Clean, "{when}: {:?}", report.findings);
        report
    }

    /// Has the books carry out commands, as a settler would.
    pub(crate) async fn settle(&self, commands: &[Command]) -> Result<(), kvsvr::api::KvError> {
        crate::bulk::execute(&self.kv, commands, Some(&key_list_key(self.test.build))).await
    }

    pub async fn credit(&self, faults: Injector, keys: &KeyList) -> Result<Credited, CreditError> {
        self.set_keys(keys).await;
        credit(&self.sources(faults), &self.report().await).await
    }

    pub async fn set_keys(&self, keys: &KeyList) {
        self.kv.put(key_list_key(self.test.build).as_bytes(), &encode(keys)).await.expect("no faults here");
    }

    pub async fn credit_all(&self) -> Credited {
        self.credit(Injector::default(), &self.keys()).await.expect("no faults here")
    }

    /// Puts an opening into the queue past the opener and its deduplication.
    pub fn force(&self, opening: &Opening) {
        self.queue.force(&route_of(opening.packet.build_tag, opening.user), &opening.encode());
    }

    pub async fn refund_all(&self) -> u64 {
        self.refund(Injector::default(), EventState::Ended).await.expect("nothing is in the way").get()
    }

    pub async fn refund(&self, faults: Injector, state: EventState) -> Result<Fen, RefundError> {
        self.set_event(&self.test.event(state)).await;
        let kv = self.kv.through(faults.clone());
        let queue = self.queue.through(faults);
        refund(&kv, &queue, &self.test.manifest).await
    }

    /// Writes the cluster's record of the event.
    pub async fn set_event(&self, event: &EventRecord) {
        self.kv.put(EVENT_KEY.as_bytes(), &encode(event)).await.expect("no faults here");
    }

    /// Reads everything and checks I4 to I6 for the openings that were acknowledged.
    pub fn audit(&self, acknowledged: &[Opening]) -> Stored {
        assert!(self.queue.drained(), "the audit is of a drained queue");
        let test = &self.test;
        let kv = &self.kv;
        let row = |(key, value): (Bytes, Bytes)| {
            let packet = keyspace::parse_packet(keyspace::ROW, &key).expect("a row's key");
            (packet, Row::decode(packet, &value).expect("a row"))
        };
        let rejection = |(key, value): (Bytes, Bytes)| {
            let (packet, user) = keyspace::parse_rejected(&key).expect("a rejection's key");
            ((packet, user), Rejection::decode(packet, user, &value).expect("a rejection"))
        };
        let rows: BTreeMap<PacketId, Row> = kv.all(keyspace::ROW).into_iter().map(row).collect();
        let rejections: Vec<_> = kv.all(keyspace::REJECTED).into_iter().map(rejection).collect();
        for opening in acknowledged {
            let Opening { packet, user, .. } = opening;
            let own = rows.get(packet).is_some_and(|row| row.user == *user);
            let turned_down = rejections.iter().any(|(_, rejection)| rejection.opening == *opening);
            assert!(own ^ turned_down, "{packet} of {user} has a row: {own}, a rejection: {turned_down}");
        }
        // I6: what is credited is in the plan, with this amount. Pending rows are reconcile's to judge.
        for row in rows.values().filter(|row| row.state == RowState::Credited) {
            let planned = test.packets.iter().any(|of| (of.packet, of.amount) == (row.packet, row.amount));
            assert!(planned, "credit of {} is not in the plan", row.packet);
        }
        check_ledger(kv, &rows);
        Stored { rows, rejections: rejections.into_iter().collect() }
    }
}

/// Every fault at every one of the first `calls` calls of a process, each with the words for it.
pub fn every_fault(calls: u64) -> impl Iterator<Item = (Injector, String)> {
    let of = |call: u64, fault: Fault| (Injector::with([(call, fault)]), format!("{fault:?} at call {call}"));
    (0..calls).flat_map(move |call| Fault::ALL.map(|fault| of(call, fault)))
}

/// Processes that live and die: for each, the faults of its calls, of which the first `calls` may fail.
pub fn lives(calls: u64, most: usize) -> impl Strategy<Value = Vec<Vec<(u64, Fault)>>> {
    let fault = prop::sample::select(Fault::ALL.to_vec());
    prop::collection::vec(prop::collection::vec((0..calls, fault), 0..3), 0..most)
}

/// Returns the error that the sender of a refused command gets.
pub fn refused_as(refusal: &crate::books::Refusal) -> kvsvr::api::KvError {
    kvsvr::api::KvError::Refused(refusal.answer())
}

/// Runs a property's case; time passes as soon as all wait.
pub fn block_on(case: impl Future<Output = ()>) {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_time().start_paused(true).build().expect("a runtime").block_on(case);
}

pub struct Stored {
    pub rows: BTreeMap<PacketId, Row>,
    pub rejections: BTreeMap<(PacketId, UserId), Rejection>,
}

impl Stored {
    pub fn state(&self, test: &TestBuild, packet: usize) -> Option<RowState> {
        self.rows.get(&test.packets[packet].packet).map(|row| row.state)
    }
}

/// I5: the accounts are what the rows say, to the fen.
pub fn check_ledger(kv: &LocalKv, rows: &BTreeMap<PacketId, Row>) {
    let mut expected = Ledger::default();
    let mut found = Ledger::default();
    for (key, value) in kv.all(keyspace::ACCOUNT) {
        let account = keyspace::parse_account(&key).expect("an account");
        found.add_found(account, keyspace::parse_balance(&value).expect("a balance")).expect("room");
    }
    let deposit = |(key, value): (Bytes, Bytes)| {
        let (tag, batch) = keyspace::parse_fund(&key).expect("a batch's key");
        Transfer::fund(tag, batch, Fen::new(keyspace::parse_fen(&value).expect("an amount")))
    };
    let refunds = found.iter().filter(|(account, fen)| account.kind == AccountKind::Refunded && *fen != 0);
    let refunds = refunds.map(|(Account { tag, batch, .. }, fen)| Transfer::refund(tag, batch, fen));
    let deposits = kv.all(keyspace::FUND).into_iter().map(deposit);
    for transfer in deposits.chain(refunds).chain(rows.values().filter_map(Transfer::of_row)) {
        expected.post(&transfer.expect("an amount")).expect("room");
    }
    assert_eq!(found.total(), 0, "money came from nowhere");
    let moved = |ledger: &Ledger| ledger.iter().filter(|(_, balance)| *balance != 0).collect::<Vec<_>>();
    assert_eq!(moved(&found), moved(&expected), "the accounts are not what the rows say");
}

const PARTITIONS: u32 = 3;
/// Longer than any message is given back for.
const PAST_ALL_DELAYS: Duration = Duration::from_secs(5);

#[derive(Clone)]
pub struct TestQueue {
    queue: Arc<LocalQueue>,
    clock: Arc<ManualClock>,
    forced: Arc<AtomicU64>,
    faults: Injector,
}

impl Default for TestQueue {
    fn default() -> TestQueue {
        let clock = Arc::new(ManualClock::at(UnixMs(1_000_000)));
        let queue = Arc::new(LocalQueue::new(PARTITIONS, Arc::<ManualClock>::clone(&clock)));
        TestQueue { queue, clock, forced: Arc::default(), faults: Injector::default() }
    }
}

impl TestQueue {
    pub fn through(&self, faults: Injector) -> TestQueue {
        TestQueue { faults, ..self.clone() }
    }

    /// All leases are lost with their leaders, and all delays pass.
    pub fn expire(&self) {
        self.queue.depose();
        self.clock.advance(PAST_ALL_DELAYS);
    }

    pub fn force(&self, route: &[u8], body: &[u8]) {
        let name = Bytes::from(format!("forced {}", self.forced.fetch_add(1, Ordering::Relaxed)));
        let route = Bytes::copy_from_slice(route);
        let body = Bytes::copy_from_slice(body);
        let key = name.clone();
        let message = NewMessage { route, key, dedup_id: name, body, ..NewMessage::default() };
        let accepted = self.queue.enqueue(vec![message]).now_or_never().expect("in memory nobody waits");
        assert_eq!(accepted, [Ok(Enqueued::New)]);
    }

    /// Acks every message, as somebody who settles nothing would.
    pub async fn swallow(&self) {
        let leased = self.queue.lease(100, Duration::from_secs(10), Duration::ZERO).await.expect("leased");
        let acked = self.queue.ack(leased.into_iter().map(|delivery| delivery.receipt).collect()).await;
        assert!(acked.iter().all(Result::is_ok), "{acked:?}");
    }

    pub fn drained(&self) -> bool {
        let stats = self.queue.stats().now_or_never().expect("in memory nobody waits").expect("it is there");
        stats.acked == stats.accepted
    }
}

#[async_trait]
impl Queue for TestQueue {
    async fn enqueue(&self, messages: Vec<NewMessage>) -> Vec<Result<Enqueued, QueueError>> {
        self.faults.many(messages, |messages| self.queue.enqueue(messages)).await
    }

    async fn lease(&self, most: usize, lease: Duration, wait: Duration) -> Result<Vec<Delivery>, QueueError> {
        self.faults.one(self.queue.lease(most, lease, wait)).await
    }

    async fn ack(&self, receipts: Vec<Bytes>) -> Vec<Result<(), QueueError>> {
        self.faults.many(receipts, |receipts| self.queue.ack(receipts)).await
    }

    async fn nack(
        &self,
        receipt: Bytes,
        delay: Duration,
        cause: NackCause,
        reason: &str,
    ) -> Result<(), QueueError> {
        self.faults.one(self.queue.nack(receipt, delay, cause, reason)).await
    }

    async fn stats_of_keys(&self, key_prefix: Bytes) -> Result<Vec<Stats>, QueueError> {
        self.faults.read(self.queue.stats_of_keys(key_prefix)).await
    }
}

/// A log that keeps its files in a folder, and has no notes.
struct FolderLog(std::path::PathBuf);

#[async_trait::async_trait]
impl RecordLog for FolderLog {
    fn notes(&self, _prefix: &str) -> Vec<(String, Vec<u8>)> {
        Vec::new()
    }

    async fn refresh(&self) -> Result<(), LogError> {
        Ok(())
    }

    async fn append(&self, changes: Vec<Change>) -> Result<(), LogError> {
        for change in changes {
            let Change::File { name, bytes } = change else { panic!("this crate writes no notes") };
            let path = self.0.join(name);
            let folder = std::fs::create_dir_all(path.parent().expect("a folder"));
            let written = folder.and_then(|()| std::fs::write(&path, bytes));
            written.map_err(|error| LogError::Unwritable { path, why: error.to_string() })?;
        }
        Ok(())
    }
}

pub fn records_in(dir: &std::path::Path) -> RecordFolder {
    RecordFolder::new(Arc::new(RealDisk), dir, Arc::new(FolderLog(dir.to_owned())))
}
