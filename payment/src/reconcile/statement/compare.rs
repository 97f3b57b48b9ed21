//! Reads the purses once, and compares each with its rows and with the statement.
//!
//! Invariant: every line of the build is judged exactly once: with its purse, or else as a foreign order.

use bytes::Bytes;
use kvsvr::api::{Kv, KvError};
use ticket::money::{Fen, Tally};
use ticket::sign::VerifyingKey;
use ticket::user::Login;
use world::UnixMs;

use super::gathered::{Movement, Source, Statement};
use super::judge::{Judge, Judgement};
use super::net::Net;
use crate::bulk::Walk;
use crate::keyspace;
use crate::payout::file::import::is_payee;
use crate::payout::id::{OrderId, PURSES, PurseId};
use crate::payout::mandate::{self, MandateError};
use crate::payout::purse::{Credit, OrderState, Purse};
use crate::payout::settings::Backend;
use crate::payout::store::{self, StoreError};
use crate::payout::sums::Sums;
use crate::reconcile::report::{Discrepancy, Finding, PayoutFinding, Report, RowFault};
use crate::row::{Row, RowState};

const ROWS_PER_READ: usize = 1_000;

/// The books of the build, and the means to judge them.
#[derive(Clone, Copy)]
pub struct Books<'a> {
    pub kv: &'a dyn Kv,
    /// The build's finance key.
    pub key: VerifyingKey,
    pub now: UnixMs,
}

struct Comparison<'a> {
    books: Books<'a>,
    statement: Statement,
    judge: Judge,
    /// The time of the last order that a bank had before payers took over.
    bank_until_ms: Option<UnixMs>,
    /// For each movement, whether its purse has been seen.
    is_judged: Vec<bool>,
    /// Released packets that their rows confirm.
    released: Tally,
    /// True if an order was made or concluded during the comparison.
    is_moving: bool,
    report: &'a mut Report,
    see: &'a mut (dyn FnMut(&Finding) + Send),
}

/// Adds to a report the findings and figures about payouts. `see` gets every finding, also those for which the
/// report has no room. After an error the report is not to be used.
pub async fn compare(
    books: Books<'_>,
    mut statement: Statement,
    report: &mut Report,
    see: &mut (dyn FnMut(&Finding) + Send),
) -> Result<(), MandateError> {
    let Books { kv, now, .. } = books;
    let build = statement.build();
    let terms = mandate::read(kv, build).await?.map(|mandate| mandate.signed.terms);
    let backend = terms.as_ref().map_or(Backend::File, |terms| terms.backend);
    statement.tie_lines();
    statement.movements.sort_unstable_by_key(|movement| (movement.id, movement.file, movement.place.line));
    let mut comparison = Comparison {
        books,
        bank_until_ms: terms.and_then(|terms| terms.bank_until_ms()),
        judge: Judge { coverage: statement.coverage(backend), backend, now },
        is_judged: vec![false; statement.movements.len()],
        statement,
        released: Tally::default(),
        is_moving: false,
        report,
        see,
    };
    let before = comparison.group_sums().await?;
    let mut walk = Walk::new(kv, keyspace::of_build(PURSES, build.tag()));
    while let Some(pairs) = walk.next().await? {
        let purses: Vec<Purse> =
            pairs.iter().filter_map(|(key, value)| comparison.decode(key, value)).collect();
        comparison.check_rows(&purses).await?;
        purses.iter().for_each(|purse| comparison.check_purse(purse));
    }
    if let Some(before) = before
        && let Some(after) = comparison.group_sums().await?
    {
        comparison.check_sums(before, after);
    }
    // Read last, so that the ceiling includes every release that was seen.
    let ceiling_fen = mandate::read(kv, build).await?.map_or(0, |mandate| mandate.ceiling.get());
    let released_fen = comparison.statement.figures.sums.released.get();
    if ceiling_fen < released_fen {
        comparison.differs(Discrepancy::AboveCeiling { released_fen, ceiling_fen }, None);
    }
    comparison.check_foreign_orders();
    comparison.finish();
    Ok(())
}

