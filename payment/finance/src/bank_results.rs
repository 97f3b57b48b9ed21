//! Reads which orders a bank has paid or refused.
//!
//! Invariant: a row that may be a payment becomes an entry or a complaint, or is counted as somebody else's.
//!
//! Not here: comparing the entries with the books (`payment::payout::file::import`).

use std::collections::BTreeMap;

use jiff::tz::TimeZone;
use payment::payout::file::import::{Entry, Problem};
use payment::payout::id::{ORDER_ID_LEN, OrderId};
use payment::payout::purse::OrderState;
use payment::reconcile::statement::{Moment, Reference};
use sheet::error::quoted;
use ticket::money::Fen;

use crate::error::{FinanceError, Result, wrong_file};
use crate::payments_file::{
    Complaint, DIRECTIONS, Direction, PaymentRow, PaymentsFile, RowPlace, resembles_order,
};
use crate::profile::{Field, Sign};

const AMOUNT: &[Field] = &[Field::Fen, Field::Yuan, Field::Debit, Field::Credit, Field::Status];
const NO_REASON: &str = "the bank refused the payment";

/// The rows of a bank's result.
pub struct ResultRows {
    pub entries: Vec<Entry<RowPlace>>,
    pub complaints: Vec<Complaint>,
    /// Fees, and payments that hongbao did not order.
    pub unrelated_lines: u64,
    pub warning: Option<String>,
}

/// Returns the rows that can be read, and complaints about the others.
pub fn read(file: &PaymentsFile<'_>, zone: &TimeZone) -> Result<ResultRows> {
    let mut entries = Vec::new();
    let mut unrelated: u64 = 0;
    let mut fees = Vec::new();
    let reading = file.read(&mut |row| {
        match row.reference()? {
            Reference::Order(id) => {
                let entry = entry(row, id, file.profile.outflow, zone)?;
                let is_fee = entry.state == OrderState::Paid && row.is_fee();
                let list = if is_fee { &mut fees } else { &mut entries };
                list.push(entry);
            }
            Reference::Other(text) if is_unrelated(row, &text) => unrelated += 1,
            Reference::Other(text) => check_remark(row, &text)?,
        }
        Ok(())
    })?;
    if !reading.has_status {
        return Err(FinanceError::NoStatus { file: file.name.clone() });
    }
    let unrelated_lines = unrelated + fees.len() as u64;
    let warning = reading.warning(&file.name);
    let mut complaints = reading.complaints;
    complaints.extend(lone_fees(fees, &entries));
    if entries.is_empty() && complaints.is_empty() && unrelated_lines > 0 {
        return Err(wrong_file(&file.name, "no row has an order id", "add the references of the export"));
    }
    Ok(ResultRows { entries, complaints, unrelated_lines, warning })
}

/// Complains about fees whose orders have no other row, because such a row may be the payment itself.
fn lone_fees(fees: Vec<Entry<RowPlace>>, entries: &[Entry<RowPlace>]) -> Vec<Complaint> {
    let mut lone: BTreeMap<OrderId, RowPlace> = fees.into_iter().map(|fee| (fee.id, fee.place)).collect();
    for entry in entries {
        lone.remove(&entry.id);
    }
    let message =
        "this order's only row is called a fee; remove the row or, if it is the payment, the remark";
    lone.values().map(|place| place.complaint(&[Field::Memo, Field::Reason, Field::Order], message)).collect()
}

fn entry(
    row: &PaymentRow<'_>,
    id: OrderId,
    outflow: Option<Sign>,
    zone: &TimeZone,
) -> Result<Entry<RowPlace>, Complaint> {
    let place = row.place.clone();
    let state = row.status()?.unwrap_or(OrderState::Open);
    // Banks write 0 for a payment that they did not make.
    let fen = row.fen()?.filter(|fen| *fen != 0 || state == OrderState::Paid);
    if state == OrderState::Paid {
        check_payment(row, fen, outflow)?;
    }
    let reason = match state {
        OrderState::Refused => refusal_reason(row),
        OrderState::Open | OrderState::Paid => String::new(),
    };
    let amount = fen.map(|fen| Fen::new(fen.unsigned_abs()));
    Ok(Entry {
        id,
        state,
        amount,
        payee: row.payee(),
        paid_ms: row.moment(zone)?.map(Moment::start),
        reason,
        place,
    })
}

/// Checks that a row which says paid is about money that left.
fn check_payment(row: &PaymentRow<'_>, fen: Option<i64>, outflow: Option<Sign>) -> Result<(), Complaint> {
    let fen = fen.ok_or_else(|| row.no_amount())?;
    let direction = row.direction()?;
    let is_signed = outflow == Some(Sign::Negative);
    let is_income =
        direction.map_or(is_signed && fen > 0 && row.has_any(&[Field::Balance]), |way| way == Direction::In);
    if is_income {
        let message =
            "this money came in, so it paid nobody; if it is a return, write returned (退票) as its status";
        return Err(row.place.complaint(&[DIRECTIONS, AMOUNT].concat(), message));
    }
    if fen < 0 && !is_signed {
        let message = "the amount is negative; if this bank writes payments so, set outflow = \"negative\" in a --profile";
        return Err(row.place.complaint(AMOUNT, message));
    }
    row.doubt_about_payment().map_or(Ok(()), Err)
}

fn refusal_reason(row: &PaymentRow<'_>) -> String {
    let in_status = row.remark(Field::Status).filter(|text| !text.chars().all(char::is_alphanumeric));
    let stated = row.remark(Field::Failure).or(in_status).or_else(|| row.remark(Field::Reason));
    stated.unwrap_or_else(|| NO_REASON.to_owned())
}

/// Returns true for a payment under somebody else's reference, such as a salary in the same batch.
fn is_unrelated(row: &PaymentRow<'_>, reference: &str) -> bool {
    let is_foreign = !reference.is_empty() && !resembles_order(reference);
    is_foreign && row.payee().is_none() && row.remark(Field::Status).is_some()
}

/// Refuses a row without an id, unless it has no result and is no payment.
fn check_remark(row: &PaymentRow<'_>, reference: &str) -> Result<(), Complaint> {
    if row.status()?.is_none_or(|state| state == OrderState::Open) && is_remark(row, reference) {
        return Ok(());
    }
    let message = format!(
        "{} is not an order id of this build; copy it from the export. If the bank cuts ids of \
         {ORDER_ID_LEN} characters, export with --short-ids",
        quoted(reference)
    );
    Err(row.place.complaint(&[Field::Order, Field::Memo, Field::Reason], message))
}

/// Returns true for a row without an id that is no payment either, such as a signature or an unlabelled sum.
fn is_remark(row: &PaymentRow<'_>, reference: &str) -> bool {
    let has_amount = matches!(row.fen(), Ok(Some(_)));
    let names_somebody = !reference.is_empty() || row.payee().is_some();
    let is_payment = has_amount && names_somebody;
    !is_payment && !resembles_order(reference)
}

/// Returns the fields whose cell a problem is about.
pub fn fields(problem: &Problem<RowPlace>) -> &'static [Field] {
    match problem {
        Problem::NoAmount | Problem::OtherAmount(_) | Problem::NotOwed(_) => AMOUNT,
        Problem::OtherPayee(_) => &[Field::Payee],
        Problem::Contradiction(_)
        | Problem::Superseded(_)
        | Problem::OrderedAgain(_)
        | Problem::Overpaid(_)
        | Problem::Waiting => &[Field::Status],
        _ => &[Field::Order, Field::Memo, Field::Reason],
    }
}

#[cfg(test)]
mod tests;
