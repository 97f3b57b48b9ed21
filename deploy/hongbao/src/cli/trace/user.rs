//! `hongbao user show`: what one user won, opened and was paid in every event of the cluster.
//!
//! Opens come from the queue's memory, their states and the purse from the books, and wins from the journals of
//! issue. A win without an open is a packet that the user has not opened.
//!
//! Invariant: the journals are read before the opens, so a packet that is opened meanwhile is not called
//! unopened.

use std::collections::BTreeSet;

use admin::connection::Connected;
use admin::error::{Context, ErrorKind, Result};
use admin::money::support::{Opens, Support, Won};
use admin::money::users;
use clap::Subcommand;
use payment::refund::Part;
use payment::row::{Reason, RowState};
use payment::trace::TracedOpen;
use payment::trace::progress::Progress;
use payment::trace::wins::Win;
use serde_json::{Value, json};
use shell::options::Target;
use shell::output::{Format, columns, print};
use ticket::control::{EventRecord, EventState};
use ticket::id::{BuildId, SlotNo};
use ticket::manifest::Roster;
use ticket::money;
use ticket::money::yuan;
use ticket::user::{Login, User};
use world::UnixMs;
use world::text::{grouped, printable};

use super::payout::{self, Payout};
use super::{limits, words};
use crate::cli::user_id::find_user;

const STATES: [&str; 3] = ["credited", "pending", "rejected"];
const JOURNALS_LAG: &str =
    "Journals lack the wins of the last second or two, and of the last second before a node was killed.";

#[derive(Debug, Subcommand)]
pub enum UserCommand {
    /// Show what a user won and opened in every event, what became of it, and the limits it counts towards
    Show {
        /// The user's id at the login service: a number or a name. Write `--` before one that begins with `-`
        id: Login,
        #[command(flatten)]
        target: Target,
    },
}

/// Runs `user show`. Exits with 3 if the user has opened no packet in any event, but still prints the wins.
pub async fn run(command: UserCommand, format: Format) -> Result<()> {
    let UserCommand::Show { id, target } = command;
    let connected = target.connect()?;
    let report = connected.event().await?;
    let now = report.now_ms;
    let support = Support::connect(&connected).await?;
    let known = support.events().await?;
    // After the deletion of the active event, a past one is the newest.
    let newest = match known.iter().find_map(|(_, record)| record.as_ref()) {
        Some(newest) => newest,
        None => report.active()?,
    };
    let name = users::shown(id);
    let user = find_user(&connected, id).await?;
    let mut histories = Vec::new();
    let deleted = super::deleted::notes(&connected).await;
    for (build, record) in known.iter().filter(|(build, _)| !deleted.contains_key(build)) {
        let history = History::read(&connected, &support, *build, record.as_ref(), &user).await?;
        let is_active = report.event.as_ref().is_some_and(|active| active.build == *build);
        histories.push(History { is_active, ..history });
    }

    let time = |at| format.time(at, &newest.timezone);
    let events: Vec<Value> =
        histories.iter().map(|history| history.report(now, &time)).collect::<Result<_>>()?;
    // The fields at the top are the active event's.
    let mut answer = events.iter().find(|event| event["active"] == true).cloned().unwrap_or_default();
    answer["user"] = json!(user.id);
    answer["user_id"] = json!(id);
    answer["events"] = json!(events);
    answer["deleted_builds"] = json!(deleted.keys().collect::<Vec<_>>());
    print(format, &answer, |_| {
        let shown = histories.iter().zip(&events).map(|(history, event)| show(&name, history, event));
        printable(&shown.chain(deleted.values().cloned()).collect::<Vec<_>>().join("\n\n"))
    })?;

    ErrorKind::NotFound.unless(histories.iter().any(History::has_opened), || {
        let earlier = if histories.len() > 1 { " or in an earlier one" } else { "" };
        let events = match deleted.is_empty() {
            true => format!("event {}{earlier}", newest.event),
            false => "the events that were not deleted".to_owned(),
        };
        format!("user {name} has opened no packet in {events}\n{JOURNALS_LAG}")
    })
}

