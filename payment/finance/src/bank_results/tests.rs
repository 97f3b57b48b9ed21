//! Tests of reading a result as people save it.

use std::path::Path;

use payment::payout::purse::OrderState::{Open, Paid, Refused};
use rust_xlsxwriter::{Format, Workbook, Worksheet, XlsxError};

use super::*;
use crate::payments_file;
use crate::payments_file::testing::{BUILD, id, order, profile, with_ids};

type Results = Vec<(String, OrderState, Option<u64>)>;

fn rows_of(bytes: Vec<u8>, mapping: &str) -> Result<ResultRows> {
    read(&PaymentsFile::new(Path::new("bank.csv"), bytes, BUILD, &profile(mapping))?, &TimeZone::UTC)
}

fn results_of(bytes: Vec<u8>) -> Result<Results> {
    results_with(bytes, "")
}

fn results_with(bytes: Vec<u8>, mapping: &str) -> Result<Results> {
    let ResultRows { entries, complaints, .. } = rows_of(bytes, mapping)?;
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
        "企业流水号|!代发金额(元)|!代发状态\n{A}|!1200.5|!S\n{B}|!0.07|!F\n{C}|!1|!",
        "附言,金额,结果,时间\n`奖金{A},`1200.5,`代发成功,`20270206201500\nREF{B}/奖金,0.07,失败：户名不符\n{C},1",
        "<!DOCTYPE html><TABLE border=1><tr><td colspan=2>回单 & 明细<tr><th>单号<th>金额<th>状态\
         <tr><td><b>{A}</b></td><td>&yen;1,200.50</td><td>&#25104;功<br></td></tr>\n\
         <tr><td>{B}<td>.07<td>失败<tr><td>{C}<td>1<td>&nbsp;</TABLE>",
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

#[test]
fn a_row_that_contradicts_itself_is_refused_at_the_doubtful_cell() {
    for (column, status, cell) in [
        ("入账状态", "成功", "失败"),
        ("清算情况", "成功", "已退回"),
        ("清算情况", "成功", "处理中"),
        ("清算情况", "失败", "已到账"),
        ("失败原因", "成功", "卡已挂失"),
        ("摘要", "成功", "跨行退汇"),
        ("摘要", "成功", "手续费"),
        ("借贷标志", "成功", "贷"),
        ("借贷标志", "成功", ""),
        ("资金流向", "成功", "收入"),
    ] {
        let text = format!("单号,金额,状态,{column}\n{},2,{status},{cell}", id(0));
        let failure = results_of(text.clone().into_bytes()).expect_err(&text);
        assert!(failure.to_string().contains("cell D2"), "{text}: {failure}");
    }
}

#[test]
fn other_payments_and_fees_are_counted_and_unknown_columns_are_named() {
    let text = "单号,金额,状态,摘要,柜员\n{A},2,成功\n{A},0.1,成功,跨行手续费\nRENT-7,900,已受理\n{B},0.00,失败(无此户)";
    let rows = rows_of(with_ids(text).into_bytes(), "").expect("read");
    assert_eq!(rows.complaints, []);
    assert_eq!(
        rows.entries.iter().map(|entry| entry.amount).collect::<Vec<_>>(),
        [Some(Fen::new(200)), None]
    );
    assert_eq!(rows.entries[1].reason, "失败(无此户)");
    assert_eq!(rows.unrelated_lines, 2);
    assert!(rows.warning.expect("a warning").contains("\"柜员\""));
}

#[test]
fn an_id_that_the_bank_has_cut_is_not_taken_for_somebody_elses() {
    for cut in [id(1)[..22].to_uppercase(), order(1).short()[..20].to_owned()] {
        let text = format!("用途,金额,状态\n{},1,成功\n奖金 {cut},1,成功", id(0));
        let failure = results_of(text.into_bytes()).expect_err("cut").to_string();
        assert!(failure.contains("--short-ids"), "{failure}");
    }
}

#[test]
fn a_profile_maps_columns_words_and_the_sign() {
    let mapping = "outflow = 'negative'\ncolumns = { REF = 'order_id', AMT = 'fen', RC = 'status' }\n\
                   words = { 1 = 'paid', -1 = 'refused', 0 = 'open' }";
    let text =
        with_ids("REF,AMT,RC\n{A},-120050,1\n{B},-7,-1\n{C},-100,0").replace(&id(0), &order(0).short());
    assert_eq!(results_with(text.into_bytes(), mapping).expect("read"), expected());
}

#[test]
fn a_merged_status_holds_for_its_rows_and_no_further() {
    let mut workbook = Workbook::new();
    let sheet = workbook.add_worksheet();
    sheet.write_row(0, 0, ["order_id", "status", "fen"]).expect("written");
    sheet.write_column(1, 0, [id(0), id(1), id(2)]).expect("written");
    sheet.write_column(1, 2, [5, 6, 7]).expect("written");
    sheet.merge_range(1, 1, 2, 1, "paid", &Format::new()).expect("merged");
    let results = results_of(workbook.save_to_buffer().expect("saved")).expect("read");
    assert_eq!(results, [(id(0), Paid, Some(5)), (id(1), Paid, Some(6)), (id(2), Open, Some(7))]);
}

/// Returns a result of two paid orders, after a change of its sheet.
fn changed(change: impl FnOnce(&mut Worksheet) -> Result<&mut Worksheet, XlsxError>) -> Vec<u8> {
    let mut workbook = Workbook::new();
    let sheet = workbook.add_worksheet();
    sheet.write_row(1, 0, ["order_id", "status", "yuan"]).expect("written");
    sheet.write_row(2, 0, [&id(0), "paid", "5"]).expect("written");
    sheet.write_row(3, 0, [&id(1), "paid", "5"]).expect("written");
    change(sheet).expect("changed");
    workbook.save_to_buffer().expect("saved")
}

#[test]
fn a_result_that_shows_something_else_than_it_stores_is_refused() {
    let struck = Format::new().set_font_strikethrough();
    let thousands = Format::new().set_num_format("0,");
    for (bytes, words) in [
        (changed(|sheet| sheet.write_with_format(2, 0, id(0), &struck)), "A3: the cell is struck through"),
        (changed(|sheet| sheet.write_with_format(2, 1, "paid", &struck)), "B3: the cell is struck through"),
        (
            changed(|sheet| sheet.write_with_format(2, 2, 5_000, &thousands)),
            "C3: the amount is shown as \"5\"",
        ),
        (
            changed(|sheet| sheet.merge_range(2, 2, 3, 2, "5", &Format::new())?.write(3, 2, 5)),
            "C4: the payment has no amount",
        ),
        (
            changed(|sheet| sheet.write_row(0, 0, ["美元账户", "单位：万元"])),
            "says that amounts are not in yuan",
        ),
        (changed(|sheet| sheet.set_name("回单（万元）")), "the sheet's name"),
        (
            changed(|sheet| sheet.write(1, 3, "user")?.write_with_format(2, 3, "7", &struck)),
            "D3: the cell is struck through",
        ),
    ] {
        let refusal = results_of(bytes).expect_err(words).to_string();
        assert!(refusal.contains(words), "{refusal}");
    }
}

#[test]
fn a_result_with_a_filter_or_a_doubtful_unit_counts_with_a_warning() {
    for (bytes, words) in [
        (changed(|sheet| sheet.set_row_hidden(3)), "A4: this row is hidden"),
        (changed(|sheet| sheet.write(0, 0, "美元账户")), "A1: this cell shows"),
    ] {
        let rows = rows_of(bytes, "").expect(words);
        assert_eq!(rows.entries.len(), 2);
        assert!(rows.warning.expect(words).contains(words), "{words}");
    }
}
