//! Stored procedures. A procedure owns tables of a group that only its commands can change, and it decides
//! the effect of each command.
//!
//! Invariants: a decision depends only on the command, the state and the witness. A command takes effect
//! once, however often it arrives. A logged command that was rejected is rejected by every later release,
//! because members replay their logs and must reach the same state.

use std::any::Any;
use std::array::TryFromSliceError;
use std::cell::OnceCell;
use std::error::Error;

use bytes::Bytes;

/// A stored balance: `None` if its key is absent, and an error unless its value is a big-endian `i64`.
pub type Balance = Result<Option<i64>, TryFromSliceError>;

pub(crate) fn decode_balance(value: Option<Bytes>) -> Balance {
    value.map(|value| value[..].try_into().map(i64::from_be_bytes)).transpose()
}

/// The state of one group at the moment when it applies a command.
pub trait State {
    fn get(&self, key: &[u8]) -> Option<Bytes>;

    /// Reads a key that is unlikely to be read again soon, so that it takes no room in the read cache.
    fn get_uncached(&self, key: &[u8]) -> Option<Bytes> {
        self.get(key)
    }

    /// Reads one of [`Decision::balances`].
    fn balance(&self, key: &[u8]) -> Balance {
        decode_balance(self.get(key))
    }

    /// Returns the revision at which a key was last written. Data groups have none.
    fn revision(&self, _key: &[u8]) -> Option<i64> {
        None
    }

    /// Returns true if this group stores the given partition key.
    fn holds(&self, partition: &[u8]) -> bool;

    /// Returns the record of the system group that the request named, if it named one and the record exists.
    fn witness(&self) -> Option<&Witness> {
        None
    }
}

/// A record of the system group that is copied into a data group's log entry. The server read it after the
/// commands arrived.
pub struct Witness {
    pub key: Bytes,
    pub value: Bytes,
    decoded: OnceCell<Box<dyn Any>>,
}

impl Witness {
    pub fn new(key: Bytes, value: Bytes) -> Witness {
        Witness { key, value, decoded: OnceCell::new() }
    }

    /// Decodes the record once for all commands of the entry. Returns `None` if it was already decoded as
    /// another type.
    pub fn decoded<T: 'static>(&self, decode: fn(&Witness) -> T) -> Option<&T> {
        self.decoded.get_or_init(|| Box::new(decode(self))).downcast_ref()
    }
}

/// The writes of an accepted command, and the result for its sender.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Decision {
    pub writes: Vec<(Bytes, Bytes)>,
    /// New values of numbers that many commands change; only for data groups. A group writes each once for all
    /// commands of a request, so read these keys only with [`State::balance`], and never name them in `writes`
    /// or `deletes`.
    pub balances: Vec<(Bytes, i64)>,
    /// Keys that are deleted after the writes.
    pub deletes: Vec<Bytes>,
    /// Prefixes whose keys are all deleted, before the writes. Only the procedure of a data group may name
    /// any, and only rarely: each one slows reads until the engine is compacted.
    pub emptied: Vec<Bytes>,
    pub answer: Bytes,
}

impl Decision {
    /// Creates a decision that deletes nothing.
    pub fn new(writes: Vec<(Bytes, Bytes)>, answer: Bytes) -> Decision {
        Decision { writes, answer, ..Decision::default() }
    }
}

type Decide = fn(&dyn State, &Bytes) -> Result<Decision, Box<dyn Error>>;

/// One procedure and its tables.
#[derive(Clone, Copy)]
pub struct Procedure {
    /// Prefixes of the keys that only this procedure may write.
    pub tables: &'static [&'static [u8]],
    /// The function that decides a command. An error rejects the command, writes nothing, and is returned to
    /// the sender.
    pub decide: Decide,
}

impl Procedure {
    /// A procedure without commands or tables.
    pub const NONE: Procedure = Procedure {
        tables: &[],
        decide: |_, _| Err("this group has no procedure, so it accepts no commands".into()),
    };
}
