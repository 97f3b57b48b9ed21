//! Serves opens, for every protocol.
//!
//! Invariant: the fields that tell where a winner came from never change the answer, whatever they hold.

use access_client::wire::{OpenedPacket, ticket_of};
use serde_json::Value;
use ticket::user_limits::LimitKind;

use super::*;
use crate::opener::Opened;

/// Nobody would pay the packet. The app keeps its ticket, which the restored cluster opens.
const REPLACED: Refusal = later("unavailable", "This node no longer serves the event: ask another one.");

/// The body of `POST /v1/open`.
#[derive(Deserialize)]
struct OpenBody {
    ticket: String,
    #[serde(default)]
    channel: Value,
    #[serde(default)]
    first: Value,
}

/// An open as a user asked for it.
pub(super) struct OpenCall {
    ticket: Sealed,
    /// `None` if the open is not to be counted by channel.
    channel: Option<String>,
    /// The caller's word that the user has opened no packet of this event before.
    is_first: bool,
}

impl OpenCall {
    pub(super) fn read(body: &[u8]) -> Result<OpenCall, Refusal> {
        let OpenBody { ticket, channel, first } = parse(body)?;
        Ok(OpenCall {
            ticket: ticket_of(&ticket).ok_or(BAD_TICKET)?,
            channel: channel.as_str().map(str::to_owned),
            is_first: first == true,
        })
    }
}

pub(super) async fn open(State(edge): State<Arc<Edge>>, caller: Caller, body: Body) -> Reply {
    edge.answer_open(caller, read_body(body).and_then(|body| OpenCall::read(&body))).await
}

impl Edge {
    /// Serves an open, for the router and the fast path.
    pub(super) async fn answer_open(&self, caller: Caller, call: Result<OpenCall, Refusal>) -> Reply {
        let opened = self.serve_open(caller.participant(), call).await;
        answer(caller.renewed, opened)
    }

    /// Opens a ticket, and counts how that went.
    pub(crate) async fn open(
        &self,
        participant: Participant,
        ticket: Result<Sealed, Refusal>,
    ) -> Result<OpenedPacket, Refusal> {
        self.serve_open(participant, ticket.map(|ticket| OpenCall { ticket, channel: None, is_first: false }))
            .await
    }

    async fn serve_open(
        &self,
        participant: Participant,
        call: Result<OpenCall, Refusal>,
    ) -> Result<OpenedPacket, Refusal> {
        let opened = match call {
            Ok(call) => self.open_ticket(participant, call).await,
            Err(refusal) => Err(refusal),
        };
        self.node.issuer.counters.opened(opened.as_ref().map_or_else(|refusal| refusal.code, |_| "opened"));
        opened
    }

    async fn open_ticket(&self, participant: Participant, call: OpenCall) -> Result<OpenedPacket, Refusal> {
        let OpenCall { ticket, channel, is_first } = call;
        if self.node.is_replaced.load(std::sync::atomic::Ordering::Relaxed) {
            return Err(REPLACED);
        }
        let _permit = self.opens.try_acquire().map_err(|_| OVERLOADED)?;
        let began = self.clock.uptime();
        let opening = self.opener.open(&participant, &ticket);
        let opened = tokio::time::timeout(self.config.open_timeout, opening).await;
        self.reads.note_open(began, self.clock.uptime());
        let opened = opened.map_err(|_| OPEN_UNKNOWN)?;
        // The other limits end the user's chances anyway, and a token's allowance may rise again.
        if let Err(Refusal { retryable: false, limit, .. }) = &opened
            && limit.is_none_or(|reached| reached.kind == LimitKind::Sponsor)
        {
            self.node.issuer.take_back(participant.user.id, &ticket, limit.map(|reached| reached.packets));
        }
        if !opened.as_ref().is_err_and(|refusal| refusal.retryable) {
            // The user has the ticket, and the answer will not change: the next shake may win another one.
            self.node.issuer.received(participant.user.id, &ticket);
        }
        if let Err(Refusal { limit: Some(reached), .. }) = opened {
            self.node.issuer.note_limit(participant.user.id, reached, self.clock.now());
        }
        let Opened { packet, is_repeat } = opened?;
        if let Some(channel) = channel.filter(|_| !is_repeat) {
            self.count_win(&channel, packet, is_first);
        }
        Ok(packet)
    }
}
