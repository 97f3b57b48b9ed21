//! A budget and a script to start from, as `hongbao plan init` writes them.
//!
//! Invariant: together they have no finding and no warning.

use jiff::civil::Date;

use super::budget::Column;

const SCRIPT: &str = include_str!("template/script.toml");
/// One batch for each split, in the order of the columns and without the day on which it was funded.
const BATCHES: [&str; 4] = [
    "1,101,Aurora Soda,ESC-101,video,1000,1000.00,0.10,5.00,lucky,",
    "2,101,Aurora Soda,ESC-101,picture,1000,1200.00,0.01,6.00,double-mean,",
    "3,102,Bluefin Air,ESC-102,logo,500,440.00,,,fixed,",
    "4,103,Cedar Bank,ESC-103,logo,100,138.38,,,tiers,88.88x1;0.50x99",
];

pub struct Template {
    /// The header and the batches. No cell needs quotes.
    pub budget: Vec<Vec<String>>,
    pub script: String,
}

impl Template {
    /// Returns an event that is funded today and takes place tomorrow evening.
    pub fn new(today: Date, timezone: &str) -> Template {
        let header = Column::ALL.map(|column| column.name().to_owned()).to_vec();
        let batches = BATCHES.map(|batch| format!("{batch},{today}").split(',').map(str::to_owned).collect());
        let day = today.tomorrow().unwrap_or(today).to_string();
        Template {
            budget: std::iter::once(header).chain(batches).collect(),
            script: SCRIPT.replace("{day}", &day).replace("{timezone}", timezone),
        }
    }

    /// Returns the budget with a byte order mark, by which spreadsheets keep it in UTF-8.
    pub fn budget_csv(&self) -> String {
        let lines: Vec<String> = self.budget.iter().map(|row| row.join(",")).collect();
        format!("\u{feff}{}\n", lines.join("\n"))
    }
}
