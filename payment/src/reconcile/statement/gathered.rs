//! The lines of all files of a statement that concern one build, and the time that the files cover.
//!
//! Memory grows by one `Movement` for each line of the build. Other lines are only counted, unless
//! a provider's own number may tie them to an order.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use data_encoding::HEXLOWER;
use ticket::id::BuildId;
use ticket::user::Login;
use world::UnixMs;

use super::line::{Line, Moment, Period, Place, Reference};
use crate::payout::id::{ORDER_ID_PREFIX, OrderId, PurseId};
use crate::payout::purse::Order;
use crate::payout::settings::{Backend, DAY, next_midnight};
use crate::reconcile::report::{PayoutFigures, StatementFile};

/// Difference between our clock and the back end's that causes no finding at the ends of a period.
const CLOCKS_DIFFER_BY: Duration = Duration::from_secs(5);
const ALWAYS: Period = Period { from: UnixMs(0), until: UnixMs(u64::MAX) };

/// The orders that a file is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// The account from which the build's back end pays.
    Account,
    /// The results of exported orders, as `payout import` reads them.
    Results,
}

/// A line about one of the build's orders.
#[derive(Clone, Debug)]
pub(super) struct Movement {
    pub id: OrderId,
    pub fen: i64,
    pub at: Option<Moment>,
    pub balance: Option<i64>,
    /// The payee, unless the order's id already names it.
    pub payee: Option<Box<str>>,
    pub source: Source,
    /// Number of the file. Two files may have one name.
    pub file: u32,
    pub place: Place,
}

/// A provider's own number of a transfer, and its fen without their sign.
type TransferKey = (Box<str>, u64);

/// A line that names a transfer only by the provider's number.
struct Unnamed {
    transfer: TransferKey,
    file: u32,
    line: Line,
}

/// A statement that is being read, one file after another.
pub struct Statement {
    build: BuildId,
    /// The beginning of every order id of the build.
    prefix: String,
    pub(super) movements: Vec<Movement>,
    /// Lines whose references begin as the build's order ids do, and are none.
    pub(super) lookalikes: Vec<(String, i64, Place)>,
    pub(super) figures: PayoutFigures,
    periods: Vec<(Source, Period)>,
    /// The users whom the lines name, if they are kept.
    pub(super) payees: Option<BTreeMap<PurseId, Login>>,
    /// The order of each transfer; `None` if lines name several.
    orders: BTreeMap<TransferKey, Option<OrderId>>,
    unnamed: Vec<Unnamed>,
}

/// One file of a statement that is being read.
pub struct FileReader<'s> {
    statement: &'s mut Statement,
    name: Arc<str>,
    /// Number of the movements of earlier files.
    earlier: usize,
    lines: u64,
    /// The days of its lines so far.
    days: Option<Period>,
}

impl Statement {
    pub fn new(build: BuildId) -> Statement {
        Statement {
            build,
            prefix: format!("{ORDER_ID_PREFIX}{}", HEXLOWER.encode(&build.tag())),
            movements: Vec::new(),
            lookalikes: Vec::new(),
            figures: PayoutFigures::default(),
            periods: Vec::new(),
            orders: BTreeMap::new(),
            unnamed: Vec::new(),
            payees: None,
        }
    }

    /// Creates a statement that can tell [`Statement::payments_by_user`].
    pub fn keeping_payees(build: BuildId) -> Statement {
        Statement { payees: Some(BTreeMap::new()), ..Statement::new(build) }
    }

    pub fn build(&self) -> BuildId {
        self.build
    }

    /// Returns true if one of its files is the statement of an account.
    pub fn has_account(&self) -> bool {
        self.periods.iter().any(|(source, _)| *source == Source::Account)
    }

    /// Returns the earliest beginning and the latest end that any of its files is known to have.
    pub fn reach(&self) -> (Option<UnixMs>, Option<UnixMs>) {
        let files = || self.figures.files.iter();
        (files().filter_map(|file| file.from_ms).min(), files().filter_map(|file| file.until_ms).max())
    }

    pub fn file(&mut self, name: Arc<str>) -> FileReader<'_> {
        FileReader { earlier: self.movements.len(), statement: self, name, lines: 0, days: None }
    }

    /// Gives each line without an order's id the id that another line of its transfer has, in any file.
    pub(super) fn tie_lines(&mut self) {
        let orders = std::mem::take(&mut self.orders);
        for Unnamed { transfer, file, line } in std::mem::take(&mut self.unnamed) {
            let id = orders.get(&transfer).copied().flatten();
            let Some(id) = id.filter(|id| id.purse.tag == self.build.tag()) else { continue };
            let Line { fen, at, balance, place, .. } = line;
            self.movements.push(Movement {
                id,
                fen,
                at,
                balance,
                payee: None,
                source: Source::Account,
                file,
                place,
            });
            self.figures.unrelated_lines -= 1;
        }
    }

    /// Returns where the sorted movements have those of one purse.
    pub(super) fn range_of(&self, purse: PurseId) -> Range<usize> {
        let start = self.movements.partition_point(|movement| movement.id.purse < purse);
        let len = self.movements[start..].iter().take_while(|movement| movement.id.purse == purse).count();
        start..start + len
    }

    pub(super) fn coverage(&self, backend: Backend) -> Coverage {
        let is_of_file = |source: Source| source == Source::Results || backend == Backend::File;
        let periods = |by_file: bool| {
            let own = self.periods.iter().filter(|(source, _)| is_of_file(*source) == by_file);
            joined(own.map(|(_, period)| *period).collect())
        };
        Coverage { by_file: periods(true), by_payers: periods(false) }
    }
}

