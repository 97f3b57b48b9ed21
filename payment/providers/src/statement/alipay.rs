//! Reads Alipay's account details (账务明细).
//!
//! ```text
//!   #支付宝账务明细查询
//!   #起始日期：[2027年02月05日 00:00:00]   终止日期：[2027年02月06日 00:00:00]
//!   账务流水号,业务流水号,商户订单号,商品名称,发生时间,对方账号,收入金额（+元）,支出金额（-元）,…,业务类型,备注
//!   3001…,2027…,hb…,Gala,2027-02-05 20:00:01,…,0.00,-8.88,…,转账,
//!   #支出合计：1笔，共-8.88元
//!   #收入合计：0笔，共0.00元
//! ```
//! Other lines that begin with `#` are left out. Payees are masked, so no line has one.

use std::borrow::Cow;

use payment::reconcile::statement::{Line, Period};

use super::table::{Columns, Row, Rows, StatementError, Total, time_of};

/// Beginning of every file in Alipay's archives of statements.
const ANY_TITLE: &str = "#支付宝";
pub const TITLE: &str = "#支付宝账务明细";
const TIME: &str = "发生时间";
const PERIOD: &str = "#起始日期";
const PERIOD_FORMAT: &str = "%Y年%m月%d日 %H:%M:%S";
const SPENT: &str = "#支出合计";
const RECEIVED: &str = "#收入合计";

pub fn recognises(text: &str) -> bool {
    text.trim_start_matches(|first: char| first.is_whitespace() || "\u{feff}\"".contains(first))
        .starts_with(ANY_TITLE)
}

/// Removes the quotes of lines that need none, because all their commas divide columns. A stray quote in
/// somebody else's text would swallow the lines after it.
pub fn without_stray_quotes(text: &str) -> Cow<'_, str> {
    if !text.contains('"') {
        return Cow::Borrowed(text);
    }
    let commas = |line: &str| line.matches(',').count();
    let in_headings = text.lines().find(|line| line.contains(TIME)).map(commas);
    let plain =
        |line: &str| if Some(commas(line)) == in_headings { line.replace('"', "") } else { line.to_owned() };
    Cow::Owned(text.split_inclusive('\n').map(plain).collect())
}

fn is_comment(row: &Row) -> bool {
    row.cell(0).starts_with('#')
}

pub fn read(mut rows: Rows<'_>, see: &mut dyn FnMut(Line, &str)) -> Result<Option<Period>, StatementError> {
    let title = rows.expect_row("its title")?;
    if !title.cell(0).starts_with(TITLE) {
        let fix = "name the file 账务明细 of the account statement, not its summary (汇总) or the trades (业务明细)";
        return Err(title.error(format!("this file does not list the account's movements: {fix}")));
    }
    let mut period = None;
    let headings = loop {
        let row = rows.expect_row("its headings")?;
        if !is_comment(&row) {
            break row;
        }
        if row.cell(0).starts_with(PERIOD) {
            period = Some(period_in(row.cell(0)).ok_or_else(|| row.invalid(row.cell(0), "a period"))?);
        }
    };
    let columns = Columns {
        time: headings.column(TIME)?,
        kind: headings.column("业务类型")?,
        number: headings.column("商户订单号")?,
    };
    let out_column = headings.column("支出金额")?;
    let in_column = headings.column("收入金额")?;
    let mut spent = Total::default();
    let mut received = Total::default();
    let mut row = rows.expect_row("its totals")?;
    while !is_comment(&row) {
        let fen_out = fen_in(&row, row.cell(out_column).trim_start_matches('-'))?;
        let fen_back = fen_in(&row, row.cell(in_column).trim_start_matches('+'))?;
        spent.add(fen_out);
        received.add(fen_back);
        see(row.movement(&columns, fen_out - fen_back)?, "");
        row = rows.expect_row("its totals")?;
    }
    check_totals(rows, row, vec![(SPENT, spent), (RECEIVED, received)])?;
    Ok(period)
}

fn fen_in(row: &Row, yuan: &str) -> Result<i64, StatementError> {
    if yuan.is_empty() { Ok(0) } else { row.fen(yuan) }
}

fn period_in(comment: &str) -> Option<Period> {
    let mut times = comment.split('[').skip(1).map(|rest| time_of(rest.split_once(']')?.0, PERIOD_FORMAT));
    let from = times.next()??;
    let until = times.next()??;
    (from < until).then_some(Period { from, until })
}

/// Reads the comments that end a file, from `first` on, and finds each of the totals in them.
fn check_totals(
    mut rows: Rows<'_>,
    first: Row,
    mut unchecked: Vec<(&str, Total)>,
) -> Result<(), StatementError> {
    let mut next = Some(first);
    while let Some(row) = next {
        if !is_comment(&row) {
            return Err(row.error("a line follows the totals: give each statement as a file of its own"));
        }
        // Joined, because a comma in a comment splits it.
        let comment: String = row.cells().collect();
        if let Some(index) = unchecked.iter().position(|(label, _)| comment.starts_with(label)) {
            let (_, total) = unchecked.remove(index);
            let (_, yuan) = comment.split_once('共').ok_or_else(|| row.invalid(&comment, "a total"))?;
            total.check(&row, yuan.trim_start_matches(['+', '-']).trim_end_matches('元'))?;
        }
        next = if unchecked.is_empty() { rows.next_row()? } else { Some(rows.expect_row("its totals")?) };
    }
    Ok(())
}
