//! A purse: the credits of one user in one build, and the orders that pay them.
//!
//! ```text
//!   purse     format 1 | release | lapsed 8 | requested 1 | listed 1 | place 8 | note | count 2 | orders
//!             format 2 goes on: count 2 | numbers of corrected orders, 2 each | written off 1 | write-off, if so
//!             format 3 goes on from there: hold, as in `hold.rs`
//!             format 4 goes on from format 2: held 1 | hold, if so | reversed results, as in `movement.rs`
//!   release   build 16 | login | count 2 | credits | signature 64
//!   credit    batch 2 | serial 6 | slot 2 | fen 4
//!   order     fen 8 | by file 1 | made 8 | state 1: 1 open, 2 paid, 3 refused | concluded 8, 0 while open
//!   note      kind 1: 0 none, 1 confirm, 2 blocked, 3 refused, 4 stopped; in format 2 also 5 waiting,
//!             6 failing, 7 postponed, 8 expired | text
//!   text      length 2 | UTF-8; a login is a text
//! ```
//! The signature covers the release, so a payer need not trust the store about who is owed how much.
//! A purse is written in the oldest format that fits, so that old logs replay to the same bytes.
//!
//! Invariants: credits are distinct packets. Only the last order can be open. Open and paid orders and the
//! lapsed amount never exceed the credits. Bytes that break one of these do not decode.

pub mod command;
pub mod hold;
pub mod id;
mod join;
pub mod movement;
pub mod sums;
pub(crate) mod wire;
pub mod write_off;

use std::collections::BTreeSet;

use bytes::{Buf, BufMut, Bytes};
use serde::{Deserialize, Serialize};
use ticket::id::{BuildId, PacketId, SlotNo};
use ticket::money::{self, Fen, Tally};
use ticket::sign::{Signature, SigningKey, VerifyingKey};
use ticket::user::Login;
use world::UnixMs;
use world::text::one_line;

use self::hold::Hold;
use self::id::{OrderId, PurseId};
use self::movement::Reversed;
use self::sums::Sums;
use self::wire::{get_array, get_fen, get_flag, get_text, get_time, put_count, put_text};
use self::write_off::WriteOff;

pub const FORMAT: u8 = 4;
const HELD_FORMAT: u8 = 3;
const CORRECTED_FORMAT: u8 = 2;
const FIRST_FORMAT: u8 = 1;
const DOMAIN: &str = "hongbao/release";
/// Maximum number of packets that are paid to one user in one event.
pub const CREDITS_MAX: usize = 4_096;
pub const ORDERS_MAX: usize = 4_096;
pub const NOTE_BYTES_MAX: usize = 1_024;

/// One credited packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credit {
    pub packet: PacketId,
    pub slot: SlotNo,
    #[serde(rename = "fen")]
    pub amount: Fen,
}

/// A treasurer's signed word that these packets are this user's.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Release {
    pub build: BuildId,
    pub login: Login,
    /// In the order of their release, which is the order in which they are paid.
    pub credits: Vec<Credit>,
    pub signature: Signature,
}

impl Release {
    pub fn sign(build: BuildId, login: Login, credits: Vec<Credit>, key: &SigningKey) -> Release {
        let signature = key.sign(DOMAIN, &signed_part(build, &login, &credits));
        Release { build, login, credits, signature }
    }

    pub fn is_signed_by(&self, key: &VerifyingKey) -> bool {
        key.verify(DOMAIN, &signed_part(self.build, &self.login, &self.credits), &self.signature).is_ok()
    }

    pub fn purse(&self) -> PurseId {
        PurseId::of(self.build, &self.login)
    }

    pub fn total(&self) -> Fen {
        money::sum(self.credits.iter().map(|credit| credit.amount)).expect("few amounts of 32 bits")
    }

    fn write(&self, bytes: &mut Vec<u8>) {
        bytes.put_slice(&signed_part(self.build, &self.login, &self.credits));
        bytes.put_slice(&self.signature.0);
    }

    fn read(bytes: &mut &[u8]) -> Option<Release> {
        let build = BuildId(get_array(bytes)?);
        let login = get_text(bytes)?.parse().ok()?;
        let count = usize::from(bytes.try_get_u16().ok()?);
        if !(1..=CREDITS_MAX).contains(&count) {
            return None;
        }
        let credits = (0..count).map(|_| read_credit(bytes, build)).collect::<Option<Vec<Credit>>>()?;
        let packets: BTreeSet<PacketId> = credits.iter().map(|credit| credit.packet).collect();
        let signature = Signature(get_array(bytes)?);
        (packets.len() == count).then_some(Release { build, login, credits, signature })
    }
}

