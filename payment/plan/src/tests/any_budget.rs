//! Properties of the budget's reader. The seed is fixed; `PROPTEST_RNG_SEED` names another.

use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::RngSeed;
use ticket::money::Fen;

use super::SCRIPT;
use super::spreadsheets::{CLEAN, HEADER, clean_form, encodings};
use super::workbooks::{clean, repacked, saved, sheet};
use crate::budget::Column;
use crate::inputs::parse;

const SEED: u64 = 2027;
const CASES: u32 = 128;
const NAMES: [&str; 5] = ["青禾茶饮", "Total", "合计", "Aurora; \"Soda\"", "360"];
/// Text that means something to the reader, to be put where it does not belong.
const PIECES: [&str; 16] =
    [",", ";", "\"", "\n", "\r", ".", "0", "9", "E+", "¥", "年", ":", "合计", "\u{feff}", "x", "-"];

fn config() -> ProptestConfig {
    let mut config = ProptestConfig::with_cases(CASES);
    if config.rng_seed == RngSeed::Random {
        config.rng_seed = RngSeed::Fixed(SEED);
    }
    config
}

#[derive(Clone, Debug)]
struct Order {
    name: &'static str,
    count: u64,
    face_fen: u64,
    month: u8,
    day: u8,
}

/// The way in which a file writes its cells.
#[derive(Clone, Debug)]
struct Style {
    columns: Vec<Column>,
    name: Index,
    delimiter: u8,
    encoding: Index,
    currency: &'static str,
    date_marks: [&'static str; 3],
    is_grouped: bool,
    is_full_width: bool,
    has_decimal_comma: bool,
    has_title: bool,
    has_total: bool,
}

fn orders() -> impl Strategy<Value = Vec<Order>> {
    let order = (select(&NAMES[..]), 1..5_000_000_u64, 1..=50_000_u64, 1..=12_u8, 1..=28_u8);
    let order =
        order.prop_map(|(name, count, face_fen, month, day)| Order { name, count, face_fen, month, day });
    proptest::collection::vec(order, 1..8)
}

prop_compose! {
    fn styles()(
        columns in Just(Column::ALL.to_vec()).prop_shuffle(),
        (name, encoding) in any::<(Index, Index)>(),
        delimiter in select(&b",;\t"[..]),
        currency in select(&["", "¥", "￥", "CNY "][..]),
        date_marks in select(&[["-", "-", ""], ["/", "/", " 0:00"], [".", ".", ""], ["年", "月", "日"]][..]),
        [is_grouped, is_full_width, has_decimal_comma, has_title, has_total] in any::<[bool; 5]>(),
    ) -> Style {
        Style {
            columns, name, delimiter, encoding, currency, date_marks,
            is_grouped, is_full_width, has_decimal_comma, has_title, has_total,
        }
    }
}

fn clean_csv(orders: &[Order]) -> String {
    let line = |(id, order): (u32, &Order)| {
        let Order { name, count, face_fen, month, day } = *order;
        let name =
            if name.contains('"') { format!("\"{}\"", name.replace('"', "\"\"")) } else { name.to_owned() };
        let total = Fen::new(count * face_fen);
        let face = Fen::new(face_fen);
        format!(
            "{id},{id},{name},ESC-{id},logo,{count},{total},{face},{face},fixed,,2027-{month:02}-{day:02}\n"
        )
    };
    format!("{HEADER}\n{}", (10..).zip(orders).map(line).collect::<String>())
}

impl Style {
    fn number(&self, whole: u64, decimals: &str) -> String {
        let mut text = whole.to_string();
        let (group_mark, decimal_mark) = if self.has_decimal_comma { ('.', ",") } else { (',', ".") };
        if self.is_grouped {
            for at in (1..text.len()).rev().skip(2).step_by(3) {
                text.insert(at, group_mark);
            }
        }
        text.push_str(&decimals.replace('.', decimal_mark));
        let widen = |sign: char| char::from_u32(u32::from(sign) + 0xfee0).expect("a full-width form");
        if self.is_full_width { text.chars().map(widen).collect() } else { text }
    }

    fn money(&self, fen: u64) -> String {
        format!("{}{}", self.currency, self.number(fen / 100, &format!(".{:02}", fen % 100)))
    }

