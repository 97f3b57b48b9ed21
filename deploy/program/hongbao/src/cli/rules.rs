//! `hongbao rules show|set|history`, `pace`, `quota`, `switch` and `degrade`: manage the active event's
//! rules.
//!
//! Invariant: every command that changes a rule is a form of `rules set`. It shows what it will do, and asks
//! for confirmation first.

mod limits;
mod losses;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use admin::api::{EventReport, EventRequest, Step};
use admin::connection::Connected;
use admin::error::{ErrorKind, OpError, Result};
use admin::event::names::SponsorCodes;
use admin::text::event_title;
use clap::{Args, Subcommand};
use node::event::sponsors;
use node::event::steer::{differences, index_of};
use serde::Serialize;
use serde_json::{Value, json};
use shell::options::Target;
use shell::output::{Format, confirm, print, table};
use ticket::control::EventRecord;
use ticket::manifest::Roster;
use ticket::rules::{STOPPED, sponsor_of, value_text};
use ticket::user_limits::{LimitKind, UserLimits};
use world::text::{grouped, printable};
use world::{NodeId, UnixMs, ZoneId};

use self::limits::Limit;
use super::audit;
use super::dry_run::Marked;
use super::event::{Because, duration, in_ms, moment, warn_of_silent};
use super::status::pause_warning;

#[derive(Debug, Subcommand)]
pub enum RulesCommand {
    /// Show the event's version, its rules, their scheduled changes, and the limits per user
    Show(Target),
    /// Change one or more rules
    Set {
        /// Rules to set, with the keys that `rules show` prints
        #[arg(required = true, value_name = "KEY=VALUE", value_parser = rule)]
        rules: Vec<(String, String)>,
        #[command(flatten)]
        change: RuleChange,
    },
    /// Show each change to the event, with its author, time and reason
    History(Target),
}

#[derive(Debug, Subcommand)]
pub enum SwitchCommand {
    /// Show which parts of the service are on
    List(Target),
    /// Switch a part of the service on or off
    Set {
        /// packets, pages, opens or settling
        name: String,
        /// on or off
        value: String,
        #[command(flatten)]
        change: RuleChange,
    },
}

#[derive(Debug, Subcommand)]
pub enum DegradeCommand {
    /// Show the current level, and when it expires
    Get(Target),
    /// Set the level of degradation
    Set {
        /// L0: normal service. L1: packets only, no pages. L2: users wait 2 to 3 s between shakes. L3: a
        /// tenth of the quota, and a quarter of the users. L4: opens only
        level: String,
        #[command(flatten)]
        change: RuleChange,
    },
}

#[derive(Debug, Args)]
pub struct Pace {
    /// Speed in percent: 100 is as planned, and 0 releases no more packets. Packets that are already released
    /// can still be won; `quota` slows those down, and `pause` stops them
    percent: String,
    #[command(flatten)]
    change: RuleChange,
}

#[derive(Debug, Args)]
pub struct Quota {
    /// Packets per second for each node, or `none` to remove the exception for a zone or node
    packets: String,
    /// Apply it only to the nodes of this zone
    #[arg(long, conflicts_with = "node")]
    zone: Option<ZoneId>,
    /// Apply it only to this node
    #[arg(long)]
    node: Option<NodeId>,
    #[command(flatten)]
    change: RuleChange,
}

#[derive(Debug, Args)]
pub struct RuleChange {
    /// Undo the change automatically after this time, such as 10m
    #[arg(long, value_name = "TIME", value_parser = lifetime)]
    ttl: Option<Duration>,
    /// Apply the change only while this slot runs
    #[arg(long, value_name = "ID", conflicts_with = "ttl")]
    slot: Option<String>,
    /// With --slot: start at this time, such as 20:10 in the event's time zone, or +5m from the slot's start
    #[arg(long, value_name = "TIME", requires = "slot")]
    from: Option<String>,
    /// With --slot: stop at this time, such as 20:20:30, or +15m from the slot's start
    #[arg(long, value_name = "TIME", requires = "slot")]
    until: Option<String>,
    #[command(flatten)]
    steering: Steering,
}

#[derive(Debug, Args)]
pub struct Steering {
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    because: Because,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    /// Show what would happen, and change nothing
    #[arg(long)]
    dry_run: bool,
}

