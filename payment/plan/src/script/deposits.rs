//! The tables `[[deposit]]`: the sponsors' payments, as the company's bank has stated them.
//!
//! Invariant: no reference stands twice.

use std::collections::BTreeSet;

use sheet::date;
use ticket::deposit::{ListedDeposit, REFERENCE_CHARS_MAX, is_reference};

use super::sponsor_id;
use crate::input_file::{Need, TableReader};
use crate::limits::TOTAL_FEN_MAX;

/// Returns each deposit with its line.
pub(super) fn parse(tables: Vec<TableReader<'_>>) -> Vec<(ListedDeposit, usize)> {
    let mut references = BTreeSet::new();
    let mut deposits = Vec::new();
    for mut table in tables {
        if let Some(deposit) = read(&mut table) {
            if !deposit.fen.is_zero() && !references.insert(deposit.reference.clone()) {
                table.wrong(
                    "reference",
                    format!("{:?} appears twice", deposit.reference),
                    "list each payment once",
                );
            }
            deposits.push((deposit, table.line));
        }
        table.finish();
    }
    deposits
}

fn read(table: &mut TableReader<'_>) -> Option<ListedDeposit> {
    let sponsor_id = sponsor_id(table, Need::Required);
    let fen = table.money("yuan", Need::Required);
    if fen.is_some_and(|fen| fen.get() > TOTAL_FEN_MAX) {
        table.wrong("yuan", "is too large", "correct the sum");
    }
    let need = if fen.is_some_and(|fen| fen.is_zero()) { Need::Optional } else { Need::Required };
    let date = table.text("date", need).and_then(|text| {
        let day = date::from_text(&text);
        if day.is_none() {
            table.wrong("date", format!("{text:?} is no date"), "write it like 2027-01-20");
        }
        day.map(|day| day.to_string())
    });
    let reference = table.text("reference", need).map(|text| text.trim().to_owned());
    if reference.as_deref().is_some_and(|text| !is_reference(text)) {
        let problem = format!("is not one line of 1 to {REFERENCE_CHARS_MAX} characters");
        table.wrong("reference", problem, "copy the bank's number of the payment");
    }
    Some(ListedDeposit {
        sponsor_id: sponsor_id?,
        fen: fen?,
        date: date.unwrap_or_default(),
        reference: reference.unwrap_or_default(),
    })
}
