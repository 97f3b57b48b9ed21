//! The figures of an entry for the cash book. No node sees a bank, so every sum is the requester's word.

use admin::security::details::{Figure, FigureName as Name, StepDetails, StepKind as Kind};
use payment::balance::{Change, total};
use payment::cash::{Fact, RefundPart, RestoreCheck, Way, by_hand};

use super::{Facts, LIST_MAX, shortened};

pub(super) fn way_figure(way: Way) -> Figure {
    Name::Way.checked().text(way.code())
}

fn check_figures(check: &RestoreCheck) -> impl Iterator<Item = Figure> {
    let figures = [
        check.until_ms.map(|at| Name::StatedUntil.claimed().at(at)),
        check.stated.map(|stated| Name::Stated.claimed().fen(stated.fen).count(stated.count)),
        check.transferred.map(|fen| Name::Transferred.claimed().fen(fen)),
        check.paid_by_hand.map(|fen| Name::PaidByHand.claimed().fen(fen)),
        check.accepts_loss.then(|| Name::Accepted.claimed().text("loss")),
    ];
    figures.into_iter().flatten()
}

impl Facts {
    pub(super) fn booking(&self, fact: &Fact) -> StepDetails {
        match fact {
            Fact::Way { way, .. } => {
                Kind::Reroute.with([way_figure(*way).replacing(self.way.map(way_figure))])
            }
            Fact::Export { .. } | Fact::Omitted { .. } | Fact::BankFile(_) => Kind::Export.with([]),
            Fact::UnnumberedFile { .. } | Fact::HandList(_) | Fact::Refund {} | Fact::Lapse { .. } => {
                Kind::Other.with([])
            }
            Fact::Copy { .. } | Fact::Overpaid(_) | Fact::Recalled(_) => Kind::Other.with([]),
            Fact::HandLapse { batches } => {
                Kind::Lapse.with([Name::Amount.claimed().fen(by_hand::total(batches))])
            }
            Fact::PaidByHand { fen, .. } => Kind::BookPaidByHand.with([Name::Amount.claimed().fen(*fen)]),
            Fact::Checked(check) => Kind::CheckRestore.with(check_figures(check)),
            Fact::Transferred(refund_part) => Kind::BookTransfer.with(self.refund_part(refund_part)),
            Fact::TakenBack(refund_part) => Kind::TakeDepositBack.with(self.refund_part(refund_part)),
            Fact::Reversed(refund_part) => Kind::ReverseTransfer.with(self.refund_part(refund_part)),
            Fact::Confirmed(refund_part) => Kind::ConfirmBalance.with(self.refund_part(refund_part)),
        }
    }

    /// Returns the money that the next plan brings, and takes from earlier events.
    pub(super) fn funding_figures(&self) -> Vec<Figure> {
        let mut listed = Vec::new();
        let mut assumed = Vec::new();
        let mut carried = Vec::new();
        for (sponsor_id, change) in &self.funding {
            match change {
                Change::Deposited { fen, date, reference } => {
                    listed.push((*fen, format!("{}, {date}, {reference}", self.sponsor(*sponsor_id))));
                }
                Change::Assumed { fen } => assumed.push(*fen),
                Change::CarriedIn { fen, .. } => carried.push(*fen),
                _ => {}
            }
        }
        let left_out = listed.split_off(listed.len().min(LIST_MAX)).into_iter().map(|(fen, _)| fen).collect();
        let named =
            listed.into_iter().map(|(fen, text)| Name::Deposit.claimed().fen(fen).text(shortened(&text)));
        let sums = [
            (Name::Deposit.claimed(), left_out),
            (Name::AssumedDeposits.claimed(), assumed),
            (Name::FromBalances.checked(), carried),
        ];
        let sums = sums.into_iter().filter(|(_, parts)| !parts.is_empty());
        named.chain(sums.map(|(figure, parts)| figure.fen(total(parts)))).collect()
    }

    fn sponsor(&self, sponsor_id: u32) -> String {
        let mut batches = self.plan.iter().flat_map(|plan| &plan.manifest.batches);
        match batches.find(|batch| batch.sponsor_id == sponsor_id) {
            Some(batch) => format!("{} ({})", batch.sponsor, batch.sponsor_label()),
            None => sponsor_id.to_string(),
        }
    }

    fn refund_part(&self, RefundPart { sponsor_id, fen, reference }: &RefundPart) -> [Figure; 3] {
        [
            Name::Sponsor.checked().text(shortened(&self.sponsor(*sponsor_id))),
            Name::Amount.claimed().fen(*fen),
            Name::Reference.claimed().text(shortened(reference)),
        ]
    }
}
