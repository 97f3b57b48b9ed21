//! Describes the active event and the past ones, from their records, manifests and accounts.
//!
//! Invariants: it reads no row and no purse. An event whose record or manifest is missing is still described,
//! as far as the rest allows.

use std::collections::BTreeMap;

use access::{past, records};
use admin::api::activity::BatchBalances;
use admin::api::history::{
    AmendmentSummary, EventDetails, EventList, EventSummary, Funds, Paid, SponsorFunds, Stage,
};
use admin::error::{Context, ErrorKind, OpError, Result};
use payment::cash::{CashBook, by_hand};
use payment::deletion::{self, Deletion};
use payment::events::is_refunded;
use payment::payout::store;
use ticket::control::{EventRecord, EventState, SlotWindow};
use ticket::edition::Edition;
use ticket::id::{BatchId, BuildId};
use ticket::manifest::Manifest;
use ticket::money::{self, Fen};
use world::Clock;
use world::blocking::off_the_scheduler;

use crate::context::AdminContext;
use crate::event::balances::{self, DAMAGED};
use crate::payouts::reports::store_error;

/// The data that the cluster and this node hold of one event.
struct Known {
    build: BuildId,
    record: Option<EventRecord>,
    manifest: Option<Manifest>,
    deletion: Option<Deletion>,
    batches: BTreeMap<BatchId, BatchBalances>,
}

pub(crate) async fn list(admin: &AdminContext) -> Result<EventList> {
    let active = active_build(admin).await?;
    let mut events = Vec::new();
    for (build, record) in past::builds(&*admin.kv).await? {
        // A manifest can be large, and a summary needs it only in place of the record.
        let manifest = if record.is_none() { manifest(admin, build.into()) } else { None };
        events.push(Known::read(admin, build, record, manifest).await?.summary(admin, active).await?);
    }
    Ok(EventList { events, now_ms: admin.clock.now() })
}

/// Describes the event of one build. `NotFound` if it never began in this cluster.
pub(crate) async fn show(admin: &AdminContext, build: BuildId) -> Result<EventDetails> {
    let active = active_build(admin).await?;
    let found = past::builds(&*admin.kv).await?.into_iter().find(|(known, _)| *known == build);
    let (_, record) = found.ok_or_else(|| OpError::never_activated(build))?;
    let manifest = manifest(admin, record.as_ref().map_or(build.into(), EventRecord::edition));
    let known = Known::read(admin, build, record, manifest).await?;
    Ok(EventDetails {
        summary: known.summary(admin, active).await?,
        slots: known.slots(),
        sponsors: known.sponsors()?,
        amendments: known.amendments(),
        archive: known.deletion.map(|deletion| deletion.record.archive),
        now_ms: admin.clock.now(),
    })
}

async fn active_build(admin: &AdminContext) -> Result<Option<BuildId>> {
    Ok(records::event(&*admin.kv).await?.map(|active| active.record.build))
}

fn manifest(admin: &AdminContext, edition: Edition) -> Option<Manifest> {
    off_the_scheduler(|| admin.store.manifest(edition)).ok().map(|(manifest, ..)| manifest)
}

impl Known {
    async fn read(
        admin: &AdminContext,
        build: BuildId,
        record: Option<EventRecord>,
        manifest: Option<Manifest>,
    ) -> Result<Known> {
        let deletion = deletion::read(&*admin.kv, build).await?;
        let batches = match deletion {
            Some(_) => BTreeMap::new(),
            None => balances::by_batch(&*admin.kv, build).await?,
        };
        Ok(Known { build, record, manifest, deletion, batches })
    }

    async fn summary(&self, admin: &AdminContext, active: Option<BuildId>) -> Result<EventSummary> {
        let names = match (&self.record, &self.manifest) {
            (Some(record), _) => Some((&record.event, &record.scheme, &record.timezone)),
            (None, Some(manifest)) => Some((&manifest.event, &manifest.scheme, &manifest.timezone)),
            (None, None) => None,
        };
        let deleted_name = self.deletion.as_ref().map(|deletion| &deletion.record.event);
        let (funds, paid) = self.money(admin).await?;
        let slots = self.slots();
        Ok(EventSummary {
            event: names.map(|(event, ..)| event).or(deleted_name).cloned(),
            name: self.record.as_ref().map(|record| record.title().to_owned()),
            build: self.build,
            scheme: names.map(|(_, scheme, _)| scheme.clone()),
            timezone: names.map(|(.., timezone)| timezone.clone()).unwrap_or_default(),
            active: active == Some(self.build),
            state: self.stage(admin).await?,
            start_ms: slots.iter().map(|slot| slot.start_ms).min(),
            end_ms: slots.iter().map(|slot| slot.end_ms).max(),
            times_are_planned: self.record.is_none() && self.manifest.is_some(),
            opens_until_ms: self.record.as_ref().and_then(|record| record.opens_until_ms),
            funds,
            paid,
            amendment_count: self.record.as_ref().map_or(0, |record| record.steering.amendments.len()),
        })
    }

