//! The packets that a user won, opened or not: a search of the journals of issue.
//!
//! Journals are too large to fetch for one query, so each node searches its own copies and reports how far
//! they reach. [`Wins::merge`] combines the answers.
//!
//! Invariant: a win is reported only from a chunk that its process signed. A journal is listed as incomplete
//! unless some node searched a copy without gaps.
//!
//! Limits: a journal is about a second behind its node, and a process that is killed loses that second.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};
use ticket::claims::Owner;
use ticket::id::{BuildId, FileNo, PacketId, UserId};
use ticket::journal::{ChunkName, JournalEntry, open_chunk, stored_chunks};
use ticket::limits::{FILE_HEADER_LEN, RECORD_LEN};
use ticket::manifest::FileEntry;
use ticket::record::Record;
use ticket::sign::VerifyingKey;
use world::NodeId;
use world::disk::Disk;

/// A record that was issued to the user. It holds nothing with which the packet could be opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Win {
    pub file: FileNo,
    pub index: u32,
    /// The node that issued it.
    pub node: NodeId,
    /// `None` if the node that searched does not hold the ticket file.
    pub packet: Option<PacketId>,
}

/// Extent of one node's copy of the journal of one process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Extent {
    pub node: NodeId,
    pub boot_epoch: u32,
    /// Chunks from the first on that were searched without a gap.
    pub searched: u32,
    /// One more than the highest number of a chunk in this copy.
    pub length: u32,
}

/// Result of searching the journals on one disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Search {
    pub wins: Vec<Win>,
    pub journals: Vec<Extent>,
}

/// The journals of one build on one disk.
pub struct StoredJournals<'a> {
    pub disk: &'a dyn Disk,
    pub build_dir: &'a Path,
    pub build: BuildId,
    /// In the order of their number.
    pub files: &'a [FileEntry],
    /// Keys of the processes that issued packets of the build.
    pub issuers: &'a BTreeMap<Owner, VerifyingKey>,
}

impl StoredJournals<'_> {
    /// Reads every chunk, one at a time, and returns the wins of `user`.
    pub fn search(&self, user: UserId) -> io::Result<Search> {
        let mut wins = Vec::new();
        let mut extents: BTreeMap<Owner, Extent> = BTreeMap::new();
        for name in stored_chunks(self.disk, self.build_dir)? {
            let Owner { node, boot_epoch } = name.issuer;
            let extent =
                extents.entry(name.issuer).or_insert(Extent { node, boot_epoch, searched: 0, length: 0 });
            extent.length = name.number.saturating_add(1);
            let Some(entries) = self.entries(name) else { continue };
            if extent.searched == name.number {
                extent.searched = extent.length;
            }
            for entry in entries.iter().filter(|entry| entry.user == user) {
                wins.push(Win { file: entry.file, index: entry.index, node, packet: self.packet(entry) });
            }
        }
        Ok(Search { wins, journals: extents.into_values().collect() })
    }

    /// Returns the entries of a chunk; `None` if it is damaged, which leaves a gap.
    fn entries(&self, name: ChunkName) -> Option<Vec<JournalEntry>> {
        let key = self.issuers.get(&name.issuer)?;
        let bytes = self.disk.read(&name.path_in(self.build_dir)).ok()?;
        open_chunk(self.build, name, &bytes, key).ok()
    }

    /// Reads the id from the part of a record that is not encrypted.
    fn packet(&self, entry: &JournalEntry) -> Option<PacketId> {
        let place = self.files.binary_search_by_key(&entry.file, |file| file.no).ok()?;
        let file = self.files.get(place).filter(|file| entry.index < file.count)?;
        let offset = FILE_HEADER_LEN as u64 + u64::from(entry.index) * RECORD_LEN as u64;
        let mut record = Record([0; RECORD_LEN]);
        self.disk.load(&file.path_in(self.build_dir)).ok()?.read_exact_at(&mut record.0, offset).ok()?;
        Some(record.packet_id(self.build))
    }
}

