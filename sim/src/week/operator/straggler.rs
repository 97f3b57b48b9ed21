//! The race between an event's last open and its refund.
//!
//! An added node holds no group. While its link to the queue's leader stalls, it can still learn of the event's end
//! from another voter, but its batch of opens has to wait.

use std::sync::Arc;
use std::time::Duration;

use access_client::wire::Shaken;
use access_client::{Client, Session};
use admin::api::Step;
use admin::config::QUEUE_GROUPS_FROM;
use admin::error::{Context, ErrorKind, Result};
use futures_util::FutureExt;
use ticket::seal::Sealed;
use tokio::time::sleep;
use world::NodeId;

use super::users::ALL_RELEASED_PERCENT;
use super::{AGAIN_AFTER, Done, Operator, Phase, skip_to};
use crate::env::clock::SimClock;
use crate::env::net::sim_net;
use crate::week::spare_node;

/// Time in which a node that follows the records over the stalled link turns to another voter.
const REROUTED_WITHIN: Duration = Duration::from_millis(1_500);
/// Longer than a refund takes, and shorter than an app waits for an answer.
const OPEN_STALLS_FOR: Duration = Duration::from_millis(1_800);

impl Operator {
    pub(super) async fn straggle(&mut self, number: usize) -> Done {
        let Ok(opener) = self.cluster.node(spare_node()).cloned() else { return Ok(None) };
        let is_alone = self.before(Phase::Finished) == [number];
        let Some(visit) = self.next_visit(ALL_RELEASED_PERCENT).filter(|_| is_alone) else { return Ok(None) };
        skip_to(visit).await;
        let won = self.win_unopened(number).await;
        self.note_issues(number).await?;
        let Some((mut session, ticket)) = won else { return Ok(None) };
        self.credit(number).boxed_local().await?;
        self.await_nodes().await?;

        let leader = self.queue_leader().await?;
        turmoil::hold(opener.id.to_string(), leader.to_string());
        sleep(REROUTED_WITHIN).await;
        let mut client = Client::new(sim_net(), Arc::new(SimClock::default()), &[opener.edge]);
        let open = self.open(number, &mut client, &mut session, &ticket).boxed_local();
        let stall = async {
            sleep(OPEN_STALLS_FOR).await;
            turmoil::release(opener.id.to_string(), leader.to_string());
        };
        let (is_opened, refunded, ()) = tokio::join!(open, self.try_refund(number).boxed_local(), stall);
        refunded?;
        self.shared.state.count("stalled-opens-acknowledged", u64::from(is_opened));
        self.finish().boxed_local().await
    }

    /// Lets users shake in turn until one wins.
    async fn win_unopened(&self, number: usize) -> Option<(Session, Sealed)> {
        for app in &self.events[number].apps {
            let (mut client, mut session) = self.log_in(app);
            if let Ok(Shaken::Packet(won)) = client.shake(&mut session).await {
                return Some((session, won.ticket));
            }
            sleep(AGAIN_AFTER).await;
        }
        None
    }

    /// Returns the leader of this week's only partition.
    async fn queue_leader(&self) -> Result<NodeId> {
        self.command(async |connected| {
            let reports = connected.reports(&self.cluster.nodes).await;
            let reports = reports.into_iter().filter_map(|(_, report)| report.ok());
            let groups = reports.flat_map(|report| report.groups);
            let leader = groups.filter(|it| it.group == QUEUE_GROUPS_FROM).find_map(|it| it.leader);
            leader.context(ErrorKind::Unavailable, "the queue has no leader")
        })
        .await
    }

    /// Closes the event just after the open has begun, and refunds it unless a guard refuses.
    async fn try_refund(&self, number: usize) -> Result<()> {
        sleep(AGAIN_AFTER).await;
        self.change(number, Step::Close { grace_ms: Some(0) }).await?;
        let treasurer = self.treasurer(self.dir(number))?;
        match self.command(async |connected| treasurer.money().refund_and_record(connected).await).await {
            Err(failure) if failure.kind != ErrorKind::Refused => Err(failure),
            _ => Ok(()),
        }
    }
}
