//! The rules of the books for purses.
//!
//! ```text
//!   command    a group checks                                   money moves
//!   release    the purse's credits are the first of the new     -> owed
//!   order      no hold; no order is open; it is the next one    owed -> sending
//!   conclude   it is the open order                             sending -> paid, or back to owed
//!   lapse      no order is open; nothing stays owed             owed -> lapsed
//!   reduce     it is a payer's open order, and gets smaller     sending -> owed
//!   correct    the order still has the result that is meant     paid -> owed, or owed -> paid
//!   recover    the credits cover the joined orders              as in the image
//!   review     it is the user's latest                          none
//!   note, request                                               none
//! ```
//! Each command also updates the group's sums, and its list of purses with work. A release or a request moves
//! a purse to the end of that list, where payers look for news.
//!
//! Invariant I15: in each purse and in each group's sums, released = owed + sending + paid + lapsed.
//!
//! Not here: signatures, because payers check them and would not trust a voter's word.

use bytes::Bytes;
use kvsvr::procedure::{Decision, State};
use ticket::money::Fen;
use world::UnixMs;
use world::mutant::{Mutant, armed};

use crate::books::purse::command::{Conclusion, PurseCommand};
use crate::books::purse::hold::Review;
use crate::books::purse::id::{OrderId, PurseId, due_key, sums_key};
use crate::books::purse::movement::{REVERSED_MAX, Reversed};
use crate::books::purse::sums::GroupSums;
use crate::books::purse::{Note, NoteKind, ORDERS_MAX, Order, OrderState, Purse, Release};
use crate::books::refusal::Refusal;

type Verdict<T> = Result<T, Refusal>;

/// The effect of a command on its purse.
enum Change {
    None,
    Updated,
    /// The purse has new work for payers.
    Due,
}

pub(super) fn decide(state: &dyn State, command: &[u8]) -> Verdict<Decision> {
    let command = PurseCommand::decode(command).ok_or(Refusal::Undecodable)?;
    let id = command.purse();
    if !state.holds(&id.to_bytes()) {
        return Err(Refusal::OtherGroup);
    }
    let stored = state.get(&id.key().key).map(|bytes| Purse::decode(&bytes).ok_or(Refusal::UnreadablePurse));
    let Some(before) = stored.transpose()? else {
        return match command {
            PurseCommand::Release(release) => first_release(state, id, release),
            PurseCommand::Review { review: new, .. } => review(state, id, None, &new),
            _ => Err(Refusal::NoPurse),
        };
    };
    let answers_with_purse = matches!(command, PurseCommand::Order { .. });
    let mut purse = before.clone();
    let change = match command {
        PurseCommand::Review { review: new, .. } => return review(state, id, Some(&before), &new),
        PurseCommand::Release(newer) => release(&mut purse, newer)?,
        PurseCommand::Order { id, amount, by_file, at } => {
            let new = Order { amount, by_file, made_ms: at, state: OrderState::Open, concluded_ms: None };
            order(&mut purse, id, new)?
        }
        PurseCommand::Conclude { id, conclusion, at } => conclude(&mut purse, id, conclusion, at)?,
        PurseCommand::Note { orders, note: new, .. } => note(&mut purse, orders, new),
        PurseCommand::Request(id) => request(&mut purse, id),
        PurseCommand::Lapse { total, .. } => lapse(&mut purse, total)?,
        PurseCommand::Recover(image) => recover(&mut purse, &image)?,
        PurseCommand::Reduce { id, amount } => reduce(&mut purse, id, amount)?,
        PurseCommand::Correct { id, concluded_ms, conclusion, at, keeps_history } => {
            let change = correct(&mut purse, id, concluded_ms, conclusion, at)?;
            if keeps_history && !matches!(change, Change::None) {
                purse.reversed.insert(Reversed { order: id.number, concluded_ms });
            }
            change
        }
    };
    if purse.reversed.len() > REVERSED_MAX {
        return Err(Refusal::PurseChanged { user: purse.release.login.into() });
    }
    let answer = if answers_with_purse { purse.encode() } else { Bytes::new() };
    Ok(Decision { answer, ..store(state, id, Some(&before), purse, change)? })
}

fn stored_review(state: &dyn State, id: PurseId) -> Verdict<Option<Review>> {
    let stored = state.get(&id.hold_key().key);
    stored.map(|bytes| Review::decode(&bytes).ok_or(Refusal::UnreadableHold)).transpose()
}

fn first_release(state: &dyn State, id: PurseId, release: Release) -> Verdict<Decision> {
    super::erase::check_kept(state, id.tag)?;
    let review = stored_review(state, id)?.filter(|_| !armed(Mutant::EarlyHoldIgnored));
    let hold = review.as_ref().and_then(Review::hold).cloned();
    store(state, id, None, Purse { hold, ..Purse::new(release) }, Change::Due)
}

