//! Sponsors and batches that a budget names by codes.

use ticket::code::sponsor_id;

use super::amending::Evening;
use super::own_money::script;
use super::spreadsheets::{HEADER, refused};
use crate::inputs::parse;

/// Returns a budget with a row for each of these batches.
fn budget(batches: &[&str]) -> String {
    let rows: Vec<String> = batches
        .iter()
        .map(|batch| format!("{batch},KH001,Elm,E-1,logo,10,10.00,1.00,1.00,fixed,,2016-01-14\n"))
        .collect();
    format!("{HEADER}\n{}", rows.concat())
}

fn numbers(evening: &Evening) -> Vec<String> {
    evening.manifest.batches.iter().map(|batch| format!("{}={}", batch.batch_label(), batch.batch)).collect()
}

#[test]
fn the_number_of_a_code_is_frozen() {
    assert_eq!(sponsor_id("KH001"), 2_285_839_059);
    assert_eq!(sponsor_id("客户 101"), 2_556_964_272);
}

#[test]
fn the_clean_form_keeps_the_codes_whatever_the_order_of_the_rows() {
    let plan = parse(("b", budget(&["春节-1", "2026122001", "7"]).into()), ("s", script().into())).unwrap();
    assert_eq!(String::from_utf8(plan.budget_bytes).unwrap(), budget(&["7", "2026122001", "春节-1"]));
    assert_eq!(plan.warnings, []);
}

#[test]
fn a_batch_keeps_its_number_through_amendments_and_no_other_gets_it() {
    let mut evening = Evening::with_budget(&budget(&["M", "Z"]), &script());
    super::verify(&evening.dir, true).unwrap();
    let amended = evening.amend(&budget(&["A", "Z"]), &script(), "A").unwrap();
    assert_eq!(numbers(&evening), ["M=10001", "Z=10002", "A=10003"]);
    assert_eq!(evening.manifest.batch(amended.changes.moves[0].to).unwrap().batch_label(), "A");

    let amended = evening.amend(&budget(&["10002", "A", "M", "Z"]), &script(), "A").unwrap();
    assert_eq!(amended.changes.deposits[0].batch_label(), "M");
    assert_eq!(numbers(&evening), ["M=10001", "Z=10002", "A=10003", "10002=10004"]);
    assert_eq!(evening.manifest.amount_fen.get(), 4_000);
}

#[test]
fn a_sponsors_code_cannot_be_exchanged_for_its_number() {
    let coded = budget(&["1"]);
    let numbered = budget(&["2"]).replace("KH001", &sponsor_id("KH001").to_string());
    let mut evening = Evening::with_budget(&coded, &script());
    let refusal = evening.amend(&numbered.replace("\n2,", "\n1,"), &script(), "A").unwrap_err();
    assert!(refusal.to_string().contains("was funded by sponsor KH001"), "{refusal}");
    let both = parse(("b", (coded + numbered.as_str()).into()), ("s", script().into())).unwrap_err();
    assert!(both.to_string().contains("would get the same internal number"), "{both}");
}

#[test]
fn a_row_with_only_codes_is_no_remark() {
    refused(budget(&["B1"]) + "B2,KH002,Fir\n", "3: this row looks like a batch");
}
