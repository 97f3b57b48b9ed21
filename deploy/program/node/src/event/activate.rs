//! Makes a build the active event, on any node.
//!
//! ```text
//!   check: previous event closed, no leaked key, slots, manifest and signer, seed,
//!          not run before, instant amounts loaded, deposits, two copies          changes nothing
//!     |
//!     v
//!   book the sponsors' money -> key list, way of paying, sum of views -> the event's record     each at most once
//! ```
//! Invariant: nothing is booked before every check has passed, and the event starts only after all is booked.

use access::lifecycle::Change;
use access::records::Versioned;
use access::{exposures, records};
use admin::api::{Accept, ActivateRequest, EventOutcome};
use admin::error::{ErrorKind, OpError, Result};
use admin::event::copies;
use admin::security::{journal, keys};
use admin::text::title_of;
use kvsvr::api::Kv;
use payment::cash::Way;
use payment::fund::{FundError, check_preloaded};
use payment::{fund, refund};
use ticket::campaign::NAME_BYTES_MAX;
use ticket::control::{self, EventRecord, EventState, InstantRecord};
use ticket::id::BuildId;
use ticket::keys::KeyList;
use ticket::manifest::{Manifest, SlotEntry, WindowEntry};
use ticket::rules::{RuleTimeline, Rules};
use ticket::steering::{DueShare, Steering};
use world::{Clock, UnixMs};

use crate::context::AdminContext;
use crate::event::amend::switch::{name_under, with_windows};
use crate::event::format;
use crate::event::holds::{carried, lasting};
use crate::event::{amend, record, steer, succession};
use crate::logins::sessions;
use crate::payouts::balances::Switch;
use crate::payouts::cash;
use crate::span::check_span;

/// Makes the requested build the active event, unless it already is. `Conflict` if another event is not
/// closed, `Refused` if a check fails, `Unverified` if this node holds another manifest.
pub async fn activate(admin: &AdminContext, request: &ActivateRequest) -> Result<EventOutcome> {
    let kv = &*admin.kv;
    let now = admin.clock.now();
    let record = &request.event;
    admin::money::deletion::check_kept(kv, record.build).await?;
    let check =
        |last: Option<EventRecord>| async move { succession::check(admin, last.as_ref(), request).await };
    let (last, change) = match find_standing(kv, record.build, check).await? {
        Standing::Active(active) => return already_active(admin, record, &active).await,
        Standing::Next { last, change } => (last, change),
    };
    let revision = last.as_ref().map(|last| last.revision);
    let before = last.map_or("none".to_owned(), |last| last.record.event);
    check_slots(record, now)?;
    check_not_past(request, now)?;
    let manifest = check_build(admin, request)?;
    let named = format::fit(EventRecord { name: name_under(record, &manifest), ..record.clone() });
    let record = &with_rules(&named, &manifest.slots, &manifest.windows, now)?;
    check_money(kv, &manifest, admin.cluster.treasurers).await?;
    let books = admin.bookkeeper();
    Box::pin(books.check(&manifest, Switch::Forward)).await?;
    let roster = admin.roster(record.build)?;
    let connected = admin.connected();
    let mut warnings = copies::judge(&copies::ask(&connected, &roster).await, &roster)?;
    warnings.extend(sessions::unread_allowances(kv, manifest.default_allowance()).await?);
    if !request.dry_run {
        let funded = fund::fund(kv, &manifest).await;
        funded.map_err(|error| OpError::repeatable("booking the sponsors' money", error))?;
        // The first key list comes from the build; from then on it is changed in KvSvr only.
        keys::install(kv, record.build, &KeyList::all(manifest.key_count)).await?;
        let backend = admin.cluster.payout.as_ref().map(|settings| settings.backend);
        cash::begin(kv, record.build, Way::of(backend), now).await?;
        books.open(&manifest).await?;
        let copied = lasting::copy_into(kv, record.build, &[]).await?;
        carried::copy_into(kv, record.build).await?;
        exposures::begin_sum(kv, record.build).await?;
        if !records::change_event(kv, admin.node, (change, now), revision, record).await?
            && records::event(kv).await?.is_none_or(|active| active.record.build != record.build)
        {
            return Err(record::changed_meanwhile());
        }
        tracing::warn!(event = %record.event, build = %record.build, "the event is active");
        let event = &record.event;
        let fen = manifest.amount_fen;
        let count = manifest.count;
        journal::note([format!("active event: {before} -> {event}, with {fen} yuan for {count} packets")]);
        lasting::copy_into(kv, record.build, &copied).await?;
        carried::copy_into(kv, record.build).await?;
        warnings.extend(amend::book(admin, record).await);
    }
    let report = record::report_after(admin, record.clone(), !request.dry_run).await?;
    Ok(EventOutcome { report, changed: !request.dry_run, warnings })
}

