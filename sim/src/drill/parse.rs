//! Parses drill files (docs/simulation/drills.md) and reports every error with its line and a fix.
//!
//! Invariant: an unknown key is an error, and so is a drill without faults or commands.

use std::collections::BTreeSet;
use std::fmt::Display;

use admin::text::nearest;
use jiff::SignedDuration;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use toml::{Spanned, Table, Value};
use world::ZoneId;

use super::own_cluster::OwnCluster;
use super::{Drill, INVARIANTS, Names, Setting, Slots};
use crate::oracle::i14_flow;
use crate::schedule::fault::Effect;
use crate::schedule::{Command, Fault, Kind, Schedule, validate};
use crate::topology::{NODES_PER_ZONE_MAX, Topology, ZONES};

const SLOTS_MAX: u32 = 50;
/// Leaves time to close the books within the hour that a run may take.
const LENGTH_MAX_MS: u64 = 50 * 60_000;
const USERS_MAX: u32 = 100_000;

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct File {
    title: String,
    about: String,
    title_zh: Option<String>,
    about_zh: Option<String>,
    seed: Option<u64>,
    must_hold: Option<Vec<Spanned<String>>>,
    event: Event,
    fault: Vec<Spanned<Table>>,
    command: Vec<Spanned<Table>>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Event {
    slots: Option<Spanned<u32>>,
    slot: Option<Spanned<String>>,
    gap: Option<Spanned<String>>,
    first_slot: Option<Spanned<String>>,
    heal: Option<Spanned<String>>,
    users: Option<Spanned<u32>>,
    crowd: Option<Spanned<String>>,
    names: Option<Names>,
    nodes_per_zone: Option<Spanned<u32>>,
}

/// Parses a drill file for the operator's cluster, or else for the nodes that the file asks for. On failure,
/// returns every error with its line and a fix, in line order.
pub fn parse_for(text: &str, cluster: Option<OwnCluster>) -> Result<Drill, Vec<String>> {
    let mut reader = Reader { text, cluster, errors: Vec::new() };
    let drill = reader.file();
    reader.errors.sort_by_key(|(line, _)| *line);
    let errors = reader.errors.iter().map(|(line, what)| format!("line {line}: {what}"));
    drill.filter(|_| reader.errors.is_empty()).ok_or_else(|| errors.collect())
}

/// Returns the invariants that can be checked for a drill. I14 needs long slots.
fn judged(setting: &Setting) -> BTreeSet<String> {
    let is_long = i14_flow::SLOT_MIN_MS <= setting.slots.length_ms;
    INVARIANTS.into_iter().filter(|id| is_long || *id != i14_flow::ID).map(str::to_owned).collect()
}

struct Reader<'a> {
    text: &'a str,
    cluster: Option<OwnCluster>,
    /// Lines, counted from 1, and what is wrong there.
    errors: Vec<(usize, String)>,
}

