//! The rules of the books: the stored procedure (`kvsvr::procedure`) with which data groups execute every
//! command that moves money.
//!
//! ```text
//!   command   a group checks                                      it writes
//!   settle    the packet has no row; the opening fits its record  row and posting; evidence, if it is invalid
//!             and what is preloaded; its key may be used; the
//!             batch is not refunded
//!   finish    that row is pending                                 its last state, and the posting of its amount
//!   reinstate the opening was a duplicate; the row is rejected;   a pending row and its posting; the former row as
//!             the batch is not refunded                           evidence
//!   purge     nothing: stored data may be what blocked it         evidence
//!   fund      the batch is not funded                             the deposit
//!   adjust    the switch of the plan is newer than the deposit's  the deposit, and the posting of the difference
//!   refund    the event has ended; nothing is pending             all that is left; later openings earn nothing
//! ```
//! `books/payouts.rs` has the commands about purses, and `books/erase.rs` the one for deleted events. A command
//! that fails a check gets a [`Refusal`].
//!
//! Nothing else writes these tables, so no client can create money, move it twice, or undo a credit.
//!
//! Not here: the checks that an opening is genuine (`settle`) and that a row is in the plan (`reconcile`),
//! because they need secrets that voters do not hold. Authorization of callers is not here either.
//!
//! Invariant: the accounts of each group add up to zero. A row leaves `Pending` once. Only a rejected row can
//! be replaced.

mod command;
mod erase;
mod excerpt;
mod payouts;
pub mod purse;
mod refusal;

use std::collections::BTreeSet;

use bytes::Bytes;
use kvsvr::procedure::{Decision, Procedure, State, Witness};
use serde::Deserialize;
use ticket::control::{EVENT_KEY, EventState, KEY_LIST_PREFIX, PAST_PREFIX};
use ticket::id::{BatchId, BuildId, KeyId, PacketId};
use ticket::keys::KeyList;
use ticket::money::Fen;
use ticket::opening::Opening;
use world::NodeId;
use world::mutant::{Mutant, armed};

pub(crate) use command::Command;
pub use command::{KINDS, credits, preloads, refunds};
pub(crate) use erase::TABLES_OF_A_BUILD;
pub use erase::{DELETED_PREFIX, erase_command};
pub use excerpt::KeyExcerpts;
pub use refusal::Refusal;

use self::purse::command::PurseCommand;
use self::purse::id::{DUE, HOLDS, PURSES, SUMS};
use crate::keyspace::{self, BuildTag, Deposit};
use crate::ledger::{Account, AccountKind, Ledger, Transfer};
use crate::rejection::Rejection;
use crate::row::{Reason, Row, RowState, StoredError};

pub const BOOKS: Procedure = Procedure {
    tables: &[
        keyspace::ROW,
        keyspace::INSTANT,
        keyspace::REJECTED,
        keyspace::ACCOUNT,
        keyspace::FUND,
        keyspace::UNDECODABLE,
        PURSES,
        DUE,
        SUMS,
        HOLDS,
        erase::ERASED,
    ],
    decide: |state, command| decide(state, command).map_err(|refusal| refusal.answer().into()),
};

type Verdict<T = Decision> = Result<T, Refusal>;

/// The fields of the event record that a refund depends on. Do not add any: later versions replay old logs.
#[derive(Deserialize)]
struct EventPart {
    build: BuildId,
    state: EventState,
}

/// The fields of the key list that settlement depends on. Do not add any, for the same reason.
#[derive(Deserialize)]
struct KeysPart {
    whitelist: BTreeSet<KeyId>,
    blacklist: BTreeSet<KeyId>,
    #[serde(default)]
    nodes: BTreeSet<NodeId>,
}