impl FileReader<'_> {
    /// Adds a line with the provider's own number of its transfer. A return may bear only that number.
    pub fn add_numbered(&mut self, line: Line, number: &str) {
        let Statement { prefix, figures, orders, unnamed, .. } = &mut *self.statement;
        let transfer: TransferKey = (number.into(), line.fen.unsigned_abs());
        match &line.reference {
            _ if !number.bytes().any(|byte| byte.is_ascii_digit()) => {}
            Reference::Order(id) => {
                let known = orders.entry(transfer).or_insert(Some(*id));
                *known = known.filter(|known| known == id);
            }
            Reference::Other(text) if text.to_ascii_lowercase().starts_with(&*prefix) => {}
            Reference::Other(_) => {
                let file = u32::try_from(figures.files.len()).expect("a command names few files");
                unnamed.push(Unnamed { transfer, file, line: line.clone() });
            }
        }
        self.add(line);
    }

    pub fn add(&mut self, Line { reference, fen, at, balance, payee, place }: Line) {
        self.lines += 1;
        if let Some(until) = at.map(|at| next_midnight(at.start())) {
            let from = UnixMs(until.0.saturating_sub(UnixMs(0).plus(DAY).0));
            let days = self.days.get_or_insert(Period { from, until });
            *days = Period { from: days.from.min(from), until: days.until.max(until) };
        }
        let Statement { build, prefix, movements, lookalikes, figures, payees, .. } = &mut *self.statement;
        match reference {
            Reference::Order(id) if id.purse.tag == build.tag() => {
                let holder = |text: &str| {
                    text.parse::<Login>().ok().filter(|login| PurseId::of(*build, login) == id.purse)
                };
                // An export puts an apostrophe before an id that a spreadsheet would change.
                let login = payee
                    .as_deref()
                    .and_then(|text| holder(text).or_else(|| holder(text.strip_prefix('\'')?)));
                if let Some((payees, login)) = payees.as_mut().zip(login) {
                    payees.insert(id.purse, login);
                }
                let payee = payee.filter(|_| login.is_none()).map(String::into_boxed_str);
                let file = u32::try_from(figures.files.len()).expect("a command names few files");
                movements.push(Movement {
                    id,
                    fen,
                    at,
                    balance,
                    payee,
                    source: Source::Account,
                    file,
                    place,
                });
            }
            Reference::Order(_) => figures.other_builds_lines += 1,
            Reference::Other(text) if text.to_ascii_lowercase().starts_with(&*prefix) => {
                lookalikes.push((text, fen, place));
            }
            Reference::Other(_) => figures.unrelated_lines += 1,
        }
    }

    /// Ends the file, which is complete from `from` until `until`. An end that nobody states is that of the
    /// days in China on which the file has lines. Results, and files without times, have no such end.
    pub fn finish(self, source: Source, from: Option<UnixMs>, until: Option<UnixMs>) {
        self.statement.movements[self.earlier..].iter_mut().for_each(|movement| movement.source = source);
        let days = self.days.filter(|_| source == Source::Account);
        let from_ms = from.or(days.map(|days| days.from));
        let until_ms = until.or(days.map(|days| days.until));
        let period = Period { from: from_ms.unwrap_or(ALWAYS.from), until: until_ms.unwrap_or(ALWAYS.until) };
        self.statement.periods.push((source, period));
        let file = StatementFile { name: self.name.to_string(), lines: self.lines, from_ms, until_ms };
        self.statement.figures.files.push(file);
    }
}

/// Sorts periods, and joins those that overlap or touch.
fn joined(mut periods: Vec<Period>) -> Vec<Period> {
    periods.sort_unstable();
    periods.dedup_by(|later, earlier| {
        let touches = later.from <= earlier.until;
        if touches {
            earlier.until = earlier.until.max(later.until);
        }
        touches
    });
    periods
}

/// The times for which the statement lists every payment.
pub(super) struct Coverage {
    by_file: Vec<Period>,
    by_payers: Vec<Period>,
}

impl Coverage {
    /// Returns true if the statement must list all movements of a concluded order.
    pub fn covers(&self, order: &Order) -> bool {
        let Some(concluded_ms) = order.concluded_ms else { return false };
        let periods = if order.by_file { &self.by_file } else { &self.by_payers };
        periods.iter().any(|Period { from, until }| {
            let has_beginning = *from == ALWAYS.from || from.plus(CLOCKS_DIFFER_BY) <= order.made_ms;
            has_beginning && concluded_ms.plus(CLOCKS_DIFFER_BY) <= *until
        })
    }
}
