//! Checks that a manifest or roster is consistent, before it is signed and when it is loaded.
//!
//! Invariant: in a valid document, every total equals the sum of its parts, to the fen and to the packet.

use std::collections::BTreeMap;

use super::{FileEntry, Manifest, Roster, Signed, SlotEntry, format_for};
use crate::file::file_size;
use crate::id::BatchId;
use crate::limits::{FILE_HOLDERS_MAX, FILE_RECORDS_MAX};
use crate::money::{self, Fen};
use crate::user_limits::PeriodLimits;

const OVERFLOW: &str = "a sum is larger than any budget";

/// Returns this sentence as an error unless the condition holds.
macro_rules! ensure {
    ($holds:expr, $($reason:tt)+) => {
        let is_so: bool = $holds;
        if !is_so {
            return Err(format!($($reason)+));
        }
    };
}

impl Signed for Roster {
    const DOMAIN: &str = "hongbao/roster";

    fn validate(&self) -> Result<(), String> {
        validate_slots(&self.slots)?;
        validate_periods(self.format, &self.period_limits, &self.slots)?;
        ensure!(self.pages.is_sorted_by(|a, b| a.batch < b.batch), "its pages are not in order");
        validate_files(&self.slots, self.files.iter())
    }
}

impl Signed for Manifest {
    const DOMAIN: &str = "hongbao/manifest";

    fn validate(&self) -> Result<(), String> {
        validate_slots(&self.slots)?;
        validate_periods(self.format, &self.period_limits, &self.slots)?;
        validate_files(&self.slots, self.files.iter().map(|file| &file.entry))?;
        self.validate_batches()?;
        self.validate_keys()?;
        for window in &self.windows {
            let slot = self.slots.get(usize::from(window.slot.0));
            let is_within =
                slot.is_some_and(|slot| slot.start_ms <= window.start_ms && window.end_ms <= slot.end_ms);
            ensure!(
                is_within && window.start_ms < window.end_ms,
                "rules are planned for a time outside slot {}",
                window.slot
            );
        }
        let is_part = self.instant.count <= self.count && self.instant.amount_fen <= self.amount_fen;
        ensure!(is_part, "its instantly credited packets exceed the total");
        Ok(())
    }
}

impl Manifest {
    /// Checks that each batch's total is the sum of its parts, and the grand total the sum of the batches.
    fn validate_batches(&self) -> Result<(), String> {
        let mut parts: BTreeMap<BatchId, (u64, Fen)> = BTreeMap::new();
        for file in &self.files {
            let no = file.entry.no;
            let holds = u64::from(file.entry.count);
            let count: u64 = file.batches.iter().map(|part| u64::from(part.count)).sum();
            ensure!(
                count == holds,
                "the batches of file {no} add up to {count} packets, but the file holds {holds}"
            );
            let in_order = file.batches.is_sorted_by(|a, b| a.batch < b.batch);
            ensure!(in_order, "the batches of file {no} are not in order");
            for part in &file.batches {
                let (count, amount) = parts.entry(part.batch).or_default();
                *count += u64::from(part.count);
                *amount = amount.checked_add(part.amount_fen).ok_or(OVERFLOW)?;
            }
        }
        ensure!(self.batches.is_sorted_by(|a, b| a.batch < b.batch), "its batches are not in order");
        for batch in &self.batches {
            let id = batch.batch;
            let planned = batch.count;
            let budget = batch.amount_fen;
            let (count, amount) = parts.remove(&id).unwrap_or_default();
            ensure!(
                (count, amount) == (planned, budget),
                "batch {id} has {planned} packets of {budget} yuan, but its files hold {count} of {amount}"
            );
        }
        ensure!(parts.is_empty(), "its files hold a batch that it does not list");
        self.check_total("batches", self.batches.iter().map(|batch| (batch.count, batch.amount_fen)))
    }

    /// Checks that keys are numbered from 1, none protects more than it may, and together they protect all.
    fn validate_keys(&self) -> Result<(), String> {
        let numbered = self.keys.iter().map(|key| key.key.0).eq(1..=self.key_count);
        ensure!(numbered, "its keys are not numbered from 1 to {}", self.key_count);
        for key in &self.keys {
            let id = key.key;
            let amount = key.amount_fen;
            let most = self.key_budget_fen;
            ensure!(amount <= most, "key {id} protects {amount} yuan, more than {most}");
        }
        self.check_total("keys", self.keys.iter().map(|key| (key.count, key.amount_fen)))
    }

    fn check_total(&self, what: &str, parts: impl Iterator<Item = (u64, Fen)> + Clone) -> Result<(), String> {
        let count = parts.clone().map(|(count, _)| count).try_fold(0, u64::checked_add).ok_or(OVERFLOW)?;
        let amount = money::sum(parts.map(|(_, amount)| amount)).ok_or(OVERFLOW)?;
        let all = self.count;
        let budget = self.amount_fen;
        ensure!(
            (count, amount) == (all, budget),
            "its {what} add up to {count} packets of {amount} yuan, but the total is {all} of {budget}"
        );
        Ok(())
    }
}

fn validate_slots(slots: &[SlotEntry]) -> Result<(), String> {
    for (place, slot) in slots.iter().enumerate() {
        ensure!(usize::from(slot.slot.0) == place, "slot {} is listed at position {place}", slot.slot);
        ensure!(slot.start_ms < slot.end_ms, "slot {} ends before it starts", slot.slot);
    }
    ensure!(slots.is_sorted_by(|a, b| a.end_ms <= b.start_ms), "its slots overlap or are not in order");
    Ok(())
}

fn validate_periods(format: u32, limits: &PeriodLimits, slots: &[SlotEntry]) -> Result<(), String> {
    ensure!(format == format_for(limits), "format {format} does not fit its limits for slots and days");
    let days = if limits.claims_per_day_max.is_some() { slots.len() } else { 0 };
    ensure!(limits.days.len() == days, "it names the days of {} slots, not of {days}", limits.days.len());
    Ok(())
}

fn validate_files<'a>(slots: &[SlotEntry], files: impl Iterator<Item = &'a FileEntry>) -> Result<(), String> {
    let mut counts = vec![0u64; slots.len()];
    for (place, file) in files.enumerate() {
        let no = file.no;
        ensure!(
            u32::try_from(place).is_ok_and(|place| place == no.0),
            "file {no} is listed at position {place}"
        );
        ensure!(file.holders.first() == Some(&file.home), "the first holder of file {no} is not its home");
        ensure!(file.holders.len() <= FILE_HOLDERS_MAX, "file {no} has too many holders");
        let mut zones: Vec<_> = file.holders.iter().map(|holder| holder.zone()).collect();
        zones.sort_unstable();
        ensure!(zones.is_sorted_by(|a, b| a < b), "two holders of file {no} are in the same zone");
        ensure!(file.count <= FILE_RECORDS_MAX, "file {no} holds too many records");
        ensure!(
            file.size_bytes == file_size(file.count),
            "the size of file {no} does not match its record count"
        );
        ensure!(
            usize::from(file.slot.0) < slots.len(),
            "file {no} belongs to slot {}, which does not exist",
            file.slot
        );
        counts[usize::from(file.slot.0)] += u64::from(file.count);
    }
    for (slot, count) in slots.iter().zip(counts) {
        ensure!(
            slot.count == count,
            "slot {} has {} packets, but its files hold {count}",
            slot.slot,
            slot.count
        );
    }
    Ok(())
}
