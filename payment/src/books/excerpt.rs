//! Reduces the key list in a log entry to the keys that the entry's openings use. A whole list has up to 65,535
//! keys, and every member would store and parse it with each entry.
//!
//! Invariant: the books decide every command of the entry as they would with the whole list.

use std::collections::BTreeSet;

use bytes::Bytes;
use kvsvr::api::KeyValue;
use ticket::control::{KEY_LIST_PREFIX, encode};
use ticket::id::KeyId;
use ticket::keys::KeyList;

use super::{Command, parse_keys};

/// A maker of excerpts, which keeps the last list that it has parsed.
#[derive(Default)]
pub struct KeyExcerpts {
    last: Option<(Bytes, KeyList)>,
}

impl KeyExcerpts {
    /// Returns the witness for these commands. A record that is not a readable key list stays as it is.
    pub fn excerpt<'c>(&mut self, witness: KeyValue, commands: impl Iterator<Item = &'c Bytes>) -> KeyValue {
        if !witness.key.starts_with(KEY_LIST_PREFIX.as_bytes()) {
            return witness;
        }
        let Some(list) = self.parse(&witness.value) else { return witness };
        let key_of = |command: &Bytes| match Command::decode(command)? {
            Command::Settle(opening, _) => Some(opening.key),
            _ => None,
        };
        let used: BTreeSet<KeyId> = commands.filter_map(key_of).collect();
        let listed = |keys: &BTreeSet<KeyId>| keys.intersection(&used).copied().collect();
        let excerpt = KeyList {
            whitelist: listed(&list.whitelist),
            blacklist: listed(&list.blacklist),
            nodes: list.nodes.clone(),
            ..KeyList::none()
        };
        KeyValue { value: encode(&excerpt).into(), ..witness }
    }

    fn parse(&mut self, value: &Bytes) -> Option<&KeyList> {
        if self.last.as_ref().is_none_or(|(parsed, _)| parsed != value) {
            self.last = parse_keys(value).map(|list| (value.clone(), list));
        }
        self.last.as_ref().map(|(_, list)| list)
    }
}

#[cfg(test)]
mod tests {
    use ticket::control::{EVENT_KEY, key_list_key};
    use ticket::id::BuildId;

    use super::*;
    use crate::testing::build::TestBuild;

    fn record(key: String, list: &KeyList) -> KeyValue {
        KeyValue { key: key.into(), value: encode(list).into(), ..KeyValue::default() }
    }

    fn settle(key: u16) -> Bytes {
        let mut packets = TestBuild::new().packets.into_iter();
        let opening = packets.find(|packet| packet.key == KeyId(key)).expect("a packet under that key");
        Command::Settle(opening, None).encode()
    }

    #[test]
    fn an_excerpt_has_only_the_keys_of_its_openings_and_follows_the_list() {
        let mut excerpts = KeyExcerpts::default();
        let commands = [settle(1), settle(2), settle(3), Bytes::from_static(b"no command")];
        let mut list = KeyList::all(20_000);
        list.whitelist.remove(&KeyId(2));
        let mut expected = KeyList { whitelist: [1, 3].map(KeyId).into(), ..KeyList::none() };
        for _ in 0..2 {
            let witness = record(key_list_key(BuildId([1; 16])), &list);
            assert_eq!(
                parse_keys(&excerpts.excerpt(witness, commands.iter()).value).as_ref(),
                Some(&expected)
            );
            list.blacklist.extend([3, 8].map(KeyId));
            list.nodes.insert("b1".parse().expect("a node"));
            expected.blacklist.insert(KeyId(3));
            expected.nodes.clone_from(&list.nodes);
        }
    }

    #[test]
    fn other_witnesses_stay_whole() {
        let other = record(EVENT_KEY.to_owned(), &KeyList::all(9));
        let damaged =
            KeyValue { key: key_list_key(BuildId([1; 16])).into(), value: "{".into(), ..other.clone() };
        for witness in [other, damaged] {
            assert_eq!(KeyExcerpts::default().excerpt(witness.clone(), [settle(3)].iter()), witness);
        }
    }
}