impl Reader<'_> {
    fn line(&self, at: usize) -> usize {
        self.text.bytes().take(at).filter(|byte| *byte == b'\n').count() + 1
    }

    fn wrong(&mut self, at: usize, what: impl Display, hint: &str) {
        self.errors.push((self.line(at), format!("{what}: {hint}")));
    }

    fn file(&mut self) -> Option<Drill> {
        let read = toml::from_str::<File>(self.text).map_err(|error| {
            let at = error.span().map_or(0, |span| span.start);
            self.wrong(at, error.message(), "correct the line or remove the key");
        });
        let file = read.ok()?;
        let places: Vec<usize> =
            file.fault.iter().chain(&file.command).map(|table| table.span().start).collect();
        let drill = self.drill(file);
        if self.errors.is_empty() {
            for problem in validate(&drill.schedule, &drill.scene()) {
                self.errors.push((self.line(places[problem.place]), problem.what));
            }
        }
        Some(drill)
    }

    fn drill(&mut self, file: File) -> Drill {
        if file.title.trim().is_empty() {
            self.wrong(0, "the title is empty", "describe the drill in one line");
        }
        if file.fault.is_empty() && file.command.is_empty() {
            self.wrong(
                self.text.len(),
                "the drill has no faults or commands",
                "add a [[fault]] with `at`, `for` and `kind`",
            );
        }
        let setting = self.setting(&file.event);
        let must_hold = match file.must_hold {
            None => judged(&setting),
            Some(ids) => self.must_hold(ids, &setting),
        };
        let schedule = Schedule {
            faults: file.fault.into_iter().filter_map(|table| self.fault(table, &setting)).collect(),
            commands: file.command.into_iter().filter_map(|table| self.command(table, &setting)).collect(),
        };
        let seed = file.seed.unwrap_or(1);
        let topology = self.topology(&file.event);
        let cluster = self.cluster.take();
        let File { title, about, .. } = file;
        let title_zh = file.title_zh.unwrap_or_else(|| title.clone());
        let about_zh = file.about_zh.unwrap_or_else(|| about.clone());
        Drill {
            title,
            about,
            title_zh,
            about_zh,
            seed,
            must_hold,
            setting,
            schedule,
            topology,
            event: None,
            cluster,
        }
    }

    fn topology(&mut self, event: &Event) -> Topology {
        let nodes =
            self.number(event.nodes_per_zone.as_ref(), 1, NODES_PER_ZONE_MAX.into(), "nodes_per_zone");
        match &self.cluster {
            Some(cluster) => cluster.topology.clone(),
            None => Topology::uniform(u8::try_from(nodes).expect("the number was clamped")),
        }
    }

    fn must_hold(&mut self, ids: Vec<Spanned<String>>, setting: &Setting) -> BTreeSet<String> {
        let judged = judged(setting);
        for id in &ids {
            let at = id.span().start;
            let id = id.get_ref();
            if !INVARIANTS.contains(&id.as_str()) {
                let hint = format!("choose from {}", INVARIANTS.join(", "));
                self.wrong(at, format!("there is no invariant {id:?}"), &hint);
            } else if !judged.contains(id) {
                let what = format!("{id} cannot be checked in slots of {} ms", setting.slots.length_ms);
                self.wrong(at, what, "use slots of at least 10 s, or remove it from `must_hold`");
            }
        }
        ids.into_iter().map(Spanned::into_inner).collect()
    }

    fn setting(&mut self, event: &Event) -> Setting {
        let slots = Slots {
            first_ms: self.span(event.first_slot.as_ref(), 5_000),
            length_ms: self.span(event.slot.as_ref(), 10_000).max(1),
            gap_ms: self.span(event.gap.as_ref(), 1_000),
            count: self.number(event.slots.as_ref(), 4, SLOTS_MAX, "slots"),
        };
        let ends_ms = slots.end_ms() + self.span(event.heal.as_ref(), 5_000);
        if ends_ms > LENGTH_MAX_MS {
            let place = event.slot.as_ref().map_or(0, |slot| slot.span().start);
            self.wrong(
                place,
                "the drill lasts over 50 minutes",
                "lower `slot`, `slots` or `heal` in [event]",
            );
        }
        let of_cluster = self.cluster.as_ref().map(|cluster| cluster.names);
        Setting {
            names: event.names.or(of_cluster).unwrap_or_default(),
            users: self.number(event.users.as_ref(), 200, USERS_MAX, "users"),
            crowd: event.crowd.as_ref().and_then(|zone| self.crowd(zone)),
            slots,
            ends_ms,
        }
    }

    fn crowd(&mut self, zone: &Spanned<String>) -> Option<ZoneId> {
        let known = |zone: &ZoneId| zone.index() < ZONES;
        let read = zone.get_ref().parse().ok().filter(known);
        if read.is_none() {
            let what = format!("there is no zone {:?}", zone.get_ref());
            self.wrong(zone.span().start, what, "write \"a\", \"b\" or \"c\", or remove the line");
        }
        read
    }

    fn number(&mut self, value: Option<&Spanned<u32>>, usual: u32, most: u32, what: &str) -> u32 {
        let Some(value) = value else { return usual };
        let number = *value.get_ref();
        if !(1..=most).contains(&number) {
            self.wrong(
                value.span().start,
                format!("`{what}` cannot be {number}"),
                &format!("write 1 to {most}"),
            );
        }
        number.clamp(1, most)
    }

    fn span(&mut self, text: Option<&Spanned<String>>, usual_ms: u64) -> u64 {
        let Some(text) = text else { return usual_ms };
        span_ms(text.get_ref()).unwrap_or_else(|| {
            let what = format!("{:?} is not a duration", text.get_ref());
            self.wrong(text.span().start, what, "write, for example, \"10 s\" or \"500 ms\"");
            1
        })
    }

    fn fault(&mut self, table: Spanned<Table>, setting: &Setting) -> Option<Fault> {
        let place = table.span().start;
        let mut table = table.into_inner();
        let from_ms = self.time(place, &mut table, setting);
        let name = table.get("kind").and_then(Value::as_str).unwrap_or_default();
        let Some(row) = Kind::TABLE.iter().find(|row| row.name == name) else {
            let names: Vec<&str> = Kind::TABLE.iter().map(|row| row.name).collect();
            let hint = format!("did you mean {:?}?", nearest(&names, name));
            self.wrong(place, format!("there is no fault kind {name:?}"), &hint);
            return None;
        };
        let from = from_ms.unwrap_or_default();
        let to = match table.remove("for") {
            Some(Value::String(text)) => from + self.span(Some(&Spanned::new(place..place, text)), 0),
            Some(other) => {
                self.wrong(
                    place,
                    format!("`for` is {other}, not a string"),
                    "write, for example, for = \"9 s\"",
                );
                return None;
            }
            None if row.effect == Effect::Moment => from,
            None => setting.ends_ms,
        };
        for (key, ms) in [("from_ms", from), ("to_ms", to)] {
            table.insert(key.to_owned(), Value::Integer(i64::try_from(ms).unwrap_or(i64::MAX)));
        }
        self.read(place, table).filter(|_| from_ms.is_some())
    }

    fn command(&mut self, table: Spanned<Table>, setting: &Setting) -> Option<Command> {
        let place = table.span().start;
        let mut table = table.into_inner();
        let at_ms = i64::try_from(self.time(place, &mut table, setting)?).ok()?;
        table.insert("at_ms".to_owned(), Value::Integer(at_ms));
        self.read(place, table)
    }

    /// Takes the time out of a table.
    fn time(&mut self, place: usize, table: &mut Table, setting: &Setting) -> Option<u64> {
        let read = match table.remove("at") {
            Some(Value::String(text)) => at_ms(&text, &setting.slots),
            Some(other) => Err(format!("`at` is {other}, not a string")),
            None => Err("`at` is missing".to_owned()),
        };
        let hint = "write, for example, at = \"slot 2 + 3 s\"";
        let at_ms = read.map_err(|what| self.wrong(place, what, hint)).ok()?;
        if at_ms.is_none() {
            let hint = format!("name one of the {} slots, counting from 1", setting.slots.count);
            self.wrong(place, "the slot does not exist, or the time is negative", &hint);
        }
        at_ms
    }

    fn read<T: DeserializeOwned>(&mut self, place: usize, table: Table) -> Option<T> {
        let read = T::deserialize(Value::Table(table));
        let hint = "see docs/simulation/drills.md for the keys and values";
        read.map_err(|error| self.wrong(place, error.message(), hint)).ok()
    }
}

