//! The Chinese headers of finance's tables.
//!
//! Invariants: a Chinese header is read as its English one is. Keys of JSON Lines, which programs read, stay English.

use std::path::Path;

use sheet::error::WriteError;
use sheet::table::{Column, FileKind, Layout, TableFile};
use world::text::Language;

const CHINESE: &[(&str, &str)] = &[
    ("account", "账号"),
    ("amount_fen", "金额(分)"),
    ("amount_yuan", "金额(元)"),
    ("bank", "开户行"),
    ("count", "数量"),
    ("credit_yuan", "贷方(元)"),
    ("date", "日期"),
    ("debit_yuan", "借方(元)"),
    ("detail", "说明"),
    ("event", "活动"),
    ("gross_fen", "税前所得(分)"),
    ("gross_yuan", "税前所得(元)"),
    ("kind", "类型"),
    ("list", "名单编号"),
    ("listed", "新增或重复"),
    ("month", "所属月份"),
    ("name", "户名"),
    ("net_fen", "实付(分)"),
    ("net_yuan", "实付(元)"),
    ("opened_at", "拆开时间"),
    ("order_id", "订单号"),
    ("ordered_at", "制单时间"),
    ("packet_id", "红包编号"),
    ("paid_at", "付款时间"),
    ("payee", "用户"),
    ("reason", "原因"),
    ("reference", "单号"),
    ("slot", "场次"),
    ("sponsor", "赞助商"),
    ("state", "状态"),
    ("status", "状态"),
    ("tax_fen", "税额(分)"),
    ("tax_yuan", "税额(元)"),
    ("transaction", "凭证号"),
    ("user", "用户"),
    ("yuan", "金额(元)"),
];

/// Begins a table whose headers are in this language.
pub fn create(
    path: &Path,
    kind: FileKind,
    layout: Layout<'_>,
    language: Language,
) -> Result<TableFile, WriteError> {
    let language = if kind == FileKind::JsonLines { Language::English } else { language };
    let columns = layout.columns.iter().map(|column| Column {
        name: language.pick(column.name, chinese(layout.sheet, column.name)),
        width: column.width,
    });
    let columns: Vec<Column<'_>> = columns.collect();
    TableFile::create(path, kind, Layout { sheet: layout.sheet, columns: &columns })
}

/// Returns true if a text is the header `english`, in either language.
pub(crate) fn is_name_of(english: &str, text: &str) -> bool {
    text == english || CHINESE.contains(&(english, text))
}

fn chinese<'a>(table: &str, name: &'a str) -> &'a str {
    // Chinese has one word for a bank's accounts, and another for a ledger's.
    if table == "ledger" && name == "account" {
        return "科目";
    }
    CHINESE.iter().find(|(english, _)| *english == name).map_or(name, |(_, chinese)| chinese)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::profile::Profile;

    #[test]
    fn an_import_reads_each_chinese_header_as_its_english_one() {
        let profile = Profile::default();
        for (english, chinese) in CHINESE.iter().filter(|(english, _)| profile.field(english).is_some()) {
            assert_eq!(profile.field(chinese), profile.field(english), "{chinese}");
        }
    }
}
