//! Mutants: deliberate bugs at places where a bug would lose money or data. The simulator switches one on to
//! check that its oracles notice.
//!
//! Mutants exist only with debug assertions, that is, in the development profile of tests and simulator. In a
//! release build [`armed`] is the constant `false`, and the bugs are not compiled in.
//!
//! Invariant: a process has at most one armed mutant. Only [`arm`] arms it, before anything else starts, and
//! it stays armed until the process exits.

use std::fmt;
use std::str::FromStr;
use std::sync::atomic::{AtomicU8, Ordering};

macro_rules! mutants {
    ($($(#[doc = $what:literal])+ $variant:ident = $name:literal,)+) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        #[repr(u8)]
        pub enum Mutant {
            $($(#[doc = $what])+ $variant,)+
        }

        impl Mutant {
            pub const ALL: &[Mutant] = &[$(Mutant::$variant,)+];

            /// Returns its name on command lines and in tables.
            pub fn name(self) -> &'static str {
                match self { $(Mutant::$variant => $name,)+ }
            }

            /// Returns what is wrong, in a sentence.
            pub fn what(self) -> &'static str {
                match self { $(Mutant::$variant => concat!($($what),+).trim_ascii_start(),)+ }
            }
        }
    };
}

mutants! {
    /// A log append is reported durable before it is synced.
    AckBeforeFsync = "ack-before-fsync",
    /// A vote is answered before it is durable.
    VoteNotDurable = "vote-not-durable",
    /// A restarted leader stands for election at once. With openraft 0.10.2 that is no longer a bug.
    LeaderRestored = "leader-restored",
    /// A leader answers reads without proving that it still leads.
    ReadWithoutQuorum = "read-without-quorum",
    /// A snapshot is reported, and the log before it purged, without a flush of the state.
    SnapshotNotFlushed = "snapshot-not-flushed",
    /// Members accept calls whose sender differs from the caller's certificate.
    SenderIgnored = "sender-ignored",
    /// A command is proposed although it was neither checked nor decoded.
    ProposeUndecoded = "propose-undecoded",
    /// Applying the log stops at an operation of an unknown kind.
    UnknownStopsApplying = "unknown-stops-applying",
    /// The conditions of a control transaction are assumed to hold.
    CompareIgnored = "compare-ignored",
    /// A deletion is acknowledged, but the keys stay.
    DeleteForgotten = "delete-forgotten",
    /// A packet's row is written although it already exists.
    InsertOverwrites = "insert-overwrites",
    /// The tables of the books can be written without a command.
    RawMoney = "raw-money",
    /// An enqueue whose outcome is unknown is acknowledged.
    UnknownIsSuccess = "unknown-is-success",
    /// A leader acknowledges an enqueue without waiting for a slow sync.
    EnqueueBeforeSync = "enqueue-before-sync",
    /// A dedup id that was accepted before is accepted again.
    DedupSkipped = "dedup-skipped",
    /// A lease that has expired, or that an earlier leader granted, still settles its message.
    LeaseNotFenced = "lease-not-fenced",
    /// A message delivered too often vanishes instead of becoming a dead letter.
    DeadLetterDropped = "dead-letter-dropped",
    /// An ack of a range of messages includes those in it that have failed.
    RangeAckedPastFailure = "range-acked-past-failure",
    /// A settled message is acked before its row is written.
    AckBeforeRow = "ack-before-row",
    /// A node claims whole files as soon as they may be due, without demand.
    ClaimAllDue = "claim-all-due",
    /// A claim whose answer was lost is assumed to have the length that was requested last.
    RequestedLength = "requested-length",
    /// A claim is written although the file is already claimed.
    ClaimOverwrites = "claim-overwrites",
    /// A claim does not depend on the epoch of its zone.
    ClaimNotFenced = "claim-not-fenced",
    /// A node seals under the same boot epoch after every start.
    BootEpochReused = "boot-epoch-reused",
    /// Openers and settlers ignore the key list.
    KeyListIgnored = "key-list-ignored",
    /// Settlement does not check the proof that a node issued the packet to this user.
    ProofIgnored = "proof-ignored",
    /// An opening's id in the queue is the packet's id alone, without the proof from the user's ticket.
    IdWithoutProof = "id-without-proof",
    /// An insider takes openings from the queue and acks them.
    OpeningsTaken = "openings-taken",
    /// Crediting does not compare rows with the ticket files.
    PlanNotCompared = "plan-not-compared",
    /// The queue does not count the messages of a route towards their caps.
    LimitIgnored = "limit-ignored",
    /// An opener sends the plan's limits even if the rules have lowered them.
    LoweredLimitIgnored = "lowered-limit-ignored",
    /// An opener sends the event's limit even if the user's allowance is lower.
    AllowanceIgnored = "allowance-ignored",
    /// A countersignature leaves out the token's allowance.
    AllowanceNotCountersigned = "allowance-not-countersigned",
    /// A refund is booked again each time it is run.
    RefundTwice = "refund-twice",
    /// A node lets a refund begin while a batch of its opens still waits for the queue.
    RefundOverlooksBatch = "refund-overlooks-batch",
    /// A payer takes a back end's silence for a refusal.
    TimeoutIsRefusal = "timeout-is-refusal",
    /// A payer takes "not found" for a refusal, if it has sent the order before.
    AbsentIsRefusal = "absent-is-refusal",
    /// A payer sends an order before it has stored it.
    SendBeforeStore = "send-before-store",
    /// A payer repeats an order under a new id.
    NewIdOnRetry = "new-id-on-retry",
    /// Packets that were credited at once are released for payment without a look at plan and journals.
    InstantUnjudged = "instant-unjudged",
    /// A node issues packets beyond its quota.
    QuotaIgnored = "quota-ignored",
    /// A temporary change of the rules does not expire on access nodes.
    TtlIgnored = "ttl-ignored",
    /// Pages are sent to apps that do not have their files.
    FilesIgnored = "files-ignored",
    /// Opens are admitted after everything else.
    OpensLast = "opens-last",
    /// Admission ignores how long requests wait for a processor.
    LineIgnored = "line-ignored",
    /// Long links are not told when the event changes.
    ChangeNotTold = "change-not-told",
    /// A vote counts only if it arrives within the shortest election timeout, and that timeout never grows.
    ElectionsRigid = "elections-rigid",
    /// The store accepts an amendment although records that it replaces or carries over are claimed.
    AmendIgnoresClaims = "amend-ignores-claims",
    /// A node keeps claiming from a plan that an amendment has replaced.
    ClaimIgnoresAmendment = "claim-ignores-amendment",
    /// A group's new holder takes the vote of another zone, so that its own zone has two.
    TwoHoldersInZone = "two-holders-in-zone",
    /// A node keeps its copy of a group that has moved away, and answers reads from it.
    StaleRouteAccepted = "stale-route-accepted",
    /// A move counts as complete when its destination is a learner.
    LearnerCounted = "learner-counted",
    /// One silent node makes its zone count as lost.
    ZoneNeedsEveryNode = "zone-needs-every-node",
    /// A node sizes and returns its stock by the last moment's demand, although packets are overdue.
    BacklogIgnored = "backlog-ignored",
    /// Repeats of failing orders halt a payer, which then probes with those orders.
    BadPayeeHalts = "bad-payee-halts",
    /// Requests that the back end rejected count towards the daily limit.
    RejectedSendsCount = "rejected-sends-count",
    /// A user's daily limit counts for each event separately.
    UserLimitPerEvent = "user-limit-per-event",
    /// An event is deleted while its payments still count against users' daily limits.
    DeletionForgetsDay = "deletion-forgets-day",
    /// The default deadline of payouts ignores the event's later slots.
    DeadlineIgnoresEvent = "deadline-ignores-event",
    /// Money lapses while packets can still be won.
    LapseWhileOpen = "lapse-while-open",
    /// A payer sends orders to another wallet than the terms name.
    IdentityUnchecked = "identity-unchecked",
    /// A restored cluster goes on with the plan of its snapshot.
    RestoreForgetsAmendments = "restore-forgets-amendments",
    /// A restored cluster moves money without catching up.
    RestoreNotBehind = "restore-not-behind",
    /// Catching up does not ask the back end what it has paid.
    BackEndNotAsked = "back-end-not-asked",
    /// Catching up does not restore the orders that went to a bank.
    OrdersNotReplayed = "orders-not-replayed",
    /// An import books an order as refused that the back end still holds as waiting.
    RefuseWaiting = "refuse-waiting",
    /// A payment that the bank has returned stays paid in the books.
    ReturnStaysPaid = "return-stays-paid",
    /// The books ignore a hold that came before its user's first release.
    EarlyHoldIgnored = "early-hold-ignored",
    /// A payer sends an open order that the back end lacks, although its user is held.
    HeldOrderSent = "held-order-sent",
    /// Lifting a hold does not tell payers about the purse.
    UnholdWakesNobody = "unhold-wakes-nobody",
    /// Catching up does not restore the holds that came after the snapshot.
    HoldsNotReplayed = "holds-not-replayed",
    /// A follower with a delay releases at once the packets that are already credited.
    InstantUndelayed = "instant-undelayed",
    /// An amendment books every rise of a row as a deposit, also if the sponsor's other rows have fallen.
    DepositPerRow = "deposit-per-row",
    /// Today's `cluster.toml` decides who pays an event's winners.
    WayFromSettings = "way-from-settings",
    /// A list for paying by hand has the held winners too.
    HandListHasHeld = "hand-list-has-held",
    /// An export lists the open orders of earlier files without being told to.
    ExportRepeats = "export-repeats",
    /// A bank's reference counts again in the next event.
    DepositCountedTwice = "deposit-counted-twice",
    /// A restore takes its log for the newest.
    RestoreUnchecked = "restore-unchecked",
    /// The check after a restore ignores what finance has paid by hand.
    HandPaymentsUnchecked = "hand-payments-unchecked",
    /// After the deadline, the advice is to let all owed money lapse.
    LapseAdvisedFirst = "lapse-advised-first",
    /// A return overwrites its payment.
    ReturnOverwrites = "return-overwrites",
    /// A refund stays due after finance has transferred it.
    TransferForgotten = "transfer-forgotten",
    /// The orders of a failed export count as being at the bank.
    FailedExportCounts = "failed-export-counts",
    /// A lasting hold ends with its event.
    HoldEndsWithEvent = "hold-ends-with-event",
    /// A step goes on although the backup store has not taken its entry.
    StoreDownIgnored = "store-down-ignored",
    /// A writer takes another writer's entry of the log for its own.
    LogEntryOverwritten = "log-entry-overwritten",
    /// Catching up does not book the logged opens that were not released.
    OpensNotReplayed = "opens-not-replayed",
    /// Catching up lets users open the tickets of an event that was refunded.
    RefundedEventReopens = "refunded-event-reopens",
    /// A restored cluster takes opens before it has caught up.
    OpensBeforeCatchUp = "opens-before-catch-up",
    /// Money is released although no snapshot in the store has its event.
    ReleaseWithoutSnapshot = "release-without-snapshot",
    /// The backup store gets no holds from the cluster.
    HoldsNotLogged = "holds-not-logged",
    /// A settler that has finished one batch acks the others that are under way, too.
    OtherBatchAcked = "other-batch-acked",
    /// Each shard of the payers has the whole daily limit to itself.
    DailyLimitPerShard = "daily-limit-per-shard",
    /// Every treasury follows the winners of the first one.
    SharesAlike = "shares-alike",
    /// A restore reads only what the first treasury has logged.
    LanesUnread = "lanes-unread",
    /// A restored cluster leaves the lanes of the log to the old one.
    LanesNotTakenOver = "lanes-not-taken-over",
    /// A machine appends to a log without a look at the entries that it has read before.
    HistoryUnverified = "history-unverified",
    /// Objects are sealed with the key that a revoked person has.
    KeyNotRotated = "key-not-rotated",
    /// Nodes issue without asking whether a restored cluster has replaced theirs.
    StandingIgnored = "standing-ignored",
    /// Results of the cores come in another order than their work.
    CoresUnordered = "cores-unordered",
    /// Reconcile asks a group for the rows after another group's last one.
    GroupsShareCursor = "groups-share-cursor",
    /// A deletion clears only the first partition of the queue.
    OnePartitionErased = "one-partition-erased",
    /// A node that reaches no other zone keeps its users.
    IslandStaysOpen = "island-stays-open",
    /// A failed-over zone keeps the groups that it leads.
    FailoverKeepsLeaders = "failover-keeps-leaders",
    /// A failed-over zone stays out although another zone is lost.
    NobodyStepsIn = "nobody-steps-in",
    /// A voter that no other zone can call keeps the groups that it leads.
    FirewalledKeepsLeading = "firewalled-keeps-leading",
}

static ARMED: AtomicU8 = AtomicU8::new(u8::MAX);

/// Switches a mutant on for the rest of the process.
pub fn arm(mutant: Mutant) -> Result<(), ArmError> {
    if !cfg!(debug_assertions) {
        return Err(ArmError::NotCompiled);
    }
    let free = ARMED.compare_exchange(u8::MAX, mutant as u8, Ordering::SeqCst, Ordering::SeqCst);
    free.map(|_| ()).map_err(|_| ArmError::OneOnly)
}

#[inline]
pub fn armed(mutant: Mutant) -> bool {
    cfg!(debug_assertions) && ARMED.load(Ordering::Relaxed) == mutant as u8
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ArmError {
    #[error("this build has no mutants: build the simulator in the development profile")]
    NotCompiled,
    #[error("another mutant is already armed: a process can run only one")]
    OneOnly,
}

impl fmt::Display for Mutant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Mutant {
    type Err = String;

    fn from_str(name: &str) -> Result<Mutant, String> {
        let found = Mutant::ALL.iter().find(|mutant| mutant.name() == name);
        found.copied().ok_or_else(|| {
            let names: Vec<_> = Mutant::ALL.iter().map(|mutant| mutant.name()).collect();
            format!("no mutant is called {name:?}; the mutants are {}", names.join(", "))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_read_back_and_nothing_is_armed_by_itself() {
        for mutant in Mutant::ALL {
            assert_eq!(mutant.name().parse(), Ok(*mutant));
            assert!(!armed(*mutant), "{mutant}");
            assert!(mutant.what().ends_with('.'), "{mutant}");
        }
        assert!("ack".parse::<Mutant>().is_err_and(|error| error.contains("ack-before-fsync")));
    }
}
