//! The limits of this crate, with their reasons.
//!
//! Invariant: a full batch fits in one gRPC message and one Raft entry (asserted in `partition`). So a
//! request that passes these checks is never refused later for its size.

use std::time::Duration;

use crate::api::NewMessage;
use crate::wire::ms;

/// Longest route, bytes.
pub const ROUTE_LEN_MAX: usize = 256;
/// Longest key, bytes. Keys are order ids, not documents; they are held in memory.
pub const KEY_LEN_MAX: usize = 256;
/// Longest dedup id, bytes. Tombstones keep it for ever.
pub const DEDUP_ID_LEN_MAX: usize = 256;
/// Longest body, bytes. The same as SQS allows.
pub const BODY_LEN_MAX: usize = 256 * 1024;
pub const CAPS_MAX: usize = 4;
pub const SCOPE_LEN_MAX: usize = 64;
/// Maximum number of scopes per route. Every message of the route reads them all, and every message with caps
/// writes them all. A message that would add one more is refused as capped.
pub const SCOPES_PER_ROUTE_MAX: usize = 1024;
/// Maximum number of messages, or receipts, in one request to one partition.
pub const BATCH_LEN_MAX: usize = 1024;
/// Maximum number of dead letters in one purge of a partition, so that one journal line can list them.
pub const PURGE_LEN_MAX: usize = 200;
/// Maximum bytes of keys, ids and bodies in one request to one partition.
pub const BATCH_BYTES_MAX: usize = 1024 * 1024;
/// Live messages that a partition indexes in memory, give or take one log entry. Later ones wait on disk.
pub const WINDOW_MESSAGES: u64 = 65_536;
/// Longest reason kept with a dead letter, bytes; longer ones are cut.
pub const REASON_LEN_MAX: usize = 512;
/// Longest delay, milliseconds: 15 minutes, as in SQS. A delayed message cannot be removed, and refunds wait
/// for it.
pub const DELAY_MS_MAX: u64 = 15 * 60_000;
/// Longest lease, milliseconds: twelve hours, as in SQS.
pub const LEASE_MS_MAX: u64 = 12 * 3_600_000;
/// Longest wait for a message, milliseconds.
pub const WAIT_MS_MAX: u64 = 30_000;
/// Longest pause of all leases, milliseconds. Opened packets are not credited during a pause.
pub const PAUSE_MS_MAX: u64 = 5_000;
/// Largest gRPC message that either side accepts. Replies to leases and to duplicate enqueues carry bodies,
/// and both stop adding them at [`BATCH_BYTES_MAX`].
pub const GRPC_BYTES_MAX: usize = 8 * 1024 * 1024;

const _: () = assert!(
    BODY_LEN_MAX + ROUTE_LEN_MAX + KEY_LEN_MAX + DEDUP_ID_LEN_MAX + CAPS_MAX * SCOPE_LEN_MAX
        < BATCH_BYTES_MAX
);
const _: () = assert!(BATCH_BYTES_MAX * 4 < GRPC_BYTES_MAX);

#[derive(Clone, Copy, Debug)]
pub struct PartitionConfig {
    /// Failures that make a dead letter; `lease` says what counts as one.
    pub attempts_max: u32,
    /// Maximum number of messages in flight.
    pub in_flight_max: usize,
    /// Maximum number of messages in flight to the consumers at one address.
    pub in_flight_per_caller_max: usize,
    /// Enqueues are told to retry later while this many messages are ready, delayed or in flight.
    pub high_water_messages: u64,
    /// The same threshold for the bytes of those messages.
    pub high_water_bytes: u64,
    /// The window of the partition's machine. It should be several times `in_flight_max`.
    pub window_messages: u64,
    /// The longest a waiting consumer sleeps before it looks again.
    pub recheck_max: Duration,
    /// The application's own check, which the leader runs before it proposes a message. The error is the
    /// reason for the refusal.
    pub validate: fn(&NewMessage) -> Result<(), String>,
}

impl Default for PartitionConfig {
    fn default() -> PartitionConfig {
        PartitionConfig {
            attempts_max: 20,
            in_flight_max: 20_000,
            in_flight_per_caller_max: 5_000,
            high_water_messages: 5_000_000,
            high_water_bytes: 1 << 30,
            window_messages: WINDOW_MESSAGES,
            recheck_max: Duration::from_secs(1),
            validate: |_| Ok(()),
        }
    }
}

pub fn message_bytes(message: &NewMessage) -> usize {
    let scopes: usize = message.caps.iter().map(|cap| cap.scope.len()).sum();
    message.route.len() + message.key.len() + message.dedup_id.len() + message.body.len() + scopes
}