/// All that the nodes found of one user in one build.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Wins {
    /// Each record once, by file and index.
    pub wins: Vec<Win>,
    /// Processes whose journals were not searched to their known end.
    pub incomplete: Vec<Owner>,
}

impl Wins {
    /// Merges the searches of some nodes. `issuers` are all processes that began a journal of the build.
    pub fn merge(issuers: impl IntoIterator<Item = Owner>, searches: &[Search]) -> Wins {
        let mut wins: BTreeMap<(FileNo, u32), Win> = BTreeMap::new();
        for win in searches.iter().flat_map(|search| &search.wins) {
            let known = wins.entry((win.file, win.index)).or_insert(*win);
            known.packet = known.packet.or(win.packet);
        }
        let is_incomplete = |issuer: &Owner| {
            let all = searches.iter().flat_map(|search| &search.journals);
            let copies = all.filter(|copy| copy.node == issuer.node && copy.boot_epoch == issuer.boot_epoch);
            let length = copies.clone().map(|copy| copy.length).max();
            let searched = copies.map(|copy| copy.searched).max();
            length.is_none() || searched < length
        };
        Wins {
            wins: wins.into_values().collect(),
            incomplete: issuers.into_iter().filter(is_incomplete).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use world::disk::RealDisk;

    use super::*;
    use crate::reconcile::journals::issuers;
    use crate::testing::Scene;

    const USER: u64 = 7;

    /// Returns a scene in which the user won packet 3 by chunk 1 of a1's journal, and packet 12 by chunk 2.
    async fn scene() -> Scene {
        let scene = Scene::new().await;
        scene.journal(("a1", 1), &[(1, 2), (USER, 3)]).await;
        scene.journal(("a1", 2), &[(USER, 12), (2, 13)]).await;
        scene
    }

    async fn search(scene: &Scene) -> Search {
        let issuers = issuers(&scene.kv, scene.test.build).await.expect("no faults here");
        let files: Vec<FileEntry> = scene.test.manifest.files.iter().map(|file| file.entry.clone()).collect();
        let held = StoredJournals {
            disk: &RealDisk,
            build_dir: scene.test.dir.path(),
            build: scene.test.build,
            files: &files,
            issuers: &issuers,
        };
        held.search(UserId(USER)).expect("the folder can be listed")
    }

    fn a1() -> Owner {
        Owner { node: "a1".parse().expect("a node"), boot_epoch: 1 }
    }

    fn packets(wins: &Wins) -> Vec<Option<PacketId>> {
        wins.wins.iter().map(|win| win.packet).collect()
    }

    #[tokio::test]
    async fn a_users_wins_are_found_once_with_the_ids_of_their_packets() {
        let scene = scene().await;
        let holder = search(&scene).await;
        std::fs::remove_dir_all(scene.test.dir.path().join("files")).expect("removed");
        let without_files = search(&scene).await;
        let wins = Wins::merge([a1()], &[without_files, holder]);
        assert_eq!(packets(&wins), [3, 12].map(|packet| Some(scene.test.packets[packet].packet)));
        assert_eq!(wins.incomplete, []);
    }

    #[tokio::test]
    async fn a_damaged_chunk_makes_a_journal_incomplete_unless_another_copy_is_whole() {
        let scene = scene().await;
        let whole = search(&scene).await;
        let chunk = ChunkName { issuer: a1(), number: 1 }.path_in(scene.test.dir.path());
        std::fs::write(chunk, b"junk").expect("written");
        let damaged = search(&scene).await;
        let alone = Wins::merge([a1()], std::slice::from_ref(&damaged));
        assert_eq!(packets(&alone), [Some(scene.test.packets[12].packet)]);
        assert_eq!(alone.incomplete, [a1()]);
        assert_eq!(Wins::merge([a1()], &[damaged, whole]).incomplete, []);
    }

    #[test]
    fn a_journal_that_no_node_holds_is_incomplete() {
        assert_eq!(Wins::merge([a1()], &[Search::default()]).incomplete, [a1()]);
    }
}
