//! An app that keeps one long link to a node. It sends heartbeats and concurrent requests, and records the
//! node's replies and notifications.
//!
//! Invariant: it wins no packets. It is a second device of one of the crowd's users, and only repeats that
//! user's opens.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use access_client::link::Link;
use access_client::link::pb::request::Call;
use access_client::link::pb::{ListPackets, Open, Ping};
use access_client::wire::ticket_of;
use bytes::Bytes;
use ticket::id::UserId;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use world::NodeId;

use crate::env::net::sim_net;
use crate::history::access::{AccessCall, AccessReply, LinkHistory};
use crate::run_state::RunState;

const PING_EVERY: Duration = Duration::from_millis(500);
/// Silence of the node after which the app connects again.
const DEAD_AFTER: Duration = Duration::from_secs(3);

pub(super) struct Listener {
    pub node: NodeId,
    pub address: String,
    pub user: UserId,
    pub token: String,
    pub shared: Arc<RunState>,
}

impl Listener {
    pub async fn run(self) {
        let mut opened = 0;
        while !self.shared.going_home() {
            // Faults end links, and so does a node that starts or stops.
            let _ = self.listen(&mut opened).await;
            sleep(PING_EVERY).await;
        }
    }

    /// Keeps one link until it ends. `opened` counts the user's opens that were repeated.
    async fn listen(&self, opened: &mut usize) -> io::Result<()> {
        let open = async { Link::open(sim_net().connect(&self.address).await?, &self.token).await };
        let (mut link, welcome) = timeout(DEAD_AFTER, open).await??;
        let node = self.node;
        let user = self.user;
        let welcomed = welcome.state.unwrap_or_default();
        let number = self.shared.evidence().links.len();
        self.shared.evidence().links.push(LinkHistory { node, user, welcomed, sent: vec![], heard: vec![] });
        let mut ids = 1..;
        let mut heard_at = Instant::now();
        while !self.shared.going_home() && heard_at.elapsed() < DEAD_AFTER {
            let mut calls = Vec::new();
            if let Some(ticket) = self.opened_ticket(*opened) {
                calls.extend([Call::Open(Open { ticket }), Call::ListPackets(ListPackets::default())]);
                *opened += 1;
            }
            calls.push(Call::Ping(Ping {}));
            let now = self.shared.moment();
            let until = Instant::now() + PING_EVERY;
            self.shared.evidence().links[number].sent.extend(calls.iter().map(|call| (now, call.clone())));
            let calls = calls.into_iter().zip(&mut ids).map(|(call, id)| (id, call));
            timeout(DEAD_AFTER, link.send(calls.collect::<Vec<_>>())).await??;
            while let Ok(reply) = timeout_at(until, link.receive()).await {
                let heard = (self.shared.moment(), reply?);
                self.shared.evidence().links[number].heard.push(heard);
                heard_at = Instant::now();
            }
        }
        Ok(())
    }

    fn opened_ticket(&self, number: usize) -> Option<Bytes> {
        let evidence = self.shared.evidence();
        let mut opened = evidence.visits.ops().iter().filter_map(|op| match (&op.call, op.reply()?) {
            (AccessCall::Open { user, ticket }, AccessReply::Opened) if *user == self.user.0 => Some(ticket),
            _ => None,
        });
        Some(Bytes::copy_from_slice(&ticket_of(opened.nth(number)?)?))
    }
}
