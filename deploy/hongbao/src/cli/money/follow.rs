//! `hongbao reconcile run --follow`: credits and releases packets while the event runs.
//!
//! Invariant: a follower that has begun prints its summary, also after a finding or Ctrl-C.

use std::time::Duration;

use admin::connection::Connected;
use admin::error::{ErrorKind, OpError, Result};
use admin::event::distribute::BuildDir;
use admin::money::release::{self, ApprovedLimits, Ending, FollowOptions, Followed, Progress, Treasury};
use admin::text::{event_title, local_time, rfc3339, span};
use admin::watch;
use payment::reconcile::follow::Stop;
use serde_json::{Value, json};
use shell::output::{Format, print};
use shell::progress::Meter;
use ticket::id::BuildId;
use ticket::money::yuan;
use tokio::sync::Notify;
use world::text::{grouped, printable};

use super::payouts::{packets, sums_text, terms_json, terms_text};

/// Time that the summary waits for the totals of the purses.
const SUMS_WITHIN: Duration = Duration::from_secs(3);

/// Follows until the end. Exits with 8 at a finding, with 7 at the ceiling or without an approval, and with 4
/// at an amendment whose directory it cannot find.
pub(super) async fn run(
    treasury: &Treasury,
    connected: &Connected,
    build: &BuildDir,
    options: &FollowOptions,
    dry_run: bool,
    format: Format,
) -> Result<()> {
    let zone = &build.manifest.timezone;
    let limits = treasury.plan_follow(connected, options).await?;
    if let Some(warning) = treasury.deadline_warning(&limits.terms).await? {
        eprintln!("hongbao: warning: {warning}");
    }
    let delay_ms = u64::try_from(limits.delay.as_millis()).unwrap_or(u64::MAX);
    let mut described = describe(&limits, zone);
    if delay_ms > 0 {
        described += &format!(", each packet {} after its open", span(delay_ms));
    }
    let mut summary = json!({
        "build": build.manifest.build,
        "terms": terms_json(&limits.terms),
        "ceiling_fen": limits.ceiling,
        "until": rfc3339(limits.until),
        "delay_ms": delay_ms,
        "dry_run": dry_run,
    });
    if dry_run {
        return print(format, &summary, |_| format!("would follow {described}"));
    }
    let mut last = None;
    let meter = Meter::lines();
    let mut tell = |progress: &Progress| {
        if last.replace(*progress).is_none() {
            eprintln!("following {described}");
        }
        meter.show(|| progress_line(progress));
    };
    let followed = follow_and_beat(treasury, connected, build.manifest.build, options, &mut tell).await;
    let Some(progress) = followed.as_ref().map(|followed| followed.progress).ok().or(last) else {
        return followed.map(drop);
    };
    let sums = tokio::time::timeout(SUMS_WITHIN, release::sums(treasury.money(), build.manifest.build)).await;
    let sums = sums.ok().and_then(Result::ok);
    let ending = followed.as_ref().ok().map(|followed| &followed.ending);
    summary["ending"] = json!(ending.map_or("interrupted", Ending::name));
    summary["finding"] = followed.as_ref().ok().and_then(finding_json).unwrap_or_default();
    summary["progress"] = json!(progress);
    summary["payouts"] = json!(sums);
    print(format, &summary, |_| {
        let mut lines = summary_lines(&progress, ending);
        lines.extend(sums.as_ref().map(sums_text));
        lines.join("\n")
    })?;
    followed?.verdict().map_err(|error| {
        let message = printable(&error.message);
        error.with_message(message)
    })
}

/// Follows until the end or Ctrl-C, and lets the cluster know that a follower runs.
async fn follow_and_beat(
    treasury: &Treasury,
    connected: &Connected,
    build: BuildId,
    options: &FollowOptions,
    tell: &mut (dyn FnMut(&Progress) + Send),
) -> Result<Followed> {
    let begun = Notify::new();
    let mut tell_both = |progress: &Progress| {
        begun.notify_one();
        tell(progress);
    };
    // A follower that still lacks its approval must not be missed later.
    let beating = async {
        begun.notified().await;
        watch::keep_beating(connected, build).await
    };
    let followed = tokio::select! {
        followed = treasury.follow(connected, options, &mut tell_both) => followed?,
        never = beating => match never {},
        Ok(()) = tokio::signal::ctrl_c() => {
            let message = "interrupted; repeat the command to go on under the same approval";
            return Err(OpError::new(ErrorKind::Other, message));
        }
    };
    let is_over = followed.verdict().is_ok();
    if let Err(error) = watch::follower_beat(connected, build, is_over).await {
        eprintln!("hongbao: warning: cannot tell the cluster that the follower has ended: {error}");
    }
    Ok(followed)
}

