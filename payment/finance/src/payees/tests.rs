//! Lists of payees as people keep them.

use rust_xlsxwriter::{ConditionalFormatFormula, Format, Workbook, Worksheet, XlsxError};

use super::*;

fn list(rows: &str) -> Result<Payees> {
    Payees::parse("staff.csv", format!("员工名单\n用户,姓名,卡号\n{rows}").into_bytes(), &Profile::default())
}

#[test]
fn users_keep_their_exact_ids_and_one_without_an_account_is_left_out() {
    let payees = list("'007,甲,6200 0000 01\n7,乙,６２０２\n8,丙,\n7,乙,6202").expect("read");
    let account =
        |user: &str| payees.get(&user.parse().expect("a login")).map(|payee| payee.account.as_str());
    assert_eq!(["007", "7", "8"].map(account), [Some("6200000001"), Some("6202"), None]);
}

#[test]
fn an_account_that_may_be_wrong_is_refused_at_its_cell() {
    for (rows, words) in [
        ("7,甲,6.2E+18", "cell C3: the account was rounded"),
        ("7,甲,6222021234567890000", "cell C3: the account ends in zeros"),
        ("7,???,61", "cell B3: the name was garbled"),
        ("7,王?,61", "cell B3: the name was garbled"),
        ("7,同上,61", "cell B3: the name only points"),
        ("7.0,甲,61", "cell A3: the id was written as a number"),
        ("7,甲,62****01", "cell C3: this is no whole account"),
        ("7,甲,6201.0", "cell C3: this is no whole account"),
        ("7,甲\t乙,61", "cell B3: the name holds a line break"),
        ("7,甲,同上", "cell C3: this is no whole account"),
        ("7,甲,about6222020000000001234", "cell C3: the cell holds a word beside"),
        ("7,甲,ICBC 6222 0200 0000 0001 234", "cell C3: the cell holds a word beside"),
        ("7,甲,6222020000001234 old", "cell C3: the cell holds a word beside"),
        ("7,甲,6222020000001234 6222020000005678", "or a second account"),
        ("7,甲,6222020000001234-6222020000005678", "or a second account"),
        ("7,甲,6222 0200 0000 1234 6222 0200 0000 5678", "or a second account"),
        ("7,甲,13800138000 6222 0200 0000 1234", "or a second account"),
        ("7,甲,new a@example.com", "cell C3: the cell holds a word beside"),
        ("7,甲,61\n7,甲,62", "cell A4: row 3 has other details"),
    ] {
        let refusal = list(rows).expect_err(rows).to_string();
        assert!(refusal.contains(words), "{refusal}");
    }
}

#[test]
fn an_account_that_a_workbook_stores_as_a_long_number_is_refused() {
    let mut workbook = Workbook::new();
    let sheet = workbook.add_worksheet();
    sheet.write_row(0, 0, ["user", "name", "account"]).expect("written");
    sheet.write_row(1, 0, [7.0, 1.0, 6.2e15]).expect("written");
    let read = Payees::parse("staff.xlsx", workbook.save_to_buffer().expect("saved"), &Profile::default());
    assert!(
        read.expect_err("rounded")
            .to_string()
            .contains("C2: the account is stored as a number, which a spreadsheet has rounded")
    );
}

