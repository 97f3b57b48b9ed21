//! Every bound of this crate in one place, with the reason for its size.
//!
//! Invariant: the relations between them are checked when the crate is compiled.

use std::time::Duration;

/// Operations in one list of a control transaction, nested ones counted in; etcd's default.
pub const TXN_OPS_MAX: usize = 128;
/// Levels of transactions within a transaction. etcd's clients nest one or two. A command that is
/// nested deeper than protobuf decoders read could be proposed and not applied.
pub const TXN_DEPTH_MAX: usize = 8;
/// Bytes of pairs that a command may answer. Every member makes that answer, and makes it again when it replays
/// its log.
pub const COMMAND_ANSWER_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Pairs, each asked for by its key, that are not counted: to look for so few costs more than they do.
pub const UNCOUNTED_KEYS: usize = 8;
/// Size of a store whose ranges are not counted, for the same reason.
pub const UNCOUNTED_STORE_BYTES: usize = 64 * 1024;
/// Encoded size of one control request; etcd's default (1.5 MiB).
pub const CONTROL_REQUEST_BYTES_MAX: usize = 1_536 * 1024;
/// Largest gRPC message taken from a client: a request, and etcd's allowance for its envelope.
pub const MESSAGE_BYTES_MAX: usize = CONTROL_REQUEST_BYTES_MAX + 512 * 1024;
/// Largest gRPC answer our client takes. A server answers ranges of any length that its caller has
/// memory for.
pub const ANSWER_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Longest wait of an answer for memory that slow readers hold.
pub const ANSWER_PATIENCE: Duration = Duration::from_secs(2);
/// Leases in force that callers asked of one node; half of them for one address.
pub const LEASES_MAX: usize = 131_072;
/// Leases that one address may hold before its requests for more take turns.
pub(crate) const LEASES_UNPACED: usize = 1_024;
/// Time between two such turns, and the requests of one. They share an entry and a sync. At 500 grants a second others
/// waited three to four times as long as on a quiet node of two cores.
pub(crate) const LEASE_TURN_EVERY: Duration = Duration::from_millis(128);
pub(crate) const LEASES_A_TURN: u32 = 32;
/// Snapshots that one node sends at once. Each has a thread for as long as its reader takes.
pub const SNAPSHOTS_MAX: usize = 8;
/// Memory of a watch beside its keys.
pub const WATCH_BYTES: u64 = 1_024;

/// Units in one native write: what one Raft entry should carry at most.
pub const WRITE_UNITS_MAX: usize = 4_096;
/// Encoded size of all units in one native write, and so of one unit. Two of the longest values fit.
pub const WRITE_BYTES_MAX: usize = 2 * DATA_VALUE_BYTES_MAX + 64 * 1024;
/// Operations in one unit.
pub const UNIT_OPS_MAX: usize = 256;
/// Length of a data key.
pub const DATA_KEY_BYTES_MAX: usize = 4 * 1024;
/// Length of a data value.
pub const DATA_VALUE_BYTES_MAX: usize = 1024 * 1024;
/// Keys in one native batch get.
pub const BATCH_GET_KEYS_MAX: usize = 16_384;
/// Pairs in one page of a scan, whatever was asked for.
pub const SCAN_PAIRS_MAX: usize = 4_096;
/// Bytes after which a page of a scan ends early.
pub const SCAN_PAGE_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Events that each control command sweeps while a compaction is owed: enough to catch up with
/// the writes that make events, little enough not to be felt.
pub const SWEEP_EVENTS_PER_COMMAND: usize = 64;
/// Events that one explicit sweep command covers.
pub const SWEEP_EVENTS_PER_SWEEP: usize = 4_096;

/// The longest lease, in seconds; etcd's limit.
pub const LEASE_TTL_MAX_S: i64 = 9_000_000_000;
/// The shortest lease, in seconds; etcd's at its default election timeout. A lease must outlive an
/// election, or nobody could keep it alive.
pub const LEASE_TTL_MIN_S: i64 = 2;
/// Pause between a leader's looks for leases whose time is up. Half of etcd's, so that a lease ends no
/// later after its time than there.
pub const LEASE_TICK: Duration = Duration::from_millis(250);
/// Leases that one look ends at most; etcd's rate of a thousand a second.
pub const LEASE_EXPIRIES_PER_TICK: usize = 250;
/// Time after which the end of a lease is proposed again if the outcome is unknown.
pub const LEASE_EXPIRY_RETRY: Duration = Duration::from_secs(3);
/// Time that a new leader adds to every lease: at least that in which no client could keep them alive.
pub const LEASE_EXTENSION: Duration = Duration::from_secs(1);

/// Bytes of newest history that a group's member keeps in memory for its watches. A watch that is
/// farther behind reads from the store.
pub const WATCH_RING_BYTES: usize = 16 * 1024 * 1024;
/// Bytes of history a watch is given at once, but for one large revision.
pub const WATCH_PAGE_BYTES: usize = 256 * 1024;
/// Responses that wait for one watch stream's client. When they are that many, the stream waits.
pub const WATCH_RESPONSES_QUEUED_MAX: usize = 16;
/// Pause between progress notifications of a watch that wants them; etcd's default.
pub const WATCH_PROGRESS_INTERVAL: Duration = Duration::from_secs(600);

/// Longest time of a client call, repeats included.
pub const CALL_DEADLINE: Duration = Duration::from_secs(5);
/// Longest time of a server for one request. Shorter than a client's patience, so that the client
/// hears the outcome rather than its own clock.
pub const SERVE_DEADLINE: Duration = Duration::from_millis(4_500);
/// Longest wait of a client for a member to open a watch, before it asks another.
pub const WATCH_OPEN_PATIENCE: Duration = Duration::from_millis(1_000);
/// Pause before a client asks around again when nobody led the group.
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
const _: () = assert!(SERVE_DEADLINE.as_millis() < CALL_DEADLINE.as_millis());
const _: () = assert!(ANSWER_PATIENCE.as_millis() * 2 < SERVE_DEADLINE.as_millis());
const _: () = assert!(LEASE_TTL_MIN_S * 1_000 > 4 * LEASE_TICK.as_millis() as i64);
