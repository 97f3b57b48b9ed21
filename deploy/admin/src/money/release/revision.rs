//! Revises a build's terms: moves the deadline later, or gives the back end new addresses.
//!
//! ```text
//!   plan --> grant (two treasurers) --> plan again --> sign --> pin in the directory --> put in force
//! ```
//! Payers obey any terms that finance has signed, so nothing is signed before it is approved. The grant keeps
//! other treasurers from relying on the old deadline meanwhile.
//!
//! Invariant: the deadline never moves after money has lapsed, or has gone by file in place of a payer.

use futures_util::future::BoxFuture;
use payment::payout::mandate::{Rider, Scope, Terms};
use payment::payout::purse::{NoteKind, OrderState, Purse};
use payment::payout::settings::{Backend, wallet_identity};
use payment::payout::store::{self, Purses};
use world::UnixMs;
use world::net::WebUrl;

use super::terms::check_backend;
use super::{Treasury, settings, store_error};
use crate::advice::Command;
use crate::connection::Connected;
use crate::error::{Context, ErrorKind, OpError, Result};
use crate::money::payout::overdue::relies_on_deadline;
use crate::money::payout::{self, PayoutStep};
use crate::security::journal::End;
use crate::text::local_time;

/// Addresses of one wallet. Every payer reads them twice a second.
const ADDRESSES_MAX: usize = 16;

/// A change of a build's terms.
#[derive(Clone, Debug)]
pub enum Revision {
    Deadline(UnixMs),
    /// All URLs of the wallet. Without any, the identity in `cluster.toml`.
    Addresses(Vec<String>),
}

/// The cluster's terms, and those that a revision would put in their place.
#[derive(Clone, Debug)]
pub struct RevisionPlan {
    pub before: Terms,
    pub after: Terms,
}

/// The history of the payouts under the terms.
#[derive(Clone, Copy, Debug, Default)]
struct History {
    first_order: Option<UnixMs>,
    /// True if the back end has paid an order, or holds one that it may still pay.
    has_taken_orders: bool,
    /// True if treasurers have relied on the deadline.
    is_final: bool,
}

impl History {
    fn add(&mut self, purse: &Purse, backend: Backend) {
        self.is_final |= relies_on_deadline(purse, backend);
        self.has_taken_orders |= purse.note_kind().is_some_and(NoteKind::is_with_back_end);
        for order in &purse.orders {
            self.first_order = Some(self.first_order.map_or(order.made_ms, |first| first.min(order.made_ms)));
            self.has_taken_orders |= order.state == OrderState::Paid;
        }
    }
}

/// Everything that decides a revision.
struct Case<'a> {
    terms: &'a Terms,
    history: History,
    /// The identity in `cluster.toml`.
    identity: Option<String>,
    timezone: &'a str,
    now: UnixMs,
}

