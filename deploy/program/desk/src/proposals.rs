//! Turns a treasurer's wish into a statement to sign, with the figures that she and her colleague see.
//!
//! Invariant: it only runs dry runs. Nothing is minted, signed or booked for a proposal.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use admin::error::{Context, ErrorKind, OpError, Result};
use admin::security::instruction::{Action, Instruction};
use admin::security::sign_in::{Claim, Statement};
use payment::cash::Fact;
use serde::de::DeserializeOwned;
use serde_json::Value;
use ticket::digest::Digest;
use ticket::money::Tally;

use crate::checks;
use crate::clerk::{self, Words};
use crate::context::{Desk, Scratch};
use crate::drafts::{Folder, Slot};
use crate::inspect::Sketch;
use crate::instructions::{self, Case, Dossier, Head, State};
use crate::wish::{MINUTE_MS, Places, Wish};

pub(crate) const RESOURCE_KEY: &str = "secrets/resource.key";
const REASON_CHARS_MAX: usize = 200;

/// A treasurer who asks for something.
pub(crate) struct Requester<'a> {
    pub name: &'a str,
    /// The secret of her sign-in.
    pub secret: &'a str,
}

/// Refuses a reason that the journal or a command could not take.
pub(crate) fn check_reason(reason: &str) -> Result<()> {
    if reason.chars().count() > REASON_CHARS_MAX || reason.contains(char::is_control) {
        let message = format!("the reason must be one line of at most {REASON_CHARS_MAX} characters");
        return Err(OpError::new(ErrorKind::Invalid, message));
    }
    Ok(())
}

/// Refuses an action while another one of its kind is open for the same event.
pub(crate) fn check_alone(desk: &Desk, action: &Action) -> Result<()> {
    let is_open = |case: &Case| {
        let state = case.state(desk);
        state == State::Waiting || state.is_under_way()
    };
    let is_alike = |other: &Action| match (other, action) {
        (Action::Transferred { part: one, .. }, Action::Transferred { part: another, .. })
        | (Action::TakeBack { part: one, .. }, Action::TakeBack { part: another, .. }) => {
            one.sponsor_id == another.sponsor_id
        }
        _ => std::mem::discriminant(other) == std::mem::discriminant(action),
    };
    let is_rival = |case: &&Case| {
        let other = &case.instruction.action;
        is_open(case) && other.build() == action.build() && is_alike(other)
    };
    match instructions::all(&desk.papers)?.iter().find(is_rival) {
        Some(rival) => {
            let message = format!(
                "{} has asked for this already: decline that request first",
                rival.instruction.asked_by
            );
            Err(OpError::new(ErrorKind::Conflict, message))
        }
        None => Ok(()),
    }
}

/// Stores a proposal, and returns its id.
pub(crate) async fn propose(
    desk: &Arc<Desk>,
    requester: Requester<'_>,
    (wish, folder): (Wish, Folder),
    reason: String,
) -> Result<String> {
    check_reason(&reason)?;
    let sketch = if folder.0.is_empty() { None } else { checks::require_sound(desk, &folder).await?.plan };
    let mut dossier = Dossier { wish, folder, sketch, preview: Value::Null };
    let action = preview(desk, &requester, &mut dossier).await?;
    check_alone(desk, &action)?;
    let (event_name, timezone) = match (action.build(), &dossier.sketch) {
        (Some(build), _) => {
            let event = clerk::event_of(desk, build).await?;
            (event.title().to_owned(), event.timezone)
        }
        (None, sketch) => sketch.clone().map(|sketch| (sketch.name, sketch.timezone)).unwrap_or_default(),
    };
    let dossier = serde_json::to_string(&dossier).context(ErrorKind::Other, "writing the request")?;
    let asked_by = requester.name.to_owned();
    let instruction = Instruction { asked_by, action, reason, dossier: Digest::of(dossier.as_bytes()) };
    let statement = Statement::text(&desk.cluster, desk.now(), Claim::Instruct(Box::new(instruction)));
    instructions::propose(&desk.papers, &Head { statement, event_name, timezone }, &dossier).await
}

