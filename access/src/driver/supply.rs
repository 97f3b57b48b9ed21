//! The part of the driver that claims records to meet demand, one claim at a time. Records are read before
//! they are claimed. A claim whose outcome is unknown is sent again.
//!
//! Invariant: no claim is decided while the outcome of the last one is unknown.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ticket::claims::FreeRange;
use ticket::control::{ClaimRecord, SlotWindow};
use ticket::file::{CheckedFile, FileError, RecordRange};
use ticket::id::{FileNo, SlotNo};
use ticket::manifest::FileEntry;
use world::disk::Disk;
use world::mutant::{Mutant, armed};

use super::{Driver, Pending, Serving, SlotProgress};
use crate::claim::{Decision, Situation, intent, keeps_stock, lead_ms, next};
use crate::claimer::{ClaimOutcome, claim};
use crate::deployed::build_dir;
use crate::shelf::ShelfRange;
use world::blocking::off_the_scheduler;

/// A slot's claims are read this long before it starts.
const LOAD_AHEAD_MS: u64 = 3_000;

impl Serving {
    /// Reads a range before it is claimed. The first read of a file verifies the whole file.
    fn read(
        &mut self,
        (disk, data_dir): (&dyn Disk, &Path),
        entry: &FileEntry,
        range: Range<u32>,
    ) -> Result<RecordRange, FileError> {
        if !self.checked.contains_key(&entry.no) {
            let path = entry.path_in(&build_dir(data_dir, self.roster.build));
            self.checked.insert(entry.no, CheckedFile::check(disk, &path, entry)?);
        }
        let read = self.checked[&entry.no].read(disk, range);
        if read.is_err() {
            // It was changed since: look at all of it again.
            self.checked.remove(&entry.no);
        }
        read
    }
}

impl Driver {
    /// Claims records to meet the demand. Returns the time until the next decision.
    pub(super) async fn supply(&mut self) -> Result<Duration, String> {
        self.load_claims().await?;
        if self.is_outdated {
            // The next look wakes the driver.
            return Ok(self.config.poll);
        }
        if self.pending.is_none() {
            let (decision, pause) = self.decide();
            self.issuer.demand.set_claimable_at(decision.claimable_at);
            let Some(target) = decision.target else { return Ok(pause) };
            self.prepare(target);
        }
        self.send_claim().await?;
        Ok(Duration::ZERO)
    }