    fn cell(&self, id: u64, order: &Order, column: Column) -> String {
        let [after_year, after_month, after_day] = self.date_marks;
        match column {
            Column::BatchId | Column::SponsorId => self.number(id, ""),
            Column::SponsorName => order.name.to_owned(),
            Column::Account => format!("ESC-{id}"),
            Column::Kind => "Logo".to_owned(),
            Column::Count => self.number(order.count, ""),
            Column::Total => self.money(order.count * order.face_fen),
            Column::Min => self.money(order.face_fen),
            Column::Max | Column::Tiers => String::new(),
            Column::Split => "固定".to_owned(),
            Column::FundedOn => {
                format!("2027{after_year}{}{after_month}{}{after_day}", order.month, order.day)
            }
        }
    }

    fn write(&self, orders: &[Order]) -> Vec<u8> {
        let mut writer = csv::WriterBuilder::new().delimiter(self.delimiter).from_writer(Vec::new());
        let mut row = |cell: &dyn Fn(Column) -> String| {
            writer.write_record(self.columns.iter().map(|column| cell(*column))).expect("a row");
        };
        if self.has_title {
            row(&|column| {
                if column == Column::Count { "春节红包预算".to_owned() } else { String::new() }
            });
        }
        row(&|column| {
            let names: Vec<&str> = column.names().collect();
            self.name.get(&names).to_uppercase()
        });
        for (at, order) in orders.iter().enumerate().rev() {
            row(&|column| self.cell(10 + at as u64, order, column));
            row(&|_| String::new());
        }
        if self.has_total {
            row(&|column| match column {
                Column::BatchId => "合计".to_owned(),
                Column::Count => self.number(orders.iter().map(|order| order.count).sum(), ""),
                Column::Total => self.money(orders.iter().map(|order| order.count * order.face_fen).sum()),
                _ => String::new(),
            });
        }
        let text = String::from_utf8(writer.into_inner().expect("written")).expect("UTF-8");
        self.encoding.get(&encodings(&text)).clone()
    }
}

fn damages() -> impl Strategy<Value = Vec<(Index, usize, &'static str)>> {
    proptest::collection::vec((any::<Index>(), 0..4_usize, select(&PIECES[..])), 1..4)
}

/// Replaces a few bytes at each place by a piece.
fn damaged(mut bytes: Vec<u8>, damages: &[(Index, usize, &str)]) -> Vec<u8> {
    for (at, length, piece) in damages {
        let start = at.index(bytes.len());
        let end = bytes.len().min(start + length);
        bytes.splice(start..end, piece.bytes());
    }
    bytes
}

/// Expects findings, or a plan whose clean CSV is read as itself.
fn check_any(budget: Vec<u8>) {
    let Ok(plan) = parse(("b", budget), ("s", SCRIPT.into())) else { return };
    let clean = String::from_utf8(plan.budget_bytes).expect("UTF-8");
    assert_eq!(clean_form(format!("\u{feff}{clean}")), clean);
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn every_style_of_a_budget_gives_its_clean_form(orders in orders(), style in styles()) {
        prop_assert_eq!(clean_form(style.write(&orders)), clean_csv(&orders));
    }

    #[test]
    fn every_amount_passes_through_a_workbook_to_the_fen(mut orders in orders()) {
        orders.iter_mut().for_each(|order| order.name = "青禾茶饮");
        let csv = clean_csv(&orders);
        let mut sheet = sheet("预算", &csv);
        for (row, order) in (1..).zip(&orders) {
            // As a spreadsheet calculates it.
            sheet.write_number(row, 6, order.count as f64 * (order.face_fen as f64 / 100.0)).expect("a total");
        }
        prop_assert_eq!(clean_form(saved([sheet])), csv);
    }

    #[test]
    fn a_damaged_file_never_loses_money_against_its_total_row(damages in damages()) {
        let body = CLEAN.strip_prefix(HEADER).expect("the header");
        let body = damaged(body.into(), &damages);
        let budget = [HEADER.as_bytes(), "\n合计,,,,,1350,1408.45\n".as_bytes(), &body].concat();
        if let Ok(plan) = parse(("b", budget.clone()), ("s", SCRIPT.into())) {
            prop_assert_eq!(plan.budget.total(), Fen::new(140_845));
        }
        check_any(budget);
    }

    #[test]
    fn a_damaged_workbook_gives_findings_or_a_sound_budget(
        part in select(&["sheet1.xml", "sharedStrings.xml", "workbook.xml", "styles.xml"][..]),
        damages in damages(),
    ) {
        let workbook = clean();
        check_any(repacked(&workbook, part, |content| damaged(content, &damages)));
        check_any(damaged(workbook, &damages));
    }
}