/// Parses a duration such as `1.5 s`, `300 ms` or `2 min`. Rejects fractions of a millisecond.
fn span_ms(text: &str) -> Option<u64> {
    let span = text.trim().parse::<SignedDuration>().ok()?;
    u64::try_from(span.as_millis()).ok().filter(|_| span.subsec_nanos() % 1_000_000 == 0)
}

/// Returns milliseconds since the beginning; `None` if there is no such slot or the time is negative.
fn at_ms(text: &str, slots: &Slots) -> Result<Option<u64>, String> {
    let wrong = || {
        let examples = "\"12.5 s\", \"300 ms\", \"slot 3\", \"slot 3 + 2 s\" or \"slot 3 - 200 ms\"";
        format!("{text:?} is not a time: write {examples}")
    };
    let Some(rest) = text.trim().strip_prefix("slot") else {
        return span_ms(text).map(Some).ok_or_else(wrong);
    };
    let (slot, offset_ms) = match rest.split_once(['+', '-']) {
        None => (rest, Some(0)),
        Some((slot, span)) => {
            let ms = span_ms(span).and_then(|ms| i64::try_from(ms).ok());
            (slot, if rest.contains('-') { ms.map(|ms| -ms) } else { ms })
        }
    };
    let (slot, offset_ms) = slot.trim().parse::<usize>().ok().zip(offset_ms).ok_or_else(wrong)?;
    let start_ms = slot.checked_sub(1).and_then(|slot| slots.starts_ms().get(slot).copied());
    Ok(start_ms.and_then(|start_ms| start_ms.checked_add_signed(offset_ms)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::drill::tests::parse;

    /// A case is a drill, and a line with an arrow for each of its errors.
    #[test]
    fn every_error_is_reported_with_its_line_and_cure() {
        for case in include_str!("cases.txt").split("---\n") {
            let mut parts = case.split("=> ").map(str::trim_end);
            let drill = format!("{}\n", parts.next().expect("a drill"));
            assert_eq!(parse(&drill).err().unwrap_or_default(), parts.collect::<Vec<_>>(), "{drill}");
        }
    }

    #[test]
    fn a_drill_is_read_with_its_defaults() {
        let drill = parse(
            "title = \"T\"\n[[fault]]\nat = \"slot 2 + 1 s\"\nkind = \"power-cut\"\nwhere = [\"b\"]\n\
             [[fault]]\nat = \"1 s\"\nfor = \"2 s\"\nkind = \"burst\"\namount = 2\n\
             [[fault]]\nat = \"1 s\"\nkind = \"elect\"\nwhere = [\"a1\"]\n\
             [[command]]\nat = \"3 s\"\norder = { push = \"late\" }\n",
        );
        let drill = drill.expect("a drill");
        assert_eq!(drill.must_hold, judged(&drill.setting));
        assert!(INVARIANTS.iter().all(|id| drill.wants(id)), "{:?}", drill.must_hold);
        let times: Vec<(u64, u64)> =
            drill.schedule.faults.iter().map(|fault| (fault.from_ms, fault.to_ms)).collect();
        assert_eq!(times, [(17_000, 53_000), (1_000, 3_000), (1_000, 1_000)]);
        assert_eq!((drill.schedule.commands[0].at_ms, drill.schedule.commands[0].times), (3_000, 1));
    }

    const SLOTS: Slots = Slots { first_ms: 3_000, length_ms: 9_000, gap_ms: 1_000, count: 4 };

    fn read(text: &str) -> Option<u64> {
        at_ms(text, &SLOTS).ok().flatten()
    }

    #[test]
    fn times_are_read_as_people_write_them() {
        let read =
            ["0 ms", "12.5 s", "250ms", "1.25 min", "slot 1", "slot 3 + 2 s", "slot 2-200 ms"].map(read);
        assert_eq!(read, [0, 12_500, 250, 75_000, 3_000, 25_000, 12_800].map(Some));
    }

    #[test]
    fn what_is_no_time_is_refused() {
        let texts = "|12|s|1. s|.5 s|-3 s|slot|slot x|slot 0|slot 5|slot 1 - 4 s|slot 1 + 2|1.0005 s|0.5 ms";
        for text in texts.split('|').chain(["99999999999999999999 s"]) {
            assert_eq!(read(text), None, "{text}");
        }
    }
}
