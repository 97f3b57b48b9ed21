//! `script.toml`: when packets go out, which share of each kind goes out when, and the rules of
//! the event.
//!
//! Invariant: in a script without findings, slots are in order and do not overlap, and every share names a
//! known slot. A time denotes exactly one instant. It is rejected if a clock change skips or repeats it, or
//! if it has parts that the parser would ignore.

mod campaign;
mod deposits;
mod syntax;
mod windows;

use std::collections::BTreeMap;

use jiff::Timestamp;
use jiff::civil::Date;
use jiff::tz::TimeZone;
use sheet::time::TimeError;
use ticket::campaign::Campaign;
use ticket::code;
use ticket::deposit::ListedDeposit;
use ticket::manifest::WindowEntry;
use ticket::money::Fen;
use ticket::record::Kind;
use ticket::user_limits::{LimitKind, PeriodLimits, UserLimits};
use toml::de::{DeTable, DeValue};
use world::UnixMs;

use self::campaign::References;
use super::input_file::{InputFile, Need, TableReader};
use super::limits::{OPEN_GRACE_MINUTES, OPEN_GRACE_MINUTES_MAX, SLOT_COUNT_MAX, TOTAL_FEN_MAX};

/// Hundredths of a percent that make a whole.
pub(crate) const SHARE_WHOLE: u32 = 10_000;
/// Money that one data key protects unless `[seal]` says otherwise: 250,000 yuan.
const KEY_BUDGET_DEFAULT: Fen = Fen::new(25_000_000);

