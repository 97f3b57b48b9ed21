//! The cash book of a build: how its winners are paid, what finance has paid itself, and the files for its bank.
//!
//! ```text
//!   hongbao/cash/<build>/way/<number>                        the launch writes number 0
//!   hongbao/cash/<build>/hand-list/<number>                  written before that list's file
//!   hongbao/cash/<build>/paid-by-hand[/<number>]             the first list has no number here
//!   hongbao/cash/<build>/hand-lapse
//!   hongbao/cash/<build>/transferred/<sponsor>/<digest of the reference>     only version 0.4.0 wrote these two
//!   hongbao/cash/<build>/taken-back/<sponsor>/<digest of the reference>
//!   hongbao/cash/<build>/omitted/<time of the export>
//!   hongbao/cash/<build>/unnumbered-file/<time>
//!   hongbao/cash/<build>/refund                              the date of the refund
//!   hongbao/cash/<build>/lapse/<time>                        written before that money lapses
//!   hongbao/cash/<build>/export/<time of its orders>         written before those orders
//!   hongbao/cash/<build>/file/<number>                       written before the bank file leaves the build directory
//!   hongbao/cash/<build>/copy/<number>/<time>                written before a second copy of that file
//!   hongbao/cash/<build>/overpaid/<order>, recalled/<order>
//!   hongbao/cash/<build>/checked/<time of the restore>
//! ```
//! Invariant: each entry has a key of its own and is written once, so entries are only added.
//!
//! Not here: the sponsors' money, which outlasts a build (`balance`), who may add an entry (crate `node`),
//! and the copy in the backup store (crate `treasurer`).

pub mod by_hand;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use kvsvr::api::{Kv, KvError};
use serde::{Deserialize, Serialize};
use ticket::control::decode;
use ticket::digest::Digest;
use ticket::id::{BatchId, BuildId};
use ticket::money::{Fen, Tally};
use world::UnixMs;
use world::mutant::{Mutant, armed};

use self::by_hand::{BatchSums, FIRST_LIST, HandList};
use crate::payout::file::overpaid::{BookedOverpayment, Overpayment, Overpayments};
use crate::payout::id::OrderId;
use crate::payout::mandate::Scope;
use crate::payout::settings::{Backend, DAY};
use crate::refund::Shares;

/// Time after an export in which a bank pays the file, and returns what it cannot deliver.
const RETURNED_WITHIN: Duration = DAY.saturating_mul(10);

pub fn prefix(build: BuildId) -> String {
    format!("hongbao/cash/{build}/")
}

/// The way in which an event's winners get their money.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Way {
    /// hongbao only credits them, and finance pays from a list.
    ByHand,
    #[serde(untagged)]
    Through(Backend),
}

impl Way {
    /// Returns the way of a cluster that has this back end, or none.
    pub fn of(backend: Option<Backend>) -> Way {
        backend.map_or(Way::ByHand, Way::Through)
    }

    /// Returns its name in JSON.
    pub fn code(self) -> &'static str {
        match self {
            Way::ByHand => "by_hand",
            Way::Through(backend) => backend.name(),
        }
    }
}

/// Writes the words that follow "paid".
impl fmt::Display for Way {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Way::ByHand => write!(f, "by hand"),
            Way::Through(backend) => write!(f, "through the back end {backend}"),
        }
    }
}

/// A sum that treasurers book for a sponsor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefundPart {
    pub sponsor_id: u32,
    pub fen: Fen,
    /// The bank's number of the transfer, or finance's own. A sponsor has each only once.
    pub reference: String,
}

/// A file of orders that an export has written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BankFile {
    /// Counted from 1 in each build.
    pub number: u32,
    pub digest: Digest,
    pub orders: Tally,
    /// The times of its oldest and its newest order.
    pub made_ms: [UnixMs; 2],
    /// All orders from between those times that a file could list when this one was written.
    pub open: Tally,
}

