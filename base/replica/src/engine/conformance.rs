//! One test suite for every engine: it behaves like a map, and a crash loses only a suffix of the writes that
//! were not durable.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use proptest::prelude::*;

use crate::engine::rocks::{Memory, Mode, RocksEngine};
use crate::engine::sim::{SimDisk, SimEngine};
use crate::engine::{Batch, Engine, Op, View};
use crate::testing::{MemoryView, copy_image};

pub(crate) const SMALL: Memory =
    Memory { write_buffer_bytes: 64 << 10, block_cache_bytes: 1 << 20, background_jobs: 2 };

#[derive(Clone, Debug)]
enum Step {
    Write(Batch),
    WriteDurable(Batch),
    Flush,
    Pin,
    Crash(usize),
}

fn key() -> impl Strategy<Value = Vec<u8>> {
    prop::collection::vec(prop_oneof![Just(0u8), Just(1), Just(127), Just(255)], 0..4)
}

fn batch() -> impl Strategy<Value = Batch> {
    prop::collection::vec((0..6, key(), key()), 0..6).prop_map(|changes| {
        let mut batch = Batch::new();
        for (kind, key, other) in changes {
            match kind {
                0 => batch.delete(key),
                1 => batch.delete_range(key, other),
                _ => batch.put(key, other),
            }
        }
        batch
    })
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => batch().prop_map(Step::Write),
        2 => batch().prop_map(Step::WriteDurable),
        1 => Just(Step::Flush),
        1 => Just(Step::Pin),
        2 => any::<usize>().prop_map(Step::Crash),
    ]
}

fn apply(model: &mut MemoryView, batch: &Batch) {
    for op in batch.ops() {
        let writes = match op {
            Op::Put(key, value) => BTreeMap::from([(key.clone(), Some(value.clone()))]),
            Op::Delete(key) => BTreeMap::from([(key.clone(), None)]),
            Op::DeleteRange(from, to) => {
                let inside = model.iter().map(|(key, _)| key).filter(|key| (from..to).contains(key));
                inside.map(|key| (key.clone(), None)).collect()
            }
        };
        model.commit(writes);
    }
}

fn read(view: &dyn View, from: &[u8], to: &[u8], reverse: bool) -> Vec<(Bytes, Bytes)> {
    let mut found = Vec::new();
    view.scan(from, to, reverse, &mut |key, value| {
        found.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
        ControlFlow::Continue(())
    })
    .expect("healthy");
    found
}

fn check_reads(view: &dyn View, model: &MemoryView, from: &[u8], to: &[u8]) {
    for reverse in [false, true] {
        assert_eq!(read(view, from, to, reverse), read(model, from, to, reverse));
    }
    assert_eq!(view.get(from), model.get(from));
}

/// Takes the steps with `engine`. `crash` ends the process that has an engine and opens what is left.
fn check(
    mut engine: Arc<dyn Engine>,
    mut crash: impl FnMut(Arc<dyn Engine>, usize) -> Arc<dyn Engine>,
    steps: &[Step],
    (from, to): (&[u8], &[u8]),
) {
    // The state after each batch that may still be lost; the first is durable.
    let mut states = vec![MemoryView::default()];
    let mut pinned: Option<(Arc<dyn View>, MemoryView)> = None;
    for step in steps {
        let mut model = states.last().expect("never empty").clone();
        match step {
            Step::Write(batch) => {
                apply(&mut model, batch);
                engine.write(batch.clone()).expect("healthy");
                states.push(model);
            }
            Step::WriteDurable(batch) => {
                apply(&mut model, batch);
                engine.write_durable(batch.clone()).expect("healthy");
                states = vec![model];
            }
            Step::Flush => {
                engine.flush().expect("healthy");
                states = vec![model];
            }
            Step::Pin => pinned = Some((engine.snapshot(), model)),
            Step::Crash(seed) => {
                pinned = None;
                engine = crash(engine, *seed);
                let found = MemoryView::copy_of(&*engine);
                assert!(states.contains(&found), "{found:?} is none of {states:?}");
                states = vec![found];
            }
        }
        check_reads(&*engine, states.last().expect("never empty"), from, to);
        if let Some((view, model)) = &pinned {
            check_reads(&**view, model, from, to);
        }
    }
}

fn check_rocks(mode: Mode, steps: &[Step], bounds: (&[u8], &[u8])) {
    let home = tempfile::tempdir().expect("a directory");
    let mut live = home.path().join("live");
    let mut kills = 0;
    let open = |path: &Path| -> Arc<dyn Engine> {
        RocksEngine::open(path, mode, SMALL).expect("what is left opens")
    };
    let engine = open(&live);
    let crash = |engine, seed: usize| {
        // A kill, or an orderly end.
        if seed.is_multiple_of(2) {
            kills += 1;
            let image = home.path().join(format!("image{kills}"));
            copy_image(&live, &image);
            live = image;
        }
        drop(engine);
        open(&live)
    };
    check(engine, crash, steps, bounds);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    #[test]
    fn the_simulated_engine_is_a_map_that_loses_a_suffix(
        steps in prop::collection::vec(step(), 0..30), from in key(), to in key(),
    ) {
        let disk = SimDisk::new();
        let crash = |_, seed: usize| -> Arc<dyn Engine> {
            disk.crash(&mut |below| seed % below);
            SimEngine::open(&disk)
        };
        check(SimEngine::open(&disk), crash, &steps, (&from, &to));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { max_shrink_iters: 200, ..ProptestConfig::with_cases(16) })]

    #[test]
    fn rocksdb_with_a_log_is_a_map_that_loses_a_suffix(
        steps in prop::collection::vec(step(), 0..20), from in key(), to in key(),
    ) {
        check_rocks(Mode::Log, &steps, (&from, &to));
    }

    #[test]
    fn rocksdb_without_a_log_is_a_map_that_loses_a_suffix(
        steps in prop::collection::vec(step(), 0..20), from in key(), to in key(),
    ) {
        check_rocks(Mode::State, &steps, (&from, &to));
    }
}
