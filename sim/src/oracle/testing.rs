//! Evidence for the oracles' tests, including histories of a KV store that is correct by construction.
//!
//! Invariant: in [`kv_history`], each operation takes effect at one point between its call and its return.

use std::collections::BTreeMap;

use payment::row::{Row, RowState};
use rand::RngExt;
use rand::seq::IndexedRandom;
use ticket::id::{BatchId, FileNo, KeyId, PacketId, SlotNo, UserId};
use ticket::money::Fen;
use ticket::open::Packet;
use ticket::record::{Flags, Kind, Position};
use world::rng::Seed;
use world::{NodeId, UnixMs};

use super::Verdict;
use crate::history::access::{Issue, RecordPlace};
use crate::history::kv::{Change, KvCall, KvEnd, KvHistory, KvOp, KvReply, Pair, Write};
use crate::history::queue::{Delivery, QueueCall};
use crate::history::{History, Moment, Moments, Outcome};
use crate::kv_calls::{Calls, Removals};

/// Sizes of made histories.
const CLIENTS: u32 = 8;
const OPS: usize = 300;
const KEYS: u32 = 4;
/// Percentage of lost answers; half of those operations never happen.
const LOST_PERCENT: u32 = 15;

/// Returns the violations of a verdict, which must hold only without any.
fn violations(verdict: &Verdict, expected: Option<&str>) -> Vec<String> {
    assert_eq!(verdict.held, expected.is_none(), "{verdict:?}");
    verdict.violations.iter().map(|violation| violation.what.clone()).collect()
}

/// Checks that a verdict has this violation and no other; it must hold if there is none.
pub fn expect(verdict: &Verdict, expected: Option<&str>) {
    assert_eq!(violations(verdict, expected), Vec::from_iter(expected));
}

/// Checks that a verdict has a violation with this part, or holds.
pub fn expect_part(verdict: &Verdict, expected: Option<&str>) {
    let found = violations(verdict, expected);
    let right = expected.is_none_or(|part| found.iter().any(|what| what.contains(part)));
    assert!(right, "{found:?} where {expected:?} was expected");
}

/// Returns a history of calls that these clients made one after the other.
pub fn played<C, R>(steps: impl IntoIterator<Item = (u32, C, Outcome<R>)>) -> History<C, R> {
    let mut moments = Moments::default();
    let mut history = History::default();
    for (client, call, outcome) in steps {
        let number = history.invoke(moments.next(0), client, None, call);
        history.finish(moments.next(0), number, outcome);
    }
    history
}

pub fn history<C, R>(ops: impl IntoIterator<Item = (C, Outcome<R>)>) -> History<C, R> {
    played(ops.into_iter().map(|(call, outcome)| (1, call, outcome)))
}

pub fn node(name: &str) -> NodeId {
    name.parse().expect("a node")
}

/// Returns a record that a node issued to user 1.
pub fn issue(by: &str, at: Moment) -> Issue {
    let place = RecordPlace { slot: 0, file: 0, index: 0 };
    Issue { at, place, node: node(by), boot: 1, counter: 0, user: 1 }
}

pub fn enqueue(id: &str, cap: Option<u32>) -> QueueCall {
    let key = "k".to_owned();
    let dedup_id = id.to_owned();
    let body = format!("b{id}");
    QueueCall::Enqueue { key, dedup_id, body, delay_ms: 0, cap }
}

pub fn delivery(id: &str, receipt: &str, attempts: u32, tenure: u64) -> Delivery {
    let receipt = receipt.to_owned();
    let key = "k".to_owned();
    let dedup_id = id.to_owned();
    Delivery { receipt, key, dedup_id, body: format!("b{id}"), attempts, tenure }
}

/// Operation on key `k`.
pub type Asked = (KvCall, Outcome<KvReply>);

pub fn put(value: &str) -> KvCall {
    KvCall::Put { key: "k".to_owned(), value: value.to_owned() }
}

pub fn delete() -> KvCall {
    KvCall::Delete { key: "k".to_owned() }
}

pub fn wrote(call: &KvCall, revision: i64) -> Asked {
    (call.clone(), Outcome::Done(KvReply { revision, wrote: true, found: Vec::new() }))
}

pub fn lost(call: &KvCall) -> Asked {
    (call.clone(), Outcome::Unknown)
}

fn write(kv: &mut KvEnd, write: &Write) {
    let KvEnd { revision, contents, changes } = kv;
    let (key, pair) = match write {
        Write::Delete(key) => (key, None),
        Write::Put(key, value) => {
            let old = contents.get(key);
            let (create_revision, version) =
                old.map_or((*revision, 1), |old| (old.create_revision, old.version + 1));
            (key, Some(Pair { value: value.clone(), create_revision, mod_revision: *revision, version }))
        }
    };
    let old = match &pair {
        Some(pair) => contents.insert(key.clone(), pair.clone()),
        None => contents.remove(key),
    };
    if pair.is_some() || old.is_some() {
        changes.push(Change { key: key.clone(), revision: *revision, pair, before: None });
    }
}

