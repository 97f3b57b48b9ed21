//! Checks that a manifest or roster is consistent, before it is signed and when it is loaded.
//!
//! Invariant: in a valid document, every total equals the sum of its parts, to the fen and to the packet. In an
//! amended one, no batch can hand out more than was funded.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    FileEntry, MANIFEST_FORMAT_AMENDED, MANIFEST_FORMAT_CAMPAIGN, MANIFEST_FORMAT_EXTENDED_BRAND, Manifest,
    Roster, Signed, SlotEntry, format_for,
};
use crate::amendment::{AMENDMENTS_MAX, Packets};
use crate::campaign::Campaign;
use crate::id::{BatchId, SlotNo};
use crate::limits::{FILE_HOLDERS_MAX, FILE_RECORDS_MAX, file_size};
use crate::money::{self, Fen};
use crate::user_limits::PeriodLimits;

const OVERFLOW: &str = "a sum is larger than any budget";
const CARRIED: &str = "it carries over packets that its files do not hold";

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
        let is_amended = self.amendment.is_some();
        validate_slots(&self.slots, is_amended)?;
        validate_periods(self.format, &self.period_limits, &self.slots, is_amended)?;
        validate_campaign(self.format, self.campaign.as_ref())?;
        ensure!(self.pages.is_sorted_by(|a, b| a.batch < b.batch), "its pages are not in order");
        validate_files(&self.slots, self.files.iter(), is_amended)
    }
}

impl Signed for Manifest {
    const DOMAIN: &str = "hongbao/manifest";

