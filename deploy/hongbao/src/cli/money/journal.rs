//! Records the outcome of a credit or a refund in the cluster's journal.

use admin::connection::Connected;
use admin::money::Money;
use admin::security::people::MoneyStep;
use ticket::money::yuan;

/// Describes the change of an account's balance.
pub(super) fn change((account, before, after): (&str, u64, u64)) -> String {
    format!("{account}: {} -> {} yuan", yuan(before), yuan(after))
}

/// Records the outcome in the journal. A failure is only a warning, because the books are already written.
pub(super) async fn tell(money: &Money, connected: &Connected, step: MoneyStep) {
    if let Err(failure) = money.announce(connected, step, "").await {
        eprintln!("hongbao: warning: cannot record the outcome in the journal: {failure}");
    }
}
