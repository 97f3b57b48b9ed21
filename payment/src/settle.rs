//! The settler takes openings from the queue and turns each into a row and postings in the KV exactly once,
//! whichever process crashes on the way.
//!
//! ```text
//!   1  lease
//!   2  check keys and proofs; read claims, if there are new ones
//!   3  one command for each opening     row or evidence + postings, as the books decide; then the packet is the user's
//!   4  ack
//! ```
//! An opening is trusted if an access node proves that it issued the packet to this user (`ticket::proof`),
//! that node had claimed the record, and the slot has begun. Any other opening is kept as evidence, apart
//! from the row.
//!
//! One settler serves the active event and the past ones that are not refunded, because they share the queue.
//!
//! A batch mostly waits for disks and lines. So while the queue has a backlog, several are under way at once. They
//! share no message, because the queue leases each to one.
//!
//! A message whose command got no answer is delivered again, and the books then report what they hold.
//!
//! Invariant: a message is acked only after the books have answered for it. A delivery counts as failed only
//! if stored data blocks it. An outage or an unauthorized settler does not count.

mod batch;
mod check;
mod claims;
mod served;

use std::future::Future;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join_all, select_ok};
use kvsvr::api::{Kv, KvError};
use kvsvr::limits::{CALL_DEADLINE, DATA_VALUE_BYTES_MAX};
use parking_lot::Mutex;
use queue::api::{NackCause, Queue, QueueError};
use ticket::id::{BatchId, BuildId};
use ticket::opening::Opening;
use ticket::proof::Proofs;
use ticket::user::NameKey;
use tokio::sync::watch;
use world::Clock;
use world::background::stop_of;
use world::mutant::{Mutant, armed};

use crate::counters::Counters;
use crate::keyspace;
use crate::open::{EventWatches, TrueAmount};
use crate::row::Reason;
use served::Served;

// A body that is no opening is kept as evidence, whatever its size.
const _: () = assert!(4 + 8 + queue::limits::BODY_LEN_MAX <= DATA_VALUE_BYTES_MAX);

/// Openings in one batch. They are split over all data groups, so a smaller one would make small log entries.
pub const BATCH_MAX: usize = queue::limits::BATCH_LEN_MAX;
/// Batches under way during a backlog. Together they stay below what a partition leases to one address.
pub const BATCHES_MAX: usize = 4;
/// Length of a lease: users whose openings a settler held when its zone died wait this long for their money.
const LEASE: Duration = Duration::from_secs(10);
/// Time after which a batch is returned to the queue, so that an outage ends in a nack instead of an expired
/// lease. Openings in healthy data groups are settled meanwhile, until the returned ones fill the queue's window.
const SETTLED_WITHIN: Duration = Duration::from_secs(7);
const _: () = assert!(CALL_DEADLINE.as_secs() < SETTLED_WITHIN.as_secs());
/// Reads that look for a data group with a leader.
const PROBES: u16 = 8;
const WAIT: Duration = Duration::from_millis(500);
/// Shortest and longest pause after a small batch, and the pause for each of its openings.
const GATHER_MIN: Duration = Duration::from_millis(100);
const GATHER_MAX: Duration = Duration::from_millis(500);
const GATHER_PER_OPENING: Duration = Duration::from_millis(10);
const NACK_DELAY: Duration = Duration::from_secs(1);
/// Pause of a settler that is not authorized. Its leases would only keep openings from the other settlers.
const DENIED_PAUSE: Duration = Duration::from_secs(10);

