//! `hongbao reconcile run --statement`: compares rows and purses with the statement of a back end.

use std::path::PathBuf;

use admin::connection::Connected;
use admin::error::Result;
use admin::money::payout::{self, PayoutStep};
use admin::text::local_time;
use clap::Args;
use finance::statement::{Comparison, StatedPeriod};
use payment::reconcile::report::{PayoutFigures, StatementFile};
use payment::reconcile::statement::{Books, Statement};
use payment::reconcile::{FindingKind, Report};
use ticket::money::{Tally, yuan};
use treasurer::build::BuildDir;
use treasurer::money::Money;
use world::UnixMs;
use world::text::{grouped, printable};

use crate::cli::export::failure;
use crate::cli::statement_files::{read_files, stated_period};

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
    /// TOML file that maps a bank's columns, words and signs in the statements
    #[arg(long, value_name = "FILE", requires = "statement")]
    profile: Option<PathBuf>,
    /// Write all differences of the payouts to this .xlsx, .csv or .jsonl file. A report lists only 1,000
    #[arg(long, value_name = "FILE", requires = "statement")]
    differences: Option<PathBuf>,
}

impl StatementArgs {
    /// Adds the findings and figures about payouts to a report, and pauses payouts if they call for it. It does
    /// nothing without `--statement`. `accept` has the kinds of findings that the treasurer accepts.
    /// `connected` is `None` for an archive, which has no payouts to pause. A `dry_run` pauses nothing.
    pub async fn compare(
        &self,
        money: &Money,
        connected: Option<&Connected>,
        build: &BuildDir,
        accept: &[FindingKind],
        report: &mut Report,
        dry_run: bool,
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
        let comparison = Comparison::new(accept, self.differences.as_deref()).map_err(failure)?;
        let books = Books { kv: &*money.sources().kv, key: build.signer, now };
        let builds = payouts.iter().flat_map(|payouts| &payouts.builds);
        let mandate = builds.map(|own| &own.mandate).find(|own| own.terms().build == report.build);
        eprintln!("hongbao: comparing the purses with their rows and the statement");
        let compared = comparison
            .run(books, statement, report, mandate, |reason| pause(connected, build, reason, dry_run));
        compared.await.map_err(|error| failure(error).of_read())
    }

    fn read(&self, build: &BuildDir, now: UnixMs) -> Result<Statement> {
        let [from, until] = stated_period([&self.statement_from, &self.statement_until], build, now)?;
        let period = StatedPeriod::new(from, until).map_err(failure)?;
        read_files(
            Statement::new(build.manifest.build),
            &self.statement,
            period,
            self.profile.as_deref(),
            build,
        )
    }
}

/// Pauses the payouts, and returns whether that succeeded. A failure must not hide the findings.
async fn pause(connected: Option<&Connected>, build: &BuildDir, reason: String, dry_run: bool) -> bool {
    let Some(connected) = connected else { return false };
    if dry_run {
        eprintln!("hongbao: would pause the payouts: {reason}");
        return false;
    }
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
    let tally = |Tally { count, fen }: Tally| format!("{}, worth {} yuan", grouped(count), yuan(fen.get()));
    let mut lines: Vec<String> = figures.files.iter().map(show_file).collect();
    lines.push(format!("payments that the statement confirms: {}", tally(figures.confirmed)));
    let tallies = [
        ("orders that these files do not cover, and that were NOT checked", figures.outside_period),
        ("packets that are credited and not released", figures.unreleased),
    ];
    let tallies = tallies.into_iter().filter(|(_, some)| some.count > 0);
    lines.extend(tallies.map(|(label, some)| format!("{label}: {}", tally(some))));
    if repeated_lines + other_builds_lines + unrelated_lines > 0 {
        let [repeated, other, unrelated] = [repeated_lines, other_builds_lines, unrelated_lines].map(grouped);
        lines.push(format!(
            "lines ignored: {repeated} in several files, {other} of other builds, {unrelated} not hongbao's"
        ));
    }
    if report.mismatches.contains_key(&FindingKind::PaidOnlyHere) {
        lines.push(
            "If the statement was made before the last payments, give its time with --statement-until."
                .to_owned(),
        );
    }
    if (report.findings.len() as u64) < report.totals.mismatches {
        lines.push(
            "Only the first findings are listed; --differences differences.csv writes all about payouts."
                .to_owned(),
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
    let noun = if *lines == 1 { "line" } else { "lines" };
    printable(&format!("{name}: {} {noun}, taken as complete{}", grouped(*lines), ends.collect::<String>()))
}
