//! `hongbao person list|token|add|invite|revoke`, `approvals`, `approve` and `decline`: manage people's roles, and
//! the approvals of a second treasurer.
//!
//! Invariant: a token is generated on its owner's machine and never shared; others see only its digest.

mod recovery;
mod token;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use admin::backup::treasury_link;
use admin::connection::Connected;
use admin::error::{Context, ErrorKind, OpError, Result};
use admin::http::json_body;
use admin::security::approvals::{DeclineRequest, find, list, resting_on};
use admin::security::invitations::{Invitation, InviteRequest, new_code};
use admin::security::people::{Approval, ApprovalState, Person, PersonRequest, check_not_treasury};
use admin::text::event_title;
use bytes::Bytes;
use clap::{Args, Subcommand};
use http::Method;
use serde_json::json;
use shell::names;
use shell::options::{Target, Why};
use shell::output::{Format, confirm, print, table};
use ticket::digest::Digest;
use world::subject::PersonRole;
use world::text::printable;

use super::dry_run;
use super::event::standing;

/// Time that a node gets for an approval before the next is asked too. A waiting command uses the approval at once,
/// so the second node would refuse it as used.
const APPROVED_WITHIN: Duration = Duration::from_secs(3);

#[derive(Debug, Subcommand)]
pub(super) enum PersonCommand {
    /// Show each person's role, and when their token expires
    List(Target),
    /// Generate a token for yourself, and print the digest that a treasurer needs to add you
    Token {
        /// File to write the token to. Set HONGBAO_TOKEN_FILE to it afterwards
        file: PathBuf,
        /// Accept this invitation with the token, instead of in the browser
        #[arg(long, value_name = "LINK")]
        invitation: Option<String>,
        #[command(flatten)]
        target: Target,
    },
    /// Give a person a role, or a new token
    Add {
        /// Name of the person
        name: String,
        /// marketing, support, viewer, operator or treasurer
        #[arg(long)]
        role: PersonRole,
        /// Digest of the person's token
        #[arg(long)]
        digest: Digest,
        /// Days until the token expires
        #[arg(long, default_value_t = 90, value_parser = clap::value_parser!(u32).range(1..=3_650))]
        days: u32,
        /// Appoint a treasurer with this recovery key, without a token or an approval
        #[arg(long, value_name = "FILE")]
        recovery_key: Option<PathBuf>,
        #[command(flatten)]
        target: Target,
        #[command(flatten)]
        why: Why,
        /// Show what would happen, and change nothing
        #[arg(long)]
        dry_run: bool,
    },
    /// Print a one-time link by which a person gets a token in the browser
    Invite(Invite),
    /// Revoke a person's token, or cancel an invitation
    Revoke {
        /// Name of the person
        name: String,
        #[command(flatten)]
        target: Target,
        #[command(flatten)]
        why: Why,
        /// Show what would happen, and change nothing
        #[arg(long)]
        dry_run: bool,
    },
}

