//! The machine checks starts, claims and returns, whatever their sender believes.

use kvsvr::api::{ControlOp, Kv, KvError};
use kvsvr::testing::LocalKv;
use ticket::id::{FileNo, SlotNo};
use ticket::sign::SigningKey;

use super::*;
use crate::records::{self, execute};
use crate::testkit::{BUILD, node, set_zone};

const PLACE: ClaimPlace = ClaimPlace { slot: SlotNo(1), file: FileNo(2), from: 30, generation: 0 };

fn boot(boot_epoch: u32) -> Step {
    Step::Boot { boot_epoch, key: SigningKey::from_bytes([3; 32]).verifying_key() }
}

fn record() -> ClaimRecord {
    let node = node("a1");
    let zone_epoch = Epoch(4);
    let at_ms = UnixMs(7);
    ClaimRecord { format: FORMAT, node, boot_epoch: 2, zone_epoch, to: 40, held: 10, at_ms, withheld: 0 }
}

#[tokio::test]
async fn a_node_claims_once_in_the_epochs_that_stand_and_returns_what_is_its_own() {
    let kv = LocalKv::with_system(OWNERSHIP);
    let send = async |name: &str, step| execute(&kv, node(name), BUILD, step).await;
    for (boot_epoch, is_next) in [(0, false), (2, false), (1, true), (1, false), (2, true)] {
        assert_eq!(send("a1", boot(boot_epoch)).await == Ok(Answer::Done), is_next, "{boot_epoch}");
    }
    assert_eq!(kv.range(ISSUER_PREFIX.as_bytes()).await.expect("read").pairs.len(), 2);
    let begin = (Change::Activate, UnixMs(0));
    let event = crate::testkit::event(&[]);
    assert_eq!(records::change_event(&kv, node("a1"), begin, None, &event).await, Ok(true));
    let event_revision = records::event(&kv).await.expect("read").expect("active").revision;
    let claim = |record| Step::Claim { place: PLACE, record, event_revision };
    set_zone(&kv, "a1", ZoneState::Failed, 4).await;
    assert_eq!(send("a1", claim(record())).await, Ok(Answer::Outdated));
    set_zone(&kv, "a1", ZoneState::Active, 4).await;
    for outdated in [
        claim(ClaimRecord { boot_epoch: 1, ..record() }),
        claim(ClaimRecord { zone_epoch: Epoch(3), ..record() }),
        Step::Claim { place: PLACE, record: record(), event_revision: event_revision - 1 },
    ] {
        assert_eq!(send("a1", outdated).await, Ok(Answer::Outdated));
    }
    let is_refused = |answer| matches!(answer, Err(KvError::Refused(_)));
    assert!(is_refused(send("b1", claim(record())).await));
    assert!(is_refused(send("a1", claim(ClaimRecord { to: 30, ..record() })).await));
    assert!(is_refused(send("a1", claim(ClaimRecord { format: 2, ..record() })).await));
    assert_eq!(send("a1", claim(record())).await, Ok(Answer::Done));
    let again = send("a1", claim(ClaimRecord { to: 50, ..record() })).await;
    assert_eq!(again, Ok(Answer::Claimed(record())));

    let rest = |first| Step::Return { place: PLACE, first, at_ms: UnixMs(7), withheld: 0 };
    assert!(is_refused(send("b1", rest(33)).await));
    assert!(is_refused(send("a1", rest(29)).await));
    for first in [35, 31] {
        assert_eq!(send("a1", rest(first)).await, Ok(Answer::Done));
    }
    let returned = kv.get(PLACE.return_key(BUILD).as_bytes()).await.expect("read").expect("written");
    assert_eq!(&returned.value[..], br#"{"format":1,"first":35,"at_ms":7}"#);

    for key in [PLACE.key(BUILD), boot_key(node("a1")), format!("{ISSUER_PREFIX}5a/a1/2")] {
        kv.put(key.as_bytes(), b"{}").await.expect_err("only commands write it");
        kv.txn(Vec::new(), vec![ControlOp::Delete(key.into())]).await.expect_err("it stays");
    }
    kv.execute_control(Bytes::from_static(b"{}")).await.expect_err("no command");
}

#[test]
fn the_format_is_frozen() {
    let check = |step, expected: &str| {
        let head = format!(r#"{{"format":1,"node":"a1","build":"{BUILD}","step":"#);
        assert_eq!(Command::encode(node("a1"), BUILD, step), format!("{head}{expected}}}"));
    };
    let key = serde_json::to_string(&SigningKey::from_bytes([3; 32]).verifying_key()).expect("JSON");
    check(boot(2), &format!(r#"{{"boot":{{"boot_epoch":2,"key":{key}}}}}"#));
    let place = r#""place":{"slot":1,"file":2,"from":30,"generation":0}"#;
    let claim =
        r#""record":{"format":1,"node":"a1","boot_epoch":2,"zone_epoch":4,"to":40,"held":10,"at_ms":7}"#;
    let step = Step::Claim { place: PLACE, record: record(), event_revision: 9 };
    check(step, &format!(r#"{{"claim":{{{place},{claim},"event_revision":9}}}}"#));
    let step = Step::Return { place: PLACE, first: 35, at_ms: UnixMs(7), withheld: 0 };
    check(step, &format!(r#"{{"return":{{{place},"first":35,"at_ms":7}}}}"#));
    let step =
        Step::Event { change: Change::Close, revision: Some(9), record: "{}".into(), at_ms: UnixMs(7) };
    check(step, r#"{"event":{"change":"close","revision":9,"record":"{}","at_ms":7}}"#);
}

#[tokio::test]
async fn a_claim_either_prevents_an_amendment_or_is_outdated_by_it() {
    let kv = LocalKv::with_system(OWNERSHIP);
    let a1 = node("a1");
    for boot_epoch in [1, 2] {
        execute(&kv, a1, BUILD, boot(boot_epoch)).await.expect("started");
    }
    set_zone(&kv, "a1", ZoneState::Active, 4).await;
    let event = crate::testkit::event(&[]);
    records::change_event(&kv, a1, (Change::Activate, UnixMs(0)), None, &event).await.expect("active");
    let event_revision = records::event(&kv).await.expect("read").expect("active").revision;
    let in_file = |file| ClaimPlace { file: FileNo(file), ..PLACE };
    let claim = async |file| {
        execute(&kv, a1, BUILD, Step::Claim { place: in_file(file), record: record(), event_revision }).await
    };
    let mut amended = ticket::control::EventRecord { manifest: ticket::digest::Digest::of(b"new"), ..event };
    amended.steering.version += 1;
    let amend = async |record, files: std::ops::Range<u32>| {
        records::amend_event(&kv, a1, event_revision, record, files.map(in_file).collect()).await
    };

    assert_eq!(claim(2).await, Ok(Answer::Done));
    assert_eq!(amend(&amended, 0..5).await, Ok(false));
    let other_grace = ticket::control::EventRecord { open_grace_ms: 77, ..amended.clone() };
    assert!(matches!(amend(&other_grace, 3..5).await, Err(KvError::Refused(_))));
    assert_eq!([amend(&amended, 3..5).await, amend(&amended, 3..5).await], [Ok(true), Ok(true)]);
    assert_eq!(claim(3).await, Ok(Answer::Outdated));
}