/// Reason why a batch could not be taken or finished. Nothing is lost: it is delivered again.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SettleError {
    #[error("a request to the queue failed: {0}")]
    Queue(#[from] QueueError),
    #[error("a request to the KV failed: {0}")]
    Kv(#[from] KvError),
}

pub struct Settler {
    kv: Arc<dyn Kv>,
    queue: Arc<dyn Queue>,
    clock: Arc<dyn Clock>,
    /// Builds whose keys are here.
    builds: Mutex<Vec<Arc<Served>>>,
    name_key: OnceLock<NameKey>,
    counters: Counters,
    /// Fen in the rows that it inserted, by their state.
    amounts: Counters,
    /// Batches that could not be taken or finished.
    failures: AtomicU64,
    /// True if the KV did not answer the last call. The settler then probes it before leasing, so that
    /// messages are not leased and returned over and over during an outage.
    doubtful: AtomicBool,
    denied: AtomicBool,
    batch_max: usize,
    /// True if the last lease was so large that more messages probably wait.
    has_backlog: watch::Sender<bool>,
    /// Receipts of the batches under way, for the mutant that acks them early.
    under_way: Mutex<Vec<Bytes>>,
}

impl Settler {
    pub fn new(
        kv: Arc<dyn Kv>,
        queue: Arc<dyn Queue>,
        watches: EventWatches,
        proofs: Proofs,
        clock: Arc<dyn Clock>,
    ) -> Settler {
        // `again`: found settled; `unread`: no opening; every reason of rejection.
        let names = ["credited", "pending", "again", "unread"].into_iter();
        let reasons = Reason::NAMES.into_iter().filter(|(reason, _)| !reason.is_retired());
        let counters = Counters::new(names.chain(reasons.map(|(_, name)| name)));
        let amounts = Counters::new(["credited", "pending"]);
        let builds = Mutex::new(vec![Arc::new(Served::new(watches, proofs))]);
        let (failures, doubtful, denied) = Default::default();
        Settler {
            kv,
            queue,
            clock,
            builds,
            name_key: OnceLock::new(),
            counters,
            amounts,
            failures,
            doubtful,
            denied,
            batch_max: BATCH_MAX,
            has_backlog: watch::Sender::new(false),
            under_way: Mutex::default(),
        }
    }

    /// Makes batches smaller, so that a test's few openings are a backlog.
    #[must_use]
    pub fn with_batch_max(self, batch_max: usize) -> Settler {
        Settler { batch_max, ..self }
    }

    /// Settles the openings of one more build from the next batch on.
    pub fn add(&self, watches: EventWatches, proofs: Proofs) {
        let served = Served::new(watches, proofs);
        let mut builds = self.builds.lock();
        builds.retain(|known| known.build != served.build);
        builds.push(Arc::new(served));
    }

    /// Drops the keys of a build. Without any build, the settler leases nothing.
    pub fn remove(&self, build: BuildId) {
        self.builds.lock().retain(|served| served.build != build);
    }

    pub fn serves(&self, build: BuildId) -> bool {
        self.builds.lock().iter().any(|served| served.build == build)
    }

    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    pub fn amounts(&self) -> &Counters {
        &self.amounts
    }

    /// Returns the number of batches that could not be taken or finished.
    pub fn failures(&self) -> u64 {
        self.failures.load(Ordering::Relaxed)
    }

    /// Returns true if the queue or the KV denied this settler access during the last batch.
    pub fn is_denied(&self) -> bool {
        self.denied.load(Ordering::Relaxed)
    }

    /// Returns the true amount of an opening's packet, ignoring the amount in the opening. It counts as
    /// forged unless a node really issued it, so that an opener learns nothing beyond its users' tickets. Returns
    /// `None` before the slot begins, and while the data key is missing, revoked or unlisted.
    pub fn amount_of(&self, opening: &Opening) -> Option<TrueAmount> {
        let is_its = |served: &&Arc<Served>| served.build.tag() == opening.packet.build_tag;
        let served = self.builds.lock().iter().find(is_its).cloned()?;
        let amount = check::amount(&served.watches.keys.borrow(), &served.proofs, opening);
        amount.filter(|_| served.has_begun(opening.slot, self.clock.now()))
    }

    /// Settles batches until `stop` resolves; finishes the batches that it has begun.
    pub async fn run(&self, stop: impl Future<Output = ()>) {
        let (stopping, stopped) = watch::channel(false);
        let announce = async {
            stop.await;
            stopping.send_replace(true);
        };
        let helpers = (1..BATCHES_MAX).map(|_| self.help(stopped.clone()));
        tokio::join!(biased; announce, self.lead(stopped.clone()), join_all(helpers));
    }

    /// Takes one batch after the other.
    async fn lead(&self, stopped: watch::Receiver<bool>) {
        loop {
            let pause = self.take_turn().await;
            tokio::select! {
                biased;
                () = stop_of(stopped.clone()) => return,
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    /// Does the same while there is a backlog.
    async fn help(&self, stopped: watch::Receiver<bool>) {
        let mut has_backlog = self.has_backlog.subscribe();
        let mut pause = Duration::ZERO;
        loop {
            let is_needed = async {
                tokio::time::sleep(pause).await;
                has_backlog.wait_for(|has_backlog| *has_backlog).await.map(drop)
            };
            tokio::select! {
                biased;
                () = stop_of(stopped.clone()) => return,
                _ = is_needed => pause = self.take_turn().await,
            }
        }
    }

    /// Settles one batch, notes the outcome, and returns the pause before the next.
    async fn take_turn(&self) -> Duration {
        let settled = self.settle_once().await;
        if !matches!(settled, Ok((leased, acked)) if leased == acked) {
            self.failures.fetch_add(1, Ordering::Relaxed);
        }
        let denied = matches!(
            settled,
            Err(SettleError::Queue(QueueError::Denied(_)) | SettleError::Kv(KvError::Denied(_)))
        );
        self.denied.store(denied, Ordering::Relaxed);
        match settled {
            Ok((leased, _)) if self.is_backlog(leased) => Duration::ZERO,
            Ok((leased, _)) => gather_after(leased),
            Err(error) => {
                tracing::warn!(%error, "settlement failed, and will retry after a pause");
                self.has_backlog.send_replace(false);
                if denied { DENIED_PAUSE } else { NACK_DELAY }
            }
        }
    }

    fn is_backlog(&self, leased: usize) -> bool {
        leased >= self.batch_max.div_ceil(2)
    }

    /// Takes one batch. Returns the numbers of messages leased and acked.
    pub(crate) async fn settle_once(&self) -> Result<(usize, usize), SettleError> {
        let builds = self.builds.lock().clone();
        let Some(any) = builds.first() else {
            self.has_backlog.send_replace(false);
            tokio::time::sleep(WAIT).await;
            return Ok((0, 0));
        };
        if self.doubtful.load(Ordering::Relaxed) {
            // Their places are spread over the data groups; one that answers is enough.
            let funds = (0..PROBES).map(|batch| keyspace::fund(any.build.tag(), BatchId(batch)));
            select_ok(funds.map(|fund| self.kv.read(vec![fund]))).await?;
            self.doubtful.store(false, Ordering::Relaxed);
        }
        let deliveries = self.queue.lease(self.batch_max, LEASE, WAIT).await?;
        let leased = deliveries.len();
        self.has_backlog.send_replace(self.is_backlog(leased));
        if leased == 0 {
            return Ok((0, 0));
        }
        if armed(Mutant::AckBeforeRow) {
            self.ack(deliveries.iter().map(|delivery| delivery.receipt.clone()).collect()).await;
        }
        if armed(Mutant::OtherBatchAcked) {
            self.under_way.lock().extend(deliveries.iter().map(|delivery| delivery.receipt.clone()));
        }
        let settled = tokio::time::timeout(SETTLED_WITHIN, self.settle(&builds, &deliveries)).await;
        if !matches!(settled, Ok(Ok(_))) {
            self.doubtful.store(true, Ordering::Relaxed);
        }
        let none = || vec![Err(NackCause::Outage); leased];
        let (outcomes, failure) = match settled {
            Ok(Ok(outcomes)) => (outcomes, None),
            Ok(Err(error)) => (none(), Some(error)),
            Err(_) => (none(), None),
        };
        let mut done = Vec::new();
        let mut left = Vec::new();
        for (delivery, outcome) in deliveries.into_iter().zip(outcomes) {
            match outcome {
                Ok(()) => done.push(delivery.receipt),
                Err(cause) => left.push((delivery.receipt, cause)),
            }
        }
        if armed(Mutant::OtherBatchAcked) {
            let mut others = std::mem::take(&mut *self.under_way.lock());
            others.retain(|receipt| left.iter().all(|(own, _)| own != receipt));
            self.ack(others).await;
        }
        let acked = self.ack(done).await;
        // Best effort: a lease that is not given back runs out.
        let nack = |(receipt, cause)| self.queue.nack(receipt, NACK_DELAY, cause, "not settled yet");
        join_all(left.into_iter().map(nack)).await;
        assert!(acked <= leased, "{acked} messages are acked of {leased}");
        failure.map_or(Ok((leased, acked)), |error| Err(error.into()))
    }

    async fn ack(&self, receipts: Vec<Bytes>) -> usize {
        if receipts.is_empty() {
            return 0;
        }
        // An ack that was refused or lost means one more delivery, which finds everything done.
        self.queue.ack(receipts).await.iter().filter(|outcome| outcome.is_ok()).count()
    }
}

/// Returns the time for which openings accumulate after a small batch. Whatever its size, a batch costs a lease and a log
/// entry in each partition, and a read of the key list and a log entry in each data group. So the faster openings
/// arrive, the more a pause saves, until there is a backlog.
fn gather_after(leased: usize) -> Duration {
    if leased == 0 {
        return Duration::ZERO;
    }
    (GATHER_PER_OPENING * leased as u32).clamp(GATHER_MIN, GATHER_MAX)
}

#[cfg(test)]
mod tests;
