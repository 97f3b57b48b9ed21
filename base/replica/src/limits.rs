//! The limits of a replica: queue lengths, work in flight, and deadlines.
//!
//! Invariant: a command fits in a proposal, a proposal in a frame, and a frame in a message (checked below).

use std::time::Duration;

/// Maximum size of a command. A larger one is refused before it is proposed.
pub const COMMAND_BYTES_MAX: usize = 3 << 20;
/// Commands in one proposal (one Raft log entry).
pub(crate) const PROPOSAL_COMMANDS_MAX: usize = 2_048;
/// Bytes of commands after which a proposal takes no further one.
pub(crate) const PROPOSAL_BYTES_MAX: usize = 1 << 20;
/// Maximum size of the commands in one entry, so that the entry fits in a frame and in a batch.
pub(crate) const ENTRY_BYTES_MAX: usize = 8 << 20;
/// Maximum proposals of one group that are appended but not applied. The next is built while one is in
/// flight.
pub(crate) const PROPOSALS_IN_FLIGHT_MAX: usize = 2;
/// Time after a proposal for which the next one waits to become as large.
pub(crate) const FILL_WITHIN: Duration = Duration::from_millis(4);
/// Maximum yields to other tasks before a proposal is built, if the previous one held several commands.
pub(crate) const GATHER_YIELDS_MAX: usize = 32;
/// Maximum consecutive yields that add no command.
pub(crate) const GATHER_YIELDS_IN_VAIN_MAX: usize = 4;
/// Commands of one group that wait to be proposed; the next one is refused.
pub(crate) const BACKLOG_COMMANDS_MAX: usize = 16_384;
/// Bytes of commands of one group that wait to be proposed.
pub(crate) const BACKLOG_BYTES_MAX: usize = 64 << 20;
/// Readers of one group that wait for a barrier; the next one is refused.
pub(crate) const READERS_WAITING_MAX: usize = 65_536;

/// Silence after which a leader, or its quorum, counts as lost. It is far longer than an election, so that a
/// busy cluster does not appear to have no leader.
pub const LEADER_LOST_AFTER: Duration = Duration::from_millis(3_000);

/// Interval at which a writer asks whether a stalled engine has caught up.
pub(crate) const STALL_LOOK_EVERY: Duration = Duration::from_millis(10);
/// Time for which commands wait for a stalled engine. After it, new ones are refused and the leader steps aside.
pub(crate) const STALL_PATIENCE: Duration = Duration::from_millis(200);
/// Pause before a stalled leader looks for a successor again.
pub(crate) const STEP_ASIDE_EVERY: Duration = Duration::from_millis(250);

/// Number of syncs that a member allows for the rest of an election, after it has stored a vote.
pub(crate) const ELECTION_PAUSE_SYNCS: u32 = 3;
/// Maximum time for which a member delays its next election.
pub(crate) const ELECTION_PAUSE_MAX: Duration = Duration::from_secs(5);
/// Deadline of a request for a vote. The voter may have to sync its own candidacy, and then the vote.
pub(crate) const VOTE_DEADLINE: Duration = Duration::from_secs(10);
/// Deadline of a pre-vote or a transfer. Neither needs a sync, and every election timeout repeats a pre-vote,
/// so a long deadline would pile up calls to a silent peer.
pub(crate) const PRE_VOTE_DEADLINE: Duration = Duration::from_secs(1);

/// Maximum unanswered append requests per peer and group. openraft pipelines at most 64.
pub(crate) const APPEND_WINDOW_FRAMES: usize = 32;
/// Maximum size of those requests. One frame may always be in flight, however large.
pub(crate) const APPEND_WINDOW_BYTES: usize = 8 << 20;
pub(crate) const LINK_FRAMES_MAX: usize = 256;
pub(crate) const LINK_SESSIONS_MAX: usize = 4_096;
pub const MESSAGE_BYTES_MAX: usize = 32 << 20;

/// Exclusive upper bound of terms and indexes. Raft adds one to numbers from peers, and an overflow stops it.
pub const NUMBER_END: u64 = 1 << 62;
/// Maximum lead of a peer's term over a member's own: one election every 150 ms for twenty years. A member
/// adopts the highest term that it sees, so a single term near [`NUMBER_END`] would prevent further
/// elections.
pub const TERM_AHEAD_MAX: u64 = 1 << 32;

pub(crate) const HANDSHAKE_DEADLINE: Duration = Duration::from_millis(1_000);
pub(crate) const LINK_OPEN_DEADLINE: Duration = Duration::from_millis(1_000);
pub(crate) const LINK_RETRY_PAUSE: Duration = Duration::from_millis(50);
/// Deadline for the reply to a heartbeat or to the oldest append request. The reply may wait for a slow sync.
pub(crate) const APPEND_ANSWER_DEADLINE: Duration = Duration::from_millis(3_000);
pub(crate) const SNAPSHOT_PAGE_DEADLINE: Duration = Duration::from_millis(10_000);
pub(crate) const SNAPSHOT_INSTALL_DEADLINE: Duration = Duration::from_secs(120);
pub(crate) const SNAPSHOT_PAGE_BYTES: usize = 256 << 10;
/// Snapshot pages read ahead of the network, on either side.
pub(crate) const SNAPSHOT_PAGES_AHEAD: usize = 4;

/// Size of the cache of recently read pairs, shared by all groups of a node.
pub(crate) const READ_CACHE_BYTES_MAX: u64 = 64 << 20;

const _: () = assert!(COMMAND_BYTES_MAX + PROPOSAL_BYTES_MAX < MESSAGE_BYTES_MAX / 4);
const _: () = assert!(COMMAND_BYTES_MAX < BACKLOG_BYTES_MAX);
// What one proposal gathers fits one entry: a large command alone, or many small ones.
const _: () = assert!(COMMAND_BYTES_MAX + 4 <= ENTRY_BYTES_MAX);
const _: () = assert!(PROPOSAL_BYTES_MAX + 4 * PROPOSAL_COMMANDS_MAX <= ENTRY_BYTES_MAX);
const _: () = assert!(APPEND_WINDOW_FRAMES <= 64);
// Millions of such leaps do not reach the end.
const _: () = assert!(TERM_AHEAD_MAX << 24 < NUMBER_END);
