//! The limits of this crate, each with the reason for its value.
//!
//! Invariant: the compiler checks the relations between them.

use std::time::Duration;

/// Maximum operations in one list of a control transaction, including nested ones; etcd's default.
pub const TXN_OPS_MAX: usize = 128;
/// Maximum nesting depth of transactions. etcd's clients nest one or two levels. A command that is nested
/// deeper than protobuf decoders read could be proposed but not applied.
pub const TXN_DEPTH_MAX: usize = 8;
/// Maximum bytes of pairs in the response to a command. Every member builds that response, and builds it
/// again when it replays its log.
pub const COMMAND_ANSWER_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Single-key reads of a command that do not count towards that maximum. Measuring so few pairs would cost
/// more than returning them.
pub const UNCOUNTED_KEYS: usize = 8;
/// Store size below which ranges do not count towards that maximum, for the same reason.
pub const UNCOUNTED_STORE_BYTES: usize = 64 * 1024;
/// Maximum encoded size of one control request; etcd's default (1.5 MiB).
pub const CONTROL_REQUEST_BYTES_MAX: usize = 1_536 * 1024;
/// Largest gRPC message that the server accepts: a request plus etcd's allowance for its envelope.
pub const MESSAGE_BYTES_MAX: usize = CONTROL_REQUEST_BYTES_MAX + 512 * 1024;
/// Largest gRPC response that the native client accepts. The server returns a range of any length that fits
/// the caller's memory budget.
pub const ANSWER_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Maximum time that a response waits for memory that slow readers hold.
pub const ANSWER_PATIENCE: Duration = Duration::from_secs(2);
/// Maximum live leases that were requested from one node. One address may hold half of them.
pub const LEASES_MAX: usize = 131_072;
/// Leases that one address may hold before its requests for more are paced.
pub(crate) const LEASES_UNPACED: usize = 1_024;
/// Interval between two turns of paced lease requests. The requests of one turn share a log entry and a sync.
/// Twice this rate slows other callers noticeably on a node with two cores.
pub(crate) const LEASE_TURN_EVERY: Duration = Duration::from_millis(128);
/// Paced lease requests that pass in one turn.
pub(crate) const LEASES_A_TURN: u32 = 32;
/// Maximum snapshots that one node sends at once. Each occupies a thread until its reader has finished.
pub const SNAPSHOTS_MAX: usize = 8;
/// Memory that is charged for a watch, in addition to its keys.
pub const WATCH_BYTES: u64 = 1_024;

/// Maximum units in one native write, which is one Raft entry.
pub const WRITE_UNITS_MAX: usize = 4_096;
/// Maximum encoded size of one native write, and therefore of one unit. Two of the longest values fit.
pub const WRITE_BYTES_MAX: usize = 2 * DATA_VALUE_BYTES_MAX + 64 * 1024;
/// Maximum operations in one unit.
pub const UNIT_OPS_MAX: usize = 256;
/// Maximum length of a data key.
pub const DATA_KEY_BYTES_MAX: usize = 4 * 1024;
/// Maximum length of a data value.
pub const DATA_VALUE_BYTES_MAX: usize = 1024 * 1024;
/// Maximum keys in one native batch get.
pub const BATCH_GET_KEYS_MAX: usize = 16_384;
/// Maximum pairs in one page of a scan, whatever limit the caller sets.
pub const SCAN_PAIRS_MAX: usize = 4_096;
/// Bytes after which a page of a scan ends early.
pub const SCAN_PAGE_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Events that each control command sweeps after a compaction. The number is high enough to keep up with
/// writes and low enough not to slow them.
pub const SWEEP_EVENTS_PER_COMMAND: usize = 64;
/// Events that one explicit sweep command covers.
pub const SWEEP_EVENTS_PER_SWEEP: usize = 4_096;

/// The longest lease, in seconds; etcd's limit.
pub const LEASE_TTL_MAX_S: i64 = 9_000_000_000;
/// The shortest lease, in seconds; etcd's at its default election timeout. A lease must outlive an
/// election, or nobody could keep it alive.
pub const LEASE_TTL_MIN_S: i64 = 2;
/// Interval at which the leader checks for due leases. It is half of etcd's, so that a lease expires no later
/// than it would in etcd.
pub const LEASE_TICK: Duration = Duration::from_millis(250);
/// Maximum leases that one check expires; etcd's rate of a thousand a second.
pub const LEASE_EXPIRIES_PER_TICK: usize = 250;
/// Time after which an expiry with an unknown outcome is proposed again.
pub const LEASE_EXPIRY_RETRY: Duration = Duration::from_secs(3);
/// Time that a new leader adds to every lease. It covers the election, during which clients could not renew.
pub const LEASE_EXTENSION: Duration = Duration::from_secs(1);

