//! Puts a request's figures into English lines, for `hongbao approve`. The office draws the same figures.

use ticket::amendment::Changes;
use ticket::money::{Fen, yuan};
use ticket::term::TermName;
use world::text::{grouped, printable_line};

use super::{BatchChange, BatchField, Details, Figure, FigureName, FigureSource, PlanDetails, StepKind};
use crate::event::amendment::words;
use crate::text::{local_time, span};

impl Details {
    /// Describes the request as the office's card does. Times are in its event's time zone.
    pub fn describe(&self) -> String {
        let timezone = self.event.as_ref().map_or("", |event| &event.timezone);
        let mut lines = Vec::new();
        lines.extend(self.warnings.iter().map(|warning| format!("WARNING: {}", warning.en)));
        lines.extend(
            self.reductions.iter().map(|loss| format!("WARNING: this takes from users: {}", loss.en)),
        );
        for step in self.steps.iter().filter(|step| !step.figures.is_empty()) {
            let figures = step.figures.iter().map(|figure| figure.describe(timezone));
            section(&mut lines, step.kind.title(), figures, 0);
        }
        if let Some(changes) = &self.changes {
            section(&mut lines, "what changes", self.changed_values(changes, timezone), self.more_changes);
        }
        if let Some(plan) = &self.plan {
            plan.describe(&mut lines, timezone);
            let sponsors = self.sponsors.iter().map(|sponsor| {
                let link = sponsor.link.as_ref().map(|link| format!("; link {link}")).unwrap_or_default();
                let accounts = sponsor.accounts.join(", ");
                format!(
                    "{}: {}; refunds go to {accounts}{link}",
                    sponsor.name,
                    sum(sponsor.packets, sponsor.fen)
                )
            });
            let title = "sponsors in the plan (the cluster cannot see whether they have paid, or whose accounts these are)";
            section(&mut lines, title, sponsors, self.more_sponsors);
        }
        let warnings = self.input_warnings.iter().map(|warning| warning.en.clone());
        section(&mut lines, "the requester's warnings about the budget and the script", warnings, 0);
        // Other people's text must not begin a line of its own.
        lines.iter().map(|line| printable_line(line)).collect::<Vec<String>>().join("\n")
    }

    fn changed_values(&self, changes: &Changes, timezone: &str) -> Vec<String> {
        let mut lines: Vec<String> = self.batch_changes.iter().map(BatchChange::describe).collect();
        lines.extend(
            changes
                .deposits
                .iter()
                .map(|deposit| format!("{}; approve only if it has arrived", words::deposit(deposit))),
        );
        for change in &changes.terms {
            let is_batch = matches!(TermName::parse(&change.what), Some(TermName::Batch { .. }));
            if !is_batch || self.batch_changes.is_empty() {
                lines.push(words::term(change, timezone));
            }
        }
        lines.extend(changes.packets.iter().map(words::packets));
        lines
    }
}

/// Appends a title with its entries, unless there are none. `omitted` more entries exist.
fn section(lines: &mut Vec<String>, title: &str, entries: impl IntoIterator<Item = String>, omitted: usize) {
    let entries: Vec<String> = entries.into_iter().map(|entry| format!("  {entry}")).collect();
    if entries.is_empty() {
        return;
    }
    lines.push(format!("{title}:"));
    lines.extend(entries);
    if omitted > 0 {
        lines.push(format!("  and {omitted} more"));
    }
}

fn sum(packets: u64, fen: Fen) -> String {
    format!("{} yuan in {} packets", yuan(fen.get()), grouped(packets))
}

impl PlanDetails {
    fn describe(&self, lines: &mut Vec<String>, timezone: &str) {
        let ranges = self.ranges.iter().map(|range| {
            let min = yuan(range.min_fen.get());
            let max = yuan(range.max_fen.get());
            let amounts = if min == max { max } else { format!("{min} to {max}") };
            format!("{amounts} yuan each: {}", sum(range.packets, range.fen))
        });
        section(lines, "amounts", ranges, self.more_ranges);
        let slots = self.slots.iter().map(|slot| {
            let start = local_time(slot.start_ms, timezone);
            let end = local_time(slot.end_ms, timezone);
            format!("{}: {start} to {end}, {}", slot.id, sum(slot.packets, slot.fen))
        });
        let title = "timetable (operators can move slots, but not to before the earliest start)";
        section(lines, title, slots, self.more_slots);
    }
}

