//! The sheet of the sponsors' deposits. Its rows become the script's tables `[[deposit]]`.

use sheet::error::Fault;
use sheet::row::Row;
use sheet::{date, number};
use ticket::money::Fen;
use world::text::Language;

use super::draft::{Draft, Source, string};
use super::pages::sponsor_of;
use super::settings::notation;
use crate::budget::batch::no_date;
use crate::budget::findings::Findings;
use crate::budget::form::{Field, Form};

pub(super) fn write(form: &Form, draft: &mut Draft, findings: &mut Findings) {
    for row in form.rows() {
        let sponsor = form.value(row, Field::Sponsor, findings).map(|cell| sponsor_of(cell).1);
        let fen = sum(form, row, findings);
        let mut keys = vec![
            ("sponsor_id", Field::Sponsor, sponsor),
            ("yuan", Field::Deposit, fen.map(|fen| string(&fen.to_string()))),
        ];
        if fen != Some(Fen::ZERO) {
            keys.push(("date", Field::Arrived, day(form, row, findings)));
            let reference = form.value(row, Field::Reference, findings);
            keys.push(("reference", Field::Reference, reference.map(|cell| string(&cell.text))));
        }
        draft.table("[[deposit]]", source(form, row, Field::Sponsor));
        for (key, field, value) in keys {
            if let Some(value) = value {
                draft.key(key, &value, source(form, row, field));
            }
        }
    }
}

fn sum(form: &Form, row: &Row, findings: &mut Findings) -> Option<Fen> {
    let cell = form.value(row, Field::Deposit, findings)?;
    let fault = Fault::new("is not an amount", "write yuan, like 1200.00")
        .zh("不是金额", "请以元为单位填写，如 1200.00");
    number::money(&cell.text, notation(cell))
        .ok()
        .or_else(|| form.wrong(row, Field::Deposit, fault, findings))
}

fn day(form: &Form, row: &Row, findings: &mut Findings) -> Option<String> {
    let cell = form.value(row, Field::Arrived, findings)?;
    let day = match form.sheet.epoch.filter(|_| cell.is_number()) {
        Some(epoch) => date::from_number(&cell.text, epoch),
        None => date::from_text(&cell.text),
    };
    day.map(|day| string(&day.to_string())).or_else(|| form.wrong(row, Field::Arrived, no_date(), findings))
}

fn source(form: &Form, row: &Row, field: Field) -> Source {
    let hint = match field {
        Field::Reference => "请照银行流水填写，每笔只列一次",
        _ => "请照银行流水填写",
    };
    Source::new(form.place(row, field), field.name(Language::Chinese), hint)
}