/// The place of a requested build among the cluster's events.
enum Standing {
    Active(EventRecord),
    Next { last: Option<Versioned<EventRecord>>, change: Change },
}

/// Finds out whether `build` is active, or else whether `check` lets it follow the active event.
async fn find_standing<F: Future<Output = Result<Change>>>(
    kv: &dyn Kv,
    build: BuildId,
    check: impl FnOnce(Option<EventRecord>) -> F,
) -> Result<Standing> {
    let last = match records::event(kv).await? {
        Some(active) if active.record.build == build => return Ok(Standing::Active(active.record)),
        last => last,
    };
    let record = last.as_ref().map(|last| last.record.clone());
    match check(record).await {
        Ok(change) => Ok(Standing::Next { last, change }),
        // An earlier try of this request may have succeeded since the active event was read.
        Err(refusal) => match records::event(kv).await? {
            Some(active) if active.record.build == build => Ok(Standing::Active(active.record)),
            _ => Err(refusal),
        },
    }
}

/// Answers a request for the build that is active.
async fn already_active(
    admin: &AdminContext,
    wanted: &EventRecord,
    active: &EventRecord,
) -> Result<EventOutcome> {
    check_same(wanted, active)?;
    let report = record::report(admin).await?;
    Ok(EventOutcome { report, changed: false, warnings: Vec::new() })
}

pub fn first_rules() -> Rules {
    Rules { quota_per_s: 50_000, user_interval_ms: 100, ..Rules::default() }
}

/// Returns the event with its first rules, and what the plan lays down for parts of its slots. What is left
/// of a slot that runs already becomes due from now on.
fn with_rules(
    record: &EventRecord,
    slots: &[SlotEntry],
    windows: &[WindowEntry],
    now: UnixMs,
) -> Result<EventRecord> {
    let started = record.running(now).filter(|window| window.start_ms < now).into_iter();
    let due = started.map(|window| DueShare { slot: window.slot, at_ms: now, share_ppb: 0 }).collect();
    let first = RuleTimeline { first: first_rules(), then: Vec::new() };
    let rules = with_windows(first, record, slots, windows, now);
    let rules = rules.map_err(|error| OpError::from_cause(ErrorKind::Invalid, error))?;
    let steering = Steering { rules, due, ..Steering::default() };
    Ok(EventRecord { steering, ..record.clone() })
}

/// The same build under another manifest or signer is a forgery.
fn check_same(record: &EventRecord, known: &EventRecord) -> Result<()> {
    let same = (record.manifest, record.signer) == (known.manifest, known.signer);
    ErrorKind::Unverified.unless(same, || {
        let why = "its manifest or signer differs from this one's";
        format!("event {} was activated from another build directory: {why}", title_of(known))
    })
}

fn check_slots(record: &EventRecord, now: UnixMs) -> Result<()> {
    let is_open = record.state == EventState::Open && record.opens_until_ms.is_none();
    let begins = is_open && !record.slots.is_empty();
    ErrorKind::Invalid.unless(begins, || "a new event must be open and have at least one slot".to_owned())?;
    for slot in &record.slots {
        let ahead_ms = slot.end_ms.0.saturating_sub(now.0);
        check_span(&format!("the time from now to the end of slot {}", slot.id), 0, ahead_ms)?;
        let in_order = slot.start_ms < slot.end_ms;
        ErrorKind::Invalid.unless(in_order, || format!("slot {} ends before it starts", slot.id))?;
    }
    steer::check_apart(record.slots.iter(), &record.timezone)
}

fn check_not_past(request: &ActivateRequest, now: UnixMs) -> Result<()> {
    let over = request.event.slots.iter().filter(|slot| slot.end_ms <= now);
    let over: Vec<&str> = over.map(|slot| slot.id.as_str()).collect();
    let everything = over.len() == request.event.slots.len();
    if over.is_empty() || (request.accept.contains(&Accept::PastSlots) && !everything) {
        return Ok(());
    }
    let hint = match everything {
        true => "start them now with --start-in 0, or build the plan with other times",
        false => {
            "start all slots now with --start-in 0, or run only the others with --accept past-slots. \
             The packets of past slots are refunded, unless you reschedule them with `hongbao slot move`"
        }
    };
    Err(OpError::new(
        ErrorKind::Refused,
        format!("these slots are already over: {}; {hint}", over.join(", ")),
    ))
}

