//! The calls in protobuf: gRPC on the edge's port, and the replies that it shares with long links.
//!
//! Invariant: as with JSON, a call is admitted and its session is checked before its body is read.

use access_client::link::pb;
use access_client::link::pb::calls_server::{Calls, CallsServer};
use access_client::link::pb::reply::Body;
use access_client::wire::{ListedPacket, OpenedPacket, ShakeAnswer, Shaken, WinLimit, WonPacket};
use async_trait::async_trait;
use ticket::money::Fen;
use ticket::record::Kind;
use ticket::user::User;
use tonic::codegen::Service;
use tonic::{Code, Request, Status};

use super::*;

/// Beginning of the paths of all methods.
pub(super) const SERVICE: &str = "/hongbao.link.v1.Calls/";

type Answer = Result<tonic::Response<pb::Reply>, Status>;

/// The calls of one user.
struct UserCalls {
    edge: Arc<Edge>,
    participant: Participant,
}

pub(super) async fn serve(
    State(edge): State<Arc<Edge>>,
    caller: Result<Caller, Refusal>,
    request: axum::extract::Request,
) -> Response {
    let caller = match caller {
        Ok(caller) => caller,
        Err(refusal) => return refusal.status(RETRY_AFTER_MS).into_http(),
    };
    let mut calls = CallsServer::new(UserCalls { edge, participant: caller.participant() })
        .max_decoding_message_size(BODY_LEN_MAX);
    let Ok(mut response) = calls.call(request).await;
    if net::correct_oversized(response.headers_mut()) {
        response = TOO_LARGE.status(RETRY_AFTER_MS).into_http();
    }
    (caller.renewed.map(|token| [(SESSION_TOKEN, token)]), response).into_response()
}

impl UserCalls {
    fn reply(&self, body: Result<Body, Refusal>) -> Answer {
        let body = Some(body.map_err(|refusal| refusal.status(RETRY_AFTER_MS))?);
        Ok(pb::Reply { id: 0, level: self.edge.level().into(), interval_ms: self.edge.interval_ms(), body }
            .into())
    }
}

#[async_trait]
impl Calls for UserCalls {
    async fn shake(&self, request: Request<pb::Shake>) -> Answer {
        let Participant { user, event, allowance } = self.participant;
        let shake = |()| self.edge.shake_body(&user, allowance, request.get_ref(), self.edge.clock.read());
        self.reply(self.edge.check_shaker(event).map(shake))
    }

    async fn open(&self, request: Request<pb::Open>) -> Answer {
        self.reply(self.edge.open_body(self.participant, request.into_inner()).await)
    }

    async fn list_packets(&self, request: Request<pb::ListPackets>) -> Answer {
        self.reply(self.edge.list_body(self.participant, request.into_inner()).await)
    }
}

impl Refusal {
    /// Builds the gRPC status. A retryable call may be repeated after `retry_after_ms`.
    pub(super) fn status(self, retry_after_ms: u64) -> Status {
        let code = match self.http_status().as_u16() {
            _ if self.code == UNKNOWN => Code::Unknown,
            401 => Code::Unauthenticated,
            403 => Code::PermissionDenied,
            409 | 410 => Code::FailedPrecondition,
            413 | 429 => Code::ResourceExhausted,
            503 => Code::Unavailable,
            _ => Code::InvalidArgument,
        };
        let mut status = Status::new(code, self.message);
        status.metadata_mut().insert("hongbao-error", tonic::metadata::MetadataValue::from_static(self.code));
        if self.retryable {
            // Clients with a retry policy wait that long (gRFC A6).
            status.metadata_mut().insert("grpc-retry-pushback-ms", retry_after_ms.into());
        }
        status
    }
}

impl Edge {
    pub(crate) fn shake_body(
        &self,
        user: &User,
        allowance: Option<u32>,
        shake: &pb::Shake,
        time: (UnixMs, Duration),
    ) -> Body {
        let history = Some(&*shake.history).filter(|history| !history.is_empty());
        answer_to_shake(self.node.issuer.shake_with(user, allowance, history, shake.resources, time))
    }

    pub(crate) async fn open_body(&self, participant: Participant, open: pb::Open) -> Result<Body, Refusal> {
        self.open(participant, Sealed::try_from(&open.ticket[..]).map_err(|_| BAD_TICKET)).await.map(opened)
    }

    pub(crate) async fn list_body(
        &self,
        participant: Participant,
        list: pb::ListPackets,
    ) -> Result<Body, Refusal> {
        self.packets(participant, &list.after).await.map(listed)
    }
}

fn name(kind: Option<Kind>) -> String {
    kind.map_or("", Kind::as_str).to_owned()
}

fn packet(WonPacket { ticket, kind, page, sponsor, history }: WonPacket) -> pb::Packet {
    pb::Packet {
        ticket: Bytes::copy_from_slice(&ticket),
        history,
        page: page.unwrap_or_default(),
        kind: name(kind),
        sponsor: sponsor.unwrap_or_default(),
    }
}

fn answer_to_shake(ShakeAnswer { shaken, limit }: ShakeAnswer) -> Body {
    let limit = limit.map_or("", WinLimit::name).to_owned();
    match shaken {
        Shaken::Packet(won) => Body::Packet(packet(won)),
        Shaken::Page { page, kind, sponsor } => {
            Body::Page(pb::Page { page, kind: name(kind), sponsor: sponsor.unwrap_or_default(), limit })
        }
        Shaken::Nothing => Body::Nothing(pb::Nothing { limit }),
        Shaken::Throttled { retry_after_ms } => Body::Throttled(pb::Throttled { retry_after_ms }),
        Shaken::Closed { reason, next_slot_at } => {
            // By the names that JSON has.
            let reason = reason.and_then(|reason| serde_json::to_value(reason).ok());
            let reason = reason.as_ref().and_then(serde_json::Value::as_str).unwrap_or_default().to_owned();
            let next_slot_ms = next_slot_at.and_then(|at| u64::try_from(at.as_millisecond()).ok());
            Body::Closed(pb::Closed { reason, next_slot_ms: next_slot_ms.unwrap_or_default() })
        }
    }
}

fn opened(OpenedPacket { packet, amount }: OpenedPacket) -> Body {
    Body::Opened(pb::Opened { packet_id: packet.to_string(), amount_fen: amount.get() })
}

fn listed(PacketList { packets, more, won, chances }: PacketList) -> Body {
    let row = |listed: ListedPacket| pb::packet_list::Row {
        packet_id: listed.packet.to_string(),
        amount_fen: listed.amount.get(),
        sponsor: listed.sponsor,
        state: listed.state,
        opened_ms: listed.opened_ms.0,
        progress: listed.progress.unwrap_or_default(),
        paid_fen: listed.paid.map(Fen::get),
    };
    let won = won.map(packet);
    let chances =
        chances.map(|chances| pb::Chances { left: chances.left, limit: chances.limit.name().to_owned() });
    Body::Packets(pb::PacketList { packets: packets.into_iter().map(row).collect(), more, won, chances })
}