/// Validates a message. The client, the leader and the machine all call this.
pub fn check_message(message: &NewMessage) -> Result<(), String> {
    let NewMessage { route, key, dedup_id, body, delay_ms, caps } = message;
    let names = [
        ("route", route, ROUTE_LEN_MAX),
        ("key", key, KEY_LEN_MAX),
        ("dedup id", dedup_id, DEDUP_ID_LEN_MAX),
    ];
    for (what, name, most) in names {
        if name.is_empty() || name.len() > most {
            return Err(format!("the {what} has {} bytes; 1 to {most} are allowed", name.len()));
        }
    }
    if body.len() > BODY_LEN_MAX {
        return Err(format!("the body has {} bytes; at most {BODY_LEN_MAX} are allowed", body.len()));
    }
    check_time("delay", *delay_ms, 0, DELAY_MS_MAX)?;
    if caps.len() > CAPS_MAX {
        return Err(format!("the message has {} caps; at most {CAPS_MAX} are allowed", caps.len()));
    }
    for (place, cap) in caps.iter().enumerate() {
        if cap.scope.len() > SCOPE_LEN_MAX {
            let len = cap.scope.len();
            return Err(format!("the scope of a cap has {len} bytes; at most {SCOPE_LEN_MAX} are allowed"));
        }
        if caps[..place].iter().any(|earlier| earlier.scope == cap.scope) {
            return Err("two caps of the message have the same scope".to_owned());
        }
    }
    Ok(())
}

/// Validates a lease request. The client and the leader both call this.
pub fn check_lease(most: usize, lease: Duration, wait: Duration) -> Result<(), String> {
    if most == 0 {
        return Err("a lease must ask for at least one message".to_owned());
    }
    check_time("lease", ms(lease), 1, LEASE_MS_MAX)?;
    check_time("wait", ms(wait), 0, WAIT_MS_MAX)
}

pub fn check_time(what: &str, ms: u64, least: u64, most: u64) -> Result<(), String> {
    if (least..=most).contains(&ms) {
        return Ok(());
    }
    Err(format!("the {what} is {ms} ms; {least} to {most} are allowed"))
}

/// Cuts a reason to [`REASON_LEN_MAX`] at a character boundary.
pub fn cut_reason(reason: &str) -> &str {
    let mut end = reason.len().min(REASON_LEN_MAX);
    while !reason.is_char_boundary(end) {
        end -= 1;
    }
    &reason[..end]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::Cap;
    use bytes::Bytes;

    fn good() -> NewMessage {
        let name = Bytes::from_static(b"n");
        NewMessage { route: name.clone(), key: name.clone(), dedup_id: name, ..NewMessage::default() }
    }

    #[track_caller]
    fn check(change: impl Fn(&mut NewMessage, usize), most: usize) {
        for (len, passes) in [(most, true), (most + 1, false)] {
            let mut message = good();
            change(&mut message, len);
            assert_eq!(check_message(&message).is_ok(), passes, "{len}");
        }
    }

    #[test]
    fn messages_at_their_limits_pass_and_beyond_them_do_not() {
        let fill = |len: usize| Bytes::from(vec![7u8; len]);
        let cap = |scope: Bytes| Cap { scope, limit: 1 };
        check(|message, len| message.route = fill(len), ROUTE_LEN_MAX);
        check(|message, len| message.key = fill(len), KEY_LEN_MAX);
        check(|message, len| message.dedup_id = fill(len), DEDUP_ID_LEN_MAX);
        check(|message, len| message.body = fill(len), BODY_LEN_MAX);
        check(|message, len| message.delay_ms = len as u64, DELAY_MS_MAX as usize);
        check(|message, len| message.caps = (0..len).map(|len| cap(fill(len))).collect(), CAPS_MAX);
        check(|message, len| message.caps = vec![cap(fill(len))], SCOPE_LEN_MAX);
        for empty in [
            NewMessage { route: Bytes::new(), ..good() },
            NewMessage { key: Bytes::new(), ..good() },
            NewMessage { dedup_id: Bytes::new(), ..good() },
            NewMessage { caps: vec![cap(fill(2)); 2], ..good() },
        ] {
            assert!(check_message(&empty).is_err(), "{empty:?}");
        }
    }

    #[test]
    fn a_long_reason_is_cut_between_characters() {
        let reason = "包".repeat(REASON_LEN_MAX);
        let cut = cut_reason(&reason);
        assert!(cut.len() <= REASON_LEN_MAX);
        assert!(cut.len() > REASON_LEN_MAX - 3);
        assert_eq!(cut_reason("short"), "short");
    }
}
