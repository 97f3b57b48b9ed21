//! The users' apps. They know only the edges, and remember what they were told.

use std::sync::Arc;
use std::time::Duration;

use access_client::wire::{OpenedPacket, Shaken};
use access_client::{Client, Session};
use admin::error::{Context, ErrorKind, Result};
use admin::money::support::Support;
use futures_util::future::join_all;
use kvsvr::api::WatchEvent;
use oracles::invariants::i2_claims::ControlWrite;
use rand::RngExt;
use rand::seq::SliceRandom;
use ticket::control::claims_prefix;
use ticket::id::UserId;
use ticket::seal::Sealed;
use ticket::support_code::SupportCode;
use ticket::user::Login;
use world::UnixMs;

use super::{Done, HOUR, Operator, Phase, broken, skip_to};
use crate::env::clock::SimClock;
use crate::env::net::sim_net;
use crate::env::time;
use crate::history::week::{SeenIssuing, Told};
use crate::week::outside::{Trouble, now};

/// Parts of a slot after which users come.
pub const HALF_PERCENT: u64 = 50;
pub const ALL_RELEASED_PERCENT: u64 = 92;
const SHAKES: u32 = 5;
const SHAKE_EVERY: Duration = Duration::from_millis(200);
const OPENED_WITHIN: Duration = Duration::from_secs(20);
/// Maximum number of payees who get into trouble in one step.
const TROUBLED_MAX: usize = 6;

/// One user's app in one event.
#[derive(Clone)]
pub struct App {
    user: UserId,
    history: Option<String>,
    pub(super) tickets: Vec<Sealed>,
}

impl Operator {
    pub(super) fn new_apps(&self) -> Vec<App> {
        (1..=self.knobs.users)
            .map(|user| App { user: UserId(user), history: None, tickets: Vec::new() })
            .collect()
    }

    pub(super) fn log_in(&self, app: &App) -> (Client, Session) {
        let nodes = self.cluster.nodes.iter().filter(|node| Some(node.id.zone()) != self.lost_zone);
        let edges: Vec<String> = nodes.map(|node| node.edge.clone()).collect();
        let token =
            ticket::token::issue(&self.session_key, &self.cluster.name, app.user, now()..now().plus(HOUR));
        let mut session = Session::new(token);
        session.history.clone_from(&app.history);
        (Client::new(sim_net(), Arc::new(SimClock::default()), &edges), session)
    }

    /// Returns the next time at which this part of a slot is over.
    pub(super) fn next_visit(&self, percent: u64) -> Option<UnixMs> {
        let slots = self.dir(self.newest()).manifest.slots.iter();
        let visits =
            slots.map(|slot| UnixMs(slot.start_ms.0 + (slot.end_ms.0 - slot.start_ms.0) * percent / 100));
        visits.filter(|visit| *visit > now()).min()
    }

    pub(super) async fn win(&mut self, percent: u64) -> Done {
        let Some(visit) = self.next_visit(percent) else { return Ok(None) };
        skip_to(visit).await;
        let number = self.newest();
        let before = self.seen(number).told.clone();
        self.events[number].apps = self.shake_all(number).await?;
        let won = self.seen(number).told.len() - before.len();
        let winner = self.seen(number).told.keys().find(|packet| !before.contains_key(packet)).copied();
        let Some((Login::Number(caller), _)) = winner else { return Ok(None) };
        self.call_support(caller).await?;
        Ok(Some(format!("{won} packets of event {number}")))
    }

    /// Lets a user who has just opened a packet read out the support code. Fails if it finds nobody, or another user.
    async fn call_support(&self, caller: UserId) -> Result<()> {
        let code = SupportCode(caller).to_string();
        let found =
            self.command(async |connected| Support::connect(connected).await?.user_with_code(&code).await);
        match found.await? {
            Some(login) if login == Login::Number(caller) => Ok(()),
            other => broken(format!("the support code of user {caller} finds {other:?}")),
        }
    }

    /// Lets every user win a ticket, if one is left, and not open it.
    pub(super) async fn keep_tickets(&mut self) -> Done {
        let Some(visit) = self.next_visit(ALL_RELEASED_PERCENT) else { return Ok(None) };
        skip_to(visit).await;
        let number = self.newest();
        let apps = self.events[number].apps.iter();
        self.events[number].apps = join_all(apps.map(|app| self.keep_ticket(app.clone()))).await;
        self.note_issues(number).await?;
        Ok(Some(format!("tickets of event {number}")))
    }

    async fn keep_ticket(&self, mut app: App) -> App {
        let (mut client, mut session) = self.log_in(&app);
        for _ in 0..SHAKES {
            if let Ok(Shaken::Packet(won)) = client.shake(&mut session).await {
                app.tickets.push(won.ticket);
                break;
            }
            tokio::time::sleep(SHAKE_EVERY).await;
        }
        App { history: session.history, ..app }
    }

