//! `hongbao plan init`: writes a budget and a commented script to start from.
//!
//! Invariant: no file is overwritten, and after an error neither of the two is left.

use std::path::PathBuf;

use admin::error::{Context, ErrorKind, Result};
use clap::Args;
use jiff::Timestamp;
use jiff::tz::TimeZoneDatabase;
use plan::Template;
use rust_xlsxwriter::{Workbook, XlsxError};
use serde::Serialize;
use shell::output::{Format, print};
use world::Clock;
use world::clock::SystemClock;
use world::disk::{Disk, RealDisk};

/// The number format under which a spreadsheet keeps what is typed as text.
const TEXT_FORMAT: &str = "@";
/// Columns whose digits a spreadsheet must not take for a number or a date.
const TEXT_COLUMNS: [&str; 3] = ["sponsor_name", "account", "tiers"];
/// Width of the workbook's columns in characters: room for an account of 19 digits.
const COLUMN_WIDTH: u8 = 21;

#[derive(Debug, Args)]
pub(crate) struct InitArgs {
    /// Directory for the two files. It is created if it does not exist
    #[arg(default_value = ".")]
    dir: PathBuf,
    /// Write the budget as a workbook whose accounts stay text, instead of CSV
    #[arg(long)]
    xlsx: bool,
    /// The event's time zone
    #[arg(long, default_value = "Asia/Shanghai")]
    timezone: String,
}

#[derive(Serialize)]
struct Written {
    budget: PathBuf,
    script: PathBuf,
}

pub(super) fn run(args: InitArgs, format: Format) -> Result<()> {
    let unknown =
        || format!("the time zone {:?} is not known; use an IANA name like Asia/Shanghai", args.timezone);
    let zone = TimeZoneDatabase::bundled().get(&args.timezone).ok().context(ErrorKind::Invalid, unknown())?;
    let now = Timestamp::from_millisecond(SystemClock::new().now().0.cast_signed());
    let today = now.context(ErrorKind::Other, "reading the clock")?.to_zoned(zone).date();
    let template = Template::new(today, &args.timezone);
    let (name, budget) = match args.xlsx {
        true => ("budget.xlsx", workbook(&template).context(ErrorKind::Other, "making the workbook")?),
        false => ("budget.csv", template.budget_csv().into_bytes()),
    };

    let written = Written { budget: args.dir.join(name), script: args.dir.join("script.toml") };
    for file in [&written.budget, &written.script] {
        let exists = || format!("{} exists; name another directory, or move it away", file.display());
        ErrorKind::Conflict.unless(!RealDisk.exists(file), exists)?;
    }
    let doing = format!("writing to {}", args.dir.display());
    RealDisk.create_dir_all(&args.dir).context(ErrorKind::Other, &doing)?;
    RealDisk.publish(&written.budget, &budget).context(ErrorKind::Other, &doing)?;
    let script = RealDisk.publish(&written.script, template.script.as_bytes());
    if script.is_err() {
        // The error that matters is the script's.
        let _ = RealDisk.remove(&written.budget);
    }
    script.context(ErrorKind::Other, &doing)?;
    print(format, &written, |written| {
        let budget = written.budget.display();
        let script = written.script.display();
        format!(
            "wrote {budget} and {script}; edit them, then run\nhongbao plan check --budget {budget} --script {script}"
        )
    })
}

fn workbook(template: &Template) -> std::result::Result<Vec<u8>, XlsxError> {
    let mut workbook = Workbook::new();
    let sheet = workbook.add_worksheet().set_name("budget")?;
    let as_text = rust_xlsxwriter::Format::new().set_num_format(TEXT_FORMAT);
    for (column, name) in (0..).zip(template.budget.first().into_iter().flatten()) {
        sheet.set_column_width(column, COLUMN_WIDTH)?;
        if TEXT_COLUMNS.contains(&name.as_str()) {
            sheet.set_column_format(column, &as_text)?;
        }
    }
    for (row, cells) in (0..).zip(&template.budget) {
        for (column, text) in (0..).zip(cells) {
            // Finance adds the columns up, which a spreadsheet does with numbers only.
            match text.parse::<f64>() {
                Ok(number) => sheet.write_number(row, column, number)?,
                Err(_) => sheet.write_string(row, column, text)?,
            };
        }
    }
    workbook.save_to_buffer()
}
