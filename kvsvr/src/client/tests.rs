//! Tests the client against the services of three members.
//!
//! Not here: watches that move between members, and calls during leader changes. `tests/etcd/consistency.rs` covers
//! them.

use replica::member::Member;
use tokio::time::timeout;
use world::clock::SystemClock;
use world::net::TcpNet;

use super::*;
use crate::limits::{CHANGES_PAGES_MAX, CHANGES_WAIT, DATA_VALUE_BYTES_MAX, WATCH_PAGE_BYTES};
use crate::testing::commands::{compact, delete, logged, put};
use crate::testing::trio::Trio;

const PATIENCE: Duration = Duration::from_secs(60);

async fn trio() -> (Trio, Client) {
    trio_with_deadline(CALL_DEADLINE).await
}

async fn trio_with_deadline(deadline: Duration) -> (Trio, Client) {
    let trio = Trio::start(Arc::new(SystemClock::new())).await;
    let endpoints = trio.members.iter().map(|member| (member.node, member.peer_address.clone())).collect();
    let config = ClientConfig { deadline, ..ClientConfig::new(endpoints, 1) };
    (trio, Client::new(Arc::new(TcpNet), config))
}

async fn next(watcher: &mut Watcher) -> Result<WatchBatch, WatchEnd> {
    timeout(PATIENCE, watcher.next()).await.expect("in time")
}

#[tokio::test]
async fn a_watch_tells_puts_and_deletes_under_its_prefix_and_ends_if_they_are_compacted() {
    let (trio, client) = trio().await;
    for command in [put("a/1", "x"), put("b/1", "y"), delete("a/1", "")] {
        trio.shared.propose(logged(command)).await.expect("taken");
    }
    let mut watcher = client.watch(b"a/", Some(2));
    let mut events = Vec::new();
    while events.len() < 2 {
        events.extend(next(&mut watcher).await.expect("goes on").events);
    }
    assert!(matches!(&events[0], WatchEvent::Put(pair) if pair.value == "x" && pair.mod_revision == 2));
    assert_eq!(events[1], WatchEvent::Delete { key: "a/1".into(), revision: 4 });
    trio.shared.propose(logged(compact(4))).await.expect("taken");
    assert_eq!(next(&mut client.watch(b"a/", Some(3))).await, Err(WatchEnd::Compacted { revision: 4 }));
    assert_eq!(next(&mut client.watch(b"a/", Some(4))).await.expect("kept").events, events[1..]);
}

#[tokio::test]
async fn a_watch_is_not_kept_by_members_without_a_leader() {
    let (trio, client) = trio().await;
    trio.shared.propose(logged(put("k", "v"))).await.expect("taken");
    trio.shared.elect(None);
    let mut watcher = client.watch(b"k", Some(2));
    let told = timeout(Duration::from_millis(300), watcher.next()).await;
    assert!(told.is_err(), "a member that is cut off keeps it: {told:?}");
    trio.shared.elect(Some(trio.members[2].node));
    assert_eq!(next(&mut watcher).await.expect("goes on").events.len(), 1);
}

async fn changes(client: &Client, after: i64, answering: Answering) -> Option<Changes> {
    client.changes(&["a/".into(), "c".into()], after, answering).await.expect("answered")
}

#[tokio::test]
async fn changes_are_those_of_the_prefixes_and_unknown_beyond_the_history() {
    let (trio, client) = trio().await;
    for command in [put("a/1", "x"), put("b/1", "y"), delete("a/1", ""), put("c", "z"), put("d", "")] {
        trio.shared.propose(logged(command)).await.expect("taken");
    }
    for answering in [Answering::AtOnce, Answering::OnChange] {
        let Changes { events, through, is_current } = changes(&client, 1, answering).await.expect("kept");
        assert_eq!(events.iter().map(WatchEvent::revision).collect::<Vec<_>>(), [2, 4, 5]);
        assert_eq!(events[1], WatchEvent::Delete { key: "a/1".into(), revision: 4 });
        assert_eq!((through, is_current), (6, true));
        let nothing = Changes { events: Vec::new(), through: 6, is_current: true };
        assert_eq!(changes(&client, 5, answering).await, Some(nothing));
        assert_eq!(changes(&client, 7, answering).await, None, "a revision of another store");
    }
    trio.shared.propose(logged(compact(4))).await.expect("taken");
    assert_eq!(changes(&client, 2, Answering::AtOnce).await, None);
}

