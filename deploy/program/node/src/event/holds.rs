//! Stores holds in the books, and lifts them, for people who ask at the admin port.

pub(crate) mod carried;
pub(crate) mod lasting;

use std::time::Duration;

use access::records;
use admin::error::{ErrorKind, OpError, Result};
use admin::money::holds::{HoldRequest, HoldStep, USERS_PER_REQUEST, check_build, check_reason};
use admin::security::journal;
use admin::security::people::{PEOPLE_PREFIX, Person};
use admin::security::sign_in::ReviewRequest;
use data_encoding::HEXLOWER;
use kvsvr::api::Kv;
use payment::cash::CashBook;
use payment::payout::command::PurseCommand;
use payment::payout::held_ids::{self, HeldIds};
use payment::payout::id::PurseId;
use payment::payout::log::Reach;
use payment::payout::purse::hold::Review;
use payment::payout::store;
use ticket::control::FORMAT;
use ticket::id::BuildId;
use ticket::user::Login;
use world::subject::PersonRole;
use world::{Clock, UnixMs};

use crate::context::{AdminContext, parse_json};

/// Time by which a decision may lie ahead of this node's clock. One at the end of time could never be replaced.
const AHEAD_MAX: Duration = Duration::from_secs(3_600);

pub(crate) async fn hold(admin: &AdminContext, build: BuildId, body: &[u8]) -> Result<()> {
    let request: HoldRequest = parse_json(body)?;
    Box::pin(take(admin, build, HoldStep::Hold(request.reach()), request)).await
}

pub(crate) async fn lift(admin: &AdminContext, build: BuildId, body: &[u8]) -> Result<()> {
    Box::pin(take(admin, build, HoldStep::Lift, parse_json(body)?)).await
}

/// Holds or frees one user for the office. Support can do both, although it ranks below roles that cannot.
pub(crate) async fn review(admin: &AdminContext, build: BuildId, body: &[u8], by: &str) -> Result<()> {
    let ReviewRequest { user, is_held, reason } = parse_json(body)?;
    let kv = &*admin.kv;
    let person = records::get::<Person>(kv, &format!("{PEOPLE_PREFIX}{by}")).await?;
    let role = person.map(|person| person.record.role);
    let has_lasting_hold = payment::payout::lasting::users(&payment::payout::lasting::read_all(kv).await?)
        .any(|held| held == user);
    check_reviewer(role, is_held, has_lasting_hold)?;
    if admin.cluster.backup.is_none() {
        let message = "without a backup store, a restore would lose this hold: ask an operator";
        return Err(OpError::new(ErrorKind::Refused, message));
    }
    if is_held && CashBook::read(kv, build).await?.is_handed_over() {
        let message =
            "finance has this event's list for paying by hand, so a hold would stop nothing: tell finance";
        return Err(OpError::new(ErrorKind::Refused, message));
    }
    let request = HoldRequest::new(&reason, admin.clock.now(), vec![user], Reach::Onward);
    let step = if is_held { HoldStep::Hold(Reach::Onward) } else { HoldStep::Lift };
    Box::pin(take(admin, build, step, request)).await
}

fn check_reviewer(role: Option<PersonRole>, is_held: bool, has_lasting_hold: bool) -> Result<()> {
    let why = match role {
        Some(PersonRole::Treasurer) => return Ok(()),
        Some(PersonRole::Support | PersonRole::Operator) if is_held => return Ok(()),
        Some(PersonRole::Support) if !has_lasting_hold => return Ok(()),
        Some(PersonRole::Support) => "this user is held in every event, and only a treasurer can free him",
        _ if is_held => "only support, operators and treasurers hold users",
        _ => "only support and treasurers free users",
    };
    Err(OpError::new(ErrorKind::Denied, why))
}

async fn take(admin: &AdminContext, build: BuildId, step: HoldStep, request: HoldRequest) -> Result<()> {
    let kv = &*admin.kv;
    let commands = commands(build, step, &request, admin.clock.now())?;
    check_build(kv, build).await?;
    let HoldRequest { reason, at_ms, users, .. } = request;
    let review = step.review(&reason, at_ms);
    let in_every_build = match (&review, step) {
        (Review::Held(hold), HoldStep::Hold(Reach::Lasting)) => {
            lasting::hold(kv, hold.clone(), &users).await?
        }
        (Review::Held(_), _) => 0,
        (Review::Lifted(_), _) => lasting::lift(kv, at_ms, &users).await?,
    };
    if step != HoldStep::Hold(Reach::Lasting) {
        execute(kv, &commands).await?;
    }
    match step {
        HoldStep::Hold(Reach::Onward) => carried::hold(kv, build, &review, &users).await?,
        HoldStep::Hold(_) => {}
        HoldStep::Lift => carried::lift(kv, build, &review, &users).await?,
    }
    if step == HoldStep::Hold(Reach::ThisEvent)
        && let Err(error) = keep_ids(kv, build, &users).await
    {
        tracing::warn!(%error, "the users are held, but the next launch may not name them");
    }
    let verb = if step == HoldStep::Lift { "no longer held" } else { "held" };
    let mut notes = vec![format!("users of build {build} {verb}: {}", commands.len())];
    notes.extend((in_every_build > 0).then(|| format!("users {verb} in every event: {in_every_build}")));
    journal::note(notes);
    Ok(())
}