/// Tries the command out, adds what it says to the dossier, and returns the action with its figures.
async fn preview(desk: &Desk, requester: &Requester<'_>, dossier: &mut Dossier) -> Result<Action> {
    let scratch = Scratch::new(desk)?;
    let uploads = &scratch.0;
    dossier.folder.write_to(&desk.papers, uploads).await?;
    let build = match dossier.wish.build() {
        Some(build) => clerk::directory(desk, build).await?,
        None => uploads.join("build"),
    };
    let secret = Some(requester.secret);
    if let Wish::Amend { build: id } = dossier.wish {
        let base = clerk::event_of(desk, id).await?.manifest;
        let sketch = sketch_amendment(desk, dossier, (&build, uploads), secret).await?;
        let plan = sketch.inputs.clone();
        dossier.sketch = Some(sketch);
        return Ok(Action::Amend { build: id, base, plan });
    }
    let needs =
        |slot: Slot, what: &str| dossier.folder.name_in(slot).context(ErrorKind::Invalid, what).map(drop);
    match dossier.wish {
        Wish::Launch { .. } => needs(Slot::Workbook, "upload the workbook first")?,
        Wish::Import { .. } => needs(Slot::Results, "upload the bank's results first")?,
        _ => {}
    }
    let resource_key = desk.beside_cluster(RESOURCE_KEY);
    let places = Places { build: &build, uploads, out: uploads, resource_key: &resource_key };
    let words = dossier.wish.command(&dossier.folder, &places, desk.cluster.payout.is_some());
    dossier.preview = clerk::ask(desk, &words.word("--dry-run"), secret).await?;
    action_of(dossier, desk.cluster.payout.is_some())
}

async fn sketch_amendment(
    desk: &Desk,
    dossier: &Dossier,
    (build, uploads): (&PathBuf, &Path),
    secret: Option<&str>,
) -> Result<Sketch> {
    let checked = dossier.sketch.as_ref().context(ErrorKind::Invalid, "upload the workbook first")?;
    let workbook = dossier.folder.name_in(Slot::Workbook).map(|name| uploads.join(name));
    let words = Words::of("treasury sketch").option("build", build).optional("budget", workbook);
    let words = if dossier.folder.has_pages() { words.word("--has-pages") } else { words };
    let mut sketch: Sketch = field(&clerk::ask(desk, &words, secret).await?, "sketch")?;
    sketch.card.input_warnings.clone_from(&checked.card.input_warnings);
    Ok(sketch)
}

fn field<T: DeserializeOwned>(printed: &Value, name: &str) -> Result<T> {
    serde_json::from_value(printed[name].clone())
        .context(ErrorKind::Other, format_args!("reading the preview's {name}"))
}

fn action_of(Dossier { wish, sketch, preview, .. }: &Dossier, follows: bool) -> Result<Action> {
    let nothing = |what: &str| OpError::new(ErrorKind::Refused, format!("there is nothing to do: {what}"));
    let some = |name: &str, what: &str| {
        let tally: Tally = field(preview, name)?;
        if tally.count == 0 { Err(nothing(what)) } else { Ok(tally) }
    };
    let in_ms = |minutes: u32| u64::from(minutes) * MINUTE_MS;
    Ok(match *wish {
        Wish::Launch { delay_minutes } => {
            let sketch = sketch.as_ref().context(ErrorKind::Invalid, "upload the workbook first")?;
            Action::Launch { plan: sketch.inputs.clone(), delay_ms: follows.then(|| in_ms(delay_minutes)) }
        }
        Wish::Finish { build, grace_minutes } => Action::Finish { build, grace_ms: grace_minutes.map(in_ms) },
        Wish::Export { build, .. } => {
            Action::Export { build, orders: some("new", "no winner can get a new order")?, again: None }
        }
        Wish::ExportAgain { build, number } => {
            Action::Export { build, orders: field(preview, "listed")?, again: Some(number) }
        }
        Wish::Import { .. } if preview["changes_books"] == false => {
            return Err(nothing("the file has no new result"));
        }
        Wish::Import { build, corrects } => {
            Action::Import { build, file: field(preview, "digest")?, corrects }
        }
        Wish::CloseOrders { build } => {
            Action::CloseOrders { build, orders: some("due", "no order can be closed")? }
        }
        Wish::Lapse { build } => Action::Lapse { build, purses: some("due", "no money can lapse")? },
        Wish::ResumePayouts { build } => Action::ResumePayouts { build },
        Wish::Transferred { build, .. } | Wish::TakeBack { build, .. } | Wish::PaidByHand { build, .. } => {
            match field(preview, "entry")? {
                Fact::Transferred(part) => Action::Transferred { build, part },
                Fact::TakenBack(part) => Action::TakeBack { build, part },
                Fact::PaidByHand { fen, .. } => Action::PaidByHand { build, fen },
                _ => return Err(nothing("the cash book needs no such entry")),
            }
        }
        Wish::Amend { .. } => return Err(nothing("an amendment has no dry run")),
    })
}