const _: () = assert!(ticket::limits::AMOUNT_FEN_MAX <= KEY_BUDGET_DEFAULT.get(), "any packet fits a key");

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Exposure {
    #[default]
    Random,
    Even,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Event {
    pub id: String,
    pub name: String,
    pub timezone: String,
    pub packets_per_user_max: u32,
    pub packets_per_sponsor_max: Option<u32>,
    pub period_limits: PeriodLimits,
    pub default_allowance: Option<u32>,
    pub limits_line: usize,
    pub open_grace_ms: u64,
    pub exposure: Exposure,
}

impl Event {
    fn user_limits(&self) -> UserLimits {
        UserLimits {
            event: Some(self.packets_per_user_max),
            sponsor: self.packets_per_sponsor_max,
            slot: self.period_limits.claims_per_slot_max,
            day: self.period_limits.claims_per_day_max,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Slot {
    pub id: String,
    pub start_ms: UnixMs,
    pub end_ms: UnixMs,
    pub line: usize,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scheme {
    pub id: String,
    /// Per kind the share of each slot in hundredths of a percent, by slot number.
    pub share: BTreeMap<Kind, Vec<u32>>,
    pub line: usize,
    pub share_lines: BTreeMap<Kind, usize>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page {
    pub id: String,
    pub sponsor_id: Option<u32>,
    pub weight: u32,
    pub exposures: Option<u64>,
    pub line: usize,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Script {
    pub event: Event,
    /// The line of the event's time zone.
    pub timezone_line: usize,
    pub key_budget: Fen,
    /// Packets of at least this much are credited at once; `None`: no packet is.
    pub instant_min: Option<Fen>,
    pub slots: Vec<Slot>,
    pub schemes: Vec<Scheme>,
    pub pages: Vec<Page>,
    pub windows: Vec<WindowEntry>,
    /// Without prizes. It has its pictures only if the script was loaded from a disk.
    pub campaign: Option<Campaign>,
    pub references: References,
    /// Each with its line.
    pub deposits: Vec<(ListedDeposit, usize)>,
}

impl Script {
    pub(crate) fn listed_deposits(&self) -> Vec<ListedDeposit> {
        self.deposits.iter().map(|(deposit, _)| deposit.clone()).collect()
    }

    /// Returns the date on which the first slot starts, in the event's time zone.
    pub(crate) fn first_day(&self) -> Option<Date> {
        self.date_of(self.slots.first()?.start_ms)
    }

    /// Returns the date of a moment in the event's time zone.
    pub(crate) fn date_of(&self, at: UnixMs) -> Option<Date> {
        Calendar::new(&self.event.timezone)?.date_of(at)
    }

    /// Returns the page that is shown with a sponsor's packets: the first that names the sponsor, or none.
    pub(crate) fn page_of(&self, sponsor_id: u32) -> &str {
        let page = self.pages.iter().find(|page| page.sponsor_id == Some(sponsor_id));
        page.map_or("", |page| &page.id)
    }
}

pub(crate) fn parse(file: &InputFile) -> Script {
    let (document, errors) = DeTable::parse_recoverable(&file.text);
    let line_of = |error: &toml::de::Error| error.span().map_or(1, |span| file.line_at(span.start));
    if syntax::note_wide_marks(file, errors.iter().map(line_of).collect()) {
        return Script::default();
    }
    for error in &errors {
        let line = line_of(error);
        let message = format!("not valid TOML: {}", error.message().replace('\n', " "));
        let text = file.text.lines().nth(line - 1).unwrap_or_default();
        file.note(line, message, syntax::hint(error.message(), text));
    }
    let mut script = Script::default();
    if file.text.trim().is_empty() {
        return script;
    }
    let mut top = TableReader::new("the script".to_owned(), file, document.get_ref(), 0);
    let event_table = top.table("event", Need::Required);
    script.timezone_line = event_table.as_ref().map_or(1, |table| table.line_of("timezone"));
    let calendar = event_table.and_then(|table| event(table, &mut script.event));
    script.key_budget = top.table("seal", Need::Optional).map_or(KEY_BUDGET_DEFAULT, key_budget);
    (script.campaign, script.references) = campaign::parse(&mut top, &script.event);
    if let Some(mut table) = top.table("instant", Need::Optional) {
        script.instant_min = table.money("min_yuan", Need::Required);
        table.finish();
    }
    let slots = top.tables("slot", Need::Required).into_iter();
    script.slots = slots.map(|table| slot(table, calendar.as_ref())).collect();
    check_slots(file, &script.slots);
    if let Some(calendar) = &calendar
        && script.event.period_limits.claims_per_day_max.is_some()
    {
        script.event.period_limits.days = calendar.days_of(&script.slots);
    }
    let schemes = top.tables("scheme", Need::Required).into_iter();
    script.schemes = schemes.map(|table| scheme(table, &script.slots)).collect();
    script.pages = top.tables("page", Need::Optional).into_iter().filter_map(page).collect();
    check_ids(file, "scheme", script.schemes.iter().map(|scheme| (&scheme.id, scheme.line)));
    check_ids(file, "page", script.pages.iter().map(|page| (&page.id, page.line)));
    script.windows = windows::parse(file, top.tables("window", Need::Optional), &script, calendar.as_ref());
    script.deposits = deposits::parse(top.tables("deposit", Need::Optional));
    top.finish();
    script
}

fn key_budget(mut table: TableReader<'_>) -> Fen {
    let budget = table.money("key_budget_yuan", Need::Optional).unwrap_or(KEY_BUDGET_DEFAULT);
    if !(1..=TOTAL_FEN_MAX).contains(&budget.get()) {
        table.wrong(
            "key_budget_yuan",
            format!("{budget} is out of bounds"),
            "use an amount like \"250000.00\"",
        );
    }
    table.finish();
    budget
}

fn event(mut table: TableReader<'_>, event: &mut Event) -> Option<Calendar> {
    const MOST: u64 = u32::MAX as u64;
    const PER_SPONSOR: &str = "claims_per_user_per_sponsor";
    let timezone = table.text("timezone", Need::Required);
    let calendar = timezone.as_deref().and_then(Calendar::new);
    if let (Some(zone), None) = (&timezone, &calendar) {
        table.wrong("timezone", format!("{zone:?} is not known"), "use an IANA name like \"Asia/Shanghai\"");
    }
    let exposure = match table.text("exposure", Need::Optional).as_deref() {
        None | Some("random") => Exposure::Random,
        Some("even") => Exposure::Even,
        Some(other) => {
            table.wrong("exposure", format!("{other:?} is not known"), "use random or even");
            Exposure::Random
        }
    };
    let grace = table.number("open_grace_minutes", Need::Optional, 1..=OPEN_GRACE_MINUTES_MAX);
    *event = Event {
        id: table.id("id").unwrap_or_default(),
        name: table.name("name", Need::Required).unwrap_or_default(),
        timezone: timezone.unwrap_or_default(),
        packets_per_user_max: table.number("claims_per_user", Need::Required, 1..=MOST).unwrap_or_default(),
        packets_per_sponsor_max: table.number(PER_SPONSOR, Need::Optional, 1..=MOST),
        period_limits: PeriodLimits {
            claims_per_slot_max: table.number(LimitKind::Slot.script_key(), Need::Optional, 1..=MOST),
            claims_per_day_max: table.number(LimitKind::Day.script_key(), Need::Optional, 1..=MOST),
            days: Vec::new(),
        },
        default_allowance: table.number("default_allowance", Need::Optional, 0..=MOST),
        limits_line: table.line_of(PER_SPONSOR),
        open_grace_ms: grace.unwrap_or(OPEN_GRACE_MINUTES) * 60_000,
        exposure,
    };
    let limit = event.packets_per_user_max;
    if limit > 0 && event.default_allowance > Some(limit) {
        let hint = "lower it, or raise claims_per_user, which bounds every allowance";
        table.wrong("default_allowance", format!("is above claims_per_user, which is {limit}"), hint);
    }
    table.finish();
    calendar
}

/// Reads a slot. A missing id is empty, and a time that cannot be read is 0.
fn slot(mut table: TableReader<'_>, calendar: Option<&Calendar>) -> Slot {
    let id = table.label("id").unwrap_or_default();
    let [start, end] = ["start", "end"].map(|key| time(&mut table, key, Need::Required, calendar));
    let line = table.line;
    if start.zip(end).is_some_and(|(start, end)| start >= end) {
        table.note(line, "the slot ends before it starts", "swap start and end");
    }
    table.finish();
    Slot { id, start_ms: start.unwrap_or_default(), end_ms: end.unwrap_or_default(), line }
}

fn time(table: &mut TableReader<'_>, key: &str, need: Need, calendar: Option<&Calendar>) -> Option<UnixMs> {
    let text = table.text(key, need)?;
    let instant = calendar?.instant(&text);
    instant.map_err(|error| table.wrong(key, format!("{text:?} {}", error.message()), error.hint())).ok()
}

fn check_slots(file: &InputFile, slots: &[Slot]) {
    for (earlier, later) in slots.iter().zip(slots.iter().skip(1)) {
        if later.start_ms < earlier.end_ms && later.start_ms != UnixMs::default() {
            let message = format!("slot {:?} starts before slot {:?} ends", later.id, earlier.id);
            file.note(later.line, message, "put the slots in order, without overlap");
        }
    }
    check_ids(file, "slot", slots.iter().map(|slot| (&slot.id, slot.line)));
    if let Some(slot) = slots.get(SLOT_COUNT_MAX) {
        let message = format!("there are more than {SLOT_COUNT_MAX} slots");
        file.note(slot.line, message, "use fewer, longer slots");
    }
}

fn check_ids<'a>(file: &InputFile, what: &str, ids: impl Iterator<Item = (&'a String, usize)>) {
    let mut seen: BTreeMap<&String, usize> = BTreeMap::new();
    for (id, line) in ids.filter(|(id, _)| !id.is_empty()) {
        if let Some(earlier) = seen.insert(id, line) {
            let message = format!("the {what} {id:?} is already defined on line {earlier}");
            file.note(line, message, format!("give each {what} its own id"));
        }
    }
}

fn scheme(mut table: TableReader<'_>, slots: &[Slot]) -> Scheme {
    let id = table.label("id").unwrap_or_default();
    let line = table.line;
    let mut share = BTreeMap::new();
    let mut share_lines = BTreeMap::new();
    if let Some(mut kinds) = table.table("share", Need::Required) {
        for kind in [Kind::Logo, Kind::Picture, Kind::Video] {
            let Some(mut parts) = kinds.table(kind.as_str(), Need::Optional) else { continue };
            parts.retitle(format!("share.{}", kind.as_str()));
            let wanted = ("a percentage", "use a number from 0 to 100 with at most two decimals");
            let part = |slot: &Slot| parts.field(&slot.id, Need::Optional, wanted, percent).unwrap_or(0);
            share.insert(kind, slots.iter().map(part).collect());
            share_lines.insert(kind, parts.line);
            parts.finish_with(|id| format!("no slot is named {id:?}"));
        }
        kinds.finish();
    }
    table.finish();
    Scheme { id, share, line, share_lines }
}

/// Reads hundredths of a percent from `12`, `12.5` or `12.25`.
fn percent(value: &DeValue<'_>) -> Option<u32> {
    let text = match value {
        DeValue::Integer(digits) if digits.radix() == 10 => digits.as_str(),
        DeValue::Float(digits) => digits.as_str(),
        _ => return None,
    };
    let (whole, fraction) = text.split_once('.').unwrap_or((text, "0"));
    let digits = |part: &str| !part.is_empty() && part.len() <= 3 && part.bytes().all(|b| b.is_ascii_digit());
    if !digits(whole) || !digits(fraction) || fraction.len() > 2 {
        return None;
    }
    let tens: u32 = if fraction.len() == 1 { 10 } else { 1 };
    let hundredths = whole.parse::<u32>().ok()? * 100 + fraction.parse::<u32>().ok()? * tens;
    (hundredths <= SHARE_WHOLE).then_some(hundredths)
}

fn sponsor_id(table: &mut TableReader<'_>, need: Need) -> Option<u32> {
    let wanted = ("a sponsor's number or code", "copy the budget's sponsor_id, and put a code in quotes");
    table.field("sponsor_id", need, wanted, |value| match value {
        DeValue::Integer(digits) => u32::from_str_radix(digits.as_str(), digits.radix()).ok(),
        _ => value.as_str().map(code::sponsor_id),
    })
}

fn page(mut table: TableReader<'_>) -> Option<Page> {
    let id = table.id("id");
    let line = table.line;
    let sponsor_id = sponsor_id(&mut table, Need::Optional);
    let weight = table.number("weight", Need::Required, 1..=1_000_000);
    let exposures = table.number("exposures", Need::Optional, 1..=TOTAL_FEN_MAX);
    table.finish();
    Some(Page { id: id?, sponsor_id, weight: weight?, exposures, line })
}

pub(crate) struct Calendar(TimeZone);

impl Calendar {
    pub fn new(name: &str) -> Option<Calendar> {
        // The bundled database, not the machine's: the same script must mean the same everywhere.
        jiff::tz::TimeZoneDatabase::bundled().get(name).ok().map(Calendar)
    }

    pub fn instant(&self, text: &str) -> Result<UnixMs, TimeError> {
        sheet::time::instant(text, &self.0)
    }

    /// Returns the local date of a moment.
    fn date_of(&self, at: UnixMs) -> Option<Date> {
        let moment = Timestamp::from_millisecond(i64::try_from(at.0).ok()?).ok()?;
        Some(self.0.to_datetime(moment).date())
    }

    /// Numbers the dates on which slots start, from 0, and returns the number of each slot's date.
    fn days_of(&self, slots: &[Slot]) -> Vec<u16> {
        let mut numbers = BTreeMap::new();
        let day_of = |slot: &Slot| {
            let next = u16::try_from(numbers.len()).unwrap_or(u16::MAX);
            *numbers.entry(self.date_of(slot.start_ms)).or_insert(next)
        };
        slots.iter().map(day_of).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_one_instant_or_refused() {
        let shanghai = "Asia/Shanghai";
        let berlin = "Europe/Berlin";
        let instant = Ok(1_454_842_800_000);
        let zone = Err("names a time zone of its own");
        let leap = Err("is a leap second");
        for (place, text, expected) in [
            (shanghai, "2016-02-07T19:00:00", instant),
            (shanghai, "2016-02-07 19:00", instant),
            (berlin, "2016-02-07T19:00:00+08:00", instant),
            ("UTC", "2016-02-07T11:00:00Z", instant),
            (berlin, "2016-02-07t11:00:00z", instant),
            (berlin, "20160207T190000+0800", instant),
            (berlin, "2016-02-07T20:00+09", instant),
            (shanghai, "2016-02-07T19:00:00[Europe/Berlin]", zone),
            (shanghai, "2016-02-07T19:00:00+08:00[Europe/Berlin]", zone),
            (shanghai, "2016-02-07T19:00:00[+01:00]", zone),
            (shanghai, "2016-02-07[America/Argentina/Buenos_Aires]", zone),
            (shanghai, "2016-12-31T23:59:60", leap),
            (shanghai, "2016-12-31 23:59:60Z", leap),
            (shanghai, "20161231T235960", leap),
            (shanghai, "2016-12-31T23:59:60.5+01:00", leap),
            (berlin, "2016-03-27T02:30:00", Err("does not exist in this time zone: the clocks skip it")),
            (berlin, "2016-10-30T02:30:00", Err("happens twice in this time zone: the clocks are set back")),
            (shanghai, "2016-02-30T19:00:00", Err("is not a time")),
            (shanghai, "1960-02-07T19:00:00", Err("is before 1970")),
            (shanghai, "tomorrow", Err("is not a time")),
        ] {
            let found = Calendar::new(place).expect("a zone").instant(text);
            assert_eq!(found.map(|at| at.0).map_err(TimeError::message), expected, "{text} in {place}");
        }
        assert!(Calendar::new("Mars/Base").is_none());
    }
}