/// Stores a review, and gives the user's purse its result.
fn review(state: &dyn State, id: PurseId, before: Option<&Purse>, new: &Review) -> Verdict<Decision> {
    super::erase::check_kept(state, id.tag)?;
    let mut decision = Decision::default();
    if !new.supersedes(stored_review(state, id)?.as_ref()) {
        return Ok(decision);
    }
    if let Some(before) = before.filter(|purse| purse.hold.as_ref() != new.hold()) {
        // A withdrawal ends, because its user will not wait for the review to confirm the payment.
        let purse = Purse { hold: new.hold().cloned(), is_requested: false, ..before.clone() };
        let is_payable = purse.hold.is_none() && !armed(Mutant::UnholdWakesNobody);
        let change = if is_payable { Change::Due } else { Change::Updated };
        decision = store(state, id, Some(before), purse, change)?;
    }
    decision.writes.push((id.hold_key().key, new.encode()));
    Ok(decision)
}

fn release(purse: &mut Purse, newer: Release) -> Verdict<Change> {
    let known = &purse.release;
    if known.build != newer.build || known.login != newer.login {
        return Err(Refusal::PurseTaken { user: newer.login.into(), owner: known.login.into() });
    }
    if known.credits.starts_with(&newer.credits) {
        return Ok(Change::None);
    }
    if !newer.credits.starts_with(&known.credits) {
        return Err(Refusal::PurseChanged { user: newer.login.into() });
    }
    purse.release = newer;
    Ok(Change::Due)
}

fn order(purse: &mut Purse, id: OrderId, new: Order) -> Verdict<Change> {
    if id.number < purse.next_number() {
        return Ok(Change::None);
    }
    if purse.hold.is_some() {
        return Err(Refusal::UserHeld { order: id });
    }
    if let Some((open, _)) = purse.open_order() {
        return Err(Refusal::OtherOrderOpen { order: id, open });
    }
    if purse.next_number() < id.number || ORDERS_MAX <= purse.orders.len() {
        return Err(Refusal::OrderOutOfTurn { order: id, orders: purse.orders.len() });
    }
    let owed = purse.sums().owed;
    if new.amount.is_zero() || owed < new.amount {
        return Err(Refusal::AmountNotOwed { order: id, amount: new.amount, owed });
    }
    purse.orders.push(new);
    purse.is_requested = false;
    purse.note = None;
    Ok(Change::Updated)
}

/// Books a final answer. The back end's amount counts, because after a restore it may hold the id with the
/// amount of an order that the books have forgotten.
fn conclude(purse: &mut Purse, id: OrderId, conclusion: Conclusion, at: UnixMs) -> Verdict<Change> {
    let order = purse.orders.get_mut(usize::from(id.number)).ok_or(Refusal::NoOrder { order: id })?;
    let (state, amount, note) = match conclusion {
        Conclusion::Paid(amount) => (OrderState::Paid, amount, None),
        Conclusion::Refused(text) => {
            (OrderState::Refused, order.amount, Some(Note { kind: NoteKind::Refused, text }))
        }
    };
    if order.state == state && order.amount == amount {
        return Ok(Change::None);
    }
    if order.state != OrderState::Open {
        return Err(Refusal::OrderConcluded { order: id });
    }
    *order = Order { amount, state, concluded_ms: Some(at), ..*order };
    purse.note = note;
    if amount.is_zero() || purse.checked_sums().is_none() {
        return Err(Refusal::PaymentNotOwed { order: id, amount });
    }
    Ok(Change::Updated)
}

fn reduce(purse: &mut Purse, id: OrderId, amount: Fen) -> Verdict<Change> {
    let open = purse.open_order().filter(|(open, order)| *open == id && !order.by_file);
    let (_, order) = open.ok_or(Refusal::OrderNotWithPayer { order: id })?;
    if amount >= order.amount {
        return Ok(Change::None);
    }
    if amount.is_zero() {
        return Err(Refusal::ReducedToZero { order: id });
    }
    if !matches!(purse.note_kind(), Some(NoteKind::Blocked | NoteKind::Failing)) {
        return Err(Refusal::OrderNotRejected { order: id });
    }
    purse.orders[usize::from(id.number)].amount = amount;
    purse.note = None;
    Ok(Change::Due)
}

fn correct(
    purse: &mut Purse,
    id: OrderId,
    concluded_ms: UnixMs,
    conclusion: Conclusion,
    at: UnixMs,
) -> Verdict<Change> {
    let order = purse.orders.get_mut(usize::from(id.number)).ok_or(Refusal::NoOrder { order: id })?;
    let (state, note) = match conclusion {
        Conclusion::Paid(amount) if amount == order.amount => (OrderState::Paid, None),
        Conclusion::Paid(amount) => return Err(Refusal::OrderAmountDiffers { order: id, amount }),
        Conclusion::Refused(text) => (OrderState::Refused, Some(Note { kind: NoteKind::Refused, text })),
    };
    if order.state == state {
        return Ok(Change::None);
    }
    if order.concluded_ms != Some(concluded_ms) || at <= concluded_ms {
        return Err(Refusal::OrderChanged { order: id });
    }
    order.state = state;
    order.concluded_ms = Some(at);
    if purse.checked_sums().is_none() {
        return Err(Refusal::MoneyMovedOn { order: id });
    }
    purse.corrected.insert(id.number);
    if purse.open_order().is_none() && purse.note_kind() != Some(NoteKind::Stopped) {
        purse.note = note;
    }
    Ok(Change::Due)
}