/// The word of two treasurers that the books have every payment from before a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreCheck {
    pub restored_ms: UnixMs,
    /// The end of the statements that they have read.
    pub until_ms: Option<UnixMs>,
    /// The payments to winners in those statements; `None` unless the paying account's was compared with the purses.
    pub stated: Option<Tally>,
    /// The sum that they have found there as sent to the build's sponsors.
    pub transferred: Option<Fen>,
    /// The sum of the lists that they have found there as paid by hand.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paid_by_hand: Option<Fen>,
    /// True if they go on without sufficient statements.
    pub accepts_loss: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Fact {
    /// The way with the highest number is in force.
    Way {
        number: u32,
        way: Way,
    },
    HandList(HandList),
    /// Finance has paid a list or, if there is none, all credited packets.
    PaidByHand {
        fen: Fen,
        /// The list's number, unless it is the first.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        list: Option<u32>,
    },
    /// The money that the last list holds goes back to the sponsors.
    HandLapse {
        batches: BatchSums,
    },
    /// Finance has transferred a refund.
    Transferred(RefundPart),
    /// A deposit was booked, and never arrived.
    TakenBack(RefundPart),
    /// The transfer with this reference was booked wrongly, or has come back.
    Reversed(RefundPart),
    /// The balance of an event that an earlier version launched is at the bank.
    Confirmed(RefundPart),
    /// An export is about to store orders that have this time.
    Export {
        made_ms: UnixMs,
    },
    BankFile(BankFile),
    /// A second copy of the bank file with this number is about to leave.
    Copy {
        number: u32,
        at_ms: UnixMs,
    },
    Overpaid(Overpayment),
    /// The bank has got an overpayment back.
    Recalled(Overpayment),
    /// The bank file with this digest leaves out these orders of a failed export, so they still count as new.
    Omitted {
        made_ms: UnixMs,
        file: Digest,
        orders: Vec<OrderId>,
    },
    /// An earlier version has written a bank file, which may list the orders of a failed export. Only a node writes this.
    UnnumberedFile {
        at_ms: UnixMs,
    },
    /// The books have refunded what nobody opened. Only a node writes this.
    Refund {},
    /// Money is about to lapse, in addition to what has lapsed `before` in each batch.
    Lapse {
        at_ms: UnixMs,
        before: Vec<(BatchId, Fen)>,
    },
    Checked(RestoreCheck),
}

impl Fact {
    /// Returns the end of its key.
    pub fn name(&self) -> String {
        let of = |kind: &str, refund_part: &RefundPart| {
            format!("{kind}/{}/{}", refund_part.sponsor_id, Digest::of(refund_part.reference.as_bytes()))
        };
        match self {
            Fact::Way { number, .. } => way_name(*number),
            Fact::HandList(list) => format!("hand-list/{:010}", list.number),
            Fact::PaidByHand { list, .. } => by_hand::payment_name(list.unwrap_or(FIRST_LIST)),
            Fact::HandLapse { .. } => by_hand::LAPSE_NAME.to_owned(),
            Fact::Transferred(refund_part) => of("transferred", refund_part),
            Fact::TakenBack(refund_part) => of("taken-back", refund_part),
            Fact::Reversed(refund_part) => of("reversed", refund_part),
            Fact::Confirmed(refund_part) => of("confirmed", refund_part),
            Fact::Export { made_ms } => format!("export/{}", made_ms.0),
            Fact::BankFile(file) => format!("file/{:010}", file.number),
            Fact::Copy { number, at_ms } => format!("copy/{number:010}/{}", at_ms.0),
            Fact::Overpaid(overpayment) => format!("overpaid/{}", overpayment.order),
            Fact::Recalled(overpayment) => format!("recalled/{}", overpayment.order),
            Fact::Omitted { made_ms, .. } => format!("omitted/{}", made_ms.0),
            Fact::UnnumberedFile { at_ms } => format!("unnumbered-file/{}", at_ms.0),
            Fact::Refund {} => "refund".to_owned(),
            Fact::Lapse { at_ms, .. } => format!("lapse/{}", at_ms.0),
            Fact::Checked(check) => check_name(check.restored_ms),
        }
    }