/// All that the cluster knows of one user in one build.
struct History<'a> {
    build: BuildId,
    is_active: bool,
    /// `None` if an earlier release replaced the event.
    record: Option<&'a EventRecord>,
    /// `None` if no node has it any more.
    roster: Option<Roster>,
    won: Won,
    opens: Opens,
    payout: Payout,
}

impl<'a> History<'a> {
    async fn read(
        connected: &Connected,
        support: &Support<'_>,
        build: BuildId,
        record: Option<&'a EventRecord>,
        user: &User,
    ) -> Result<History<'a>> {
        let won = support.won(build, user.id).await?;
        let opens = support.opens(build, user).await?;
        let roster = support.roster(build).await.ok();
        let payout = Payout::read(connected, support, build, &user.login()).await;
        Ok(History { build, is_active: false, record, roster, won, opens, payout })
    }

    fn has_opened(&self) -> bool {
        let has_purse = matches!(self.payout, Payout::Released(_));
        !self.opens.packets.is_empty() || !self.opens.problems.is_empty() || has_purse
    }

    fn event(&self) -> Option<&str> {
        let of_roster = self.roster.as_ref().map(|roster| roster.event.as_str());
        self.record.map(|record| record.event.as_str()).or(of_roster)
    }

    fn report(&self, now: UnixMs, time: &dyn Fn(UnixMs) -> String) -> Result<Value> {
        let opens = &self.opens.packets;
        let unopened = self.won.wins.wins.iter().filter(|win| !self.opens.has_opened(win));
        let mut report = json!({
            "event": self.event(),
            "build": self.build,
            "active": self.is_active,
            "packets": opens.iter().map(|open| self.open_line(open, time)).collect::<Vec<_>>(),
            "unopened": unopened.map(|win| self.win_line(win, now, time)).collect::<Vec<_>>(),
            "limits": self.limits(now),
            "payout": self.payout.report(now, time),
            "problems": self.problems(),
        });
        for state in STATES {
            report[state] = json!(sum(opens, state)?);
        }
        Ok(report)
    }

    /// Returns the limits in force. Of an earlier event the cluster keeps only the plan's.
    fn limits(&self, now: UnixMs) -> Vec<Value> {
        let Some(roster) = &self.roster else { return Vec::new() };
        let rules = self.record.map(|record| record.steering.rules.at(now).user_limits());
        let in_force = roster.user_limits().lowered(&rules.unwrap_or_default());
        limits::usage(roster, &in_force, &self.opens.counts())
    }

    fn open_line(&self, open: &TracedOpen, time: &dyn Fn(UnixMs) -> String) -> Value {
        let row = &open.row;
        let reason = match row.state {
            RowState::Rejected(reason) => Some(reason.code()),
            RowState::Pending | RowState::Credited => open.unsettled.as_deref(),
        };
        json!({
            "packet": row.packet,
            "sponsor": words::sponsor(self.roster.as_ref(), row.packet.batch).unwrap_or_default(),
            "slot": words::slot(self.roster.as_ref(), row.slot),
            "amount_fen": row.amount.get(),
            "state": row.state.name(),
            "progress": self.payout.progress(row).map(Progress::name),
            "paid_fen": self.payout.paid(row),
            "reason": reason,
            "node": row.node,
            "issued": time(row.issued_ms),
            "opened": time(row.opened_ms),
        })
    }

    /// Describes a win without an open. It has no amount: that is known only when the packet is opened.
    fn win_line(&self, win: &Win, now: UnixMs, time: &dyn Fn(UnixMs) -> String) -> Value {
        let roster = self.roster.as_ref();
        let slot = roster.and_then(|roster| roster.file(win.file)).map(|file| file.slot);
        let deadline = self.record.zip(slot).and_then(|(record, slot)| open_until(record, slot));
        let is_over = !self.record.is_some_and(|record| record.accepts_opens(now));
        let state = if !self.opens.problems.is_empty() {
            // It may be the packet of an open that cannot be explained.
            "unknown"
        } else if is_over || deadline.is_some_and(|deadline| deadline < now) {
            "expired"
        } else {
            "unopened"
        };
        json!({
            "packet": win.packet,
            "sponsor": win.packet.and_then(|packet| words::sponsor(roster, packet.batch)),
            "slot": slot.map(|slot| words::slot(roster, slot)),
            "state": state,
            "node": win.node,
            "open_until": deadline.map(time),
        })
    }

    /// Returns, as sentences, all that could not be found out.
    fn problems(&self) -> Vec<String> {
        const CONSEQUENCE: &str = "unopened packets may be missing here";
        let mut problems = self.opens.problems.clone();
        if self.roster.is_none() {
            problems.push(
                "no node that answers has this build's roster: sponsors and limits are not shown".to_owned(),
            );
        }
        for (node, why) in &self.won.unsearched {
            problems.push(format!("node {node} did not search its journals ({why}): {CONSEQUENCE}"));
        }
        for issuer in &self.won.wins.incomplete {
            let journal = format!("the journal of {} (start {})", issuer.node, issuer.boot_epoch);
            problems.push(format!("no node that answered has all of {journal}: {CONSEQUENCE}"));
        }
        problems
    }
}

