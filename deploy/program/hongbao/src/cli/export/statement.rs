//! `hongbao export statement`: numbers the sponsors' statements, and prints one line for each.

use std::collections::BTreeSet;
use std::path::Path;

use admin::error::Result;
use finance::source::Source;
use finance::sponsor::register::Register;
use finance::sponsor::{self, Statement};
use shell::output::{Format, print, table};
use ticket::money::yuan;
use ticket::view_counts::ViewCounts;
use treasurer::build::BuildDir;

use super::{check_books, failure, issued};
use crate::cli::dry_run;

/// The file in a build directory that numbers its statements.
const REGISTER: &str = "payouts/statements.json";

/// Refuses to offer sponsors money that may have been transferred before a restore.
async fn check_offer(source: &Source) -> Result<()> {
    if payment::balance::due(&source.accounts).is_zero() {
        return Ok(());
    }
    admin::money::restored::check_checked(&*source.kv, source.manifest.build).await
}

/// Numbers the statements, and writes their files.
pub(crate) async fn write_statements(
    source: &Source,
    build: &BuildDir,
    views: &ViewCounts,
    out: &Path,
    only: Option<&str>,
) -> Result<Vec<Statement>> {
    check_offer(source).await?;
    let mut known = Register::default();
    issued::read_all(build, REGISTER)?.into_iter().for_each(|register| known.merge(register));
    let mut register = known.clone();
    let statements = sponsor::issue(source, views, &mut register, out, only).await.map_err(failure)?;
    // It comes first, so that no number which a sponsor has seen is used again.
    if register != known {
        issued::write(build, REGISTER, &register, "the next statements get these numbers again").await?;
    }
    sponsor::write(source, &statements, out).await.map_err(failure)?;
    Ok(statements)
}

pub(super) async fn run(
    source: &Source,
    build: &BuildDir,
    out: &Path,
    only: Option<&str>,
    format: Format,
) -> Result<()> {
    let views = access::exposures::totals(&*source.kv, source.manifest.build).await?;
    let statements = write_statements(source, build, &views, out, only).await?;
    print(format, &serde_json::json!({ "sponsors": statements }), |_| show(&statements))
}

/// Prints how many statements an export would write.
pub(super) async fn try_run(source: &Source, out: &Path, only: Option<&str>, format: Format) -> Result<()> {
    let sponsors: BTreeSet<u32> = match only {
        Some(label) => BTreeSet::from([sponsor::find_sponsor(&source.accounts, label).map_err(failure)?]),
        None => source.accounts.keys().copied().collect(),
    };
    check_books(source).await?;
    check_offer(source).await?;
    let dir = out.display().to_string();
    let text = format!("would write or replace the statements of {} sponsors in {dir}", sponsors.len());
    dry_run::report(format, serde_json::json!({ "dir": dir, "sponsor_ids": sponsors }), &text)
}

fn show(statements: &[Statement]) -> String {
    let row = |it: &Statement| {
        let [workbook, _] = &it.files;
        let paid = it.money.shares.payouts.map(|payouts| payouts.paid).unwrap_or_default();
        let money = [it.money.shares.funded.fen, it.opened.fen, paid, it.returned(), it.returns.due_fen]
            .map(|fen| yuan(fen.get()));
        let state = if it.is_final { "final" } else { "provisional" };
        let files = format!("{} and .html", workbook.display());
        [it.money.sponsor.clone()].into_iter().chain(money).chain([
            state.to_owned(),
            it.numbering.to_string(),
            files,
        ])
    };
    table(
        &["sponsor", "funded", "opened", "paid", "goes back", "to transfer", "state", "number", "files"],
        statements.iter().map(row),
    )
}
