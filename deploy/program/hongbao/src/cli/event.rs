//! `hongbao pause`, `hongbao resume` and `hongbao deploy close`: change the state of the active event.
//! `deploy close` also changes the grace period of a past one.
//!
//! Invariant: a command that changes an event shows what that means in packets and yuan. It needs the event's
//! id, which a person types or a script passes. The nodes check the id again.

use std::io::{self, IsTerminal};
use std::path::PathBuf;
use std::time::Duration;

use admin::api::{EventReport, EventRequest, Step};
use admin::clients;
use admin::connection::Connected;
use admin::error::{ErrorKind, OpError, Reason, Result};
use admin::text::{event_title, local_time, timezone, title_of};
use clap::Args;
use payment::ledger::AccountKind;
use payment::refund;
use sheet::time::{self, TimeError};
use shell::options::{Target, newest_at_hand};
use shell::output::{Format, confirm, print};
use shell::place::EventId;
use ticket::control::{EventRecord, EventState};
use ticket::money::yuan;
use treasurer::build::BuildDir;
use world::UnixMs;
use world::text::grouped;

use super::dry_run;

#[derive(Debug, Args)]
pub struct Consent {
    #[command(flatten)]
    pub event: EventId,
    /// Do not ask for confirmation; --build or --event must name the event
    #[arg(long)]
    pub yes: bool,
}

impl Consent {
    /// Checks that the caller means the event `active`. `built` is the id in the build directory, if one was
    /// given, and `preview` tells a person what would happen. Exits with 2 if the event was not named and
    /// there is no terminal to ask on, and with 7 if the caller means another event.
    pub async fn check(
        &self,
        active: &str,
        built: Option<&str>,
        preview: impl Future<Output = Result<String>>,
    ) -> Result<()> {
        self.check_meant(active, built)?;
        let named = [self.event.0.as_deref(), built];
        ErrorKind::Invalid.unless(!self.yes || named != [None, None], || {
            format!("--yes needs the event's id: add --event {active} if you mean that event")
        })?;
        if self.yes {
            return Ok(());
        }
        eprintln!("{}", preview.await?);
        if named == [None, None] && !io::stdin().is_terminal() {
            let message =
                format!("cannot ask for confirmation without a terminal: add --yes --event {active}");
            return Err(OpError::new(ErrorKind::Invalid, message).because(Reason::NeedsConfirmation));
        }
        confirm("event's id", active)
    }

    /// Refuses if the caller has named another event than `active`. It asks nothing.
    pub fn check_meant(&self, active: &str, built: Option<&str>) -> Result<()> {
        let named = [self.event.0.as_deref(), built];
        if let Some(other) = named.into_iter().flatten().find(|named| *named != active) {
            let message =
                format!("this command would affect event {active}, not {other}; nothing was changed");
            return Err(OpError::new(ErrorKind::Refused, message));
        }
        Ok(())
    }
}

#[derive(Debug, Args)]
pub struct Change {
    #[command(flatten)]
    target: Target,
    /// Build directory of the event, instead of --event
    #[arg(long)]
    build: Option<PathBuf>,
    /// Show what would happen, and change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    because: Because,
}

#[derive(Debug, Args)]
pub struct Because {
    /// Reason to record in the journal
    #[arg(long, default_value = "", hide_default_value = true)]
    reason: String,
    /// Refuse unless the event has this version, which `rules show` prints
    #[arg(long, value_name = "N")]
    expect_version: Option<u64>,
}

impl Because {
    pub fn request(&self, event: &EventRecord, step: Step) -> EventRequest {
        EventRequest {
            version: self.expect_version.unwrap_or(event.steering.version),
            reason: self.reason.clone(),
            ..EventRequest::new(event, step)
        }
    }
}

/// Describes the event and its slots.
pub(super) fn show_event(report: &EventReport) -> String {
    let Some(event) = &report.event else { return "no event is active".to_owned() };
    let state = event.state_at(report.now_ms).name();
    let slots = event.slots.iter().map(|slot| {
        let [start, end] = [slot.start_ms, slot.end_ms].map(|at| local_time(at, &event.timezone));
        format!("\n  {:<20} {start} to {end}", slot.id)
    });
    let EventRecord { event, name, scheme, build, .. } = event;
    let event = event_title(event, name);
    format!("event {event} scheme {scheme} build {build} is {state}{}", slots.collect::<String>())
}

/// Parses `90`, `90s`, `10m`, `24h` or `2d`.
pub fn duration(text: &str) -> Result<Duration, String> {
    time::duration(text)
        .ok_or_else(|| format!("{text:?} is not a duration: write it like 90s, 10m, 24h or 2d"))
}