/// Returns the last moment at which a packet of `slot` can be opened; `None` once the event has ended.
fn open_until(record: &EventRecord, slot: SlotNo) -> Option<UnixMs> {
    let window = record.slots.iter().find(|window| window.slot == slot)?;
    let tickets_end = record.tickets_end(window);
    let deadline = record.opens_until_ms.map_or(tickets_end, |closes| closes.min(tickets_end));
    (record.state != EventState::Ended).then_some(deadline)
}

fn sum(opens: &[TracedOpen], state: &str) -> Result<Part> {
    let amounts = || opens.iter().filter(|open| open.row.state.name() == state).map(|open| open.row.amount);
    let too_much = format!("the {state} packets add up to an impossible amount: run `hongbao reconcile run`");
    let fen = money::sum(amounts()).context(ErrorKind::Unverified, too_much)?;
    Ok(Part { fen, packets: amounts().count() as u64 })
}

/// Lays out the report of one event.
fn show(user: &str, history: &History<'_>, report: &Value) -> String {
    let list = |field: &str| report[field].as_array().map_or(&[][..], Vec::as_slice);
    let event =
        history.event().map_or_else(|| "an earlier event".to_owned(), |event| format!("event {event}"));
    let mut lines = vec![format!("user {user} in {event}, build {}", history.build)];
    if !history.opens.packets.is_empty() {
        let has_progress = list("packets").iter().all(|packet| packet["progress"].is_string());
        let state = if has_progress { "state=progress" } else { "state" };
        let head =
            ["packet", "sponsor", "slot", "yuan=amount_fen", state, "reason", "issued by=node", "opened"];
        lines.push(columns(&head, &report["packets"]));
        lines.extend(rejections(&history.opens.packets).into_iter().map(words::rejection));
        lines.extend(STATES.map(|state| show_sum(state, &report[state])));
        lines.extend(list("limits").iter().map(limits::show));
    }
    if history.has_opened() {
        lines.extend(payout::show(&report["payout"]));
    }
    if !list("unopened").is_empty() {
        lines.push("won and not opened:".to_owned());
        let head = ["packet", "sponsor", "slot", "state", "issued by=node", "open until=open_until"];
        lines.push(columns(&head, &report["unopened"]));
    } else if !history.has_opened() {
        lines.push("no packet was opened, and the journals show no win".to_owned());
    }
    lines.extend(list("problems").iter().filter_map(Value::as_str).map(str::to_owned));
    lines.join("\n")
}

fn rejections(opens: &[TracedOpen]) -> BTreeSet<Reason> {
    let reason = |open: &TracedOpen| match open.row.state {
        RowState::Rejected(reason) => Some(reason),
        RowState::Pending | RowState::Credited => None,
    };
    opens.iter().filter_map(reason).collect()
}

fn show_sum(state: &str, sum: &Value) -> String {
    let fen = sum["fen"].as_u64().unwrap_or_default();
    let packets = sum["packets"].as_u64().unwrap_or_default();
    format!("{state}: {} yuan, {} packets", yuan(fen), grouped(packets))
}
