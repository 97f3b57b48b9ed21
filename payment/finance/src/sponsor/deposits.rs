//! Finds deposits that version 0.3.0 may have invented: it booked every rise of a row as new money, also if another row
//! of the same sponsor fell.

use payment::cash::CashBook;
use ticket::manifest::Manifest;
use ticket::money::Fen;

/// Returns the part of a sponsor's deposit that no plan has needed, and that is not taken back.
pub fn doubtful(manifest: &Manifest, book: &CashBook, sponsor_id: u32) -> Fen {
    let mut deposits = manifest.amendments.iter().flat_map(|amendment| &amendment.changes.deposits);
    if !deposits.any(|deposit| deposit.sponsor_id == sponsor_id) {
        return Fen::ZERO;
    }
    let signed = |fen: Fen| i128::from(fen.get());
    // Both are counted from the original budget, in which all that is funded is planned.
    let mut deposited = 0;
    let mut planned = 0;
    let mut most_planned = 0;
    for changes in manifest.amendments.iter().map(|amendment| &amendment.changes) {
        let deposits = changes.deposits.iter().filter(|deposit| deposit.sponsor_id == sponsor_id);
        deposited += deposits.map(|deposit| signed(deposit.amount_fen)).sum::<i128>();
        let cells = changes.packets.iter().filter(|cell| cell.sponsor_id == sponsor_id);
        planned +=
            cells.map(|cell| signed(cell.after.amount_fen) - signed(cell.before.amount_fen)).sum::<i128>();
        most_planned = most_planned.max(planned);
    }
    let taken_back = book.returns(Some(sponsor_id), Fen::ZERO).taken_back_fen;
    Fen::new(u64::try_from(deposited - most_planned - signed(taken_back)).unwrap_or(0))
}
