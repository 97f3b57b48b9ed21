//! `hongbao reconcile run --statement`: compares rows and purses with the statement of a back end.
//!
//! Invariant: money that has left without an explanation pauses the payouts, unless a treasurer has accepted
//! that kind of finding.

mod read;

use std::collections::BTreeSet;
use std::path::PathBuf;

use admin::connection::Connected;
use admin::error::{ErrorKind, OpError, Result};
use admin::event::distribute::BuildDir;
use admin::money::Money;
use admin::money::payout::{self, PayoutStep};
use admin::text::{local_time, timezone};
use clap::Args;
use payment::payout::mandate::MandateError;
use payment::reconcile::report::{Finding, PayoutFigures, StatementFile};
use payment::reconcile::statement::{self, Books, Statement};
use payment::reconcile::{Report, Tally};
use ticket::money::yuan;
use world::UnixMs;
use world::text::{grouped, printable};

use self::read::Limits;
use super::time;
use crate::cli::export::table::{Cell, Column, FileKind, Layout, TableFile};

const DIFFERENCES: Layout = Layout {
    sheet: "differences",
    columns: &[
        Column { name: "kind", width: 24 },
        Column { name: "order_id", width: 36 },
        Column { name: "user", width: 38 },
        Column { name: "lines", width: 30 },
        Column { name: "finding", width: 160 },
    ],
};
/// The zone in which statements count their days.
const CHINA: &str = "Asia/Shanghai";

#[derive(Debug, Args)]
pub struct StatementArgs {
    /// Also compare the payouts with these statements of the wallet, WeChat Pay, Alipay or the bank
    #[arg(long, value_name = "FILE", num_args = 1.., conflicts_with_all = ["credit", "release", "follow"])]
    statement: Vec<PathBuf>,
    /// Time from which the statements list every payment [default: the beginning of each file's first day]
    #[arg(long, value_name = "TIME", requires = "statement")]
    statement_from: Option<String>,
    /// Time until which the statements list every payment [default: the end of each file's last day]
    #[arg(long, value_name = "TIME", requires = "statement")]
    statement_until: Option<String>,
    /// Write all differences of the payouts to this .xlsx, .csv or .jsonl file. A report lists only 1,000
    #[arg(long, value_name = "FILE", requires = "statement")]
    differences: Option<PathBuf>,
}

impl StatementArgs {
    /// Adds the findings and figures about payouts to a report, and pauses payouts if they call for it. It does
    /// nothing without `--statement`. `accept` has the kinds of findings that the treasurer accepts.
    /// `connected` is `None` for an archive, which has no payouts to pause.
    pub async fn compare(
        &self,
        (money, connected): (&Money, Option<&Connected>),
        build: &BuildDir,
        accept: &[String],
        report: &mut Report,
    ) -> Result<()> {
        if self.statement.is_empty() {
            return Ok(());
        }
        let payouts = match connected {
            Some(connected) => Some(payout::report(connected).await?),
            None => None,
        };
        let now = payouts.as_ref().map_or_else(|| money.sources().clock.now(), |payouts| payouts.now_ms);
        let statement = self.read(build, now)?;
        let create = |path: &PathBuf| TableFile::create(path, FileKind::of(path)?, DIFFERENCES);
        let mut differences = self.differences.as_ref().map(create).transpose()?;
        let books = Books { kv: &*money.sources().kv, key: build.signer, now };

        let mut alarms = BTreeSet::new();
        let mut written = Ok(());
        let mut see = |finding: &Finding| {
            let is_alarm = matches!(finding, Finding::Payout(payout) if payout.what.calls_for_pause());
            alarms.extend(
                (is_alarm && !accept.iter().any(|kind| kind == finding.kind())).then(|| finding.kind()),
            );
            if let (Some(file), true) = (&mut differences, written.is_ok()) {
                written = write(file, finding);
            }
        };
        eprintln!("hongbao: comparing the purses with their rows and the statement");
        let compared = Box::pin(statement::compare(books, statement, report, &mut see)).await;
        // Also after a failure: what was found until then is true.
        let mut mandates = payouts.iter().flat_map(|payouts| &payouts.builds).map(|own| &own.mandate);
        let mandate = mandates.find(|own| own.terms().build == report.build);
        let is_paying = mandate.is_some_and(|mandate| mandate.paused.is_none());
        let paused = match connected {
            Some(connected) if is_paying && !alarms.is_empty() => pause(connected, build, alarms).await,
            _ => false,
        };
        compared.map_err(failure)?;
        report.payouts.iter_mut().for_each(|figures| figures.paused = paused);
        written?;
        differences.map_or(Ok(()), TableFile::publish)
    }

