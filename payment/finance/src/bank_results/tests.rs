//! Tests of reading a result as people save it.

use std::path::Path;

use payment::payout::id::PurseId;
use payment::payout::purse::OrderState::{Open, Paid, Refused};
use rust_xlsxwriter::Workbook;
use ticket::id::BuildId;

use super::*;
use crate::payments_file;

type Results = Vec<(String, OrderState, Option<u64>)>;

fn id(number: u16) -> String {
    PurseId::of(BuildId([1; 16]), &"ada".parse().expect("a login")).order(number).to_string()
}

/// Puts order ids in the places of `A`, `B` and `C` in braces.
fn with_ids(text: &str) -> String {
    text.replace("{A}", &id(0)).replace("{B}", &id(1)).replace("{C}", &id(2))
}

fn results_of(bytes: Vec<u8>) -> Result<Results> {
    let (entries, complaints) = read(&PaymentsFile::new(Path::new("bank.csv"), bytes)?, &TimeZone::UTC)?;
    payments_file::refuse("bank.csv", complaints)?;
    Ok(entries.iter().map(|entry| (entry.id.to_string(), entry.state, entry.amount.map(Fen::get))).collect())
}

fn expected() -> Results {
    vec![(id(0), Paid, Some(120_050)), (id(1), Refused, Some(7)), (id(2), Open, Some(100))]
}

#[test]
fn one_result_is_read_alike_however_its_text_is_laid_out() {
    for text in [
        "order_id,status,fen\n{A},paid,120050\n{B},refused,7\n{C},,100",
        "\u{feff}Order ID;Amount;Status\r\n{A};1.200,50;PAID\r\n{B};0,07;Failed\r\n{C};1;\r\n",
        "代发结果\n\n序号\t状态\t商户订单号\t金额（元）\n1\t成功\t`{A}\t¥1,200.50\n2\t退票\t{B}\t.07\n3\t处理中\t{C}\t1元\n\
         合计\t\t\t1201.57\n制表人：张三",
        "order_id,amount_fen,amount_yuan,status,结果\n{A},120050,1200.5,,成功\n{B},7,,refused,失败\n\
         order_id,fen,status\n{C},100,-",
    ] {
        assert_eq!(results_of(with_ids(text).into_bytes()).expect(text), expected(), "{text}");
    }
}

#[test]
fn chinese_results_are_read_from_gbk_and_utf16() {
    let text = with_ids("order_id,status,fen\n{A},成功,120050\n{B},失败,7\n{C},,100\n");
    let utf16 = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let in_gbk = |character: char| match character {
        '成' => vec![0xb3, 0xc9],
        '功' => vec![0xb9, 0xa6],
        '失' => vec![0xca, 0xa7],
        '败' => vec![0xb0, 0xdc],
        ascii => vec![ascii as u8],
    };
    for bytes in [utf16, text.chars().flat_map(in_gbk).collect()] {
        assert_eq!(results_of(bytes).expect("read"), expected());
    }
}

#[test]
fn every_sheet_of_a_workbook_is_read() {
    let mut workbook = Workbook::new();
    for (number, status, yuan) in [(0, "paid", 1_200.5), (1, "失败", 0.1 - 0.03), (2, "", 1.0)] {
        let sheet = workbook.add_worksheet();
        sheet.write_row(2, 1, ["order_id", "status", "yuan"]).expect("written");
        sheet.write_row(3, 1, [id(number).as_str(), status]).expect("written");
        sheet.write_number(3, 3, yuan).expect("written");
    }
    assert_eq!(results_of(workbook.save_to_buffer().expect("saved")).expect("read"), expected());
}

#[test]
fn what_cannot_be_read_is_named_with_its_line_and_cell() {
    for (rows, words) in [
        ("{A},unpaid,5,,", "bank.csv:2: cell B2: \"unpaid\" is not a status"),
        ("{A}0,paid,5,,", "cell A2: \"hb"),
        ("lost,,5,,", "cell A2: \"lost\" is not an order id"),
        (",paid,5,,", "cell A2: \"\" is not an order id"),
        ("{A},paid,5,0.50,", "cell D2: it contradicts cell C2"),
        ("{A},paid,,0.055,", "cell D2: \"0.055\" is finer than a fen"),
        ("{A},paid,-5,,", "cell C2: the amount is negative"),
        ("{A},#N/A,5,,", "cell B2: the cell shows the error"),
        ("1,,{A},paid,5", "cell C2: the order id is not in its column"),
        ("{A},refused,5,,\"closed\n{B},paid,5,,", "cell E2: a quote opens here"),
        ("{A},refused,5,,\"two\nlines\"\n{B},?,5,,", "bank.csv:4: cell B3"),
    ] {
        let text = with_ids(&format!("order_id,status,fen,yuan,reason\n{rows}"));
        let failure = results_of(text.into_bytes()).expect_err(rows);
        assert!(failure.to_string().contains(words), "{rows}: {failure}");
    }
}

#[test]
fn a_table_needs_a_header_with_a_status() {
    for (text, words) in [
        ("", "needs a header"),
        ("{A},paid,5", "needs a header"),
        ("order_id,fen\n{A},5", "no column status"),
    ] {
        let failure = results_of(with_ids(text).into_bytes()).expect_err(text);
        assert!(failure.to_string().contains(words), "{text}: {failure}");
    }
}