impl Case<'_> {
    /// Returns the revised terms, or the same ones if they are already as wanted.
    fn revised(&self, revision: &Revision) -> Result<Terms> {
        let mut rider = self.terms.rider.clone().unwrap_or_else(|| self.first_rider());
        let mut deadline_ms = self.terms.deadline_ms;
        match revision {
            Revision::Deadline(wanted) if *wanted == deadline_ms => return Ok(self.terms.clone()),
            Revision::Deadline(wanted) => {
                self.check_deadline(*wanted, rider.latest_ms)?;
                deadline_ms = *wanted;
            }
            Revision::Addresses(urls) => {
                rider.identities = self.identities(urls)?;
                if rider.identities == self.terms.identities() {
                    return Ok(self.terms.clone());
                }
                self.check_merchant()?;
            }
        }
        rider.revision = rider.revision.saturating_add(1);
        Ok(Terms { deadline_ms, rider: Some(rider), ..self.terms.clone() })
    }

    /// Returns the rider for terms of version 0.2.0, which do not say when payouts began.
    fn first_rider(&self) -> Rider {
        let begin = self.history.first_order.unwrap_or(self.now);
        Rider {
            revision: 0,
            title: self.terms.title().to_owned(),
            identities: Vec::from_iter(self.identity.clone()),
            latest_ms: self.terms.backend.latest_deadline(begin).max(self.terms.deadline_ms),
        }
    }

    fn check_deadline(&self, wanted: UnixMs, latest: UnixMs) -> Result<()> {
        if self.history.is_final {
            let message = "the deadline is final, because money has lapsed or was settled by file after it, and \
                           payers could pay that again: pay the rest with `hongbao payout export`";
            let export = Command::PayoutExport.of(self.terms.build).with(["--out", "orders.xlsx"]);
            return Err(OpError::new(ErrorKind::Refused, message).advising(export));
        }
        let time = |at| local_time(at, self.timezone);
        let earliest = self.terms.deadline_ms.max(self.now);
        if wanted <= earliest {
            let message = format!("--deadline {}: give a time after {}", time(wanted), time(earliest));
            return Err(OpError::new(ErrorKind::Invalid, message));
        }
        if wanted > latest {
            let message = format!(
                "--deadline {}: the back end {} may have forgotten the first orders by then, and pay them again; \
                 give {} at the latest",
                time(wanted),
                self.terms.backend,
                time(latest)
            );
            return Err(OpError::new(ErrorKind::Invalid, message));
        }
        Ok(())
    }

    fn identities(&self, urls: &[String]) -> Result<Vec<String>> {
        let backend = self.terms.backend;
        if urls.is_empty() {
            let own = self.identity.clone();
            return Ok(vec![
                own.context(ErrorKind::Invalid, format!("the back end {backend} has no address"))?,
            ]);
        }
        if backend != Backend::Wallet {
            let message = format!("the terms pin no URL of the back end {backend}: leave --url out");
            return Err(OpError::new(ErrorKind::Invalid, message));
        }
        if urls.len() > ADDRESSES_MAX {
            return Err(OpError::new(
                ErrorKind::Invalid,
                format!("give --url at most {ADDRESSES_MAX} times"),
            ));
        }
        let mut identities = Vec::new();
        for url in urls {
            let url = url.parse::<WebUrl>().context(ErrorKind::Invalid, format!("--url {url:?}"))?;
            identities.push(wallet_identity(&url));
        }
        identities.sort();
        identities.dedup();
        Ok(identities)
    }

    /// Lets a merchant change only to correct a mistyped number, under which nothing can have been paid.
    fn check_merchant(&self) -> Result<()> {
        let is_merchant = self.terms.backend != Backend::Wallet && !self.terms.identities().is_empty();
        if is_merchant && self.history.has_taken_orders {
            let message = format!(
                "{} has taken orders, and another account would pay them again: put [payout] back",
                self.terms.account()
            );
            return Err(OpError::new(ErrorKind::Refused, message));
        }
        Ok(())
    }
}

impl Treasury {
    /// Returns what [`Treasury::revise`] would do. It reads all purses, and changes nothing.
    pub async fn plan_revision(&self, connected: &Connected, revision: &Revision) -> Result<RevisionPlan> {
        let not_begun =
            "the payouts of this build have not begun: `hongbao reconcile run --release` sets their terms";
        self.build.check_edition(connected).await?;
        let before = self.terms_in_cluster().await?.context(ErrorKind::NotFound, not_begun)?.terms;
        let terms = self.terms_in_force().await?.context(ErrorKind::NotFound, not_begun)?.terms;
        if !store::is_upgraded(self.kv()).await? {
            return Err(OpError::new(ErrorKind::Refused, store::NOT_UPGRADED));
        }
        // This machine's clock may be wrong.
        let now = payout::report(connected).await?.now_ms;
        let history = self.history(&terms).await?;
        let settings = settings(connected, Some(terms.backend))?;
        check_backend(&terms, settings.backend)?;
        let identity = settings.identity();
        let case = Case { terms: &terms, history, identity, timezone: &self.build.manifest.timezone, now };
        Ok(RevisionPlan { before, after: case.revised(revision)? })
    }

    async fn history(&self, terms: &Terms) -> Result<History> {
        let mut history = History { is_final: self.terms.is_final()?, ..History::default() };
        let mut purses = Purses::new(self.kv(), terms.build);
        while let Some(page) = purses.next_page().await.map_err(store_error)? {
            page.iter().for_each(|purse| history.add(purse, terms.backend));
        }
        Ok(history)
    }

