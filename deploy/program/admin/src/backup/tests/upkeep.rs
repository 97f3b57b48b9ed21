//! Snapshots, and what a store deletes.

use std::collections::BTreeSet;
use std::fs;

use payment::payout::settings::DAY;
use payment::records::StoreFault;
use ticket::control::{EventRecord, EventState};
use ticket::digest::Digest;
use world::UnixMs;
use world::disk::RealDisk;

use super::{BUILD, Site, add_file, gala, open_event, payouts};
use crate::backup::{Content, SnapshotFacts, Store, StoredSnapshot};
use crate::config::Backup;

/// Saves a snapshot of a cluster whose only event is past, and paid off.
async fn save(site: &Site, store: &Store, at: UnixMs, is_deleted: bool) -> StoredSnapshot {
    let file = site.home.path().join("snapshot");
    fs::write(&file, "books").expect("written");
    let facts = SnapshotFacts {
        events: vec![EventRecord { state: EventState::Ended, ..open_event() }],
        active: None,
        deleted: is_deleted.then_some(BUILD).into_iter().collect(),
        log_ends: [(BUILD, store.entries(BUILD))].into(),
    };
    store.add_snapshot(&file, at, &facts, None).await.expect("listed")
}

fn snapshot_parts(site: &Site) -> usize {
    site.objects(&["blobs"]).iter().filter(|name| name.contains("snapshot-")).count()
}

#[tokio::test]
async fn a_restore_needs_neither_the_catalogues_old_entries_nor_the_log_of_a_settled_event() {
    let (site, first) = Site::new().await;
    add_file(&first.records(BUILD), "payouts/1").await.expect("appended");
    save(&site, &first, UnixMs(1), false).await;
    let snapshot = save(&site, &first, UnixMs(2), false).await;
    site.flip("log/main/000000000001");
    let new = site.machine("new", "new");
    new.refresh().await.expect("read from the checkpoint");
    let unchanged = new.unchanged_since(&snapshot).await.expect("looked");
    assert_eq!(unchanged, BTreeSet::from([BUILD]));
    new.take_over_except(&unchanged).await.expect("taken over");
    assert_eq!(payouts(&new).len(), 0, "the log was not read");

    add_file(&new.records(BUILD), "payouts/2").await.expect("its next writer takes it over");
    assert_eq!(new.unchanged_since(&snapshot).await.expect("looked").len(), 0);
    let refusal = add_file(&first.records(BUILD), "payouts/late").await.expect_err("replaced");
    assert_eq!(refusal.fault(), Some(StoreFault::TakenOver));
}

#[tokio::test]
async fn the_parts_of_an_unlisted_snapshot_go_after_a_day_unless_the_store_is_damaged() {
    let (site, first) = Site::new().await;
    let failed = save(&site, &first, UnixMs(0), false).await;
    first.catalogue().remove_note(&format!("snapshots/{}", failed.id)).await.expect("as if never listed");
    save(&site, &first, UnixMs(1), false).await;
    let stranger = site.root().join("blobs/unknown");
    fs::write(&stranger, "somebody's").expect("written");

    first.prune(UnixMs(3_600_000)).await.expect("pruned");
    first.note_damage(true).await.expect("noted");
    first.prune(UnixMs(1).plus(DAY)).await.expect("left alone");
    assert_eq!(snapshot_parts(&site), 2);
    first.note_damage(false).await.expect("noted");
    first.prune(UnixMs(1).plus(DAY)).await.expect("pruned");
    assert_eq!((snapshot_parts(&site), site.objects(&["uploads"]).len()), (1, 0));
    assert!(stranger.exists());
}

#[tokio::test]
async fn an_old_snapshot_stays_while_a_later_one_has_damage_that_no_round_has_found() {
    let (site, first) = Site::new().await;
    let mut saved = Vec::new();
    for at in 0..4 {
        saved.push(save(&site, &first, UnixMs(at), false).await);
    }
    site.flip(&saved[1].blob.objects().next().expect("a part"));
    first.prune(UnixMs(4)).await.expect("left alone");
    assert_eq!(snapshot_parts(&site), 4);

    save(&site, &first, UnixMs(4), false).await;
    first.prune(UnixMs(5)).await.expect("pruned");
    assert_eq!(snapshot_parts(&site), 3, "three whole ones are newer");
}