fn rule(format: &Format) -> ConditionalFormatFormula {
    ConditionalFormatFormula::new().set_rule(r#"=$D2="离职""#).set_format(format)
}

/// Returns a list of one payee, after a change of its sheet.
fn changed(change: impl FnOnce(&mut Worksheet) -> Result<&mut Worksheet, XlsxError>) -> Result<Payees> {
    let mut workbook = Workbook::new();
    let sheet = workbook.add_worksheet().set_name("员工").expect("named");
    sheet.write_row(0, 0, ["用户", "户名", "账号", "备注"]).expect("written");
    sheet.write_row(1, 0, ["7", "甲一", "6222020000000001234"]).expect("written");
    change(sheet).expect("changed");
    Payees::parse("staff.xlsx", workbook.save_to_buffer().expect("saved"), &Profile::default())
}

#[test]
fn a_workbook_that_shows_another_payee_than_it_stores_is_refused_at_its_cell() {
    let pattern = |code: &str| Format::new().set_num_format(code);
    let plain = Format::new();
    let struck = Format::new().set_font_strikethrough();
    for (read, words) in [
        (
            changed(|sheet| sheet.write_with_format(1, 0, 7, &pattern("000"))),
            r#"A2: the id is shown as "007", but stored as "7""#,
        ),
        (
            changed(|sheet| sheet.write_with_format(1, 2, 12_345_678, &pattern("0000000000"))),
            r#"C2: the account is shown as "001…678", but stored as "123…678""#,
        ),
        (
            changed(|sheet| sheet.write_rich_string(1, 2, &[(&struck, "6201"), (&plain, "6202")])),
            "C2: the account is partly struck",
        ),
        (changed(|sheet| sheet.write_with_format(1, 1, "甲一", &struck)), "B2: the name is struck through"),
        (changed(|sheet| sheet.write(1, 3, "账号已作废")), r#"D2: this row says "账号已作废""#),
        (changed(|sheet| sheet.write(1, 3, "已作废")), r#"D2: this row says "已作废""#),
        (
            changed(|sheet| sheet.write_with_format(0, 2, "账号", &struck)),
            r#"C1: the header "账号" is struck"#,
        ),
        (changed(|sheet| sheet.set_row_hidden(1)), "A2: this row is hidden"),
        (
            changed(|sheet| sheet.add_conditional_format(1, 0, 9, 3, &rule(&struck))),
            "A2: a conditional format can strike",
        ),
        (
            changed(|sheet| sheet.set_column_hidden(2)?.write(0, 3, "新账号")),
            r#"C1: the header "账号" is hidden"#,
        ),
        (
            changed(|sheet| sheet.merge_range(0, 2, 0, 3, "账号", &plain)?.write(1, 3, "5678")),
            "D2: this is a second value",
        ),
        (changed(|sheet| sheet.set_name("旧名单（作废）")), "the sheet is named"),
    ] {
        let refusal = read.expect_err(words).to_string();
        assert!(refusal.contains(words), "{refusal}");
    }
}

#[test]
fn a_doubt_that_chooses_no_account_is_a_warning() {
    for (read, words) in [
        (changed(|sheet| sheet.write(1, 3, "曾取消关注")), "D2: this row says"),
        (changed(|sheet| sheet.set_column_hidden(2)), "C2: the account is in a hidden column"),
        (changed(|sheet| sheet.write(1, 2, 12_345_678)), "C2: the account is stored as a number"),
        (list("7,甲,6222021234567890000\n8,乙,6222021234567891234"), "C3: the account ends in zeros"),
    ] {
        let warnings = read.expect(words).summary.warnings;
        assert!(matches!(&warnings[..], [only] if only.contains(words)), "{warnings:?}");
    }
}

#[test]
fn an_ordinary_list_names_its_sheet_and_has_no_warning() {
    let summary = changed(|sheet| sheet.write_with_format(1, 0, 7, &Format::new().set_num_format("0_ ")))
        .expect("read")
        .summary;
    assert_eq!(summary.describe(), r#"staff.xlsx: 1 user from the sheet "员工""#);
    let cards =
        list("7,甲,6222021234567890\n8,乙,6222021234567891\n9,丙,'6222021234567890000").expect("read");
    assert_eq!(cards.summary.describe(), "staff.csv: 3 users");
}

#[test]
fn accounts_of_banks_and_wallets_may_have_letters() {
    for account in [
        "NRA 6222020000000001234",
        "ACC0000000000000001",
        "DE89 3704 0044 0532 0130 00",
        "GB29 NWBK 6016 1331 9268 19",
        "622202 0000000001234",
        "ada13800138000",
        "ada.l@example.com",
    ] {
        assert_eq!(list(&format!("7,甲,{account}")).expect(account).summary.users, 1);
    }
}

#[test]
fn colours_by_rule_a_merged_header_and_a_row_of_sums_raise_no_doubt() {
    let plain = Format::new();
    for read in [
        changed(|sheet| {
            sheet.add_conditional_format(1, 0, 9, 3, &rule(&Format::new().set_font_color("FF0000")))
        }),
        changed(|sheet| sheet.merge_range(0, 2, 0, 3, "账号", &plain)),
        changed(|sheet| sheet.merge_range(2, 0, 2, 2, "合计", &plain)?.write(2, 3, 1)),
    ] {
        assert_eq!(read.expect("read").summary.describe(), r#"staff.xlsx: 1 user from the sheet "员工""#);
    }
}
