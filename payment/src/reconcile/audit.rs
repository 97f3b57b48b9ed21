//! The pure core of reconcile: everything is fed in once, [`Auditor::finish`] compares.
//!
//! Invariant: each figure is compared between two independent sources: files with the manifest, rows with
//! files, and accounts with rows.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Arguments;

use ticket::id::{BatchId, PacketId, SlotNo, UserId};
use ticket::manifest::{BatchEntry, Manifest};
use ticket::money::{Fen, Tally};
use ticket::user_limits::LimitKind;
use world::UnixMs;

use super::plan::{Difference, PlanSlice};
use super::ranked::{Rank, Ranked, Section};
use super::report::{
    BatchLine, FINDINGS_MAX, FORMAT, Finding, Outstanding, REJECTIONS_MAX, RejectionLine, Report, Totals,
    rule,
};
use crate::amended::AmendmentSummary;
use crate::keyspace;
use crate::ledger::{Account, AccountKind, Ledger, LedgerError, Transfer};
use crate::limits::{Limits, UserCounts, kind_of};
use crate::row::{Reason, Row, RowState};

/// Maximum number of suspicious rejections that are merely listed. More are a finding.
const SUSPICIOUS_MAX: u64 = 100;
/// Large events tolerate one suspicious rejection for this many accepted openings.
const ACCEPTED_PER_SUSPICIOUS: u64 = 10_000;
/// Maximum number of unconfirmed packets of each state in a report, about 25 MB. Further pending ones wait
/// for the next report.
const UNCONFIRMED_MAX: usize = 1 << 20;

pub struct Auditor<'a> {
    manifest: &'a Manifest,
    limits: Limits,
    /// The lowest limit of any kind. A user with no more packets than this exceeds none.
    lowest_limit: Option<u32>,
    pub(super) report: Report,
    /// Where the next findings and rejections are listed.
    rank: Rank,
    findings: Ranked<Finding>,
    rejections: Ranked<RejectionLine>,
    unconfirmed_pending: usize,
    unconfirmed_credited: usize,
    lines: BTreeMap<BatchId, BatchLine>,
    /// The balances that rows, deposits and refunds imply, and the balances that are stored.
    booked: Ledger,
    found: Ledger,
    /// Rows that were rejected for a harmless reason, but that plan and journals do not confirm.
    disguised: u64,
}

