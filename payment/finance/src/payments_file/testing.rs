//! Order ids and profiles for the tests of banks' files.

use payment::payout::id::{OrderId, PurseId};
use ticket::id::BuildId;

use crate::profile::Profile;

pub const BUILD: BuildId = BuildId([1; 16]);

pub fn order(number: u16) -> OrderId {
    PurseId::of(BUILD, &"ada".parse().expect("a login")).order(number)
}

pub fn id(number: u16) -> String {
    order(number).to_string()
}

/// Puts order ids in the places of `A`, `B` and `C` in braces.
pub fn with_ids(text: &str) -> String {
    text.replace("{A}", &id(0)).replace("{B}", &id(1)).replace("{C}", &id(2))
}

pub fn profile(text: &str) -> Profile {
    Profile::parse("bank.toml", text.as_bytes()).expect("a profile")
}