impl BatchChange {
    fn describe(&self) -> String {
        let field = match self.field {
            BatchField::Account => "account",
            BatchField::Max => "largest amount",
            BatchField::Min => "smallest amount",
            BatchField::Split => "split",
            BatchField::Sponsor => "sponsor's name",
            BatchField::FundedOn => "date of the deposit",
            BatchField::Kind => "kind",
            BatchField::Page => "page",
            BatchField::Other => "another value",
        };
        let [before, after] =
            [&self.before, &self.after].map(|value| if value.is_empty() { "none" } else { value });
        format!("batch {} ({}), {field}: {before} -> {after}", self.batch, self.sponsor)
    }
}

impl Figure {
    fn describe(&self, timezone: &str) -> String {
        let before = self.before.as_ref().map(|before| format!("{} -> ", before.value(timezone)));
        let mark = match self.source {
            FigureSource::Requester => " (the requester's word)",
            FigureSource::Cluster if self.may_change => " (as of the request)",
            FigureSource::Cluster => "",
        };
        format!("{}: {}{}{mark}", self.name.label(), before.unwrap_or_default(), self.value(timezone))
    }

    fn value(&self, timezone: &str) -> String {
        let mut parts = Vec::new();
        parts.extend(self.fen.map(|fen| format!("{} yuan", yuan(fen.get()))));
        parts.extend(self.count.map(|count| format!("{}{}", grouped(count), self.name.unit())));
        parts.extend(self.at_ms.map(|at| local_time(at, timezone)));
        parts.extend(self.span_ms.map(|ms| if ms == 0 { "none".to_owned() } else { span(ms) }));
        parts.extend(self.text.clone());
        if parts.is_empty() { "none".to_owned() } else { parts.join(", ") }
    }
}

impl StepKind {
    fn title(self) -> &'static str {
        match self {
            StepKind::Activate => "launch the event",
            StepKind::Amend => "amend the event",
            StepKind::UndoAmendment => "take an amendment back",
            StepKind::Reinstate => "repeat amendments after a restore",
            StepKind::Close => "close the event",
            StepKind::Reopen => "reopen the event",
            StepKind::Refund => "refund the sponsors",
            StepKind::Credit => "credit opened packets",
            StepKind::Release => "pay the winners",
            StepKind::Follow => "pay the winners as they win",
            StepKind::Export => "export a payment file",
            StepKind::Import => "book the bank's result",
            StepKind::Lapse => "let unpaid money lapse",
            StepKind::CloseOrders => "close open orders",
            StepKind::ReviseTerms => "change the terms of payment",
            StepKind::CatchUp => "catch up after a restore",
            StepKind::ResumePayouts => "resume payouts",
            StepKind::Purge => "write off unsettled packets",
            StepKind::Delete => "delete the event",
            StepKind::ActivateKeys => "reactivate revoked keys",
            StepKind::AddLogin => "trust a login service",
            StepKind::AddTreasurer => "give a treasurer a token",
            StepKind::ReplaceRecoveryKey => "replace the recovery key",
            StepKind::StartEarly => "begin the event early",
            StepKind::ShortenDelay => "shorten the time for reviews",
            StepKind::Reroute => "change the way of paying",
            StepKind::BookPaidByHand => "book winners as paid by hand",
            StepKind::BookTransfer => "book a transferred refund",
            StepKind::TakeDepositBack => "take back a deposit that never arrived",
            StepKind::ReverseTransfer => "reverse a transfer that was wrong, or came back",
            StepKind::ConfirmBalance => "confirm a balance whose deposits were never listed",
            StepKind::CheckRestore => "confirm that restored books lack no bank file and no transfer",
            StepKind::Other => "another step",
        }
    }
}