fn signed_part(build: BuildId, login: &Login, credits: &[Credit]) -> Vec<u8> {
    let mut bytes = Vec::new();
    bytes.put_slice(&build.0);
    put_text(&mut bytes, &login.to_string());
    put_count(&mut bytes, credits.len());
    for Credit { packet, slot, amount } in credits {
        bytes.put_slice(&packet.to_bytes()[build.tag().len()..]);
        bytes.put_u16(slot.0);
        bytes.put_u32(u32::try_from(amount.get()).expect("a packet's amount is u24"));
    }
    bytes
}

fn read_credit(bytes: &mut &[u8], build: BuildId) -> Option<Credit> {
    let packet = [&build.tag()[..], &get_array::<8>(bytes)?].concat();
    let packet = PacketId::from_bytes(packet.try_into().ok()?);
    let slot = SlotNo(bytes.try_get_u16().ok()?);
    let amount = Fen::new(bytes.try_get_u32().ok()?.into());
    (!amount.is_zero()).then_some(Credit { packet, slot, amount })
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OrderState {
    /// The back end has given no final answer. The money may have left.
    Open,
    Paid,
    /// The back end has recorded this id as finally failed. The money is owed again.
    Refused,
}

/// One payment to a purse's user.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    /// Once the order is paid, the amount that the back end reported.
    #[serde(rename = "fen")]
    pub amount: Fen,
    /// True for an order of `payout export`, which no payer sends.
    pub by_file: bool,
    pub made_ms: UnixMs,
    pub state: OrderState,
    pub concluded_ms: Option<UnixMs>,
}

impl Order {
    fn write(&self, bytes: &mut Vec<u8>) {
        bytes.put_u64(self.amount.get());
        bytes.put_u8(self.by_file.into());
        bytes.put_u64(self.made_ms.0);
        bytes.put_u8(match self.state {
            OrderState::Open => 1,
            OrderState::Paid => 2,
            OrderState::Refused => 3,
        });
        bytes.put_u64(self.concluded_ms.unwrap_or_default().0);
    }

    fn read(bytes: &mut &[u8]) -> Option<Order> {
        let amount = get_fen(bytes)?;
        let by_file = get_flag(bytes)?;
        let made_ms = get_time(bytes)?;
        let state = match bytes.try_get_u8().ok()? {
            1 => OrderState::Open,
            2 => OrderState::Paid,
            3 => OrderState::Refused,
            _ => return None,
        };
        let concluded_ms = Some(get_time(bytes)?).filter(|_| state != OrderState::Open);
        Some(Order { amount, by_file, made_ms, state, concluded_ms })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NoteKind {
    /// The user has to confirm the open order. The text is what the app hands to the back end's dialogue.
    Confirm,
    /// The back end cannot pay this user now, and has no record of the open order.
    Blocked,
    /// The back end refused the last order.
    Refused,
    /// The purse disagrees with its signature or with the back end, and a person has to look.
    Stopped,
    /// The back end has accepted the open order, and has not decided.
    Waiting,
    /// The back end keeps giving no valid answer about the open order.
    Failing,
    /// Payers have put the payment off, as they do at a daily limit.
    Postponed,
    /// The back end had no record of the open order when no request for it could arrive any more.
    Expired,
}

impl NoteKind {
    /// Returns true if the back end has said that it has accepted the open order, and so may still pay it.
    pub fn is_with_back_end(self) -> bool {
        matches!(self, NoteKind::Waiting | NoteKind::Confirm)
    }

    /// Returns true if the first format of a purse cannot hold this kind.
    fn needs_later_format(self) -> bool {
        matches!(self, NoteKind::Waiting | NoteKind::Failing | NoteKind::Postponed | NoteKind::Expired)
    }
}

/// The reason why a purse's money has not been paid.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Note {
    pub kind: NoteKind,
    /// Text that may come from the back end.
    pub text: String,
}

impl Note {
    /// Creates a note. A long text is cut, and control characters become spaces.
    pub fn new(kind: NoteKind, text: &str) -> Note {
        let text = &text[..text.floor_char_boundary(NOTE_BYTES_MAX)];
        Note { kind, text: one_line(text) }
    }

    fn write(note: Option<&Note>, bytes: &mut Vec<u8>) {
        bytes.put_u8(match note.map(|note| note.kind) {
            None => 0,
            Some(NoteKind::Confirm) => 1,
            Some(NoteKind::Blocked) => 2,
            Some(NoteKind::Refused) => 3,
            Some(NoteKind::Stopped) => 4,
            Some(NoteKind::Waiting) => 5,
            Some(NoteKind::Failing) => 6,
            Some(NoteKind::Postponed) => 7,
            Some(NoteKind::Expired) => 8,
        });
        put_text(bytes, note.map_or("", |note| &note.text));
    }

