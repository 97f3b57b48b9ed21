//! `hongbao payout import`: books which orders a bank has paid or refused.
//!
//! Invariant: the whole file is read and compared with the books before anything changes.

use std::path::Path;

use admin::error::{ErrorKind, OpError, Result};
use admin::money::payout::PayoutStep;
use admin::text::timezone;
use jiff::tz::TimeZone;
use payment::payout::file::import::{Entry, ImportOutlook, Problem};
use payment::payout::id::{ORDER_ID_LEN, ORDER_ID_PREFIX};
use payment::payout::mandate::Scope;
use payment::payout::purse::OrderState;
use payment::reconcile::statement::Reference;
use serde::Serialize;
use shell::output::{Format, print};
use ticket::digest::Digest;
use ticket::id::BuildId;
use ticket::money::Fen;

use super::desk::{DRY_RUN, Deed, Desk, orders, payments};
use crate::cli::payments_file::{self, Complaint, Field, PaymentRow, PaymentsFile, Reading, RowPlace};

const AMOUNT: &[Field] = &[Field::Fen, Field::Yuan, Field::Status];
const NO_REASON: &str = "the bank refused the payment";

#[derive(Serialize)]
struct Imported<'a> {
    event: &'a str,
    build: BuildId,
    dry_run: bool,
    /// BLAKE3 of the file, which the approval names.
    digest: Digest,
    /// False if the books had everything that the file says.
    changes_books: bool,
    #[serde(flatten)]
    outlook: ImportOutlook,
}

/// Runs `payout import`. Exits with 2 if a row is wrong, and 7 if an approval is missing.
pub(super) async fn run(path: &Path, deed: Deed, format: Format) -> Result<()> {
    let bytes = payments_file::load(path)?;
    let digest = Digest::of(&bytes);
    let desk = Desk::open(deed).await?;
    let manifest = &desk.build.manifest;
    let (entries, mut complaints) = read(&PaymentsFile::new(path, bytes)?, &timezone(&manifest.timezone))?;
    let office = desk.office().await?;
    eprintln!("hongbao: comparing {} with the books", path.display());
    let checked = office.check_import(&entries).await.map_err(|error| desk.failure(error).of_read())?;
    let complain = |(entry, problem): &(&Entry<RowPlace>, Problem<RowPlace>)| {
        entry.place.complaint(fields(problem), problem.describe(entry, |at| desk.time(at)))
    };
    complaints.extend(checked.as_ref().err().into_iter().flatten().map(complain));
    payments_file::refuse(&path.display().to_string(), complaints)
        .map_err(|failure| OpError::new(failure.kind, format!("{failure}\nnothing was changed")))?;
    let import = checked.expect("every problem is a complaint");

    let outlook = import.outlook;
    let dry_run = desk.deed.dry_run;
    let changes_books = !import.is_booked();
    if changes_books && !dry_run {
        let step = PayoutStep::Import {
            file: digest,
            paid: payments(outlook.paid),
            refused: payments(outlook.refused),
        };
        desk.begin(describe(&outlook).join("\n"), step).await?;
        let outcome = office.import(&import).await.map_err(|error| desk.failure(error));
        desk.finish(Scope::Import, &outcome, |()| describe(&outlook)).await;
        outcome?;
    }
    let end = match (dry_run, changes_books) {
        (true, _) => DRY_RUN,
        (false, true) => "the results are booked",
        (false, false) => "nothing changed: the file has no new result",
    };
    let imported =
        Imported { event: &manifest.event, build: manifest.build, dry_run, digest, changes_books, outlook };
    print(format, &imported, |_| format!("{}\n{end}", describe(&outlook).join("\n")))
}

/// Returns the rows that can be read, and complaints about the others.
fn read(file: &PaymentsFile, zone: &TimeZone) -> Result<(Vec<Entry<RowPlace>>, Vec<Complaint>)> {
    let mut entries = Vec::new();
    let Reading { has_status, complaints } = file.read(&mut |row| {
        entries.extend(entry(row, zone)?);
        Ok(())
    })?;
    ErrorKind::Invalid.unless(has_status, || {
        format!(
            "{}:1: the table has no column status (状态); add it, with paid or refused in each row",
            file.name
        )
    })?;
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
fn fields(problem: &Problem<RowPlace>) -> &'static [Field] {
    match problem {
        Problem::NoAmount | Problem::OtherAmount(_) | Problem::NotOwed(_) => AMOUNT,
        Problem::OtherPayee(_) => &[Field::Payee],
        Problem::Contradiction(_) => &[Field::Status],
        _ => &[Field::Order],
    }
}

fn describe(outlook: &ImportOutlook) -> Vec<String> {
    let ImportOutlook { paid, refused, open, already_booked, recreated } = *outlook;
    let always = [("paid", paid), ("refused, and owed again", refused)];
    let if_any = [
        ("of these, booked before", already_booked),
        ("still open", open),
        ("lost in a restore, and made again", recreated),
    ];
    let shown = always.into_iter().chain(if_any.into_iter().filter(|(_, tally)| 0 < tally.count));
    shown.map(|(label, tally)| format!("{label}: {}", orders(tally))).collect()
}

#[cfg(test)]
mod tests;
