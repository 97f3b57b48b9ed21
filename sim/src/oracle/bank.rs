//! PB: the ledger agrees with the bank, packet by packet, whatever the bank answered.
//!
//! Invariant: each payment matches one credited row with the same user and amount, and each refusal matches a
//! rejected row. Every credited row was paid by the bank, unless it is credited instantly on settlement.
//!
//! Limits: the simulated bank never pays twice, because it keeps its side of the contract (`sim::bank`).

use std::collections::BTreeMap;

use payment::row::{Reason, Row, RowState};
use ticket::id::PacketId;
use ticket::money::Fen;

use super::{Findings, Verdict};
use crate::bank::{BankBooks, Entry};

/// Checks the rows. Packets of at least `instant_from` are credited without the bank.
pub fn check(bank: &BankBooks, rows: &BTreeMap<PacketId, Row>, instant_from: Option<Fen>) -> Verdict {
    let mut findings = Findings::new("PB", "the ledger agrees with the bank's payments");
    for packet in &bank.changed {
        findings
            .violation(None, format!("{packet} was sent to the bank again with a different amount or user"));
    }
    for (packet, Entry { user, amount, paid, .. }) in &bank.entries {
        let row = rows.get(packet);
        let same = row.is_some_and(|row| row.user == *user && row.amount == *amount);
        let fits = |row: &Row| match (*paid, row.state) {
            (paid, RowState::Credited) => paid,
            // It refuses what was cancelled, too.
            (paid, RowState::Rejected(Reason::Refused | Reason::KeyRevoked | Reason::KeyUnlisted)) => !paid,
            (_, RowState::Rejected(_) | RowState::Pending) => false,
        };
        findings.must(same && row.is_some_and(fits), None, || {
            let did = if *paid { "paid" } else { "refused" };
            format!("the bank {did} {packet} with {amount} to user {user}, but {}", describe(row))
        });
    }
    for (packet, row) in rows.iter().filter(|(_, row)| row.state == RowState::Credited) {
        let instant = instant_from.is_some_and(|least| least <= row.amount);
        let paid = bank.entries.get(packet).is_some_and(|entry| entry.paid);
        findings.must(instant || paid, None, || {
            format!("{packet} is credited to user {}, but the bank has not paid it", row.user)
        });
    }
    findings.verdict(|_| {
        let paid = bank.entries.values().filter(|entry| entry.paid).count();
        format!("the bank paid {paid} packets and refused {}; the ledger agrees", bank.entries.len() - paid)
    })
}

fn describe(row: Option<&Row>) -> String {
    let Some(Row { user, amount, state, .. }) = row else { return "the ledger has no row for it".to_owned() };
    let reason = match state {
        RowState::Rejected(reason) => format!(" ({})", reason.code()),
        RowState::Pending | RowState::Credited => String::new(),
    };
    format!("its row of {amount} for user {user} is {}{reason}", state.name())
}

#[cfg(test)]
mod tests {
    use ticket::id::UserId;

    use super::*;
    use crate::oracle::testing::{expect_part, row};

    #[test]
    fn a_payment_without_its_credit_and_a_credit_without_its_payment_are_seen() {
        use RowState::{Credited, Pending, Rejected};
        // Decision of the bank, if it was asked, on 5 fen; amount and state of the row.
        for (paid, found, expected) in [
            (Some(true), Some((5, Credited)), None),
            (Some(true), Some((5, Pending)), Some("the bank paid")),
            (Some(true), Some((5, Rejected(Reason::KeyRevoked))), Some("the bank paid")),
            (Some(true), Some((6, Credited)), Some("the bank paid")),
            (Some(true), None, Some("the bank paid")),
            (Some(false), Some((5, Credited)), Some("the bank refused")),
            (Some(false), Some((5, Rejected(Reason::Refused))), None),
            (None, Some((5, Credited)), Some("has not paid it")),
            // From 200 fen on packets are credited as they settle.
            (None, Some((199, Credited)), Some("has not paid it")),
            (None, Some((200, Credited)), None),
        ] {
            let mut bank = BankBooks::default();
            let packet = row(7, 3, 0, Pending).packet;
            let entry = |paid| Entry { user: UserId(3), amount: Fen::new(5), paid, known_at_ms: 0 };
            bank.entries.extend(paid.map(|paid| (packet, entry(paid))));
            let rows = found.map(|(fen, state)| (packet, row(7, 3, fen, state))).into_iter().collect();
            expect_part(&check(&bank, &rows, Some(Fen::new(200))).or_nothing_to_see(), expected);
        }
    }
}
