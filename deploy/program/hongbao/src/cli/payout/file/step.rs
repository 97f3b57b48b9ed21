//! The options, the confirmation and the words that export, import, close and lapse share.

use admin::connection::Connected;
use admin::error::Result;
use admin::money::users::shown;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use payment::payout::file::{LeftOut, LeftOutPurse};
use shell::output::Format;
use shell::place::Place;
use ticket::money::yuan;
use treasurer::build::BuildDir;
use treasurer::cash::Booking;
use treasurer::payout::session::{PayoutSession, users};
use treasurer::release::Treasurer;
use world::text::grouped;

use crate::cli::cash::Entry;
pub(super) use crate::cli::dry_run::DRY_RUN;
use crate::cli::event::Consent;

/// Purses that the text for people names for each reason.
const SHOWN_MAX: usize = 20;

#[derive(Debug, Args)]
pub struct StepOptions {
    #[command(flatten)]
    place: Place,
    #[command(flatten)]
    consent: Consent,
    /// Show what would happen, and change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Reason to record in the journal
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    reason: Option<String>,
}

/// The cluster and the build that the options name.
pub(super) struct StepTarget {
    pub connected: Connected,
    pub build: BuildDir,
    treasurer: Treasurer,
    options: StepOptions,
}

impl StepTarget {
    pub async fn connect(options: StepOptions) -> Result<StepTarget> {
        let (connected, build) = options.place.open()?;
        let treasurer = Treasurer::connect(&connected, &build).await?;
        Ok(StepTarget { connected, build, treasurer, options })
    }

    pub async fn session(&self) -> Result<PayoutSession<'_>> {
        let reason = self.options.reason.as_deref().unwrap_or_default();
        PayoutSession::open(&self.connected, &self.treasurer, &self.build, reason).await
    }

    /// Returns true if lists for paying by hand stand in for the event's purses.
    pub async fn has_hand_lists(&self) -> Result<bool> {
        Ok(self.treasurer.pays_by_hand().await? && self.treasurer.cash_book().await?.is_handed_over())
    }

    /// Adds an entry to the cash book.
    pub async fn book(&self, booking: &Booking, format: Format) -> Result<()> {
        let StepOptions { consent, dry_run, reason, .. } = &self.options;
        let entry = Entry { consent, reason: reason.as_deref().unwrap_or_default(), dry_run: *dry_run };
        entry.book(&self.connected, &self.treasurer, booking, format).await
    }

    /// Asks the person to confirm a preview.
    pub async fn confirm(&self, preview: String) -> Result<()> {
        let event = &self.build.manifest.event;
        self.options.consent.check(event, Some(event), async { Ok(preview) }).await
    }
}

/// Names the purses that are left out for one reason; empty if there are none.
pub(super) fn left_out(purses: &LeftOut, why: &str) -> Vec<String> {
    if purses.tally.count == 0 {
        return Vec::new();
    }
    let show = |LeftOutPurse { user_id, order, fen }: &LeftOutPurse| {
        let order = order.map(|id| format!(", order {id}")).unwrap_or_default();
        format!("  user {}: {} yuan{order}", shown(*user_id), yuan(fen.get()))
    };
    let mut lines = vec![format!("left out: {}, {why}", users(purses.tally))];
    lines.extend(purses.first.iter().take(SHOWN_MAX).map(show));
    let more = purses.tally.count.saturating_sub(SHOWN_MAX as u64);
    lines.extend((more > 0).then(|| format!("  and {} more", grouped(more))));
    lines
}

pub(super) const STOPPED: &str = "whose purses are unsigned or stopped; see `hongbao payout show` or, after \
                                  a restore, repeat `hongbao money catch-up`";