    /// Lets every user shake a few times, and returns their apps afterwards.
    pub(super) async fn shake_all(&self, number: usize) -> Result<Vec<App>> {
        let apps = join_all(self.events[number].apps.iter().map(|app| self.shake(number, app.clone()))).await;
        self.note_issues(number).await.map(|()| apps)
    }

    /// Moves what nodes have sealed into an event's history, with the claims that must cover it.
    pub(super) async fn note_issues(&self, number: usize) -> Result<()> {
        let issues = std::mem::take(&mut self.shared.state.evidence().issues);
        let treasurer = self.treasurer(self.dir(number))?;
        let prefix = claims_prefix(self.dir(number).manifest.build);
        let read = async |_: &_| {
            let page = treasurer.money().sources().kv.range(prefix.as_bytes()).await;
            page.context(ErrorKind::Unavailable, "reading the claims")
        };
        let mut claims = Vec::new();
        for pair in self.command(read).await?.pairs {
            claims.extend(ControlWrite::of(&WatchEvent::Put(pair))?);
        }
        self.seen(number).issuing.push(SeenIssuing { issues, claims });
        Ok(())
    }

    pub(super) async fn shake(&self, number: usize, mut app: App) -> App {
        let (mut client, mut session) = self.log_in(&app);
        for _ in 0..SHAKES {
            let shaken = client.shake(&mut session).await;
            tracing::info!(target: "sim::crowd", user = app.user.0, ?shaken);
            if let Ok(Shaken::Packet(won)) = shaken {
                self.open(number, &mut client, &mut session, &won.ticket).await;
                app.tickets.push(won.ticket);
            }
            tokio::time::sleep(SHAKE_EVERY).await;
        }
        App { history: session.history, ..app }
    }

    /// Opens a ticket; returns true if that was acknowledged.
    pub(super) async fn open(
        &self,
        number: usize,
        client: &mut Client,
        session: &mut Session,
        ticket: &Sealed,
    ) -> bool {
        let opened = client.open(session, ticket, OPENED_WITHIN).await;
        tracing::info!(target: "sim::crowd", user = session.user.0, ?opened);
        let Ok(OpenedPacket { packet, amount }) = opened else { return false };
        let now_ms = time::elapsed_ms();
        let first = Told {
            fen: amount.get(),
            first_ms: now_ms,
            last_ms: now_ms,
            is_released: false,
            may_be_lost: false,
        };
        let mut seen = self.seen(number);
        let told = seen.told.entry((Login::Number(session.user), packet)).or_insert(first);
        assert_eq!(told.fen, amount.get(), "packet {packet} has changed its amount");
        if told.may_be_lost {
            told.may_be_lost = false;
            told.last_ms = now_ms;
        }
        true
    }

    pub(super) async fn reopen(&self) -> Done {
        let mut opened = 0;
        for number in self.before(Phase::Finished) {
            for app in self.events[number].apps.iter().step_by(2) {
                let (mut client, mut session) = self.log_in(app);
                for ticket in &app.tickets {
                    opened += u32::from(self.open(number, &mut client, &mut session, ticket).await);
                }
            }
        }
        Ok((opened > 0).then(|| format!("{opened} packets")))
    }

    /// Lets every app open its last ticket. Fails if that opens a new packet after a refund: one that was opened in time
    /// is rightly shown again.
    pub(super) async fn try_last_tickets(&self, number: usize) -> Result<()> {
        let open_last = async |app: &App| {
            let Some(ticket) = app.tickets.last() else { return false };
            let (mut client, mut session) = self.log_in(app);
            self.open(number, &mut client, &mut session, ticket).await
        };
        let before = self.seen(number).told.len();
        join_all(self.events[number].apps.iter().map(open_last)).await;
        if self.seen(number).told.len() > before && self.events[number].finished_ms.is_some() {
            return broken(format!("a ticket of event {number} was opened after its refund"));
        }
        Ok(())
    }

    /// Returns the user with the largest packet of the newest event.
    fn largest_winner(&self) -> Option<Login> {
        let seen = self.seen(self.events.len().checked_sub(1)?);
        seen.told.iter().max_by_key(|(_, told)| told.fen).map(|((user, _), _)| *user)
    }

    pub(super) fn trouble(&mut self, trouble: Trouble) -> Done {
        let mut users: Vec<Login> = (1..=self.knobs.users).map(|user| Login::Number(UserId(user))).collect();
        users.shuffle(&mut self.chance);
        users.truncate(self.chance.random_range(1..=TROUBLED_MAX));
        // `close-orders` reduces only orders above a cap, which users who are drawn by chance may all stay below.
        if trouble == Trouble::HidesPayments {
            let largest = self.largest_winner().filter(|winner| !users.contains(winner));
            users.extend(largest);
        }
        let mut outside = self.outside();
        outside.troubles.extend(users.iter().map(|user| (*user, trouble)));
        outside.history.troubled.extend(&users);
        Ok(Some(format!("users {}", crate::schedule::list(&users))))
    }
}