/// Records the ids of held users, as far as there is room.
async fn keep_ids(kv: &dyn Kv, build: BuildId, users: &[Login]) -> Result<()> {
    let key = held_ids::key(build);
    let seen = records::get::<HeldIds>(kv, &key).await?;
    let known = seen.as_ref().map_or(&[][..], |seen| &seen.record.users);
    let new = users.iter().filter(|user| !known.contains(user));
    let users: Vec<Login> = known.iter().chain(new).take(held_ids::USERS_MAX).copied().collect();
    if users.len() > known.len() {
        let revision = seen.map(|seen| seen.revision);
        records::compare_and_set(kv, &key, revision, &HeldIds { format: FORMAT, users }, Vec::new()).await?;
    }
    Ok(())
}

async fn execute(kv: &dyn Kv, commands: &[PurseCommand]) -> Result<()> {
    for answer in store::execute(kv, commands).await {
        answer?;
    }
    Ok(())
}

fn reviews_in(build: BuildId, review: &Review, users: &[Login]) -> Vec<PurseCommand> {
    let command =
        |user: &Login| PurseCommand::Review { purse: PurseId::of(build, user), review: review.clone() };
    users.iter().map(command).collect()
}

fn commands(build: BuildId, step: HoldStep, request: &HoldRequest, now: UnixMs) -> Result<Vec<PurseCommand>> {
    check_reason(&request.reason)?;
    if request.users.len() + request.purses.len() > USERS_PER_REQUEST {
        let message = format!("a request names at most {USERS_PER_REQUEST} users: send several");
        return Err(OpError::new(ErrorKind::Invalid, message));
    }
    if request.at_ms > now.plus(AHEAD_MAX) {
        let message = format!("at_ms lies in the future: this node's time is {}", now.0);
        return Err(OpError::new(ErrorKind::Invalid, message));
    }
    let review = step.review(&request.reason, request.at_ms);
    let mut commands = reviews_in(build, &review, &request.users);
    for text in &request.purses {
        let purse = HEXLOWER.decode(text.as_bytes()).ok().and_then(|bytes| PurseId::from_bytes(&bytes));
        let Some(purse) = purse.filter(|purse| purse.tag == build.tag() && !request.lasting) else {
            let message = format!("purses must be those of build {build}, and cannot get a lasting hold");
            return Err(OpError::new(ErrorKind::Invalid, message));
        };
        commands.push(PurseCommand::Review { purse, review: review.clone() });
    }
    Ok(commands)
}

#[cfg(test)]
mod tests {
    use super::*;

    const BUILD: BuildId = BuildId([1; 16]);

    #[test]
    fn support_holds_and_frees_although_a_viewer_cannot() {
        use PersonRole::{Operator, Support, Treasurer, Viewer};
        let may = |is_held, is_lasting| {
            [Support, Viewer, Operator, Treasurer]
                .map(|role| check_reviewer(Some(role), is_held, is_lasting).is_ok())
        };
        assert_eq!(may(true, false), [true, false, true, true]);
        assert_eq!(may(false, false), [true, false, false, true]);
        assert_eq!(may(false, true), [false, false, false, true]);
    }

    #[test]
    fn a_hold_that_could_not_be_stored_shown_or_lifted_is_refused() {
        let user: Login = "ada".parse().expect("a login");
        let sound = || HoldRequest::new("bot", UnixMs(5), vec![user], Reach::Onward);
        let is_taken = |request| commands(BUILD, HoldStep::Hold(Reach::Onward), &request, UnixMs(5)).is_ok();
        assert!(is_taken(sound()));
        assert!(is_taken(HoldRequest { reason: "红".repeat(200), ..sound() }));
        assert!(!is_taken(HoldRequest { reason: "bot\npaid".to_owned(), ..sound() }));
        assert!(!is_taken(HoldRequest { purses: vec!["00".repeat(14)], ..sound() }));
        assert!(!is_taken(HoldRequest { at_ms: UnixMs(u64::MAX), ..sound() }));
        assert!(!is_taken(HoldRequest { users: vec![user; USERS_PER_REQUEST + 1], ..sound() }));
    }
}
