//! Reads one file of a statement. Its content shows its format: WeChat's, Alipay's, or a table of payments.
//!
//! Invariant: a line about an order is read exactly, or the whole file is refused.

use std::path::Path;
use std::sync::Arc;

use jiff::tz::TimeZone;
use payment::payout::purse::OrderState;
use payment::reconcile::statement::{Line, Place, Reference, Source, Statement};
use sheet::grid::Grid;
use world::UnixMs;

use crate::error::{FinanceError, Result};
use crate::payments_file::{self, Complaint, Field, PaymentRow, PaymentsFile, Reading};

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

/// Adds the lines of a file to a statement. A time without an offset is in `zone`.
pub fn add_file(statement: &mut Statement, path: &Path, stated: StatedPeriod, zone: &TimeZone) -> Result<()> {
    let file = PaymentsFile::new(path, payments_file::load(path)?)?;
    let mut reader = statement.file(file.name.clone());
    if let Grid::Text(text) = &file.grid
        && providers::statement::recognises(text)
    {
        let period = providers::statement::read(&file.name, text, &mut |line| reader.add(line))?;
        let from = stated.from.or(period.map(|period| period.from));
        let until = stated.until.or(period.map(|period| period.until));
        reader.finish(Source::Account, from, until);
        return Ok(());
    }
    let Reading { has_status, complaints } = file.read(&mut |row| {
        line(&file.name, row, zone)?.into_iter().for_each(|line| reader.add(line));
        Ok(())
    })?;
    payments_file::refuse(&file.name, complaints)?;
    reader.finish(if has_status { Source::Results } else { Source::Account }, stated.from, stated.until);
    Ok(())
}

/// Reads a row; `None` if its order has no result yet.
fn line(name: &Arc<str>, row: &PaymentRow<'_>, zone: &TimeZone) -> Result<Option<Line>, Complaint> {
    let reference = row.reference();
    let file =
        row.place.sheet.as_ref().map_or_else(|| name.clone(), |sheet| format!("{name}[{sheet}]").into());
    let place = Place { file, line: row.place.line as u64 };
    if matches!(reference, Reference::Other(_)) {
        // Other people's lines may have any form.
        let fen = row.fen().ok().flatten().unwrap_or(0);
        return Ok(Some(Line { reference, fen, at: row.time(zone).ok().flatten(), payee: None, place }));
    }
    match row.status()? {
        Some(OrderState::Open) => return Ok(None),
        Some(OrderState::Refused) => {
            return Ok(Some(Line { reference, fen: 0, at: None, payee: None, place }));
        }
        Some(OrderState::Paid) | None => {}
    }
    let missing = || row.place.complaint(&[Field::Fen, Field::Yuan], "the payment has no amount; fill it in");
    let fen = row.fen()?.ok_or_else(missing)?;
    Ok(Some(Line { reference, fen, at: row.time(zone)?, payee: row.payee(), place }))
}
