//! Makes the sponsors' deposits follow the plan in force.
//!
//! The switch is one write to the system group, and the deposits lie in the data groups. So they are booked
//! afterwards: by the node that switched, and by every control node until a record says that it is done.
//!
//! Invariant: each booking names its switch, so a delayed one never undoes a later one.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use access::node::AccessNode;
use access::records;
use admin::error::Result;
use kvsvr::api::Kv;
use payment::deletion::booked_key;
use payment::fund;
use serde::{Deserialize, Serialize};
use ticket::amendment::{Amendment, Edition};
use ticket::control::{EventRecord, FORMAT};
use ticket::id::BatchId;
use world::blocking::off_the_scheduler;

use crate::files::store::TicketStore;

const LOOK_EVERY: Duration = Duration::from_secs(2);

/// The switch up to which a build's deposits are booked.
#[derive(Serialize, Deserialize)]
struct Booked {
    format: u32,
    switch: u64,
}

/// Books the deposits of the event's edition, unless that is done.
pub(crate) async fn book(kv: &dyn Kv, store: &TicketStore, event: &EventRecord) -> Result<()> {
    let switch = event.steering.switches();
    let key = booked_key(event.build);
    let seen = records::get::<Booked>(kv, &key).await?;
    if switch <= seen.as_ref().map_or(0, |seen| seen.record.switch) {
        return Ok(());
    }
    let load =
        |edition: Edition| off_the_scheduler(|| store.manifest(edition)).map(|(manifest, ..)| manifest);
    let manifest = load(event.edition())?;
    let mut batches: BTreeSet<BatchId> = manifest.amendments.iter().flat_map(funded_by).collect();
    for id in &event.steering.withdrawn {
        let withdrawn = load(Edition { build: event.build, amendment: Some(*id) })?;
        batches.extend(withdrawn.amendment().into_iter().flat_map(funded_by));
    }
    fund::adjust(kv, &manifest, batches, switch).await?;
    // If another node wrote it meanwhile, the next look tells for which switch.
    let booked = Booked { format: FORMAT, switch };
    records::compare_and_set(kv, &key, seen.map(|seen| seen.revision), &booked, Vec::new()).await?;
    Ok(())
}

fn funded_by(amendment: &Amendment) -> impl Iterator<Item = BatchId> {
    amendment.changes.deposits.iter().map(|deposit| deposit.batch)
}

/// Books the deposits whenever the active event's plan was switched. Never returns.
pub(crate) async fn keep_booked((kv, store, access): (Arc<dyn Kv>, Arc<TicketStore>, Arc<AccessNode>)) {
    let mut done = None;
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        let Some(event) = access.event() else { continue };
        let state = Some((event.build, event.steering.switches()));
        if event.steering.switches() == 0 || done == state {
            continue;
        }
        match book(&*kv, &store, &event).await {
            Ok(()) => done = state,
            Err(error) => tracing::info!(%error, "cannot book an amendment's deposits; retrying"),
        }
    }
}
