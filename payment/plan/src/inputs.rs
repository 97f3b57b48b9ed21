//! Checks a budget and a script together. The result is either every finding in both, or a plan that can be
//! built.
//!
//! Invariant: a [`Plan`] has no findings, so later steps can rely on every rule checked here.

use std::path::Path;

use jiff::civil::Date;
use serde::Serialize;
use sheet::check;
use sheet::error::{Fault, Place};
use sheet::workbook::is_workbook;
use ticket::code;
use ticket::manifest::Manifest;
use ticket::money::Fen;
use world::disk::Disk;
use world::text::Language;

use super::budget::event::{self, Draft};
use super::budget::{self, Batch, Budget, Findings};
use super::error::{CheckError, PlanError, PlanErrors, capped};
use super::input_file::{InputFile, Origin};
use super::limits::{BUDGET_BYTES_MAX, SCRIPT_BYTES_MAX};
use super::script::{self, Event, Page, SHARE_WHOLE, Scheme, Script};
use super::{pictures, prizes, template};

/// Percent by which the pages' promises may miss each other.
const EXPOSURES_OFF_MAX: u128 = 1;

#[derive(Clone, Debug)]
pub struct Plan {
    pub budget: Budget,
    pub script: Script,
    /// The budget as clean CSV. A build holds this, not the file that was read.
    pub budget_bytes: Vec<u8>,
    /// The script in UTF-8, with LF at the ends of lines.
    pub script_bytes: Vec<u8>,
    /// Unread parts of the budget, sample rows, late funding, and conflicting rules. They do not prevent a build.
    pub warnings: Vec<PlanError>,
    /// The language of the budget's header, if the budget is a workbook.
    pub(crate) language: Option<Language>,
    /// The cells behind the script's lines; empty unless it came from a workbook.
    draft: Draft,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct CheckSummary {
    pub event: String,
    pub name: String,
    pub batches: u64,
    pub sponsors: u64,
    pub packets: u64,
    pub total_fen: Fen,
    pub slots: u64,
    pub schemes: Vec<String>,
    pub pages: Vec<PageRow>,
    pub warnings: Vec<PlanError>,
}

pub fn check(disk: &dyn Disk, budget: &Path, script: &Path) -> Result<CheckSummary, CheckError> {
    Ok(load(disk, budget, script)?.summary())
}

/// Loads a budget and a script. A workbook with a timetable can be both.
pub fn load(disk: &dyn Disk, budget: &Path, script: &Path) -> Result<Plan, CheckError> {
    let budget_bytes = read(disk, budget, BUDGET_BYTES_MAX)?;
    let script_bytes =
        if script == budget { budget_bytes.clone() } else { read(disk, script, SCRIPT_BYTES_MAX)? };
    let parsed = parse((&name_of(budget), budget_bytes), (&name_of(script), script_bytes));
    let mut plan = parsed.map_err(CheckError::Invalid)?;
    let loaded = pictures::load(disk, script, &plan.script_bytes, &mut plan.script);
    loaded.map_err(|errors| CheckError::Invalid(PlanErrors(plan.draft.locate(errors.0))))?;
    Ok(plan)
}

/// Loads the inputs of an amendment of `build`, which supplies those that are not named.
///
/// A workbook's timetable replaces only a script that came from a workbook, so that a forgotten sheet cannot
/// override a script that somebody wrote.
pub fn load_changed(
    disk: &dyn Disk,
    build: &Path,
    budget: Option<&Path>,
    script: Option<&Path>,
) -> Result<Plan, CheckError> {
    let own_budget = build.join("budget.csv");
    let own_script = build.join("script.toml");
    let budget = budget.unwrap_or(&own_budget);
    if let Some(script) = script {
        return load(disk, budget, script);
    }
    let follows_workbook = event::is_generated(&read(disk, &own_script, SCRIPT_BYTES_MAX)?)
        && event::is_in(&read(disk, budget, BUDGET_BYTES_MAX)?);
    load(disk, budget, if follows_workbook { budget } else { &own_script })
}

/// Reads a file unless it is larger than `bytes_max`.
fn read(disk: &dyn Disk, path: &Path, bytes_max: u64) -> Result<Vec<u8>, CheckError> {
    disk.read_at_most(path, bytes_max)
        .map_err(|error| CheckError::Read(format!("{}: {error}", path.display())))
}

/// Parses and checks (name, bytes) of a budget and of a script.
pub fn parse(budget: (&str, Vec<u8>), script: (&str, Vec<u8>)) -> Result<Plan, PlanErrors> {
    parse_from(Origin::Person, budget, script)
}

pub(crate) fn parse_from(
    origin: Origin,
    (budget_name, budget_bytes): (&str, Vec<u8>),
    (script_name, script_bytes): (&str, Vec<u8>),
) -> Result<Plan, PlanErrors> {
    let mut budget_findings = Findings::new(budget_name);
    let mut budget = budget::read(&budget_bytes, origin, &mut budget_findings);
    let mut sheet_findings = Findings::new(script_name);
    let is_from_sheets = is_workbook(&script_bytes) || script_bytes == budget_bytes;
    let (script_file, draft) = if is_from_sheets {
        let Some(draft) = event::read(&script_bytes, &budget, &mut sheet_findings) else {
            return Err(PlanErrors(capped([budget_findings.errors(), sheet_findings.errors()].concat())));
        };
        (InputFile::new(script_name, draft.text().as_bytes(), Origin::Build), draft)
    } else {
        (InputFile::new(script_name, &script_bytes, origin), Draft::default())
    };
    let script = script::parse(&script_file);
    check_shares(&budget, &script, &script_file);
    check_money(&budget, &script, &mut budget_findings);
    check_pages(&budget, &script, &script_file);
    prizes::check(&budget, &script, &script_file, &mut budget_findings);
    if !is_from_sheets && is_workbook(&budget_bytes) {
        check_same_deposits(&budget_bytes, &script, &script_file);
    }
    let script_bytes = script_file.text.clone().into_bytes();
    if let Some(errors) =
        PlanErrors::of([budget_findings.errors(), draft.locate(script_file.into_findings())].concat())
    {
        return Err(errors);
    }
    budget.name_company(company_name(&script));

    warn_of_late_funding(&budget, &script, &mut budget_findings);
    warn_of_samples(&budget, &mut budget_findings);
    let of_script =
        [warnings(&budget, &script, script_name), prizes::warnings(&budget, &script, script_name)];
    let mut warnings =
        [budget_findings.warnings(), sheet_findings.warnings(), draft.locate(of_script.concat())].concat();
    if !is_from_sheets && contradicts(&budget_bytes, &script) {
        warnings.push(overridden(budget_name, script_name));
    }
    Ok(Plan {
        budget_bytes: budget.to_csv(),
        script_bytes,
        budget,
        script,
        warnings: capped(warnings),
        language: is_workbook(&budget_bytes).then(|| budget::language(&budget_bytes)).flatten(),
        draft,
    })
}

/// Refuses a script that would override the deposits in a workbook. Each sponsor's total could then count as one.
fn check_same_deposits(workbook: &[u8], script: &Script, file: &InputFile) {
    let Some(draft) = event::deposits_in(workbook, &mut Findings::new("")) else { return };
    let listed = script::parse(&InputFile::new("", draft.text().as_bytes(), Origin::Build));
    if listed.listed_deposits() != script.listed_deposits() {
        let hint = "list them here as [[deposit]], and delete that sheet; or name the workbook with --script";
        file.note(1, "the workbook lists other deposits than this script, which is used in its place", hint);
    }
}

/// Returns the organiser, or else the name of the event.
fn company_name(script: &Script) -> &str {
    let organiser = script.campaign.as_ref().map(|campaign| &campaign.terms.organiser);
    let mut names = organiser.into_iter().chain([&script.event.name]);
    names.find(|name| !name.trim().is_empty()).unwrap_or(&script.event.id)
}

/// Returns true if a workbook has sheets for the event that say something else than the script.
fn contradicts(workbook: &[u8], script: &Script) -> bool {
    if !event::is_in(workbook) {
        return false;
    }
    let Some(draft) = event::read(workbook, &Budget::default(), &mut Findings::new("")) else { return true };
    let own = script::parse(&InputFile::new("", draft.text().as_bytes(), Origin::Build));
    let [of_sheets, of_script] = [&own, script].map(|script| {
        let event = Event { limits_line: 0, ..script.event.clone() };
        let slots: Vec<_> = script.slots.iter().map(|slot| (&slot.id, slot.start_ms, slot.end_ms)).collect();
        let pages: Vec<_> = script.pages.iter().map(|page| Page { line: 0, ..page.clone() }).collect();
        let shares = script.schemes.first().map(|scheme| &scheme.share);
        (event, slots, pages, shares, &script.campaign, script.instant_min)
    });
    of_sheets != of_script
}

fn overridden(workbook: &str, script: &str) -> PlanError {
    let message = format!("its timetable and settings are not used, and {script} says something else");
    let hint = "delete those sheets, or name the workbook with --script to use them";
    PlanError::new(workbook, 1, message, hint).zh(
        format!("工作簿里的时间表和活动设置不会生效，实际以 {script} 为准，而两者不一致"),
        "请删除这些工作表；如要使用它们，请用 --script 指定这个工作簿",
    )
}

impl Plan {
    /// Returns a finding for each row that is still one of the template's samples.
    pub fn sample_rows(&self, file: &str) -> Vec<PlanError> {
        let mut findings = Findings::new(file);
        for batch in self.budget.batches.iter().filter(|batch| template::is_sample(batch)) {
            let fault = Fault::new("this is a sample row of the template", "replace it or delete it");
            findings.refuse(
                Place::line(batch.line),
                fault.zh("这是模板里的示例行", "请改成真实的赞助商和账户，或删除这一行"),
            );
        }
        findings.errors()
    }

