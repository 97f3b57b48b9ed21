//! Recognises the commands that only a treasurer may give.
//!
//! Not here: whether a second treasurer has to approve one (`deeds.rs`).

use access::records;
use admin::api::{
    ActivateRequest, EventRequest, KeysRequest, Letters, PurgeRequest, SessionsRequest, Stake, Step,
};
use admin::error::{Context, ErrorKind, OpError, Result};
use admin::event::amendment::{AmendRequest, ReinstateRequest};
use admin::money::deletion::DeleteRequest;
use admin::money::payout::{PayoutRequest, PayoutStep};
use admin::money::restored::CatchUpStep;
use admin::security::accepted::Accepted;
use admin::security::agenda::AgendaRequest;
use admin::security::people::{MoneyRequest, MoneyStep, PersonRequest};
use admin::security::withdrawal::Withdrawal;
use admin::text::local_time;
use kvsvr::api::Kv;
use payment::cash::Fact;
use ticket::control::EventState;
use ticket::id::BuildId;
use ticket::login::IssuerSettings;
use ticket::sessions::SessionKey;
use world::UnixMs;
use world::subject::PersonRole::Treasurer;

use crate::authority::start::{self, EarlyStart};
use crate::context::parse_json;
use crate::event::record;

/// A request that only a treasurer may make.
#[derive(Clone)]
pub(crate) enum Proposal {
    Agenda(Box<AgendaRequest>),
    Activate(Box<ActivateRequest>),
    Amend(AmendRequest),
    Reinstate(Box<ReinstateRequest>),
    /// A close, a reopening or the end.
    Event(EventRequest),
    StartEarly(Box<EarlyStart>),
    ActivateKeys(BuildId, KeysRequest),
    /// A change of the time for reviews. Only a shorter one needs an approval.
    Delay {
        build: BuildId,
        set_ms: UnixMs,
        delay_ms: u64,
    },
    Credit {
        build: BuildId,
        accepted: Accepted,
        pending: Stake,
    },
    /// An entry for the cash book.
    Book(BuildId, Fact),
    /// Any step of payouts except a pause.
    Payout(PayoutRequest),
    /// The word that a restored event has the plan that was last in force.
    Vouch(BuildId),
    Purge(Letters),
    Delete(BuildId, DeleteRequest),
    AddSessionKey {
        id: String,
        key: Box<SessionKey>,
        revision: i64,
    },
    AddIssuer {
        id: String,
        issuer: Box<IssuerSettings>,
        revision: i64,
    },
    AddTreasurer(PersonRequest),
    ReplaceRecoveryKey(Box<Withdrawal>),
}

impl Proposal {
    /// Returns the build that it acts on, if any.
    pub async fn build(&self, kv: &dyn Kv) -> Result<Option<BuildId>> {
        Ok(match self {
            Proposal::Agenda(request) => Some(request.build),
            Proposal::Activate(request) => Some(request.event.build),
            Proposal::Amend(request) => Some(request.build),
            Proposal::Reinstate(request) => Some(request.lost.build),
            Proposal::Event(EventRequest { build: Some(build), .. }) => Some(*build),
            Proposal::Event(request) => Some(record::meant(kv, request).await?.record.build),
            Proposal::StartEarly(early) => Some(early.event.build),
            Proposal::Payout(request) => Some(request.build),
            Proposal::ActivateKeys(build, _)
            | Proposal::Credit { build, .. }
            | Proposal::Delay { build, .. }
            | Proposal::Book(build, _)
            | Proposal::Vouch(build)
            | Proposal::Delete(build, _) => Some(*build),
            Proposal::Purge(_)
            | Proposal::AddSessionKey { .. }
            | Proposal::AddIssuer { .. }
            | Proposal::AddTreasurer(_)
            | Proposal::ReplaceRecoveryKey(_) => None,
        })
    }

    /// Returns the time for reviews that its approval sets, if any.
    pub fn new_delay_ms(&self) -> Option<u64> {
        match self {
            Proposal::Agenda(request) => request.new_delay_ms(),
            Proposal::Payout(request @ PayoutRequest { step: PayoutStep::Release { .. }, .. }) => {
                request.shorter_delay_ms
            }
            _ => None,
        }
    }

    /// Adds why an operator is `denied` a command that operators can usually give.
    pub fn explain(&self, denied: OpError) -> OpError {
        let Proposal::StartEarly(early) = self else { return denied };
        let approved = local_time(early.approved_ms, &early.event.timezone);
        denied.prefixed(format!(
            "beginning the event before its approved start, {approved}, takes two treasurers"
        ))
    }
}

