//! Seeded bugs: one mistake each, at a place where it would cost money or data, that the simulator
//! switches on to see whether its oracles notice.
//!
//! They exist where debug assertions do (the development profile, which tests and simulator use). In
//! a release build [`armed`] is the constant `false` and the mistakes are not compiled in.
//!
//! Invariant: at most one mutant is armed in a process, by [`arm`] alone, from before anything starts
//! until its end.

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
    /// A restarted leader goes on in its old term without an election.
    LeaderRestored = "leader-restored",
    /// A leader answers reads without proving that it still leads.
    ReadWithoutQuorum = "read-without-quorum",
    /// A snapshot is reported, and the log before it purged, without a flush of the state.
    SnapshotNotFlushed = "snapshot-not-flushed",
    /// Members take calls in the name of others than the caller's certificate says.
    SenderIgnored = "sender-ignored",
    /// A command is proposed although it was neither checked nor decoded.
    ProposeUndecoded = "propose-undecoded",
    /// Applying stops at an operation of a kind that is not known.
    UnknownStopsApplying = "unknown-stops-applying",
    /// The conditions of a control transaction are taken to hold.
    CompareIgnored = "compare-ignored",
    /// A deletion is acknowledged and leaves the keys.
    DeleteForgotten = "delete-forgotten",
    /// A packet's row is written although there is one.
    InsertOverwrites = "insert-overwrites",
    /// The tables of the books can be written without a command.
    RawMoney = "raw-money",
    /// An enqueue whose outcome is unknown is acknowledged.
    UnknownIsSuccess = "unknown-is-success",
    /// A dedup id that was accepted before is accepted again.
    DedupSkipped = "dedup-skipped",
    /// A lease that has run out, or was given out under an earlier leadership, still settles its message.
    LeaseNotFenced = "lease-not-fenced",
    /// A message delivered too often vanishes instead of becoming a dead letter.
    DeadLetterDropped = "dead-letter-dropped",
    /// A settled message is acked before its row is written.
    AckBeforeRow = "ack-before-row",
    /// A node claims whole files as soon as they may be due, without demand.
    ClaimAllDue = "claim-all-due",
    /// A claim whose answer was lost is taken to be as long as the one that was sent last.
    RequestedLength = "requested-length",
    /// A claim is written although the file is claimed.
    ClaimOverwrites = "claim-overwrites",
    /// A claim does not depend on the epoch of its zone.
    ClaimNotFenced = "claim-not-fenced",
    /// A node seals under the same boot epoch after every start.
    BootEpochReused = "boot-epoch-reused",
    /// Openers and settlers do not look at the key list.
    KeyListIgnored = "key-list-ignored",
    /// Settlement does not check the proof that a node issued the packet to this user.
    ProofIgnored = "proof-ignored",
    /// An opening has the packet's id in the queue, without the proof that only its user's ticket has.
    IdWithoutProof = "id-without-proof",
    /// An insider takes openings from the queue and acks them.
    OpeningsTaken = "openings-taken",
    /// Crediting does not compare rows with the ticket files.
    PlanNotCompared = "plan-not-compared",
    /// The queue does not count the messages of a route towards their caps.
    LimitIgnored = "limit-ignored",
    /// An opener sends the plan's limits, whatever the rules have lowered them to.
    LoweredLimitIgnored = "lowered-limit-ignored",
    /// A refund is booked once more each time it is run.
    RefundTwice = "refund-twice",
    /// A node issues packets beyond its quota.
    QuotaIgnored = "quota-ignored",
    /// A temporary change of the rules does not end on access nodes.
    TtlIgnored = "ttl-ignored",
    /// Pages come to apps that do not have their files.
    FilesIgnored = "files-ignored",
    /// Opens are admitted after everything else.
    OpensLast = "opens-last",
    /// Admission does not see how long requests wait for a processor.
    LineIgnored = "line-ignored",
    /// Long links are not told when the event changes.
    ChangeNotTold = "change-not-told",
}

static ARMED: AtomicU8 = AtomicU8::new(u8::MAX);

/// Switches one mistake on for the rest of the process.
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
    #[error("a mutant is armed already: one process, one mutant")]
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
            format!("no mutant is called {name:?}; there are {}", names.join(", "))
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
