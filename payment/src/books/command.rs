//! Commands that change the books, encoded as they are sent to data groups and stored in their logs.
//!
//! ```text
//!   1 settle    reason 1 | opening        an opening; the reason why it earns nothing, 0 if there is none
//!   2 keep      body                      a queue message that is not an opening
//!   3 finish    reason 1 | packet 12 | row      this pending row is credited, or rejected for a reason
//!   4 preload   fen 8 | packet 12         the packet is credited as it settles
//!   5 fund      fen 8 | tag 4 | batch 2   a sponsor's money comes in
//!   6 refund    tag 4 | batch 2           refunds what a group has left; sent to every group
//!   8 purge     body                      a dead letter is about to leave the queue
//!   9 reinstate opening                   an opening settled as a duplicate replaces a rejected row
//!  16 adjust    switch 8 | fen 8 | tag 4 | batch 2     the batch's deposit after this switch of the plan
//! ```
//! The first byte also identifies the format. A command whose encoding changes gets a new number, unless no
//! version reads the logs with the old encoding (docs/design/money.md). Openings and rows have their own
//! format numbers. Those with a user name enter no log until every node can read them (`names`).
//!
//! Invariant: a command decodes exactly as it was written, or fails to decode.

use bytes::Bytes;
use kvsvr::route::data_group;
use ticket::id::{BatchId, BuildId, PacketId};
use ticket::money::Fen;
use ticket::opening::Opening;

use crate::keyspace::{self, BuildTag, Deposit, parts};
use crate::row::{Reason, Row};

/// Numbers and names of the kinds of commands. 10 to 15 and 19 to 22 are about purses (`purse/command.rs`).
pub const KINDS: [(u8, &str); 20] = [
    (1, "settle"),
    (2, "keep"),
    (3, "finish"),
    (4, "preload"),
    (5, "fund"),
    (6, "refund"),
    (8, "purge"),
    (9, "reinstate"),
    (10, "release"),
    (11, "order"),
    (12, "conclude"),
    (13, "note"),
    (14, "request"),
    (15, "lapse"),
    (16, "adjust"),
    (18, "erase"),
    (19, "reduce"),
    (20, "correct"),
    (21, "recover"),
    (22, "review"),
];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Command {
    Settle(Opening, Option<Reason>),
    Keep(Bytes),
    Finish(Row, Option<Reason>),
    Preload(PacketId, Fen),
    Fund(BuildTag, BatchId, Fen),
    Adjust(BuildTag, BatchId, Deposit),
    Refund(BuildTag, BatchId),
    Purge(Bytes),
    Reinstate(Opening),
}

/// Returns true for a command that preloads a packet of this build.
pub fn preloads(command: &Bytes, build: BuildId) -> bool {
    matches!(Command::decode(command), Some(Command::Preload(packet, _)) if packet.build_tag == build.tag())
}

/// Returns true for a command that finishes or reinstates a packet of this build.
pub fn credits(command: &Bytes, build: BuildId) -> bool {
    match Command::decode(command) {
        Some(Command::Finish(Row { packet, .. }, _) | Command::Reinstate(Opening { packet, .. })) => {
            packet.build_tag == build.tag()
        }
        _ => false,
    }
}

/// Returns the tag of the build that a command refunds; `None` for any other command.
pub fn refunds(command: &Bytes) -> Option<BuildTag> {
    match Command::decode(command)? {
        Command::Refund(tag, _) => Some(tag),
        _ => None,
    }
}

impl Command {
    pub fn encode(&self) -> Bytes {
        let code = |reason: Option<Reason>| reason.map_or(0, |reason| reason as u8);
        let bytes = match self {
            Command::Settle(opening, reason) => [&[1, code(*reason)][..], &opening.encode()].concat(),
            Command::Keep(body) => [&[2u8][..], &body[..]].concat(),
            Command::Finish(row, reason) => {
                [&[3, code(*reason)][..], &row.packet.to_bytes(), &row.encode()].concat()
            }
            Command::Preload(packet, amount) => {
                [&[4u8][..], &amount.get().to_be_bytes(), &packet.to_bytes()].concat()
            }
            Command::Fund(tag, batch, amount) => {
                [&[5u8][..], &amount.get().to_be_bytes(), tag, &batch.0.to_be_bytes()].concat()
            }
            Command::Adjust(tag, batch, Deposit { fen, switch }) => {
                [&[16u8][..], &switch.to_be_bytes(), &fen.to_be_bytes(), tag, &batch.0.to_be_bytes()].concat()
            }
            Command::Refund(tag, batch) => [&[6u8][..], tag, &batch.0.to_be_bytes()].concat(),
            Command::Purge(body) => [&[8u8][..], &body[..]].concat(),
            Command::Reinstate(opening) => [&[9u8][..], &opening.encode()].concat(),
        };
        bytes.into()
    }