fn recover(purse: &mut Purse, image: &Purse) -> Verdict<Change> {
    let joined = purse.joined(image);
    if joined == *purse {
        return Ok(Change::None);
    }
    if joined.checked_sums().is_none() {
        return Err(Refusal::RecoveryExceedsCredits { user: purse.release.login.into() });
    }
    // A note about an open order stays true while that order does.
    let is_same_order = joined.orders == purse.orders;
    let note = if is_same_order { &purse.note } else { &image.note };
    let note = note.clone().filter(|note| match note.kind {
        NoteKind::Stopped => false,
        NoteKind::Waiting => joined.open_order().is_some(),
        NoteKind::Refused => joined.orders.last().is_some_and(|order| order.state == OrderState::Refused),
        _ => is_same_order,
    });
    *purse = Purse { note, is_requested: purse.is_requested && is_same_order, ..joined };
    Ok(Change::Due)
}

fn note(purse: &mut Purse, orders: u16, new: Option<Note>) -> Change {
    let kind = new.as_ref().map(|note| note.kind);
    let is_open = purse.open_order().is_some();
    let is_known = purse.note_kind().is_some_and(|kind| kind.is_with_back_end() || kind == NoteKind::Stopped);
    let applies = match kind {
        Some(NoteKind::Stopped) => true,
        // These two say nothing about the order, so they must not hide what is known.
        Some(NoteKind::Failing) => is_open && !is_known,
        Some(NoteKind::Postponed) => (is_open || !purse.sums().owed.is_zero()) && !is_known,
        // A late note about an order must not hide how that order ended.
        _ => is_open,
    };
    if orders != purse.next_number() || !applies || purse.note == new {
        return Change::None;
    }
    purse.note = new;
    if kind == Some(NoteKind::Postponed) {
        purse.is_requested = false;
    }
    Change::Updated
}

fn request(purse: &mut Purse, id: OrderId) -> Change {
    match purse.open_order() {
        _ if purse.hold.is_some() => return Change::None,
        Some((open, _)) if open == id => {}
        None if id.number == purse.next_number() && !purse.sums().owed.is_zero() => purse.is_requested = true,
        _ => return Change::None,
    }
    purse.note.take_if(|note| note.kind == NoteKind::Postponed);
    Change::Due
}

fn lapse(purse: &mut Purse, total: Fen) -> Verdict<Change> {
    if total <= purse.lapsed {
        return Ok(Change::None);
    }
    if let Some((open, _)) = purse.open_order() {
        return Err(Refusal::LapseWhileOpen { open });
    }
    if purse.lapsed.checked_add(purse.sums().owed) != Some(total) {
        return Err(Refusal::PurseChanged { user: purse.release.login.into() });
    }
    purse.lapsed = total;
    purse.is_requested = false;
    Ok(Change::Updated)
}

/// Writes a purse, with the group's sums and its list of purses with work.
fn store(
    state: &dyn State,
    id: PurseId,
    before: Option<&Purse>,
    mut purse: Purse,
    change: Change,
) -> Verdict<Decision> {
    let mut decision = Decision::default();
    if matches!(change, Change::None) {
        return Ok(decision);
    }
    let group = state.get(&sums_key(id.tag));
    let group = group.map(|bytes| GroupSums::decode(&bytes).ok_or(Refusal::UnreadableSums));
    let mut group = group.transpose()?.unwrap_or_default();
    let own = purse.checked_sums().ok_or(Refusal::CreditsExceeded)?;
    let others = group.sums.checked_sub(before.map(Purse::sums).unwrap_or_default());
    group.sums = others.and_then(|others| others.checked_add(own)).ok_or(Refusal::DamagedSums)?;
    let others = group.held.checked_sub(before.map(Purse::held).unwrap_or_default());
    group.held = others.and_then(|others| others.checked_add(purse.held())).ok_or(Refusal::DamagedSums)?;
    if !group.sums.is_balanced() {
        return Err(Refusal::DamagedSums);
    }

    let has_work = !own.owed.is_zero() || !own.sending.is_zero();
    let moves_to_end = has_work && matches!(change, Change::Due);
    if moves_to_end || !has_work {
        decision.deletes.extend(purse.place.take().map(|place| due_key(id.tag, place)));
    }
    if moves_to_end {
        purse.place = Some(group.next_place);
        decision.writes.push((due_key(id.tag, group.next_place), id.to_bytes()));
        group.next_place = group.next_place.checked_add(1).ok_or(Refusal::DamagedSums)?;
    }
    decision.writes.push((id.key().key, purse.encode()));
    decision.writes.push((sums_key(id.tag), group.encode()));
    Ok(decision)
}

#[cfg(test)]
mod tests;