#[derive(Debug, Args)]
pub(super) struct Invite {
    /// Name of the person
    name: String,
    /// marketing, support, viewer, operator or treasurer
    #[arg(long)]
    role: PersonRole,
    /// Days until the token expires
    #[arg(long, default_value_t = 90, value_parser = clap::value_parser!(u32).range(1..=3_650))]
    days: u32,
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    why: Why,
    /// Show what would happen, and change nothing
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, Args)]
pub(super) struct Decline {
    /// Id of the request, or its first digits
    id: String,
    #[command(flatten)]
    target: Target,
    /// Reason for the requester and the journal
    #[arg(long)]
    reason: Option<String>,
    /// Show what would happen, and change nothing
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, Args)]
pub(super) struct Approve {
    /// Id of the request, or its first digits
    id: String,
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    why: Why,
    /// Show what would happen, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

/// Runs `person`. Exits with 3 if the person is unknown, 4 if the token file exists, 5 if the caller lacks
/// the right, and 7 if a second treasurer has to approve first.
pub(super) async fn run(command: PersonCommand, format: Format) -> Result<()> {
    match command {
        PersonCommand::List(target) => {
            let connected = target.connect()?;
            let people = people(&connected).await?;
            let timezone = format.timezone(&connected).await;
            print(format, &people, |people| {
                let rows = people.iter().map(|(name, person)| {
                    [name.clone(), person.role.to_string(), format.time(person.expires_ms, &timezone)]
                });
                table(&["name", "role", "token expires"], rows)
            })
        }
        PersonCommand::Token { file, invitation: None, .. } => token::generate(&file, format),
        PersonCommand::Token { file, invitation: Some(link), target } => {
            token::accept(&file, &link, &target.connect()?, format).await
        }
        PersonCommand::Add { name, role, digest, days, recovery_key, target, why, dry_run } => {
            let request = PersonRequest { name, role, token: digest, days, revision: None };
            match recovery_key {
                Some(key_file) => recovery::appoint(&target, &why, request, &key_file, dry_run, format).await,
                None => put(&why.give(target.connect()?), request, dry_run, format).await,
            }
        }
        PersonCommand::Invite(args) => invite(args, format).await,
        PersonCommand::Revoke { name, target, why, dry_run } => {
            let connected = why.give(target.connect()?);
            let person = people(&connected).await?.remove(&name);
            let Some(Person { role, token, .. }) = person else {
                return cancel_invitation(&connected, name, dry_run, format).await;
            };
            put(&connected, PersonRequest { name, role, token, days: 0, revision: None }, dry_run, format)
                .await
        }
    }
}

async fn invite(Invite { name, role, days, target, why, dry_run }: Invite, format: Format) -> Result<()> {
    let connected = why.give(target.connect()?);
    let office = connected.cluster.office_urls().into_iter().next().context(
        ErrorKind::Invalid,
        "an invitation is accepted in the office, which this cluster.toml does not turn on: do that, or use \
         `hongbao person add`",
    )?;
    let code = new_code()?;
    let request = InviteRequest { name, role, days, code: Digest::of(code.as_bytes()) };
    if dry_run {
        let InviteRequest { name, code: token, .. } = request;
        let person = PersonRequest { name: name.clone(), role, token, days, revision: None };
        check_person(&connected, &person).await?;
        let text =
            format!("would print a link to {office}, by which {name} gets the role {role} for {days} days");
        return dry_run::report(format, json!({ "name": name, "role": role, "days": days }), &text);
    }
    let Invitation { name, expires_ms, .. } = send_invitation(&connected, &request).await?;
    let link = format!("{office}#invite={code}");
    let treasury_link = match treasury_link(&connected.cluster, &code, &name, role) {
        Ok(link) => link,
        Err(error) => {
            eprintln!("hongbao: warning: the link gives no passkey, because {error}");
            None
        }
    };
    let until = format.time(expires_ms, &format.timezone(&connected).await);
    eprintln!("Give this link to {name}, and to nobody else. It works once, until {until}.");
    if role == PersonRole::Treasurer && connected.cluster.treasurers > 1 {
        eprintln!(
            "{name} then reads a check code to the treasurer who approves it: see `hongbao approvals`."
        );
    }
    let shown = json!({ "name": name, "role": role, "link": link, "treasury_link": treasury_link, "code": code, "expires_ms": expires_ms });
    print(format, &shown, |_| treasury_link.unwrap_or(link))
}

async fn cancel_invitation(connected: &Connected, name: String, dry_run: bool, format: Format) -> Result<()> {
    if dry_run {
        node::dry_run::check_cancellation(connected, &name).await?;
        let text = format!("would cancel the invitation of {name}");
        return dry_run::report(format, json!({ "cancelled": name }), &text);
    }
    let request = InviteRequest { name, role: PersonRole::Viewer, days: 0, code: Digest([0; 32]) };
    let Invitation { name, .. } = send_invitation(connected, &request).await?;
    print(format, &json!({ "cancelled": name }), |_| format!("{name} is no longer invited"))
}

async fn send_invitation(connected: &Connected, request: &InviteRequest) -> Result<Invitation> {
    connected
        .command(|_| false, "/v1/invitations", (request, false), "repeat the command, which is safe")
        .await
}

async fn people(connected: &Connected) -> Result<BTreeMap<String, Person>> {
    connected.get("/v1/people").await
}

async fn put(connected: &Connected, request: PersonRequest, dry_run: bool, format: Format) -> Result<()> {
    if request.days == 0 {
        warn_of_stopped_events(connected, &request.name).await?;
    }
    if dry_run {
        return try_put(connected, &request, format).await;
    }
    let answer = connected.call_any(|_| false, Method::PUT, "/v1/people", json_body(&request)?).await;
    let person: Person =
        answer.map_err(|error: OpError| error.if_unknown("look at `hongbao person list`"))?;
    let PersonRequest { name, days, .. } = request;
    if days == 0 {
        name_refiled_requests(connected).await;
    }
    print(format, &person, |person| match days {
        0 => format!(
            "{name}'s token expires within a second; revoke their certificate too, with `hongbao tls revoke`, which also \
             replaces the backup store's key"
        ),
        _ => {
            format!("{name} has the role {} for {days} days; this takes effect within a second", person.role)
        }
    })
}

/// Names the events whose winners the treasury pays on this person's word.
async fn warn_of_stopped_events(connected: &Connected, name: &str) -> Result<()> {
    for (_, request) in resting_on(&list(connected).await?, name) {
        let event = request.details.as_ref().and_then(|details| details.event.as_ref());
        let title = event.map_or("that is running".to_owned(), |event| event_title(&event.id, &event.name));
        eprintln!(
            "hongbao: warning: without {name}, the treasury pays no further winner of event {} until another \
             treasurer approves that",
            printable(&title)
        );
    }
    Ok(())
}

/// Names the requests that revocations have filed. They are listed anyway, so a failure is not reported.
async fn name_refiled_requests(connected: &Connected) {
    for (id, request) in list(connected).await.unwrap_or_default() {
        if request.is_refiled() && request.state == ApprovalState::Waiting {
            eprintln!(
                "hongbao: to go on paying, a treasurer other than {} runs `hongbao approve {id}`",
                request.asked_by
            );
        }
    }
}

/// Makes the nodes' checks of a request, for a dry run.
async fn check_person(connected: &Connected, request: &PersonRequest) -> Result<()> {
    if connected.cluster.backup.is_some() && request.days > 0 {
        check_not_treasury(&request.name)?;
    }
    node::dry_run::check_person(connected, request).await
}

async fn try_put(connected: &Connected, request: &PersonRequest, format: Format) -> Result<()> {
    check_person(connected, request).await?;
    let PersonRequest { name, role, days, .. } = request;
    let mut text = match days {
        0 => format!("would revoke the token of {name}, who has the role {role}"),
        _ => format!("would give {name} the role {role} for {days} days"),
    };
    // The first treasurer has nobody to ask.
    let has_treasurer = people(connected).await?.values().any(|person| person.role == PersonRole::Treasurer);
    if has_treasurer && *role == PersonRole::Treasurer && *days > 0 {
        text += dry_run::approval_line(connected);
    }
    dry_run::report(format, json!({ "name": name, "role": role, "days": days }), &text)
}

/// Returns what a request asks for, with its event's name.
fn shown_deed(request: &Approval) -> String {
    let has_details = request.details.is_some();
    // Version 0.2.0 stored none.
    printable(&if has_details { request.with_event_name(&request.deed) } else { names::show(&request.deed) })
}

fn shown_state(request: &Approval) -> String {
    match &request.declined {
        Some(declined) => format!("declined by {}", declined.by),
        None if request.is_overtaken() => "overtaken".to_owned(),
        None => request.state.to_string(),
    }
}

/// Returns a request's figures, as the office shows them, each on a new line.
fn shown_figures(request: &Approval) -> String {
    let figures = request.details.as_ref().map(|details| details.describe()).unwrap_or_default();
    figures.lines().flat_map(|line| ["\n", line]).collect()
}

pub(super) async fn approvals(target: &Target, format: Format) -> Result<()> {
    let connected = target.connect()?;
    let asked = list(&connected).await?;
    let timezone = format.timezone(&connected).await;
    print(format, &asked, |asked| {
        let mut oldest_first: Vec<(&String, &Approval)> = asked.iter().collect();
        oldest_first.sort_by_key(|(_, request)| request.asked_ms);
        let rows = oldest_first.into_iter().map(|(id, request)| {
            [
                id.clone(),
                shown_state(request),
                request.asked_by.clone(),
                format.time(request.asked_ms, &timezone),
                request.approved_by.clone().unwrap_or_default(),
                shown_deed(request),
                request.reason.clone(),
            ]
        });
        table(&["id", "state", "asked by", "at", "approved by", "request", "reason"], rows)
    })
}

/// Approves another treasurer's request. Exits with 3 if it does not exist, 4 if it is not waiting for
/// approval, and 5 if it is the caller's own.
pub(super) async fn approve(
    Approve { id, target, why, dry_run, yes }: Approve,
    format: Format,
) -> Result<()> {
    let connected = why.give(target.connect()?);
    let (id, asked) = find(list(&connected).await?, &id)?;
    if dry_run {
        node::dry_run::check_approval(&connected, &id, &asked).await?;
        let text = format!(
            "would approve the request of {} to {}{}",
            asked.asked_by,
            shown_deed(&asked),
            shown_figures(&asked)
        );
        return dry_run::report(format, &asked, &text);
    }
    let Approval { reason, asked_by, .. } = &asked;
    eprintln!("{asked_by} asks to {}{}", shown_deed(&asked), shown_figures(&asked));
    if !yes {
        eprintln!("reason: {}", if reason.is_empty() { "none given".to_owned() } else { printable(reason) });
        if let Ok((event, _)) = admin::event::active(&connected).await {
            eprintln!("{}", standing(&connected, &event).await?);
        }
        confirm("word approve", "approve")?;
    }
    let path = format!("/v1/approvals/{id}");
    let answer = connected.call_any_for(APPROVED_WITHIN, Method::POST, &path, Bytes::new()).await;
    let approved: Approval =
        answer.map_err(|error: OpError| error.if_unknown("look at `hongbao approvals`"))?;
    print(format, &approved, |approved| {
        let asked_by = &approved.asked_by;
        let deed = shown_deed(approved);
        let next = match (&approved.invited, &approved.agenda) {
            (Some(person), _) => format!("{} can sign in within a second", person.name),
            _ if approved.is_refiled() => "the treasury goes on paying within two minutes".to_owned(),
            (_, Some(_)) => format!("{asked_by} can take these steps, beginning within a day of the request"),
            _ => {
                format!("{asked_by} can do this once, by repeating the command within an hour of the request")
            }
        };
        format!("approved: {deed}\n{next}")
    })
}

/// Declines a request. Exits with 3 if it does not exist, and 4 if it has been used.
pub(super) async fn decline(Decline { id, target, reason, dry_run }: Decline, format: Format) -> Result<()> {
    let connected = target.connect()?;
    let (id, asked) = find(list(&connected).await?, &id)?;
    if dry_run {
        node::dry_run::check_decline(&connected, &id, &asked).await?;
        let text = format!("would decline the request of {} to {}", asked.asked_by, shown_deed(&asked));
        return dry_run::report(format, &asked, &text);
    }
    let request = DeclineRequest { reason: reason.unwrap_or_default() };
    let path = format!("/v1/approvals/{id}/decline");
    let declined: Approval =
        connected.command(|_| false, &path, (&request, false), "look at `hongbao approvals`").await?;
    if asked.state == ApprovalState::InUse {
        eprintln!("hongbao: what was released is still paid; `hongbao payout pause` stops payments");
    }
    print(format, &declined, |declined| format!("declined: {}", shown_deed(declined)))
}
