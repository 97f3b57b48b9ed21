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

#[tokio::test(start_paused = true)]
async fn a_node_reports_a_full_disk_and_journals_every_winner_once_there_is_room() {
    let (mut scene, users) = scene(&[(0, &["a1"], 100)], MOMENT_MS).await;
    let is_full = Arc::new(AtomicBool::new(false));
    let lacks_room = Arc::clone(&is_full);
    scene.disk = Arc::new(HookedDisk(move |access| match access {
        Access::Write if lacks_room.load(Ordering::Relaxed) => Err(io::ErrorKind::StorageFull.into()),
        _ => Ok(()),
    }));
    let node = scene.start("a1");
    eventually("it serves", || node.status().boot_epoch.is_some()).await;

    is_full.store(true, Ordering::Relaxed);
    assert_eq!(users.take(&node, 5).await, 5);
    eventually("it reports the disk", || node.obstacle() == Some(Obstacle::DiskFull)).await;
    assert_eq!(journalled(&scene).await, 0);

    is_full.store(false, Ordering::Relaxed);
    eventually("it serves again", || node.obstacle().is_none()).await;
    assert_eq!(journalled(&scene).await, 5);
}
