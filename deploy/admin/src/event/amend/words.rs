//! Puts an amendment's changes into words, for `plan diff` and for the second treasurer.

use ticket::amendment::{Changes, Deposit, PacketChange, Packets, Term, TermChange};

use crate::text::local_time;

/// Lines that a request for approval shows. It is stored in the system group.
const APPROVAL_LINES_MAX: usize = 200;

/// Describes a changed term, with times in this time zone.
pub fn term(change: &TermChange, timezone: &str) -> String {
    let text = |Term { text, during_ms }: &Term| {
        let during = during_ms.map(|times| times.map(|at| local_time(at, timezone)).join(" to "));
        let parts: Vec<&str> =
            during.iter().chain([text]).map(|it| &**it).filter(|it| !it.is_empty()).collect();
        parts.join(", ")
    };
    let what = &change.what;
    match (&change.before, &change.after) {
        (Some(before), Some(after)) => format!("{what}: {} -> {}", text(before), text(after)),
        (None, Some(after)) => format!("{what} is new: {}", text(after)),
        (_, None) => format!("{what} is removed"),
    }
}

pub fn deposit(Deposit { batch, sponsor_id, sponsor, amount_fen }: &Deposit) -> String {
    format!("sponsor {sponsor_id} ({sponsor}) deposits {amount_fen} yuan for batch {batch}")
}

fn packets(PacketChange { sponsor_id, sponsor, slot, before, after }: &PacketChange) -> String {
    let sum = |Packets { count, amount_fen }: &Packets| format!("{count} packets of {amount_fen} yuan");
    format!("sponsor {sponsor_id} ({sponsor}) in slot {slot}: {} -> {}", sum(before), sum(after))
}

/// Returns one line for each change, as far as a request for approval has room.
pub fn lines(changes: &Changes, timezone: &str) -> Vec<String> {
    let deposits = changes.deposits.iter().map(deposit);
    let terms = changes.terms.iter().map(|change| term(change, timezone));
    let mut lines: Vec<String> = deposits.chain(terms).chain(changes.packets.iter().map(packets)).collect();
    if let Some(omitted @ 1..) = lines.len().checked_sub(APPROVAL_LINES_MAX) {
        lines.truncate(APPROVAL_LINES_MAX);
        lines.push(format!("and {omitted} more changes, which `hongbao plan diff` shows"));
    }
    lines
}
