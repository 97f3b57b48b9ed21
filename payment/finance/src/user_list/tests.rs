//! Lists of users as programs write them and people paste them.

use rust_xlsxwriter::{Format, Workbook};

use super::*;

#[test]
fn every_form_gives_the_same_exact_ids() {
    for (name, text) in [
        ("bots.txt", "\u{feff}007\r\n\r\n1873459921034567681 \r\n张三"),
        ("bots.txt", "\u{202d}007\u{202c}\n\u{2066}1873459921034567681\u{2069}\n张三\u{200b}"),
        ("bots.csv", "用户;分数\n007;0,95\n1873459921034567681;1\n张三;0,5"),
        ("bots.csv", "007\n1873459921034567681\n张三\n"),
        ("bots.csv", "score;用户\n1;'007\n2;\"'1873459921034567681\"\n3;张三\n"),
        ("bots.jsonl", "{\"user\":\"007\"}\n{\"user\":1873459921034567681}\n{\"user_id\":\"张三\"}"),
    ] {
        let users = parse(Path::new(name), text.into()).expect(text).users;
        let mut ids: Vec<String> = users.iter().map(Login::to_string).collect();
        ids.sort();
        assert_eq!(ids, ["007", "1873459921034567681", "张三"], "{text}");
    }
}

#[test]
fn a_workbook_with_a_row_filtered_out_is_refused() {
    let mut workbook = Workbook::new();
    let sheet = workbook.add_worksheet();
    sheet.write_column(0, 0, ["user", "ada", "bot"]).expect("written");
    sheet.set_row_hidden(2).expect("hidden");
    let read = parse(Path::new("freed.xlsx"), workbook.save_to_buffer().expect("saved"));
    assert!(
        read.expect_err("filtered").to_string().contains("freed.xlsx:3: cell Sheet1!A3: this row is hidden")
    );
}

#[test]
fn a_list_that_may_name_the_wrong_users_is_refused_at_its_place() {
    for (name, text, words) in [
        ("bots.txt", "7\n8,bot", "bots.txt:2: cell A2: the line may hold more"),
        ("bots.txt", "1.87346E+18", "bots.txt:1: cell A1: the id was rounded"),
        ("bots.txt", "\n", "names no user"),
        ("bots.csv", "user\n1.87346E+18", "cell A2: the id was rounded"),
        ("bots.csv", "user\n1001.0", "cell A2: the id was written as a number with decimals"),
        ("bots.txt", "1001.0", "the id was written as a number with decimals"),
        ("bots.csv", "user\n1873459921034560000", "cell A2: the id ends in zeros"),
        ("bots.csv", "user\n\"1001\n1002\"", "cell A2: the id holds a line break"),
        ("bots.csv", "user\n1001、1002", "cell A2: the id may be several ids"),
        ("bots.csv", "user\n1001,1002", "cell B2: this may be a second id"),
        ("bots.txt", "10\u{200b}01", "an invisible character"),
        ("bots.txt", "１００１", "wide digits"),
        ("bots.csv", "7\tbot", "cell A1: the table has several columns"),
        ("bots.csv", "user,openid\n7,o7", "cell B1: an earlier column"),
        ("bots.csv", "user,score\n,9", "cell A2: the user id is empty"),
        ("bots.jsonl", "{\"user\":1.8e18}", "bots.jsonl:1: the line names no user"),
    ] {
        let refusal = parse(Path::new(name), text.into()).expect_err(text).to_string();
        assert!(refusal.contains(words), "{refusal}");
    }
}

#[test]
fn a_list_names_every_sheet_that_it_read() {
    let mut workbook = Workbook::new();
    for (name, user) in [("黑名单", "bot"), ("白名单", "ada")] {
        workbook
            .add_worksheet()
            .set_name(name)
            .expect("named")
            .write_column(0, 0, ["用户", user])
            .expect("written");
    }
    let list = parse(Path::new("bots.xlsx"), workbook.save_to_buffer().expect("saved")).expect("read");
    let summary = list.summary.with_known(1, true);
    let expected = r#"bots.xlsx: 2 users from the sheets "黑名单", "白名单"; the event knows 1 of them"#;
    assert_eq!(summary.describe(), expected);
}

#[test]
fn an_id_that_a_format_pads_with_zeros_is_refused() {
    let mut workbook = Workbook::new();
    workbook
        .add_worksheet()
        .write_with_format(0, 0, 7, &Format::new().set_num_format("000"))
        .expect("written");
    let read = parse(Path::new("bots.xlsx"), workbook.save_to_buffer().expect("saved"));
    assert!(
        read.expect_err("padded").to_string().contains(r#"A1: the id is shown as "007", but stored as "7""#)
    );
}

fn titled(rows: &[&str]) -> Result<UserList> {
    let mut workbook = Workbook::new();
    let sheet = workbook.add_worksheet();
    sheet.merge_range(0, 0, 0, 2, "风控名单", &Format::new()).expect("merged");
    sheet.write_column(1, 0, rows.iter().copied()).expect("written");
    parse(Path::new("bots.xlsx"), workbook.save_to_buffer().expect("saved"))
}

#[test]
fn a_merged_title_and_its_header_are_no_users() {
    assert_eq!(titled(&["用户", "7"]).expect("read").users, ["7".parse().expect("a login")]);
}

#[test]
fn a_merged_title_without_a_header_is_refused() {
    for rows in [&["7"][..], &[]] {
        assert!(
            titled(rows).expect_err("no header").to_string().contains("A1: this may be a title or an id")
        );
    }
}

#[test]
fn a_second_column_of_ids_below_a_merged_header_is_refused() {
    let mut workbook = Workbook::new();
    let sheet = workbook.add_worksheet();
    sheet.merge_range(0, 0, 0, 1, "用户", &Format::new()).expect("merged");
    sheet.write_row(1, 0, ["7", "8"]).expect("written");
    let read = parse(Path::new("bots.xlsx"), workbook.save_to_buffer().expect("saved"));
    assert!(read.expect_err("user 8 would be left out").to_string().contains("B2"));
}

#[test]
fn a_hold_that_is_revoked_is_no_cancelled_row() {
    assert_eq!(parse(Path::new("freed.csv"), "用户,处理\n7,撤销".into()).expect("read").users.len(), 1);
}