/// Parses a time in the event's time zone: one with a date, the `20:15` nearest to `planned`, or `+5m` or `-1d`
/// from it.
pub(super) fn moment(text: &str, planned: UnixMs, zone: &str) -> Result<UnixMs> {
    let shift = |length: &str| time::duration(length).ok_or(TimeError::Unreadable);
    let at = match text.split_at_checked(1) {
        Some(("+", length)) => shift(length).map(|length| planned.plus(length)),
        Some(("-", length)) => shift(length).map(|length| UnixMs(planned.0.saturating_sub(in_ms(length)))),
        _ => time::near(text, planned, &timezone(zone)),
    };
    at.map_err(|error| {
        let fix = match error {
            TimeError::Unreadable => "write it like 20:15, \"2027-02-06 20:15\", +5m or -1d",
            _ => error.hint(),
        };
        OpError::new(ErrorKind::Invalid, format!("{text:?} {}: {fix}", error.message()))
    })
}

pub(crate) fn in_ms(length: Duration) -> u64 {
    u64::try_from(length.as_millis()).unwrap_or(u64::MAX)
}

/// Runs `pause`, `resume` or `close`. Exits with 3 if no event is active, 4 if it lacks the expected version, and
/// 7 if the caller means another event or the step is not possible.
pub async fn run(change: Change, step: Step, format: Format) -> Result<()> {
    let connected = change.target.connect()?;
    let build = change.build.map(|dir| newest_at_hand(&connected, &dir)).transpose()?;
    let (event, is_past) = meant(&connected, build.as_ref(), &step).await?;
    let request = EventRequest { build: Some(event.build), ..change.because.request(&event, step) };
    let trial = async || -> Result<_> {
        let would = EventRequest { dry_run: true, ..request.clone() };
        let after = admin::event::change(&connected, would).await?;
        let before = standing(&connected, &event).await?;
        let preview = format!("{before}\nthen: {}", change_sentence(&after.report, is_past));
        Ok((after, preview))
    };
    let built = build.as_ref().map(|build| build.manifest.event.as_str());
    if change.dry_run {
        change.consent.check_meant(&event.event, built)?;
        let (after, mut preview) = trial().await?;
        let reopens = matches!(request.step, Step::Resume) && event.state == EventState::Closed;
        if reopens || matches!(request.step, Step::Close { .. }) {
            preview += dry_run::approval_line(&connected);
        }
        return dry_run::report(format, after, &preview);
    }
    change.consent.check(&event.event, built, async { Ok(trial().await?.1) }).await?;
    let has_ttl = matches!(request.step, Step::Pause { ttl_ms: Some(_) });
    let outcome = match (&request.step, change.because.expect_version) {
        (Step::Resume, None) => admin::event::resume(&connected, &event, &request).await?,
        _ => admin::event::change(&connected, request).await?,
    };
    if has_ttl && !outcome.changed {
        eprintln!("hongbao: --ttl changes nothing: the event is already paused for at least that long");
    }
    warn_of_silent(&connected, &outcome.report);
    print(format, &outcome, |outcome| change_sentence(&outcome.report, is_past))
}

/// Returns the event that a step is for, and true if it is a past one. Only a close can be for a past event.
async fn meant(connected: &Connected, build: Option<&BuildDir>, step: &Step) -> Result<(EventRecord, bool)> {
    let report = connected.event().await?;
    let Some(build) = build else { return Ok((report.active()?.clone(), false)) };
    let id = build.manifest.build;
    let is_active = report.event.as_ref().is_some_and(|active| active.build == id);
    let past = if is_active { None } else { admin::event::of_build(connected, id).await?.0 };
    let Some(past) = past else {
        build.check_event(report.active()?)?;
        return Ok((report.active()?.clone(), false));
    };
    if !matches!(step, Step::Close { .. }) {
        let title = title_of(&past);
        let message =
            format!("event {title} has given way to a later one, and can no longer be paused or reopened");
        return Err(
            OpError::new(ErrorKind::Refused, message).because(Reason::EventNotOpen { build: past.build })
        );
    }
    build.check_event(&past)?;
    Ok((past, true))
}

/// Names the nodes that may not have heard of a change.
pub(super) fn warn_of_silent(connected: &Connected, report: &EventReport) {
    for node in connected.cluster.nodes.iter().filter(|node| report.silent.contains(&node.id)) {
        let fix = "it will catch up as soon as it reaches another zone again";
        eprintln!("hongbao: {} ({}) does not answer and may lack this change; {fix}", node.id, node.admin);
    }
}

fn change_sentence(report: &EventReport, is_past: bool) -> String {
    use ticket::control::EventState::{Closed, Ended, Open, Paused};
    let Some(event) = &report.event else { return String::new() };
    let state = event.state_at(report.now_ms);
    let time = |at| local_time(at, &event.timezone);
    let meaning = match state {
        Open => "packets are issued while slots run, and can be opened".to_owned(),
        Paused => {
            let until =
                event.steering.resumes_ms.map(|at| format!(" until {}", time(at))).unwrap_or_default();
            format!(
                "no packets are issued{until}, but won packets can be opened; continue with `hongbao resume`"
            )
        }
        Closed if event.opens_until_ms.is_none_or(|until| until <= report.now_ms) => {
            "no packets are issued, and unopened ones are void; next, run `hongbao reconcile run --credit`, \
             or `--release` if the cluster pays winners"
                .to_owned()
        }
        Closed => {
            let until = event.opens_until_ms.map(time);
            let fix = match is_past {
                true => "the refund waits until then",
                false => "the refund waits until then. To reopen the event, run `hongbao resume`",
            };
            format!(
                "no packets are issued, but won packets can be opened until {}; {fix}",
                until.unwrap_or_default()
            )
        }
        Ended => "no packets are issued or opened any more".to_owned(),
    };
    let title = event_title(&event.event, &event.name);
    format!("event {title} (build {}) is {}: {meaning}", event.build, state.name())
}

