//! Decides which deposits a plan books, and whose balances cover what it reserves. Pure.
//!
//! Invariants: a bank's reference counts once in a cluster. Money is carried over only between accounts with the same
//! sponsor's id and a bank account in common.

use std::collections::{BTreeMap, BTreeSet};

use jiff::civil::Date;
use ticket::deposit::ListedDeposit;
use ticket::id::BuildId;
use ticket::manifest::Manifest;
use ticket::money::Fen;
use world::UnixMs;
use world::mutant::{Mutant, armed};

use super::booking::are_alike;
use super::{BalanceBook, Change, Holder, Line, SponsorAccount, total};
use crate::payout::settings::day_of;

/// The reason why a plan must not come into force.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Objection {
    /// The sponsor's deposits and balances lack this much.
    Uncovered { fen: Fen },
    /// The budget lists no deposits, and the sponsor has this balance from that event.
    HasBalance { fen: Fen, event: String },
    /// The sponsor's total counts as a deposit, and the plan lowers it by this much.
    Lowered { fen: Fen },
    /// The reference is booked with this other sum, or for another sponsor.
    ReferenceUsed { reference: String, fen: Fen },
    /// A deposit with the same sum and date is booked under this other reference, which the budget does not list.
    Renamed { reference: String, booked: String },
    /// The sponsor has a deposit whose reference differs only in case or punctuation.
    Alike { reference: String, booked: String },
    /// The deposit had arrived when that event counted its total as one, so it may be the same money.
    MayBeCounted { reference: String, fen: Fen, event: String },
    /// The event has never had a batch of this deposit's sponsor.
    Stranger { reference: String },
}

/// The effect of putting a plan in force.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Funding {
    pub lines: Vec<Line>,
    pub objections: Vec<(Holder, Objection)>,
}

impl Funding {
    /// Returns the builds whose balances it lowers, if it is booked for `build`.
    pub fn draws_on(&self, book: &BalanceBook, build: BuildId) -> BTreeSet<BuildId> {
        let mut builds = BTreeSet::new();
        for own in self.lines.chunk_by(|one, next| one.0 == next.0) {
            let mut account = book.account(build, own[0].0).cloned().unwrap_or_default();
            let before = account.balance();
            for (_, change) in own {
                if let Change::CarriedIn { from, .. } = change {
                    builds.insert(*from);
                }
                account.note(UnixMs::default(), change.clone());
            }
            builds.extend((account.balance() < before).then_some(build));
        }
        builds
    }
}

/// One sponsor in a manifest.
#[derive(Default)]
struct Demand<'m> {
    holder: Option<Holder>,
    /// The most that its rows have added up to.
    funded: Fen,
    /// The money in its packets.
    planned: Fen,
    listed: Vec<&'m ListedDeposit>,
}

fn demands(manifest: &Manifest) -> BTreeMap<u32, Demand<'_>> {
    let planned = manifest.planned();
    let mut demands: BTreeMap<u32, Demand<'_>> = BTreeMap::new();
    for batch in &manifest.batches {
        let demand = demands.entry(batch.sponsor_id).or_default();
        let named = || Holder {
            label: batch.sponsor_label(),
            name: batch.sponsor.clone(),
            accounts: BTreeSet::new(),
        };
        demand.holder.get_or_insert_with(named).accounts.insert(batch.account.clone());
        demand.funded = total([demand.funded, batch.amount_fen]);
        demand.planned =
            total([demand.planned].into_iter().chain(planned.get(&batch.batch).map(|it| it.amount_fen)));
    }
    for deposit in &manifest.deposits {
        demands.entry(deposit.sponsor_id).or_default().listed.push(deposit);
    }
    demands
}

/// Returns the lines that open the accounts of an event which an earlier version has launched.
pub(super) fn inherited(manifest: &Manifest) -> Vec<Line> {
    let mut lines = Vec::new();
    for (sponsor_id, Demand { holder, funded, planned, .. }) in demands(manifest) {
        let Some(holder) = holder else { continue };
        let changes = [
            Change::Holder(holder),
            Change::Inherited,
            Change::Assumed { fen: funded },
            Change::Reserved { fen: planned },
        ];
        lines.extend(changes.map(|change| (sponsor_id, change)));
    }
    lines
}

/// All that the book has under one reference of a bank.
#[derive(Default)]
struct Booked<'b> {
    owners: Vec<(u32, &'b Holder)>,
    sums: Vec<Fen>,
    taken_back: Fen,
}