fn decide(state: &dyn State, command: &Bytes) -> Verdict {
    if PurseCommand::is_meant(command) {
        return payouts::decide(state, command);
    }
    if erase::is_meant(command) {
        return erase::decide(state, command);
    }
    let command = Command::decode(command).ok_or(Refusal::Undecodable)?;
    if command.partition().is_some_and(|partition| !state.holds(&partition)) {
        return Err(Refusal::OtherGroup);
    }
    match command {
        Command::Settle(opening, reason) => settle(state, &opening, reason),
        Command::Keep(body) => Ok(keep(state, keyspace::undecodable(&body).key, body, b"kept")),
        Command::Purge(body) => Ok(match Opening::decode(&body) {
            Ok(opening) => reject(state, &opening, Reason::Purged),
            Err(_) => keep(state, keyspace::undecodable(&body).key, body, b"kept"),
        }),
        Command::Finish(row, reason) => finish(state, &row, reason),
        Command::Reinstate(opening) => reinstate(state, &opening),
        Command::Preload(packet, amount) => {
            erase::check_kept(state, packet.build_tag)?;
            enter(state, keyspace::instant(packet).key, amount)
                .ok_or(Refusal::PreloadDiffers { packet, amount })
        }
        Command::Fund(tag, batch, amount) => {
            erase::check_kept(state, tag)?;
            let record = keyspace::fund(tag, batch).key;
            let mut entered =
                enter(state, record, amount).ok_or(Refusal::DepositDiffers { batch, amount })?;
            if !entered.writes.is_empty() {
                entered.balances = post(state, &Transfer::fund(tag, batch, amount)?)?;
            }
            Ok(entered)
        }
        Command::Adjust(tag, batch, deposit) => adjust(state, tag, batch, deposit),
        Command::Refund(tag, batch) => refund(state, tag, batch),
    }
}

fn parse_keys(value: &[u8]) -> Option<KeyList> {
    let KeysPart { whitelist, blacklist, nodes } = serde_json::from_slice(value).ok()?;
    Some(KeyList { whitelist, blacklist, nodes, ..KeyList::none() })
}

/// Returns the build's key list from the command's witness, because the settler's own copy may be stale.
fn key_list(state: &dyn State, tag: BuildTag) -> Verdict<&KeyList> {
    let read = |witness: &Witness| -> Option<(BuildId, KeyList)> {
        let build = str::from_utf8(&witness.key).ok()?.strip_prefix(KEY_LIST_PREFIX)?.parse().ok()?;
        Some((build, parse_keys(&witness.value)?))
    };
    match state.witness().and_then(|witness| witness.decoded(read)) {
        Some(Some((build, keys))) if build.tag() == tag => Ok(keys),
        _ => Err(Refusal::NoKeyList),
    }
}

/// Settles an opening. A preloaded packet is credited at once, unless its node's keys have leaked. The answer
/// is the state of the new row or evidence, and is empty if that was already stored.
fn settle(state: &dyn State, opening: &Opening, reason: Option<Reason>) -> Verdict {
    let Opening { packet, user, amount, .. } = *opening;
    let reject = |reason| Ok(reject(state, opening, reason));
    if let Some(reason) = reason.filter(|reason| reason.is_suspicious()) {
        return reject(reason);
    }
    let standing = row(state, packet)?;
    if let Some(row) = standing.filter(|_| !armed(Mutant::InsertOverwrites)) {
        return if row.is_of(opening) { Ok(Decision::default()) } else { reject(Reason::Duplicate) };
    }
    let no_amount = || StoredError::new("instant amount", packet, "wrong length");
    let planned = state.get_uncached(&keyspace::instant(packet).key);
    let planned = planned.map(|bytes| keyspace::parse_fen(&bytes).ok_or_else(no_amount)).transpose()?;
    let keys = key_list(state, packet.build_tag)?;
    // If the plan gave this packet another amount, somebody minted it anew with the build's keys.
    if planned.is_some_and(|planned| planned != amount.get()) {
        return reject(Reason::Altered);
    }
    let refusal = keys.check(opening.key).err().map(Reason::from);
    // Reconcile does not count these reasons as forgeries, so they must be true. An honest settler with a
    // stale key list tries again.
    if let (Some(reason), None) = (reason, refusal) {
        return Err(Refusal::KeyIsValid { packet, reason });
    }
    let settled = match refusal.or(is_refunded(state, packet)?.then_some(Reason::Closed)) {
        Some(reason) => RowState::Rejected(reason),
        None if planned.is_some() && !keys.nodes.contains(&opening.node) => RowState::Credited,
        None => RowState::Pending,
    };
    let row = Row::of(opening, settled);
    assert!(row.user == user, "the row of {packet} changed: {row:?}");
    assert!(row.amount == amount, "the row of {packet} changed: {row:?}");
    let balances = match Transfer::of_row(&row) {
        Some(transfer) => post(state, &transfer?)?,
        None => Vec::new(),
    };
    let is_posted = balances.len() == 2;
    assert!(
        is_posted == settled.accepted(),
        "{packet} is {}; its amount is posted: {is_posted}",
        settled.name()
    );
    let writes = vec![(keyspace::row(packet).key, row.encode())];
    Ok(Decision { balances, ..Decision::new(writes, Bytes::copy_from_slice(&settled.to_bytes())) })
}

