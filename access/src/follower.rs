//! Follows the claims of the files that this node holds. They are read in pages, and watched from there.
//!
//! Invariant: a node is told of no claims beyond its own files' pages, however many other nodes there are.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use futures_util::future::select_all;
use futures_util::stream::{self, BoxStream, SelectAll};
use futures_util::{FutureExt, StreamExt};
use kvsvr::api::{Kv, KvError, Watch, WatchBatch, WatchEnd, WatchEvent};
use ticket::claims::SlotClaims;
use ticket::control::{ClaimPlace, ClaimRecord, file_claims_prefix};
use ticket::id::{BuildId, FileNo, SlotNo};

use crate::records::{KV_TIMEOUT, RecordError, file_claims};

/// Time that reading the claims may take for each file, beyond that of one call.
const TIME_PER_FILE: Duration = Duration::from_millis(10);

type Batches = BoxStream<'static, Result<WatchBatch, WatchEnd>>;

pub(crate) struct Follower {
    build: BuildId,
    slots: BTreeMap<SlotNo, Followed>,
}

struct Followed {
    claims: SlotClaims,
    /// One watch for each run of consecutive files.
    watches: SelectAll<Batches>,
}

/// Turns a watch into a stream that keeps its pending call. A cancelled call would reconnect, and a busy
/// driver would cancel each one before its answer arrived.
fn batches(watch: Box<dyn Watch>) -> Batches {
    stream::unfold(watch, async |mut watch| Some((watch.next().await, watch))).boxed()
}

/// Joins ascending numbers into runs without a gap.
fn runs(files: impl IntoIterator<Item = FileNo>) -> Vec<RangeInclusive<FileNo>> {
    let mut runs: Vec<RangeInclusive<FileNo>> = Vec::new();
    for file in files {
        match runs.last_mut().filter(|run| run.end().0 + 1 == file.0) {
            Some(run) => *run = *run.start()..=file,
            None => runs.push(file..=file),
        }
    }
    runs
}

impl Follower {
    /// Follows `build`, of which nothing is loaded yet.
    pub fn new(build: BuildId) -> Follower {
        Follower { build, slots: BTreeMap::new() }
    }

    pub fn claims(&self, slot: SlotNo) -> Option<&SlotClaims> {
        self.slots.get(&slot).map(|followed| &followed.claims)
    }

    /// Stops following all other slots.
    pub fn retain(&mut self, slots: &[SlotNo]) {
        self.slots.retain(|slot, _| slots.contains(slot));
    }

    /// Begins to follow these files of a slot, whose lengths are given, unless the slot is followed.
    pub async fn load(
        &mut self,
        kv: &dyn Kv,
        slot: SlotNo,
        files: impl Iterator<Item = (FileNo, u32)>,
    ) -> Result<(), RecordError> {
        if self.slots.contains_key(&slot) {
            return Ok(());
        }
        let build = self.build;
        let files: BTreeMap<FileNo, u32> = files.collect();
        let within =
            KV_TIMEOUT + TIME_PER_FILE * u32::try_from(files.len()).expect("files have 32-bit numbers");
        let read = tokio::time::timeout(within, file_claims(kv, (build, slot), &files)).await;
        let late =
            |_| KvError::Unavailable(format!("the claims were not read within {} ms", within.as_millis()));
        let (claims, Some(revision)) = read.map_err(late)?? else { return Ok(()) };
        let watch = |run: RangeInclusive<FileNo>| {
            let first = file_claims_prefix(build, slot, *run.start());
            let end = file_claims_prefix(build, slot, FileNo(run.end().0 + 1));
            batches(kv.watch_between(first.as_bytes(), end.as_bytes(), revision + 1))
        };
        let watches = runs(files.into_keys()).into_iter().map(watch).collect();
        self.slots.insert(slot, Followed { claims, watches });
        Ok(())
    }

    /// Adds a claim that the store has just shown.
    pub fn add(&mut self, place: ClaimPlace, record: &ClaimRecord) {
        if let Some(followed) = self.slots.get_mut(&place.slot) {
            followed.claims.claim(place, record);
        }
    }

    /// Waits for other nodes' claims and applies them. This is cancel-safe.
    pub async fn follow(&mut self) {
        if self.slots.is_empty() {
            return std::future::pending().await;
        }
        let watched =
            self.slots.iter_mut().map(|(slot, it)| it.watches.next().map(move |batch| (*slot, batch)));
        let ((slot, batch), ..) = select_all(watched).await;
        let batch = batch.expect("the streams have no end").map_err(|end| end.to_string());
        if let Err(why) = batch.and_then(|batch| self.take_in(slot, &batch)) {
            tracing::warn!(%slot, why, "cannot follow the slot's claims; reloading them");
            self.slots.remove(&slot);
        }
    }

    /// Takes in the claims of others that have arrived.
    pub fn catch_up(&mut self) {
        while self.follow().now_or_never().is_some() {}
    }

    fn take_in(&mut self, slot: SlotNo, batch: &WatchBatch) -> Result<(), String> {
        let claims = &mut self.slots.get_mut(&slot).expect("its watch has answered").claims;
        for event in &batch.events {
            let WatchEvent::Put(pair) = event else { return Err("a claim was deleted".to_owned()) };
            let added = claims.add_pair(self.build, &String::from_utf8_lossy(&pair.key), &pair.value);
            added.map_err(|error| error.to_string())?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use kvsvr::testing::LocalKv;

    use super::*;
    use crate::testkit::BUILD;

    const SLOT: SlotNo = SlotNo(0);

    /// Watch that takes a round trip to say that it is over.
    struct Far;

    #[async_trait::async_trait]
    impl Watch for Far {
        async fn next(&mut self) -> Result<WatchBatch, WatchEnd> {
            tokio::time::sleep(Duration::from_millis(20)).await;
            Err(WatchEnd::Compacted { revision: 1 })
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_watch_gets_its_answer_although_nobody_waits_for_it() {
        let mut follower = Follower::new(BUILD);
        let watches = [batches(Box::new(Far))].into_iter().collect();
        follower.slots.insert(SLOT, Followed { claims: SlotClaims::new(SLOT, []), watches });
        for _ in 0..6 {
            follower.catch_up();
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        assert!(follower.claims(SLOT).is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_follows_the_claims_of_its_own_files_and_not_those_of_others() {
        let kv = LocalKv::new(1);
        let place = |file, from| ClaimPlace { slot: SLOT, file: FileNo(file), from, generation: 0 };
        let claim = async |file, from| {
            let to = from + 1;
            let record = format!(
                r#"{{"format":1,"node":"b1","boot_epoch":1,"zone_epoch":0,"to":{to},"held":1,"at_ms":0}}"#
            );
            kv.put(place(file, from).key(BUILD).as_bytes(), record.as_bytes()).await.expect("put");
        };
        let own = [9, 10, 11, 250];
        let all = || own.into_iter().chain([120]);
        let mut follower = Follower::new(BUILD);
        for from in 0..2 {
            for file in all() {
                claim(file, from).await;
            }
            follower.load(&kv, SLOT, own.into_iter().map(|file| (FileNo(file), 5))).await.expect("read");
        }
        follower.catch_up();
        let claims = follower.claims(SLOT).expect("followed");
        for from in 0..2 {
            let known: Vec<u32> =
                all().filter(|file| claims.claimant(place(*file, from)).is_some()).collect();
            assert_eq!(known, own);
        }
    }
}