fn booked_deposits(book: &BalanceBook) -> BTreeMap<&str, Booked<'_>> {
    let mut all: BTreeMap<&str, Booked<'_>> = BTreeMap::new();
    for (sponsor_id, account) in book.events.values().flat_map(|event| &event.accounts) {
        let mut own = BTreeSet::new();
        for change in account.changes() {
            match change {
                Change::Deposited { fen, reference, .. } => {
                    own.insert(reference);
                    let booked = all.entry(reference).or_default();
                    booked.owners.push((*sponsor_id, &account.holder));
                    booked.sums.push(*fen);
                }
                Change::TakenBack { fen, reference } if own.contains(reference) => {
                    let booked = all.entry(reference).or_default();
                    booked.taken_back = total([booked.taken_back, *fen]);
                }
                _ => {}
            }
        }
    }
    all
}

/// Returns what putting a manifest in force would book, and what speaks against that.
pub fn plan(book: &BalanceBook, manifest: &Manifest) -> Funding {
    let booked = booked_deposits(book);
    let mut demands = demands(manifest);
    for sponsor_id in book.event(manifest.build).into_iter().flat_map(|own| own.accounts.keys()) {
        demands.entry(*sponsor_id).or_default();
    }
    let mut funding = Funding::default();
    for (sponsor_id, demand) in &demands {
        let known = book.account(manifest.build, *sponsor_id);
        if known.is_none() && demand.holder.is_none() {
            let holder = Holder { label: sponsor_id.to_string(), ..Holder::default() };
            let reference = demand.listed[0].reference.clone();
            funding.objections.push((holder, Objection::Stranger { reference }));
            continue;
        }
        let account = known.cloned().unwrap_or_default();
        let mut draft =
            Draft { book, build: manifest.build, sponsor_id: *sponsor_id, account, funding: &mut funding };
        if let Some(holder) = demand.holder.as_ref().filter(|holder| **holder != draft.account.holder) {
            draft.add(Change::Holder(holder.clone()));
        }
        if !demand.listed.is_empty() {
            draft.book_listed(&demand.listed, &booked);
        } else if manifest.deposits.is_empty() || draft.account.holder.is_own_funds() {
            draft.assume_deposit(demand.funded, known.is_none());
        }
        draft.reserve(demand.planned);
    }
    funding
}

/// One sponsor's account, as the lines so far would leave it.
struct Draft<'d> {
    book: &'d BalanceBook,
    build: BuildId,
    sponsor_id: u32,
    account: SponsorAccount,
    funding: &'d mut Funding,
}

impl<'d> Draft<'d> {
    fn add(&mut self, change: Change) {
        self.account.note(UnixMs::default(), change.clone());
        self.funding.lines.push((self.sponsor_id, change));
    }

    fn object(&mut self, objection: Objection) {
        self.funding.objections.push((self.account.holder.clone(), objection));
    }

    /// Returns the other events' balances that may fund this sponsor's batches, each with its build and its event.
    fn balances(&self) -> Vec<(Fen, BuildId, &'d str)> {
        let usable = self.accounts().filter(|(build, _, account)| *build != self.build && account.may_fund());
        let balances = usable.map(|(build, event, account)| (account.balance(), build, event));
        balances.filter(|(fen, ..)| !fen.is_zero()).collect()
    }

    fn book_listed(&mut self, listed: &[&ListedDeposit], booked: &BTreeMap<&str, Booked<'_>>) {
        let assumed = self.account.assumed();
        if !assumed.is_zero() {
            self.add(Change::Replaced { fen: assumed });
        }
        for deposit in listed.iter().filter(|deposit| !deposit.fen.is_zero()) {
            let ListedDeposit { fen, date, reference, .. } = deposit;
            if let Some(earlier) =
                booked.get(reference.as_str()).filter(|_| !armed(Mutant::DepositCountedTwice))
            {
                let left =
                    total(earlier.sums.iter().copied()).checked_sub(earlier.taken_back).unwrap_or_default();
                let is_own = |(id, holder): &(u32, &Holder)| {
                    *id == self.sponsor_id && !holder.accounts.is_disjoint(&self.account.holder.accounts)
                };
                let is_own = earlier.owners.iter().any(is_own) || self.has_deposit(reference);
                if is_own && left == *fen {
                    continue;
                }
                // A workbook that still lists a deposit which was taken back must not book it again.
                if !left.is_zero() || (is_own && earlier.sums.contains(fen)) {
                    self.object(Objection::ReferenceUsed { reference: reference.clone(), fen: left });
                    continue;
                }
            }
            let doubt = self.alike(deposit, booked).or_else(|| self.renamed(deposit, listed, booked));
            if let Some(doubt) = doubt.or_else(|| self.counted(deposit)) {
                self.object(doubt);
            }
            self.add(Change::Deposited { fen: *fen, date: date.clone(), reference: reference.clone() });
        }
    }

