//! The build and the books from which a report reads. The books are a cluster's or an archive's.

use std::sync::Arc;

use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};
use kvsvr::api::Kv;
use payment::balance::{self, Accounts, Movement};
use payment::cash::CashBook;
use payment::payout::mandate::{self, Mandate, MandateError};
use payment::winners::Winners;
use queue::api::Queue;
use sheet::table::FileKind;
use ticket::manifest::Manifest;
use world::UnixMs;
use world::text::Language;

use crate::error::{Result, damaged};

pub struct Source {
    pub manifest: Manifest,
    /// The event's name for people.
    pub name: String,
    /// The language of workbooks and statements.
    pub language: Language,
    /// The language of a CSV file's headers.
    pub csv_language: Language,
    /// The zone that the manifest names.
    pub timezone: TimeZone,
    pub kv: Arc<dyn Kv>,
    pub queue: Arc<dyn Queue>,
    /// True if users can still open packets of this build, or will be able to.
    pub is_running: bool,
    /// True unless finance pays the winners by hand.
    pub has_backend: bool,
    pub cash: CashBook,
    pub accounts: Accounts,
    /// The cluster's time at the start of the export, or of the archive.
    pub now: UnixMs,
}

impl Source {
    /// Returns the language of the headers in this kind of file.
    pub(crate) fn language_of(&self, kind: FileKind) -> Language {
        if kind == FileKind::Csv { self.csv_language } else { self.language }
    }

    /// Returns an instant in the event's time zone; `None` if no calendar has it.
    pub(crate) fn local(&self, at: UnixMs) -> Option<ZonedDateTime> {
        let time = Timestamp::from_millisecond(i64::try_from(at.0).ok()?).ok()?;
        Some(time.to_zoned_datetime(self.timezone.clone()))
    }

    /// Returns the sums by which a sponsor's balance differs from its refunded and lapsed money.
    pub(crate) fn movements(&self, sponsor_id: u32) -> Vec<Movement> {
        let own = self.manifest.batches.iter().filter(|batch| batch.sponsor_id == sponsor_id);
        let funded = balance::total(own.map(|batch| batch.amount_fen));
        self.accounts.get(&sponsor_id).map(|account| account.movements(funded)).unwrap_or_default()
    }

    pub(crate) async fn winners(&self) -> Result<Winners<'_>> {
        Ok(Winners::begin(&*self.kv, &*self.queue, &self.manifest).await?)
    }

    pub(crate) async fn mandate(&self) -> Result<Option<Mandate>> {
        mandate::read(&*self.kv, self.manifest.build).await.map_err(|error| match error {
            MandateError::Kv(error) => error.into(),
            MandateError::Unreadable(error) => damaged(error),
        })
    }
}