    pub fn refund_part(&self) -> Option<&RefundPart> {
        match self {
            Fact::Transferred(part)
            | Fact::TakenBack(part)
            | Fact::Reversed(part)
            | Fact::Confirmed(part) => Some(part),
            _ => None,
        }
    }

    /// Returns false if a step makes this entry on its way. A list moves no money until its payment is booked.
    pub fn needs_approval(&self) -> bool {
        self.scope().is_none() && !matches!(self, Fact::HandList(_))
    }

    /// Returns true if a node of version 0.4.0 could not read a book with this entry.
    pub fn is_of_level_5(&self) -> bool {
        matches!(
            self,
            Fact::HandList(_)
                | Fact::HandLapse { .. }
                | Fact::Copy { .. }
                | Fact::Overpaid(_)
                | Fact::Recalled(_)
        )
    }

    /// Returns the grant under which a step makes this entry, without an approval of its own.
    pub fn scope(&self) -> Option<Scope> {
        match self {
            Fact::Export { .. } | Fact::Omitted { .. } | Fact::BankFile(_) | Fact::Copy { .. } => {
                Some(Scope::Export)
            }
            Fact::Overpaid(_) | Fact::Recalled(_) => Some(Scope::Import),
            Fact::Lapse { .. } => Some(Scope::Lapse),
            _ => None,
        }
    }
}

/// Returns the name of the entry about the restore at this time.
pub fn check_name(restored_ms: UnixMs) -> String {
    format!("checked/{}", restored_ms.0)
}

/// Returns the name of the entry with this way. Names sort by number.
pub fn way_name(number: u32) -> String {
    format!("way/{number:010}")
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub format: u32,
    pub booked_ms: UnixMs,
    #[serde(flatten)]
    pub fact: Fact,
}

/// The entries of one build, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CashBook(BTreeMap<String, Entry>);

impl CashBook {
    pub async fn read(kv: &dyn Kv, build: BuildId) -> Result<CashBook, KvError> {
        let mut book = CashBook::default();
        for pair in kv.range(prefix(build).as_bytes()).await?.pairs {
            let entry = decode(&String::from_utf8_lossy(&pair.key), &pair.value);
            book.add(entry.map_err(|error| KvError::Unavailable(error.to_string()))?);
        }
        Ok(book)
    }

    /// Adds an entry, unless the book has one of its name.
    pub fn add(&mut self, entry: Entry) {
        self.0.entry(entry.fact.name()).or_insert(entry);
    }

    pub fn get(&self, name: &str) -> Option<&Entry> {
        self.0.get(name)
    }

    /// Returns the entries, the oldest first.
    pub fn entries(&self) -> Vec<&Entry> {
        let mut entries: Vec<&Entry> = self.0.values().collect();
        entries.sort_by_key(|entry| entry.booked_ms);
        entries
    }

    fn last_way(&self) -> Option<(u32, Way)> {
        self.0.values().rev().find_map(|entry| match entry.fact {
            Fact::Way { number, way } => Some((number, way)),
            _ => None,
        })
    }

    /// Returns the way in force; `None` for an event that an earlier version launched.
    pub fn way(&self) -> Option<Way> {
        let by_hand = self.paid_by_hand().map(|_| Way::ByHand);
        by_hand.or(self.last_way().map(|(_, way)| way))
    }

    /// Returns the number of the next change of the way.
    pub fn next_way_number(&self) -> u32 {
        self.last_way().map_or(1, |(number, _)| number.saturating_add(1))
    }

    /// Returns false if an earlier version launched the event, so that finance may have paid more than is booked.
    pub fn is_from_launch(&self) -> bool {
        self.get(&way_name(0)).is_some()
    }

    /// Returns true if the book was begun at the launch, and has no date of the refund yet.
    pub fn lacks_refund(&self) -> bool {
        self.is_from_launch() && self.booked_ms(&Fact::Refund {}).is_none()
    }

    /// Returns the time at which an entry was booked.
    pub fn booked_ms(&self, fact: &Fact) -> Option<UnixMs> {
        self.get(&fact.name()).map(|entry| entry.booked_ms)
    }

