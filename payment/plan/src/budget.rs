//! The budget: one row per batch, that is, per order of a sponsor. It is read as finance saved it.
//!
//! ```text
//!   bytes --`workbook` or `delimited`--> `worksheet` --`header`--> `table` --`batch`--> Budget --> clean CSV
//!
//!   batch_id,sponsor_id,sponsor_name,account,kind,count,total_yuan,min_yuan,max_yuan,split,tiers,funded_on
//!   2,1001,Aurora Soda,ESC-1001-P,picture,20000,23996.58,0.01,6.00,double-mean,,2016-01-20
//! ```
//! A build stores and signs the clean CSV and derives its seeds from it, so files with the same meaning give
//! the same build.
//!
//! Invariants of a budget without findings:
//! - Ids are unique, and the sums fit every field of the file formats.
//! - Each order can be split exactly: count × minimum <= total <= count × maximum, tiers add up, and no
//!   amount is zero.
//! - Anything in the file that is not in the budget is a title or a sum, or has a warning.

mod batch;
mod bounds;
mod column;
mod delimited;
mod doubts;
pub(crate) mod event;
mod findings;
mod form;
mod header;
mod levels;
mod numbering;
mod own_money;
mod role;
mod table;
mod terms;
mod workbook;
mod worksheet;

use std::collections::BTreeSet;

use sheet::workbook::is_workbook;
use ticket::code::label;
use ticket::id::BatchId;
use ticket::money::Fen;
use ticket::record::Kind;

pub(crate) use self::column::Column;
pub(crate) use self::findings::Findings;
pub(crate) use self::form::{DEPOSITS, PAGES, SETTINGS, SLOTS, Shape};
pub(crate) use self::header::NOTE;
pub(crate) use self::workbook::language;
use super::input_file::Origin;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Split {
    /// Each packet up to twice the mean of what is left.
    DoubleMean,
    Lucky,
    Fixed,
    Tiers(Vec<Tier>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tier {
    pub face: Fen,
    pub count: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    pub id: BatchId,
    pub sponsor_id: u32,
    /// The budget's codes, if they are not the numbers above.
    pub batch_code: Option<String>,
    pub sponsor_code: Option<String>,
    pub sponsor_name: String,
    pub account: String,
    pub kind: Kind,
    pub count: u64,
    pub total: Fen,
    pub min: Fen,
    pub max: Fen,
    pub split: Split,
    /// The day the money arrived, as `YYYY-MM-DD`, or `undated`.
    pub funded_on: String,
    pub line: usize,
}

impl Batch {
    /// Returns what the budget calls the batch.
    pub fn label(&self) -> String {
        label(self.batch_code.as_deref(), self.id)
    }

    pub fn sponsor_label(&self) -> String {
        label(self.sponsor_code.as_deref(), self.sponsor_id)
    }

    fn field(&self, column: Column) -> String {
        match column {
            Column::BatchId => self.label(),
            Column::SponsorId => self.sponsor_label(),
            Column::SponsorName => self.sponsor_name.clone(),
            Column::Account => self.account.clone(),
            Column::Kind => self.kind.as_str().to_owned(),
            Column::Count => self.count.to_string(),
            Column::Total => self.total.to_string(),
            Column::Min => self.min.to_string(),
            Column::Max => self.max.to_string(),
            Column::Split => self.split.name().to_owned(),
            Column::Tiers => {
                let tiers = self.split.tiers().iter().map(|tier| format!("{}x{}", tier.face, tier.count));
                tiers.collect::<Vec<_>>().join(";")
            }
            Column::FundedOn => self.funded_on.clone(),
        }
    }
}

impl Split {
    pub fn name(&self) -> &'static str {
        match self {
            Split::DoubleMean => "double-mean",
            Split::Lucky => "lucky",
            Split::Fixed => "fixed",
            Split::Tiers(_) => "tiers",
        }
    }

    pub fn tiers(&self) -> &[Tier] {
        match self {
            Split::Tiers(tiers) => tiers,
            _ => &[],
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Budget {
    /// By ascending id.
    pub batches: Vec<Batch>,
    /// The kinds that occur, including those on lines with other findings.
    pub kinds: BTreeSet<Kind>,
    /// Empty if the sponsor of some row is not known.
    pub sponsors: BTreeSet<u32>,
    /// True if the header calls sponsors merchants, as older files do.
    has_merchant_columns: bool,
    /// True if the batches have no ids, so that they are numbered in the order of their rows.
    pub(crate) is_numbered_by_row: bool,
}

impl Budget {
    pub fn count(&self) -> u64 {
        self.batches.iter().map(|batch| batch.count).sum()
    }

    pub fn total(&self) -> Fen {
        Fen::new(self.batches.iter().map(|batch| batch.total.get()).sum())
    }

    /// Returns the clean form: UTF-8, commas, every column in the order of the sample, batches by number and then by
    /// code.
    pub fn to_csv(&self) -> Vec<u8> {
        const IN_MEMORY: &str = "rows of equal length are written to memory";
        let mut writer = csv::Writer::from_writer(Vec::new());
        // The older names stay, so that a build with a seed from such a file can be repeated byte for byte.
        let name = |column: Column| match self.has_merchant_columns {
            true => column.name().replace("sponsor", "merchant"),
            false => column.name().to_owned(),
        };
        writer.write_record(Column::ALL.map(name)).expect(IN_MEMORY);
        let mut batches: Vec<&Batch> = self.batches.iter().collect();
        batches.sort_by_cached_key(|batch| numbering::rank(batch));
        for batch in batches {
            writer.write_record(Column::ALL.map(|column| batch.field(column))).expect(IN_MEMORY);
        }
        writer.into_inner().expect(IN_MEMORY)
    }
}

/// Reads a workbook or a CSV file; its first bytes tell which, not its name.
pub(crate) fn read(bytes: &[u8], origin: Origin, findings: &mut Findings) -> Budget {
    let sheet = if is_workbook(bytes) {
        workbook::read(bytes, findings)
    } else {
        delimited::read(bytes, origin, findings)
    };
    match sheet {
        Ok(sheet) => table::read(&levels::joined(sheet), origin, findings),
        Err(refusal) => {
            findings.refuse(refusal.place, refusal.fault);
            Budget::default()
        }
    }
}
