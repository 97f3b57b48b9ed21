//! Conditional writes of records, against an in-memory store.

use std::future::ready;

use kvsvr::testing::{Fault, Injector, LocalKv};
use ticket::control::{BOOT_PREFIX, FORMAT};

use super::*;

#[tokio::test]
async fn a_record_is_replaced_only_by_who_has_seen_it() {
    let kv = LocalKv::new(1);
    let node = "b1".parse().expect("a node");
    let key = boot_key(node);
    let write = async |revision: Option<i64>, boot_epoch: u32| {
        let record = BootRecord { format: FORMAT, boot_epoch };
        compare_and_set(&kv, &key, revision, &record, Vec::new()).await
    };
    assert_eq!(write(None, 1).await, Ok(true));
    assert_eq!(write(None, 1).await, Ok(true), "an earlier sending arrived");
    assert_eq!(write(None, 2).await, Ok(false));
    let first = get::<BootRecord>(&kv, &key).await.expect("read").expect("a record").revision;
    kv.faults.set(Some(Fault::UnknownDone));
    assert!(matches!(write(Some(first), 2).await, Err(KvError::Unknown(_))), "it was written");
    kv.faults.set(None);
    assert_eq!(write(Some(first), 2).await, Ok(true));
    assert_eq!(write(Some(first), 3).await, Ok(false));
    let all: BTreeMap<NodeId, Versioned<BootRecord>> = range(&kv, BOOT_PREFIX).await.expect("read");
    assert_eq!(all[&node].record.boot_epoch, 2);
    kv.put(key.as_bytes(), b"{}").await.expect("put");
    get::<BootRecord>(&kv, &key).await.expect_err("what cannot be read is not absent");
}

const KEY: &str = "hongbao/counter";
const ATTEMPTS_MAX: u32 = 3;

#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error("refused")]
    Refused,
    #[error("contended")]
    Contended,
}

type Seen = Option<Versioned<BootRecord>>;
type Decision = Result<Update<BootRecord, u32>, Failure>;

fn counter(boot_epoch: u32) -> BootRecord {
    BootRecord { format: FORMAT, boot_epoch }
}

fn add_one(seen: Seen) -> Decision {
    let next = seen.map_or(0, |seen| seen.record.boot_epoch) + 1;
    Ok(Update::write(counter(next), next))
}

async fn run<F: Future<Output = Decision>>(
    kv: &LocalKv,
    decide: impl FnMut(Seen) -> F,
) -> Result<u32, Failure> {
    update(kv, KEY, ATTEMPTS_MAX, decide, || Failure::Contended).await
}

async fn stored(kv: &LocalKv) -> Option<u32> {
    get::<BootRecord>(kv, KEY).await.expect("read").map(|seen| seen.record.boot_epoch)
}

/// Adds one, while a rival stores the next of its values between each read and its write.
async fn race(kv: &LocalKv, rival: &[u32]) -> Result<u32, Failure> {
    let mut rival = rival.iter().copied();
    let decide = |seen| {
        let value = rival.next();
        async move {
            if let Some(value) = value {
                kv.put(KEY.as_bytes(), &encode(&counter(value))).await.expect("put");
            }
            add_one(seen)
        }
    };
    run(kv, decide).await
}

#[tokio::test]
async fn after_a_conflict_an_update_builds_on_the_other_write() {
    let kv = LocalKv::new(1);
    assert_eq!(race(&kv, &[10, 20]).await.expect("the last attempt succeeds"), 21);
    assert_eq!(stored(&kv).await, Some(21));
}

#[tokio::test]
async fn an_update_gives_up_when_its_attempts_are_used_up() {
    let kv = LocalKv::new(1);
    assert!(matches!(race(&kv, &[10, 20, 30]).await, Err(Failure::Contended)));
    assert_eq!(stored(&kv).await, Some(30));
}

#[tokio::test]
async fn an_update_without_a_change_only_reads() {
    let kv = LocalKv::new(1);
    assert_eq!(run(&kv, |_| ready(Ok(Update::Keep(7)))).await.expect("kept"), 7);
    assert_eq!(kv.faults.calls(), 1);
}

#[tokio::test]
async fn a_refusal_ends_an_update_at_once() {
    let kv = LocalKv::new(1);
    assert!(matches!(run(&kv, |_| ready(Err(Failure::Refused))).await, Err(Failure::Refused)));
    assert_eq!(kv.faults.calls(), 1);
}

#[tokio::test]
async fn an_update_whose_first_answer_is_lost_is_applied_once() {
    let kv = LocalKv::new(1).through(Injector::with([(1, Fault::UnknownDone)]));
    assert_eq!(run(&kv, |seen| ready(add_one(seen))).await.expect("sent again"), 1);
    assert_eq!(stored(&kv).await, Some(1));
}

#[tokio::test]
async fn an_update_that_is_never_answered_has_an_unknown_outcome() {
    for (fault, expected) in [(Fault::UnknownDone, Some(1)), (Fault::UnknownLost, None)] {
        let writes = (1..=u64::from(WRITES_MAX)).map(|call| (call, fault));
        let kv = LocalKv::new(1).through(Injector::with(writes));
        let outcome = run(&kv, |seen| ready(add_one(seen))).await;
        assert!(matches!(outcome, Err(Failure::Record(RecordError::Kv(KvError::Unknown(_))))), "{outcome:?}");
        assert_eq!(stored(&kv).await, expected);
    }
}

#[tokio::test]
async fn an_update_writes_nothing_while_a_condition_on_another_record_fails() {
    let kv = LocalKv::new(1);
    kv.put(b"hongbao/other", &encode(&counter(1))).await.expect("put");
    let decide = |_| {
        let conditions = vec![unchanged("hongbao/other", None)];
        ready(Ok(Update::Write { record: counter(1), conditions, outcome: 1 }))
    };
    assert!(matches!(run(&kv, decide).await, Err(Failure::Contended)));
    assert_eq!(stored(&kv).await, None);
}

#[tokio::test]
async fn an_update_does_not_take_an_unreadable_record_for_absent() {
    let kv = LocalKv::new(1);
    kv.put(KEY.as_bytes(), b"{}").await.expect("put");
    let outcome = run(&kv, |seen| ready(add_one(seen))).await;
    assert!(matches!(outcome, Err(Failure::Record(RecordError::Unreadable(_)))), "{outcome:?}");
}