impl FigureName {
    /// Returns the word that follows the figure's count, with its space.
    fn unit(self) -> &'static str {
        use FigureName as F;
        match self {
            F::Orders | F::Repeated | F::Paid | F::Refused | F::Returned | F::PaidAfterAll | F::Stated => {
                " payments"
            }
            F::Amendments => "",
            _ => " packets",
        }
    }

    fn label(self) -> &'static str {
        use FigureName as F;
        match self {
            F::Budget => "budget",
            F::BudgetBefore => "budget so far",
            F::Scheme => "scheme",
            F::Starts => "earliest start",
            F::Ends => "planned end",
            F::Tax => "tax to reserve",
            F::Accepted => "SKIPPED CHECK",
            F::EndsEvent => "can no longer reopen",
            F::AmendmentReason | F::PauseReason => "reason",
            F::Grace => "grace period",
            F::Opened => "opened",
            F::Unopened => "unopened",
            F::Ceiling => "ceiling",
            F::Backend => "paid through",
            F::Deadline => "deadline",
            F::PayoutTime => "least time to pay",
            F::Delay => "least time for a review",
            F::Until => "runs until",
            F::Explained => "most that is paid for wins which a killed node could not journal",
            F::Finding => "ACCEPTED FINDING",
            F::Pending => "to be credited",
            F::Orders => "orders",
            F::Repeated => "EXPORTED BEFORE",
            F::Paid => "paid",
            F::Refused => "refused",
            F::Returned => "returned by the bank",
            F::PaidAfterAll => "paid after all",
            F::Letters => "written off",
            F::Person => "person",
            F::ValidFor => "valid for",
            F::CheckCode => "check code",
            F::InvitedBy => "invited by",
            F::Login => "login service",
            F::LargestPacket => "largest packet",
            F::LargestWin => "most that one user can win",
            F::LimitPerUser => "limit per user",
            F::LimitPerSponsor => "limit per user and sponsor",
            F::LimitPerSlot => "limit per user and slot",
            F::LimitPerDay => "limit per user and day",
            F::DefaultAllowance => "allowance, unless the login gives one",
            F::Slot => "slot",
            F::CutSlots => "SLOTS THAT ARE NOT OVER",
            F::LastOpen => "no packet can be opened after",
            F::File => "digest of the file",
            F::OrderMax => "largest new order",
            F::PausedBy => "paused by",
            F::PausedAt => "paused at",
            F::Amendments => "amendments in force",
            F::Logged => "payout log, and its last packet",
            F::LastExport => "last known export",
            F::Stated => "back end's statement",
            F::Credited => "credited",
            F::Refunded => "refunded",
            F::Unreleased => "NEVER RELEASED FOR PAYMENT",
            F::Archive => "archive",
            F::Keys => "keys",
            F::Covered => "they protect at most",
            F::Way => "way of paying",
            F::Sponsor | F::Amount | F::Reference | F::StatedUntil | F::Transferred => self.cash_label(),
            F::Deposit | F::AssumedDeposits | F::FromBalances | F::PaidByHand => self.cash_label(),
            F::Issuer | F::Audiences | F::UserClaim | F::UserPrefix | F::AllowanceClaim | F::LoginKeys => {
                self.login_label()
            }
            F::Other => "another figure",
        }
    }

    /// Returns the label of a figure for the cash book.
    fn cash_label(self) -> &'static str {
        use FigureName as F;
        match self {
            F::Sponsor => "sponsor",
            F::StatedUntil => "statements read until",
            F::Transferred => "sent to sponsors, by the bank's statement",
            F::PaidByHand => "paid to winners by hand, by the bank's statement",
            F::Reference => "reference",
            F::Deposit => "deposit",
            F::AssumedDeposits => "sponsors' totals that count as deposits, since none is listed",
            F::FromBalances => "from balances of earlier events",
            _ => "amount",
        }
    }

    /// Returns the label of a login service's setting.
    fn login_label(self) -> &'static str {
        use FigureName as F;
        match self {
            F::Issuer => "issuer",
            F::Audiences => "audiences",
            F::UserClaim => "token claim with the user's id",
            F::UserPrefix => "prefix of users' ids",
            F::AllowanceClaim => "token claim with the allowance",
            _ => "its keys",
        }
    }
}