pub(super) async fn standing(connected: &Connected, event: &EventRecord) -> Result<String> {
    let report = connected.event().await?;
    let issued: u64 = report.slots.iter().map(|slot| slot.all.given).sum();
    let is_active = report.event.as_ref().is_some_and(|active| active.build == event.build);
    let uncounted: u64 = report.slots.iter().map(|slot| slot.all.frozen + slot.all.skipped).sum();
    // A restore loses the nodes' counts.
    let is_counted = is_active && event.steering.restored_ms.is_none();
    let issued = match (is_counted, uncounted) {
        (false, _) => String::new(),
        (true, 0) => format!("{} packets were issued; ", grouped(issued)),
        (true, _) => format!(
            "{} packets were issued, and up to {} more by nodes that stopped before they could report them; ",
            grouped(issued),
            grouped(uncounted)
        ),
    };
    let kv = clients::kv(&connected.cluster, &connected.net, connected.near().await);
    let (books, _) = refund::accounts(&kv, event.build.tag()).await?;
    let sum = |kind| {
        let of_kind = books.iter().filter(|(account, _)| account.kind == kind);
        yuan(u64::try_from(of_kind.map(|(_, balance)| i128::from(balance)).sum::<i128>()).unwrap_or(0))
    };
    let [credited, waiting, left] =
        [AccountKind::Payable, AccountKind::Pending, AccountKind::Escrow].map(sum);
    let money = format!(
        "{credited} yuan are credited, {waiting} yuan wait for crediting, {left} yuan are in packets that nobody has opened"
    );
    let state = event.state_at(report.now_ms).name();
    let event = event_title(&event.event, &event.name);
    Ok(format!("event {event} is {state}: {issued}{money}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lengths_of_time_are_read_with_and_without_a_unit() {
        for (text, seconds) in [("0", 0), ("90", 90), ("90s", 90), ("10m", 600), ("24h", 86_400)] {
            assert_eq!(duration(text), Ok(Duration::from_secs(seconds)), "{text}");
        }
        for text in ["", "-5", "-5m", "soon"] {
            assert!(duration(text).is_err_and(|error| error.contains("10m")), "{text}");
        }
    }

    #[test]
    fn times_are_the_nearest_to_the_planned_one_unless_dated_or_shifted() {
        const DAY_MS: u64 = 86_400_000;
        const HOUR_MS: u64 = 3_600_000;
        let planned = UnixMs(3 * DAY_MS + 5_000);
        let check = |text: &str, want: Option<u64>| {
            assert_eq!(moment(text, planned, "").ok().map(|at| at.0), want, "{text}");
        };
        let in_shanghai = moment("09:00", planned, "Asia/Shanghai").expect("a time");
        assert_eq!(in_shanghai, UnixMs(3 * DAY_MS + HOUR_MS), "eight hours before UTC");
        check("01:00", Some(3 * DAY_MS + HOUR_MS));
        check("23:55", Some(3 * DAY_MS - HOUR_MS / 12));
        check("00:00:07", Some(3 * DAY_MS + 7_000));
        check("-1d", Some(2 * DAY_MS + 5_000));
        check("1970/1/9 1:00", Some(8 * DAY_MS + HOUR_MS));
        check("+5m", Some(3 * DAY_MS + 305_000));
        for wrong in ["", "25:00", "+", "soon", "01:00+08:00", "01:00[Asia/Shanghai]", "01:00:60"] {
            check(wrong, None);
        }
    }

    #[tokio::test]
    async fn a_script_names_the_event_and_a_person_types_it() {
        let check = async |event: Option<&str>, yes, built, kind: Option<ErrorKind>| {
            let consent = Consent { event: EventId(event.map(str::to_owned)), yes };
            let found = consent.check("spring", built, async { Ok(String::new()) }).await;
            assert_eq!(found.err().map(|failure| failure.kind), kind, "{consent:?} {built:?}");
        };
        check(Some("spring"), true, None, None).await;
        check(None, true, Some("spring"), None).await;
        check(None, true, None, Some(ErrorKind::Invalid)).await;
        check(Some("autumn"), true, Some("spring"), Some(ErrorKind::Refused)).await;
        check(Some("spring"), true, Some("autumn"), Some(ErrorKind::Refused)).await;
    }
}
