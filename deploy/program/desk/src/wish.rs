//! A treasurer's wish from a page, and the command that fulfils it. Pure.
//!
//! Invariant: the preview and the deed are the same command, apart from `--dry-run`.

use std::path::Path;

use serde::{Deserialize, Serialize};
use ticket::id::BuildId;

use crate::clerk::Words;
use crate::drafts::{Folder, PAGES, Slot};

pub(crate) const MINUTE_MS: u64 = 60_000;

/// An entry about one sponsor in the cash book.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entry {
    /// The sponsor's id or code in the budget.
    pub sponsor: String,
    pub reference: String,
    pub yuan: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub(crate) enum Wish {
    Launch { delay_minutes: u32 },
    Amend { build: BuildId },
    Finish { build: BuildId, grace_minutes: Option<u32> },
    Export { build: BuildId, as_csv: bool },
    ExportAgain { build: BuildId, number: u32 },
    Import { build: BuildId, corrects: bool },
    CloseOrders { build: BuildId },
    Lapse { build: BuildId },
    ResumePayouts { build: BuildId },
    Transferred { build: BuildId, entry: Entry },
    TakeBack { build: BuildId, entry: Entry },
    PaidByHand { build: BuildId, list: Option<u32> },
}

/// The paths that a command works with.
pub(crate) struct Places<'a> {
    pub build: &'a Path,
    /// The folder of the uploaded files.
    pub uploads: &'a Path,
    /// The folder for the files that the command writes.
    pub out: &'a Path,
    /// The key that signs the sponsors' pages.
    pub resource_key: &'a Path,
}

/// Returns the command that writes a bank file into a folder once more.
pub(crate) fn export_again(number: u32, folder: &Path) -> Words {
    Words::of("payout export").option("again", number.to_string()).option("out", folder.join("orders"))
}

impl Wish {
    pub fn build(&self) -> Option<BuildId> {
        match self {
            Wish::Launch { .. } => None,
            Wish::Amend { build }
            | Wish::Finish { build, .. }
            | Wish::Export { build, .. }
            | Wish::ExportAgain { build, .. }
            | Wish::Import { build, .. }
            | Wish::CloseOrders { build }
            | Wish::Lapse { build }
            | Wish::ResumePayouts { build }
            | Wish::Transferred { build, .. }
            | Wish::TakeBack { build, .. }
            | Wish::PaidByHand { build, .. } => Some(*build),
        }
    }

    /// Returns the command. A launch `follows` if the cluster pays its winners.
    pub fn command(&self, folder: &Folder, places: &Places<'_>, follows: bool) -> Words {
        let file = |slot| folder.name_in(slot).map(|name| places.uploads.join(name));
        let with_plan = |words: Words| {
            let pages = folder.has_pages().then(|| places.uploads.join(PAGES));
            let key = pages.as_ref().map(|_| places.resource_key);
            words.optional("budget", file(Slot::Workbook)).optional("pages", pages).optional("key", key)
        };
        let with_entry = |words: Words, Entry { sponsor, reference, yuan }: &Entry| {
            words.option("sponsor", sponsor).option("reference", reference).option("yuan", yuan)
        };
        let words = match self {
            Wish::Launch { delay_minutes } if follows => {
                with_plan(Words::of("event launch --follow")).option("delay", format!("{delay_minutes}m"))
            }
            Wish::Launch { .. } => with_plan(Words::of("event launch")),
            Wish::Amend { .. } => with_plan(Words::of("event amend")),
            Wish::Finish { grace_minutes, .. } => {
                let grace = grace_minutes.map(|minutes| format!("{minutes}m"));
                Words::of("event finish").option("out", places.out).optional("grace", grace)
            }
            Wish::Export { as_csv, .. } => {
                let out = places.out.join(if *as_csv { "orders.csv" } else { "orders.xlsx" });
                let words = Words::of("payout export --new").option("out", out);
                words.optional("payees", file(Slot::Payees)).optional("profile", file(Slot::Profile))
            }
            Wish::ExportAgain { number, .. } => export_again(*number, places.out),
            Wish::Import { corrects, .. } => {
                let words = Words::of(if *corrects { "payout import --correct" } else { "payout import" });
                words.word(file(Slot::Results).unwrap_or_default()).optional("profile", file(Slot::Profile))
            }
            Wish::CloseOrders { .. } => Words::of("payout close"),
            Wish::Lapse { .. } => Words::of("payout lapse"),
            Wish::ResumePayouts { .. } => Words::of("payout resume"),
            Wish::Transferred { entry, .. } => with_entry(Words::of("refund transferred"), entry),
            Wish::TakeBack { entry, .. } => with_entry(Words::of("refund take-back"), entry),
            Wish::PaidByHand { list, .. } => {
                Words::of("payout by-hand").optional("list", list.map(|number| number.to_string()))
            }
        };
        words.option("build", places.build)
    }
}
