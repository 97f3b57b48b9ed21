//! Waits for a second treasurer, on a terminal or with `--wait`.
//!
//! Invariant: after an approval the refused work starts again, so that it never acts on what it read before the
//! wait. If it then asks for something else, that needs another approval.

use std::io::{self, IsTerminal};
use std::sync::atomic::{AtomicBool, Ordering};

use admin::connection::Connected;
use admin::error::{OpError, Result};
use admin::older::{self, APPROVE_HINT};
use admin::security::approvals;
use world::text::printable;

/// Digits of an id that a hint shows.
const SHOWN_DIGITS: usize = 12;

static HAS_WAIT_OPTION: AtomicBool = AtomicBool::new(false);
static IS_REPEATING: AtomicBool = AtomicBool::new(false);

/// Makes this process wait for approvals even without a terminal.
pub fn always_wait() {
    HAS_WAIT_OPTION.store(true, Ordering::Relaxed);
}

/// Returns true if this process waits for approvals.
pub fn waits() -> bool {
    let is_on_terminal = io::stdin().is_terminal() && io::stderr().is_terminal();
    is_on_terminal || HAS_WAIT_OPTION.load(Ordering::Relaxed)
}

/// Returns true once the command repeats work that its user has confirmed.
pub(crate) fn is_repeating() -> bool {
    IS_REPEATING.load(Ordering::Relaxed)
}

/// Waits for the approval that `error` asks for; the caller then repeats its work. Returns `error` if it asks for
/// none, or if this process does not wait.
pub async fn wait_or_fail(connected: &Connected, error: OpError) -> Result<()> {
    let Some(id) = approvals::awaited(&error).filter(|_| waits()) else { return Err(error) };
    for line in older::without_approve_hint(&error.message) {
        eprintln!("hongbao: {}", printable(line));
    }
    let short = id.get(..SHOWN_DIGITS).unwrap_or(id);
    let office = connected.cluster.office_urls().first().map(|url| format!(", or to open {url}"));
    eprintln!("hongbao: {APPROVE_HINT}{short}`{}", office.unwrap_or_default());
    eprintln!("hongbao: waiting for the approval; after Ctrl-C, the request stays");
    let approver = Box::pin(approvals::wait(connected, id)).await?;
    eprintln!("hongbao: {} has approved it", printable(&approver));
    IS_REPEATING.store(true, Ordering::Relaxed);
    Ok(())
}

/// Runs `work`, and again after each approval that it asks for.
pub async fn obtain<T, F: Future<Output = Result<T>>>(
    connected: &Connected,
    mut work: impl FnMut() -> F,
) -> Result<T> {
    loop {
        match work().await {
            Ok(outcome) => return Ok(outcome),
            Err(error) => wait_or_fail(connected, error).await?,
        }
    }
}
