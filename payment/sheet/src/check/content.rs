//! What spreadsheets, wrong encodings and haste do to ids, names and accounts.

use super::Meaning;
use crate::cell::{Cell, Form};
use crate::encoding::{SAVE_AS_UTF8, as_gb18030, is_garbled};
use crate::error::{Fault, quoted};
use crate::number::{SPREADSHEET_DIGITS, is_digits, is_scientific};
use crate::{remarks, words};

/// Marks that people put between several ids, and spreadsheets between groups of digits.
const SEPARATORS: [char; 7] = [',', ';', ' ', '、', '/', '|', '，'];

pub(super) fn refusal(cell: &Cell, meaning: Meaning) -> Option<Fault> {
    match meaning {
        Meaning::Name | Meaning::Account => corruption(cell),
        // Unlike an id, a detail may be a date or have decimals.
        Meaning::Detail if cell.is_number() && cell.text.len() <= SPREADSHEET_DIGITS => None,
        Meaning::Detail => corruption(cell).or_else(|| ditto(&cell.text)),
        Meaning::Holder => {
            corruption(cell).or_else(|| no_value(&cell.text)).or_else(|| no_holder(&cell.text))
        }
        Meaning::User => corruption(cell).or_else(|| no_value(&cell.text)).or_else(|| no_user(&cell.text)),
        Meaning::ExportedUser => conversion(cell),
        Meaning::Text | Meaning::Quantity | Meaning::Percentage | Meaning::Time => None,
    }
}

pub(super) fn warning(cell: &Cell, meaning: Meaning) -> Option<Fault> {
    match meaning {
        Meaning::Account if cell.form == Form::Number => Some(
            Fault::new(
                "is stored as a number, which has no leading zeros",
                "if it had any, enter it again as text",
            )
            .zh("以数字形式保存，开头的 0 会丢失", "如果原本以 0 开头，请按文本重新填写"),
        ),
        Meaning::Name | Meaning::Holder => other_encoding(&cell.text),
        _ => None,
    }
}

/// Returns the rest of a sentence about a name whose bytes are also Chinese in GB18030.
pub fn other_encoding(name: &str) -> Option<Fault> {
    let chinese = quoted(&as_gb18030(name)?);
    let message = format!("is read as UTF-8, but the encoding is unclear: in GB18030 it is {chinese}");
    let fault = Fault::new(message, format!("if that was meant, {SAVE_AS_UTF8}"));
    Some(fault.zh(
        format!("按 UTF-8 读取，但编码不明确：按 GB18030 是 {chinese}"),
        "如是后者，请另存为 .xlsx 或“CSV UTF-8”",
    ))
}

/// Returns the digits of a number that a spreadsheet would not keep; `None` for any other text.
pub(crate) fn long_tail(text: &str) -> Option<&str> {
    let is_long_number = text.len() > SPREADSHEET_DIGITS && is_digits(text) && !text.starts_with('0');
    is_long_number.then(|| &text[SPREADSHEET_DIGITS..])
}

/// Returns true for a long number as a spreadsheet leaves it. It may also end so by chance.
pub fn ends_in_zeros(text: &str) -> bool {
    long_tail(text).is_some_and(|tail| tail.bytes().all(|digit| digit == b'0'))
}

/// Returns the rest of a sentence about such a number.
pub fn rounded_to_zeros() -> Fault {
    Fault::new("ends in zeros, like a number that a spreadsheet has rounded", "compare it with its source")
        .zh("末尾全是 0，可能已被表格软件舍入", "请与原始资料核对")
}

fn retype(english: &str, chinese: &str) -> Fault {
    Fault::new(english, "format the column as text, then enter the values again from their source")
        .zh(chinese, "请把这一列设为文本格式，再按原始资料重新填写")
}

/// Returns what a spreadsheet or a wrong encoding has done to a text.
fn corruption(cell: &Cell) -> Option<Fault> {
    conversion(cell).or_else(|| is_garbled(&cell.text).then(garbled))
}

/// Returns what a spreadsheet has done to a text that it took for a number.
fn conversion(cell: &Cell) -> Option<Fault> {
    if cell.form == Form::Date {
        return Some(retype("was turned into a date by a spreadsheet", "被表格软件变成了日期"));
    }
    if is_scientific(&cell.text) {
        return Some(retype("was rounded by a spreadsheet", "已被表格软件舍入"));
    }
    if cell.form == Form::Number && (cell.text.len() > SPREADSHEET_DIGITS || !is_digits(&cell.text)) {
        return Some(retype(
            &format!("is stored as a number, which a spreadsheet has rounded to {SPREADSHEET_DIGITS} digits"),
            &format!("以数字形式保存，而表格软件只保留 {SPREADSHEET_DIGITS} 位"),
        ));
    }
    None
}

fn garbled() -> Fault {
    Fault::new("was garbled by a wrong encoding", "take the file from its source again, as .xlsx or in UTF-8")
        .zh("是乱码", "请重新导出为 .xlsx 或 UTF-8 文件")
}

/// Refuses a text that is more than one value, or only stands for one.
fn no_value(text: &str) -> Option<Fault> {
    if text.contains(|character: char| character.is_control() || words::is_invisible(character)) {
        let fault = Fault::new(
            "holds a line break or an invisible character",
            "give each value a row, and type it again",
        );
        return Some(fault.zh("含有换行或不可见字符", "每个值请单独填一行，并重新输入"));
    }
    if let Some(fault) = ditto(text) {
        return Some(fault);
    }
    text.contains("作废").then(|| {
        Fault::new("is marked as cancelled", "delete the row, or the mark")
            .zh("注明已作废", "请删除这一行，或删去注记")
    })
}

fn ditto(text: &str) -> Option<Fault> {
    remarks::is_ditto(text).then(|| {
        Fault::new("only points to another cell", "write the value out in each row")
            .zh("只是指向别的单元格", "请在每一行写出完整的内容")
    })
}

fn no_holder(name: &str) -> Option<Fault> {
    // A code page that lacks a rare character saves a question mark for it.
    if name.contains(['?', '？']) {
        return Some(garbled());
    }
    (remarks::is_stopgap(name) || name.contains('*')).then(|| {
        Fault::new("is incomplete", "write it in full, or leave it empty")
            .zh("没有填全", "请填写完整，或留空")
    })
}

fn no_user(id: &str) -> Option<Fault> {
    let is_float = id.split_once('.').is_some_and(|(whole, decimals)| {
        is_digits(whole) && is_digits(decimals) && decimals.trim_matches('0').is_empty()
    });
    if is_float {
        return Some(retype("was written as a number with decimals", "被写成了带小数的数字"));
    }
    let narrow = words::folded(id);
    let is_only_digits = narrow.split(SEPARATORS).all(|part| part.is_empty() || is_digits(part));
    (is_only_digits && !is_digits(id)).then(|| {
        Fault::new(
            "may be several ids, or one with marks or wide digits",
            "write one id in each row, in plain digits",
        )
        .zh("可能是多个编号，或含有分隔符、全角数字", "每行请只写一个编号，用半角数字")
    })
}
