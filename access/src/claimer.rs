//! Writes claims and returns to the store, and determines their outcomes.
//!
//! ```text
//!   close a range -> note its rest here -> write to the store -> done
//!                                       `- the node stops first: saved to disk, written at the next start
//! ```
//! Invariants: a node owns what the store shows under its boot epoch, not what it asked for. A claim may be
//! sent any number of times and is written once. A range is closed before it is returned, and this process
//! never issues from it again. A return is written once, so an old or copied file changes nothing.

use std::io;
use std::path::{Path, PathBuf};

use kvsvr::api::{Kv, KvError};
use serde::{Deserialize, Serialize};
use ticket::control::{ClaimPlace, ClaimRecord};
use ticket::id::{BuildId, FileNo, SlotNo};
use world::checksummed;
use world::disk::Disk;
use world::mutant::{Mutant, armed};
use world::{NodeId, UnixMs};

use crate::claim::ClaimIntent;
use crate::ownership::{Answer, Step};
use crate::records::execute;

const FILE_NAME: &str = "returns.json";
const CHECK_CONTEXT: &str = "hongbao 2026 returned ranges";

pub enum ClaimOutcome {
    /// This process owns the records up to `to` of the record.
    Mine(ClaimRecord),
    Theirs(ClaimRecord),
    /// Not written, and never will be: the event, the zone or this node's boot record has changed.
    Outdated,
    /// Not written, and never will be.
    NotMade(String),
    /// Perhaps written, now or later.
    Unknown(String),
}

