//! `hongbao payout lapse`: after the deadline, returns to the sponsors what winners are still owed.

use admin::error::Result;
use payment::payout::file::LapseOutlook;
use serde::Serialize;
use shell::output::{Format, print};
use ticket::id::BuildId;
use ticket::money::Tally;
use treasurer::cash::Booking;
use treasurer::payout::session::users;

use super::step::{DRY_RUN, STOPPED, StepOptions, StepTarget, left_out};

const OPEN: &str =
    "whose open orders may be paid; conclude those with `hongbao payout close` or `payout import`";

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
pub(super) async fn run(options: StepOptions, format: Format) -> Result<()> {
    let dry_run = options.dry_run;
    let target = StepTarget::connect(options).await?;
    if target.has_hand_lists().await? {
        return target.book(&Booking::HandLapse, format).await;
    }
    let session = target.session().await?;
    eprintln!("hongbao: reading the purses");
    let outlook = session.plan_lapse().await?;
    let due = outlook.due;
    let preview = describe(format!("{} go back to the sponsors for good", users(due)), &outlook);
    let mut lapsed = Tally::default();
    if !dry_run {
        if due.count > 0 {
            target.confirm(preview.clone()).await?;
        }
        lapsed = session.lapse(&outlook).await?;
    }
    if !dry_run && lapsed != due {
        eprintln!("hongbao: warning: some purses changed meanwhile and have not lapsed; repeat the command");
    }
    let manifest = &target.build.manifest;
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
    let mut lines = vec![first_line];
    if outlook.held.count > 0 {
        lines.push(format!("held among them: {}", users(outlook.held)));
    }
    lines.extend(left_out(&outlook.open, OPEN));
    lines.extend(left_out(&outlook.stopped, STOPPED));
    lines.join("\n")
}