impl<'a> Auditor<'a> {
    pub fn new(manifest: &'a Manifest, at_ms: UnixMs) -> Auditor<'a> {
        let planned = manifest.planned();
        let line = |entry: &BatchEntry| {
            let batch = entry.batch;
            let sponsor = entry.sponsor.clone();
            let budget_fen = entry.amount_fen.get();
            let planned_fen = planned.get(&batch).map_or(0, |packets| packets.amount_fen.get());
            let withdrawn_fen = budget_fen.checked_sub(planned_fen).expect("a loaded plan is funded");
            let batch_code = entry.batch_code.clone();
            (
                batch,
                BatchLine { batch, batch_code, sponsor, budget_fen, withdrawn_fen, ..BatchLine::default() },
            )
        };
        let report = Report {
            format: FORMAT,
            event: manifest.event.clone(),
            build: manifest.build,
            scheme: manifest.scheme.clone(),
            at_ms,
            amendments: AmendmentSummary::all(manifest),
            ..Report::default()
        };
        let limits = Limits::of(manifest);
        Auditor {
            manifest,
            lowest_limit: LimitKind::ALL.into_iter().filter_map(|kind| limits.packets.of(kind)).min(),
            limits,
            report,
            rank: (Section::Files, 0),
            findings: Ranked::new(FINDINGS_MAX),
            rejections: Ranked::new(REJECTIONS_MAX),
            unconfirmed_pending: 0,
            unconfirmed_credited: 0,
            lines: manifest.batches.iter().map(line).collect(),
            booked: Ledger::default(),
            found: Ledger::default(),
            disguised: 0,
        }
    }

    /// Sets where in the report the findings and rejections are listed that follow.
    pub fn list_at(&mut self, section: Section, place: u64) {
        self.rank = (section, place);
    }

    /// Does the same for a section that is in the order of the packets.
    pub fn list_at_packet(&mut self, section: Section, packet: PacketId) {
        let [_, _, _, _, batch_and_serial @ ..] = packet.to_bytes();
        self.list_at(section, u64::from_be_bytes(batch_and_serial));
    }

    pub fn finding(&mut self, finding: Finding) {
        self.report.totals.mismatches += 1;
        *self.report.mismatches.entry(finding.kind()).or_default() += 1;
        self.findings.add(self.rank, finding);
    }

    /// Returns the line of a batch; of one that only the cluster knows, a new line without a budget.
    fn line(&mut self, batch: BatchId) -> &mut BatchLine {
        self.lines.entry(batch).or_insert_with(|| BatchLine { batch, ..BatchLine::default() })
    }

    pub fn slice(&mut self, slice: &PlanSlice) {
        self.list_at(Section::Files, 0);
        for (file, reason) in &slice.faults {
            self.finding(Finding::File { file: file.0, reason: reason.clone() });
        }
        for (batch, tally) in &slice.batches {
            self.line(*batch).plan.accumulate(*tally);
        }
        for (packet, users) in &slice.doubles {
            self.list_at_packet(Section::Issues, *packet);
            self.finding(Finding::Issued { packet: *packet, users: *users });
        }
    }

    /// Feeds in a row of the slice. Returns true if it is as planned and no journal has its issue.
    pub fn row(&mut self, row: &Row, slice: &PlanSlice) -> bool {
        let packet = row.packet;
        let user = row.user;
        let judged = slice.judge(row);
        self.list_if_unconfirmed(row, judged);
        let line = self.line(packet.batch);
        let tally = match row.state {
            RowState::Credited => &mut line.credited,
            RowState::Pending => &mut line.pending,
            RowState::Rejected(reason) => {
                line.rejected.accumulate(Tally::one(row.amount));
                self.rejection(packet, user, row.amount, reason);
                match (judged == Ok(true), reason.is_suspicious()) {
                    _ if reason == Reason::Closed => self.difference(row, Difference::Closed),
                    (true, true) => self.difference(row, Difference::TurnedDown),
                    // A settler could book any opening under a key that nobody may use.
                    (false, false) => self.disguised += 1,
                    _ => {}
                }
                return false;
            }
        };
        tally.accumulate(Tally::one(row.amount));
        if let Some(transfer) = Transfer::of_row(row) {
            self.book(format_args!("row of {packet}"), transfer);
        }
        match judged {
            Ok(journalled) => !journalled,
            Err(difference) => {
                self.difference(row, difference);
                false
            }
        }
    }

    fn list_if_unconfirmed(&mut self, row: &Row, judged: Result<bool, Difference>) {
        let listed = match (row.state, judged) {
            (RowState::Pending, Ok(false) | Err(_)) => &mut self.unconfirmed_pending,
            (RowState::Credited, Ok(false)) => &mut self.unconfirmed_credited,
            _ => return,
        };
        if *listed < UNCONFIRMED_MAX {
            *listed += 1;
            self.report.unconfirmed.insert(row.packet);
        }
    }

    pub fn difference(&mut self, row: &Row, difference: Difference) {
        let packet = row.packet;
        let user = row.user;
        let fen = row.amount.get();
        let state = row.state.name();
        self.finding(Finding::Row { packet, user, fen, state, difference });
    }

    pub fn rejection(&mut self, packet: PacketId, user: UserId, amount: Fen, reason: Reason) {
        let fen = amount.get();
        let reason = reason.code();
        self.report.rejections.entry(reason).or_default().accumulate(Tally::one(amount));
        self.rejections.add(self.rank, RejectionLine { packet, user, fen, reason });
    }

    /// Feeds in the accounts, which are the only record of refunds.
    pub fn accounts(&mut self, found: Ledger) {
        for (Account { tag, batch, kind }, fen) in found.iter() {
            if kind == AccountKind::Refunded && fen != 0 {
                self.line(batch).refunded_fen = u64::try_from(fen).unwrap_or(0);
                self.book(format_args!("refund"), Transfer::refund(tag, batch, fen));
            }
        }
        self.found = found;
    }

    pub fn funded(&mut self, batch: BatchId, amount: Fen) {
        // An amendment that was taken back leaves such a deposit.
        if amount.is_zero() {
            return;
        }
        // Also of a batch that has no budget: then its deposit is a finding.
        self.line(batch);
        self.book(format_args!("funding"), Transfer::fund(self.manifest.build.tag(), batch, amount));
    }

    fn book(&mut self, of: Arguments<'_>, transfer: Result<Transfer, LedgerError>) {
        if let Err(error) = transfer.and_then(|transfer| self.booked.post(&transfer)) {
            self.finding(Finding::Unreadable { what: format!("{of}: {error}") });
        }
    }

    pub fn has_limits(&self) -> bool {
        self.lowest_limit.is_some()
    }

    /// Feeds in batch and slot of all packets that a user holds.
    pub fn holder(&mut self, user: UserId, packets: &mut [(BatchId, SlotNo)]) {
        if self.lowest_limit.is_none_or(|limit| packets.len() <= limit as usize) {
            return;
        }
        packets.sort_unstable();
        let mut counts = UserCounts::default();
        let exceeded: Vec<_> =
            packets.iter().filter_map(|(batch, slot)| counts.add(&self.limits, *batch, *slot)).collect();
        self.list_at(Section::Limits, user.0);
        for cap in exceeded {
            let of = kind_of(&cap).name();
            self.finding(Finding::OverLimit { user, of, most: cap.limit, opened: counts.count(&cap) });
        }
    }

    /// Compares everything. `complete`: nothing moved while it was read; `outstanding` is what the
    /// queue holds.
    pub fn finish(mut self, complete: bool, outstanding: Outstanding) -> Report {
        self.list_at(Section::Sums, 0);
        let mut batches: Vec<BatchLine> = std::mem::take(&mut self.lines).into_values().collect();
        batches.iter_mut().for_each(|line| self.check_batch(line, complete));
        if complete {
            self.check_accounts();
        }
        self.check_rejections(&batches);
        let sum = |figure: fn(&BatchLine) -> u64| batches.iter().map(figure).fold(0, u64::saturating_add);
        let totals = Totals {
            budget_fen: sum(|line| line.budget_fen),
            credited_fen: sum(|line| line.credited.fen.get()),
            pending_fen: sum(|line| line.pending.fen.get()),
            refunded_fen: sum(|line| line.refunded_fen),
            unissued_fen: sum(|line| line.unissued_fen),
            packets: sum(|line| line.plan.count),
            credited: sum(|line| line.credited.count),
            pending: sum(|line| line.pending.count),
            ..self.report.totals
        };
        let findings = self.findings.into_lines();
        let rejection_list = self.rejections.into_lines();
        let report =
            Report { complete, outstanding, totals, batches, findings, rejection_list, ..self.report };
        Report { verdict: report.judge(), ..report }
    }

    fn check_batch(&mut self, line: &mut BatchLine, complete: bool) {
        let batch = line.batch;
        let budget = signed(line.budget_fen);
        let plan_fen = line.plan.fen.get().saturating_add(line.withdrawn_fen);
        let plan = signed(plan_fen);
        let spent = [line.credited.fen.get(), line.pending.fen.get(), line.refunded_fen];
        let spent = spent.into_iter().fold(0, u64::saturating_add);
        line.unissued_fen = plan_fen.saturating_sub(spent);
        self.equal(batch, rule::FILES_HOLD_BUDGET, budget, plan);
        if plan_fen < spent {
            self.equal(batch, rule::SPENT_WITHIN_PLAN, plan, signed(spent));
        }
        if complete {
            let account = |kind| Account { tag: self.manifest.build.tag(), batch, kind };
            let deposit = self.booked.balance(account(AccountKind::Sponsor)).saturating_neg();
            let escrow = self.found.balance(account(AccountKind::Escrow));
            self.equal(batch, rule::DEPOSIT_IS_BUDGET, budget, deposit);
            self.equal(batch, rule::ESCROW_IS_UNOPENED, signed(line.unissued_fen), escrow);
        }
    }

    fn check_rejections(&mut self, batches: &[BatchLine]) {
        let suspicious = Reason::NAMES.iter().filter(|(reason, _)| reason.is_suspicious());
        let count: u64 =
            suspicious.filter_map(|(_, name)| Some(self.report.rejections.get(name)?.count)).sum();
        let count = count.saturating_add(self.report.unread_messages).saturating_add(self.disguised);
        let accepted: u64 = batches.iter().map(|line| line.credited.count + line.pending.count).sum();
        if SUSPICIOUS_MAX.max(accepted / ACCEPTED_PER_SUSPICIOUS) < count {
            self.finding(Finding::Rejected { count });
        }
    }

    /// Returns true if the accounts differ from the rows, and have changed since they were read `before` those. A
    /// follower has then credited a row that the scan had passed, so the difference proves nothing.
    pub fn was_overtaken(&self, before: &Ledger) -> bool {
        let differs = |account: &Account| self.booked.balance(*account) != self.found.balance(*account);
        self.found != *before && self.all_accounts().iter().any(differs)
    }

    fn all_accounts(&self) -> BTreeSet<Account> {
        self.booked.iter().chain(self.found.iter()).map(|(account, _)| account).collect()
    }

    fn check_accounts(&mut self) {
        for account in self.all_accounts() {
            let rule = match account.kind {
                AccountKind::Escrow => "account escrow",
                AccountKind::Pending => "account held",
                AccountKind::Payable => "account payable",
                AccountKind::Refunded => "account refunded",
                AccountKind::Sponsor => "account sponsor",
            };
            self.equal(account.batch, rule, self.booked.balance(account), self.found.balance(account));
        }
    }

    fn equal(&mut self, batch: BatchId, rule: &'static str, expected_fen: i64, found_fen: i64) {
        if expected_fen != found_fen {
            self.finding(Finding::Batch { batch, rule, expected_fen, found_fen });
        }
    }
}

fn signed(fen: u64) -> i64 {
    i64::try_from(fen).unwrap_or(i64::MAX)
}

pub(super) fn read_row(key: &[u8], value: &[u8]) -> Result<Row, Finding> {
    let packet = keyspace::parse_packet(keyspace::ROW, key).ok_or_else(|| unreadable("row", key))?;
    Row::decode(packet, value).map_err(|error| Finding::Unreadable { what: error.to_string() })
}

pub(super) fn unreadable(what: &str, key: &[u8]) -> Finding {
    Finding::Unreadable { what: format!("{what} under key {}", key.escape_ascii()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reconcile::report::FindingKind;
    use crate::testing::build::TestBuild;

    #[test]
    fn findings_that_are_not_listed_are_counted_by_kind() {
        let test = TestBuild::new();
        let mut auditor = Auditor::new(&test.manifest, UnixMs(1));
        let count = FINDINGS_MAX as u64 + 1;
        for number in 0..count {
            auditor.finding(Finding::Unreadable { what: format!("row {number}") });
        }
        let report = auditor.finish(false, Outstanding::default());
        assert_eq!(
            (report.findings.len(), report.mismatches[&FindingKind::Unreadable]),
            (FINDINGS_MAX, count)
        );
        // No file was fed in, so no batch has its budget.
        assert_eq!(report.totals.mismatches, count + report.mismatches[&FindingKind::Batch]);
    }

    #[test]
    fn many_forgeries_are_a_finding_and_revoked_keys_are_none() {
        let test = TestBuild::new();
        for (reason, count, found) in [
            (Reason::Forged, SUSPICIOUS_MAX, None),
            (Reason::Forged, SUSPICIOUS_MAX + 1, Some(&1)),
            (Reason::KeyRevoked, SUSPICIOUS_MAX + 1, None),
        ] {
            let mut auditor = Auditor::new(&test.manifest, UnixMs(1));
            (0..count)
                .for_each(|_| auditor.rejection(test.packets[1].packet, UserId(7), Fen::new(1), reason));
            let report = auditor.finish(false, Outstanding::default());
            assert_eq!(report.mismatches.get(&FindingKind::Rejected), found, "{count} {reason:?}");
        }
    }

    #[test]
    fn a_large_event_bears_one_forgery_in_ten_thousand() {
        let test = TestBuild::new();
        let credited = Tally::new(200 * ACCEPTED_PER_SUSPICIOUS, Fen::ZERO);
        for (count, found) in [(200, 0), (201, 1)] {
            let mut auditor = Auditor::new(&test.manifest, UnixMs(1));
            auditor.report.unread_messages = count;
            auditor.check_rejections(&[BatchLine { credited, ..BatchLine::default() }]);
            assert_eq!(auditor.report.totals.mismatches, found);
        }
    }

    #[tokio::test]
    async fn what_a_settler_books_under_a_key_that_nobody_may_use_counts_as_forged() {
        let test = TestBuild::new();
        let plan =
            super::super::plan::PlanFiles::open(std::sync::Arc::new(world::disk::RealDisk), test.dir.path());
        let slice = plan.expect("a plan").load_from(0).await.remove(0);
        let row = Row::of(&test.opening(1, 1), RowState::Rejected(Reason::KeyUnlisted));
        let mut auditor = Auditor::new(&test.manifest, UnixMs(1));
        for _ in 0..=SUSPICIOUS_MAX {
            auditor.row(&Row { key: ticket::id::KeyId(999), ..row.clone() }, &slice);
        }
        assert_eq!(
            auditor.finish(false, Outstanding::default()).mismatches.get(&FindingKind::Rejected),
            Some(&1)
        );
    }
}
