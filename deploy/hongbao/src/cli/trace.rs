//! `hongbao user show` and `hongbao packet trace`: support's answers to "I won and got nothing". A viewer may run both.
//!
//! Invariant: what could not be looked up is said to be unknown, never taken for absent.

mod limits;
pub(super) mod packet;
pub(super) mod user;
mod words;