fn is_refunded(state: &dyn State, packet: PacketId) -> Result<bool, StoredError> {
    let refunded = Account { tag: packet.build_tag, batch: packet.batch, kind: AccountKind::Refunded };
    Ok(balance(state, refunded)?.is_some())
}

/// Replaces a rejected row with an opening that was settled as its duplicate. Otherwise a thief who opens a
/// packet first could keep its owner from being paid.
fn reinstate(state: &dyn State, opening: &Opening) -> Verdict {
    let Opening { packet, user, proof, .. } = *opening;
    let former = row(state, packet)?.ok_or(Refusal::NoRow { packet })?;
    if former.is_of(opening) {
        return Ok(Decision::default());
    }
    let RowState::Rejected(reason) = former.state else {
        return Err(Refusal::RowNotRejected { packet, state: former.state });
    };
    let forestalled = Rejection { reason: Reason::Duplicate, opening: *opening }.encode();
    if state.get(&keyspace::rejected(packet, user, &proof).key) != Some(forestalled) {
        return Err(Refusal::NotADuplicate { packet });
    }
    if is_refunded(state, packet)? {
        return Err(Refusal::PacketRefunded { packet, user });
    }
    let row = Row::of(opening, RowState::Pending);
    let evidence = Rejection { reason, opening: former.opening() };
    assert!(Transfer::of_row(&former).is_none(), "the former row of {packet} holds money");
    let balances = post(state, &Transfer::of_row(&row).expect("a pending row holds its amount")?)?;
    assert!(balances.len() == 2, "the amount of {packet} is posted to {} accounts", balances.len());
    let writes = vec![
        (keyspace::row(packet).key, row.encode()),
        // A row has no proof of its own to stand under.
        (keyspace::rejected(packet, former.user, &proof).key, evidence.encode()),
    ];
    Ok(Decision { writes, balances, ..Decision::default() })
}

/// Keeps an opening as evidence, beside the packet's row.
fn reject(state: &dyn State, opening: &Opening, reason: Reason) -> Decision {
    let key = keyspace::rejected(opening.packet, opening.user, &opening.proof).key;
    keep(state, key, Rejection { reason, opening: *opening }.encode(), &RowState::Rejected(reason).to_bytes())
}

/// Stores evidence. The first entry under a key is never overwritten.
fn keep(state: &dyn State, key: Bytes, evidence: Bytes, answer: &[u8]) -> Decision {
    match state.get(&key) {
        Some(_) => Decision::default(),
        None => Decision::new(vec![(key, evidence)], Bytes::copy_from_slice(answer)),
    }
}

/// Ends a pending row: credits it, or rejects it for a reason.
fn finish(state: &dyn State, meant: &Row, reason: Option<Reason>) -> Verdict {
    let packet = meant.packet;
    let row = row(state, packet)?.ok_or(Refusal::NoRow { packet })?;
    // A command may arrive again after its row has made way for the owner's.
    if !row.is_of(&meant.opening()) {
        return Err(Refusal::RowReplaced { packet });
    }
    let last = reason.map_or(RowState::Credited, RowState::Rejected);
    if row.state == last {
        return Ok(Decision::default());
    }
    if row.state != RowState::Pending {
        return Err(Refusal::RowFinished { packet, state: row.state, asked: last });
    }
    let transfer = if reason.is_none() { Transfer::credit } else { Transfer::reject };
    let balances = post(state, &transfer(packet, row.amount)?)?;
    let writes = vec![(keyspace::row(packet).key, row.with_state(last).encode())];
    Ok(Decision { writes, balances, ..Decision::default() })
}

