//! Copies to the store what people have changed without waiting for it: holds, revocations, and the event's course.
//!
//! Such a step goes to the cluster alone, and moves its journal of commands. The treasury copies the changed records
//! within seconds, and whoever moves money copies them first.
//!
//! Invariant: the logged controls are never older than a snapshot that the store lists.
//!
//! Not here: putting them into a restored cluster (`node::cluster::snapshot`).

use std::collections::BTreeMap;

use access::records;
use futures_util::future::{BoxFuture, try_join_all};
use kvsvr::api::Kv;
use payment::payout::log::PayoutLog;
use payment::payout::mandate::{self, Pause};
use payment::payout::{carried, lasting, store};
use payment::records::StoreFault;
use payment::{balance, restored};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use ticket::control::{
    EVENT_KEY, EventRecord, ISSUER_PREFIX, KEY_LIST_PREFIX, NAME_KEY, PAST_PREFIX, RESOURCES_KEY,
    REVOKED_KEY, SESSIONS_KEY, decode, encode, key_list_key, past_key,
};
use ticket::id::BuildId;
use ticket::keys::endorsement::ENDORSEMENT_PREFIX;
use world::mutant::{Mutant, armed};

use super::salts::SALTS_KEY;
use super::store::Store;
use super::tree::Base64;
use crate::error::{Context, ErrorKind, OpError, Result};
use crate::retry::rereading;

const NOTE: &str = "controls";
// The modules that own these records use the store. A test in `node` compares their keys with these.
const JOURNAL_KEY: &str = "hongbao/journal";
const PEOPLE_PREFIX: &str = "hongbao/people/";
const DELAY_PREFIX: &str = "hongbao/delay/";
const PASSKEY_PREFIX: &str = "hongbao/passkey/";
const APPROVAL_PREFIX: &str = "hongbao/approval/";
/// The record of the cluster's level.
pub const LEVEL_KEY: &str = "hongbao/level";
/// The cluster's level from which every treasury can read a hold that carries over.
const CARRIED_FROM_LEVEL: u32 = 5;
/// The beginning of the records that name a withdrawn recovery key and its successor.
pub const WITHDRAWN_PREFIX: &str = "hongbao/withdrawn/";

/// The records that a restored cluster gets in place of its snapshot's, by the beginnings of their keys.
pub const REPLACED: [&str; 7] =
    [PEOPLE_PREFIX, DELAY_PREFIX, REVOKED_KEY, SALTS_KEY, SESSIONS_KEY, RESOURCES_KEY, lasting::PREFIX];
/// The records that it gets if its snapshot lacks them. With these, it can verify the later journals of issue, and
/// knows the sponsors' balances.
pub const ADDED: [&str; 6] =
    [ISSUER_PREFIX, ENDORSEMENT_PREFIX, NAME_KEY, PASSKEY_PREFIX, WITHDRAWN_PREFIX, balance::PREFIX];
/// The records that a restore has rules of its own for.
const JUDGED: [&str; 4] = [EVENT_KEY, PAST_PREFIX, KEY_LIST_PREFIX, APPROVAL_PREFIX];

/// Some of a cluster's records, at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Controls {
    cluster: String,
    /// The length of that cluster's journal of commands.
    pub journal_entries: u64,
    pub records: BTreeMap<String, Base64>,
    /// The builds whose payouts are paused; `None` if release 0.4.0 has logged them.
    #[serde(default)]
    pub pauses: Option<BTreeMap<BuildId, Pause>>,
}

/// The occasion on which the records are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Look {
    /// Only if a command has run since they were logged.
    AfterCommands,
    /// In any case, because nodes change some of them too.
    Always,
    /// In any case, and with the holds, whose last entry in the journal may be missing.
    WithHolds,
}

impl Controls {
    /// Returns the controls that were last logged.
    pub fn logged(store: &Store) -> Result<Controls> {
        Ok(store.listed(NOTE)?.into_values().next().unwrap_or_default())
    }

    /// Returns the logged controls for a restored cluster, with every salt of the store. The one in force, which this
    /// process then uses too, excludes the logged revocations.
    pub async fn to_restore(store: &Store) -> Result<Controls> {
        let mut controls = Controls::logged(store)?;
        let (logged, revoked) = (controls.get(SALTS_KEY)?, controls.get(REVOKED_KEY)?);
        let salts =
            store.site.vault.restore_salts(&logged.unwrap_or_default(), &revoked.unwrap_or_default()).await?;
        if salts.newest().is_some() {
            controls.records.insert(SALTS_KEY.to_owned(), Base64(encode(&salts)));
        }
        Ok(controls)
    }

    /// Returns them as later than every snapshot that the store lists, also one that another cluster has saved.
    pub fn as_latest(&self) -> Controls {
        Controls { journal_entries: u64::MAX, ..self.clone() }
    }

    pub fn get<T: DeserializeOwned>(&self, key: &str) -> Result<Option<T>> {
        let decoded = self.records.get(key).map(|value| decode(key, &value.0)).transpose();
        decoded.context(ErrorKind::Unverified, "reading the backup store")
    }

    pub fn active_event(&self) -> Result<Option<EventRecord>> {
        self.get(EVENT_KEY)
    }

    pub fn has_event(&self, build: BuildId) -> bool {
        matches!(self.event_of(build), Ok(Some(_)))
    }

    /// Returns the event of a build, whether it was the active one or a past one.
    pub fn event_of(&self, build: BuildId) -> Result<Option<EventRecord>> {
        match self.active_event()? {
            Some(active) if active.build == build => Ok(Some(active)),
            _ => self.get(&past_key(build)),
        }
    }
}

