//! Instructions: what treasurers tell the treasury to do, from a browser.
//!
//! Invariant: an action names every figure that the nodes hold the treasury to. Its JSON is signed, so no field may
//! change its name or its meaning.
//!
//! Not here: carrying one out (crate `desk`), and the deeds that it covers (`authority/instructed.rs` in crate `node`).

use std::time::Duration;

use payment::cash::RefundPart;
use serde::{Deserialize, Serialize};
use ticket::digest::Digest;
use ticket::id::BuildId;
use ticket::manifest::Manifest;
use ticket::money::{Fen, Tally};

/// Time after the request in which the second treasurer can confirm.
pub const CONFIRMED_WITHIN: Duration = Duration::from_secs(24 * 3_600);
/// Time after the request in which the treasury can begin.
pub const BEGUN_WITHIN: Duration = Duration::from_secs(48 * 3_600);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Instruction {
    pub asked_by: String,
    pub action: Action,
    pub reason: String,
    /// Digest of what the treasury has shown with it, and of the uploaded files.
    pub dossier: Digest,
}

/// The inputs of a plan, as its manifest names them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PlanInputs {
    pub event: String,
    pub budget: Digest,
    pub script: Digest,
    pub total_fen: Fen,
}

impl PlanInputs {
    pub fn of(manifest: &Manifest) -> PlanInputs {
        PlanInputs {
            event: manifest.event.clone(),
            budget: manifest.budget_digest,
            script: manifest.script_digest,
            total_fen: manifest.amount_fen,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum Action {
    /// With a delay, winners are paid that long after they open their packets. Without one, after the event.
    Launch {
        plan: PlanInputs,
        delay_ms: Option<u64>,
    },
    /// `base` is the digest of the manifest that is amended.
    Amend {
        build: BuildId,
        base: Digest,
        plan: PlanInputs,
    },
    /// Without a grace period, the plan's applies.
    Finish {
        build: BuildId,
        grace_ms: Option<u64>,
    },
    /// Writes a file of new orders for a bank, or the file with the number `again` a second time.
    Export {
        build: BuildId,
        orders: Tally,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        again: Option<u32>,
    },
    /// Books a bank's results or, if it `corrects`, its later answer.
    Import {
        build: BuildId,
        file: Digest,
        corrects: bool,
    },
    CloseOrders {
        build: BuildId,
        orders: Tally,
    },
    Lapse {
        build: BuildId,
        purses: Tally,
    },
    ResumePayouts {
        build: BuildId,
    },
    Transferred {
        build: BuildId,
        part: RefundPart,
    },
    TakeBack {
        build: BuildId,
        part: RefundPart,
    },
    PaidByHand {
        build: BuildId,
        fen: Fen,
    },
}

impl Action {
    /// Returns the build that it acts on; `None` for a launch, which has none yet.
    pub fn build(&self) -> Option<BuildId> {
        match self {
            Action::Launch { .. } => None,
            Action::Amend { build, .. }
            | Action::Finish { build, .. }
            | Action::Export { build, .. }
            | Action::Import { build, .. }
            | Action::CloseOrders { build, .. }
            | Action::Lapse { build, .. }
            | Action::ResumePayouts { build }
            | Action::Transferred { build, .. }
            | Action::TakeBack { build, .. }
            | Action::PaidByHand { build, .. } => Some(*build),
        }
    }
}
