//! `[[window]]` of a script: rules that hold for a part of a slot.
//!
//! Invariant: a script without findings has windows within their slots. Their rules exist, name pages of the script,
//! and have one value at a time.

use std::collections::BTreeMap;

use ticket::id::SlotNo;
use ticket::manifest::WindowEntry;
use ticket::rules::{Rules, page_of, sponsor_of};
use ticket::user_limits::LimitKind;

use super::{Calendar, Script, time};
use crate::input_file::{InputFile, Need, TableReader};

/// Maximum number of windows. Each uses two of the scheduled changes that an event's record can hold, and
/// operators need the rest.
const WINDOWS_MAX: usize = 16;

/// Reads the windows of a script whose slots and pages were read.
pub(super) fn parse(
    file: &InputFile,
    tables: Vec<TableReader<'_>>,
    script: &Script,
    calendar: Option<&Calendar>,
) -> Vec<WindowEntry> {
    if let Some(table) = tables.get(WINDOWS_MAX) {
        let message = format!("there are more than {WINDOWS_MAX} windows");
        file.note(table.line, message, "put rules for the same time together");
    }
    let mut windows: Vec<(usize, WindowEntry)> = Vec::new();
    for table in tables.into_iter().take(WINDOWS_MAX) {
        let line = table.line;
        let Some(window) = window(table, script, calendar) else { continue };
        for (earlier_line, earlier) in &windows {
            let is_apart = window.end_ms <= earlier.start_ms || earlier.end_ms <= window.start_ms;
            let shared = window.rules.keys().find(|key| earlier.rules.contains_key(*key));
            if let Some(key) = shared.filter(|_| !is_apart) {
                let message = format!("{key} is also set by the overlapping window on line {earlier_line}");
                file.note(line, message, "give the windows other times, or leave the rule out of one");
            }
        }
        windows.push((line, window));
    }
    windows.into_iter().map(|(_, window)| window).collect()
}

fn window(mut table: TableReader<'_>, script: &Script, calendar: Option<&Calendar>) -> Option<WindowEntry> {
    let id = table.text("slot", Need::Required);
    let [start, end] = ["from", "until"].map(|key| time(&mut table, key, Need::Optional, calendar));
    let rules = table.table("rules", Need::Required).map(|table| rules(&table, script));
    let found = script.slots.iter().position(|slot| Some(&slot.id) == id.as_ref());
    if let (Some(id), None) = (id, found) {
        let known: Vec<&str> = script.slots.iter().map(|slot| &*slot.id).collect();
        table.wrong("slot", format!("{id:?} is not known"), format!("use one of {}", known.join(", ")));
    }
    let line = table.line;
    let window = found.and_then(|no| {
        let slot = &script.slots[no];
        let no = u16::try_from(no).ok()?;
        let start_ms = start.unwrap_or(slot.start_ms);
        let end_ms = end.unwrap_or(slot.end_ms);
        let is_within = slot.start_ms <= start_ms && start_ms < end_ms && end_ms <= slot.end_ms;
        // A slot without times is a finding already.
        if !is_within && slot.start_ms < slot.end_ms {
            let hint = format!("use times from the start to the end of the slot on line {}", slot.line);
            table.note(line, format!("the window is not within slot {:?}", slot.id), hint);
        }
        Some(WindowEntry { slot: SlotNo(no), start_ms, end_ms, rules: rules? })
    });
    table.finish();
    window
}

fn rules(table: &TableReader<'_>, script: &Script) -> BTreeMap<String, String> {
    let mut rules = BTreeMap::new();
    for (key, value, line) in table.pairs() {
        if let Err(error) = Rules::default().set(&key, &value) {
            table.note(line, error.problem(), error.hint().unwrap_or_else(|| "correct it".to_owned()));
        }
        if let Some(page) = page_of(&key).filter(|page| script.pages.iter().all(|known| known.id != *page)) {
            let known: Vec<&str> = script.pages.iter().map(|page| &*page.id).collect();
            table.note(
                line,
                format!("there is no page {page:?}"),
                format!("use one of {}", known.join(", ")),
            );
        }
        if sponsor_of(&key).is_some() {
            let hint = "use `hongbao sponsor stop ID --slot SLOT` once the event is active";
            table.note(line, "a script cannot stop a sponsor", hint);
        }
        let lowered = LimitKind::ALL.into_iter().find(|kind| kind.rule_key() == key);
        if let Some(kind) = lowered.filter(|kind| script.event.user_limits().of(*kind).is_none()) {
            let hint = format!("add {} to [event]", kind.script_key());
            table.note(line, format!("{key} lowers a limit that the event does not have"), hint);
        }
        rules.insert(key, value);
    }
    rules
}
