//! The backup store: a directory or a bucket outside the cluster, from which a lost cluster is restored.
//!
//! ```text
//!   log/main/N      the catalogue: builds, snapshots, pages, the cluster's directory, people and revocations
//!   log/BUILD/N     a build's records: activation, amendments, opens, releases, exports, holds and cash
//!   log/BUILD.K/N   the opens and releases of a further treasury
//!   log/audit-ID/N  a cluster's audit journal
//!   blobs/…         large contents, in parts, which entries of the logs name
//!   uploads/…       a mark for each snapshot whose parts may be listed nowhere
//!   ended/ID        a replaced cluster's word that it issues nothing more
//!   keys/ID         a salt of the store's key, for the recovery key
//!   rehearsed       the time of the last rehearsal that has passed
//!   moved           the URL of the store that has replaced this one
//! ```
//! Invariants: every object is encrypted and authenticated. A log has one order, and only the cluster that owns it
//! can add to it.
//!
//! Not here: the steps that write to it (`event`, `money`), and saving and restoring (crate `treasury`).

mod audit;
mod blob;
mod catalogue;
mod check;
mod contents;
pub mod controls;
mod deletion;
mod ends;
mod entry;
mod keys;
mod lanes;
mod log;
mod papers;
mod rehearsals;
mod roll_call;
mod salts;
mod snapshots;
mod store;
mod successor;
mod tree;
mod vault;

pub use self::blob::Blob;
pub use self::catalogue::{SnapshotFacts, StoredBuild, StoredDirectory, StoredSnapshot, expired_snapshots};
pub use self::check::{Content, DamagedContent};
pub use self::contents::EDITIONS;
pub use self::entry::{FORMAT, LOST_PREFIX, is_contained};
pub use self::keys::{BucketKeys, RecoveryKey, StoreKey};
pub use self::lanes::LANES_MAX;
pub use self::log::{Loss, Salvage};
pub use self::papers::{Papers, treasury_link};
pub use self::rehearsals::REHEARSE_WITHIN;
pub use self::roll_call::LISTEN_EVERY;
pub use self::salts::{SALTED_AFTER, SALTS_KEY, Salts};
pub use self::store::{Store, connect};
pub use self::tree::{Base64, files_below};
pub use self::vault::{BEGIN_ANEW, SaltSource, StoreAccess};

#[cfg(test)]
mod tests;
