//! The replicated state machines: [`control`] for group 0, [`data`] for the data groups. A command on the log
//! is a message of proto/kvsvr.proto behind a format id ([`replica::codec::store`]).
//!
//! Invariant: pure. State, command and log position in; state and reply out. No assertion depends on what a
//! command holds: what breaks a rule is refused, the same on every member.

pub mod control;
pub mod data;
