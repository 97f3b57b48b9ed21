//! `hongbao export winners`: prints the sums of the list, and why it may not be final.

use std::path::Path;

use admin::error::{ErrorKind, OpError, Result};
use admin::text::event_title;
use finance::source::Source;
use finance::winners::{self, Exported};
use payment::winners::Summary;
use sheet::table::FileKind;
use shell::output::{Format, print};
use ticket::money::{Tally, yuan};
use world::text::grouped;

use super::failure;

pub(super) async fn run(source: &Source, out: &Path, kind: FileKind, format: Format) -> Result<()> {
    let exported = winners::export(source, out, kind).await;
    let exported = exported.map_err(|error| not_written(failure(error), out))?;
    for warning in warnings(&exported) {
        eprintln!("hongbao: {warning}");
    }
    print(format, &exported, |exported| show(exported, source))
}

fn not_written(mut error: OpError, out: &Path) -> OpError {
    let reason = match error.kind {
        ErrorKind::Denied => "exporting all winners needs the certificate of an operator or a treasurer",
        _ => &error.message,
    };
    error.message = format!("{reason}\n{} was not written", out.display());
    error.of_read()
}

/// Returns the reasons why this list may not be final.
fn warnings(exported: &Exported<'_>) -> Vec<String> {
    let Summary { queued, dead_letters, complete, .. } = exported.summary;
    let mut warnings = Vec::new();
    if queued > 0 {
        let queued = grouped(queued);
        warnings.push(format!(
            "{queued} opens are still in the queue and not in the file: export again when it is empty"
        ));
    }
    if dead_letters > 0 {
        let dead = grouped(dead_letters);
        warnings.push(format!(
            "{dead} opens are dead letters and not in the file: see `hongbao queue peek --dead`"
        ));
    }
    if !complete && warnings.is_empty() {
        warnings.push("packets were settled or credited during the export: export again".to_owned());
    }
    if exported.event_running {
        warnings.push(format!("event {} still accepts opens, so there may be more winners", exported.event));
    }
    warnings
}

fn show(exported: &Exported<'_>, source: &Source) -> String {
    let Exported { file, event, build, summary, .. } = exported;
    let event = event_title(event, &source.name);
    let sums = &summary.sums;
    let part = |part: Tally| format!("{} yuan in {} packets", yuan(part.fen.get()), grouped(part.count));
    let mut lines = vec![
        format!("wrote {file}: the winners of event {event}, build {build}"),
        format!("total: {}", part(sums.total)),
        format!("credited: {}", part(sums.credited)),
        format!("pending: {}", part(sums.pending)),
    ];
    if sums.rejected.count > 0 {
        lines.push(format!("rejected, and not in the file: {}", part(sums.rejected)));
    }
    let verdict = if summary.equals_books {
        "These sums equal the books in every batch, to the fen."
    } else {
        "The books changed during the export, so these sums could not be checked exactly."
    };
    lines.push(verdict.to_owned());
    if exported.pays_out {
        lines.push(
            "Do not pay from this list: hongbao pays these winners. See `hongbao payout status`.".to_owned(),
        );
    } else if source.cash.paid_by_hand().is_some() {
        lines.push("Do not pay from this list: finance has paid these winners by hand.".to_owned());
    } else if let Some(list) = source.cash.open_hand_list() {
        lines.push(format!(
            "Do not pay from this list: pay from {}.",
            finance::hand_list::file_name(list.number)
        ));
    } else if sums.pending.count > 0 {
        lines.push(
            "Do not pay pending packets before `hongbao reconcile run --credit` has credited them."
                .to_owned(),
        );
    }
    lines.join("\n")
}
