//! A budget and a script to start from, or one workbook for both, as `hongbao plan init` writes them.
//!
//! Invariant: they have no finding, and their only warning is that the budget still has the sample rows. The
//! workbook describes the same event as the script.

use std::io;

use jiff::civil::Date;
use sheet::form::{self, Content, Form};
use world::text::Language;

use super::budget::event::CATALOGUE;
use super::budget::{Batch, Column, DEPOSITS, NOTE, PAGES, SETTINGS, SLOTS, Shape};

const SCRIPT: &str = include_str!("template/script.toml");

/// The words of the template in one language.
struct Sample {
    name: &'static str,
    /// One batch for each split, in the order of the columns and without the day on which it was funded.
    batches: [&'static str; 4],
    slots: [&'static str; 2],
    slot_notes: [&'static str; 2],
    page_notes: [&'static str; 2],
    deposit_notes: [&'static str; 2],
    kinds: [&'static str; 3],
    splits: [&'static str; 4],
    /// The first notes stand beside the batches, and the others on rows of their own.
    budget_notes: [&'static str; 13],
}

const ENGLISH: Sample = Sample {
    name: "Gala",
    batches: [
        "1,101,Aurora Soda (sample),ESC-101,video,1000,1000.00,0.10,5.00,lucky,",
        "2,101,Aurora Soda (sample),ESC-101,picture,1000,1200.00,0.10,6.00,double-mean,",
        "3,102,Bluefin Air (sample),ESC-102,logo,500,440.00,,,fixed,",
        "4,103,Cedar Bank (sample),ESC-103,logo,100,138.38,,,tiers,88.88x1;0.50x99",
    ],
    slots: ["first", "second"],
    slot_notes: [
        "One row for each slot, in order",
        "The shares add up to 100; leave all empty for equal shares",
    ],
    page_notes: [
        "A shake that wins nothing shows a page, drawn by weight",
        "Add a row for a sponsor's link, its page, or both",
    ],
    deposit_notes: [
        "One row for each payment of a sponsor, as your bank has stated it",
        "Without any row, each sponsor's total in the budget counts as one deposit",
    ],
    kinds: ["logo", "picture", "video"],
    splits: ["lucky", "double-mean", "fixed", "tiers"],
    budget_notes: [
        "Sample row: replace it. split lucky: random amounts, many small and a few large",
        "Sample row: replace it. split double-mean: random amounts, each up to twice the mean of what is left",
        "Sample row: replace it. split fixed: equal amounts, so the total must divide by the count",
        "Sample row: replace it. split tiers: the amounts and counts that the column tiers lists",
        "One row for each batch, which is one order of a sponsor. This column is not read",
        "If the company spends its own money, fill in only count, total_yuan and split",
        "batch_id: a number or a code, another one for each row",
        "sponsor_id: a number or a code, the same in all rows of a sponsor. Winners see sponsor_name",
        "account: the sponsor's account, to which the money that nobody wins is refunded",
        "kind: what a winner sees of the sponsor: a logo, a picture or a video",
        "count and total_yuan: the batch's number of packets, and their money in all",
        "min_yuan and max_yuan: the smallest and the largest packet of a random split",
        "funded_on: the day on which the sponsor's money arrived",
    ],
};

const CHINESE: Sample = Sample {
    name: "新春红包雨",
    batches: [
        "1,101,晨光汽水（示例）,ESC-101,视频,1000,1000.00,0.10,5.00,拼手气,",
        "2,101,晨光汽水（示例）,ESC-101,图片,1000,1200.00,0.10,6.00,二倍均值,",
        "3,102,蓝鳍航空（示例）,ESC-102,商标,500,440.00,,,固定,",
        "4,103,雪松银行（示例）,ESC-103,商标,100,138.38,,,档位,88.88元×1个；0.5元×99个",
    ],
    slots: ["第一场", "第二场"],
    slot_notes: ["每个场次一行，按时间排列", "百分比合计须为 100；全部留空则平均分配"],
    page_notes: ["没摇中红包时，按权重随机显示一个页面", "每个赞助商可加一行，填写链接、页面或两者"],
    deposit_notes: ["赞助商的每笔到账一行，请照银行流水填写", "全部留空时，每个赞助商的预算总额视为一笔到账"],
    kinds: ["商标", "图片", "视频"],
    splits: ["拼手气", "二倍均值", "固定", "档位"],
    budget_notes: [
        "示例行，请替换。拼手气：金额随机，多数较小，少数较大",
        "示例行，请替换。二倍均值：金额随机，每个不超过剩余红包平均金额的两倍",
        "示例行，请替换。固定：每个金额相同，总金额须能被个数整除",
        "示例行，请替换。档位：按“档位”一列所写的金额和个数发放",
        "每个批次一行，一个批次就是赞助商的一笔订单。本列不会被读取",
        "如果全部由公司自己出资，只需填写红包个数、总金额和拆分方式，其余各列留空",
        "批次号：数字或代码，每行不同",
        "赞助商编号：数字或代码，同一赞助商的各行相同。赞助商名称会显示给中奖用户",
        "账户：赞助商的账户，没有发出去的钱退回这里",
        "红包类型：中奖用户看到的赞助商素材，可选商标、图片或视频",
        "红包个数、总金额：这个批次共有多少个红包、多少钱",
        "最小金额、最大金额：随机拆分时，单个红包金额的下限和上限",
        "到账日期：赞助商的钱到账的那一天",
    ],
};

pub(crate) fn is_sample(batch: &Batch) -> bool {
    ticket::sample::is_sample_sponsor(&batch.sponsor_name, &batch.account)
}

/// An event that is funded today and takes place tomorrow evening.
pub struct Template {
    today: Date,
    timezone: String,
    language: Language,
}

impl Template {
    pub fn new(today: Date, timezone: &str, language: Language) -> Template {
        Template { today, timezone: timezone.to_owned(), language }
    }

    pub fn script(&self) -> String {
        let Sample { name, slots, .. } = self.sample();
        let [first, second] = slots;
        let [first_key, second_key] =
            slots.map(|id| if id.is_ascii() { id.to_owned() } else { format!("\"{id}\"") });
        SCRIPT
            .replace("{day}", &self.day().to_string())
            .replace("{timezone}", &self.timezone)
            .replace("{name}", name)
            .replace("{first} =", &format!("{first_key} ="))
            .replace("{second} =", &format!("{second_key} ="))
            .replace("{first}", first)
            .replace("{second}", second)
    }

    /// Returns the budget with a byte order mark, by which spreadsheets keep it in UTF-8. No cell needs quotes.
    pub fn budget_csv(&self) -> String {
        let Form { columns, rows, .. } = self.budget();
        let header: Vec<String> = columns.into_iter().map(|(title, _)| title).collect();
        let lines: Vec<String> = std::iter::once(header).chain(rows).map(|row| row.join(",")).collect();
        format!("\u{feff}{}\n", lines.join("\n"))
    }

    pub fn workbook(&self) -> io::Result<Vec<u8>> {
        form::workbook(&self.forms())
    }

    pub(crate) fn forms(&self) -> [Form; 5] {
        let Sample { slots, slot_notes, page_notes, deposit_notes, .. } = self.sample();
        let day = self.day().to_string();
        let timetable = [
            [slots[0], &day, "20:00", "20:10", "40", slot_notes[0]],
            [slots[1], &day, "21:00", "21:10", "60", slot_notes[1]],
        ];
        let pages = [["", "", "greeting", "90", "", page_notes[0]], ["", "", "", "", "", page_notes[1]]];
        let deposits = deposit_notes.map(|note| ["", "", "", "", note]);
        [
            self.budget_with_notes(),
            self.form(SLOTS, &timetable),
            self.settings(),
            self.form(PAGES, &pages),
            self.form(DEPOSITS, &deposits),
        ]
    }

    fn sample(&self) -> Sample {
        self.language.pick(ENGLISH, CHINESE)
    }

    fn day(&self) -> Date {
        self.today.tomorrow().unwrap_or(self.today)
    }

    fn budget(&self) -> Form {
        let Sample { batches, kinds, splits, .. } = self.sample();
        let describe = |column: Column| {
            let content = match column {
                Column::Count => Content::Number,
                Column::Total | Column::Min | Column::Max => Content::Yuan,
                Column::Kind => Content::Choice(kinds.to_vec()),
                Column::Split => Content::Choice(splits.to_vec()),
                _ => Content::Text,
            };
            let unit = if content == Content::Yuan { "（元）" } else { "" };
            (self.language.pick(column.name().to_owned(), format!("{}{unit}", column.chinese())), content)
        };
        let row = |batch: &str| batch.split(',').map(str::to_owned).chain([self.today.to_string()]).collect();
        Form {
            name: self.language.pick("budget", "预算"),
            columns: Column::ALL.into_iter().map(describe).collect(),
            rows: batches.into_iter().map(row).collect(),
        }
    }

    fn budget_with_notes(&self) -> Form {
        let notes = self.sample().budget_notes;
        let mut form = self.budget();
        form.rows.resize(notes.len(), vec![String::new(); form.columns.len()]);
        for (row, note) in form.rows.iter_mut().zip(notes) {
            row.push(note.to_owned());
        }
        let [english, chinese] = NOTE;
        form.columns.push((self.language.pick(english, chinese).to_owned(), Content::Text));
        form
    }

    fn settings(&self) -> Form {
        let Sample { name, .. } = self.sample();
        let mut rows = Vec::new();
        for setting in CATALOGUE {
            let value = match setting.key {
                "name" => name,
                "id" => "gala",
                "timezone" => &self.timezone,
                "claims_per_user" => "3",
                "open_grace_minutes" => self.language.pick("30", "30分钟"),
                "min_yuan" => "5.00",
                _ => "",
            };
            rows.push([
                setting.name(self.language),
                value,
                self.language.pick(setting.note, setting.chinese_note),
            ]);
        }
        self.form(SETTINGS, &rows)
    }

    fn form<const WIDTH: usize>(&self, shape: &Shape, rows: &[[&str; WIDTH]]) -> Form {
        let columns = shape.fields.iter().map(|field| (field.name(self.language).to_owned(), Content::Text));
        Form {
            name: shape.name(self.language),
            columns: columns.collect(),
            rows: rows.iter().map(|row| row.map(str::to_owned).to_vec()).collect(),
        }
    }
}
