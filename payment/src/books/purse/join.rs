//! Joins a purse with an image of itself from another time, as a restored cluster must.
//!
//! Invariant: nothing goes back. Repeating a join, or joining an older image, changes nothing.

use std::cmp::Reverse;

use super::{Order, OrderState, Purse};

impl Purse {
    /// Returns this purse with the later state of each order, of the lapsed money and of the write-off. It keeps
    /// its own credits, which the result may exceed.
    #[must_use]
    pub fn joined(&self, image: &Purse) -> Purse {
        let mut joined = self.clone();
        for (number, order) in (0..).zip(&image.orders) {
            let theirs = progress(*order, image.corrected.contains(&number));
            match joined.orders.get_mut(usize::from(number)) {
                Some(own) if progress(*own, self.corrected.contains(&number)) < theirs => *own = *order,
                Some(_) => continue,
                None => joined.orders.push(*order),
            }
            // An order's earlier results make sense only with its last one.
            joined.reversed.retain(|result| result.order != number);
            joined.reversed.extend(image.reversed.iter().filter(|result| result.order == number));
        }
        joined.corrected.extend(&image.corrected);
        joined.lapsed = self.lapsed.max(image.lapsed);
        let written_off = |purse: &Purse| purse.write_off.as_ref().map(|write_off| write_off.paid);
        if written_off(image) > written_off(self) {
            joined.write_off.clone_from(&image.write_off);
        }
        joined
    }
}

/// Returns a value that grows in an order's life. Of two first results, paid counts as the later one.
fn progress(order: Order, is_corrected: bool) -> impl Ord {
    let corrected_ms = order.concluded_ms.filter(|_| is_corrected);
    let is_open = order.state == OrderState::Open;
    let reduced_to = is_open.then_some(Reverse(order.amount));
    (!is_open, corrected_ms, order.state == OrderState::Paid, reduced_to)
}
