//! The replicated state machines: [`control`] for the control and system groups, [`data`] for the data
//! groups. A command in the log is a format id followed by a message of `proto/kvsvr.proto`
//! ([`replica::codec::store`]).
//!
//! Invariant: the machines are pure. They take a state, a command and its log position, and return a state
//! and a reply. No assertion depends on the content of a command. A command that breaks a rule is rejected in
//! the same way on every member.

pub mod control;
pub mod data;
