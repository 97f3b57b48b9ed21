//! Puts an amendment's changes into words, for `plan diff` and for the second treasurer.

use ticket::amendment::{Changes, Deposit, Move, PacketChange, Packets, Term, TermChange};
use ticket::manifest::{BatchEntry, Manifest};
use ticket::term::TermName;
use world::text::Language;

use crate::text::local_time;

/// Lines that a request for approval shows. It is stored in the system group.
const APPROVAL_LINES_MAX: usize = 200;
/// Length from which such a line is cut. Rules and conditions can fill pages.
const APPROVAL_LINE_CHARACTERS_MAX: usize = 1_000;

/// Describes a changed term, with times in this time zone.
pub fn term(change: &TermChange, timezone: &str) -> String {
    let text = |Term { text, during_ms }: &Term| {
        let during = during_ms.map(|times| times.map(|at| local_time(at, timezone)).join(" to "));
        let parts: Vec<&str> =
            during.iter().chain([text]).map(|it| &**it).filter(|it| !it.is_empty()).collect();
        parts.join(", ").replace('\n', " / ")
    };
    let what = &change.what;
    if matches!(TermName::parse(what), Some(TermName::Prizes { .. })) {
        let count =
            |term: &Option<Term>| term.as_ref().map_or_else(|| "0".to_owned(), |term| term.text.clone());
        return format!("number of {what}: {} -> {}", count(&change.before), count(&change.after));
    }
    match (&change.before, &change.after) {
        (Some(before), Some(after)) => format!("{what}: {} -> {}", text(before), text(after)),
        (None, Some(after)) => format!("{what} is new: {}", text(after)),
        (_, None) => format!("{what} is removed"),
    }
}

pub fn deposit(deposit: &Deposit) -> String {
    let Deposit { sponsor, amount_fen, .. } = deposit;
    let sponsor_id = deposit.sponsor_label();
    let batch = deposit.batch_label();
    format!("sponsor {sponsor_id} ({sponsor}) deposits {amount_fen} yuan for batch {batch}")
}

/// Says what becomes of a deposit if its amendment is taken back.
pub fn undone_deposit(deposit: &Deposit, language: Language) -> String {
    let Deposit { sponsor, amount_fen, .. } = deposit;
    let sponsor_id = deposit.sponsor_label();
    language.pick(
        format!(
            "the added {amount_fen} yuan of sponsor {sponsor_id} ({sponsor}) become its balance, which is refunded or funds \
             another plan. If a deposit for them never arrived, reverse that deposit's own sum with `refund take-back`"
        ),
        format!(
            "赞助商 {sponsor_id}（{sponsor}）追加的 {amount_fen} 元将转为其余额，可退还或用于之后的计划；如有款项从未到账，请按该笔款项的金额登记冲销"
        ),
    )
}

/// Describes a move between two batches of this manifest.
pub fn moved(moved: &Move, manifest: &Manifest, language: Language) -> String {
    let Move { sponsor_id, from, to, amount_fen } = *moved;
    let label = |id| manifest.batch(id).map_or_else(|| id.to_string(), BatchEntry::batch_label);
    let [from, to] = [from, to].map(label);
    let sponsor = manifest.sponsor_label(sponsor_id);
    language.pick(
        format!(
            "sponsor {sponsor} moves {amount_fen} yuan from batch {from} to batch {to}, with no new deposit"
        ),
        format!("赞助商 {sponsor} 将 {amount_fen} 元从批次 {from} 调至批次 {to}，无需追加出资"),
    )
}

pub(crate) fn packets(change: &PacketChange) -> String {
    let PacketChange { sponsor, slot, before, after, .. } = change;
    let sponsor_id = change.sponsor_label();
    let sum = |Packets { count, amount_fen }: &Packets| format!("{count} packets of {amount_fen} yuan");
    format!("sponsor {sponsor_id} ({sponsor}) in slot {slot}: {} -> {}", sum(before), sum(after))
}

/// Returns a line for each change that takes something from users.
pub fn reductions(changes: &Changes) -> Vec<String> {
    let reductions = changes.reductions().into_iter();
    reductions
        .map(|reduction| format!("takes from users: {}", reduction.describe(Language::English)))
        .collect()
}

/// Describes a request to apply a manifest's newest amendment, or to take it back.
pub fn request_lines(manifest: &Manifest, undo: bool, reason: &str) -> Vec<String> {
    let Some(amendment) = manifest.amendment() else { return Vec::new() };
    let changes = &amendment.changes;
    let mut first = if undo { reductions(&changes.reversed()) } else { reductions(changes) };
    if !first.is_empty() {
        let reason = if reason.trim().is_empty() { "none was given" } else { reason };
        first.insert(0, format!("reason for taking from users: {reason}"));
    }
    let undone = changes.deposits.iter().filter(|_| undo);
    first.extend(undone.map(|deposit| undone_deposit(deposit, Language::English)));
    lines_after(first, changes, &manifest.timezone)
}

/// Appends one line for each change, as far as a request for approval has room.
fn lines_after(mut lines: Vec<String>, changes: &Changes, timezone: &str) -> Vec<String> {
    let deposits = changes.deposits.iter().map(deposit);
    let terms = changes.terms.iter().map(|change| term(change, timezone));
    lines.extend(deposits.chain(terms).chain(changes.packets.iter().map(packets)));
    for line in &mut lines {
        if let Some((end, _)) = line.char_indices().nth(APPROVAL_LINE_CHARACTERS_MAX) {
            line.replace_range(end.., "… (see `plan diff`)");
        }
    }
    if let Some(omitted @ 1..) = lines.len().checked_sub(APPROVAL_LINES_MAX) {
        lines.truncate(APPROVAL_LINES_MAX);
        lines.push(format!("and {omitted} more changes, which `plan diff` shows"));
    }
    lines
}