/// Returns the proposal in a command that a cluster with one treasurer leaves to operators.
pub(crate) async fn recognise_early_start(
    kv: &dyn Kv,
    call: (&str, &[&str]),
    body: &[u8],
    now: UnixMs,
) -> Result<Option<Proposal>> {
    if !matches!(call, ("POST", ["event"])) {
        return Ok(None);
    }
    let early = start::recognise(kv, parse_json(body)?, now).await?;
    Ok(early.map(|early| Proposal::StartEarly(Box::new(early))))
}

/// Returns the proposal in a command, or `None` if the command needs only one person.
pub(crate) async fn recognise(kv: &dyn Kv, call: (&str, &[&str]), body: &[u8]) -> Result<Option<Proposal>> {
    Ok(match call {
        ("POST", ["agendas"]) => Some(Proposal::Agenda(parse_json(body)?)),
        ("PUT", ["event"]) => Some(Proposal::Activate(parse_json(body)?)),
        ("POST", ["amendment"]) => Some(Proposal::Amend(parse_json(body)?)),
        ("POST", ["reinstatement"]) => Some(Proposal::Reinstate(parse_json(body)?)),
        ("POST", ["event"]) => {
            let request: EventRequest = parse_json(body)?;
            let takes_two = match request.step {
                Step::Close { .. } | Step::End => true,
                Step::Resume => may_reopen(kv, &request).await?,
                _ => false,
            };
            takes_two.then_some(Proposal::Event(request))
        }
        ("POST", ["builds", build, "keys", "activate"]) => {
            let build = build.parse().context(ErrorKind::Invalid, "invalid build id")?;
            Some(Proposal::ActivateKeys(build, parse_json(body)?))
        }
        ("POST", ["builds", build, "deletion"]) => {
            let build = build.parse().context(ErrorKind::Invalid, "invalid build id")?;
            Some(Proposal::Delete(build, parse_json(body)?))
        }
        ("POST", ["builds", build, "catch-up"]) => {
            let build = build.parse().context(ErrorKind::Invalid, "invalid build id")?;
            let step: CatchUpStep = parse_json(body)?;
            matches!(step, CatchUpStep::Finish { is_vouched: true, .. }).then_some(Proposal::Vouch(build))
        }
        ("POST", ["money"]) => match parse_json(body)? {
            MoneyRequest { build, step: MoneyStep::Credit { accept, pending }, .. } => {
                Some(Proposal::Credit { build, accepted: accept, pending })
            }
            MoneyRequest { build, step: MoneyStep::Delay { set_ms, delay_ms, .. }, .. } => {
                Some(Proposal::Delay { build, set_ms, delay_ms })
            }
            MoneyRequest { build, step: MoneyStep::Book(fact), .. } if fact.needs_approval() => {
                Some(Proposal::Book(build, fact))
            }
            _ => None,
        },
        ("POST", ["payouts"]) => {
            let request: PayoutRequest = parse_json(body)?;
            (!matches!(request.step, PayoutStep::Pause)).then_some(Proposal::Payout(request))
        }
        ("POST", ["queue", "purge"]) => Some(Proposal::Purge(parse_json::<PurgeRequest>(body)?.letters)),
        // The holder of a session key can win any number of packets.
        ("POST", ["sessions"]) => match parse_json(body)? {
            SessionsRequest::Add { id, key, revision } => {
                Some(Proposal::AddSessionKey { id, key: Box::new(key), revision })
            }
            SessionsRequest::AddIssuer { id, issuer, revision } => {
                Some(Proposal::AddIssuer { id, issuer: Box::new(issuer), revision })
            }
            SessionsRequest::Retire { .. } | SessionsRequest::Revoke { .. } => None,
            SessionsRequest::SetLoginUrl { .. } => None,
        },
        ("PUT", ["recovery-key"]) => Some(Proposal::ReplaceRecoveryKey(parse_json(body)?)),
        ("PUT", ["people"]) => {
            let request: PersonRequest = parse_json(body)?;
            (request.role == Treasurer && request.days > 0).then_some(Proposal::AddTreasurer(request))
        }
        _ => None,
    })
}

/// Returns true if a request to resume may meet a closed event. A version that is still to come may be a
/// closed one.
async fn may_reopen(kv: &dyn Kv, request: &EventRequest) -> Result<bool> {
    let Some(active) = records::event(kv).await? else { return Ok(false) };
    Ok(active.record.state == EventState::Closed || active.record.steering.version < request.version)
}