/// Stores an amount that never changes. Returns `None` if another amount is stored.
fn enter(state: &dyn State, key: Bytes, amount: Fen) -> Option<Decision> {
    let value = keyspace::fen_value(amount.get());
    match state.get_uncached(&key) {
        None => Some(Decision::new(vec![(key, value)], Bytes::new())),
        Some(found) if found == value => Some(Decision::default()),
        Some(_) => None,
    }
}

/// Sets a batch's deposit after an amendment, or after one was taken back. A delayed command changes nothing.
fn adjust(state: &dyn State, tag: BuildTag, batch: BatchId, deposit: Deposit) -> Verdict {
    let key = keyspace::fund(tag, batch).key;
    let unreadable = || StoredError::new("deposit", format!("batch {batch}"), "wrong length");
    let stored = state.get(&key).map(|bytes| keyspace::parse_deposit(&bytes).ok_or_else(unreadable));
    let stored = stored.transpose()?.unwrap_or_default();
    if deposit.switch <= stored.switch {
        return Ok(Decision::default());
    }
    let mut adjusted = Decision::new(vec![(key, keyspace::deposit_value(deposit))], Bytes::new());
    if deposit.fen != stored.fen {
        if balance(state, Account { tag, batch, kind: AccountKind::Refunded })?.is_some() {
            return Err(Refusal::BatchRefunded { batch });
        }
        let transfer = if stored.fen < deposit.fen { Transfer::fund } else { Transfer::unfund };
        adjusted.balances = post(state, &transfer(tag, batch, Fen::new(deposit.fen.abs_diff(stored.fen)))?)?;
    }
    Ok(adjusted)
}

/// Refunds what this group has left of a batch. Afterwards the group rejects the batch's openings.
fn refund(state: &dyn State, tag: BuildTag, batch: BatchId) -> Verdict {
    // No log of an earlier version has a past event as its witness.
    let is_event = |key: &Bytes| key == EVENT_KEY || key.starts_with(PAST_PREFIX.as_bytes());
    let event = state.witness().filter(|witness| is_event(&witness.key)).ok_or(Refusal::NoEvent)?;
    let unreadable = |error: serde_json::Error| Refusal::UnreadableEvent { cause: error.to_string() };
    let EventPart { build, state: event } = serde_json::from_slice(&event.value).map_err(unreadable)?;
    if build.tag() != tag {
        return Err(Refusal::OtherBuild { active: build });
    }
    if event != EventState::Ended {
        return Err(Refusal::EventNotEnded { state: event });
    }
    let of = |kind| Account { tag, batch, kind };
    if let Some(fen) = balance(state, of(AccountKind::Pending))?.filter(|fen| *fen != 0) {
        return Err(Refusal::MoneyPending { batch, fen });
    }
    let left = match balance(state, of(AccountKind::Refunded))? {
        None => balance(state, of(AccountKind::Escrow))?.unwrap_or(0),
        Some(before) if armed(Mutant::RefundTwice) => before,
        Some(_) => return Ok(Decision::default()),
    };
    let balances = match left {
        // The account says that the batch is refunded, also if there was nothing left.
        0 => vec![(keyspace::account(of(AccountKind::Refunded)), 0)],
        left => post(state, &Transfer::refund(tag, batch, left)?)?,
    };
    Ok(Decision { balances, ..Decision::default() })
}

fn row(state: &dyn State, packet: PacketId) -> Result<Option<Row>, StoredError> {
    state.get_uncached(&keyspace::row(packet).key).map(|bytes| Row::decode(packet, &bytes)).transpose()
}

/// Returns the balance of this group's part of an account; `None` if nothing was ever posted there.
fn balance(state: &dyn State, account: Account) -> Result<Option<i64>, StoredError> {
    let Account { batch, kind, .. } = account;
    let stored = state.balance(&keyspace::account_array(account));
    stored.map_err(|_| StoredError::new("account", format!("batch {batch} ({kind})"), "wrong length"))
}

/// Returns both accounts of a transfer as they are after it.
fn post(state: &dyn State, transfer: &Transfer) -> Verdict<Vec<(Bytes, i64)>> {
    let mut ledger = Ledger::default();
    for (account, _) in transfer.legs() {
        ledger.add_found(account, balance(state, account)?.unwrap_or(0))?;
    }
    ledger.post(transfer)?;
    Ok(ledger.iter().map(|(account, fen)| (keyspace::account(account), fen)).collect())
}

#[cfg(test)]
mod tests;
