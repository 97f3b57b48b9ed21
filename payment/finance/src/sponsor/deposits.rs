//! Finds deposits that version 0.3.0 may have invented: it booked every rise of a row as new money, also if another row
//! of the same sponsor fell.

use payment::cash::CashBook;
use ticket::amendment::Changes;
use ticket::manifest::Manifest;
use ticket::money::Fen;

/// Returns the part of a sponsor's deposit that no plan has needed, and that is not taken back.
pub fn doubtful(manifest: &Manifest, book: &CashBook, sponsor_id: u32) -> Fen {
    let amendments: Vec<&Changes> = manifest.amendments.iter().map(|amendment| &amendment.changes).collect();
    let taken_back = book.returns(Some(sponsor_id), Fen::ZERO).taken_back_fen;
    unneeded(&amendments, sponsor_id).checked_sub(taken_back).unwrap_or_default()
}

fn unneeded(amendments: &[&Changes], sponsor_id: u32) -> Fen {
    let mut deposits = amendments.iter().flat_map(|changes| &changes.deposits);
    if !deposits.any(|deposit| deposit.sponsor_id == sponsor_id) {
        return Fen::ZERO;
    }
    let signed = |fen: Fen| i128::from(fen.get());
    // Both are counted from the original budget, in which all that is funded is planned.
    let mut deposited = 0;
    let mut planned = 0;
    let mut most_planned = 0;
    for changes in amendments {
        let deposits = changes.deposits.iter().filter(|deposit| deposit.sponsor_id == sponsor_id);
        deposited += deposits.map(|deposit| signed(deposit.amount_fen)).sum::<i128>();
        let cells = changes.packets.iter().filter(|cell| cell.sponsor_id == sponsor_id);
        planned +=
            cells.map(|cell| signed(cell.after.amount_fen) - signed(cell.before.amount_fen)).sum::<i128>();
        most_planned = most_planned.max(planned);
    }
    Fen::new(u64::try_from(deposited - most_planned).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Returns an amendment that books this deposit of sponsor 1, and changes the sponsor's planned fen.
    fn amendment(deposit: u64, [before, after]: [u64; 2]) -> Changes {
        let packets = |fen: u64| json!({ "count": 1, "amount_fen": fen });
        let changes = json!({
            "packets": [{ "sponsor_id": 1, "sponsor": "S", "slot": "a", "before": packets(before), "after": packets(after) }],
            "deposits": [{ "batch": 2, "sponsor_id": 1, "sponsor": "S", "amount_fen": deposit }],
            "terms": [],
        });
        serde_json::from_value(changes).expect("changes")
    }

    #[test]
    fn only_a_deposit_that_raised_no_total_is_doubtful() {
        assert_eq!(unneeded(&[&amendment(60, [200, 200])], 1).get(), 60);
        assert_eq!(unneeded(&[&amendment(60, [200, 200])], 2).get(), 0);
        assert_eq!(unneeded(&[&amendment(60, [200, 260]), &amendment(0, [260, 100])], 1).get(), 0);
    }
}