    fn validate(&self) -> Result<(), String> {
        let is_amended = !self.amendments.is_empty();
        validate_slots(&self.slots, is_amended)?;
        validate_periods(self.format, &self.period_limits, &self.slots, is_amended)?;
        validate_campaign(self.format, self.campaign.as_ref())?;
        ensure!(self.format == self.oldest_format(), "format {} does not fit its content", self.format);
        validate_files(&self.slots, self.files.iter().map(|file| &file.entry), is_amended)?;
        if is_amended {
            self.validate_carried()?;
            self.validate_lots()?;
        }
        ensure!(is_amended || self.lots.is_empty(), "it lists lots, but no amendment");
        self.validate_batches()?;
        self.validate_keys()?;
        let are_named =
            self.deposits.iter().all(|it| it.fen.is_zero() || crate::deposit::is_reference(&it.reference));
        ensure!(are_named, "a deposit has no reference");
        for window in &self.windows {
            let slot = self.slot(window.slot);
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
        for part in self.amendments.iter().flat_map(|it| &it.carried).flat_map(|it| &it.batches) {
            let (count, amount) = parts.entry(part.batch).or_default();
            *count = count.checked_sub(u64::from(part.count)).ok_or(CARRIED)?;
            *amount = amount.checked_sub(part.amount_fen).ok_or(CARRIED)?;
        }
        ensure!(self.batches.is_sorted_by(|a, b| a.batch < b.batch), "its batches are not in order");
        for batch in &self.batches {
            let id = batch.batch;
            let planned = batch.count;
            let budget = batch.amount_fen;
            let (count, amount) = parts.remove(&id).unwrap_or_default();
            let is_funded = !self.amendments.is_empty() && count <= planned && amount <= budget;
            ensure!(
                is_funded || (count, amount) == (planned, budget),
                "batch {id} has {planned} packets of {budget} yuan, but its files hold {count} of {amount}"
            );
        }
        ensure!(parts.is_empty(), "its files hold a batch that it does not list");
        let funded = Packets { count: self.count, amount_fen: self.amount_fen };
        check_total("batches", self.batches.iter().map(|batch| (batch.count, batch.amount_fen)), funded)
    }

    /// Checks that what was carried over lies within the files, and was carried only once.
    fn validate_carried(&self) -> Result<(), String> {
        ensure!(self.amendments.len() <= AMENDMENTS_MAX, "it has more than {AMENDMENTS_MAX} amendments");
        for amendment in &self.amendments {
            let in_order = amendment.carried.is_sorted_by(|a, b| a.file < b.file);
            ensure!(in_order, "the files that amendment {} carries over are not in order", amendment.id);
            for carried in &amendment.carried {
                let no = carried.file;
                let file = self.file(no).ok_or(CARRIED)?;
                let mut ranges: Vec<_> = self.carried_ranges(no).collect();
                ranges.sort_by_key(|range| range.start);
                let within = ranges.iter().all(|range| !range.is_empty() && range.end <= file.entry.count);
                let apart = ranges.is_sorted_by(|a, b| a.end <= b.start);
                ensure!(within && apart, "the ranges carried over from file {no} overlap or exceed it");
                let records: u64 = carried.ranges.iter().map(|range| u64::from(range.to - range.from)).sum();
                let packets: u64 = carried.batches.iter().map(|part| u64::from(part.count)).sum();
                ensure!(
                    records == packets,
                    "{records} records of file {no} are carried as {packets} packets"
                );
            }
        }
        ensure!(self.checked_planned().is_some(), "{CARRIED}");
        Ok(())
    }

    /// Checks that every file has a lot, and that lots share no key.
    fn validate_lots(&self) -> Result<(), String> {
        let listed: BTreeSet<_> = self.lots.iter().map(|lot| (lot.slot, lot.amendment)).collect();
        let filled: BTreeSet<_> = self.files.iter().map(|it| (it.entry.slot, it.entry.amendment)).collect();
        ensure!(listed == filled && listed.len() == self.lots.len(), "its lots are not those of its files");
        let mut keys_before = 0;
        for lot in &self.lots {
            let last = u32::from(lot.keys_before) + u32::from(lot.key_count);
            let is_next = keys_before <= u32::from(lot.keys_before) && last <= u32::from(self.key_count);
            ensure!(is_next, "the keys of a lot of slot {} are not its own", lot.slot);
            keys_before = last;
        }
        Ok(())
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
        let mut sealed = Packets::default();
        for part in self.files.iter().flat_map(|file| &file.batches) {
            sealed = sealed.checked_add(part.packets()).ok_or(OVERFLOW)?;
        }
        check_total("keys", self.keys.iter().map(|key| (key.count, key.amount_fen)), sealed)
    }
}

fn check_total(
    what: &str,
    parts: impl Iterator<Item = (u64, Fen)> + Clone,
    total: Packets,
) -> Result<(), String> {
    let count = parts.clone().map(|(count, _)| count).try_fold(0, u64::checked_add).ok_or(OVERFLOW)?;
    let amount = money::sum(parts.map(|(_, amount)| amount)).ok_or(OVERFLOW)?;
    let Packets { count: all, amount_fen: budget } = total;
    ensure!(
        (count, amount) == (all, budget),
        "its {what} add up to {count} packets of {amount} yuan, but the total is {all} of {budget}"
    );
    Ok(())
}

/// Checks the slots. Those of an amended build may overlap: it keeps the planned times of slots that have
/// begun, whenever they ran.
fn validate_slots(slots: &[SlotEntry], is_amended: bool) -> Result<(), String> {
    for (place, slot) in slots.iter().enumerate() {
        let is_in_place = is_amended || usize::from(slot.slot.0) == place;
        ensure!(is_in_place, "slot {} is listed at position {place}", slot.slot);
        ensure!(slot.start_ms < slot.end_ms, "slot {} ends before it starts", slot.slot);
    }
    let numbers: BTreeSet<SlotNo> = slots.iter().map(|slot| slot.slot).collect();
    ensure!(numbers.len() == slots.len(), "two of its slots have the same number");
    let in_order = is_amended || slots.is_sorted_by(|a, b| a.end_ms <= b.start_ms);
    ensure!(in_order, "its slots overlap or are not in order");
    Ok(())
}

fn validate_campaign(format: u32, campaign: Option<&Campaign>) -> Result<(), String> {
    let Some(campaign) = campaign else { return Ok(()) };
    ensure!(format >= MANIFEST_FORMAT_CAMPAIGN, "format {format} cannot hold a campaign");
    let fits = format >= MANIFEST_FORMAT_EXTENDED_BRAND || !campaign.brand.is_extended();
    ensure!(fits, "format {format} cannot hold this brand");
    campaign.validate()
}

fn validate_periods(
    format: u32,
    limits: &PeriodLimits,
    slots: &[SlotEntry],
    is_amended: bool,
) -> Result<(), String> {
    let expected = if is_amended { MANIFEST_FORMAT_AMENDED } else { format_for(limits) };
    let fits = format == expected || format >= MANIFEST_FORMAT_CAMPAIGN;
    ensure!(fits, "format {format} does not fit its limits for slots and days");
    let numbers = slots.iter().map(|slot| usize::from(slot.slot.0) + 1).max().unwrap_or(0);
    let days = if limits.claims_per_day_max.is_some() { numbers } else { 0 };
    ensure!(limits.days.len() == days, "it names the days of {} slots, not of {days}", limits.days.len());
    Ok(())
}

fn validate_files<'a>(
    slots: &[SlotEntry],
    files: impl Iterator<Item = &'a FileEntry>,
    is_amended: bool,
) -> Result<(), String> {
    let mut counts: BTreeMap<SlotNo, u64> = slots.iter().map(|slot| (slot.slot, 0)).collect();
    let mut last = None;
    for (place, file) in files.enumerate() {
        let no = file.no;
        let is_dense = u32::try_from(place).is_ok_and(|place| place == no.0) && file.amendment.is_none();
        let is_in_place = if is_amended { last < Some(no) } else { is_dense };
        ensure!(is_in_place, "file {no} is listed at position {place}");
        last = Some(no);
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
        let Some(count) = counts.get_mut(&file.slot) else {
            return Err(format!("file {no} belongs to slot {}, which does not exist", file.slot));
        };
        *count += u64::from(file.count);
    }
    for slot in slots {
        let count = counts[&slot.slot];
        ensure!(
            slot.count == count,
            "slot {} has {} packets, but its files hold {count}",
            slot.slot,
            slot.count
        );
    }
    Ok(())
}
