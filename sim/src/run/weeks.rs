//! Runs the week of one seed, and returns its summary.

use std::sync::atomic::Ordering;

use admin::error::{ErrorKind, OpError};

use super::{Deviations, REACHED_MS, Summary, guarded};
use crate::env::backend::EngineKind;
use crate::env::time;
use crate::judge::{self, Ending};
use crate::knobs::Scenario;
use crate::mutants;
use crate::topology::ZONES;
use crate::week::Week;
use crate::week::steps::{self, Step};

/// Returns the steps of a run; `None` unless it is a week. Fails for options that a week would ignore.
pub fn week_steps(seed: u64, what: &Deviations) -> Result<Option<Vec<Step>>, OpError> {
    let preset = what.mutant.or(what.preset).map(mutants::week).unwrap_or_default();
    let steps = match what.scenario {
        None | Some(Scenario::Week) if !what.steps.is_empty() => what.steps.clone(),
        Some(Scenario::Week) => steps::draw(seed),
        None if !preset.is_empty() => preset.to_vec(),
        _ if what.steps.is_empty() => return Ok(None),
        _ => return Err(OpError::new(ErrorKind::Invalid, "only a week has --steps: use --scenario week")),
    };
    let others = Deviations {
        scenario: None,
        steps: Vec::new(),
        mutant: None,
        preset: None,
        filter: None,
        ..what.clone()
    };
    if let Some(option) = others.words().first() {
        let message = format!(
            "{} does not apply to a week: remove it, and choose what happens with --steps",
            option.display()
        );
        return Err(OpError::new(ErrorKind::Invalid, message));
    }
    Ok(Some(steps))
}

pub(super) fn run(seed: u64, steps: Vec<Step>) -> Summary {
    let mut week = Week::set(seed, steps);
    let ending = guarded(|| drive(&mut week));
    if let Ending::Failed(why) = ending {
        std::mem::forget(week);
        let scenario = Scenario::Week.name().to_owned();
        return Summary { scenario, simulator_failure: Some(why), ..Summary::default() };
    }
    let mut invariants = vec![judge::hosts(&ending)];
    invariants.extend(week.verdicts());
    let diary = week.diary();
    let faults = week.effects();
    // Its hosts may be broken: dropping them would run their code outside any host.
    std::mem::forget(week);
    Summary {
        scenario: Scenario::Week.name().to_owned(),
        engine: EngineKind::Memory.to_string(),
        nodes: ZONES.into(),
        simulated_ms: time::elapsed_ms(),
        operations: diary.len() as u64,
        amendments: faults.get(&Step::Amend.to_string()).copied().unwrap_or(0),
        faults,
        ok: invariants.iter().all(|verdict| verdict.held),
        invariants,
        diary,
        ..Summary::default()
    }
}

fn drive(week: &mut Week) -> Ending {
    loop {
        time::advance(week.sim.elapsed());
        REACHED_MS.store(time::elapsed_ms() + 1, Ordering::Relaxed);
        match week.tick() {
            Ok(false) => {}
            Ok(true) => return Ending::Complete,
            Err(error) => return Ending::Broke(error.to_string()),
        }
    }
}