#[derive(Serialize)]
struct Steered {
    event: String,
    #[serde(skip)]
    title: String,
    version: u64,
    changed: bool,
    what: Vec<String>,
}

/// Runs `rules`. Exits with 3 if no event is active; see also [`steer`].
pub async fn run(command: RulesCommand, format: Format) -> Result<()> {
    match command {
        RulesCommand::Show(target) => show(&target, "", format).await,
        RulesCommand::Set { rules, change } => set(rules, change, format).await,
        RulesCommand::History(target) => {
            let connected = target.connect()?;
            let mut acts = audit::read(&connected).await?;
            acts.retain(|act| !act.end.changes.is_empty() && act.command.call.ends_with(" /v1/event"));
            // A command that was sent to two nodes may have an entry of each.
            acts.dedup_by(|act, before| act.command.request == before.command.request);
            let began = acts.iter().rposition(|act| act.command.call.starts_with("PUT "));
            audit::show(&connected, &acts[began.map_or(0, |at| at + 1)..], format).await
        }
    }
}

pub async fn switch(command: SwitchCommand, format: Format) -> Result<()> {
    match command {
        SwitchCommand::List(target) => show(&target, "switch.", format).await,
        SwitchCommand::Set { name, value, change } => {
            set(vec![(format!("switch.{name}"), value)], change, format).await
        }
    }
}

pub async fn degrade(command: DegradeCommand, format: Format) -> Result<()> {
    match command {
        DegradeCommand::Get(target) => show(&target, "degrade", format).await,
        DegradeCommand::Set { level, change } => {
            set(vec![("degrade".to_owned(), level)], change, format).await
        }
    }
}

pub async fn pace(pace: Pace, format: Format) -> Result<()> {
    let percent = pace.percent.trim_end_matches('%').to_owned();
    set(vec![("pace_percent".to_owned(), percent)], pace.change, format).await
}

pub async fn quota(quota: Quota, format: Format) -> Result<()> {
    let place = quota.zone.map(|zone| zone.to_string()).or(quota.node.map(|node| node.to_string()));
    let key = place.map_or_else(|| "quota_per_s".to_owned(), |place| format!("quota_per_s.{place}"));
    set(vec![(key, quota.packets)], quota.change, format).await
}

pub(super) async fn set(rules: Vec<(String, String)>, change: RuleChange, format: Format) -> Result<()> {
    let RuleChange { ttl, slot, from, until, steering } = change;
    let mut keys = BTreeSet::new();
    if let Some((key, _)) = rules.iter().find(|(key, _)| !keys.insert(key)) {
        return Err(OpError::new(ErrorKind::Invalid, format!("{key} is named twice: give it one value")));
    }
    let rules = rules.into_iter().collect();
    let step = |event: &EventRecord| {
        let Some(slot) = slot else { return Ok(Step::SetRules { rules, ttl_ms: ttl.map(in_ms) }) };
        let start = event.slots[index_of(event, &slot)?].start_ms;
        let time = |text: Option<String>| text.map(|text| moment(&text, start, &event.timezone)).transpose();
        Ok(Step::PlanRules { rules, slot, from_ms: time(from)?, until_ms: time(until)? })
    };
    steer(&steering, step, format).await
}

fn lifetime(text: &str) -> Result<Duration, String> {
    let bounds = Duration::from_millis(1)..=Duration::from_secs(30 * 86_400);
    let lifetime = Some(duration(text)?).filter(|lifetime| bounds.contains(lifetime));
    lifetime.ok_or_else(|| "write more than 0 and at most 720h; without --ttl the change stays".to_owned())
}

fn rule(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("write KEY=VALUE, as in pace_percent=50")?;
    Ok((key.to_owned(), value.to_owned()))
}