#[tokio::test]
async fn a_deleted_event_leaves_the_store_and_every_copy_with_its_last_snapshot_and_never_returns() {
    let (site, first) = Site::new().await;
    add_file(&super::treasury(&site, 1), "payouts/1").await.expect("appended");
    let file = site.home.path().join("manifest.json");
    fs::write(&file, "plan").expect("written");
    first
        .add_edition(BUILD, Digest::of(b"plan"), &RealDisk, vec![("manifest.json".to_owned(), file)])
        .await
        .expect("added");
    let laptop = site.machine("laptop", "old");
    laptop.read_all().await.expect("read");
    save(&site, &first, UnixMs(0), false).await;
    save(&site, &first, UnixMs(1), true).await;
    let of_build =
        || site.objects(&["log", "blobs"]).iter().filter(|name| name.contains(&BUILD.to_string())).count();

    first.prune(UnixMs(0).plus(DAY)).await.expect("pruned");
    assert_eq!(of_build(), 8, "a snapshot needs them");
    first.prune(UnixMs(0).plus(DAY * 8)).await.expect("pruned");
    laptop.records(BUILD).refresh().await.expect("it puts nothing back");
    laptop.refresh().await.expect("read");
    laptop.register(&gala(BUILD)).await.expect_err("deleted");
    add_file(&laptop.records(BUILD), "payouts/2").await.expect_err("deleted");
    assert_eq!((of_build(), payouts(&laptop).len(), site.damage().await.len()), (0, 0, 0));
}

#[tokio::test]
async fn a_deleted_event_also_leaves_the_copy_of_a_store_that_was_replaced() {
    let (site, first) = Site::new().await;
    add_file(&first.records(BUILD), "bank-files/1.csv").await.expect("appended");
    let earlier = site.machine("treasury", "old");
    earlier.read_all().await.expect("read");
    let folders = ["", "entries"].map(|folder| earlier.cache().join(folder).join(BUILD.to_string()));
    let copies = || folders.iter().filter(|folder| folder.exists()).count();
    assert_eq!(copies(), 2);

    save(&site, &first, UnixMs(0), true).await;
    first.prune(UnixMs(0)).await.expect("pruned");
    let cache_dir = site.home.path().join("treasury");
    let backup = Backup { id: Some("next".to_owned()), cache_dir, ..Backup::at("file:///store") };
    site.open("store", &backup, "old", site.salts()).refresh().await.expect("read");
    assert_eq!(copies(), 0);
}

#[tokio::test]
async fn an_edition_is_mended_from_its_directory_and_the_clusters_directory_from_its_second_copy() {
    let (site, first) = Site::new().await;
    let file = site.home.path().join("manifest.json");
    fs::write(&file, "plan").expect("written");
    let (manifest, files) = (Digest::of(b"plan"), vec![("manifest.json".to_owned(), file)]);
    first.add_edition(BUILD, manifest, &RealDisk, files.clone()).await.expect("added");
    first.set_directory(&site.key.store_key(), b"the CA's key", manifest, UnixMs(1)).await.expect("saved");

    let objects = site.objects(&["blobs"]);
    assert_eq!(objects.len(), 4, "{objects:?}");
    for name in &objects {
        site.flip(name);
        let damaged = first.damaged_contents(std::time::Duration::ZERO, Err).await.expect("read");
        match damaged.iter().map(|damaged| &damaged.content).collect::<Vec<_>>()[..] {
            [Content::Directory] => first.mend_directory().await.expect("mended"),
            [Content::Edition { .. }] => {
                first.mend_edition(BUILD, manifest, &RealDisk, files.clone()).await.expect("mended")
            }
            _ => panic!("{name}: {damaged:?}"),
        }
        assert_eq!(site.damage().await.len(), 0, "{name}");
    }
}
