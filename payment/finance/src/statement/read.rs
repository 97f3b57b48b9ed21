//! Reads one file of a statement. Its content shows its format: WeChat's, Alipay's, or a table of payments.
//!
//! Invariant: a line about an order is read exactly, or the whole file is refused.

use std::path::Path;
use std::sync::Arc;

use jiff::tz::TimeZone;
use payment::reconcile::statement::{Reference, Source, Statement};
use world::UnixMs;
use world::text::printable;

use super::table;
use crate::error::{FinanceError, Result};
use crate::payments_file::{self, PaymentsFile};
use crate::profile::Profile;

const NO_IDS: &str = "no line has an order id, so this file confirms no payment. Check that it is the statement of \
    the paying account; do not pay anybody again because of it";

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
        let mut has_outflow = false;
        let mut has_order = false;
        let period = providers::statement::read(&name, &text, &mut |line, number| {
            has_outflow |= line.fen > 0;
            has_order |= matches!(line.reference, Reference::Order(_));
            reader.add_numbered(line, number);
        })?;
        let from = stated.from.or(period.map(|period| period.from));
        let until = stated.until.or(period.map(|period| period.until));
        reader.finish(Source::Account, from, until);
        return Ok((has_outflow && !has_order).then(|| printable(&format!("{name}: {NO_IDS}"))));
    }
    let file = PaymentsFile::new(path, bytes, build, profile)?;
    let (source, warning) = table::read(&file, zone, &mut |line| reader.add(line))?;
    reader.finish(source, stated.from, stated.until);
    Ok(warning)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::payments_file::testing::{BUILD, id, profile};

    #[test]
    fn a_providers_bill_whose_payments_have_no_order_ids_gets_a_warning() {
        let dir = tempfile::tempdir().expect("a folder");
        let path = dir.path().join("bill.csv");
        let warning = |voucher: &str| {
            let bill = format!(
                "记账时间,微信支付业务单号,业务类型,收支类型,收支金额(元),业务凭证号\n\
                 `2027-02-05 20:00:01,`1330,`商家转账,`支出,`8.88,`{voucher}\n\
                 资金流水总笔数,收入笔数,收入金额,支出笔数,支出金额\n`1,`0,`0.00,`1,`8.88\n"
            );
            std::fs::write(&path, bill).expect("written");
            let mut statement = Statement::new(BUILD);
            add_file(&mut statement, &path, StatedPeriod::default(), &TimeZone::UTC, &profile(""))
                .expect("read")
        };
        assert_eq!(warning(&id(0)), None);
        assert!(warning("1330").expect("a warning").ends_with(NO_IDS));
    }
}