/// Bytes of newest history that a group's member keeps in memory for its watches. A watch that is
/// farther behind reads from the store.
pub const WATCH_RING_BYTES: usize = 16 * 1024 * 1024;
/// Bytes of history that a watch receives at once. A single larger revision is not split.
pub const WATCH_PAGE_BYTES: usize = 256 * 1024;
/// Maximum responses that are queued for the client of one watch stream. When the queue is full, the stream
/// waits.
pub const WATCH_RESPONSES_QUEUED_MAX: usize = 16;
/// Pause between progress notifications of a watch that wants them; etcd's default.
pub const WATCH_PROGRESS_INTERVAL: Duration = Duration::from_secs(600);

/// Maximum prefixes in one request for changes.
pub const CHANGES_PREFIXES_MAX: usize = 64;
/// Pages of history that one request for changes searches.
pub const CHANGES_PAGES_MAX: usize = 8;
/// Interval at which a member answers all requests that wait for changes. They share one round of Raft.
pub const CHANGES_WAIT: Duration = Duration::from_millis(300);
/// Ranges that a client reads at once when it reads in pages.
pub const PAGES_IN_FLIGHT: usize = 8;
/// Interval at which the system group is compacted.
pub const RECORDS_COMPACTED_EVERY: Duration = Duration::from_secs(60);
/// Time for which the system group keeps its history. It outlasts a watch's progress interval, so that no
/// compaction overtakes a watch without events.
pub const RECORD_HISTORY_KEPT: Duration = Duration::from_secs(900);

/// Maximum duration of a client call, including retries.
pub const CALL_DEADLINE: Duration = Duration::from_secs(5);
/// Maximum time that a server spends on one request. It is shorter than the client's deadline, so that the
/// client receives the outcome instead of timing out.
pub const SERVE_DEADLINE: Duration = Duration::from_millis(4_500);
/// Maximum time that a client waits for a member to open a watch before it tries another.
pub const WATCH_OPEN_PATIENCE: Duration = Duration::from_millis(1_000);
/// Pause before a client tries the members again after none of them led the group.
pub const RETRY_PAUSE: Duration = Duration::from_millis(40);

/// Nested messages that prost decodes; it does not export the number.
const DECODER_DEPTH: usize = 100;

const _: () = assert!(MESSAGE_BYTES_MAX > CONTROL_REQUEST_BYTES_MAX);
const _: () = assert!(
    COMMAND_ANSWER_BYTES_MAX
        + UNCOUNTED_KEYS * CONTROL_REQUEST_BYTES_MAX
        + TXN_OPS_MAX * UNCOUNTED_STORE_BYTES
        < ANSWER_BYTES_MAX
);
// Each level is an operation and its transaction; around them lie a command, and in them a request.
const _: () = assert!(TXN_DEPTH_MAX * 2 + 4 < DECODER_DEPTH / 2);
const _: () = assert!(world::mux::MESSAGE_BYTES + CONTROL_REQUEST_BYTES_MAX < MESSAGE_BYTES_MAX);
const _: () = assert!(SCAN_PAGE_BYTES_MAX + DATA_VALUE_BYTES_MAX < ANSWER_BYTES_MAX);
const _: () = assert!(2 * DATA_VALUE_BYTES_MAX + DATA_KEY_BYTES_MAX + 64 < WRITE_BYTES_MAX);
const _: () = assert!(WATCH_PAGE_BYTES * 4 < WATCH_RING_BYTES);
const _: () = assert!(WATCH_PAGE_BYTES * 2 < MESSAGE_BYTES_MAX);
const _: () = assert!(SWEEP_EVENTS_PER_SWEEP >= SWEEP_EVENTS_PER_COMMAND);
const _: () = assert!(WATCH_PROGRESS_INTERVAL.as_secs() < RECORD_HISTORY_KEPT.as_secs());
const _: () = assert!(SERVE_DEADLINE.as_millis() < CALL_DEADLINE.as_millis());
const _: () = assert!(ANSWER_PATIENCE.as_millis() * 2 < SERVE_DEADLINE.as_millis());
const _: () = assert!(LEASE_TTL_MIN_S * 1_000 > 4 * LEASE_TICK.as_millis() as i64);