fn describe(limits: &ApprovedLimits, zone: &str) -> String {
    format!(
        "event {} until {}, up to {} yuan ({})",
        event_title(&limits.terms.event, limits.terms.title()),
        local_time(limits.until, zone),
        yuan(limits.ceiling.get()),
        terms_text(&limits.terms, zone)
    )
}

pub(crate) fn progress_line(progress: &Progress) -> String {
    let Progress { confirmed, unopened, unjournalled, without_journal, left, unread_chunks, .. } = *progress;
    let others = [
        (without_journal.count, "more released without a journal"),
        (progress.delayed.count, "wait for the delay"),
        (unopened, "won and not yet confirmed"),
        (unjournalled.count, "wait for a journal"),
        (left.count, "left for a full reconcile"),
        (unread_chunks, "journal chunks to read"),
    ];
    let others = others.into_iter().filter(|(count, _)| *count > 0);
    let others: String = others.map(|(count, what)| format!("; {} {what}", grouped(count))).collect();
    format!("{} released{others}", packets(confirmed.count, confirmed.fen.get()))
}

fn summary_lines(progress: &Progress, ending: Option<&Ending>) -> Vec<String> {
    let Progress { credited, released, unjournalled, without_journal, left, ignored_chunks, .. } = *progress;
    let mut lines = vec![format!(
        "this run credited {} pending packets, and released {}",
        grouped(credited.count),
        packets(released.count, released.fen.get())
    )];
    match ending {
        Some(Ending::EventOver) => {
            lines.push("the event is over; check its books with `hongbao reconcile run`".to_owned());
        }
        Some(Ending::Until) => lines.push(
            "the approved time is over; release later opens with `hongbao reconcile run --release`"
                .to_owned(),
        ),
        _ => {}
    }
    if without_journal.count > 0 {
        lines.push(format!(
            "{} are released without a journal; `hongbao reconcile run` lists those of killed nodes",
            packets(without_journal.count, without_journal.fen.get())
        ));
    }
    if unjournalled.count > 0 {
        lines.push(format!(
            "{} wait, because no journal has them; after the event, `hongbao reconcile run --release` \
             releases those that a killed node explains, and reports the others",
            packets(unjournalled.count, unjournalled.fen.get())
        ));
    }
    if progress.delayed.count > 0 {
        let delayed = packets(progress.delayed.count, progress.delayed.fen.get());
        lines.push(format!(
            "{delayed} wait for the delay; `hongbao reconcile run --release --delay 0` releases them at once"
        ));
    }
    if left.count > 0 {
        let why = "their key is revoked or they are findings; `hongbao reconcile run --release` decides them";
        lines.push(format!("{} are left, because {why}", packets(left.count, left.fen.get())));
    }
    if ignored_chunks > 0 {
        lines.push(format!(
            "{} journal chunks were ignored; the errors above say why",
            grouped(ignored_chunks)
        ));
    }
    lines
}

/// Returns the finding at which the follower stopped, with the fields that reports have and its sentence.
fn finding_json(followed: &Followed) -> Option<Value> {
    let Ending::Finding(stop) = &followed.ending else { return None };
    let mut found = match stop {
        Stop::Finding(finding) => json!(finding),
        Stop::Obstacle(_) | Stop::IssuedElsewhere { .. } => json!({ "kind": stop.kind() }),
    };
    followed.user_ids.add_to(&mut found);
    found["message"] = json!(stop.describe(|user| followed.user_ids.shown(user)));
    Some(found)
}

#[cfg(test)]
mod tests {
    use ticket::money::{Fen, Tally};

    use super::*;

    fn waiting() -> Progress {
        let confirmed = Tally { count: 1_200, fen: Fen::new(345_678) };
        Progress { confirmed, unjournalled: Tally { count: 3, fen: Fen::new(150) }, ..Progress::default() }
    }

    #[test]
    fn a_progress_line_names_only_what_is_there() {
        assert_eq!(
            progress_line(&waiting()),
            "1,200 packets of 3,456.78 yuan released; 3 wait for a journal"
        );
    }

    #[test]
    fn the_summary_says_what_still_waits_and_how_to_release_it() {
        let summary = summary_lines(&waiting(), Some(&Ending::EventOver)).join("\n");
        assert!(summary.contains("3 packets of 1.50 yuan wait"), "{summary}");
        assert!(summary.contains("`hongbao reconcile run --release` releases"), "{summary}");
    }
}