/// Applies a step to the active event, after showing its effect and asking for confirmation. Exits with 2 for
/// invalid input or without a terminal to ask on, 3 if no event is active, 4 if the event lacks the
/// expected version, and 7 if the step is not possible now.
pub async fn steer(
    steering: &Steering,
    step: impl FnOnce(&EventRecord) -> Result<Step>,
    format: Format,
) -> Result<()> {
    let connected = steering.target.connect()?;
    let (before, _) = admin::event::active(&connected).await?;
    let step = step(&before)?;
    let request = steering.because.request(&before, step.clone());
    let send = async |dry_run| {
        let outcome = admin::event::change(&connected, EventRequest { dry_run, ..request.clone() }).await?;
        if outcome.changed {
            warn_of_silent(&connected, &outcome.report);
        }
        let caveat = caveat(&step, &outcome.report);
        let after = outcome.report.event.unwrap_or_else(|| before.clone());
        if let Step::SetRules { rules, ttl_ms: Some(_) } = &step {
            let courses = after.steering.rules.courses(outcome.report.now_ms);
            for key in rules.keys().filter(|key| courses.get(*key).is_some_and(|course| course.len() == 1)) {
                let hint = "first set the value that should follow, then set this one with --ttl";
                eprintln!(
                    "hongbao: warning: {key} already has this value permanently, so it stays after the --ttl: {hint}"
                );
            }
        }
        let changes = differences(&before, &after, outcome.report.now_ms);
        let codes = Box::pin(SponsorCodes::read(&connected, &after, &changes)).await;
        let mut what: Vec<String> = changes.iter().map(|change| codes.apply(change)).collect();
        if !what.is_empty() {
            what.extend(caveat);
            what.extend(sponsor_caveats(&connected, &after, &step).await);
            let now = outcome.report.now_ms;
            let planned = planned_limits(&connected, &after, &step).await;
            let mut lost = losses::of_slots(&before.slots, &after.slots, now);
            // A moved slot takes its rules with it, which makes none of them worse.
            if matches!(step, Step::SetRules { .. } | Step::PlanRules { .. }) {
                lost.extend(losses::of_rules(&before.steering.rules, &after.steering.rules, &planned, now));
            }
            what.extend(lost.iter().map(|loss| format!("takes from users: {loss}")));
        }
        let title = event_title(&after.event, &after.name);
        let event = after.event;
        let version = after.steering.version;
        Ok::<_, OpError>(Steered { event, title, version, changed: outcome.changed, what })
    };
    if !steering.yes && !steering.dry_run {
        eprintln!("{}", sentence(&send(true).await?, true));
        match &step {
            Step::SkipSlot { slot } => confirm("slot's id", slot)?,
            _ => confirm("word yes", "yes")?,
        }
    }
    let steered = send(steering.dry_run).await?;
    let shown = Marked { dry_run: steering.dry_run, outcome: steered };
    print(format, &shown, |shown| sentence(&shown.outcome, shown.dry_run))
}

/// Describes a consequence of a step that a person may not expect.
fn caveat(step: &Step, report: &EventReport) -> Option<String> {
    if let Step::SetRules { rules, .. } = step {
        let percent: u32 = rules.get("pace_percent")?.parse().ok()?;
        let hint = "`hongbao quota` slows them down, `hongbao pause` stops them";
        return (percent < 100)
            .then(|| format!("packets that are released and not won yet still go out: {hint}"));
    }
    let Step::SkipSlot { slot } = step else { return None };
    let window = report.event.as_ref()?.slots.iter().find(|window| window.id == *slot)?;
    let left = report.slots.iter().find(|figures| figures.slot == window.slot)?.all.left;
    Some(format!("{} packets of slot {slot} go back to the sponsors; there is no way back", grouped(left)))
}

/// Names the sponsors that a step stops or resumes, and says what becomes of their packets.
async fn sponsor_caveats(connected: &Connected, event: &EventRecord, step: &Step) -> Vec<String> {
    let (Step::SetRules { rules, .. } | Step::PlanRules { rules, .. }) = step else { return Vec::new() };
    let named =
        rules.iter().filter_map(|(key, value)| Some((ticket::code::sponsor_id(sponsor_of(key)?), value)));
    let named: Vec<(u32, &String)> = named.collect();
    if named.is_empty() {
        return Vec::new();
    }
    // The step may have been taken, so a missing name must not fail the command.
    let roster = read_roster(connected, event).await.ok();
    let names = roster.as_ref().map(sponsors::names).unwrap_or_default();
    let caveat = |(id, value): (u32, &String)| {
        let name = names.get(&id).map_or_else(|| format!("sponsor {id}"), |name| printable(name));
        match value == STOPPED {
            true => format!("packets of {name} that come up meanwhile are refunded; won ones are still paid"),
            false => format!("packets and pages of {name} go out again; withheld ones are refunded"),
        }
    };
    named.into_iter().map(caveat).collect()
}

