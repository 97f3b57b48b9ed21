//! Writes a file for finance that lists what each winner is owed.
//!
//! Invariants: the file appears whole, and only after its sums were checked against the books. Memory holds
//! one page of winners at a time.

mod file;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use payment::payout::id::PurseId;
use payment::payout::store;
use payment::row::{Row, RowState};
use payment::winners::Summary;
use serde::Serialize;
use sheet::table::FileKind;
use ticket::id::{BatchId, BuildId, UserId};

use self::file::{Winner, WinnersFile};
use crate::error::Result;
use crate::source::Source;

/// The state of a credited packet that finance must not pay.
const HELD: &str = "held";

#[derive(Serialize)]
pub struct Exported<'a> {
    pub file: String,
    pub event: &'a str,
    pub build: BuildId,
    #[serde(flatten)]
    pub summary: Summary,
    /// True if users can still open packets, or will be able to.
    pub event_running: bool,
    /// True if hongbao pays the winners itself.
    pub pays_out: bool,
}

/// Writes the file. After an error, an earlier file at that path is untouched.
pub async fn export<'a>(source: &'a Source, out: &Path, kind: FileKind) -> Result<Exported<'a>> {
    let mut winners = source.winners().await?;
    let mut file = WinnersFile::create(out, kind, source.language_of(kind))?;
    let labels = Labels::of(source);
    let pays_out = source.mandate().await?.is_some() || source.has_backend;
    let held = if pays_out { Held::default() } else { Held::read(source).await? };
    while let Some(rows) = winners.next_page().await? {
        for row in &rows {
            let winner = labels.winner(row);
            file.add(&if held.has(source, row) { Winner { state: HELD, ..winner } } else { winner })?;
        }
    }
    let summary = winners.finish().await?;
    file.publish()?;
    Ok(Exported {
        file: out.display().to_string(),
        event: &source.manifest.event,
        build: source.manifest.build,
        summary,
        event_running: source.is_running,
        pays_out,
    })
}

/// The winners whom finance must not pay by hand.
#[derive(Default)]
struct Held {
    /// Those whom the lists leave out.
    users: BTreeSet<UserId>,
    /// Before the first list, those who have a hold.
    purses: BTreeSet<PurseId>,
}

impl Held {
    async fn read(source: &Source) -> Result<Held> {
        let mut held = Held::default();
        match source.cash.hand_lists().next_back() {
            Some(last) => held.users.clone_from(&last.held),
            None if source.cash.paid_by_hand().is_some() => {}
            None => held.purses.extend(store::held(&*source.kv, source.manifest.build).await?),
        }
        Ok(held)
    }

    fn has(&self, source: &Source, row: &Row) -> bool {
        let has_hold = || self.purses.contains(&PurseId::of(source.manifest.build, &row.login()));
        row.state == RowState::Credited
            && (self.users.contains(&row.user) || (!self.purses.is_empty() && has_hold()))
    }
}

/// The plan's names for sponsors and slots, which rows store as numbers.
struct Labels<'a> {
    source: &'a Source,
    sponsors: BTreeMap<BatchId, &'a str>,
}

impl<'a> Labels<'a> {
    fn of(source: &'a Source) -> Labels<'a> {
        let sponsors =
            source.manifest.batches.iter().map(|entry| (entry.batch, entry.sponsor.as_str())).collect();
        Labels { source, sponsors }
    }

    /// Describes a row. A name that the plan lacks stays empty; reconcile reports such a row.
    fn winner(&self, row: &Row) -> Winner<'a> {
        let opened = self.source.local(row.opened_ms);
        Winner {
            packet_id: row.packet.to_string(),
            user: row.login().to_string(),
            amount_fen: row.amount.get(),
            sponsor: self.sponsors.get(&row.packet.batch).copied().unwrap_or_default(),
            slot: self.source.manifest.slot(row.slot).map_or("", |slot| &slot.id),
            state: row.state.name(),
            opened_at: opened
                .map(|at| at.strftime("%Y-%m-%dT%H:%M:%S%.3f%:z").to_string())
                .unwrap_or_default(),
        }
    }
}
