//! Compacts the system group, so that replaced records do not stay for ever. etcd's clients compact their own
//! group.
//!
//! Invariant: only a deletion drops history that is younger than [`RECORD_HISTORY_KEPT`].

use std::collections::VecDeque;

use tokio::time::{Instant, sleep};

use crate::control_port::ControlPort;
use crate::limits::{RECORD_HISTORY_KEPT, RECORDS_COMPACTED_EVERY};
use crate::machine::control::history::is_swept_below;
use crate::machine::control::revision;
use crate::outcome::CallError;
use crate::wire::{Command, CompactionRequest};

/// Returns true once this member has dropped its history below `revision`. If it leads, it proposes that.
pub(crate) async fn drop_below(system: &ControlPort, revision: i64) -> Result<bool, CallError> {
    let is_dropped = || system.read(|view| is_swept_below(view, revision));
    if !is_dropped()? && system.group.term_token().is_some() {
        // A refusal means that an earlier attempt has compacted, but may not have swept.
        system.propose(Command::Compact(CompactionRequest { revision, physical: false })).await?;
        system.sweep().await?;
    }
    is_dropped()
}

/// Drops history as it gets old. Every member notes the revisions, because any may lead next. Never returns.
pub(crate) async fn keep_short(system: &ControlPort) {
    let mut noted: VecDeque<(Instant, i64)> = VecDeque::new();
    loop {
        sleep(RECORDS_COMPACTED_EVERY).await;
        noted.extend(system.read(revision).ok().map(|newest| (Instant::now(), newest)));
        let Some((_, old)) = noted.pop_front_if(|(at, _)| RECORD_HISTORY_KEPT <= at.elapsed()) else {
            continue;
        };
        if let Err(error) = drop_below(system, old).await {
            tracing::info!(%error, "cannot compact the system group; retrying later");
        }
    }
}

#[cfg(test)]
mod tests {
    use replica::testing::Local;

    use super::*;
    use crate::machine::control::{ControlMachine, replay};
    use crate::testing::commands::put;

    #[tokio::test(start_paused = true)]
    async fn old_history_is_dropped_and_recent_history_stays() {
        let system = ControlPort { group: Local::new(ControlMachine::PLAIN) };
        let has_history_from = |from| system.read(|view| replay(view, from, 1)).expect("read").is_ok();
        let play = async {
            for value in ["two", "three"] {
                system.propose(put("k", value)).await.expect("put");
            }
            sleep(RECORD_HISTORY_KEPT).await;
            assert!(has_history_from(2));
            for value in ["four", "five"] {
                system.propose(put("k", value)).await.expect("put");
            }
            sleep(3 * RECORDS_COMPACTED_EVERY).await;
            assert_eq!([2, 4].map(has_history_from), [false, true]);
        };
        tokio::select! {
            () = keep_short(&system) => {}
            () = play => {}
        }
    }
}
