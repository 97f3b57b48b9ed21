//! Serves `GET /v1/packets`, by which users list what they opened in the active event or in all events, or look at
//! packets whose ids they know.
//!
//! Invariants: without `events=all`, a list holds only packets of the active event, and names no event. A look at
//! no packet makes no call to storage.

use std::collections::BTreeSet;

use ticket::allowance::Chances;
use ticket::support_code::SupportCode;

use super::*;
use crate::opener::{Events, ListedPacket};

/// Maximum number of packets in one look: a page of a list.
const IDS_MAX: usize = 20;

#[derive(Deserialize)]
pub(super) struct PageQuery {
    /// Last packet of the page before; empty for the first page.
    #[serde(default)]
    after: String,
    #[serde(default)]
    events: Events,
    /// Packets to look at instead, separated by commas.
    ids: Option<String>,
}

#[derive(Serialize)]
struct Listed {
    #[serde(flatten)]
    list: PacketList,
    /// Only on the first page.
    #[serde(skip_serializing_if = "Option::is_none")]
    support_code: Option<String>,
}

impl Edge {
    /// Lists a page of the user's packets in the active event, newest first, starting after the packet `after`
    /// if one is given.
    pub(crate) async fn packets(&self, participant: Participant, after: &str) -> Result<PacketList, Refusal> {
        self.packets_of(participant, Events::Active, after).await
    }

    async fn packets_of(
        &self,
        participant: Participant,
        events: Events,
        after: &str,
    ) -> Result<PacketList, Refusal> {
        let after = (!after.is_empty()).then(|| after.parse::<PacketId>()).transpose();
        let after = after.map_err(|_| bad_request("`after` is not a packet id.".to_owned()))?;
        let opener = Arc::clone(&self.opener);
        let listing = async move { opener.packets(&participant, events, after).await.ok_or(NO_LIST) };
        let list = self.in_turn(participant.user.id, Cost::List, listing).await.unwrap_or(Err(NO_LIST));
        self.node.issuer.counters.lists_failed.fetch_add(list.is_err().into(), Ordering::Relaxed);
        let mut list = list?;
        // Else it may stand on another page, opened at another node.
        if after.is_none() && !list.more {
            list.won = self.node.issuer.won(participant.user.id, &list.packets, self.clock.now());
        }
        if list.chances.is_some_and(|chances| chances.left == 0) {
            // A user on a new device has no history, and would win a packet that cannot be opened.
            self.node.issuer.note_opened(participant.user.id, &list.packets);
        }
        self.node.issuer.note_sponsors(participant.user.id, &list.packets);
        list.chances = self.chances(&participant, &list);
        Ok(list)
    }

    /// Returns those of these packets that are settled and are the user's, each once.
    pub(crate) async fn look(
        &self,
        user: User,
        mut packets: Vec<PacketId>,
    ) -> Result<Vec<ListedPacket>, Refusal> {
        let mut seen = BTreeSet::new();
        packets.retain(|packet| seen.insert(*packet));
        if packets.is_empty() {
            return Ok(Vec::new());
        }
        let opener = Arc::clone(&self.opener);
        let looking = async move { opener.look(&user, &packets).await.ok_or(NO_LIST) };
        let looked = self.in_turn(user.id, Cost::Look, looking).await.unwrap_or(Err(NO_LIST));
        self.node.issuer.counters.lists_failed.fetch_add(looked.is_err().into(), Ordering::Relaxed);
        looked
    }

    async fn look_at_ids(&self, user: User, ids: &str) -> Result<PacketList, Refusal> {
        let packets: Result<Vec<PacketId>, _> = ids.split_terminator(',').map(str::parse).collect();
        let Some(packets) = packets.ok().filter(|packets| packets.len() <= IDS_MAX) else {
            return Err(bad_request(format!("`ids` takes up to {IDS_MAX} packet ids, separated by commas.")));
        };
        Ok(PacketList { packets: self.look(user, packets).await?, ..PacketList::default() })
    }

    /// Corrects the opener's chances by the packets that the user has won and not opened.
    fn chances(&self, participant: &Participant, list: &PacketList) -> Option<Chances> {
        let mut by_queue = list.chances?;
        by_queue.left = by_queue.left.saturating_sub(list.won.is_some().into());
        let by_node = self.node.issuer.chances(participant, self.clock.now());
        Some(by_node.map_or(by_queue, |by_node| by_node.min(by_queue)))
    }
}

pub(super) async fn list(
    State(edge): State<Arc<Edge>>,
    caller: Caller,
    query: Result<Query<PageQuery>, QueryRejection>,
) -> Reply {
    let listed = match query {
        Ok(Query(PageQuery { ids: Some(ids), .. })) => {
            edge.look_at_ids(caller.user, &ids).await.map(|list| Listed { list, support_code: None })
        }
        Ok(Query(PageQuery { after, events, .. })) => {
            let support_code = after.is_empty().then(|| SupportCode(caller.user.id).to_string());
            edge.packets_of(caller.participant(), events, &after)
                .await
                .map(|list| Listed { list, support_code })
        }
        Err(error) => Err(bad_request(format!("The query is not valid: {error}."))),
    };
    answer(caller.renewed, listed)
}
