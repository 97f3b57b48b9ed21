//! The program that runs in this process, as `--version` and a node's status describe it.
//!
//! Invariant: each format's number is the newest constant that its writer uses. `tests/release/formats.rs` finds
//! those that are missing, and `docs/reference/formats.md` says what each holds.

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
        ("archive", payment::archive::FILE_FORMAT.into()),
        ("backup_store", admin::backup::FORMAT),
        ("checkpoint", payment::reconcile::CHECKPOINT_FORMAT),
        ("disk", replica::identity::FORMAT),
        ("etcd_token", kvsvr::AUTH_TOKEN_FORMAT.into()),
        ("event", ticket::limits::EVENT_FORMAT),
        ("history", access::ticket_history::VERSION_WITH_PERIODS.into()),
        ("hold", payment::payout::purse::hold::FORMAT.into()),
        ("hold_sweep", payment::payout::log::SWEEPS_FORMAT.into()),
        ("installation", admin::config::INSTALLATION_FORMAT),
        ("instant_list", ticket::limits::INSTANT_LIST_FORMAT.into()),
        ("journal", ticket::journal::FORMAT.into()),
        ("key_file", ticket::keys::KEY_FILE_FORMAT.into()),
        ("last_tickets", access::LAST_TICKETS_FORMAT.into()),
        ("layout", crate::peers::layout::FORMAT),
        ("link", access::LINK_FORMAT),
        ("manifest", ticket::manifest::MANIFEST_FORMAT_DEPOSITS),
        ("open_log", payment::payout::log::OPENS_FORMAT.into()),
        ("opening", ticket::opening::NAMED_OPENING_FORMAT.into()),
        ("participants", access::participants::FORMAT.into()),
        ("payout_sums", payment::payout::sums::FORMAT.into()),
        ("placement", ticket::control::FORMAT),
        ("purse", payment::payout::purse::FORMAT.into()),
        ("queue", queue::STORED_FORMAT.into()),
        ("raft_log", replica::codec::FORMAT.into()),
        ("record", ticket::control::FORMAT),
        ("rejection", payment::rejection::FORMAT.into()),
        ("request_details", admin::security::details::DETAILS_FORMAT),
        ("report", payment::reconcile::report::FORMAT),
        ("row", payment::row::NAMED_FORMAT.into()),
        ("sessions", ticket::limits::SESSIONS_FORMAT),
        ("traffic", access::traffic::FORMAT),
        ("slot_keys", ticket::keys::slots::FORMAT_AMENDED.into()),
        ("snapshot", kvsvr::snapshot::FORMAT.into()),
        ("store", kvsvr::machine::control::STORED_FORMAT.into()),
        ("terms", admin::money::TERMS_FORMAT),
        ("payout_log", payment::payout::log::FORMAT.into()),
        ("ticket", ticket::seal::SEAL_VERSION.into()),
        ("ticket_file", ticket::file::FILE_VERSION.into()),
        ("token", ticket::token::ALLOWANCE_VERSION.into()),
    ];
    Program {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        commit: COMMIT.get().map(|commit| (*commit).to_owned()),
        formats: formats.into_iter().map(|(name, number)| (name.to_owned(), number)).collect(),
    }
}