/// Reads the plan's limits if a step sets a limit. Without them, every new limit counts as a lower one.
async fn planned_limits(connected: &Connected, event: &EventRecord, step: &Step) -> UserLimits {
    let (Step::SetRules { rules, .. } | Step::PlanRules { rules, .. }) = step else {
        return UserLimits::default();
    };
    if !LimitKind::ALL.iter().any(|kind| rules.contains_key(kind.rule_key())) {
        return UserLimits::default();
    }
    read_roster(connected, event).await.map(|roster| roster.user_limits()).unwrap_or_default()
}

/// Reads the roster of the plan in force.
pub(super) async fn read_roster(connected: &Connected, event: &EventRecord) -> Result<Roster> {
    connected.get(&format!("/v1/builds/{}/roster", event.edition())).await
}

fn sentence(steered: &Steered, dry_run: bool) -> String {
    let Steered { title, version, what, .. } = steered;
    if what.is_empty() {
        return format!("event {title} (version {version}) already has these settings; nothing changed");
    }
    let tense = if dry_run { "would change" } else { "has changed" };
    format!("event {title} (version {version}) {tense}:\n  {}", what.join("\n  "))
}

/// Reads the limits per user. If no node can give the plan, it warns and returns `None`: the rules are still
/// shown.
async fn read_limits(connected: &Connected, event: &EventRecord, now: UnixMs) -> Option<Vec<Limit>> {
    match read_roster(connected, event).await {
        Ok(roster) => Some(limits::list(&roster.user_limits(), &event.steering.rules.at(now).user_limits())),
        Err(failure) => {
            eprintln!("hongbao: warning: cannot read the plan's limits per user: {failure}");
            None
        }
    }
}

/// Shows the rules whose keys begin with `group`. If that is empty, it also shows the limits per user.
async fn show(target: &Target, group: &str, format: Format) -> Result<()> {
    let connected = target.connect()?;
    let (event, now) = admin::event::active(&connected).await?;
    let limits = if group.is_empty() { read_limits(&connected, &event, now).await } else { None };
    let mut rules = BTreeMap::new();
    let mut then = Vec::new();
    let courses = event.steering.rules.courses(now);
    for (rule, course) in courses.into_iter().filter(|(rule, _)| rule.starts_with(group)) {
        let mut course = course.into_iter();
        rules.insert(rule.clone(), course.next().map_or(Value::Null, |(_, value)| value));
        then.extend(course.map(|(from, value)| (from, rule.clone(), value)));
    }
    then.sort_by_key(|(from, ..)| *from);
    let id = &event.event;
    let version = event.steering.version;
    let time = |from| format.time(from, &event.timezone);
    let changes =
        then.iter().map(|(from, rule, value)| json!({ "from": time(*from), "rule": rule, "value": value }));
    let changes: Vec<Value> = changes.collect();
    let mut shown = json!({ "event": id, "version": version, "rules": rules, "then": changes });
    if let Some(limits) = &limits {
        shown["user_limits"] = json!(limits);
    }
    let keys: Vec<String> = rules.keys().cloned().collect();
    let codes = Box::pin(SponsorCodes::read(&connected, &event, &keys)).await;
    let title = event_title(id, &event.name);
    print(format, &shown, |_| {
        let limits = limits.as_ref().map(|list| format!("\n{}", limits::show(list))).unwrap_or_default();
        let rows = table(
            &["rule", "value"],
            rules.iter().map(|(rule, value)| [codes.apply(rule), value_text(value)]),
        );
        let then = then.iter();
        let then = then.map(|(at, rule, value)| {
            format!("\nfrom {} on: {} {}", time(*at), codes.apply(rule), value_text(value))
        });
        format!(
            "event {title}, version {version}\n{rows}{}{limits}{}",
            then.collect::<String>(),
            pause_warning(&event, now)
        )
    })
}
