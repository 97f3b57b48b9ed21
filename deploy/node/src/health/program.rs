//! The program that runs in this process, as `--version` and a node's status describe it.
//!
//! Invariant: each format's number is the newest constant that its writer uses. The manual's installation
//! page says what each format holds.

use std::sync::OnceLock;

use admin::api::program::Program;

static COMMIT: OnceLock<&str> = OnceLock::new();

/// Records the commit of this build. The caller passes it in, so that a new commit recompiles no library.
pub fn set_commit(commit: &'static str) {
    COMMIT.get_or_init(|| commit);
}

/// Describes the program that runs.
pub fn current() -> Program {
    let formats: [(&str, u32); _] = [
        ("disk", replica::identity::FORMAT),
        ("history", access::ticket_history::VERSION_WITH_PERIODS.into()),
        ("layout", crate::cluster::layout::FORMAT),
        ("manifest", ticket::manifest::MANIFEST_FORMAT_WITH_PERIODS),
        ("opening", ticket::opening::NAMED_OPENING_FORMAT.into()),
        ("queue", queue::STORED_FORMAT.into()),
        ("raft_log", replica::codec::FORMAT.into()),
        ("record", ticket::control::FORMAT),
        ("row", payment::row::NAMED_FORMAT.into()),
        ("sessions", ticket::limits::SESSIONS_FORMAT),
        ("snapshot", kvsvr::snapshot::FORMAT.into()),
        ("store", kvsvr::machine::control::STORED_FORMAT.into()),
        ("ticket", ticket::seal::SEAL_VERSION.into()),
        ("ticket_file", ticket::file::FILE_VERSION.into()),
        ("token", ticket::token::NAMED_VERSION.into()),
    ];
    Program {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        commit: COMMIT.get().map(|commit| (*commit).to_owned()),
        formats: formats.into_iter().map(|(name, number)| (name.to_owned(), number)).collect(),
    }
}
