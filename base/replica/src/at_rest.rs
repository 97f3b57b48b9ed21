//! Access to a disk before its host starts: its groups, their state, and the settings it was written with.
//!
//! The settings are opaque bytes from the caller. They are stored in the log engine next to the disk's mark,
//! so the checks that detect a lost, swapped or rolled-back engine (`identity`) protect them too.
//!
//! Invariant: only [`record_settings`] writes.

use bytes::Bytes;
use world::GroupId;

use crate::engine::{Batch, EngineError, View};
use crate::host::Engines;
use crate::{log, state};

/// Key of the settings, in the range of the host.
const SETTINGS_KEY: &[u8] = b"\xff\xff\xff\xffsettings";

/// Returns the settings that were recorded last, if any.
pub fn settings(engines: &Engines) -> Result<Option<Bytes>, EngineError> {
    engines.log.get(SETTINGS_KEY)
}

/// Records settings, durably.
pub fn record_settings(engines: &Engines, settings: Bytes) -> Result<(), EngineError> {
    engines.log.write_durable(Batch::with(|batch| batch.put(SETTINGS_KEY, settings)))
}

/// Returns true if this disk has ever held an entry of a group. A vote to bootstrap the group does not count.
pub fn holds_group(engines: &Engines, group: GroupId) -> Result<bool, EngineError> {
    Ok(log::has_begun(&*engines.log, group)? || state::applied_on(&*engines.state, group)?.is_some())
}

/// Reads the state of a group's machine as it was last flushed. It is empty for a group that has applied nothing.
pub fn read_state<T>(
    engines: &Engines,
    group: GroupId,
    read: impl FnOnce(&dyn View) -> Result<T, EngineError>,
) -> Result<T, EngineError> {
    read(&state::view_on(&*engines.state, group)?)
}
