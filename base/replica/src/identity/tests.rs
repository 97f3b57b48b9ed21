//! A node accepts its own complete data directory, even after a crash, and rejects every other one.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};

use world::disk::RealDisk;
use world::disk::hooked::{Access, HookedDisk};

use super::*;
use crate::engine::sim::{Faults, SimDisk, SimEngine};
use crate::engine::{Batch, View};

fn node(name: &str) -> NodeId {
    name.parse().expect("a node name")
}

/// A data directory: a real folder and two simulated engines.
struct Place {
    dir: tempfile::TempDir,
    log: SimDisk,
    state: SimDisk,
}

impl Place {
    fn new() -> Place {
        Place { dir: tempfile::tempdir().expect("a directory"), log: SimDisk::new(), state: SimDisk::new() }
    }

    fn settle_as(&self, cluster: &str, name: &str) -> Result<Identity, IdentityError> {
        self.settle_on(&RealDisk, cluster, name)
    }

    fn settle_on(&self, disk: &dyn Disk, cluster: &str, name: &str) -> Result<Identity, IdentityError> {
        let log = SimEngine::open(&self.log);
        let state = SimEngine::open(&self.state);
        settle(disk, self.dir.path(), cluster, node(name), &*log, &*state)
    }

    fn settle(&self) -> Identity {
        self.settle_as("spring", "c1").expect("its own directory")
    }

    fn refusal(&self) -> String {
        let text = self.settle_as("spring", "c1").expect_err("this must not start").to_string();
        assert!(text.contains(&self.dir.path().display().to_string()), "the place is missing: {text}");
        text
    }

    fn crash(&self) {
        for disk in [&self.log, &self.state] {
            disk.crash(&mut |_| 0);
        }
    }
}

#[test]
fn a_disk_is_numbered_once_and_every_start_is_counted() {
    let place = Place::new();
    let first = place.settle();
    let second = place.settle();
    assert_eq!((first.member, first.starts), (second.member, 1));
    assert_eq!(second.starts, 2);
    assert_ne!(Place::new().settle().member, first.member, "another disk has another number");
}

#[test]
fn the_disk_of_another_node_or_cluster_is_refused_with_the_cure() {
    let place = Place::new();
    place.settle();
    let swapped = place.settle_as("spring", "b1").expect_err("c1's disk").to_string();
    assert!(swapped.contains("the disk of node c1, and this node is b1"), "{swapped}");
    let foreign = place.settle_as("autumn", "c1").expect_err("another cluster's disk").to_string();
    assert!(foreign.contains("\"spring\""), "{foreign}");
    assert!(foreign.contains("\"autumn\""), "{foreign}");
    assert!(foreign.contains("data_dir"), "{foreign}");
}

#[test]
fn an_engine_that_was_emptied_is_refused() {
    for emptied in [LOG_DIR, STATE_DIR] {
        let mut place = Place::new();
        place.settle();
        *(if emptied == LOG_DIR { &mut place.log } else { &mut place.state }) = SimDisk::new();
        let text = place.refusal();
        assert!(text.contains(emptied), "{text}");
        assert!(text.contains("member replace"), "{text}");
    }
}

#[test]
fn data_without_an_identity_is_refused() {
    let place = Place::new();
    place.settle();
    std::fs::remove_file(place.dir.path().join(FILE_NAME)).expect("removed");
    assert!(place.refusal().contains("no member.json"));
    let nameless = Place::new();
    let batch = Batch::with(|batch| batch.put("key", "value"));
    SimEngine::open(&nameless.state).write_durable(batch).expect("healthy");
    assert!(nameless.refusal().contains("no member.json"));
}

#[test]
fn engines_of_two_disks_are_not_mixed() {
    let mut one = Place::new();
    let other = Place::new();
    one.settle();
    let stranger = other.settle().member;
    one.log = other.log.clone();
    let text = one.refusal();
    assert!(text.contains(&format!("belongs to disk {stranger}")), "{text}");
}

#[test]
fn a_part_put_back_from_an_earlier_start_is_refused() {
    for part in [FILE_NAME, LOG_DIR, STATE_DIR] {
        let mut place = Place::new();
        place.settle();
        let path = place.dir.path().join(FILE_NAME);
        let file = std::fs::read(&path).expect("there");
        let log = place.log.image();
        let state = place.state.image();
        place.settle();
        match part {
            FILE_NAME => std::fs::write(&path, &file).expect("put back"),
            LOG_DIR => place.log = log,
            _ => place.state = state,
        }
        let text = place.refusal();
        assert!(text.contains(&format!("{part} is an older copy")), "{text}");
    }
}

/// Returns a disk that fails every publish after a number of them.
fn failing_after(publishes: usize) -> impl Disk {
    let begun = AtomicUsize::new(0);
    HookedDisk(move |access| match access {
        Access::Write if begun.fetch_add(1, Ordering::Relaxed) >= publishes => {
            Err(io::Error::other("the power failed"))
        }
        _ => Ok(()),
    })
}

/// Starts that are cut off at one of their five steps, again and again, and then one that is not.
fn check_cut_off(earlier_starts: usize, cuts: &[usize]) {
    let place = Place::new();
    let mut known = None;
    for _ in 0..earlier_starts {
        known = Some(place.settle().member);
    }
    for cut in cuts {
        let failing_sync = Faults { fail_next_sync: true, ..Faults::default() };
        match cut {
            1 => place.log.set_faults(failing_sync),
            2 => place.state.set_faults(failing_sync),
            _ => {}
        }
        let disk = failing_after([0, 1, 1, 1, 2][*cut]);
        let settled = place.settle_on(&disk, "spring", "c1");
        assert!(settled.is_err() || *cut == 4, "step {cut} was not cut off");
        place.crash();
        place.log.set_faults(Faults::default());
        place.state.set_faults(Faults::default());
    }
    let member = place.settle().member;
    if let Some(known) = known {
        assert_eq!(member, known, "the disk became another one, cut off at {cuts:?}");
    }
    assert_eq!(place.settle().member, member);
    let mark = SimEngine::open(&place.log).get(b"\xff\xff\xff\xffmark").expect("readable");
    assert!(mark.is_some(), "the engine bears no mark");
}

#[test]
fn a_start_cut_off_at_any_step_any_number_of_times_does_not_lock_the_disk_out() {
    for cuts in 0..5 * 5 * 5 {
        let cuts = [cuts / 25, cuts / 5 % 5, cuts % 5];
        check_cut_off(0, &cuts);
        check_cut_off(2, &cuts);
    }
}

#[test]
fn a_damaged_identity_is_named_and_neither_believed_nor_replaced_by_itself() {
    let place = Place::new();
    place.settle();
    let path = place.dir.path().join(FILE_NAME);
    let written = std::fs::read(&path).expect("there");
    let flipped = (0..written.len() * 8).map(|bit| {
        let mut flipped = written.clone();
        flipped[bit / 8] ^= 1 << (bit % 8);
        flipped
    });
    let line = String::from_utf8_lossy(&written).lines().next().expect("a line").to_owned();
    let newer = checksummed::seal(CHECK_CONTEXT, line.replace("\"format\":2", "\"format\":3").as_bytes());
    for damaged in flipped.chain([Vec::new(), line.into_bytes(), newer]) {
        std::fs::write(&path, &damaged).expect("written");
        let text = place.refusal();
        assert!(text.contains("is not a valid disk identity"), "{text}");
        assert!(text.contains("member replace"), "{text}");
    }
}
