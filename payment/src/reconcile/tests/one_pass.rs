//! Rows and journals are read once, and neither slices nor interruptions change a report.

use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;

use super::*;
use crate::reconcile::spill::Folder;
use crate::reconcile::{Progress, ReconcileError, Report, Sizes, reconcile};
use crate::testing::watched::Watched;

/// A slice for each file, and a run for every few rows.
const TINY: Sizes = Sizes { slice_packets: 1, buffer_bytes: 300, runs_per_merge: 2 };

/// Returns an event with findings of many kinds in all its files.
async fn troubled() -> Scene {
    let (scene, _) = Scene::settled(&[(77, 26), (2, 6), (3, 9), (4, 17), (5, 31), (6, 0), (6, 12)]).await;
    scene.journal(("a1", 1), &[(9, 31), (3, 9), (8, 9), (1, 26)]).await;
    scene.journal(("a1", 2), &[(9, 6), (6, 0), (7, 20), (8, 20)]).await;
    // A thief's row is rejected, and the owner's opening is its duplicate.
    let thief = Row::of(&scene.test.opening(77, 26), RowState::Pending);
    scene.settle(&[Command::Finish(thief, Some(Reason::NotIssued))]).await.expect("rejected");
    let mut foreign = scene.test.opening(7, 7);
    foreign.packet.build_tag[0] ^= 1;
    for opening in [scene.test.opening(1, 26), scene.test.opening(6, 21), foreign] {
        scene.force(&opening);
    }
    scene.drain().await;
    for which in [0, 2, 3, 6] {
        insert(&scene, &forged_rows(&scene)[which].0).await;
    }
    assert!(scene.kv.tamper(&keyspace::row(scene.test.packets[17].packet).key, Some(b"no row")));
    scene
}

fn tiny(scene: &Scene, faults: Injector) -> (Sources, Arc<Watched>) {
    Watched::over(Sources { sizes: TINY, ..scene.sources(faults) })
}

async fn report_of(sources: &Sources) -> Report {
    reconcile(sources, [].into()).await.expect("no faults here")
}

fn spilled(scene: &Scene) -> Vec<PathBuf> {
    let names = Folder::of(&scene.sources(Injector::default())).names();
    names.iter().map(|name| scene.test.dir.path().join("spill").join(name)).collect()
}

/// Lets a run fail at its last call, when it has read all rows.
async fn interrupt(scene: &Scene) {
    let healthy = Injector::default();
    report_of(&tiny(scene, healthy.clone()).0).await;
    let (sources, _) = tiny(scene, Injector::with([(healthy.calls() - 1, Fault::Unavailable)]));
    reconcile(&sources, [].into()).await.expect_err("interrupted");
    assert!(1 < spilled(scene).len(), "a checkpoint and its runs are left");
}

#[tokio::test(start_paused = true)]
async fn many_slices_on_disk_give_the_report_of_one_slice_in_memory() {
    let scene = troubled().await;
    let whole = report_of(&Sources { sizes: Sizes::default(), ..scene.sources(Injector::default()) }).await;
    assert!(!scene.test.dir.path().join("spill").exists(), "a small event needs no disk");
    let kinds: Vec<&str> = whole.mismatches.keys().map(|kind| kind.name()).collect();
    assert_eq!(kinds, ["batch", "foreign", "issued", "over_limit", "queue", "row", "unreadable"]);
    assert_eq!(report_of(&tiny(&scene, Injector::default()).0).await, whole);
    assert_eq!(spilled(&scene), Vec::<PathBuf>::new());
}

#[tokio::test(start_paused = true)]
async fn reconciling_and_crediting_read_each_row_and_each_chunk_once() {
    let (scene, _) = Scene::settled(&MIXED).await;
    scene.journal(("a1", 1), &MIXED).await;
    let check = |watched: &Watched| {
        let rows: Vec<u32> = watched.rows.lock().values().copied().collect();
        assert_eq!(rows, [1; MIXED.len()]);
        let mut files = watched.files.lock().clone();
        files.retain(|path, _| path.extension().is_some_and(|extension| extension == "hbj"));
        assert_eq!(files.into_values().collect::<Vec<u32>>(), [1, 1]);
    };
    let (sources, watched) = tiny(&scene, Injector::default());
    let report = report_of(&sources).await;
    check(&watched);
    let (sources, watched) = tiny(&scene, Injector::default());
    assert_eq!(credit(&sources, &report).await.expect("credited").count, report.totals.pending);
    check(&watched);
}

#[tokio::test(start_paused = true)]
async fn crediting_in_many_slices_on_disk_books_what_one_slice_in_memory_does() {
    let mut books = Vec::new();
    for sizes in [Sizes::default(), TINY] {
        let scene = troubled().await;
        let sources = Sources { sizes, ..scene.sources(Injector::default()) };
        let credited = credit(&sources, &report_of(&sources).await).await.expect("credited");
        assert!(0 < credited.count && 0 < credited.rejected, "{credited:?}");
        books.push((credited, scene.kv.all(keyspace::ROW), scene.kv.all(keyspace::ACCOUNT)));
    }
    assert_eq!(books[0], books[1]);
}

#[tokio::test(start_paused = true)]
async fn a_run_that_is_interrupted_at_any_call_is_resumed_to_the_same_report() {
    let scene = troubled().await;
    let healthy = Injector::default();
    let (sources, watched) = tiny(&scene, healthy.clone());
    let expected = report_of(&sources).await;
    let all_rows = watched.rows.lock().len();
    let mut rows_read_again = Vec::new();
    for call in 0..healthy.calls() {
        let (sources, _) = tiny(&scene, Injector::with([(call, Fault::Unavailable)]));
        reconcile(&sources, [].into()).await.expect_err("interrupted");
        let (sources, watched) = tiny(&scene, Injector::default());
        assert_eq!(report_of(&sources).await, expected, "at call {call}");
        assert_eq!(spilled(&scene), Vec::<PathBuf>::new(), "at call {call}");
        rows_read_again.push(watched.rows.lock().len());
    }
    assert!(rows_read_again.iter().any(|rows| (1..all_rows).contains(rows)), "{rows_read_again:?}");
    assert_eq!(rows_read_again.last(), Some(&0));
}

