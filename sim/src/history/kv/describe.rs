//! Describes KV calls, replies and changes in words, for the verdicts of oracles.

use std::fmt::{self, Display, Formatter};

use super::{Change, Compare, KvCall, KvReply, Pair, Write};

/// Describes the state of a key: its pair, or "absent".
pub(crate) fn pair_or_absent(pair: Option<&Pair>) -> String {
    pair.map_or_else(|| "absent".to_owned(), ToString::to_string)
}

/// Joins the items with commas; returns "nothing" if there are none.
pub(crate) fn joined(items: impl IntoIterator<Item = impl Display>) -> String {
    let words: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    if words.is_empty() { "nothing".to_owned() } else { words.join(", ") }
}

impl Display for Pair {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Pair { value, create_revision, mod_revision, version } = self;
        write!(f, "{value:?} (version {version}, created at {create_revision}, modified at {mod_revision})")
    }
}

impl Display for Compare {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Compare::Absent(key) => write!(f, "{key} is absent"),
            Compare::ModRevision(key, revision) => write!(f, "{key} was modified at {revision}"),
            Compare::Value(key, value) => write!(f, "{key} is {value:?}"),
        }
    }
}

impl Display for Write {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Write::Put(key, value) => write!(f, "put {key} {value:?}"),
            Write::Delete(key) => write!(f, "delete {key}"),
        }
    }
}

impl Display for KvCall {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            KvCall::Put { .. } | KvCall::Delete { .. } => f.write_str(&joined(self.writes())),
            KvCall::Get { key } => write!(f, "get {key}"),
            KvCall::Range { keys } => write!(f, "get {}", joined(keys)),
            KvCall::Txn { compares, writes } => write!(f, "if {} then {}", joined(compares), joined(writes)),
        }
    }
}

impl Display for KvReply {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let found = joined(self.found.iter().map(|pair| pair_or_absent(pair.as_ref())));
        write!(f, "{found} at revision {}", self.revision)
    }
}

impl Display for Change {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{} became {} at revision {}", self.key, pair_or_absent(self.pair.as_ref()), self.revision)
    }
}
