//! Amends a running event: reads its progress for the planner, and switches to the new edition or back.
//!
//! Invariant: a request names the manifest and the event's version, so a repeated or delayed one switches to
//! nothing but what its sender saw.

mod secrets;
pub mod words;

use std::collections::BTreeMap;

use access::records;
use futures_util::future::BoxFuture;
use kvsvr::api::Kv;
use serde::{Deserialize, Serialize};
use ticket::amendment::{AmendmentId, CarriedRange, Edition, Progress};
use ticket::control::{EventRecord, EventState};
use ticket::digest::Digest;
use ticket::id::{BuildId, FileNo, SlotNo};
use ticket::manifest::Roster;
use world::UnixMs;

pub use self::secrets::{SLOT_KEYS_DOMAIN, Secrets, signed_slot_keys};
use crate::api::EventOutcome;
use crate::clients;
use crate::connection::Connected;
use crate::error::{Context, ErrorKind, Result};
use crate::event::distribute::BuildDir;

/// Body of `POST /v1/amendment`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AmendRequest {
    pub build: BuildId,
    pub amendment: AmendmentId,
    /// Digest of the amendment's manifest.
    pub manifest: Digest,
    /// True to take the amendment back.
    #[serde(default)]
    pub undo: bool,
    /// Version of the event that the caller saw.
    pub version: u64,
    #[serde(default)]
    pub reason: String,
    #[serde(default)]
    pub dry_run: bool,
}

impl AmendRequest {
    /// Returns the request to switch `event` to the amendment in `build`. `Invalid` if that is an original.
    pub fn new(build: &BuildDir, event: &EventRecord) -> Result<AmendRequest> {
        let hint = "make one with `hongbao plan amend`";
        let amendment = build.manifest.edition().amendment;
        let amendment = amendment
            .context(ErrorKind::Invalid, format_args!("{} is no amendment: {hint}", build.path.display()))?;
        Ok(AmendRequest {
            build: build.manifest.build,
            amendment,
            manifest: build.digest,
            undo: false,
            version: event.steering.version,
            reason: String::new(),
            dry_run: false,
        })
    }

    pub fn edition(&self) -> Edition {
        Edition { build: self.build, amendment: Some(self.amendment) }
    }

    /// Returns true if the event is already as this request asks.
    pub fn is_done(&self, event: &EventRecord) -> bool {
        let is_in_force = event.steering.amendments.iter().any(|applied| applied.id == self.amendment);
        let is_withdrawn = !is_in_force && event.steering.withdrawn.contains(&self.amendment);
        event.build == self.build && if self.undo { is_withdrawn } else { is_in_force }
    }
}

/// Switches the event. `Refused` if a slot that the amendment touches has begun, or a file has too few copies.
/// `Conflict` if the event changed meanwhile.
pub fn amend<'a>(connected: &'a Connected, request: &'a AmendRequest) -> BoxFuture<'a, Result<EventOutcome>> {
    Box::pin(async move {
        let hint = "check `hongbao event show`, or repeat the command, which is safe";
        connected.command(|_| false, "/v1/amendment", (request, request.dry_run), hint).await
    })
}

/// Reads how far the event has come. `build` must hold the edition in force.
pub fn progress<'a>(
    connected: &'a Connected,
    build: &'a BuildDir,
    carry_over: bool,
) -> BoxFuture<'a, Result<Progress>> {
    Box::pin(async move {
        let report = connected.event().await?;
        let now = report.now_ms;
        let hint = "before `deploy activate`, change a plan by running `hongbao plan build` again";
        let event = report.event.context(ErrorKind::NotFound, format_args!("no event is active: {hint}"))?;
        build.check_event(&event)?;
        check_open(&event)?;
        let open = event.slots.iter().map(|window| window.slot).filter(|slot| !event.has_begun(*slot, now));
        let mut unclaimed = BTreeMap::new();
        if carry_over {
            let kv = clients::kv(&connected.cluster, &connected.net, connected.near().await);
            for slot in event.slots.iter().map(|window| window.slot).filter(|it| can_carry(&event, *it, now))
            {
                unclaimed.extend(free_ranges(&kv, &build.roster, slot).await?);
            }
        }
        Ok(Progress { now_ms: now, manifest: event.manifest, open: open.collect(), unclaimed })
    })
}

/// Refuses an event that is closed or has ended.
pub fn check_open(event: &EventRecord) -> Result<()> {
    ErrorKind::Refused.unless(matches!(event.state, EventState::Open | EventState::Paused), || {
        format!(
            "event {} is {}, and only an open or paused event can be amended",
            event.event,
            event.state.name()
        )
    })
}

/// Returns true if a slot is over, and its claims show all that was issued.
pub fn can_carry(event: &EventRecord, slot: SlotNo, now: UnixMs) -> bool {
    let is_over = event.slots.iter().any(|window| window.slot == slot && window.end_ms <= now);
    is_over && !event.may_lack_claims(slot)
}

/// Reads the ranges of a slot that no node holds, by file.
pub async fn free_ranges(
    kv: &dyn Kv,
    roster: &Roster,
    slot: SlotNo,
) -> Result<BTreeMap<FileNo, Vec<CarriedRange>>> {
    let claims = records::slot_claims(kv, roster, slot).await?;
    let mut files: BTreeMap<FileNo, Vec<CarriedRange>> = BTreeMap::new();
    for free in roster.files.iter().filter(|file| file.slot == slot).flat_map(|file| claims.free(file.no)) {
        let range = CarriedRange { from: free.place.from, to: free.to, generation: free.place.generation };
        files.entry(free.place.file).or_default().push(range);
    }
    Ok(files)
}
