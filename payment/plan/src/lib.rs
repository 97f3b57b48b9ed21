//! Builds signed ticket files from a budget and a script, and verifies them. It needs no cluster and no
//! network.
//!
//! Money is decided top down: batch, slot, file, packet; every level adds up to the one above it.
//!
//! Invariants:
//! - Minted amounts and counts equal the budget of each batch, to the fen. Each amount is within its batch's
//!   bounds.
//! - The same seed and inputs give the same bytes on any machine, with any number of threads.
//! - Different inputs give a different build id, so no nonce is ever reused.
//!
//! Not here: distribution of the files (deploy), issuing (access), opening and settling.

mod amend;
mod amount;
mod apportion;
mod audit;
mod budget;
mod build;
mod capacity;
mod error;
mod input_file;
mod inputs;
mod instant;
mod key_ranges;
mod limits;
mod minter;
mod overview;
mod permutation;
mod pictures;
mod placement;
mod prizes;
mod round;
mod sampling;
mod script;
mod seeds;
mod show;
mod sketch;
mod tally;
mod template;
mod verify;

pub use amend::{AmendOptions, AmendSketch, AmendSummary, amend, sketch_amendment};
pub use budget::{Batch, Budget, Split, Tier};
pub use build::{BuildOptions, BuildSummary, LANGUAGE_FILE, Watch, build};
pub use capacity::{
    Costs, Crowd, DEFAULT_PARTITIONS, FULL_ENTRY_MESSAGES, Following, GROUPS_MAX, LaterCosts, Logins,
    PARTITION_MESSAGES_MAX, PAYER_ORDERS_PER_S, Proposal, SETTLER_OPENINGS, SlotProposal, TICKS_PER_S,
    TREASURIES_MAX, WECHAT_LOGINS_PER_MINUTE, settlers_per_zone,
};
pub use error::{BuildError, CheckError, PlanError, VerifyError};
pub use inputs::{CheckSummary, PageRow, Plan, check, load, load_changed, parse};
pub use instant::InstantFile;
pub use overview::{AmountRange, ByKind, Overview, SchemeSum, SlotSum, SponsorSum, overview};
pub use placement::Placement;
pub use script::{Exposure, Scheme, Slot};
pub use show::{Shown, show};
pub use sketch::sketch;
pub use template::Template;
pub use verify::{VerifyOptions, VerifySummary, verify};

#[cfg(test)]
mod tests;