    /// Revises the terms, and returns them. `Refused` until a second treasurer has approved it. It is safe to
    /// repeat.
    pub fn revise<'a>(
        &'a self,
        connected: &'a Connected,
        revision: &'a Revision,
        reason: &'a str,
    ) -> BoxFuture<'a, Result<Terms>> {
        Box::pin(async move {
            let key = self.key()?;
            let RevisionPlan { before, after } = self.plan_revision(connected, revision).await?;
            let build = after.build;
            if before == after {
                return Ok(after);
            }
            let repeatable = |error: OpError| error.if_unknown("repeat the command, which is safe");
            let step = PayoutStep::Revise(Box::new(after.clone()));
            payout::request(connected, build, step, reason).await.map_err(repeatable)?;

            // Money may have lapsed between the plan and the grant.
            let again = self.plan_revision(connected, revision).await;
            if again.as_ref().is_err_and(|error| !error.is_transient()) {
                let step = PayoutStep::Finish { scope: Scope::Revise, end: End::of(&again, Vec::new()) };
                payout::request(connected, build, step, "").await?;
            }
            if again?.before != before {
                let message = "another command changed the payout terms meanwhile: repeat this one";
                return Err(OpError::contended(message));
            }

            let signed = after.clone().sign(&key);
            self.terms.pin(signed.clone())?;
            let step = PayoutStep::Adopt(Box::new(signed));
            payout::request(connected, build, step, reason).await.map_err(repeatable)?;
            Ok(after)
        })
    }
}

#[cfg(test)]
mod tests {
    use payment::payout::purse::Note;
    use payment::payout::settings::DAY;
    use ticket::money::Fen;

    use super::*;
    use crate::money::payout::testing::{DEADLINE, ORDERED, mandate, purse};

    /// Returns the case of a build with this one purse, a day after its deadline.
    fn case<'a>(terms: &'a Terms, purse: &Purse) -> Case<'a> {
        let mut history = History::default();
        history.add(purse, terms.backend);
        Case { terms, history, identity: Some("own".to_owned()), timezone: "", now: DEADLINE.plus(DAY) }
    }

    fn extended(backend: Backend, purse: &Purse, deadline: UnixMs) -> Result<Terms, ErrorKind> {
        case(mandate(backend).terms(), purse)
            .revised(&Revision::Deadline(deadline))
            .map_err(|error| error.kind)
    }

    #[test]
    fn a_deadline_of_0_2_0_moves_as_far_as_the_back_end_remembers_the_first_order() {
        let paid = purse(OrderState::Paid);
        let later = extended(Backend::Alipay, &paid, ORDERED.plus(DAY * 27)).expect("moved");
        assert!(later.supersedes(mandate(Backend::Alipay).terms()));
        assert_eq!(later.identities(), ["own"]);
        assert_eq!(extended(Backend::Alipay, &paid, ORDERED.plus(DAY * 28)), Err(ErrorKind::Invalid));
        assert_eq!(extended(Backend::Alipay, &paid, DEADLINE.plus(DAY)), Err(ErrorKind::Invalid));
    }

    #[test]
    fn the_deadline_stays_once_money_has_lapsed_or_gone_by_file_in_place_of_a_payer() {
        let later = DEADLINE.plus(DAY * 2);
        let lapsed = Purse { lapsed: Fen::new(1), ..purse(OrderState::Refused) };
        let mut exported = purse(OrderState::Open);
        exported.orders[0].by_file = true;
        assert_eq!(extended(Backend::Wallet, &lapsed, later), Err(ErrorKind::Refused));
        assert_eq!(extended(Backend::Wallet, &exported, later), Err(ErrorKind::Refused));
        assert_eq!(extended(Backend::File, &exported, later).expect("no payer").deadline_ms, later);
    }

    #[test]
    fn a_merchant_that_has_paid_is_never_replaced() {
        let terms =
            extended(Backend::Wechat, &purse(OrderState::Open), DEADLINE.plus(DAY * 2)).expect("pinned");
        let replace = |state| {
            let case = Case { identity: Some("other".to_owned()), ..case(&terms, &purse(state)) };
            case.revised(&Revision::Addresses(Vec::new()))
        };
        assert_eq!(replace(OrderState::Open).expect("mistyped").identities(), ["other"]);
        assert_eq!(replace(OrderState::Paid).expect_err("it has paid").kind, ErrorKind::Refused);
    }

    #[test]
    fn a_merchant_that_holds_an_unconfirmed_bill_is_not_replaced() {
        let held = Purse { note: Some(Note::new(NoteKind::Confirm, "{}")), ..purse(OrderState::Open) };
        let terms = extended(Backend::Wechat, &held, DEADLINE.plus(DAY * 2)).expect("pinned");
        let case = Case { identity: Some("other".to_owned()), ..case(&terms, &held) };
        let refusal = case.revised(&Revision::Addresses(Vec::new())).expect_err("its user may confirm it");
        assert_eq!(refusal.kind, ErrorKind::Refused);
    }
}