    async fn stage(&self, admin: &AdminContext) -> Result<Stage> {
        if let Some(deletion) = &self.deletion {
            return Ok(if deletion.erased_at.is_some() { Stage::Deleted } else { Stage::Deleting });
        }
        let state = self.record.as_ref().map(|record| record.state_at(admin.clock.now()));
        Ok(match state.unwrap_or(EventState::Ended) {
            EventState::Open => Stage::Open,
            EventState::Paused => Stage::Paused,
            EventState::Closed => Stage::Closed,
            EventState::Ended if is_refunded(&*admin.kv, self.build.tag()).await? => Stage::Refunded,
            EventState::Ended => Stage::Ended,
        })
    }

    async fn money(&self, admin: &AdminContext) -> Result<(Funds, Paid)> {
        if let Some(deletion) = &self.deletion {
            let totals = deletion.record.totals;
            let all = BatchBalances {
                funded_fen: totals.funded,
                pending_fen: Fen::default(),
                credited_fen: totals.credited,
                refunded_fen: totals.refunded,
            };
            return Ok((funds(&[all])?, Paid { paid_fen: totals.paid, lapsed_fen: totals.lapsed }));
        }
        let sums = store::sums(&*admin.kv, self.build).await.map_err(store_error)?;
        let batches: Vec<BatchBalances> = self.batches.values().copied().collect();
        let cash = CashBook::read(&*admin.kv, self.build).await?;
        let paid = match cash.paid_by_hand() {
            Some(paid_fen) => Paid { paid_fen, lapsed_fen: by_hand::total(cash.lapsed_by_hand()) },
            None => Paid { paid_fen: sums.paid, lapsed_fen: sums.lapsed },
        };
        Ok((funds(&batches)?, paid))
    }

    fn slots(&self) -> Vec<SlotWindow> {
        if let Some(record) = &self.record {
            return record.slots.clone();
        }
        let planned = self.manifest.iter().flat_map(|manifest| &manifest.slots);
        planned
            .map(|it| SlotWindow {
                slot: it.slot,
                id: it.id.clone(),
                start_ms: it.start_ms,
                end_ms: it.end_ms,
            })
            .collect()
    }

    fn sponsors(&self) -> Result<Vec<SponsorFunds>> {
        let mut sponsors: BTreeMap<u32, (&str, Vec<BatchBalances>)> = BTreeMap::new();
        let manifest = self.manifest.iter().filter(|_| self.deletion.is_none());
        for batch in manifest.flat_map(|manifest| &manifest.batches) {
            let (_, batches) = sponsors.entry(batch.sponsor_id).or_insert((&batch.sponsor, Vec::new()));
            batches.extend(self.batches.get(&batch.batch));
        }
        let mut listed = Vec::new();
        for (sponsor_id, (sponsor, batches)) in sponsors {
            listed.push(SponsorFunds { sponsor_id, sponsor: sponsor.to_owned(), funds: funds(&batches)? });
        }
        Ok(listed)
    }

    fn amendments(&self) -> Vec<AmendmentSummary> {
        let changes = |id| {
            let planned = self.manifest.as_ref()?.amendments.iter().find(|planned| planned.id == id)?;
            Some(planned.changes.clone())
        };
        let in_force = self.record.iter().flat_map(|record| &record.steering.amendments);
        in_force.map(|it| AmendmentSummary { id: it.id, at_ms: it.at_ms, changes: changes(it.id) }).collect()
    }
}

/// Adds up batches. `Unverified` if they have spent more than was funded.
fn funds(batches: &[BatchBalances]) -> Result<Funds> {
    let sum = |field: fn(&BatchBalances) -> Fen| {
        money::sum(batches.iter().map(field)).context(ErrorKind::Unverified, DAMAGED)
    };
    let funded_fen = sum(|batch| batch.funded_fen)?;
    let credited_fen = sum(|batch| batch.credited_fen)?;
    let pending_fen = sum(|batch| batch.pending_fen)?;
    let refunded_fen = sum(|batch| batch.refunded_fen)?;
    let left = [credited_fen, pending_fen, refunded_fen].into_iter().try_fold(funded_fen, Fen::checked_sub);
    let unopened_fen = left.context(ErrorKind::Unverified, DAMAGED)?;
    Ok(Funds { funded_fen, credited_fen, pending_fen, refunded_fen, unopened_fen })
}