    fn read(bytes: &mut &[u8]) -> Option<Option<Note>> {
        let kind = bytes.try_get_u8().ok()?;
        let text = get_text(bytes).filter(|text| text.len() <= NOTE_BYTES_MAX)?.to_owned();
        let kind = match kind {
            0 => return text.is_empty().then_some(None),
            1 => NoteKind::Confirm,
            2 => NoteKind::Blocked,
            3 => NoteKind::Refused,
            4 => NoteKind::Stopped,
            5 => NoteKind::Waiting,
            6 => NoteKind::Failing,
            7 => NoteKind::Postponed,
            8 => NoteKind::Expired,
            _ => return None,
        };
        Some(Some(Note { kind, text }))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Purse {
    pub release: Release,
    /// All orders so far, by their number.
    pub orders: Vec<Order>,
    /// Numbers of the orders whose result a bank's later answer has changed.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub corrected: BTreeSet<u16>,
    /// The results that corrections have replaced. Version 0.3.0 kept none.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub reversed: BTreeSet<Reversed>,
    /// Money that a lost cluster paid for packets which the restored books lack.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub write_off: Option<WriteOff>,
    #[serde(rename = "lapsed_fen")]
    pub lapsed: Fen,
    /// True if the user or a treasurer has asked for the next order.
    pub is_requested: bool,
    pub note: Option<Note>,
    /// The user's hold, which allows no new order.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold: Option<Hold>,
    /// The purse's place in its group's list of purses with work; `None` if all its money is paid or lapsed.
    #[serde(skip)]
    pub place: Option<u64>,
}

impl Purse {
    /// Creates a purse without orders.
    pub fn new(release: Release) -> Purse {
        Purse {
            release,
            orders: Vec::new(),
            corrected: BTreeSet::new(),
            reversed: BTreeSet::new(),
            write_off: None,
            lapsed: Fen::ZERO,
            is_requested: false,
            note: None,
            hold: None,
            place: None,
        }
    }

    pub fn id(&self) -> PurseId {
        self.release.purse()
    }

    pub fn next_number(&self) -> u16 {
        u16::try_from(self.orders.len()).expect("a purse has at most ORDERS_MAX orders")
    }

    pub fn open_order(&self) -> Option<(OrderId, &Order)> {
        let order = self.orders.last().filter(|order| order.state == OrderState::Open)?;
        Some((self.id().order(self.next_number() - 1), order))
    }

    pub fn note_kind(&self) -> Option<NoteKind> {
        self.note.as_ref().map(|note| note.kind)
    }

    /// Returns the most that orders may pay without a credit, and that is not set off against later ones.
    pub fn unbacked(&self) -> Fen {
        let credits = self.release.credits.iter().map(|credit| (credit.slot, credit.amount));
        self.write_off.as_ref().map_or(Fen::ZERO, |write_off| write_off.unbacked(credits))
    }

    /// Returns the part of the paid orders that no credit backs. A payment that has come back is none of them.
    pub fn written_off(&self) -> Fen {
        let paid = self.orders.iter().filter(|order| order.state == OrderState::Paid);
        self.unbacked().min(money::sum(paid.map(|order| order.amount)).unwrap_or(Fen::MAX))
    }

    /// Returns true if finance has signed the credits, and the write-off if there is one.
    pub fn is_signed_by(&self, key: &VerifyingKey) -> bool {
        self.release.is_signed_by(key)
            && self.write_off.iter().all(|write_off| write_off.is_signed_by(self.id(), key))
    }

    pub fn sums(&self) -> Sums {
        self.checked_sums().expect("a purse spends no more than its credits")
    }

    /// Returns what the purse owes, if its user is held.
    pub fn held(&self) -> Tally {
        let fen = if self.hold.is_some() { self.sums().owed } else { Fen::ZERO };
        Tally { count: u64::from(!fen.is_zero()), fen }
    }

    /// Returns the sums; `None` if orders and lapsed money exceed the credits.
    pub(crate) fn checked_sums(&self) -> Option<Sums> {
        let in_state = |state| self.orders.iter().filter(move |order| order.state == state);
        let sending = money::sum(in_state(OrderState::Open).map(|order| order.amount))?;
        let paid = money::sum(in_state(OrderState::Paid).map(|order| order.amount))?;
        let paid = paid.checked_sub(self.unbacked()).unwrap_or(Fen::ZERO);
        let released = self.release.total();
        let owed = released.checked_sub(money::sum([sending, paid, self.lapsed])?)?;
        let open_orders = in_state(OrderState::Open).count() as u64;
        Some(Sums { released, owed, sending, paid, lapsed: self.lapsed, purses: 1, open_orders })
    }

    /// Divides the purse's money among its packets. The oldest are paid first, and the newest lapse first.
    pub fn shares(&self) -> Vec<(Credit, Sums)> {
        let Sums { mut paid, mut sending, mut owed, mut lapsed, .. } = self.sums();
        let share = |credit: &Credit| {
            let mut left = credit.amount.get();
            let mut take = |from: &mut Fen| {
                let taken = left.min(from.get());
                left -= taken;
                *from = Fen::new(from.get() - taken);
                Fen::new(taken)
            };
            let share = Sums {
                released: credit.amount,
                paid: take(&mut paid),
                sending: take(&mut sending),
                owed: take(&mut owed),
                lapsed: take(&mut lapsed),
                ..Sums::default()
            };
            assert!(share.is_balanced(), "the money of packet {} does not add up", credit.packet);
            (*credit, share)
        };
        self.release.credits.iter().map(share).collect()
    }

    /// Returns the oldest format that can hold this purse.
    fn format(&self) -> u8 {
        let has_new_note = self.note_kind().is_some_and(NoteKind::needs_later_format);
        if !self.reversed.is_empty() {
            FORMAT
        } else if self.hold.is_some() {
            HELD_FORMAT
        } else if has_new_note || !self.corrected.is_empty() || self.write_off.is_some() {
            CORRECTED_FORMAT
        } else {
            FIRST_FORMAT
        }
    }

    pub fn encode(&self) -> Bytes {
        let mut bytes = Vec::new();
        bytes.put_u8(self.format());
        self.release.write(&mut bytes);
        bytes.put_u64(self.lapsed.get());
        bytes.put_u8(self.is_requested.into());
        bytes.put_u8(self.place.is_some().into());
        bytes.put_u64(self.place.unwrap_or(0));
        Note::write(self.note.as_ref(), &mut bytes);
        put_count(&mut bytes, self.orders.len());
        self.orders.iter().for_each(|order| order.write(&mut bytes));
        if self.format() >= CORRECTED_FORMAT {
            put_count(&mut bytes, self.corrected.len());
            self.corrected.iter().for_each(|number| bytes.put_u16(*number));
            bytes.put_u8(self.write_off.is_some().into());
            self.write_off.iter().for_each(|write_off| write_off.write(&mut bytes));
        }
        if self.format() == FORMAT {
            bytes.put_u8(self.hold.is_some().into());
        }
        self.hold.iter().for_each(|hold| hold.write(&mut bytes));
        if self.format() == FORMAT {
            Reversed::write_all(&self.reversed, &mut bytes);
        }
        bytes.into()
    }

    pub fn decode(bytes: &[u8]) -> Option<Purse> {
        let (&format, mut bytes) = bytes.split_first()?;
        let release = Release::read(&mut bytes)?;
        let lapsed = get_fen(&mut bytes)?;
        let is_requested = get_flag(&mut bytes)?;
        let is_listed = get_flag(&mut bytes)?;
        let place = Some(bytes.try_get_u64().ok()?).filter(|_| is_listed);
        let note = Note::read(&mut bytes)?;
        let count = bytes.try_get_u16().ok().filter(|count| usize::from(*count) <= ORDERS_MAX)?;
        let orders = (0..count).map(|_| Order::read(&mut bytes)).collect::<Option<Vec<Order>>>()?;
        if orders.iter().rev().skip(1).any(|order| order.state == OrderState::Open) {
            return None;
        }
        let corrections = if format >= CORRECTED_FORMAT { bytes.try_get_u16().ok()? } else { 0 };
        let numbers = (0..corrections).map(|_| bytes.try_get_u16().ok().filter(|number| *number < count));
        let corrected = numbers.collect::<Option<BTreeSet<u16>>>()?;
        let is_written_off = format >= CORRECTED_FORMAT && get_flag(&mut bytes)?;
        let write_off = if is_written_off { Some(WriteOff::read(&mut bytes)?) } else { None };
        let is_held = format == HELD_FORMAT || (format == FORMAT && get_flag(&mut bytes)?);
        let hold = if is_held { Some(Hold::read(&mut bytes)?) } else { None };
        let reversed = if format == FORMAT { Reversed::read_all(&mut bytes)? } else { BTreeSet::new() };
        if !bytes.is_empty() || reversed.iter().any(|result| !corrected.contains(&result.order)) {
            return None;
        }
        let purse = Purse {
            release,
            orders,
            corrected,
            reversed,
            write_off,
            lapsed,
            is_requested,
            note,
            hold,
            place,
        };
        if purse.format() != format {
            return None;
        }
        purse.checked_sums().map(|_| purse)
    }
}

#[cfg(test)]
mod tests;
