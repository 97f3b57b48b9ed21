//! Commands that change a purse, encoded as they are sent to data groups and stored in their logs.
//!
//! ```text
//!   10 release    release                                     the purse's credits, with new ones at the end
//!   11 order      purse 15 | number 2 | fen 8 | by file 1 | time 8
//!   12 conclude   purse 15 | number 2 | time 8 | 1 paid, fen 8; or 2 refused, text
//!   13 note       purse 15 | orders 2 | note                  the reason why nothing moves, or none
//!   14 request    purse 15 | number 2                         the user or a treasurer asks for this order now
//!   15 lapse      purse 15 | fen 8                            the lapsed total, which leaves nothing owed
//! ```
//! The numbers continue those of `books/command.rs`. Release and note are drawn in `purse.rs`.
//!
//! Invariant: each command names a total or a number, never a change, so it is safe to repeat.

use bytes::Bytes;
use ticket::money::Fen;
use world::UnixMs;

use super::id::{OrderId, PURSE_ID_LEN, PurseId};
use super::wire::{Reader, Writer};
use super::{NOTE_BYTES_MAX, Note, NoteKind, Release};

const RELEASE: u8 = 10;
const ORDER: u8 = 11;
const CONCLUDE: u8 = 12;
const NOTE: u8 = 13;
const REQUEST: u8 = 14;
const LAPSE: u8 = 15;

const PAID: u8 = 1;
const REFUSED: u8 = 2;

/// A back end's final answer about an order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Conclusion {
    Paid(Fen),
    /// With the reason.
    Refused(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PurseCommand {
    Release(Release),
    /// Stores an order. The books answer with the purse, which has another amount if another payer was first.
    Order {
        id: OrderId,
        amount: Fen,
        by_file: bool,
        at: UnixMs,
    },
    Conclude {
        id: OrderId,
        conclusion: Conclusion,
        at: UnixMs,
    },
    /// Replaces the note, if the purse still has this number of orders and is not concluded.
    Note {
        purse: PurseId,
        orders: u16,
        note: Option<Note>,
    },
    /// Asks payers to look at the open order with this id, or to make the next one.
    Request(OrderId),
    Lapse {
        purse: PurseId,
        total: Fen,
    },
}

impl PurseCommand {
    /// Returns true if these bytes are meant as a command about a purse.
    pub fn is_meant(command: &[u8]) -> bool {
        matches!(command.first(), Some(RELEASE..=LAPSE))
    }

    pub fn purse(&self) -> PurseId {
        match self {
            PurseCommand::Release(release) => release.purse(),
            PurseCommand::Order { id, .. }
            | PurseCommand::Conclude { id, .. }
            | PurseCommand::Request(id) => id.purse,
            PurseCommand::Note { purse, .. } | PurseCommand::Lapse { purse, .. } => *purse,
        }
    }

    pub fn encode(&self) -> Bytes {
        let mut writer = Writer::default();
        let mut begin = |kind: u8, id: OrderId| {
            writer.u8(kind);
            writer.bytes(&id.purse.to_bytes());
            writer.u16(id.number);
        };
        match self {
            PurseCommand::Release(release) => {
                writer.u8(RELEASE);
                release.write(&mut writer);
            }
            PurseCommand::Order { id, amount, by_file, at } => {
                begin(ORDER, *id);
                writer.fen(*amount);
                writer.u8((*by_file).into());
                writer.time(*at);
            }
            PurseCommand::Conclude { id, conclusion, at } => {
                begin(CONCLUDE, *id);
                writer.time(*at);
                conclusion.write(&mut writer);
            }
            PurseCommand::Note { purse, orders, note } => {
                begin(NOTE, purse.order(*orders));
                Note::write(note.as_ref(), &mut writer);
            }
            PurseCommand::Request(id) => begin(REQUEST, *id),
            PurseCommand::Lapse { purse, total } => {
                writer.u8(LAPSE);
                writer.bytes(&purse.to_bytes());
                writer.fen(*total);
            }
        }
        writer.0.into()
    }

    pub fn decode(command: &[u8]) -> Option<PurseCommand> {
        let mut reader = Reader(command);
        let kind = reader.u8()?;
        if kind == RELEASE {
            let release = Release::read(&mut reader)?;
            return reader.end(PurseCommand::Release(release));
        }
        let purse = PurseId::from_bytes(&reader.array::<PURSE_ID_LEN>()?)?;
        let command = match kind {
            ORDER => PurseCommand::Order {
                id: purse.order(reader.u16()?),
                amount: reader.fen()?,
                by_file: reader.flag()?,
                at: reader.time()?,
            },
            CONCLUDE => PurseCommand::Conclude {
                id: purse.order(reader.u16()?),
                at: reader.time()?,
                conclusion: Conclusion::read(&mut reader)?,
            },
            NOTE => PurseCommand::Note { purse, orders: reader.u16()?, note: Note::read(&mut reader)? },
            REQUEST => PurseCommand::Request(purse.order(reader.u16()?)),
            LAPSE => PurseCommand::Lapse { purse, total: reader.fen()? },
            _ => return None,
        };
        reader.end(command)
    }
}

impl Conclusion {
    fn write(&self, writer: &mut Writer) {
        match self {
            Conclusion::Paid(amount) => {
                writer.u8(PAID);
                writer.fen(*amount);
            }
            Conclusion::Refused(reason) => {
                writer.u8(REFUSED);
                writer.text(&Note::new(NoteKind::Refused, reason).text);
            }
        }
    }

    fn read(reader: &mut Reader<'_>) -> Option<Conclusion> {
        match reader.u8()? {
            PAID => reader.fen().map(Conclusion::Paid),
            REFUSED => {
                let reason = reader.text().filter(|reason| reason.len() <= NOTE_BYTES_MAX)?;
                Some(Conclusion::Refused(reason.to_owned()))
            }
            _ => None,
        }
    }
}