    /// Returns the time of each lapse, by the money of a batch that had lapsed before it. Of several, the last counts.
    pub fn lapses(&self, batch: BatchId) -> BTreeMap<Fen, UnixMs> {
        let lapse = |entry: &Entry| match &entry.fact {
            Fact::Lapse { at_ms, before } => {
                let own = before.iter().find(|(id, _)| *id == batch);
                Some((own.map_or(Fen::ZERO, |(_, fen)| *fen), *at_ms))
            }
            _ => None,
        };
        self.entries().into_iter().filter_map(lapse).collect()
    }

    /// Returns the bank files, by number.
    pub fn bank_files(&self) -> impl Iterator<Item = BankFile> {
        self.0.values().filter_map(|entry| match entry.fact {
            Fact::BankFile(file) => Some(file),
            _ => None,
        })
    }

    /// Returns the times of the orders that exports have stored, and that no bank file can have listed. A restore
    /// may have lost the entry of a file, so only exports after `restored_ms` count.
    pub fn unwritten_orders(&self, restored_ms: Option<UnixMs>) -> BTreeSet<UnixMs> {
        if armed(Mutant::FailedExportCounts) {
            return BTreeSet::new();
        }
        // The node that booked a file may have a slower clock than the one that dated its orders.
        let written_ms = |entry: &Entry| match entry.fact {
            Fact::BankFile(BankFile { made_ms: [_, newest], .. }) => Some(entry.booked_ms.max(newest)),
            Fact::UnnumberedFile { at_ms } => Some(at_ms),
            _ => None,
        };
        let since = self.0.values().filter_map(written_ms).max().max(restored_ms);
        let unwritten = |entry: &Entry| match entry.fact {
            Fact::Export { made_ms } if since < Some(made_ms) => Some(made_ms),
            _ => None,
        };
        self.0.values().filter_map(unwritten).collect()
    }

    /// Returns the orders of failed exports that the newest bank file has left out, unless a restore came after it.
    pub fn omitted_orders(&self, restored_ms: Option<UnixMs>) -> BTreeSet<OrderId> {
        let Some(newest) = self.bank_files().last() else { return BTreeSet::new() };
        let mut entries = self.entries().into_iter().rev().take_while(|entry| {
            restored_ms < Some(entry.booked_ms) && !matches!(entry.fact, Fact::UnnumberedFile { .. })
        });
        let omitted = entries.find_map(|entry| match &entry.fact {
            Fact::Omitted { file, orders, .. } if *file == newest.digest => Some(orders),
            _ => None,
        });
        omitted.into_iter().flatten().copied().collect()
    }

    pub fn overpayments(&self) -> Overpayments {
        let booked = |entry: &Entry| {
            let Fact::Overpaid(overpayment) = entry.fact else { return None };
            let is_recalled = self.booked_ms(&Fact::Recalled(overpayment)).is_some();
            Some((
                overpayment.order,
                BookedOverpayment { overpayment, booked_ms: entry.booked_ms, is_recalled },
            ))
        };
        self.0.values().filter_map(booked).collect()
    }

    /// Returns the time until which a payment can come back, if the payouts have this deadline.
    pub fn returns_until(&self, deadline_ms: UnixMs) -> UnixMs {
        let files =
            self.0.values().filter(|entry| matches!(entry.fact, Fact::BankFile(_) | Fact::Copy { .. }));
        let last_file = files.map(|entry| entry.booked_ms).max();
        last_file.map_or(deadline_ms, |at| at.plus(RETURNED_WITHIN).max(deadline_ms))
    }
}

/// Returns the money that hongbao has booked for a sponsor to get back: the refund and what has lapsed.
pub fn returned(shares: &Shares) -> Fen {
    let lapsed = shares.payouts.map(|payouts| payouts.lapsed).unwrap_or_default();
    shares.refunded.fen.checked_add(lapsed).expect("parts of a budget")
}

#[cfg(test)]
mod tests {
    use ticket::control::encode;

    use super::*;

