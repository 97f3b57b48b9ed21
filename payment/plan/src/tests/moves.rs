//! Amendments that move money between the rows of one sponsor.

use ticket::manifest::{MANIFEST_FORMAT_AMENDED, MANIFEST_FORMAT_MOVES};
use ticket::succession;

use super::SCRIPT;
use super::amending::Evening;

/// Returns a budget with these rows of sponsor and yuan, in packets of 2 yuan. A row of 0 yuan is left out.
fn budget(rows: &[(u32, u64)]) -> String {
    let mut text =
        "batch_id,sponsor_id,sponsor_name,account,kind,count,total_yuan,split,funded_on\n".to_owned();
    for (batch, (sponsor, yuan)) in (1..).zip(rows).filter(|(_, (_, yuan))| *yuan > 0) {
        let count = yuan / 2;
        text += &format!(
            "{batch},{sponsor},Sponsor {sponsor},ESC-{sponsor},logo,{count},{yuan}.00,fixed,2016-01-20\n"
        );
    }
    text
}

fn script() -> String {
    let head = SCRIPT.split("[[scheme]]").next().unwrap();
    format!("{head}[[scheme]]\nid = \"A\"\nshare.logo = {{ one = 20, two = 30, three = 50 }}\n")
}

/// Amends a budget, and returns the event with what each batch is funded with, in yuan.
fn amended(before: &[(u32, u64)], after: &[(u32, u64)]) -> (Evening, Vec<u64>) {
    let mut evening = Evening::with_budget(&budget(before), &script());
    let original = evening.manifest.clone();
    evening.amend(&budget(after), &script(), "A").unwrap();
    let base = evening.manifest.amendments[0].base;
    assert_eq!(succession::check(&original, base, &evening.manifest), Ok(()));
    let funded = evening.manifest.batches.iter().map(|batch| batch.amount_fen.get() / 100).collect();
    (evening, funded)
}

fn deposited_yuan(evening: &Evening) -> u64 {
    let deposits = evening.manifest.amendments.iter().flat_map(|amendment| &amendment.changes.deposits);
    deposits.map(|deposit| deposit.amount_fen.get() / 100).sum()
}

#[test]
fn money_moves_between_a_sponsors_rows_without_a_deposit() {
    let (evening, funded) = amended(&[(1, 100), (1, 100)], &[(1, 40), (1, 160)]);
    assert_eq!(funded, [40, 160]);
    assert_eq!(evening.manifest.count, 100);
    assert_eq!(evening.manifest.format, MANIFEST_FORMAT_MOVES);
    assert_eq!(deposited_yuan(&evening), 0);
}

#[test]
fn only_a_higher_total_is_a_deposit() {
    let (evening, funded) = amended(&[(1, 100), (1, 100)], &[(1, 40), (1, 180)]);
    assert_eq!(funded, [40, 180]);
    assert_eq!(deposited_yuan(&evening), 20);
}

#[test]
fn a_lower_total_keeps_its_deposit_for_a_later_rise_of_any_row() {
    let (mut evening, funded) = amended(&[(1, 100), (1, 100)], &[(1, 40), (1, 120)]);
    assert_eq!(funded, [80, 120]);
    evening.amend(&budget(&[(1, 40), (1, 160)]), &script(), "A").unwrap();
    assert_eq!(deposited_yuan(&evening), 0);
}

#[test]
fn a_removed_row_funds_a_new_one() {
    let (evening, funded) = amended(&[(1, 100)], &[(1, 0), (1, 100)]);
    assert_eq!(funded, [0, 100]);
    assert_eq!(deposited_yuan(&evening), 0);
}

#[test]
fn no_money_moves_between_sponsors() {
    let (evening, funded) = amended(&[(1, 100), (2, 100)], &[(1, 40), (2, 160)]);
    assert_eq!(funded, [100, 160]);
    assert_eq!(deposited_yuan(&evening), 60);
    assert_eq!(evening.manifest.format, MANIFEST_FORMAT_AMENDED);
}