fn check_build(admin: &AdminContext, request: &ActivateRequest) -> Result<Manifest> {
    let record = &request.event;
    if record.name.len() > NAME_BYTES_MAX || record.name.contains(char::is_control) {
        let message = format!("an event's name must be plain text of at most {NAME_BYTES_MAX} bytes");
        return Err(OpError::new(ErrorKind::Invalid, message));
    }
    let (manifest, digest, signer) = admin.manifest(record.build)?;
    let named = (&record.event, &record.scheme, record.open_grace_ms);
    let same = named == (&manifest.event, &manifest.scheme, manifest.open_grace_ms);
    let same = same && (digest, signer) == (record.manifest, record.signer);
    ErrorKind::Unverified.unless(same, || {
        let hint = "install the secrets of this build directory with `hongbao deploy keys`";
        let node = admin.node;
        let build = record.build;
        format!("{node} holds a different manifest of build {build} than this directory: {hint}")
    })?;
    ErrorKind::Refused.unless(!manifest.seeded || request.accept.contains(&Accept::Seeded), || {
        let why = "anyone with the seed can derive its keys and packets";
        let hint = "build the plan again without it, or add --accept seeded for a trial without real money";
        format!("the build was made with --seed, and {why}; {hint}")
    })?;
    super::samples::check_none(&admin.cluster, manifest.batches.iter())?;
    Ok(manifest)
}

/// Checks that the build's money has not gone back, and that its instant amounts are there.
async fn check_money(kv: &dyn Kv, manifest: &Manifest, treasurers: u8) -> Result<()> {
    let is_over = refund::unpaid(kv, manifest).await? == 0;
    ErrorKind::Refused.unless(!is_over, || {
        let build = manifest.build;
        format!("build {build} has already run and been refunded; a new event needs a budget and a build of its own")
    })?;
    let found = records::get::<InstantRecord>(kv, &control::instant_key(manifest.build)).await?;
    let is_loaded = found.is_some_and(|found| found.record.digest == manifest.instant.digest);
    ErrorKind::Refused.unless(is_loaded, || {
        "the build's instant amounts are not loaded: repeat `hongbao deploy push`".to_owned()
    })?;
    // The record is one treasurer's word.
    match if treasurers > 1 { check_preloaded(kv, manifest).await } else { Ok(()) } {
        Err(FundError::Differs(how)) => Err(OpError::new(
            ErrorKind::Unverified,
            format!("{how}: see `hongbao audit search books`, and build the plan again"),
        )),
        Err(FundError::Kv(error)) => Err(OpError::from(error).of_read()),
        Ok(()) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use kvsvr::testing::LocalKv;
    use serde_json::{from_value, json};

    use super::*;

    /// Asks for `build`, while `winner` becomes active and makes the check fail.
    async fn lose_race(build: BuildId, winner: &EventRecord) -> Result<Standing> {
        let kv = &LocalKv::new(1);
        let check = |_| async move {
            kv.put(control::EVENT_KEY.as_bytes(), &control::encode(winner)).await.expect("put");
            Err(succession::not_closed(winner))
        };
        find_standing(kv, build, check).await
    }

    #[tokio::test]
    async fn an_activation_that_its_first_try_overtakes_finds_its_build_active() {
        let winner = steer::tests::event(EventState::Open, None);
        let repeated = lose_race(winner.build, &winner).await;
        assert!(matches!(repeated, Ok(Standing::Active(active)) if active == winner));
        let other = lose_race(BuildId([2; 16]), &winner).await;
        assert!(other.is_err_and(|refusal| refusal.kind == ErrorKind::Conflict));
    }

    #[test]
    fn no_slot_ends_at_the_end_of_time() {
        let mut record = steer::tests::event(EventState::Open, None);
        check_slots(&record, UnixMs(0)).expect("slots that can be");
        record.slots[1].end_ms = UnixMs(u64::MAX);
        assert!(check_slots(&record, UnixMs(0)).expect_err("too far").message.contains("3650 days"));
    }

    #[test]
    fn what_is_planned_for_a_part_of_a_slot_holds_in_that_part_whenever_the_slot_runs() {
        let slots = json!([
            { "slot": 0, "id": "s", "start_ms": 5_000, "end_ms": 6_000, "count": 1 },
            { "slot": 1, "id": "t", "start_ms": 8_000, "end_ms": 9_000, "count": 1 },
        ]);
        let slots: Vec<SlotEntry> = from_value(slots).expect("slots");
        let rules = json!({ "nothing_percent": "30" });
        let windows = json!([
            { "slot": 0, "start_ms": 5_000, "end_ms": 6_000, "rules": rules },
            { "slot": 1, "start_ms": 8_200, "end_ms": 8_500, "rules": rules },
        ]);
        let windows: Vec<WindowEntry> = from_value(windows).expect("windows");
        // Its slots run from 100 to 200 and from 300 to 400.
        let record = steer::tests::event(EventState::Open, None);
        for now in [50, 150] {
            let begun = with_rules(&record, &slots, &windows, UnixMs(now)).expect("planned");
            let nothing = |at| begun.steering.rules.at(UnixMs(at)).nothing_percent;
            let found = [150, 199, 200, 319, 320, 349, 350].map(nothing);
            assert_eq!(found, [30, 30, 0, 0, 30, 30, 0], "activated at {now}");
        }
    }
}
