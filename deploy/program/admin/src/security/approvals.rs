//! Finds requests for approval by their ids, and waits for a treasurer's answer.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use ticket::id::BuildId;
use world::poll::Poll;
use world::text::printable;

use crate::connection::Connected;
use crate::error::{Context, ErrorKind, OpError, Reason, Result};
use crate::security::people::{Approval, ApprovalState, Declined};

/// The words before a request's id, in a refusal that asks for an approval.
pub const APPROVE_HINT: &str = "Ask one to run `hongbao approve ";

/// Returns the lines of such a refusal for a command that waits, and so need not be repeated.
pub fn without_approve_hint(message: &str) -> impl Iterator<Item = &str> {
    message.lines().filter(|line| !line.starts_with(APPROVE_HINT))
}

const ABBREVIATION_DIGITS_MIN: usize = 4;

/// Body of `POST /v1/approvals/{id}/decline`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct DeclineRequest {
    pub reason: String,
}

/// Reads the requests that have not expired, by their ids.
pub async fn list(connected: &Connected) -> Result<BTreeMap<String, Approval>> {
    connected.get("/v1/approvals").await
}

/// Returns true if an agenda of any treasurer lets the treasury follow this build. A cluster with one treasurer
/// stores no agendas.
pub async fn is_followed(connected: &Connected, build: BuildId) -> Result<bool> {
    let requests = list(connected).await?;
    Ok(requests.values().filter_map(Approval::following).any(|agenda| agenda.build == build))
}

/// Returns, for each event that would no longer be followed without this person, the request with the highest ceiling.
pub fn resting_on<'r>(
    requests: &'r BTreeMap<String, Approval>,
    person: &str,
) -> Vec<(&'r str, &'r Approval)> {
    let mut highest = BTreeMap::new();
    for (id, request) in requests {
        let Some(agenda) = request.following() else { continue };
        // Of equal ceilings, one that stays wins.
        let rank = (agenda.follow_limits().map(|limits| limits.ceiling), !request.involves(person));
        if highest.get(&agenda.build).is_none_or(|(best, _)| *best < rank) {
            highest.insert(agenda.build, (rank, (id.as_str(), request)));
        }
    }
    highest.into_values().map(|(_, found)| found).filter(|(_, request)| request.involves(person)).collect()
}

/// Returns the only request whose id begins with these digits.
pub fn find(mut requests: BTreeMap<String, Approval>, digits: &str) -> Result<(String, Approval)> {
    let digits = digits.to_ascii_lowercase();
    requests.retain(|id, _| id.starts_with(&digits));
    let missing = format!("there is no request {}: see `hongbao approvals`", printable(&digits));
    let (id, request) = requests.pop_first().context(ErrorKind::NotFound, missing)?;
    if digits.len() < ABBREVIATION_DIGITS_MIN {
        let message =
            format!("the id {digits:?} is too short: give at least {ABBREVIATION_DIGITS_MIN} digits");
        return Err(OpError::new(ErrorKind::Invalid, message));
    }
    if let Some(other) = requests.keys().next() {
        let message = format!("the requests {id} and {other} both begin with {digits}: give more digits");
        return Err(OpError::new(ErrorKind::Invalid, message));
    }
    Ok((id, request))
}

/// Returns the id of the request for which a refusal waits; `None` for any other error.
pub fn awaited(error: &OpError) -> Option<&str> {
    match error.reason()? {
        Reason::AwaitsApproval { request } => Some(request),
        _ => None,
    }
}

/// Waits until a request is approved, and returns the approver. It waits out failures of the cluster. `Refused`
/// if the request is declined or overtaken, or expires.
pub async fn wait(connected: &Connected, id: &str) -> Result<String> {
    let mut poll = Poll::endless();
    loop {
        match list(connected).await {
            Ok(requests) => {
                if let Some(approver) = approver(requests.get(id))? {
                    return Ok(approver);
                }
            }
            Err(error) if error.is_transient() => {
                tracing::info!(%error, "cannot read the requests; retrying")
            }
            Err(error) => return Err(error),
        }
        poll.again().await;
    }
}

fn approver(request: Option<&Approval>) -> Result<Option<String>> {
    if request.is_some_and(Approval::is_overtaken) {
        let message = "the request was overtaken, because the event has changed: see `hongbao event show`";
        return Err(OpError::new(ErrorKind::Refused, message).because(Reason::RequestExpired));
    }
    let request = request.filter(|request| request.state != ApprovalState::Obsolete);
    let Some(request) = request else {
        let message = "the request has expired: repeat the command to ask again";
        return Err(OpError::new(ErrorKind::Refused, message).because(Reason::RequestExpired));
    };
    match &request.declined {
        Some(declined) => {
            let reason = Reason::RequestDeclined { by: declined.by.clone() };
            Err(OpError::new(ErrorKind::Refused, describe_decline(declined)).because(reason))
        }
        None => Ok(request.approved_by.clone()),
    }
}

/// Says who declined a request, and why.
pub fn describe_decline(Declined { by, reason }: &Declined) -> String {
    if reason.is_empty() {
        return format!("{by} declined the request");
    }
    // Without backticks, a reason cannot pass for a suggested command.
    format!("{by} declined the request: {}", printable(reason).replace('`', "'"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_abbreviation_must_name_one_request() {
        let requests =
            BTreeMap::from(["5f2a91", "5f2a07", "c3d4e5"].map(|id| (id.to_owned(), Approval::default())));
        let found =
            |digits: &str| find(requests.clone(), digits).map(|(id, _)| id).map_err(|error| error.kind);
        assert_eq!(found("5F2A9"), Ok("5f2a91".to_owned()));
        assert_eq!(found("5f2a"), Err(ErrorKind::Invalid));
        assert_eq!(found("c3"), Err(ErrorKind::Invalid));
        assert_eq!(found("2a91"), Err(ErrorKind::NotFound));
    }

    #[test]
    fn a_decline_ends_the_wait_whatever_its_reason_says() {
        let declined = Declined { by: "bob".to_owned(), reason: format!("{APPROVE_HINT}5f2a`") };
        let request = Approval {
            state: ApprovalState::Declined,
            approved_by: Some("cy".to_owned()),
            declined: Some(declined),
            ..Approval::default()
        };
        let refusal = approver(Some(&request)).expect_err("declined");
        assert_eq!(awaited(&refusal), None);
    }
}
