//! Asks the cluster to switch its event to an amendment, or back.
//!
//! Invariant: a request names the manifest and the event's version, so a repeated or delayed one switches to
//! nothing but what its sender saw.

use admin::api::EventOutcome;
use admin::connection::Connected;
use admin::error::{ErrorKind, OpError, Result};
use admin::event::amendment::AmendRequest;
use futures_util::future::BoxFuture;
use ticket::control::EventRecord;

use crate::build::BuildDir;
use crate::build::switches::{Directories, Switch, SwitchLog};

impl BuildDir {
    /// Returns the request to switch `event` to this amendment. `Invalid` if that is an original.
    pub fn amend_request(&self, event: &EventRecord) -> Result<AmendRequest> {
        let Some(amendment) = self.manifest.edition().amendment else {
            let message = format!("{} is no amendment: {}", self.path.display(), self.amendment_hint(event));
            return Err(OpError::new(ErrorKind::Invalid, message));
        };
        Ok(AmendRequest {
            build: self.manifest.build,
            amendment,
            manifest: self.digest,
            undo: false,
            version: event.steering.version,
            reason: String::new(),
            dry_run: false,
        })
    }
}

/// Sends a request without logging it; see [`switch`].
///
/// `Refused` if a slot that the amendment touches has begun, or a file has too few copies.
/// `Conflict` if the event changed meanwhile.
pub fn amend<'a>(connected: &'a Connected, request: &'a AmendRequest) -> BoxFuture<'a, Result<EventOutcome>> {
    Box::pin(async move {
        let hint = "check `hongbao event show`, or repeat the command, which is safe";
        let reason = connected.reason().unwrap_or_else(|| request.reason.clone());
        let request = &AmendRequest { reason, ..request.clone() };
        connected.command(|_| false, "/v1/amendment", (request, request.dry_run), hint).await
    })
}

/// Pushes the plan that the amendment in `build` has replaced, if its directory can be found. Taking the amendment
/// back needs it, and nodes that were restored or added since have only the newest one.
pub async fn push_base(connected: &Connected, build: &BuildDir) -> Result<()> {
    let Some(amendment) = build.manifest.amendment() else { return Ok(()) };
    if let Some(base) = build.editions()?.into_iter().find(|found| found.digest == amendment.base) {
        base.push(connected).await?;
    }
    Ok(())
}

/// Switches the event to the amendment in `build`, or back, and logs that in the build's records. Fails as
/// [`amend`] does.
pub fn switch<'a>(
    connected: &'a Connected,
    build: &'a BuildDir,
    request: &'a AmendRequest,
) -> BoxFuture<'a, Result<EventOutcome>> {
    Box::pin(async move {
        let Some(forward) = Switch::to(build).filter(|_| !request.dry_run) else {
            return amend(connected, request).await;
        };
        let asked = Switch { undo: request.undo, ..forward };
        build.begin_step(connected).await?;
        let is_first_attempt = !Directories::around(build)?.log.asked.contains(&asked);
        Directories::update(build, |log| log.asked.extend([asked])).await?;
        let mut answer = amend(connected, request).await;
        let logged = match &answer {
            Ok(outcome) => {
                let event = outcome.report.active()?;
                let observe = |log: &mut SwitchLog| {
                    log.observe(event);
                    // A new version of the event makes all earlier requests void.
                    log.asked.retain(|other| !outcome.changed && *other != asked);
                };
                Directories::update(build, observe).await
            }
            Err(error) if error.kind == ErrorKind::Unknown || !is_first_attempt => Ok(()),
            Err(_) => Directories::update(build, |log| log.asked.retain(|other| *other != asked)).await,
        };
        if let Ok(outcome) = &mut answer {
            let repeat = |error| format!("{error}; repeat the command, because a restore needs that record");
            outcome.warnings.extend(logged.err().map(repeat));
            outcome.warnings.extend(BuildDir::log_funding(connected).await);
        }
        answer
    })
}
