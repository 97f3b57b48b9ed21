//! Marketing's spreadsheet program: opens the template, changes cells, and saves it.

use std::io::Cursor;
use std::process::Command;

use calamine::{Reader, Xlsx};
use tests::run;

pub const BUDGET_FEN: u64 = 600_000;
pub const SPONSOR: &str = "青禾茶饮";
pub const LOGO: &[u8] =
    br#"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 8 8"><circle cx="4" cy="4" r="4"/></svg>"#;

#[derive(Clone)]
pub struct Workbook(Vec<(String, Vec<Vec<String>>)>);

fn date(zone: &str, offset: &str, format: &str) -> String {
    run(Command::new("date").env("TZ", zone).args(["-d", offset, format])).expect(0).out.trim().to_owned()
}

impl Workbook {
    pub fn open(bytes: &[u8]) -> Workbook {
        let mut file = Xlsx::new(Cursor::new(bytes)).expect("a workbook");
        let cells = |row: &[calamine::Data]| row.iter().map(ToString::to_string).collect();
        Workbook(
            file.worksheets()
                .into_iter()
                .map(|(name, sheet)| (name, sheet.rows().map(cells).collect()))
                .collect(),
        )
    }

    pub fn rows(&mut self, sheet: &str) -> &mut Vec<Vec<String>> {
        &mut self.0.iter_mut().find(|(name, _)| name == sheet).expect(sheet).1
    }

    /// Returns the cells of all sheets.
    pub fn text(&self) -> String {
        let cells: Vec<&str> =
            self.0.iter().flat_map(|(_, rows)| rows).flatten().map(String::as_str).collect();
        cells.join("|")
    }

    /// Replaces the first cells of a row. The header is row 1.
    pub fn type_row(&mut self, sheet: &str, number: usize, cells: &str) {
        let row = &mut self.rows(sheet)[number - 1];
        row.iter_mut().zip(cells.split(',')).for_each(|(cell, text)| text.clone_into(cell));
    }

    pub fn set(&mut self, setting: &str, value: &str) {
        let row = self.rows("活动").iter_mut().find(|row| row[0].starts_with(setting)).expect(setting);
        value.clone_into(&mut row[1]);
    }

    /// Makes the Chinese template an event of 3,000 packets of 2.00 yuan. One slot runs, and one is tomorrow.
    pub fn filled_in(mut self) -> Workbook {
        // A slot stays within its day.
        let is_midnight = ["23", "00"].contains(&&*date("Asia/Shanghai", "now", "+%H"));
        let zone = if is_midnight { "UTC" } else { "Asia/Shanghai" };
        let at = |offset| date(zone, offset, "+%H:%M");
        self.rows("预算").truncate(2);
        let funded = date(zone, "yesterday", "+%F");
        self.type_row("预算", 2, &format!("1,101,{SPONSOR},6222-0001,商标,3000,6000.00,,,固定,,{funded}"));
        let today = date(zone, "now", "+%F");
        self.type_row("时间表", 2, &format!("第一场,{today},{},{},50", at("now"), at("20 minutes")));
        self.type_row("时间表", 3, &format!("第二场,{},12:00,12:10,50", date(zone, "2 days", "+%F")));
        for (setting, value) in
            [("时区", zone), ("主办方", SPONSOR), ("联系方式", "400-000-0000"), ("参与条件", "会员")]
        {
            self.set(setting, value);
        }
        self
    }

    pub fn save(&self) -> Vec<u8> {
        let mut file = rust_xlsxwriter::Workbook::new();
        for (name, rows) in &self.0 {
            let sheet = file.add_worksheet().set_name(name).expect("a name");
            for (down, row) in (0..).zip(rows) {
                for (across, text) in (0..).zip(row).filter(|(_, text)| !text.is_empty()) {
                    sheet.write_string(down, across, text).expect("a cell");
                }
            }
        }
        file.save_to_buffer().expect("saved")
    }
}