/// Reads the length of the cluster's journal of commands.
pub async fn journal_entries(kv: &dyn Kv) -> Result<u64> {
    #[derive(Deserialize)]
    struct Head {
        next: u64,
    }
    let Some(pair) = kv.get(JOURNAL_KEY.as_bytes()).await? else { return Ok(0) };
    let head: Head =
        serde_json::from_slice(&pair.value).context(ErrorKind::Unverified, "reading the journal")?;
    Ok(head.next)
}

/// Logs the cluster's controls and holds, if they have changed.
pub fn keep<'a>(store: &'a Store, kv: &'a dyn Kv, look: Look) -> BoxFuture<'a, Result<()>> {
    Box::pin(rereading(move || async move {
        let mut seen = store.controls_seen.lock().await;
        // It is read first, so that a command which runs meanwhile is found the next time.
        let journal_entries = journal_entries(kv).await?;
        if look == Look::AfterCommands && *seen == Some(journal_entries) {
            return Ok(());
        }
        store.refresh().await?;
        store.check_owner()?;
        let logged = Controls::logged(store)?;
        let is_own = logged.cluster == store.cluster();
        if look == Look::WithHolds || !is_own || logged.journal_entries < journal_entries {
            sweep_holds(store, kv).await?;
        }
        let prefixes = REPLACED.iter().chain(&ADDED).chain(&JUDGED);
        let ranges = try_join_all(prefixes.map(|prefix| kv.range(prefix.as_bytes()))).await?;
        let pairs = ranges.into_iter().flat_map(|range| range.pairs);
        let records =
            pairs.map(|pair| (String::from_utf8_lossy(&pair.key).into_owned(), Base64(pair.value.to_vec())));
        let cluster = store.cluster().to_owned();
        let mandates =
            mandate::read_all(kv).await.map_err(|error| OpError::repeatable("reading the pauses", error))?;
        let pauses =
            mandates.into_iter().filter_map(|mandate| Some((mandate.terms().build, mandate.paused?)));
        let pauses = Some(pauses.collect());
        let mut current = Controls { cluster, journal_entries, records: records.collect(), pauses };
        for restored in restored::read_all(kv).await?.iter().filter(|restored| restored.is_behind()) {
            current.inherit(&logged, restored.build)?;
        }
        let latest = Controls::logged(store)?;
        let is_outdated = latest.cluster == current.cluster && journal_entries < latest.journal_entries;
        if !is_outdated {
            match store.set(NOTE, &current).await {
                // Another machine has logged them at the same moment.
                Err(error) if error.is_transient() && Controls::logged(store)?.covers(&current) => {}
                set => set?,
            }
        }
        *seen = Some(journal_entries);
        Ok(())
    }))
}

impl Controls {
    /// Keeps the lost cluster's event and revoked keys of a build that has yet to catch up with them.
    fn inherit(&mut self, logged: &Controls, build: BuildId) -> Result<()> {
        let is_active = |controls: &Controls| {
            Ok::<_, OpError>(
                controls.get::<EventRecord>(EVENT_KEY)?.is_some_and(|event| event.build == build),
            )
        };
        let key_in = |is_active| if is_active { EVENT_KEY.to_owned() } else { past_key(build) };
        let event = (key_in(is_active(logged)?), key_in(is_active(self)?));
        for (from, to) in [event, (key_list_key(build), key_list_key(build))] {
            self.records.extend(logged.records.get(&from).map(|value| (to, value.clone())));
        }
        if let Some(pause) = logged.pauses.as_ref().and_then(|pauses| pauses.get(&build)) {
            self.pauses.get_or_insert_default().entry(build).or_insert_with(|| pause.clone());
        }
        Ok(())
    }

    fn covers(&self, other: &Controls) -> bool {
        self.cluster == other.cluster && self.journal_entries >= other.journal_entries
    }
}

/// Returns true once the payout log may have holds that carry over. Until then only snapshots keep them.
async fn logs_carried_holds(kv: &dyn Kv) -> Result<bool> {
    has_level(kv, CARRIED_FROM_LEVEL).await
}

/// Returns true once all nodes have reached a level.
pub async fn has_level(kv: &dyn Kv, level: u32) -> Result<bool> {
    #[derive(Deserialize)]
    struct Stored {
        level: u32,
    }
    let stored = records::get::<Stored>(kv, LEVEL_KEY).await?;
    Ok(stored.is_some_and(|stored| stored.record.level >= level))
}

async fn sweep_holds(store: &Store, kv: &dyn Kv) -> Result<()> {
    if armed(Mutant::HoldsNotLogged) {
        return Ok(());
    }
    let events = records::events(kv).await?;
    let settled = store.snapshots()?.into_iter().next().map(|newest| newest.settled).unwrap_or_default();
    for stored in store.builds()? {
        if settled.contains(&stored.build) || events.iter().all(|event| event.record.build != stored.build) {
            continue;
        }
        let unread = |error| OpError::repeatable("reading the holds", error);
        let reviews = store::all_reviews(kv, stored.build).await.map_err(unread)?;
        if !reviews.is_empty() {
            let records = store.records(stored.build);
            match records.refresh().await {
                // That event moves no money, and must not stop the others.
                Err(error) if error.fault() == Some(StoreFault::Damaged) => continue,
                read => read?,
            }
            let log = PayoutLog::of(records);
            log.keep_swept(reviews).await?;
            if logs_carried_holds(kv).await? {
                for decision in carried::made_in(kv, stored.build).await.map_err(unread)? {
                    log.keep_reviews(decision).await?;
                }
            }
        }
    }
    Ok(())
}
