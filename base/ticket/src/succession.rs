//! Compares two consecutive editions of a build. The planner records the result, and a node repeats the
//! comparison before anybody approves it.
//!
//! Invariant: an accepted successor differs only in what [`changes`] lists, and in the files of the slots that
//! [`touched_slots`] names.

use std::collections::{BTreeMap, BTreeSet};

use world::UnixMs;

use crate::amendment::{Changes, Deposit, Move, PacketChange, Packets, Term, TermChange};
use crate::campaign::{Campaign, Game, Prize};
use crate::digest::Digest;
use crate::id::{BatchId, SlotNo};
use crate::manifest::{BatchEntry, FileEntry, Manifest, WindowEntry};
use crate::money::Fen;
use crate::term::{Bounds, TermName};

/// Checks that `after` is an amendment of `before`, whose file has this digest, and that it states its changes.
pub fn check(before: &Manifest, digest: Digest, after: &Manifest) -> Result<(), String> {
    let Some((amendment, earlier)) = after.amendments.split_last() else {
        return Err("it is no amendment".to_owned());
    };
    let (next_file, next_slot) = before.next_numbers();
    let keeps_batch = |was: &BatchEntry| {
        after.batch(was.batch).is_some_and(|is| {
            let keeps_count = was.count <= is.count || is.amount_fen < was.amount_fen;
            keeps_count && (was.sponsor_id, was.kind) == (is.sponsor_id, is.kind)
        })
    };
    let files_follow = after.files.iter().all(|file| match before.file(file.entry.no) {
        Some(was) => was == file,
        None => next_file <= file.entry.no && file.entry.amendment == Some(amendment.id),
    });
    let slots_follow = after.slots.iter().all(|slot| match before.slot(slot.slot) {
        Some(was) => was.id == slot.id,
        None => next_slot <= slot.slot,
    });
    let old_lots = before.lots().unwrap_or_default();
    let lots_follow = after.lots.iter().all(|lot| {
        old_lots.contains(lot) || (lot.amendment == Some(amendment.id) && before.key_count <= lot.keys_before)
    });
    let numbers_rise = next_file <= amendment.next_file && next_slot <= amendment.next_slot;
    let checks = [
        (amendment.base == digest && earlier == before.amendments, "it amends another edition"),
        (
            fixed_terms(before) == fixed_terms(after),
            "it changes the event's identity, limits or grace period",
        ),
        (
            before.batches.iter().all(keeps_batch) && Funding::between(before, after).spare.is_empty(),
            "it takes money from a sponsor, or changes a batch's sponsor or kind",
        ),
        (files_follow, "it alters a file, or uses a file's number again"),
        (slots_follow, "it renames a slot, or uses a slot's number again"),
        (lots_follow && before.key_count <= after.key_count, "it uses a data key again"),
        (numbers_rise, "it frees numbers of files or slots"),
        (amendment.changes == changes(before, after), "it misstates its changes"),
    ];
    match checks.into_iter().find(|(holds, _)| !holds) {
        Some((_, problem)) => Err(problem.to_owned()),
        None => Ok(()),
    }
}

fn fixed_terms(manifest: &Manifest) -> impl PartialEq {
    let identity = (manifest.build, &manifest.event, &manifest.timezone, manifest.seeded);
    (identity, manifest.user_limits(), manifest.default_allowance(), manifest.open_grace_ms, manifest.instant)
}

/// Returns the slots that only one edition has, or whose times, day, rules or files differ.
pub fn touched_slots(before: &Manifest, after: &Manifest) -> BTreeSet<SlotNo> {
    let slots = before.slots.iter().chain(&after.slots).map(|slot| slot.slot);
    let mut touched: BTreeSet<SlotNo> = slots.collect();
    touched.retain(|no| slot_terms(before, *no) != slot_terms(after, *no));
    touched.extend(files_only_in(before, after).map(|file| file.slot));
    touched.extend(files_only_in(after, before).map(|file| file.slot));
    touched
}

fn slot_terms(manifest: &Manifest, no: SlotNo) -> Option<(UnixMs, UnixMs, u16, Vec<&WindowEntry>)> {
    let slot = manifest.slot(no)?;
    let windows = manifest.windows.iter().filter(|window| window.slot == no).collect();
    Some((slot.start_ms, slot.end_ms, manifest.period_limits.day_of(no), windows))
}

/// Returns the files of `one` that `other` lacks.
pub fn files_only_in<'a>(one: &'a Manifest, other: &'a Manifest) -> impl Iterator<Item = &'a FileEntry> {
    one.files.iter().map(|file| &file.entry).filter(|entry| other.file(entry.no).is_none())
}

