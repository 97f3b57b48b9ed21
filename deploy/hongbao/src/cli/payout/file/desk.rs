//! The steps that export, import and lapse share: connect, confirm, ask for a grant, and give it up.

use admin::clients;
use admin::connection::Connected;
use admin::error::{ErrorKind, OpError, Result};
use admin::event::distribute::BuildDir;
use admin::money::payout::{self, Payments, PayoutStep};
use admin::money::release::Treasury;
use admin::money::users::shown;
use admin::security::journal::End;
use admin::text::local_time;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use kvsvr::api::{Kv, KvError};
use payment::payout::file::{FileError, Held, HeldPurse, Office, Tally};
use payment::payout::mandate::{MandateError, Scope};
use payment::payout::store::StoreError;
use shell::options::Place;
use ticket::money::yuan;
use world::UnixMs;
use world::text::{grouped, printable};

use crate::cli::event::Consent;

/// Purses that the text for people names for each reason.
const SHOWN_MAX: usize = 20;

#[derive(Debug, Args)]
pub struct Deed {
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

pub(super) struct Desk {
    pub connected: Connected,
    pub build: BuildDir,
    pub deed: Deed,
    kv: Box<dyn Kv>,
}

impl Desk {
    pub async fn open(deed: Deed) -> Result<Desk> {
        let (connected, build) = deed.place.open()?;
        build.check_edition(&connected).await?;
        let kv = Box::new(clients::kv(&connected.cluster, &connected.net, connected.near().await));
        Ok(Desk { connected, build, deed, kv })
    }

    /// Reads the mandate, and the time from the cluster: this machine's clock may be wrong.
    pub async fn office(&self) -> Result<Office<'_>> {
        let now = payout::report(&self.connected).await?.now_ms;
        let office = Office::open(&*self.kv, self.build.manifest.build, self.build.signer, now).await;
        let office = office.map_err(|error| self.failure(error))?;
        // Finance may have signed other terms for a release that was never approved.
        let treasury = Treasury::connect(&self.connected, &self.build).await?;
        let in_force = treasury.terms_in_force(&self.connected).await?;
        ErrorKind::Unverified.unless(
            in_force.is_some_and(|signed| signed.terms == *office.terms()),
            || {
                "the cluster's payout terms have changed; run `hongbao payout pause`, and read the journal"
                    .to_owned()
            },
        )?;
        Ok(office)
    }

    pub fn time(&self, at: UnixMs) -> String {
        local_time(at, &self.build.manifest.timezone)
    }

    /// Asks the person to confirm a preview, and then the cluster for a grant.
    pub async fn begin(&self, preview: String, step: PayoutStep) -> Result<()> {
        let event = &self.build.manifest.event;
        self.deed.consent.check(event, Some(event), async { Ok(preview) }).await?;
        self.request(step).await
    }

    /// Records the outcome in the journal. A failure is only a warning, because the books are already written.
    pub async fn finish<T>(
        &self,
        scope: Scope,
        outcome: &Result<T>,
        changes: impl FnOnce(&T) -> Vec<String>,
    ) {
        let end = End::of(outcome, outcome.as_ref().map(changes).unwrap_or_default());
        if let Err(failure) = self.request(PayoutStep::Finish { scope, end }).await {
            eprintln!("hongbao: warning: cannot record the outcome in the journal: {failure}");
        }
    }

    async fn request(&self, step: PayoutStep) -> Result<()> {
        let reason = self.deed.reason.as_deref().unwrap_or_default();
        payout::request(&self.connected, self.build.manifest.build, step, reason).await.map(drop)
    }

    pub fn failure(&self, error: FileError) -> OpError {
        let kind = match error {
            FileError::Store(StoreError::Kv(KvError::Refused(why))) => {
                let message = format!("{why}\nAnother command changed a purse meanwhile; repeat this one.");
                return OpError::new(ErrorKind::Conflict, printable(&message));
            }
            FileError::Store(StoreError::Kv(error)) | FileError::Mandate(MandateError::Kv(error)) => {
                return OpError::from(error).if_unknown("repeat the command, which is safe");
            }
            FileError::TooEarly { deadline_ms } => {
                let deadline = self.time(deadline_ms);
                let message =
                    format!("{error}: winners can be paid until {deadline}; repeat the command then");
                return OpError::new(ErrorKind::Refused, message);
            }
            FileError::NotBegun(_) => ErrorKind::NotFound,
            FileError::Paused(_) => ErrorKind::Refused,
            FileError::Store(_) | FileError::Mandate(_) => ErrorKind::Unverified,
            FileError::TermsNotSigned(_) | FileError::AboveCeiling { .. } => ErrorKind::Unverified,
        };
        OpError::new(kind, printable(&error.to_string()))
    }
}

pub(super) fn payments(Tally { count, fen }: Tally) -> Payments {
    Payments { count, fen }
}

/// Writes `12.50 yuan in 3 orders`.
pub(super) fn orders(tally: Tally) -> String {
    let noun = if tally.count == 1 { "order" } else { "orders" };
    format!("{} yuan in {} {noun}", yuan(tally.fen.get()), grouped(tally.count))
}

/// Writes `12.50 yuan of 3 users`.
pub(super) fn users(tally: Tally) -> String {
    let noun = if tally.count == 1 { "user" } else { "users" };
    format!("{} yuan of {} {noun}", yuan(tally.fen.get()), grouped(tally.count))
}

/// Names the purses that are left out for one reason; empty if there are none.
pub(super) fn left_out(held: &Held, why: &str) -> Vec<String> {
    if held.tally.count == 0 {
        return Vec::new();
    }
    let show = |HeldPurse { user_id, order, fen }: &HeldPurse| {
        let order = order.map(|id| format!(", order {id}")).unwrap_or_default();
        format!("  user {}: {} yuan{order}", shown(*user_id), yuan(fen.get()))
    };
    let mut lines = vec![format!("left out: {}, {why}", users(held.tally))];
    lines.extend(held.first.iter().take(SHOWN_MAX).map(show));
    let more = held.tally.count.saturating_sub(SHOWN_MAX as u64);
    lines.extend((0 < more).then(|| format!("  and {} more", grouped(more))));
    lines
}

pub(super) const STOPPED: &str = "whose purses are unsigned or stopped; see `hongbao payout show`";
pub(super) const DRY_RUN: &str = "dry run: nothing was changed";