    async fn load_claims(&mut self) -> Result<(), String> {
        let now = self.clock.now();
        let Some(serving) = &mut self.serving else { return Ok(()) };
        // Else a node far from the leader asks for what is taken, again and again.
        serving.follower.catch_up();
        let is_near =
            |slot: &&SlotWindow| slot.start_ms.0.saturating_sub(LOAD_AHEAD_MS) <= now.0 && now < slot.end_ms;
        let near: Vec<SlotNo> =
            serving.snapshot.event.slots.iter().filter(is_near).map(|it| it.slot).collect();
        serving.follower.retain(&near);
        for slot in near {
            let Some(held) = serving.holdings.get(&slot) else { continue };
            let files = held.files.iter().map(|file| (file.entry.no, file.entry.count));
            serving.follower.load(&*self.kv, slot, files).await.map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    /// Returns the next claim, if any, and the time until the next decision.
    fn decide(&mut self) -> (Decision, Duration) {
        let nothing = (Decision { target: None, claimable_at: None }, self.config.poll);
        let Some(window) = self.running().cloned() else {
            self.progress.meter.pause();
            return nothing;
        };
        let Some(serving) = self.serving.as_ref() else { return nothing };
        let Some(files) = serving.holdings.get(&window.slot) else { return nothing };
        let Some(claims) = serving.follower.claims(window.slot) else { return nothing };
        let is_out = self.state.failed_over || serving.snapshot.journal.fault().is_some();
        if is_out || !self.knows_files_of(window.slot) {
            self.progress.meter.pause();
            // This node issues nothing now, so the others get its stock.
            if is_out && self.store_answers() {
                self.close(|_| true);
            }
            return nothing;
        }
        if self.progress.slot != window.slot {
            self.progress = SlotProgress { slot: window.slot, ..SlotProgress::default() };
        }
        let now = self.clock.now();
        let lead_ms = lead_ms(&window, files.homes, self.round_trips);
        let uptime_ms = u64::try_from(self.clock.uptime().as_millis()).unwrap_or(u64::MAX);
        // Withheld records use up the stock as well, and must not crowd out the other sponsors' packets.
        let wanted = self.issuer.counters.eligible() + self.state.withheld(window.slot);
        let demand = self.progress.meter.read(uptime_ms, wanted, lead_ms);
        let Some(pace) = serving.snapshot.terms.paces.get(&window.slot) else { return nothing };
        let share = pace.share(now);
        let situation = Situation {
            files,
            pace,
            claims,
            faulty: &self.faults.keys().copied().collect::<BTreeSet<FileNo>>(),
            lead_ms,
            round_trips: self.round_trips,
            demand,
            quota_per_s: serving.snapshot.terms.quota_per_s,
            ready: self.state.shelf.iter().map(|range| range.ready(share)).sum(),
            ahead: self.state.shelf.iter().map(|range| range.ahead(share)).sum(),
            claims_made: self.progress.claims_made,
            now,
        };
        let decision = next(&situation);
        if demand > 0 || keeps_stock(&situation) {
            let claimable_in = decision.claimable_at.map_or(Duration::MAX, |at| at.since(now));
            let pause = Duration::from_millis(lead_ms / 4).min(self.config.poll);
            return (decision, if claimable_in.is_zero() { pause } else { pause.min(claimable_in) });
        }
        // No user has asked for two leads, so return the stock to other nodes. If the store is unreachable
        // they could not claim it, so keep it.
        if self.store_answers() && !armed(Mutant::ClaimAllDue) {
            self.close(|_| true);
        }
        (decision, self.config.poll)
    }

    /// Reads the target records. A file that cannot be read is not claimed from.
    fn prepare(&mut self, target: FreeRange) {
        let unissued = self.state.shelf.iter().map(|range| range.to - range.position()).sum();
        let intent = intent(self.config.node, target, unissued, &self.view, self.clock.now());
        let Some(serving) = &mut self.serving else { return };
        let files = serving.holdings.get(&target.place.slot);
        let file = files.and_then(|slot| slot.files.iter().find(|file| file.entry.no == target.place.file));
        let (Some(mut intent), Some(file)) = (intent, file.cloned()) else { return };
        // Read after `unissued`, so that a record that is withheld in between never counts as given.
        intent.record.withheld = self.state.withheld(target.place.slot);
        let at = (&*self.disk, &*self.config.data_dir);
        match off_the_scheduler(|| serving.read(at, &file.entry, target.place.from..target.to)) {
            Ok(records) => self.pending = Some(Pending { intent, file, records, is_in_doubt: false }),
            Err(error) => {
                tracing::error!(slot = %target.place.slot, file = %target.place.file, %error, "cannot read a ticket file; its packets are not claimed");
                self.faults.insert(target.place.file, error.to_string());
            }
        }
    }

    pub(super) async fn send_claim(&mut self) -> Result<(), String> {
        let Some(pending) = &mut self.pending else { return Ok(()) };
        let slot = pending.intent.place.slot;
        let is_in_doubt = std::mem::replace(&mut pending.is_in_doubt, true);
        let sent_at = self.clock.uptime();
        let outcome = claim(&*self.kv, &pending.intent, is_in_doubt).await;
        if let ClaimOutcome::Mine(_) | ClaimOutcome::Theirs(_) = outcome {
            let took = self.clock.uptime().saturating_sub(sent_at);
            self.round_trips.add(u64::try_from(took.as_millis()).unwrap_or(u64::MAX), self.clock.now());
        }
        self.issuer.counters.claimed(&outcome);
        if let ClaimOutcome::Unknown(reason) = outcome {
            if armed(Mutant::RequestedLength) {
                self.pending = None;
                self.progress.claims_made += 1;
            }
            return Err(format!("the outcome of a claim in slot {slot} is not known yet: {reason}"));
        }
        let Some(pending) = self.pending.take() else { return Ok(()) };
        match outcome {
            ClaimOutcome::Mine(record) => self.own(pending, &record),
            ClaimOutcome::Theirs(record) => self.note_claim(&pending, &record),
            ClaimOutcome::Outdated => {
                self.is_outdated = true;
                let outdated = format!(
                    "cannot claim packets of slot {slot}: the event, the zone or the boot record changed"
                );
                return self.store_answers().then_some(()).ok_or(outdated);
            }
            ClaimOutcome::NotMade(reason) | ClaimOutcome::Unknown(reason) => {
                // The store is in trouble: look before the next one.
                self.is_outdated = true;
                return Err(format!("cannot claim packets of slot {slot}: {reason}"));
            }
        }
        Ok(())
    }

    fn note_claim(&mut self, pending: &Pending, record: &ClaimRecord) {
        let serving = self.serving.as_mut();
        if let Some(serving) = serving.filter(|serving| serving.roster.build == pending.intent.build) {
            serving.follower.add(pending.intent.place, record);
        }
    }

    fn own(&mut self, pending: Pending, record: &ClaimRecord) {
        self.note_claim(&pending, record);
        let Pending { intent, file, records, .. } = pending;
        let place = intent.place;
        let build = intent.build;
        let current = self.serving.as_ref().map(|serving| serving.roster.build);
        if (current, self.state.boot_epoch) != (Some(build), Some(record.boot_epoch)) {
            // It was sent for an earlier build, whose files are not read any more.
            return self.returns.add(build, place, place.from, 0, self.clock.now());
        }
        self.progress.claims_made += 1;
        // The store decides the length. It equals the requested one, because no other claim is sent while one
        // is in doubt. If a stolen certificate wrote a different length, the clamp still issues only records
        // that this node owns and has read.
        let to = record.to.clamp(place.from + 1, intent.record.to);
        tracing::debug!(slot = %place.slot, file = %place.file, from = place.from, to, "claimed");
        self.progress.last = Some((place, to));
        self.state.shelf.push(Arc::new(ShelfRange::new(place, to, &file, records)));
    }
}
