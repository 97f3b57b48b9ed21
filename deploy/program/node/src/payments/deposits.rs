//! Makes the sponsors' deposits follow the plan in force.
//!
//! The switch is one write to the system group, and the deposits lie in the data groups. So they are booked
//! afterwards: by the node that switched, and by every control node until a record says that it is done.
//! Settlers wait for that record, so no batch spends money before its deposit is in the books.
//!
//! Invariant: each booking names its switch, so a delayed one never undoes a later one.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use access::mirror::Records;
use access::node::AccessNode;
use access::records::{self, Update, Versioned};
use admin::error::{ErrorKind, OpError, Result};
use kvsvr::api::Kv;
use payment::deletion::booked_key;
use payment::fund;
use payment::refund::accounts;
use serde::{Deserialize, Serialize};
use ticket::amendment::{Amendment, Edition};
use ticket::control::{EventRecord, EventState, FORMAT};
use ticket::id::BatchId;
use world::blocking::off_the_scheduler;
use world::{Clock, UnixMs};

use crate::files::store::TicketStore;
use crate::payouts::balances::Bookkeeper;

const LOOK_EVERY: Duration = Duration::from_secs(2);
/// Attempts while other nodes record earlier switches.
const ATTEMPTS_MAX: u32 = 8;

/// The switch up to which a build's deposits are booked.
#[derive(Default, Serialize, Deserialize)]
struct Booked {
    format: u32,
    switch: u64,
    /// Amendments that had been taken back by then.
    #[serde(default)]
    withdrawn: usize,
}

/// Returns true unless the records show that the deposits of the event's edition are booked.
pub(crate) fn are_awaited(records: &Records, event: &EventRecord) -> bool {
    let booked = records.get::<Booked>(&booked_key(event.build)).ok().flatten();
    booked.unwrap_or_default().record.switch < event.steering.switches()
}

/// Books the event's edition in the batches' accounts, and in the sponsors'.
pub(crate) async fn book_all(
    kv: &dyn Kv,
    store: &TicketStore,
    event: &EventRecord,
    now: UnixMs,
) -> Result<()> {
    book(kv, store, event).await?;
    Bookkeeper { kv, plans: store, now }.follow(event.build).await
}

/// Books the deposits of the event's edition, unless that is done.
async fn book(kv: &dyn Kv, store: &TicketStore, event: &EventRecord) -> Result<()> {
    let switch = event.steering.switches();
    let decide = |seen: Option<Versioned<Booked>>| async move {
        let before = seen.unwrap_or_default().record;
        if switch <= before.switch {
            return Ok(Update::Keep(()));
        }
        adjust(kv, store, event, &before).await?;
        let booked = Booked { format: FORMAT, switch, withdrawn: event.steering.withdrawn.len() };
        Ok(Update::write(booked, ()))
    };
    let contended = || OpError::new(ErrorKind::Conflict, "other nodes are still booking earlier amendments");
    records::update(kv, &booked_key(event.build), ATTEMPTS_MAX, decide, contended).await
}

async fn adjust(kv: &dyn Kv, store: &TicketStore, event: &EventRecord, before: &Booked) -> Result<()> {
    let load =
        |edition: Edition| off_the_scheduler(|| store.manifest(edition)).map(|(manifest, ..)| manifest);
    let manifest = load(event.edition())?;
    let mut batches: BTreeSet<BatchId> = manifest.amendments.iter().flat_map(funded_by).collect();
    for id in event.steering.withdrawn.iter().skip(before.withdrawn) {
        match load(Edition { build: event.build, amendment: Some(*id) }) {
            Ok(withdrawn) => batches.extend(withdrawn.amendment().into_iter().flat_map(funded_by)),
            // After a restore, no node may have that manifest. Any batch in the books may then be affected.
            Err(_) if event.steering.restored_ms.is_some() => {
                let (books, _) = accounts(kv, event.build.tag()).await?;
                batches.extend(books.iter().map(|(account, _)| account.batch));
            }
            Err(error) => return Err(error),
        }
    }
    Ok(fund::adjust(kv, &manifest, batches, event.steering.switches()).await?)
}

fn funded_by(amendment: &Amendment) -> impl Iterator<Item = BatchId> {
    let changes = &amendment.changes;
    let moved = changes.moves.iter().flat_map(|moved| [moved.from, moved.to]);
    changes.deposits.iter().map(|deposit| deposit.batch).chain(moved)
}

/// Books the deposits whenever an event has begun, or its plan was switched. Never returns.
pub(crate) async fn keep_booked(
    clock: Arc<dyn Clock>,
    (kv, store, access): (Arc<dyn Kv>, Arc<TicketStore>, Arc<AccessNode>),
) {
    let mut done = None;
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        let Some(event) = access.event() else { continue };
        let state = Some((event.build, event.steering.switches()));
        if event.state == EventState::Ended || done == state {
            continue;
        }
        match Box::pin(book_all(&*kv, &store, &event, clock.now())).await {
            Ok(()) => done = state,
            Err(error) => {
                tracing::warn!(%error, "cannot book the plan's deposits, so settlement may wait; retrying")
            }
        }
    }
}
