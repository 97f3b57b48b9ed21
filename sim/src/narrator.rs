//! Writes the story of a drill from the evidence of its run.
//!
//! Invariant: the story reads the evidence and changes nothing, so it cannot affect a verdict.

use access::pacing::flow_ms;
use node::event::activate::first_rules;
use ticket::control::SlotWindow;
use world::UnixMs;

use crate::drill::left_behind::{Finished, LeftBehind};
use crate::drill::story::{Band, Story};
use crate::drill::users::{Release, Users, without_thefts};
use crate::drill::{Drill, advice};
use crate::env::time::EPOCH_MS;
use crate::stage::Stage;

/// Returns the story of a run that has ended, without its verdicts.
pub(crate) fn story(drill: &Drill, seed: u64, stage: &Stage, end_ms: u64) -> Story {
    let mut story = Story::new(drill, seed, end_ms);
    let event = stage.shared.event.lock().clone();
    let evidence = stage.shared.evidence();
    let mut releases = Vec::new();
    if let Some(event) = &event {
        story.slots(event.slots.iter().map(band));
        let build = stage.shared.editions.get(event.edition());
        let planned = event.slots.iter().filter_map(|window| build.dir.manifest.slot(window.slot));
        releases.extend(story.slots.iter().zip(planned).map(|(band, slot)| release(band, slot.count)));
    }
    story.commands(&evidence.commands);
    story.observe(drill, &evidence.doors);
    story.users = Users::of(&without_thefts(&evidence.visits), &releases);
    story.steps = advice::steps(drill, &evidence.commands);
    if let Some(closing) = &evidence.closing {
        let build = stage.shared.editions.get(closing.edition);
        let finished = Finished {
            slots: &build.dir.manifest.slots,
            packets: &build.plan.packets,
            issues: &evidence.issues,
            books: &closing.books,
            figures: &closing.slots,
            revoked: &closing.revoked,
        };
        story.left_behind = Some(LeftBehind::of(&finished, story.scale.event.as_ref()));
    }
    story
}

fn band(slot: &SlotWindow) -> Band {
    let since_start = |at: UnixMs| at.0.saturating_sub(EPOCH_MS);
    Band { name: slot.id.clone(), from_ms: since_start(slot.start_ms), to_ms: since_start(slot.end_ms) }
}

fn release(slot: &Band, packets: u64) -> Release {
    let length_ms = slot.to_ms - slot.from_ms;
    let finish_ms = slot.from_ms + flow_ms(length_ms, length_ms, first_rules().finish_percent);
    Release { time_ms: slot.from_ms..finish_ms, packets }
}
