//! The endpoints by which a restored cluster catches up.
//!
//! Invariant: once a build's payouts have begun, each needs a grant that two treasurers have agreed on. None of
//! them sends money.
//!
//! Not here: the procedure, which runs on a treasurer's machine (`treasurer::catch_up`).

use std::collections::BTreeSet;
use std::time::Duration;

use access::lifecycle::Change;
use access::records::{self, Versioned};
use admin::error::{Context, ErrorKind, OpError, Result};
use admin::money::restored::CatchUpStep;
use admin::security::journal;
use data_encoding::HEXLOWER;
use futures_util::future::join_all;
use kvsvr::api::Kv;
use payment::limits::Limits;
use payment::payout::id::PurseId;
use payment::payout::mandate::{Mandate, Scope, Terms, mandate_key};
use payment::payout::provider::{Answer, Transfer};
use payment::reconcile::recover::{OrderAnswer, OrderQuestion, counted_message};
use payment::restored::{Restored, restored_key};
use queue::api::Queue;
use serde_json::{Value, json};
use ticket::id::{BuildId, SlotNo};
use ticket::opening::Opening;
use world::Clock;

use crate::context::{AdminContext, parse_json};
use crate::event::{record, steer};
use crate::payouts::payer::PayerRole;
use crate::payouts::rules::{Asker, granted};

/// Time for the back end's answer. The caller must get the other answers before it gives up.
const ANSWERED_WITHIN: Duration = Duration::from_secs(12);

/// Answers `POST /v1/builds/BUILD/catch-up`, or the endpoint `below` it.
pub(crate) async fn answer(
    admin: &AdminContext,
    build: BuildId,
    below: &[&str],
    asker: Asker<'_>,
    body: &[u8],
) -> Result<Value> {
    let kv = &*admin.kv;
    let now = admin.clock.now();
    let restored = records::get::<Restored>(kv, &restored_key(build)).await?;
    let restored =
        restored.context(ErrorKind::NotFound, format!("build {build} was not restored from a snapshot"))?;
    let mandate = records::get::<Mandate>(kv, &mandate_key(build)).await?.map(|found| found.record);
    if mandate
        .as_ref()
        .is_some_and(|mandate| !granted(mandate, asker.certified, now).contains(&Scope::CatchUp))
    {
        return Err(no_grant(build));
    }
    match (below, mandate) {
        ([], _) => {
            let step: CatchUpStep = parse_json(body)?;
            match step {
                CatchUpStep::EndSlots(slots) => {
                    end_slots(admin, build, &slots).await.map(|()| json!(restored.record))
                }
                CatchUpStep::Finish { is_plan_in_doubt, has_unanswered, .. } => {
                    let known = &restored.record;
                    let since = known.unanswered_since_ms.unwrap_or(known.restored_ms);
                    let next = Restored {
                        caught_up_ms: known.caught_up_ms.or(Some(now)),
                        // A delayed request must not hold an event again.
                        is_plan_in_doubt: is_plan_in_doubt && known.holds_event(),
                        unanswered_since_ms: has_unanswered.then_some(since),
                        ..known.clone()
                    };
                    finish(kv, restored, next).await.map(|next| json!(next))
                }
            }
        }
        // Without a mandate no grant exists, so only a lone treasurer may book what the backup store has logged.
        (["opens"], None) if admin.cluster.treasurers > 1 || !restored.record.is_behind() => {
            Err(no_grant(build))
        }
        (["opens"], _) => enqueue(admin, build, parse_json(body)?).await.map(|()| Value::Null),
        (["orders"], Some(mandate)) => {
            ask(admin, &mandate, parse_json(body)?).await.map(|answers| json!(answers))
        }
        _ => Err(no_grant(build)),
    }
}

fn no_grant(build: BuildId) -> OpError {
    let message =
        format!("this call needs a grant for build {build}: request one with `hongbao money catch-up`");
    OpError::new(ErrorKind::Denied, message)
}

async fn end_slots(admin: &AdminContext, build: BuildId, slots: &BTreeSet<SlotNo>) -> Result<()> {
    let kv = &*admin.kv;
    let now = admin.clock.now();
    let active = records::event(kv).await?.filter(|active| active.record.build == build);
    let Versioned { record: event, revision } =
        active.context(ErrorKind::Refused, format!("build {build} is not the active event's"))?;
    let Some(next) = steer::with_slots_run(&event, slots) else { return Ok(()) };
    if !records::change_event(kv, admin.node, (Change::Steer, now), Some(revision), &next).await? {
        return Err(record::changed_meanwhile().with_kind(ErrorKind::Unavailable));
    }
    journal::note(steer::differences(&event, &next, now));
    Ok(())
}

async fn finish(kv: &dyn Kv, seen: Versioned<Restored>, next: Restored) -> Result<Restored> {
    let Versioned { record, revision } = seen;
    if next == record {
        return Ok(record);
    }
    if !records::compare_and_set(kv, &restored_key(next.build), Some(revision), &next, Vec::new()).await? {
        return Err(OpError::new(ErrorKind::Unavailable, "another command is catching up: repeat this one"));
    }
    journal::note([format!("event {} (build {}): behind -> caught up", next.event, next.build)]);
    Ok(next)
}

/// Enqueues lost openings. Settlers check their proofs, as they do for any other.
async fn enqueue(admin: &AdminContext, build: BuildId, encoded: Vec<String>) -> Result<()> {
    let (manifest, ..) = admin.manifest(admin.edition(build).await?)?;
    let limits = Limits::of(&manifest);
    let mut messages = Vec::new();
    for (number, text) in encoded.iter().enumerate() {
        let opening = HEXLOWER.decode(text.as_bytes()).ok().and_then(|bytes| Opening::decode(&bytes).ok());
        let opening = opening.filter(|opening| opening.packet.build_tag == build.tag());
        let opening =
            opening.context(ErrorKind::Invalid, format!("item {number} is no opening of build {build}"))?;
        messages.push(counted_message(&opening, &limits));
    }
    let outcomes = admin.payments.queue.enqueue(messages).await;
    outcomes.into_iter().find_map(|outcome| outcome.err()).map_or(Ok(()), |error| Err(error.into()))
}

async fn ask(
    admin: &AdminContext,
    mandate: &Mandate,
    questions: Vec<OrderQuestion>,
) -> Result<Vec<OrderAnswer>> {
    let payer = admin.payer.as_ref().context(ErrorKind::Unavailable, "this node is no payer")?;
    let terms = mandate.terms();
    let transfer = |OrderQuestion { user_id, number, fen }: OrderQuestion| {
        let id = PurseId::of(terms.build, &user_id).order(number);
        Transfer { id, payee: user_id, amount: fen, event: terms.title().to_owned() }
    };
    let transfers: Vec<Transfer> = questions.into_iter().map(transfer).collect();
    let answers = join_all(transfers.iter().map(|transfer| ask_in_time(payer, terms, transfer))).await;
    Ok(answers.into_iter().map(OrderAnswer::from).collect())
}

async fn ask_in_time(payer: &PayerRole, terms: &Terms, transfer: &Transfer) -> Answer {
    let answer = tokio::time::timeout(ANSWERED_WITHIN, payer.ask(terms, transfer)).await;
    answer.unwrap_or_else(|_| Answer::Unknown("it did not answer in time".to_owned()))
}