    fn read(&self, build: &BuildDir, now: UnixMs) -> Result<Statement> {
        let zone = timezone(&build.manifest.timezone);
        let parse = |option, text: &Option<String>| {
            text.as_deref().map(|text| time::parse(option, text, now, &build.manifest.timezone)).transpose()
        };
        let from = parse("--statement-from", &self.statement_from)?;
        let until = parse("--statement-until", &self.statement_until)?;
        ErrorKind::Invalid.unless(from.zip(until).is_none_or(|(from, until)| from < until), || {
            "--statement-from must be earlier than --statement-until".to_owned()
        })?;
        let mut statement = Statement::new(build.manifest.build);
        for path in &self.statement {
            eprintln!("hongbao: reading {}", path.display());
            read::add_file(&mut statement, path, Limits { from, until }, &zone)?;
        }
        Ok(statement)
    }
}

fn failure(error: MandateError) -> OpError {
    match error {
        MandateError::Kv(error) => OpError::from(error).of_read(),
        MandateError::Unreadable(error) => OpError::new(ErrorKind::Unverified, error.to_string()),
    }
}

fn write(file: &mut TableFile, finding: &Finding) -> Result<()> {
    let payout = match finding {
        Finding::Payout(payout) => Some(payout),
        _ => None,
    };
    file.add(&[
        Cell::Own(finding.kind()),
        Cell::Own(&payout.and_then(|payout| payout.order).map(|id| id.to_string()).unwrap_or_default()),
        Cell::Text(
            &payout.and_then(|payout| payout.user_id).map(|user| user.to_string()).unwrap_or_default(),
        ),
        Cell::Text(&payout.map(|payout| payout.lines.join(", ")).unwrap_or_default()),
        Cell::Text(&finding.to_string()),
    ])
}

/// Pauses the payouts, and returns whether that succeeded. A failure must not hide the findings.
async fn pause(connected: &Connected, build: &BuildDir, kinds: BTreeSet<&str>) -> bool {
    let reason = format!("reconcile found {}", Vec::from_iter(kinds).join(", "));
    let paused = payout::request(connected, build.manifest.build, PayoutStep::Pause, &reason).await;
    if let Err(failure) = &paused {
        eprintln!(
            "hongbao: warning: {reason}, but cannot pause the payouts: {failure}\nRun `hongbao payout pause`."
        );
    }
    paused.is_ok()
}

/// Returns the lines about payouts that follow a report's findings; empty without a statement.
pub(super) fn show(report: &Report) -> String {
    let Some(figures) = &report.payouts else { return String::new() };
    let PayoutFigures { repeated_lines, other_builds_lines, unrelated_lines, .. } = *figures;
    let tally = |Tally { count, fen }: Tally| format!("{}, worth {} yuan", grouped(count), yuan(fen));
    let mut lines: Vec<String> = figures.files.iter().map(show_file).collect();
    lines.push(format!("payments that the statement confirms: {}", tally(figures.confirmed)));
    let tallies = [
        ("orders that these files do not cover, and that were NOT checked", figures.outside_period),
        ("packets that are credited and not released", figures.unreleased),
    ];
    let tallies = tallies.into_iter().filter(|(_, some)| 0 < some.count);
    lines.extend(tallies.map(|(label, some)| format!("{label}: {}", tally(some))));
    if 0 < repeated_lines + other_builds_lines + unrelated_lines {
        let [repeated, other, unrelated] = [repeated_lines, other_builds_lines, unrelated_lines].map(grouped);
        lines.push(format!(
            "lines ignored: {repeated} in several files, {other} of other builds, {unrelated} not hongbao's"
        ));
    }
    if report.mismatches.contains_key("paid_only_here") {
        lines.push(
            "If the statement was made before the last payments, give its time with --statement-until."
                .to_owned(),
        );
    }
    if (report.findings.len() as u64) < report.totals.mismatches {
        lines.push(
            "Only the first findings are listed; --differences FILE writes all about payouts.".to_owned(),
        );
    }
    if figures.paused {
        lines.push(
            "Payouts are now paused. When the findings are explained, run `hongbao payout resume`."
                .to_owned(),
        );
    }
    format!("\n{}", lines.join("\n"))
}

fn show_file(StatementFile { name, lines, from_ms, until_ms }: &StatementFile) -> String {
    let ends = [("from", from_ms), ("until", until_ms)].into_iter();
    let ends = ends.filter_map(|(word, at)| Some(format!(" {word} {}", local_time((*at)?, CHINA))));
    printable(&format!("{name}: {} lines, taken as complete{}", grouped(*lines), ends.collect::<String>()))
}