    const SAMPLES: [&str; 12] = [
        r#"{"format":1,"booked_ms":1,"way":{"number":0,"way":"wallet"}}"#,
        r#"{"format":1,"booked_ms":2,"way":{"number":1,"way":"by_hand"}}"#,
        r#"{"format":1,"booked_ms":3,"paid_by_hand":{"fen":600}}"#,
        r#"{"format":1,"booked_ms":4,"transferred":{"sponsor_id":7,"fen":300,"reference":"T-1"}}"#,
        r#"{"format":1,"booked_ms":5,"taken_back":{"sponsor_id":7,"fen":50,"reference":"T-1"}}"#,
        r#"{"format":1,"booked_ms":6,"refund":{}}"#,
        r#"{"format":1,"booked_ms":7,"lapse":{"at_ms":7,"before":[[1,20]]}}"#,
        r#"{"format":1,"booked_ms":8,"checked":{"restored_ms":2,"until_ms":8,"stated":{"count":1,"fen":5},"transferred":0,"accepts_loss":false}}"#,
        r#"{"format":1,"booked_ms":9,"copy":{"number":1,"at_ms":9}}"#,
        r#"{"format":1,"booked_ms":10,"overpaid":{"order":"hbe9b1fc57rp8k7k8lmfso3c6vbo0000","fen":120,"batch":1}}"#,
        r#"{"format":1,"booked_ms":11,"recalled":{"order":"hbe9b1fc57rp8k7k8lmfso3c6vbo0000","fen":120,"batch":1}}"#,
        r#"{"format":1,"booked_ms":12,"checked":{"restored_ms":3,"until_ms":8,"stated":null,"transferred":0,"paid_by_hand":600,"accepts_loss":false}}"#,
    ];

    fn book(samples: &[&str]) -> CashBook {
        let mut book = CashBook::default();
        samples.iter().for_each(|sample| book.add(decode("an entry", sample.as_bytes()).expect("an entry")));
        book
    }

    #[test]
    fn the_bytes_of_entries_are_frozen() {
        let written = |entry: &Entry| String::from_utf8(encode(entry).to_vec()).expect("JSON");
        assert_eq!(book(&SAMPLES).entries().into_iter().map(written).collect::<Vec<_>>(), SAMPLES);
    }

    #[test]
    fn an_overpayment_stands_until_it_is_recalled() {
        let recalled =
            |samples| Vec::from_iter(book(samples).overpayments().values().map(|it| it.is_recalled));
        assert_eq!([recalled(&SAMPLES[..10]), recalled(&SAMPLES)], [[false], [true]]);
    }

    #[test]
    fn the_last_way_counts_until_winners_are_paid_by_hand() {
        assert_eq!(book(&[]).way(), None);
        assert_eq!(book(&SAMPLES[..1]).way(), Some(Way::Through(Backend::Wallet)));
        assert_eq!(book(&SAMPLES[..2]).way(), Some(Way::ByHand));
        assert_eq!(book(&[SAMPLES[0], SAMPLES[2]]).way(), Some(Way::ByHand));
    }

    #[test]
    fn orders_are_unwritten_until_any_later_file_or_restore() {
        let export = r#"{"format":1,"booked_ms":11,"export":{"made_ms":10}}"#;
        let file_at = |booked_ms: u64| {
            let digest = Digest([7; 32]);
            let some = r#"{"count":1,"fen":5}"#;
            let file = format!(
                r#"{{"number":1,"digest":"{digest}","orders":{some},"made_ms":[8,8],"open":{some}}}"#
            );
            format!(r#"{{"format":1,"booked_ms":{booked_ms},"bank_file":{file}}}"#)
        };
        assert_eq!(book(&[&file_at(9), export]).unwritten_orders(Some(UnixMs(9))), [UnixMs(10)].into());
        assert_eq!(book(&[&file_at(12), export]).unwritten_orders(None), [].into());
        let of_0_3_0 = r#"{"format":1,"booked_ms":12,"unnumbered_file":{"at_ms":12}}"#;
        assert_eq!(book(&[of_0_3_0, export]).unwritten_orders(None), [].into());
        assert_eq!(book(&[export]).unwritten_orders(Some(UnixMs(12))), [].into());
    }
}
