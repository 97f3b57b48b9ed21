//! Writes the list from which finance pays winners by hand.
//!
//! Invariant: the file has exactly the winners and the money that the cash book has for its number.

use std::collections::BTreeMap;
use std::path::Path;

use payment::cash::by_hand::{HandList, list_of};
use payment::row::RowState;
use sheet::table::{Cell, Column, FileKind, Layout};
use ticket::money::{Fen, Tally};
use ticket::user::Login;

use crate::error::{Result, damaged};
use crate::headers;
use crate::source::Source;

const FILE_PREFIX: &str = "pay-by-hand-";
const LAYOUT: Layout = Layout {
    sheet: "payments",
    columns: &[
        Column { name: "list", width: 10 },
        Column { name: "user", width: 38 },
        Column { name: "amount_fen", width: 12 },
        Column { name: "amount_yuan", width: 12 },
    ],
};

pub fn file_name(number: u32) -> String {
    format!("{FILE_PREFIX}{number}.xlsx")
}

pub fn is_file_name(name: &str) -> bool {
    name.starts_with(FILE_PREFIX)
}

/// Reads each winner who is on a list, with its number and the winner's money.
pub async fn listed(source: &Source) -> Result<BTreeMap<Login, (u32, Fen)>> {
    let lists = Vec::from_iter(source.cash.hand_lists());
    let mut listed = BTreeMap::new();
    let mut winners = source.winners().await?;
    while let Some(rows) = winners.next_page().await? {
        for row in rows.iter().filter(|row| row.state == RowState::Credited) {
            let Some(number) = list_of(&lists, row.user) else { continue };
            let (_, fen) = listed.entry(row.login()).or_insert((number, Fen::ZERO));
            *fen = fen.checked_add(row.amount).ok_or_else(|| damaged("the books' amounts overflow"))?;
        }
    }
    Ok(listed)
}

/// Reads the winners of one list, with their money.
pub async fn payees(source: &Source, list: &HandList) -> Result<Vec<(Login, Fen)>> {
    let own = listed(source).await?.into_iter().filter(|(_, (number, _))| *number == list.number);
    let payees: Vec<(Login, Fen)> = own.map(|(user, (_, fen))| (user, fen)).collect();
    let sum = payees.iter().fold(Tally::default(), |sum, (_, fen)| sum.plus(Tally::one(*fen)));
    if sum != list.payees {
        return Err(damaged(format!(
            "list {} was made for {} yuan, and the books have {} yuan for it",
            list.number, list.payees.fen, sum.fen
        )));
    }
    Ok(payees)
}

/// Writes a list as a workbook.
pub async fn export(source: &Source, list: &HandList, out: &Path) -> Result<()> {
    let kind = FileKind::of(out)?;
    let mut file = headers::create(out, kind, LAYOUT, source.language_of(kind))?;
    for (user, fen) in payees(source, list).await? {
        let user = user.to_string();
        file.add(&[
            Cell::Number(list.number.into()),
            Cell::Text(&user),
            Cell::Number(fen.get()),
            Cell::Yuan(fen),
        ])?;
    }
    Ok(file.publish()?)
}
