//! `hongbao export statement`: prints one line for each sponsor's statement.

use std::collections::BTreeSet;
use std::path::Path;

use admin::error::Result;
use finance::source::Source;
use finance::sponsor::{self, Statement};
use shell::output::{Format, print, table};
use ticket::money::yuan;

use super::{check_books, failure};
use crate::cli::dry_run;

pub(super) async fn run(source: &Source, out: &Path, only: Option<&str>, format: Format) -> Result<()> {
    let views = access::exposures::totals(&*source.kv, source.manifest.build).await?;
    let statements = sponsor::export(source, &views, out, only).await.map_err(failure)?;
    print(format, &serde_json::json!({ "sponsors": statements }), |_| show(&statements))
}

/// Prints how many statements an export would write.
pub(super) async fn try_run(source: &Source, out: &Path, only: Option<&str>, format: Format) -> Result<()> {
    let sponsors: BTreeSet<u32> = match only {
        Some(label) => BTreeSet::from([sponsor::find_sponsor(&source.manifest, label).map_err(failure)?]),
        None => source.manifest.batches.iter().map(|batch| batch.sponsor_id).collect(),
    };
    check_books(source).await?;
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
        [it.money.sponsor.clone()].into_iter().chain(money).chain([state.to_owned(), files])
    };
    table(
        &["sponsor", "funded", "opened", "paid", "returned", "to transfer", "state", "files"],
        statements.iter().map(row),
    )
}