#[tokio::test]
async fn a_long_history_of_changes_comes_in_parts() {
    let (trio, client) = trio().await;
    let value = Bytes::from(vec![7; WATCH_PAGE_BYTES]);
    for _ in 0..=CHANGES_PAGES_MAX {
        trio.shared.propose(logged(put("c", value.clone()))).await.expect("taken");
    }
    let first = changes(&client, 1, Answering::AtOnce).await.expect("kept");
    let rest = changes(&client, first.through, Answering::AtOnce).await.expect("kept");
    assert_eq!((first.events.len(), first.is_current), (CHANGES_PAGES_MAX, false));
    assert_eq!((rest.events.len(), rest.is_current), (1, true));
}

#[tokio::test]
async fn a_member_without_a_leader_never_says_that_nothing_has_changed() {
    let (trio, client) = trio_with_deadline(4 * CHANGES_WAIT).await;
    trio.shared.elect(None);
    let answer = client.changes(&["c".into()], 1, Answering::OnChange).await;
    assert!(matches!(answer, Err(KvError::Unavailable(_))), "{answer:?}");
}

#[tokio::test]
async fn a_watch_between_two_keys_leaves_out_the_others() {
    let (trio, client) = trio().await;
    for key in ["f1", "f4", "f2"] {
        trio.shared.propose(logged(put(key, "v"))).await.expect("taken");
    }
    let batch = client.watch_between(b"f2", b"f4", 1).next().await.expect("goes on");
    assert_eq!(batch.events.iter().map(WatchEvent::key).collect::<Vec<_>>(), ["f2"]);
}

fn put_data(values: &[usize]) -> Unit {
    let op = |(number, length): (usize, &usize)| {
        let key = Bytes::from(format!("k{number}"));
        DataOp::Put { key, value: vec![7; *length].into() }
    };
    Unit { partition: "p".into(), ops: values.iter().enumerate().map(op).collect() }
}

#[tokio::test]
async fn writes_of_any_size_are_done_or_refused_at_once() {
    // A write that is tried again until its deadline hangs.
    let (_trio, client) = trio_with_deadline(Duration::from_secs(3_600)).await;
    let write = async |units| timeout(PATIENCE, client.write(units)).await.expect("it is not tried again");
    // Together 10 MB: more than an entry of the log takes.
    let mut units = vec![put_data(&[600_000]); 16];
    units.extend([put_data(&[DATA_VALUE_BYTES_MAX]), put_data(&[DATA_VALUE_BYTES_MAX; 2])]);
    let outcomes = write(units).await;
    assert_eq!(outcomes, vec![Ok(UnitOutcome::Done); 18]);
    let outcomes = write(vec![put_data(&[1]), put_data(&[1 << 20; 3]), put_data(&[1])]).await;
    assert!(matches!(&outcomes[1], Err(KvError::Refused(_))), "{:?}", outcomes[1]);
    assert_eq!([&outcomes[0], &outcomes[2]], [&Ok(UnitOutcome::Done); 2]);
}

#[tokio::test]
async fn values_that_no_single_answer_holds_are_all_read() {
    let (_trio, client) = trio().await;
    assert_eq!(client.write(vec![put_data(&[DATA_VALUE_BYTES_MAX])]).await, [Ok(UnitOutcome::Done)]);
    let keys = ["k0", "k0", "k0", "k0", "none", "k0"];
    let keys = keys.map(|key| DataKey { partition: "p".into(), key: key.into() });
    let values = client.read(keys.to_vec()).await.expect("read");
    let lengths: Vec<_> = values.iter().map(|value| value.as_ref().map(Bytes::len)).collect();
    let long = Some(DATA_VALUE_BYTES_MAX);
    assert_eq!(lengths, [long, long, long, long, None, long]);
}

#[tokio::test]
async fn a_command_sees_the_record_that_is_named_with_it() {
    let (trio, client) = trio().await;
    trio.shared.propose(logged(put("k", "v"))).await.expect("taken");
    let commands = ["k", "other"].map(|key| (0, Bytes::from(key)));
    let refused = Err(KvError::Refused("no witness".to_owned()));
    let answers = client.execute(commands.to_vec(), Some("k")).await;
    assert_eq!(answers, [Ok(Bytes::from("v")), refused.clone()]);
    assert_eq!(client.execute(commands.to_vec(), None).await, [refused.clone(), refused]);
}

#[tokio::test]
async fn a_command_is_repeated_until_it_is_answered_and_a_write_is_not() {
    let (trio, client) = trio().await;
    trio.data.lose_replies(1);
    let answers = client.execute(vec![(0, "k".into())], None).await;
    assert_eq!(answers, [Err(KvError::Refused("no witness".to_owned()))]);
    trio.data.lose_replies(1);
    let outcomes = client.write(vec![put_data(&[1])]).await;
    assert!(matches!(outcomes[..], [Err(KvError::Unknown(_))]), "{outcomes:?}");
}
