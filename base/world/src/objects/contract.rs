//! The behaviour that every [`ObjectStore`] must have. Each check takes an empty store.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::try_join_all;

use super::store::{OBJECT_BYTES_MAX, ObjectError, ObjectStore};

type Store = Arc<dyn ObjectStore>;

const RACERS: u8 = 8;
const RACER_BYTES: usize = 100_000;

/// Declares a module with one test for each check. `$open` resolves to a store and to what keeps it alive.
macro_rules! check_contract {
    ($module:ident, $flavor:literal, $open:expr) => {
        mod $module {
            use super::*;

            $crate::objects::contract::check_contract!(@tests $flavor, $open,
                a_put_replaces_the_object,
                a_create_keeps_the_first_object,
                an_empty_object_exists,
                a_folder_is_not_an_object,
                a_listing_has_only_the_objects_directly_in_the_folder,
                a_removal_can_be_repeated,
                bad_names_and_sizes_are_denied,
                one_of_racing_creators_wins,
                one_of_racing_puts_stays_whole
            );
        }
    };
    (@tests $flavor:literal, $open:expr, $($check:ident),+) => {$(
        #[tokio::test(flavor = $flavor)]
        async fn $check() {
            let (store, _guard) = $open.await;
            $crate::objects::contract::$check(std::sync::Arc::new(store)).await;
        }
    )+};
}
pub(super) use check_contract;

pub(super) async fn a_put_replaces_the_object(store: Store) {
    assert_eq!(store.get("a/b/c").await, Ok(None));
    store.put("a/b/c", "old".into()).await.expect("written");
    store.put("a/b/c", "new".into()).await.expect("written");
    assert_eq!(store.get("a/b/c").await, Ok(Some("new".into())));
}

pub(super) async fn a_create_keeps_the_first_object(store: Store) {
    assert_eq!(store.create("log/1", "first".into()).await, Ok(true));
    assert_eq!(store.create("log/1", "second".into()).await, Ok(false));
    assert_eq!(store.get("log/1").await, Ok(Some("first".into())));
}

pub(super) async fn an_empty_object_exists(store: Store) {
    assert_eq!(store.exists("empty").await, Ok(false));
    store.put("empty", Bytes::new()).await.expect("written");
    assert_eq!(store.exists("empty").await, Ok(true));
    assert_eq!(store.get("empty").await, Ok(Some(Bytes::new())));
}

pub(super) async fn a_folder_is_not_an_object(store: Store) {
    store.put("log/1", "x".into()).await.expect("written");
    assert_eq!(store.exists("log").await, Ok(false));
    assert_eq!(store.get("log").await, Ok(None));
    assert_eq!(store.remove("log").await, Ok(()));
    assert_eq!(store.exists("log/1").await, Ok(true));
}

pub(super) async fn a_listing_has_only_the_objects_directly_in_the_folder(store: Store) {
    for name in ["log/3", "log/1", "log/old/4", "log/2.x", "logs/5", "top"] {
        assert_eq!(store.create(name, "x".into()).await, Ok(true));
    }
    assert_eq!(store.list("log").await.expect("listed"), ["1", "2.x", "3"]);
    assert_eq!(store.list("log/old/").await.expect("listed"), ["4"]);
    assert_eq!(store.list("").await.expect("listed"), ["top"]);
    assert_eq!(store.list("missing").await, Ok(Vec::new()));
    assert_eq!(store.list("top").await, Ok(Vec::new()));
}

pub(super) async fn a_removal_can_be_repeated(store: Store) {
    store.put("a/b", "x".into()).await.expect("written");
    assert_eq!(store.remove("a/b").await, Ok(()));
    assert_eq!(store.remove("a/b").await, Ok(()));
    assert_eq!(store.create("a/b", "y".into()).await, Ok(true));
}

pub(super) async fn bad_names_and_sizes_are_denied(store: Store) {
    for name in ["", "a/", "a//b", "a/../b", ".a", "a b", "a?b", "a.partial", "红包"] {
        assert!(matches!(store.get(name).await, Err(ObjectError::Denied(_))), "{name}");
        assert!(matches!(store.put(name, "x".into()).await, Err(ObjectError::Denied(_))), "{name}");
    }
    let large = Bytes::from(vec![0; OBJECT_BYTES_MAX + 1]);
    assert!(matches!(store.create("large", large).await, Err(ObjectError::Denied(_))));
}

fn bytes_of(racer: u8) -> Bytes {
    vec![racer; RACER_BYTES].into()
}

pub(super) async fn one_of_racing_creators_wins(store: Store) {
    for name in ["log/1", "log/2", "log/a/3", "log/b/4"] {
        let outcomes = try_join_all((0..RACERS).map(|racer| store.create(name, bytes_of(racer)))).await;
        let outcomes = outcomes.expect("no error");
        let winners: Vec<u8> = (0..RACERS).filter(|racer| outcomes[usize::from(*racer)]).collect();
        assert_eq!(winners.len(), 1);
        assert_eq!(store.get(name).await, Ok(Some(bytes_of(winners[0]))));
    }
}

pub(super) async fn one_of_racing_puts_stays_whole(store: Store) {
    try_join_all((0..RACERS).map(|racer| store.put("a/b", bytes_of(racer)))).await.expect("written");
    let stored = store.get("a/b").await.expect("read").expect("an object");
    assert_eq!(stored, bytes_of(stored[0]));
}
