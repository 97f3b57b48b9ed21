//! A node whose disk has no room for its journal of issue.

use std::io;

use ticket::control::{IssuerRecord, issuer_key};
use ticket::journal::{open_chunk, stored_chunks};
use world::disk::RealDisk;
use world::disk::hooked::{Access, HookedDisk};

use super::*;

/// Counts the entries in the journals on a1's disk.
async fn journalled(scene: &Deployment) -> usize {
    let dir = build_dir(scene.dir("a1"), BUILD);
    let mut entries = 0;
    for name in stored_chunks(&RealDisk, &dir).expect("listed") {
        let issuer = records::get::<IssuerRecord>(&scene.kv, &issuer_key(BUILD, name.issuer)).await;
        let key = issuer.expect("get").expect("registered").record.key;
        let bytes = RealDisk.read(&name.path_in(&dir)).expect("read");
        entries += open_chunk(BUILD, name, &bytes, &key).expect("sound").len();
    }
    entries
}

/// Gives the nodes disks whose writes fail in this way while the returned flag is set.
fn spoil(scene: &mut Deployment, fault: io::ErrorKind) -> Arc<AtomicBool> {
    let is_spoiled = Arc::new(AtomicBool::new(false));
    let fails = Arc::clone(&is_spoiled);
    scene.disk = Arc::new(HookedDisk(move |access| match access {
        Access::Write if fails.load(Ordering::Relaxed) => Err(fault.into()),
        _ => Ok(()),
    }));
    is_spoiled
}

#[tokio::test(start_paused = true)]
async fn a_node_that_starts_on_a_disk_that_it_cannot_write_issues_nothing_until_it_can() {
    let (mut scene, users) = scene(&[(0, &["a1"], 100)], MOMENT_MS).await;
    let is_read_only = spoil(&mut scene, io::ErrorKind::ReadOnlyFilesystem);
    is_read_only.store(true, Ordering::Relaxed);
    let node = scene.start("a1");
    eventually("it reports the disk", || node.obstacle() == Some(Obstacle::NoJournal)).await;
    assert_eq!(users.take(&node, 5).await, 0);

    is_read_only.store(false, Ordering::Relaxed);
    eventually("it serves", || node.obstacle().is_none()).await;
    assert_eq!(users.take(&node, 5).await, 5);
}

#[tokio::test(start_paused = true)]
async fn a_node_with_a_full_disk_issues_nothing_and_journals_every_winner_once_there_is_room() {
    let (mut scene, users) = scene(&[(0, &["a1"], 100)], MOMENT_MS).await;
    let is_full = spoil(&mut scene, io::ErrorKind::StorageFull);
    let node = scene.start("a1");
    eventually("it serves", || node.status().boot_epoch.is_some()).await;

    is_full.store(true, Ordering::Relaxed);
    assert_eq!(users.take(&node, 5).await, 5);
    eventually("it reports the disk", || node.obstacle() == Some(Obstacle::DiskFull)).await;
    assert_eq!(journalled(&scene).await, 0);
    assert_eq!(node.shake(UserId(u64::MAX), None), Shaken::Closed { reason: None, next_slot_at: None });
    eventually("it has returned its stock", || held(&node) == 0).await;

    is_full.store(false, Ordering::Relaxed);
    eventually("it serves again", || node.obstacle().is_none()).await;
    assert_eq!(journalled(&scene).await, 5);
}
