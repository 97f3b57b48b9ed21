//! Reads which orders a bank has paid or refused.
//!
//! Invariant: a row that may be a payment becomes an entry or a complaint.
//!
//! Not here: comparing the entries with the books (`payment::payout::file::import`).

use jiff::tz::TimeZone;
use payment::payout::file::import::{Entry, Problem};
use payment::payout::id::{ORDER_ID_LEN, ORDER_ID_PREFIX};
use payment::payout::purse::OrderState;
use payment::reconcile::statement::Reference;
use ticket::money::Fen;

use crate::error::{FinanceError, Result};
use crate::payments_file::{Complaint, Field, PaymentRow, PaymentsFile, Reading, RowPlace};

const AMOUNT: &[Field] = &[Field::Fen, Field::Yuan, Field::Status];
const NO_REASON: &str = "the bank refused the payment";

/// Returns the rows that can be read, and complaints about the others.
pub fn read(file: &PaymentsFile, zone: &TimeZone) -> Result<(Vec<Entry<RowPlace>>, Vec<Complaint>)> {
    let mut entries = Vec::new();
    let Reading { has_status, complaints } = file.read(&mut |row| {
        entries.extend(entry(row, zone)?);
        Ok(())
    })?;
    if !has_status {
        return Err(FinanceError::NoStatus { file: file.name.clone() });
    }
    Ok((entries, complaints))
}

/// Reads a row; `None` for a remark, which has neither an id nor a result.
fn entry(row: &PaymentRow<'_>, zone: &TimeZone) -> Result<Option<Entry<RowPlace>>, Complaint> {
    let place = row.place.clone();
    let state = row.status()?.unwrap_or(OrderState::Open);
    let id = match row.reference() {
        Reference::Order(id) => id,
        Reference::Other(text) if state == OrderState::Open && is_remark(row, &text) => {
            return Ok(None);
        }
        Reference::Other(text) => {
            let form = format!("{ORDER_ID_LEN} letters and digits that begin with {ORDER_ID_PREFIX}");
            let message = format!("{text:?} is not an order id, which has {form}; copy it from the export");
            return Err(place.complaint(&[Field::Order], message));
        }
    };
    let amount = row.fen()?.map(u64::try_from).transpose();
    let amount =
        amount.map_err(|_| place.complaint(AMOUNT, "the amount is negative; write it without its sign"))?;
    Ok(Some(Entry {
        id,
        state,
        amount: amount.map(Fen::new),
        payee: row.payee(),
        paid_ms: row.time(zone)?,
        reason: match state {
            OrderState::Refused => row.remark(Field::Reason).unwrap_or_else(|| NO_REASON.to_owned()),
            OrderState::Open | OrderState::Paid => String::new(),
        },
        place,
    }))
}

/// Returns true for a row without an id that is no payment either, such as a signature or an unlabelled sum.
fn is_remark(row: &PaymentRow<'_>, reference: &str) -> bool {
    let has_amount = matches!(row.fen(), Ok(Some(_)));
    let names_somebody = !reference.is_empty() || row.payee().is_some();
    let is_payment = has_amount && names_somebody;
    !is_payment && !reference.starts_with(ORDER_ID_PREFIX)
}

/// Returns the fields whose cell a problem is about.
pub fn fields(problem: &Problem<RowPlace>) -> &'static [Field] {
    match problem {
        Problem::NoAmount | Problem::OtherAmount(_) | Problem::NotOwed(_) => AMOUNT,
        Problem::OtherPayee(_) => &[Field::Payee],
        Problem::Contradiction(_) => &[Field::Status],
        _ => &[Field::Order],
    }
}

#[cfg(test)]
mod tests;