/// Carries out a call as a KV that is right by construction.
pub fn carry_out(kv: &mut KvEnd, call: &KvCall) -> KvReply {
    let get = |key: &str| kv.contents.get(key).cloned();
    let (wrote, found) = match call {
        KvCall::Put { .. } => (true, Vec::new()),
        KvCall::Get { key } => (false, vec![get(key)]),
        KvCall::Range { keys } => (false, keys.iter().map(|key| get(key)).collect()),
        KvCall::Delete { key } => (get(key).is_some(), Vec::new()),
        KvCall::Txn { compares, .. } => {
            let found: Vec<_> = compares.iter().map(|compare| get(compare.key())).collect();
            let hold = compares.iter().zip(&found).all(|(compare, pair)| compare.holds(pair.as_ref()));
            (hold, if hold { Vec::new() } else { found })
        }
    };
    if wrote {
        kv.revision += 1;
        call.writes().iter().for_each(|one| write(kv, one));
    }
    KvReply { revision: kv.revision, wrote, found }
}

/// Returns a linearizable history, and the KV at its end.
pub fn kv_history(seed: u64) -> (KvHistory, KvEnd) {
    let mut chance = Seed::from_number(seed).stream(1);
    let mut moments = Moments::default();
    let mut history = KvHistory::default();
    let mut kv = KvEnd::default();
    let mut calls = Calls::new("k", "c".to_owned(), KEYS, Removals::Plain);
    // Calls under way by client, each with its outcome once that is certain.
    let mut busy = BTreeMap::<u32, _>::new();
    let mut given_up: Vec<KvCall> = Vec::new();
    let mut at_ms: u64 = 0;
    while history.ops.len() < OPS || !busy.is_empty() {
        at_ms += chance.random_range(0..3);
        // A call that was given up may still happen.
        if chance.random_ratio(1, 6) && !given_up.is_empty() {
            let at = chance.random_range(0..given_up.len());
            carry_out(&mut kv, &given_up.swap_remove(at));
        }
        let client = chance.random_range(0..CLIENTS);
        match busy.remove(&client) {
            None if history.ops.len() < OPS => {
                // Conditions are on the newest pairs, so that many of them hold.
                for key in 0..KEYS {
                    let get = KvCall::Get { key: format!("k{key}") };
                    calls.saw(&get, &Outcome::Done(carry_out(&mut kv, &get)));
                }
                let call = calls.next(&mut chance);
                let id = history.invoke(moments.next(at_ms), client, None, call.clone());
                busy.insert(client, (id, call, None));
            }
            None => {}
            Some((id, call, None)) => {
                let outcome = if chance.random_ratio(LOST_PERCENT, 100) {
                    given_up.extend(chance.random_ratio(1, 2).then(|| call.clone()));
                    Outcome::Unknown
                } else {
                    Outcome::Done(carry_out(&mut kv, &call))
                };
                busy.insert(client, (id, call, Some(outcome)));
            }
            Some((id, _, Some(outcome))) => history.finish(moments.next(at_ms), id, outcome),
        }
    }
    (history, kv)
}

/// Returns the history with one wrong read: another value or revision, or an absence.
pub fn spoil_a_read(history: &KvHistory, seed: u64) -> Option<KvHistory> {
    let mut chance = Seed::from_number(seed).stream(2);
    let read = |(at, op): (usize, &KvOp)| {
        let (KvCall::Get { key }, reply) = (&op.call, op.reply()?) else { return None };
        Some((at, key.clone(), reply.revision, reply.found[0].clone()?))
    };
    let reads: Vec<_> = history.ops.iter().enumerate().filter_map(read).collect();
    let (at, key, revision, old) = reads.choose(&mut chance)?;
    // A value of the same key that was already overwritten when the read began, or not yet written.
    let other = |op: &KvOp| match &op.call {
        KvCall::Put { key: own, value } if own == key && *value != old.value => {
            let mod_revision = op.reply()?.revision;
            Some(Pair { value: value.clone(), create_revision: 1, mod_revision, version: 1 })
        }
        _ => None,
    };
    let others: Vec<Pair> = history.ops.iter().filter_map(other).collect();
    let pair = others.choose(&mut chance).cloned();
    let mut ops = history.ops.clone();
    ops[*at].outcome = Outcome::Done(KvReply { revision: *revision, wrote: false, found: vec![pair] });
    Some(KvHistory { ops })
}

/// Returns a packet of batch 1 that is the only record of its file.
pub fn packet(slot: u16, file: u32, fen: u64) -> Packet {
    Packet {
        position: Position { slot: SlotNo(slot), file: FileNo(file), index: 0 },
        id: PacketId { build_tag: [1; 4], batch: BatchId(1), serial: file.into() },
        amount: Fen::new(fen),
        flags: Flags::new(Kind::Logo, false),
        key: KeyId(1),
    }
}

pub fn row(serial: u64, user: u64, fen: u64, state: RowState) -> Row {
    Row {
        name: None,
        packet: PacketId { build_tag: [1; 4], batch: BatchId(1), serial },
        user: UserId(user),
        amount: Fen::new(fen),
        state,
        slot: SlotNo(0),
        file: FileNo(0),
        index: 0,
        key: KeyId(1),
        node: node("a1"),
        issued_ms: UnixMs(1),
        opened_ms: UnixMs(2),
    }
}
