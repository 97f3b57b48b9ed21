//! Reads one file of a statement. Its content shows its format: WeChat's, Alipay's, or a table of payments.
//!
//! Invariant: a line about an order is read exactly, or the whole file is refused.

use std::path::Path;
use std::sync::Arc;

use jiff::tz::TimeZone;
use payment::reconcile::statement::{Source, Statement};
use world::UnixMs;
use world::text::printable;

use super::table;
use crate::error::{FinanceError, Result};
use crate::payments_file::{self, PaymentsFile};
use crate::profile::Profile;

/// The ends of the period that the caller has stated. They override a file's own.
#[derive(Clone, Copy, Default)]
pub struct StatedPeriod {
    from: Option<UnixMs>,
    until: Option<UnixMs>,
}

impl StatedPeriod {
    pub fn new(from: Option<UnixMs>, until: Option<UnixMs>) -> Result<StatedPeriod> {
        if from.zip(until).is_some_and(|(from, until)| from >= until) {
            return Err(FinanceError::EmptyPeriod);
        }
        Ok(StatedPeriod { from, until })
    }
}

/// Adds the lines of a file to a statement, and returns a warning if it has one. A time without an offset is in
/// `zone`.
pub fn add_file(
    statement: &mut Statement,
    path: &Path,
    stated: StatedPeriod,
    zone: &TimeZone,
    profile: &Profile,
) -> Result<Option<String>> {
    let name: Arc<str> = path.display().to_string().into();
    let bytes = payments_file::load(path)?;
    let build = statement.build();
    let mut reader = statement.file(name.clone());
    let unreadable = |why| FinanceError::WrongCells(vec![printable(&format!("{name}: {why}"))]);
    if let Some(text) = providers::statement::downloaded(&bytes).map_err(unreadable)? {
        let period =
            providers::statement::read(&name, &text, &mut |line, number| reader.add_numbered(line, number))?;
        let from = stated.from.or(period.map(|period| period.from));
        let until = stated.until.or(period.map(|period| period.until));
        reader.finish(Source::Account, from, until);
        return Ok(None);
    }
    let file = PaymentsFile::new(path, bytes, build, profile)?;
    let (source, warning) = table::read(&file, zone, &mut |line| reader.add(line))?;
    reader.finish(source, stated.from, stated.until);
    Ok(warning)
}
