//! The sheet of sponsors' links and pages. A row may have either, or both.

use std::collections::{BTreeMap, BTreeSet};

use sheet::error::Fault;
use sheet::number;
use sheet::row::{Cell, Row};
use ticket::code;
use world::text::Language;

use super::draft::{Draft, Source, string};
use super::settings::{notation, whole};
use crate::budget::Budget;
use crate::budget::findings::Findings;
use crate::budget::form::{Field, Form};

pub(super) fn write(form: &Form, budget: &Budget, draft: &mut Draft, findings: &mut Findings) {
    let mut links: BTreeMap<String, (String, &Row)> = BTreeMap::new();
    let mut pages = BTreeSet::new();
    for row in form.rows() {
        let has = |field: Field| form.cell(row, field).is_some();
        let sponsor =
            (has(Field::Sponsor) || has(Field::Link)).then(|| sponsor(form, row, budget, findings)).flatten();
        let link = has(Field::Link).then(|| form.value(row, Field::Link, findings)).flatten();
        if let (Some(sponsor), Some(link)) = (&sponsor, link) {
            let (first, _) = links.entry(sponsor.clone()).or_insert_with(|| (link.text.clone(), row));
            if *first != link.text {
                let fault = Fault::new("is this sponsor's second link", "keep one")
                    .zh("是这个赞助商的第二个链接", "请只保留一个");
                form.wrong::<()>(row, Field::Link, fault, findings);
            }
        }
        if [Field::Page, Field::Weight, Field::Exposures].into_iter().any(has)
            && let Some(id) = form.value(row, Field::Page, findings)
        {
            if !pages.insert(&id.text) {
                let fault = Fault::new("appears twice", "give each page its own id")
                    .zh("出现了两次", "每个页面请用不同的编号");
                form.wrong::<()>(row, Field::Page, fault, findings);
            }
            draft.table("[[page]]", source(form, row, Field::Sponsor));
            draft.key("id", &string(&id.text), source(form, row, Field::Page));
            if let Some(sponsor) = sponsor {
                draft.key("sponsor_id", &sponsor, source(form, row, Field::Sponsor));
            }
            write_numbers(form, row, draft, findings);
        }
    }
    if !links.is_empty() {
        draft.table("[brand.links]", source(form, form.head(), Field::Link));
    }
    for (sponsor, (link, row)) in links {
        draft.key(&sponsor, &string(&link), source(form, row, Field::Link));
    }
}

/// Returns the id of the sponsor that a cell names, and its number or code in TOML.
pub(super) fn sponsor_of(cell: &Cell) -> (u32, String) {
    match number::whole(&cell.text, notation(cell)).ok().and_then(|number| u32::try_from(number).ok()) {
        Some(number) => (number, number.to_string()),
        None => (code::sponsor_id(&cell.text), string(&cell.text)),
    }
}

/// Returns the number or code of a row's sponsor in TOML.
fn sponsor(form: &Form, row: &Row, budget: &Budget, findings: &mut Findings) -> Option<String> {
    let (id, written) = sponsor_of(form.value(row, Field::Sponsor, findings)?);
    // A budget without sponsors could not be read, which is a finding already.
    if !budget.sponsors.is_empty() && !budget.sponsors.contains(&id) {
        let fault = Fault::new("has no batch in the budget", "copy it from there; letter case matters")
            .zh("不在预算中", "请照预算表填写，注意大小写");
        return form.wrong(row, Field::Sponsor, fault, findings);
    }
    Some(written)
}

fn write_numbers(form: &Form, row: &Row, draft: &mut Draft, findings: &mut Findings) {
    for (field, default) in [(Field::Weight, Some("1")), (Field::Exposures, None)] {
        let fault = Fault::new("is not a whole number", "write digits only").zh("不是整数", "请只填数字");
        let number = match form.cell(row, field) {
            Some(_) => {
                let cell = form.value(row, field, findings);
                cell.and_then(|cell| whole(cell).or_else(|| form.wrong(row, field, fault, findings)))
            }
            None => default.map(str::to_owned),
        };
        if let Some(number) = number {
            draft.key(field.name(Language::English), &number, source(form, row, field));
        }
    }
}

fn source(form: &Form, row: &Row, field: Field) -> Source {
    let hint = match field {
        Field::Sponsor => "须是预算中有的赞助商编号",
        Field::Link => "须以 https:// 开头，不含空格",
        Field::Page => "只能用英文字母、数字和 - _ .",
        Field::Weight => "请填 1 到 1000000",
        _ => "请填正整数",
    };
    Source::new(form.place(row, field), field.name(Language::Chinese), hint)
}
