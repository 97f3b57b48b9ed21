//! Lists a user's packets, and opens again those that a restore has lost.
//!
//! Invariant: a ticket is opened again only if no page of the list has its packet.

use std::time::Duration;

use ticket::id::PacketId;
use ticket::seal::Sealed;

use super::{Call, CallError, Client, Session, read};
use crate::kept::KEPT_MAX;
use crate::transport::Transport;
use crate::wire::PacketList;

/// Packets on a page of a list, or in a look.
const PAGE_SIZE: usize = 20;

/// The events that a list covers.
#[derive(Clone, Copy)]
pub(super) enum Events {
    Active,
    All,
}

impl<T: Transport> Client<T> {
    pub(super) async fn list(
        &mut self,
        session: &mut Session,
        events: Events,
        after: Option<PacketId>,
    ) -> Result<PacketList, CallError> {
        let mut list = self.page(session, events, after).await?;
        if after.is_some() {
            return Ok(list);
        }
        session.kept.expire(self.event.as_deref(), self.clock.now());
        let lost = self.unlisted(session, events, &list).await?;
        let reopened = self.reopen(session, lost).await;
        if !reopened.is_empty() {
            list = self.page(session, events, None).await?;
            for (packet, _) in self.unlisted(session, events, &list).await? {
                // It is of a past event, so every list would open it again.
                if reopened.contains(&packet) {
                    session.kept.forget(packet);
                }
            }
        }
        Ok(list)
    }

    /// Checks the kept tickets, and opens again what a restore has lost. Without any, it sends nothing. Call it now and
    /// then outside slots. It is not available over links.
    pub async fn recover(&mut self, session: &mut Session) -> Result<(), CallError> {
        session.kept.expire(self.event.as_deref(), self.clock.now());
        for some in session.kept.packets().chunks(PAGE_SIZE) {
            if self.look(session, some).await?.len() < some.len() {
                return self.packets(session, None).await.map(drop);
            }
        }
        Ok(())
    }

    async fn page(
        &mut self,
        session: &mut Session,
        events: Events,
        after: Option<PacketId>,
    ) -> Result<PacketList, CallError> {
        let last = after.map(|packet| packet.to_string()).unwrap_or_default();
        let path = match events {
            Events::Active if after.is_none() => "/v1/packets".to_owned(),
            Events::Active => format!("/v1/packets?after={last}"),
            Events::All => format!("/v1/packets?events=all&after={last}"),
        };
        let list: PacketList = self.call(session, Call::to(&path), read).await?;
        session.kept.hear(&list.packets);
        Ok(list)
    }

    /// Returns the kept packets that a list lacks. It reads on from the list's `first` page while some are missing.
    async fn unlisted(
        &mut self,
        session: &mut Session,
        events: Events,
        first: &PacketList,
    ) -> Result<Vec<(PacketId, Sealed)>, CallError> {
        let end_of = |page: &PacketList| page.packets.last().filter(|_| page.more).map(|last| last.packet);
        let mut missing = session.kept.missing(&first.packets);
        let mut after = end_of(first);
        for _ in 1..KEPT_MAX / PAGE_SIZE {
            if missing.is_empty() || after.is_none() {
                break;
            }
            let page = self.page(session, events, after).await?;
            missing.retain(|(packet, _)| page.packets.iter().all(|listed| listed.packet != *packet));
            after = end_of(&page);
        }
        Ok(missing)
    }

    /// Opens tickets again, and returns the packets that are opened now.
    async fn reopen(&mut self, session: &mut Session, lost: Vec<(PacketId, Sealed)>) -> Vec<PacketId> {
        let mut reopened = Vec::new();
        for (packet, ticket) in lost {
            match self.open(session, &ticket, Duration::ZERO).await {
                Ok(_) => reopened.push(packet),
                Err(CallError::Refused(refusal)) if !refusal.needs_login() => session.kept.forget(packet),
                // The next list tries again.
                Err(_) => break,
            }
        }
        reopened
    }
}