/// Returns the difference between two editions. It is stored in manifests, so its wording is frozen.
pub fn changes(before: &Manifest, after: &Manifest) -> Changes {
    let Funding { deposits, moves, .. } = Funding::between(before, after);
    Changes { packets: packets(before, after), deposits, moves, terms: terms(before, after) }
}

fn packets(before: &Manifest, after: &Manifest) -> Vec<PacketChange> {
    let mut cells: BTreeMap<(u32, UnixMs, SlotNo), PacketChange> = BTreeMap::new();
    for (manifest, is_after) in [(before, false), (after, true)] {
        for ((slot, batch), packets) in manifest.planned_by_slot() {
            let slot = after.slot(slot).or(before.slot(slot)).expect("a loaded manifest lists its slots");
            let batch = after.batch(batch).or(before.batch(batch)).expect("and its batches");
            let cell =
                cells.entry((batch.sponsor_id, slot.start_ms, slot.slot)).or_insert_with(|| PacketChange {
                    sponsor_code: batch.sponsor_code.clone(),
                    sponsor_id: batch.sponsor_id,
                    sponsor: batch.sponsor.clone(),
                    slot: slot.id.clone(),
                    before: Packets::default(),
                    after: Packets::default(),
                });
            let sum = if is_after { &mut cell.after } else { &mut cell.before };
            *sum = sum.checked_add(packets).expect("a loaded manifest was checked to add up");
        }
    }
    cells.into_values().filter(|cell| cell.before != cell.after).collect()
}

/// The sources of the money that batches gain from one edition to the next.
#[derive(Default)]
struct Funding {
    deposits: Vec<Deposit>,
    moves: Vec<Move>,
    /// Money that a batch has lost and no other has gained, by sponsor and batch.
    spare: BTreeMap<(u32, BatchId), Fen>,
}

impl Funding {
    /// Covers each gain with what the sponsor's other batches have lost. Only the rest is a deposit.
    fn between(before: &Manifest, after: &Manifest) -> Funding {
        let earlier = |batch: &BatchEntry| before.batch(batch.batch).map_or(Fen::ZERO, |was| was.amount_fen);
        let mut funding = Funding::default();
        for batch in after.batches.iter().filter(|batch| batch.amount_fen < earlier(batch)) {
            let lost = earlier(batch).checked_sub(batch.amount_fen).expect("it is lower");
            funding.spare.insert((batch.sponsor_id, batch.batch), lost);
        }
        for batch in &after.batches {
            let gained = batch.amount_fen.checked_sub(earlier(batch)).unwrap_or_default();
            let amount_fen = funding.move_to(batch, gained);
            if amount_fen.is_zero() {
                continue;
            }
            funding.deposits.push(Deposit {
                batch_code: batch.batch_code.clone(),
                sponsor_code: batch.sponsor_code.clone(),
                batch: batch.batch,
                sponsor_id: batch.sponsor_id,
                sponsor: batch.sponsor.clone(),
                amount_fen,
            });
        }
        funding
    }

    /// Moves spare money to a batch, and returns what it still lacks.
    fn move_to(&mut self, batch: &BatchEntry, mut lacking: Fen) -> Fen {
        let sponsor_id = batch.sponsor_id;
        self.spare.retain(|(owner, from), spare| {
            let amount_fen = if *owner == sponsor_id { lacking.min(*spare) } else { Fen::ZERO };
            if !amount_fen.is_zero() {
                self.moves.push(Move { sponsor_id, from: *from, to: batch.batch, amount_fen });
                lacking = lacking.checked_sub(amount_fen).expect("it is the lesser");
                *spare = spare.checked_sub(amount_fen).expect("it is the lesser");
            }
            !spare.is_zero()
        });
        lacking
    }
}

fn terms(before: &Manifest, after: &Manifest) -> Vec<TermChange> {
    let mut was = described(before);
    let mut changed = Vec::new();
    for ((sponsor_id, what), term) in described(after) {
        let before = was.remove(&(sponsor_id, what.clone()));
        if before.as_ref() != Some(&term) {
            changed.push(TermChange { sponsor_id, what, before, after: Some(term) });
        }
    }
    for ((sponsor_id, what), term) in was {
        changed.push(TermChange { sponsor_id, what, before: Some(term), after: None });
    }
    changed
}

