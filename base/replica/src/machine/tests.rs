//! Transactions and prefix views against a plain map.

use super::*;
use crate::testing::MemoryView;
use proptest::prelude::*;

fn view_of(pairs: &BTreeMap<Vec<u8>, Vec<u8>>) -> MemoryView {
    let mut view = MemoryView::default();
    view.commit(pairs.iter().map(|(key, value)| (key.clone().into(), Some(value.clone().into()))).collect());
    view
}

fn pairs(view: &dyn View, from: &[u8], to: &[u8], reverse: bool, limit: usize) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut found = Vec::new();
    view.scan(from, to, reverse, &mut |key, value| {
        assert!(found.len() < limit, "visited after a break");
        found.push((key.to_vec(), value.to_vec()));
        if found.len() == limit { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })
    .expect("a map does not fail");
    found
}

fn key() -> impl Strategy<Value = Vec<u8>> {
    // Few distinct keys, so that steps meet; 255 so that bounds carry.
    prop::collection::vec(prop_oneof![Just(0u8), Just(1), Just(2), Just(255)], 0..3)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(600))]

    #[test]
    fn a_transaction_reads_like_a_map_that_was_changed(
        base in prop::collection::btree_map(key(), prop::collection::vec(any::<u8>(), 1), 0..12),
        steps in prop::collection::vec((key(), prop::option::of(any::<u8>()), prop::option::weighted(0.1, key())), 0..24),
        from in key(), to in key(), reverse in any::<bool>(), limit in 1usize..9,
    ) {
        let view = view_of(&base);
        let mut txn = Txn::new(&view);
        let mut model = base.clone();
        for (key, value, end) in steps {
            if let Some(end) = end {
                model.retain(|kept, _| *kept < key || end <= *kept);
                txn.delete_range(key.into(), end.into());
            } else if let Some(value) = value {
                txn.put(key.clone(), vec![value]);
                model.insert(key, vec![value]);
            } else {
                txn.delete(key.clone());
                model.remove(&key);
            }
        }
        let expected = view_of(&model);
        prop_assert_eq!(
            pairs(&txn, &from, &to, reverse, limit),
            pairs(&expected, &from, &to, reverse, limit)
        );
        prop_assert_eq!(txn.get(&from), expected.get(&from));

        // Applying the writes to the base gives what the transaction showed.
        let writes = txn.into_writes();
        prop_assert!(writes.range(&[], &[], false).is_sorted_by(|one, other| one.0 < other.0));
        let mut applied = view;
        applied.commit_staged(writes);
        prop_assert_eq!(applied, expected);
    }

    #[test]
    fn a_prefix_view_shows_its_keys_and_no_others(
        base in prop::collection::btree_map(key(), prop::collection::vec(any::<u8>(), 1), 0..20),
        prefix in key(), from in key(), to in key(), reverse in any::<bool>(),
    ) {
        let view = view_of(&base);
        let cut = PrefixView::new(&view, prefix.clone().into());
        let inside = base.iter().filter_map(|(key, value)| {
            Some((key.strip_prefix(prefix.as_slice())?.to_vec(), value.clone()))
        });
        let inside: BTreeMap<_, _> = inside.collect();
        let model = view_of(&inside);
        prop_assert_eq!(pairs(&cut, &from, &to, reverse, 99), pairs(&model, &from, &to, reverse, 99));
        prop_assert_eq!(cut.get(&from), model.get(&from));
    }
}

#[test]
fn a_long_key_is_found_behind_its_prefix() {
    let long = vec![7u8; 300];
    let stored = [b"pp".as_slice(), &long].concat();
    let view = view_of(&BTreeMap::from([(stored, b"v".to_vec())]));
    let cut = PrefixView::new(&view, Bytes::from_static(b"pp"));
    assert_eq!(cut.get(&long), Ok(Some(Bytes::from_static(b"v"))));
}