    /// Returns this sponsor's stored accounts in all events, each with the id of its event.
    fn accounts(&self) -> impl Iterator<Item = (BuildId, &'d str, &'d SponsorAccount)> {
        self.book.events.iter().filter_map(|(build, event)| {
            let account = event.accounts.get(&self.sponsor_id)?;
            let is_own = *build == self.build || account.holder.shares_account(&self.account.holder);
            is_own.then_some((*build, event.event.as_str(), account))
        })
    }

    /// Objects to a new deposit whose reference is another spelling of a booked one, or of one in an earlier row.
    fn alike(&self, new: &ListedDeposit, booked: &BTreeMap<&str, Booked<'_>>) -> Option<Objection> {
        let mut accounts = Vec::from_iter(self.accounts().map(|(.., account)| account));
        accounts.push(&self.account);
        accounts.into_iter().flat_map(SponsorAccount::changes).find_map(|change| {
            let Change::Deposited { fen, reference, .. } = change else { return None };
            let stands = booked.get(reference.as_str()).is_none_or(|it| it.taken_back < *fen);
            (stands && *reference != new.reference && are_alike(reference, &new.reference))
                .then(|| Objection::Alike { reference: new.reference.clone(), booked: reference.clone() })
        })
    }

    /// Objects to a new deposit that looks like a booked one with a corrected reference.
    fn renamed(
        &self,
        new: &ListedDeposit,
        listed: &[&ListedDeposit],
        booked: &BTreeMap<&str, Booked<'_>>,
    ) -> Option<Objection> {
        self.accounts().flat_map(|(.., account)| account.changes()).find_map(|change| {
            let Change::Deposited { fen, date, reference } = change else { return None };
            let is_twin =
                (*fen, date) == (new.fen, &new.date) && booked[reference.as_str()].taken_back < *fen;
            let is_dropped = listed.iter().all(|deposit| deposit.reference != *reference);
            (is_twin && is_dropped)
                .then(|| Objection::Renamed { reference: new.reference.clone(), booked: reference.clone() })
        })
    }

    /// Objects to a new deposit that another event may have assumed, and still offers.
    fn counted(&self, new: &ListedDeposit) -> Option<Objection> {
        let day = new.date.parse::<Date>().ok()?.duration_since(Date::constant(1970, 1, 1)).as_hours() / 24;
        let (_, event, _) = self.accounts().find(|(build, _, account)| {
            let had_arrived = account.assumed_ms().is_some_and(|at| day <= day_of(at).cast_signed());
            *build != self.build && had_arrived && !account.balance().is_zero()
        })?;
        Some(Objection::MayBeCounted {
            reference: new.reference.clone(),
            fen: new.fen,
            event: event.to_owned(),
        })
    }

    fn has_deposit(&self, wanted: &str) -> bool {
        self.account
            .changes()
            .any(|change| matches!(change, Change::Deposited { reference, .. } if reference == wanted))
    }

    /// Raises the assumed deposit to the sponsor's total, unless finance has listed this sponsor's deposits before.
    fn assume_deposit(&mut self, funded: Fen, is_new: bool) {
        let assumed = self.account.assumed();
        let balances = self.balances();
        if let Some((.., event)) = balances.first().filter(|_| is_new) {
            let fen = total(balances.iter().map(|(fen, ..)| *fen));
            self.object(Objection::HasBalance { fen, event: (*event).to_owned() });
        }
        if (is_new || !assumed.is_zero()) && assumed < funded {
            self.add(Change::Assumed { fen: funded.checked_sub(assumed).expect("it is the greater") });
        }
    }

    fn reserve(&mut self, planned: Fen) {
        let held = self.account.held();
        if planned < held && !self.account.assumed().is_zero() && !self.account.holder.is_own_funds() {
            self.object(Objection::Lowered { fen: held.checked_sub(planned).expect("it is the greater") });
        }
        if planned != held {
            self.add(Change::Reserved { fen: planned });
        }
        for (balance, from, _) in self.balances() {
            let fen = balance.min(self.account.lack());
            if !fen.is_zero() {
                self.add(Change::CarriedIn { fen, from });
            }
        }
        if !self.account.lack().is_zero() {
            self.object(Objection::Uncovered { fen: self.account.lack() });
        }
    }
}