    /// Gives the batches that have codes their numbers in this edition. `None` if no number is left for a new one.
    pub(crate) fn numbered_as(self, manifest: &Manifest) -> Option<Plan> {
        Some(Plan { budget: self.budget.numbered(&manifest.batches)?, ..self })
    }

    pub fn scheme(&self, id: &str) -> Option<&Scheme> {
        self.script.schemes.iter().find(|scheme| scheme.id == id)
    }

    pub fn summary(&self) -> CheckSummary {
        CheckSummary {
            event: self.script.event.id.clone(),
            batches: self.budget.batches.len() as u64,
            sponsors: self.budget.sponsors.len() as u64,
            packets: self.budget.count(),
            total_fen: self.budget.total(),
            slots: self.script.slots.len() as u64,
            schemes: self.script.schemes.iter().map(|scheme| scheme.id.clone()).collect(),
            name: self.script.event.name.clone(),
            pages: page_rows(self.script.pages.iter().map(|page| (&*page.id, page.weight, page.exposures))),
            warnings: self.warnings.clone(),
        }
    }
}

fn name_of(path: &Path) -> String {
    path.file_name().map_or_else(|| path.display().to_string(), |name| name.to_string_lossy().into_owned())
}

/// Checks that every scheme spreads every kind of the budget completely.
fn check_shares(budget: &Budget, script: &Script, file: &InputFile) {
    for scheme in &script.schemes {
        for kind in &budget.kinds {
            let id = &scheme.id;
            let name = kind.as_str();
            let Some(parts) = scheme.share.get(kind) else {
                let message = format!("scheme {id:?} has no share.{name}, but the budget has {name} packets");
                let hint = format!("add share.{name} with percentages that add up to 100");
                file.note(scheme.line, message, hint);
                continue;
            };
            let sum: u64 = parts.iter().map(|part| u64::from(*part)).sum();
            if sum != u64::from(SHARE_WHOLE) {
                let line = scheme.share_lines.get(kind).copied().unwrap_or(scheme.line);
                let percent = format!("{}.{:02}", sum / 100, sum % 100);
                let message = format!("share.{name} of scheme {id:?} adds up to {percent} percent");
                file.note(line, message, "make it 100");
            }
        }
    }
}

/// Checks that no packet alone holds more than a data key may protect.
fn check_money(budget: &Budget, script: &Script, findings: &mut Findings) {
    let most = script.key_budget;
    if most.is_zero() {
        return; // Missing or zero: a finding already.
    }
    for batch in budget.batches.iter().filter(|batch| batch.max > most) {
        let message = format!("max_yuan {} is more than seal.key_budget_yuan {most}", batch.max);
        let hint = "lower max_yuan, or raise key_budget_yuan in the script";
        let fault = Fault::new(message, hint).zh(
            format!("最大金额 {} 超过脚本中的 key_budget_yuan（{most}）", batch.max),
            "请降低前者，或提高后者",
        );
        findings.refuse(Place::line(batch.line), fault);
    }
}

/// Warns of batches that are funded on a later day than the event starts.
fn warn_of_late_funding(budget: &Budget, script: &Script, findings: &mut Findings) {
    let Some(first_day) = script.first_day() else { return };
    let is_late = |batch: &&Batch| batch.funded_on.parse::<Date>().is_ok_and(|day| first_day < day);
    let mut late: Vec<&Batch> = budget.batches.iter().filter(is_late).collect();
    late.sort_by_key(|batch| batch.line);
    for batch in late {
        let message = format!("funded_on {} is after the event's start on {first_day}", batch.funded_on);
        let hint = "correct the date, or make sure that the money arrives before its packets go out";
        let fault = Fault::new(message, hint).zh(
            format!("到账日期 {} 晚于活动开始的 {first_day}", batch.funded_on),
            "请改正日期，或确保资金在发放前到账",
        );
        findings.warn(Place::line(batch.line), fault);
    }
}

/// Warns of the template's rows. They are no error, because a trial launches them as they are.
fn warn_of_samples(budget: &Budget, findings: &mut Findings) {
    for batch in budget.batches.iter().filter(|batch| template::is_sample(batch)) {
        let fault = Fault::new(
            "this is a sample row of the template, so a cluster that pays real money refuses it",
            "unless this is a trial, replace or delete the sample rows",
        )
        .zh("这是模板里的示例行，真实付款的集群会拒绝它", "如果不是试运行，请替换或删除示例行");
        findings.warn(Place::line(batch.line), fault);
    }
}

fn check_pages(budget: &Budget, script: &Script, file: &InputFile) {
    if budget.sponsors.is_empty() {
        return; // The budget could not be read: that is a finding already.
    }
    for page in &script.pages {
        if let Some(sponsor) = page.sponsor_id.filter(|sponsor| !budget.sponsors.contains(sponsor)) {
            let sponsor =
                if code::is_derived(sponsor) { "a sponsor".to_owned() } else { format!("sponsor {sponsor}") };
            let of = format!("page {:?} belongs to {sponsor}", page.id);
            let message = format!("{of}, which has no batch in the budget");
            file.note(page.line, message, "correct sponsor_id, or leave it out");
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PageRow {
    pub page: String,
    pub weight: u32,
    pub exposures: Option<u64>,
    /// Number of losing shakes needed before the page reaches its promised exposures.
    pub shakes: Option<u64>,
}

/// Takes pages as (id, weight, exposures), and returns them with the shakes that their promises need.
pub(crate) fn page_rows<'a>(
    pages: impl Iterator<Item = (&'a str, u32, Option<u64>)> + Clone,
) -> Vec<PageRow> {
    let all: u64 = pages.clone().map(|(_, weight, _)| u64::from(weight)).sum();
    let row = |(page, weight, exposures): (&str, u32, Option<u64>)| {
        let shakes = exposures.map(|exposures| {
            let shakes = (u128::from(exposures) * u128::from(all)).div_ceil(u128::from(weight.max(1)));
            u64::try_from(shakes).unwrap_or(u64::MAX)
        });
        PageRow { page: page.to_owned(), weight, exposures, shakes }
    };
    pages.map(row).collect()
}

/// Returns the doubts about a script, in the order of its lines: a misleading zone or name, limits that nobody can
/// reach, and exposures that are not in proportion to the pages' weights.
fn warnings(budget: &Budget, script: &Script, script_name: &str) -> Vec<PlanError> {
    let mut warnings = Vec::new();
    let mut warn =
        |line: usize, fault: Fault| warnings.push(PlanError::at(script_name, Place::line(line), fault));
    reversed_zone(script, &mut warn);
    if let Some(fault) = check::other_encoding(&script.event.name) {
        warn(1, fault.about("the event's name", "活动名称"));
    }
    limits(budget, script, &mut warn);
    exposures(&script.pages, &mut warn);
    for (_, line) in
        script.deposits.iter().filter(|(deposit, _)| !budget.sponsors.contains(&deposit.sponsor_id))
    {
        let fault = Fault::new(
            "the sponsor of this deposit has no batch in the budget",
            "unless an amendment removes that sponsor, correct sponsor_id",
        );
        warn(*line, fault.zh("这笔到账的赞助商不在预算中", "如果不是在变更中移除该赞助商，请改正赞助商编号"));
    }
    warnings
}

/// Warns of a zone like `Etc/GMT+8`, whose sign is the opposite of the usual one.
fn reversed_zone(script: &Script, warn: &mut impl FnMut(usize, Fault)) {
    let zone = &script.event.timezone;
    let written =
        zone.to_ascii_lowercase().strip_prefix("etc/gmt").and_then(|hours| hours.parse::<i8>().ok());
    let Some(written) = written.filter(|hours| *hours != 0) else { return };
    let meant = -written;
    let message = format!("timezone {zone:?} means UTC{meant:+}, not UTC{written:+}");
    let fault = Fault::new(message, "name a city, like \"Asia/Shanghai\" for Beijing time").zh(
        format!("时区 {zone:?} 表示 UTC{meant:+}，而不是 UTC{written:+}"),
        "请填写城市，如北京时间填 Asia/Shanghai",
    );
    warn(script.timezone_line, fault);
}

fn limits(budget: &Budget, script: &Script, warn: &mut impl FnMut(usize, Fault)) {
    let Some(each) = script.event.packets_per_sponsor_max else { return };
    let most = script.event.packets_per_user_max;
    let sponsors = budget.sponsors.len() as u64;
    let reachable = u64::from(each).saturating_mul(sponsors);
    let line = script.event.limits_line;
    if reachable < u64::from(most) {
        let all = format!("{each} from each of {sponsors} sponsors allows only {reachable} packets");
        let hint = format!("lower claims_per_user to {reachable}, or raise claims_per_user_per_sponsor");
        let fault = Fault::new(format!("claims_per_user is {most}, but {all}"), hint).zh(
            format!("每人最多 {most} 个红包，但 {sponsors} 个赞助商各限 {each} 个，只能领到 {reachable} 个"),
            "请调整这两项上限",
        );
        warn(line, fault);
    }
    if each > most {
        let hint = format!("lower it to {most} or less, leave it out, or raise claims_per_user");
        let all = format!("a user gets {most} packets in all");
        let fault = Fault::new(format!("claims_per_user_per_sponsor is {each}, but {all}"), hint)
            .zh(format!("每个赞助商限 {each} 个红包，但每人总共只能领 {most} 个"), "请调整这两项上限");
        warn(line, fault);
    }
}

fn exposures(pages: &[Page], warn: &mut impl FnMut(usize, Fault)) {
    // Exposures for a weight of one, compared without division.
    let promised = pages.iter().filter_map(|page| Some((page, u128::from(page.exposures?))));
    let per_weight = |(page, exposures): &(&Page, u128), (other, other_exposures): &(&Page, u128)| {
        (exposures * u128::from(other.weight)).cmp(&(other_exposures * u128::from(page.weight)))
    };
    let Some((first, least)) = promised.clone().min_by(per_weight) else { return };
    for (page, exposures) in promised {
        let kept = least * u128::from(page.weight);
        let owed = exposures * u128::from(first.weight);
        if owed * 100 > kept * (100 + EXPOSURES_OFF_MAX) {
            let promise = format!("page {:?} is promised {exposures} exposures", page.id);
            let shown = kept / u128::from(first.weight);
            let shown =
                format!("its weight gives it only {shown} by the time page {:?} reaches {least}", first.id);
            let hint = "give the pages weights in proportion to their exposures";
            let fault = Fault::new(format!("{promise}, but {shown}"), hint).zh(
                format!("页面 {:?} 承诺曝光 {exposures} 次，但与 {:?} 相比权重偏低", page.id, first.id),
                "请使权重与承诺曝光量成比例",
            );
            warn(page.line, fault);
        }
    }
}
