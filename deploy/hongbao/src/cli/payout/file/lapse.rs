//! `hongbao payout lapse`: after the deadline, returns to the sponsors what winners are still owed.

use admin::error::Result;
use admin::money::payout::PayoutStep;
use payment::payout::file::{LapseOutlook, Tally};
use payment::payout::mandate::Scope;
use serde::Serialize;
use shell::output::{Format, print};
use ticket::id::BuildId;

use super::desk::{DRY_RUN, Deed, Desk, STOPPED, left_out, payments, users};

const OPEN: &str = "whose open orders may be paid; conclude those with `hongbao payout import`";

#[derive(Serialize)]
struct Lapsed<'a> {
    event: &'a str,
    build: BuildId,
    dry_run: bool,
    /// Money that this command returned.
    lapsed: Tally,
    #[serde(flatten)]
    outlook: LapseOutlook,
}

/// Runs `payout lapse`. Exits with 7 before the deadline, while payouts are paused, or if an approval is missing.
pub(super) async fn run(deed: Deed, format: Format) -> Result<()> {
    let desk = Desk::open(deed).await?;
    let office = desk.office().await?;
    eprintln!("hongbao: reading the purses");
    let outlook = office.lapse_outlook().await.map_err(|error| desk.failure(error).of_read())?;
    let due = outlook.due;
    let preview = describe(format!("{} go back to the sponsors for good", users(due)), &outlook);
    let dry_run = desk.deed.dry_run;
    let mut lapsed = Tally::default();
    if !dry_run && 0 < due.count {
        desk.begin(preview.clone(), PayoutStep::Lapse(payments(due))).await?;
        let outcome = office.lapse(due).await.map_err(|error| desk.failure(error));
        desk.finish(Scope::Lapse, &outcome, |lapsed| vec![format!("lapsed: {}", users(*lapsed))]).await;
        lapsed = outcome?;
    }
    if !dry_run && lapsed != due {
        eprintln!("hongbao: warning: some purses changed meanwhile and have not lapsed; repeat the command");
    }
    let manifest = &desk.build.manifest;
    let shown = Lapsed { event: &manifest.event, build: manifest.build, dry_run, lapsed, outlook };
    print(format, &shown, |Lapsed { outlook, .. }| match (dry_run, lapsed.count) {
        (true, _) => format!("{preview}\n{DRY_RUN}"),
        (false, 0) => describe("nothing lapsed".to_owned(), outlook),
        (false, _) => describe(
            format!("{} lapsed; `hongbao refund show` has each sponsor's part", users(lapsed)),
            outlook,
        ),
    })
}

fn describe(first_line: String, outlook: &LapseOutlook) -> String {
    [vec![first_line], left_out(&outlook.open, OPEN), left_out(&outlook.stopped, STOPPED)].concat().join("\n")
}
