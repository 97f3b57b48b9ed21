//! Stored procedures: tables of a group that only commands change, and the code that decides those commands.
//!
//! Invariants: a decision follows from command, state and witness alone. What a command does, it does once, however often
//! it arrives. What was refused once is refused in every later version (docs/adr/0029).

use std::any::Any;
use std::cell::OnceCell;
use std::error::Error;

use bytes::Bytes;

/// State of one group when its turn comes to carry out a command.
pub trait State {
    fn get(&self, key: &[u8]) -> Option<Bytes>;

    /// Returns the revision at which a key was last written. Data groups have none.
    fn revision(&self, _key: &[u8]) -> Option<i64> {
        None
    }

    /// Returns true if this is the group of a partition key.
    fn holds(&self, partition: &[u8]) -> bool;

    /// Returns the record of the system group that was named with the command, if one was and it exists.
    fn witness(&self) -> Option<&Witness> {
        None
    }
}

/// Record of the system group in an entry of a data group. A server has read it, after the commands had arrived.
pub struct Witness {
    pub key: Bytes,
    pub value: Bytes,
    decoded: OnceCell<Box<dyn Any>>,
}

impl Witness {
    pub fn new(key: Bytes, value: Bytes) -> Witness {
        Witness { key, value, decoded: OnceCell::new() }
    }

    /// Returns what `decode` makes of it, once for all commands of the entry. `None` if it was decoded as another type.
    pub fn decoded<T: 'static>(&self, decode: fn(&Witness) -> T) -> Option<&T> {
        self.decoded.get_or_init(|| Box::new(decode(self))).downcast_ref()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Decision {
    pub writes: Vec<(Bytes, Bytes)>,
    pub answer: Bytes,
}

type Decide = fn(&dyn State, &Bytes) -> Result<Decision, Box<dyn Error>>;

/// One procedure and its tables.
#[derive(Clone, Copy)]
pub struct Procedure {
    /// Beginnings of the keys that nothing else writes.
    pub tables: &'static [&'static [u8]],
    /// Decides a command. The error tells its sender why it is refused; then nothing is written.
    pub decide: Decide,
}

impl Procedure {
    /// Knows no command, and has no tables.
    pub const NONE: Procedure =
        Procedure { tables: &[], decide: |_, _| Err("this group takes no commands".into()) };
}
