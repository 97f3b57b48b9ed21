//! Generates a client's calls on a few shared keys. Some calls are conditional on earlier reads.
//!
//! Invariant: every written value is unique within the run.

use std::collections::BTreeMap;

use rand::RngExt;
use world::rng::Stream;

use crate::history::Outcome;
use crate::history::kv::{Compare, KvCall, KvReply, Pair, Write};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Removals {
    Plain,
    /// Deletes in a transaction, and only if the key exists, because an empty delete gets no new revision.
    Conditional,
}

pub struct Calls {
    prefix: &'static str,
    author: String,
    keys: u32,
    removals: Removals,
    serial: u64,
    seen: BTreeMap<String, Option<Pair>>,
}

impl Calls {
    /// Returns calls on `keys` keys below `prefix`. The author's name must be unique in the run.
    pub fn new(prefix: &'static str, author: String, keys: u32, removals: Removals) -> Calls {
        Calls { prefix, author, keys, removals, serial: 0, seen: BTreeMap::new() }
    }

    pub fn next(&mut self, chance: &mut Stream) -> KvCall {
        self.serial += 1;
        let mut key = || format!("{}{}", self.prefix, chance.random_range(0..self.keys));
        let one = key();
        let other = key();
        let value = |part: &str| format!("{}.{}{part}", self.author, self.serial);
        // Percentages below which a call is a put, a read and a removal; the rest are transactions.
        let [puts, reads, removals] = match self.removals {
            Removals::Plain => [35, 65, 75],
            Removals::Conditional => [35, 70, 78],
        };
        let kind: u32 = chance.random_range(0..100);
        if kind < puts {
            return KvCall::Put { key: one, value: value("") };
        }
        if kind < reads {
            return KvCall::Get { key: one };
        }
        let seen = self.seen.get(&one).and_then(Option::as_ref);
        if kind < removals {
            return match (self.removals, seen) {
                (Removals::Plain, _) => KvCall::Delete { key: one },
                (Removals::Conditional, None) => KvCall::Get { key: one },
                (Removals::Conditional, Some(pair)) => KvCall::Txn {
                    compares: vec![Compare::ModRevision(one.clone(), pair.mod_revision)],
                    writes: vec![Write::Delete(one)],
                },
            };
        }
        let compare = match seen {
            Some(pair) if kind.is_multiple_of(2) => Compare::ModRevision(one.clone(), pair.mod_revision),
            Some(pair) => Compare::Value(one.clone(), pair.value.clone()),
            None => Compare::Absent(one.clone()),
        };
        let mut writes = vec![Write::Put(one.clone(), value("x"))];
        if other != one {
            let second = Write::Put(other.clone(), value("y"));
            writes.push(if kind.is_multiple_of(3) { Write::Delete(other) } else { second });
        }
        KvCall::Txn { compares: vec![compare], writes }
    }

    /// Remembers the pair that a read returned.
    pub fn saw(&mut self, call: &KvCall, outcome: &Outcome<KvReply>) {
        if let (KvCall::Get { key }, Outcome::Done(KvReply { found, .. })) = (call, outcome) {
            self.seen.insert(key.clone(), found[0].clone());
        }
    }

    /// Forgets earlier reads, as after a crash of the device.
    pub fn forget(&mut self) {
        self.seen.clear();
    }
}
