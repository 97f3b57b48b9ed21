//! The alarms that members have raised, and the requests that they block.
//!
//! ```text
//!   key                      value
//!   'q' member u64 kind u8   1       one raised alarm
//! ```
//!
//! Invariant: the flags in `Gate` show which kinds of alarm are raised. NOSPACE rejects every command that
//! needs space. CORRUPT, which means that members' data differs, rejects every read and write of keys.

use super::*;

const FORMAT: u8 = 1;

pub(super) fn alarm(txn: &mut Txn<'_>, request: &AlarmRequest) -> Result<AlarmResponse, EngineError> {
    let kind = AlarmType::try_from(request.alarm).unwrap_or(AlarmType::None);
    let named = AlarmMember { member_id: request.member_id, alarm: kind as i32 };
    let raised = list(txn, AlarmType::None)?;
    let alarms = match AlarmAction::try_from(request.action) {
        Ok(AlarmAction::Get) => list(txn, kind)?,
        Ok(AlarmAction::Activate) if kind != AlarmType::None => {
            txn.put(alarm_key(&named), Bytes::from_static(&[FORMAT]));
            vec![named]
        }
        Ok(AlarmAction::Deactivate) if raised.contains(&named) => {
            txn.delete(alarm_key(&named));
            vec![named]
        }
        _ => Vec::new(),
    };
    let stands = list(txn, AlarmType::None)?;
    for (kind, flag) in [(AlarmType::Nospace, Gate::NO_SPACE), (AlarmType::Corrupt, Gate::CORRUPT)] {
        Gate::set(txn, flag, stands.iter().any(|alarm| alarm.alarm == kind as i32))?;
    }
    Ok(AlarmResponse { header: header(revision(txn)?), alarms })
}

/// Returns the raised alarms of one kind, or of all kinds for `AlarmType::None`.
pub fn list(view: &dyn View, kind: AlarmType) -> Result<Vec<AlarmMember>, EngineError> {
    let mut alarms = Vec::new();
    for key in suffixes(view, b"q")? {
        let Some((member, [kind])) = key.split_first_chunk::<8>() else {
            return Err(EngineError::Corrupt("the key of an alarm record cannot be decoded".to_owned()));
        };
        alarms.push(AlarmMember { member_id: u64::from_be_bytes(*member), alarm: i32::from(*kind) });
    }
    alarms.retain(|alarm| kind == AlarmType::None || alarm.alarm == kind as i32);
    Ok(alarms)
}

fn alarm_key(alarm: &AlarmMember) -> Bytes {
    let kind = u8::try_from(alarm.alarm).expect("kinds of alarms are small numbers");
    [&b"q"[..], &alarm.member_id.to_be_bytes(), &[kind]].concat().into()
}

pub(super) fn check_command(gate: Gate, command: &Command) -> Result<(), Refusal> {
    let concerns_data = !matches!(
        command,
        Command::Alarm(_) | Command::Auth(_) | Command::Sweep(_) | Command::LeaseExpire(_)
    );
    if gate.has(Gate::CORRUPT) && concerns_data {
        return Err(Refusal::Corrupt);
    }
    let needs_space = match command {
        Command::Put(_) | Command::LeaseGrant(_) | Command::Execute(_) => true,
        Command::Txn(request) => puts(request),
        _ => false,
    };
    if gate.has(Gate::NO_SPACE) && needs_space { Err(Refusal::NoSpace) } else { Ok(()) }
}

pub(crate) fn space_is_short(view: &dyn View) -> Result<bool, EngineError> {
    Ok(Gate::read(view)?.has(Gate::NO_SPACE))
}

pub(super) fn check_read(gate: Gate) -> Result<(), Refusal> {
    if gate.has(Gate::CORRUPT) { Err(Refusal::Corrupt) } else { Ok(()) }
}

// Returns true if it may put something, whatever its comparisons say.
fn puts(request: &TxnRequest) -> bool {
    request.success.iter().chain(&request.failure).any(|op| match &op.request {
        Some(Op::RequestPut(_)) => true,
        Some(Op::RequestTxn(nested)) => puts(nested),
        _ => false,
    })
}