#[tokio::test(start_paused = true)]
async fn a_checkpoint_from_before_a_credit_or_an_open_is_not_used() {
    let (scene, _) = Scene::settled(&MIXED).await;
    let report = scene.report().await;
    interrupt(&scene).await;
    credit(&scene.sources(Injector::default()), &report).await.expect("credited");
    assert_eq!(report_of(&tiny(&scene, Injector::default()).0).await.totals.pending, 0);

    interrupt(&scene).await;
    scene.enqueue(&scene.test.openings(&[(9, 2)])).await;
    scene.drain().await;
    assert_eq!(report_of(&tiny(&scene, Injector::default()).0).await.totals.pending, 1);
}

#[tokio::test(start_paused = true)]
async fn a_resumed_run_sees_the_journals_that_arrived_meanwhile() {
    let (scene, _) = Scene::settled(&MIXED).await;
    interrupt(&scene).await;
    scene.journal(("a1", 1), &MIXED).await;
    let (sources, watched) = tiny(&scene, Injector::default());
    assert_eq!(report_of(&sources).await.verdict, Verdict::Clean);
    assert_eq!(watched.rows.lock().len(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_checkpoint_is_not_used_if_any_of_its_files_is_changed_or_missing() {
    let scene = troubled().await;
    let expected = scene.report().await;
    interrupt(&scene).await;
    for (file, is_deleted) in (0..spilled(&scene).len()).flat_map(|file| [(file, false), (file, true)]) {
        interrupt(&scene).await;
        let path = &spilled(&scene)[file];
        let mut bytes = std::fs::read(path).expect("a file");
        // In a checkpoint this is the last digit of a count.
        let at = bytes.len() - "0]}}".len();
        bytes[at] ^= 1;
        let spoiled = if is_deleted { std::fs::remove_file(path) } else { std::fs::write(path, bytes) };
        spoiled.expect("spoiled");
        let (sources, watched) = tiny(&scene, Injector::default());
        assert_eq!(report_of(&sources).await, expected, "{}", path.display());
        assert_eq!(watched.rows.lock().len(), scene.kv.all(keyspace::ROW).len(), "{}", path.display());
        assert_eq!(spilled(&scene), Vec::<PathBuf>::new());
    }
}

#[tokio::test(start_paused = true)]
async fn after_a_checkpoint_of_format_1_the_rows_are_read_again() {
    let scene = troubled().await;
    let expected = scene.report().await;
    interrupt(&scene).await;
    let path = spilled(&scene).into_iter().find(|path| path.extension().is_some_and(|it| it == "checkpoint"));
    let path = path.expect("a checkpoint");
    let json =
        String::from_utf8(std::fs::read(&path).expect("a file").split_off(blake3::OUT_LEN)).expect("JSON");
    let old = json.replacen(r#""format":2"#, r#""format":1"#, 1);
    std::fs::write(&path, [blake3::hash(old.as_bytes()).as_bytes(), old.as_bytes()].concat())
        .expect("written");
    let (sources, watched) = tiny(&scene, Injector::default());
    assert_eq!(report_of(&sources).await, expected);
    assert_eq!(watched.rows.lock().len(), scene.kv.all(keyspace::ROW).len());
}

#[tokio::test(start_paused = true)]
async fn two_runs_in_one_build_directory_give_the_same_report_however_they_overlap() {
    let scene = troubled().await;
    let expected = scene.report().await;
    let (sources, _) = tiny(&scene, Injector::default());
    for head_start in (0..60).step_by(3) {
        let later = async {
            for _ in 0..head_start {
                tokio::task::yield_now().await;
            }
            report_of(&sources).await
        };
        let (first, second) = tokio::join!(report_of(&sources), later);
        assert_eq!(first, expected, "{head_start} turns ahead");
        assert_eq!(second, expected, "{head_start} turns behind");
        assert_eq!(spilled(&scene), Vec::<PathBuf>::new());
    }
}

#[tokio::test(start_paused = true)]
async fn a_build_directory_without_room_for_temporary_files_is_an_error_that_names_it() {
    let (scene, _) = Scene::settled(&MIXED).await;
    std::fs::write(scene.test.dir.path().join("spill"), "not a folder").expect("written");
    let error = reconcile(&tiny(&scene, Injector::default()).0, [].into()).await.expect_err("no folder");
    assert!(matches!(error, ReconcileError::Spill(_)), "{error}");
    assert!(error.to_string().contains("/spill/"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn progress_reaches_all_rows_chunks_and_packets() {
    let (scene, _) = Scene::settled(&MIXED).await;
    let told: Arc<Mutex<Vec<Progress>>> = Arc::default();
    let list = Arc::clone(&told);
    let progress = Observer::new(move |progress| list.lock().push(progress));
    report_of(&Sources { progress, ..scene.sources(Injector::default()) }).await;
    let told = told.lock();
    let stages = told.chunk_by(|one, next| one.stage == next.stage);
    let ends: Vec<String> = stages.filter_map(<[Progress]>::last).map(Progress::to_string).collect();
    assert_eq!(
        ends,
        ["reading rows: 7 of 7", "verifying journals: 1 of 1", "comparing packets with the plan: 32 of 32"]
    );
}