impl Comparison<'_> {
    fn find(&mut self, finding: Finding) {
        (self.see)(&finding);
        self.report.add(finding);
    }

    fn find_payout(&mut self, finding: PayoutFinding) {
        self.find(Finding::Payout(Box::new(finding)));
    }

    /// Reports a difference that concerns no order.
    fn differs(&mut self, what: Discrepancy, user_id: Option<Login>) {
        self.find_payout(PayoutFinding { what, order: None, user_id, lines: Vec::new() });
    }

    /// Reads the groups' sums; `None`, and a finding, if they are damaged.
    async fn group_sums(&mut self) -> Result<Option<Sums>, KvError> {
        match store::sums(self.books.kv, self.statement.build()).await {
            Ok(sums) => Ok(Some(sums)),
            Err(StoreError::Kv(error)) => Err(error),
            Err(StoreError::Unreadable(what)) => {
                self.find(Finding::Unreadable { what: format!("{what} cannot be read") });
                Ok(None)
            }
        }
    }

    fn decode(&mut self, key: &[u8], value: &[u8]) -> Option<Purse> {
        let id = PurseId::from_key(key);
        let purse = id.and_then(|id| store::decode(id, value).ok());
        if purse.is_none() {
            let name = id.map_or_else(|| key.escape_ascii().to_string(), |id| id.order(0).to_string());
            self.find(Finding::Unreadable { what: format!("the purse of order {name} cannot be read") });
        }
        purse
    }

    async fn check_rows(&mut self, purses: &[Purse]) -> Result<(), KvError> {
        let mut credits: Vec<(&Login, &Credit)> = Vec::new();
        for Purse { release, .. } in purses {
            credits.extend(release.credits.iter().map(|credit| (&release.login, credit)));
        }
        for some in credits.chunks(ROWS_PER_READ) {
            let keys = some.iter().map(|(_, credit)| keyspace::row(credit.packet)).collect();
            let rows = self.books.kv.read(keys).await?;
            for ((login, credit), row) in some.iter().zip(rows) {
                let fen = credit.amount.get();
                match row_fault(login, credit, row) {
                    None => self.released.accumulate(Tally::one(credit.amount)),
                    Some(row) => {
                        let what = Discrepancy::ReleasedBeyondCredit { packet: credit.packet, fen, row };
                        self.differs(what, Some(**login));
                    }
                }
            }
        }
        Ok(())
    }

    fn check_purse(&mut self, purse: &Purse) {
        let release = &purse.release;
        if release.build != self.statement.build() || !purse.is_signed_by(&self.books.key) {
            self.differs(Discrepancy::UnsignedPurse { fen: release.total().get() }, Some(release.login));
        }
        let sums = &mut self.statement.figures.sums;
        *sums = sums.checked_add(purse.sums()).expect("a purse holds few amounts of 32 bits");
        let last_change = purse.orders.last().map(|order| order.concluded_ms.unwrap_or(order.made_ms));
        self.is_moving |= last_change.is_some_and(|at| self.books.now < at);

        let id = purse.id();
        let own = self.statement.range_of(id);
        self.is_judged[own.clone()].fill(true);
        let listed = self.statement.movements[own.clone()].iter().map(|movement| movement.id.number);
        let mut numbers: Vec<u16> = (0..purse.next_number()).chain(listed).collect();
        numbers.sort_unstable();
        numbers.dedup();
        let mut start = own.start;
        for number in numbers {
            let rest = &self.statement.movements[start..own.end];
            let end = start + rest.partition_point(|movement| movement.id.number == number);
            self.check_order(purse, id.order(number), start..end);
            start = end;
        }
    }

    fn check_order(&mut self, purse: &Purse, id: OrderId, movements: std::ops::Range<usize>) {
        let Statement { movements: all, figures, .. } = &mut self.statement;
        let movements = &all[movements];
        let login = purse.release.login;
        let order = purse.orders.get(usize::from(id.number));
        let follows_payers =
            order.is_some_and(|order| order.by_file && self.bank_until_ms < Some(order.made_ms));
        let has_two_ways = self.judge.backend != Backend::File && follows_payers;
        let net = match order.filter(|_| purse.corrected.contains(&id.number)) {
            Some(order) => Net::of(&without_corrected(movements, order.state), has_two_ways),
            None => Net::of(movements, has_two_ways),
        };
        figures.repeated_lines += net.repeated_lines;
        let finding = |what, lines| PayoutFinding { what, order: Some(id), user_id: Some(login), lines };
        let stranger = movements.iter().find_map(|Movement { payee, place, .. }| {
            let payee = payee.as_deref().filter(|payee| !is_payee(payee, &login))?;
            Some(finding(Discrepancy::OtherPayee { payee: payee.to_owned() }, vec![place.to_string()]))
        });
        let paid = Tally::one(order.map_or(Fen::ZERO, |order| order.amount));
        match self.judge.judge(order, purse.lapsed, &net) {
            Judgement::Confirmed if stranger.is_none() => figures.confirmed.accumulate(paid),
            Judgement::Confirmed | Judgement::Unpaid => {}
            Judgement::OutsidePeriod => figures.outside_period.accumulate(paid),
            Judgement::Differs(what) => self.find_payout(finding(what, net.lines)),
        }
        stranger.into_iter().for_each(|finding| self.find_payout(finding));
    }

    /// Compares the purses with the groups' sums from before and after they were read. Totals that only grow
    /// must lie between the two. The others are compared only if nothing has moved.
    fn check_sums(&mut self, before: Sums, after: Sums) {
        let is_still = before == after && !self.is_moving;
        let figures = |sums: Sums| {
            [
                ("released_fen", sums.released.get(), true),
                ("owed_fen", sums.owed.get(), is_still),
                ("sending_fen", sums.sending.get(), is_still),
                ("paid_fen", sums.paid.get(), true),
                ("lapsed_fen", sums.lapsed.get(), true),
                ("purses", sums.purses, true),
                ("open_orders", sums.open_orders, is_still),
            ]
        };
        let bounds = figures(before).into_iter().zip(figures(after));
        let in_purses = figures(self.statement.figures.sums);
        for ((figure, in_purses, is_comparable), ((_, least, _), (_, in_sums, _))) in
            in_purses.into_iter().zip(bounds)
        {
            if is_comparable && !(least..=in_sums).contains(&in_purses) {
                self.differs(Discrepancy::PayoutSums { figure, in_purses, in_sums }, None);
            }
        }
    }

    fn check_foreign_orders(&mut self) {
        let mut movements = std::mem::take(&mut self.statement.movements);
        let mut is_judged = std::mem::take(&mut self.is_judged).into_iter();
        movements.retain(|_| is_judged.next() == Some(false));
        for lines in movements.chunk_by(|one, next| one.id == next.id) {
            let net = Net::of(lines, false);
            self.statement.figures.repeated_lines += net.repeated_lines;
            self.foreign(lines[0].id.to_string(), net.fen, net.lines);
        }
        for (reference, fen, place) in std::mem::take(&mut self.statement.lookalikes) {
            self.foreign(reference, fen, vec![place.to_string()]);
        }
    }

    fn foreign(&mut self, reference: String, statement_fen: i64, lines: Vec<String>) {
        let what = Discrepancy::ForeignOrder { reference, statement_fen };
        self.find_payout(PayoutFinding { what, order: None, user_id: None, lines });
    }

    fn finish(self) {
        let Comparison { statement: Statement { mut figures, .. }, released, report, .. } = self;
        // During an event, packets are credited and released after the report has counted the credits.
        figures.unreleased = Tally {
            count: report.totals.credited.saturating_sub(released.count),
            fen: Fen::new(report.totals.credited_fen.saturating_sub(released.fen.get())),
        };
        report.payouts = Some(figures);
        report.verdict = report.judge();
    }
}

/// Leaves out the results that treasurers have since corrected to this state.
fn without_corrected(movements: &[Movement], state: OrderState) -> Vec<Movement> {
    let is_paid = state == OrderState::Paid;
    let stands = |movement: &&Movement| movement.source != Source::Results || (movement.fen != 0) == is_paid;
    movements.iter().filter(stands).cloned().collect()
}

fn row_fault(login: &Login, credit: &Credit, stored: Option<Bytes>) -> Option<RowFault> {
    match stored.and_then(|bytes| Row::decode(credit.packet, &bytes).ok()) {
        None => Some(RowFault::Missing),
        Some(row) if row.state != RowState::Credited => Some(RowFault::NotCredited),
        Some(row) if row.login() != *login => Some(RowFault::OtherUser),
        Some(row) if row.amount != credit.amount => Some(RowFault::OtherAmount),
        Some(_) => None,
    }
}
