//! Computes what a batch has left for the slots that have not begun. This module is pure.
//!
//! A row of the budget is the total for the whole event. Its money is binding: if the rest does not fit the
//! row's split, fewer packets or less money are planned, and the difference is refunded.
//!
//! Invariant: what has gone out and the rest together never exceed the row, in money or in packets.

use ticket::money::{Fen, Tally};

use super::census::Stock;
use crate::budget::{Batch, Split};

/// Returns the rest of a row after the packets in slots that have begun. For tiers, `begun` must have its
/// faces counted. The error says why the row is too small.
pub(super) fn rest(batch: &Batch, begun: &Stock) -> Result<Stock, String> {
    let too_small = || {
        format!(
            "line {} of the budget: batch {} has {} in slots that have begun, and this row does not cover them. \
             A row is the total for the whole event: raise it, or remove it to end the batch",
            batch.line,
            batch.label(),
            crate::tally::describe(begun.sum)
        )
    };
    let packets = batch.count.checked_sub(begun.sum.count).ok_or_else(too_small)?;
    let fen = batch.total.get().checked_sub(begun.sum.fen.get()).ok_or_else(too_small)?;
    let mut rest = Stock::default();
    if let Split::Tiers(tiers) = &batch.split {
        for tier in tiers {
            let count = tier.count.saturating_sub(begun.faces.get(&tier.face).copied().unwrap_or(0));
            rest.sum.accumulate(Tally::new(count, Fen::new(count * tier.face.get())));
            rest.faces.insert(tier.face, count);
        }
        return if rest.sum.count <= packets && rest.sum.fen.get() <= fen {
            Ok(rest)
        } else {
            Err(too_small())
        };
    }
    let (min, max) = bounds(batch);
    let count = packets.min(fen / min);
    rest.sum = Tally::new(count, Fen::new(fen.min(count.saturating_mul(max))));
    Ok(rest)
}

/// Returns the least and the most fen of one packet.
fn bounds(batch: &Batch) -> (u64, u64) {
    match batch.split {
        Split::Fixed => (batch.total.get() / batch.count, batch.total.get() / batch.count),
        _ => (batch.min.get(), batch.max.get()),
    }
}

/// Returns true if packets that were minted for one row are valid under the other.
pub(super) fn has_same_packets(was: &Batch, is: &Batch) -> bool {
    let faces = |batch: &Batch| -> Vec<Fen> { batch.split.tiers().iter().map(|tier| tier.face).collect() };
    let terms = |batch: &Batch| (batch.split.name(), batch.min, batch.max, bounds(batch), faces(batch));
    terms(was) == terms(is)
}

/// Returns `rest` without `kept`; `None` if that is negative, or cannot be split as the batch says.
pub(super) fn without(batch: &Batch, rest: &Stock, kept: &Stock) -> Option<Stock> {
    let sum = rest.sum.checked_sub(kept.sum)?;
    let mut faces = rest.faces.clone();
    for (face, count) in &kept.faces {
        let left = faces.get_mut(face)?;
        *left = left.checked_sub(*count)?;
    }
    let (min, max) = bounds(batch);
    let fits = (sum.count.saturating_mul(min)..=sum.count.saturating_mul(max)).contains(&sum.fen.get());
    fits.then_some(Stock { sum, faces })
}