/// Sends one claim. `is_in_doubt` means that an earlier attempt has an unknown outcome. Then only an answer
/// from the store settles the claim; a failure to send this attempt does not.
pub async fn claim(kv: &dyn Kv, intent: &ClaimIntent, is_in_doubt: bool) -> ClaimOutcome {
    let ours = &intent.record;
    let event_revision = intent.event_revision;
    let step = Step::Claim { place: intent.place, record: ours.clone(), event_revision };
    match execute(kv, ours.node, intent.build, step).await {
        Ok(Answer::Done) => ClaimOutcome::Mine(ours.clone()),
        // An earlier sending arrived after all.
        Ok(Answer::Claimed(found)) if (found.node, found.boot_epoch) == (ours.node, ours.boot_epoch) => {
            let to = if armed(Mutant::RequestedLength) { ours.to } else { found.to };
            ClaimOutcome::Mine(ClaimRecord { to, ..found })
        }
        Ok(Answer::Claimed(found)) => ClaimOutcome::Theirs(found),
        Ok(Answer::Outdated) => ClaimOutcome::Outdated,
        Err(error) if is_in_doubt || matches!(error, KvError::Unknown(_)) => {
            ClaimOutcome::Unknown(error.to_string())
        }
        Err(error) => ClaimOutcome::NotMade(error.to_string()),
    }
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct ReturnedRange {
    build: BuildId,
    slot: SlotNo,
    file: FileNo,
    from: u32,
    generation: u16,
    first: u32,
    at_ms: UnixMs,
    #[serde(default, skip_serializing_if = "ticket::control::is_zero")]
    withheld: u64,
}

pub struct Returns {
    path: PathBuf,
    waiting: Vec<ReturnedRange>,
    /// Number of leading entries of `waiting` that an earlier process left.
    inherited: usize,
    is_saved: bool,
}

impl Returns {
    /// Loads the returns that the previous process could not write. If the file is damaged, its records are
    /// skipped, never issued twice.
    pub fn load(disk: &dyn Disk, dir: &Path) -> Returns {
        let path = dir.join(FILE_NAME);
        let waiting = match disk.read(&path) {
            Ok(bytes) => match checksummed::open(CHECK_CONTEXT, &bytes) {
                Ok(line) => serde_json::from_slice(line).map_err(io::Error::other),
                Err(error) => Err(io::Error::other(error)),
            },
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            Err(error) => Err(error),
        };
        let waiting: Vec<ReturnedRange> = waiting.unwrap_or_else(|error| {
            tracing::warn!(path = %path.display(), %error, "cannot read the previous run's unissued packets; they are skipped");
            Vec::new()
        });
        Returns { path, is_saved: !waiting.is_empty(), inherited: waiting.len(), waiting }
    }

    /// Adds a range whose records from `first` on were not issued. `withheld` counts the records that this
    /// process has passed over in the range's slot.
    pub fn add(&mut self, build: BuildId, place: ClaimPlace, first: u32, withheld: u64, at_ms: UnixMs) {
        assert!(place.from <= first, "a range is returned from before its start");
        let ClaimPlace { slot, file, from, generation } = place;
        self.waiting.push(ReturnedRange { build, slot, file, from, generation, first, at_ms, withheld });
    }

    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Writes the waiting returns to the store, in order. The order matters: the return of a process's last
    /// claim tells operators that it holds nothing. Unconfirmed returns keep waiting.
    pub async fn write(&mut self, node: NodeId, kv: &dyn Kv, disk: &dyn Disk) -> Result<(), String> {
        while let Some(&ReturnedRange { build, slot, file, from, generation, first, at_ms, withheld }) =
            self.waiting.first()
        {
            let place = ClaimPlace { slot, file, from, generation };
            match execute(kv, node, build, Step::Return { place, first, at_ms, withheld }).await {
                Ok(_) => {
                    self.waiting.remove(0);
                    self.inherited = self.inherited.saturating_sub(1);
                }
                // A copied disk names another node's claims. The store always rejects those, which would keep
                // this node from claiming. Drop the later inherited returns too, so that all count as
                // skipped.
                Err(error)
                    if 0 < self.inherited
                        && !matches!(error, KvError::Unknown(_) | KvError::Unavailable(_)) =>
                {
                    tracing::error!(%slot, %file, first, %error, "the store rejected the previous run's unissued packets; they are skipped");
                    self.waiting.drain(..std::mem::take(&mut self.inherited));
                }
                Err(error) => {
                    let hint = "if the store keeps rejecting them, restart this node to skip them";
                    return Err(format!("cannot return unissued packets to the store yet: {error}; {hint}"));
                }
            }
        }
        // Tried once: this runs at every turn of the driver.
        if std::mem::take(&mut self.is_saved)
            && let Err(error) = disk.remove(&self.path)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(path = %self.path.display(), %error, "cannot remove the file of returned packets; the next start sends them again");
        }
        Ok(())
    }

    /// Saves the waiting returns for the next start. After an error their records are skipped.
    pub fn save(&mut self, disk: &dyn Disk) -> io::Result<()> {
        if self.waiting.is_empty() {
            return Ok(());
        }
        let line = serde_json::to_vec(&self.waiting).expect("numbers are always valid JSON");
        if let Some(parent) = self.path.parent() {
            disk.create_dir_all(parent)?;
        }
        disk.publish(&self.path, &checksummed::seal(CHECK_CONTEXT, &line))?;
        self.is_saved = true;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use kvsvr::testing::Fault;
    use world::disk::RealDisk;

    use super::*;
    use crate::testkit::{node, store};

    #[tokio::test]
    async fn what_the_store_does_not_take_is_written_after_the_next_start() {
        let dir = tempfile::tempdir().expect("tempdir");
        let kv = store();
        let build = BuildId([1; 16]);
        let place = ClaimPlace { slot: SlotNo(1), file: FileNo(2), from: 30, generation: 0 };
        let claim = br#"{"format":1,"node":"a1","boot_epoch":1,"zone_epoch":0,"to":40,"held":10,"at_ms":7}"#;
        kv.put(place.key(build).as_bytes(), claim).await.expect("put");
        let mut returns = Returns::load(&RealDisk, dir.path());
        returns.add(build, place, 35, 0, UnixMs(7));
        kv.faults.set(Some(Fault::Unavailable));
        returns.write(node("a1"), &kv, &RealDisk).await.expect_err("no quorum");
        returns.save(&RealDisk).expect("save");
        let line = serde_json::to_string(&returns.waiting).expect("JSON");
        let fields = r#""slot":1,"file":2,"from":30,"generation":0,"first":35,"at_ms":7}]"#;
        assert_eq!(line, format!("[{{\"build\":\"{build}\",{fields}"));
        let other = line.replace("\"slot\"", "\"new\":1,\"slot\"");
        assert!(serde_json::from_str::<Vec<ReturnedRange>>(&other).is_err(), "an unknown field is refused");

        kv.faults.set(None);
        let mut again = Returns::load(&RealDisk, dir.path());
        assert!(!again.is_empty());
        again.write(node("a1"), &kv, &RealDisk).await.expect("written");
        again.add(build, place, 31, 0, UnixMs(8));
        again.write(node("a1"), &kv, &RealDisk).await.expect("answered: the first return of a claim counts");
        let pair = kv.get(place.return_key(build).as_bytes()).await.expect("get").expect("written");
        assert_eq!(&pair.value[..], br#"{"format":1,"first":35,"at_ms":7}"#);
        assert!(Returns::load(&RealDisk, dir.path()).is_empty(), "the file is gone");
    }

    #[tokio::test]
    async fn a_refused_return_waits_unless_it_came_with_the_disk() {
        let dir = tempfile::tempdir().expect("tempdir");
        let kv = store();
        let build = BuildId([1; 16]);
        let place = |from| ClaimPlace { slot: SlotNo(1), file: FileNo(2), from, generation: 0 };
        let mut returns = Returns::load(&RealDisk, dir.path());
        returns.add(build, place(0), 5, 0, UnixMs(7));
        returns.add(build, place(10), 15, 0, UnixMs(7));
        kv.faults.set(Some(Fault::Denied));
        returns.write(node("a1"), &kv, &RealDisk).await.expect_err("a revoked certificate is renewed");
        returns.save(&RealDisk).expect("save");

        let mut again = Returns::load(&RealDisk, dir.path());
        assert_eq!(again.waiting.len(), 2);
        again.add(build, place(20), 25, 0, UnixMs(8));
        again.write(node("a1"), &kv, &RealDisk).await.expect_err("its own one waits");
        assert_eq!(again.waiting.iter().map(|range| range.from).collect::<Vec<_>>(), [20]);
    }
}