    pub fn decode(command: &Bytes) -> Option<Command> {
        let current = |code: u8| Reason::from_u8(code).filter(|reason| !reason.is_retired());
        let reason = |code: u8| if code == 0 { Some(None) } else { current(code).map(Some) };
        let batch = |batch| BatchId(u16::from_be_bytes(batch));
        Some(match command.first()? {
            1 => {
                let (code, opening) = command[1..].split_first()?;
                Command::Settle(Opening::decode(opening).ok()?, reason(*code)?)
            }
            2 => Command::Keep(command.slice(1..)),
            3 => {
                let ([code], packet) = parts::<1, 12>(&[3], command.get(..14)?)?;
                let row = Row::decode(PacketId::from_bytes(packet), &command[14..]).ok()?;
                let [_, rejected_for] = row.state.to_bytes();
                reason(rejected_for)?;
                Command::Finish(row, reason(code)?)
            }
            4 => {
                let (fen, packet) = parts::<8, 12>(&[4], command)?;
                Command::Preload(PacketId::from_bytes(packet), Fen::new(u64::from_be_bytes(fen)))
            }
            5 => {
                let (fen, [t0, t1, t2, t3, b0, b1]) = parts::<8, 6>(&[5], command)?;
                Command::Fund([t0, t1, t2, t3], batch([b0, b1]), Fen::new(u64::from_be_bytes(fen)))
            }
            6 => {
                let (tag, of) = parts::<4, 2>(&[6], command)?;
                Command::Refund(tag, batch(of))
            }
            16 => {
                let (numbers, [t0, t1, t2, t3, b0, b1]) = parts::<16, 6>(&[16], command)?;
                let (switch, fen) = parts::<8, 8>(&[], &numbers)?;
                let deposit = Deposit { fen: u64::from_be_bytes(fen), switch: u64::from_be_bytes(switch) };
                Command::Adjust([t0, t1, t2, t3], batch([b0, b1]), deposit)
            }
            8 => Command::Purge(command.slice(1..)),
            9 => Command::Reinstate(Opening::decode(&command[1..]).ok()?),
            _ => return None,
        })
    }

    /// Returns the partition key whose group carries the command out; `None` if every group does.
    pub fn partition(&self) -> Option<Bytes> {
        let place = match self {
            Command::Settle(Opening { packet, .. }, _)
            | Command::Reinstate(Opening { packet, .. })
            | Command::Finish(Row { packet, .. }, _)
            | Command::Preload(packet, _) => keyspace::row(*packet),
            Command::Keep(body) => keyspace::undecodable(body),
            Command::Purge(body) => Opening::decode(body)
                .map_or_else(|_| keyspace::undecodable(body), |opening| keyspace::row(opening.packet)),
            Command::Fund(tag, batch, _) | Command::Adjust(tag, batch, _) => keyspace::fund(*tag, *batch),
            Command::Refund(..) => return None,
        };
        Some(place.partition)
    }

    /// Returns the encoded command once for each of the `groups` that must execute it.
    pub fn calls(&self, groups: u32) -> impl Iterator<Item = (u32, Bytes)> + use<> {
        let bytes = self.encode();
        let only = self.partition().map(|partition| data_group(&partition, groups));
        only.map_or(0..groups, |group| group..group + 1).map(move |group| (group, bytes.clone()))
    }
}

#[cfg(test)]
mod tests {
    use data_encoding::HEXLOWER;

    use super::*;
    use crate::testing::build::TestBuild;

    #[test]
    fn the_bytes_of_commands_are_frozen() {
        let tag = [1, 2, 3, 4];
        let batch = BatchId(5);
        let packet = PacketId { build_tag: tag, batch, serial: 6 };
        let opening = TestBuild::new().opening(1, 2);
        let row = Row { packet, ..Row::of(&opening, crate::row::RowState::Pending) };
        let stored = HEXLOWER.encode(&row.encode());
        let settled = [&[1u8, 7][..], &opening.encode()].concat();
        for (command, bytes) in [
            (Command::Settle(opening, Some(Reason::Forged)), HEXLOWER.encode(&settled)),
            (Command::Reinstate(opening), format!("09{}", HEXLOWER.encode(&opening.encode()))),
            (Command::Keep("ab".into()), "026162".to_owned()),
            (Command::Purge("ab".into()), "086162".to_owned()),
            (Command::Finish(row.clone(), None), format!("0300010203040005000000000006{stored}")),
            (Command::Finish(row, Some(Reason::Refused)), format!("0309010203040005000000000006{stored}")),
            (
                Command::Preload(packet, Fen::new(258)),
                "040000000000000102010203040005000000000006".to_owned(),
            ),
            (Command::Fund(tag, batch, Fen::new(258)), "050000000000000102010203040005".to_owned()),
            (
                Command::Adjust(tag, batch, Deposit { fen: 258, switch: 3 }),
                "1000000000000000030000000000000102010203040005".to_owned(),
            ),
            (Command::Refund(tag, batch), "06010203040005".to_owned()),
        ] {
            let encoded = command.encode();
            assert_eq!(HEXLOWER.encode(&encoded), bytes);
            assert_eq!(Command::decode(&encoded).as_ref(), Some(&command));
            let (_, kind) = KINDS.into_iter().find(|(number, _)| *number == encoded[0]).expect("a kind");
            assert!(format!("{command:?}").to_lowercase().starts_with(kind), "{command:?} is no {kind}");
            let keeps = matches!(command, Command::Keep(_) | Command::Purge(_));
            assert!(keeps || Command::decode(&encoded.slice(..encoded.len() - 1)).is_none(), "{command:?}");
        }
        assert_eq!(Command::decode(&Bytes::from_static(&[10, 1])), None);
        assert_eq!(Command::decode(&Bytes::new()), None);
    }
}
