//! The values that a suggested command may lack, and where each comes from.
//!
//! Invariant: the reason for a step that moves money or accepts a finding always comes from the reader.

use self::Source::{Archive, Build, Proposal, Reader};

/// Words that stand for a value in a message.
pub(super) const PLACEHOLDERS: [&str; 9] =
    ["DIR", "FILE", "ID", "NEW_URL", "NODE", OTHER_BUILD, "SLOT", "TIME", "WHY"];
/// Stands for the directory of another build than the caller's.
pub(super) const OTHER_BUILD: &str = "OTHER";

/// Commands that messages only refer to when they give no arguments, as in "the directory from `plan build`".
pub(super) const NAMED_ONLY: &[&str] = &[
    "cluster init",
    "node add",
    "node remove",
    "person add",
    "person invite",
    "plan amend",
    "plan build",
    "quota",
    "resource publish",
    "rules set",
    "session check",
    "session revoke",
    "tls",
    "token issue",
];

/// The origin of a value.
#[derive(Clone, Copy)]
pub(super) enum Source {
    /// The running command's build directory, if it has one.
    Build,
    /// The running command's archive, if it has one.
    Archive,
    /// A value that is free to choose, quoted for a shell.
    Proposal(&'static str),
    /// A value that only the reader knows.
    Reader,
}

/// Rows of a command's first words, its argument, the source, and the value in words. The first match counts.
const VALUES: &[(&str, &str, Source, &str)] = &[
    ("backup init", "NEW_URL", Reader, "the new store's directory or URL"),
    ("deploy close", "--grace", Reader, "the new grace period"),
    ("event archive", "--out", Archive, "the archive's file"),
    ("key revoke", "KEYS", Reader, "the node's name"),
    ("kv log", "DIR", Reader, "the node's data directory"),
    ("kv log skip", "GROUP", Reader, "the group"),
    ("kv log skip", "INDEX", Reader, "the entry's index"),
    ("kv member replace", "--reason", Proposal("'new disk'"), "your reason"),
    ("kv rebalance", "--without", Reader, "the node's name"),
    ("node add", "NODE", Reader, "the node's name and host"),
    ("payout export", "--out", Proposal("orders.xlsx"), "the file to write"),
    ("payout extend", "--deadline", Reader, "the new deadline"),
    ("payout import", "FILE", Reader, "the bank's file"),
    ("payout show", "USER|ORDER_ID", Reader, "the id of a user or an order"),
    ("payout unhold", "USER", Reader, "the users' ids"),
    ("person token", "FILE", Proposal("new.token"), "the file to write"),
    ("plan", "DIR", Build, "the build directory"),
    ("refund", "--reference", Reader, "the bank's or your own number for it"),
    ("refund", "--sponsor", Reader, "the sponsor's id"),
    ("refund confirm", "--yuan", Reader, "the sum that is at the bank"),
    ("refund transferred", "--yuan", Reader, "the sum that was sent"),
    ("refund take-back", "--yuan", Reader, "the sum that never arrived"),
    ("resource publish", "DIR", Reader, "that version's folder"),
    ("session keys retire", "ID", Reader, "the key's id"),
    ("slot move", "--start", Reader, "the new start"),
    ("slot move", "SLOT", Reader, "the slot's id"),
    ("sponsor stop", "--slot", Reader, "the slot's id"),
    ("sponsor stop", "ID", Reader, "the sponsor's id"),
    ("tls revoke", "FILES", Reader, "the certificate's file"),
    ("user show", "ID", Reader, "the user's id"),
    ("", "--archive", Archive, "the archive's file"),
    ("", "--build", Build, "the build directory"),
    ("", "--dir", Reader, "the cluster's directory"),
    ("", "--reason", Reader, "your reason"),
    ("", "--statement", Reader, "the file from the bank or back end"),
    ("", "NODE", Reader, "the node's name"),
];

/// Returns the source and the description of an argument that the suggestion `line` lacks.
pub(super) fn find(line: &str, argument: &str) -> Option<(Source, &'static str)> {
    let row = VALUES.iter().find(|(command, name, ..)| line.starts_with(command) && *name == argument);
    row.map(|(.., source, description)| (*source, *description))
}