/// Describes each term of a plan, by its sponsor and its name.
fn described(manifest: &Manifest) -> BTreeMap<(Option<u32>, String), Term> {
    let lasting = |text: String| Term { text, during_ms: None };
    let mut terms = BTreeMap::new();
    terms.insert((None, "scheme".to_owned()), lasting(manifest.scheme.clone()));
    terms.insert((None, "key budget".to_owned()), lasting(format!("{} yuan", manifest.key_budget_fen)));
    let periods = &manifest.period_limits;
    for slot in &manifest.slots {
        let day = periods.claims_per_day_max.map(|_| format!("day {}", periods.day_of(slot.slot)));
        let term = Term { text: day.unwrap_or_default(), during_ms: Some([slot.start_ms, slot.end_ms]) };
        terms.insert((None, TermName::Slot { id: &slot.id }.to_string()), term);
    }
    let mut windows: BTreeMap<SlotNo, u32> = BTreeMap::new();
    for window in &manifest.windows {
        let slot = manifest.slot(window.slot).map_or("", |slot| &slot.id);
        let number = windows.entry(window.slot).or_default();
        *number += 1;
        let rules: Vec<String> = window.rules.iter().map(|(key, value)| format!("{key} = {value}")).collect();
        let term = Term { text: rules.join(", "), during_ms: Some([window.start_ms, window.end_ms]) };
        terms.insert((None, TermName::Window { number: *number, slot }.to_string()), term);
    }
    for page in &manifest.consolations {
        let promise = page.exposures_max.map(|views| format!(", {views} exposures")).unwrap_or_default();
        let text = format!("weight {}{promise}", page.weight);
        terms.insert((page.sponsor_id, TermName::Page { id: &page.page }.to_string()), lasting(text));
    }
    for batch in &manifest.batches {
        let BatchEntry { sponsor, account, funded_on, kind, split, min_fen, max_fen, .. } = batch;
        let page = if batch.page.is_empty() { String::new() } else { format!(", page {}", batch.page) };
        let owner = format!("{sponsor}, account {account}, funded on {funded_on}");
        let bounds = Bounds { min: *min_fen, max: *max_fen };
        let text = format!("{owner}, {kind}, {split} {bounds}{page}");
        let name = TermName::Batch { label: &batch.batch_label() }.to_string();
        terms.insert((Some(batch.sponsor_id), name), lasting(text));
    }
    if let Some(campaign) = &manifest.campaign {
        terms.extend(campaign_terms(campaign).into_iter().map(|(what, text)| ((None, what), lasting(text))));
        for (sponsor, link) in &campaign.brand.links {
            let label = manifest.sponsor_label(*sponsor);
            terms.insert((Some(*sponsor), format!("link of sponsor {label}")), lasting(link.clone()));
        }
    }
    terms
}

/// Returns the name and the value of all that a campaign sets for the whole event.
fn campaign_terms(campaign: &Campaign) -> Vec<(String, String)> {
    let Campaign { name, brand, terms, prizes, default_allowance: _ } = campaign;
    let text = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    let pictures = brand.pictures().map(|(kind, picture)| {
        (kind.key().replace('_', " "), format!("{}, digest {}", picture.media_type, picture.digest()))
    });
    let words = brand.words.iter().map(|(phrase, text)| (format!("{} text", phrase.name()), text.clone()));
    let shown = [
        ("name", text(name)),
        ("title", text(&brand.title)),
        ("game", (brand.game != Game::default()).then(|| brand.game.name().to_owned())),
        ("description", text(&brand.description)),
        ("footer", text(&brand.footer)),
        ("background colour", brand.colours.background.clone()),
        ("packet colour", brand.colours.packet.clone()),
        ("accent colour", brand.colours.accent.clone()),
        ("contact", text(&terms.contact)),
        ("maximum prize", terms.max_prize_fen.map(|max| format!("{max} yuan"))),
    ];
    let judged = [
        (TermName::Rules, text(&brand.rules)),
        (TermName::Organiser, text(&terms.organiser)),
        (TermName::Conditions, text(&terms.conditions)),
        (TermName::Tax, terms.tax_rate.map(|rate| rate.to_string())),
    ];
    let prize = |Prize { min_fen, max_fen, count, .. }: &Prize| {
        (TermName::Prizes { min: *min_fen, max: *max_fen }.to_string(), count.to_string())
    };
    let judged = judged.into_iter().filter_map(|(name, value)| Some((name.to_string(), value?)));
    let shown = shown.into_iter().filter_map(|(what, value)| Some((what.to_owned(), value?)));
    shown.chain(pictures).chain(words).chain(judged).chain(prizes.iter().map(prize)).collect()
}
