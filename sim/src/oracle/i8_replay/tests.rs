//! Breaks each rule once, then checks that generated histories pass and corrupted ones fail.

use super::*;
use crate::history::{Moments, Outcome};
use crate::oracle::testing::{
    Asked, carry_out, delete, expect_part, history, kv_history, lost, put, spoil_a_read, wrote,
};

/// Checks a history of a KV that did `did`.
fn check_history(did: &[&KvCall], history: &KvHistory, expected: Option<&str>) {
    let mut end = KvEnd::default();
    for call in did {
        carry_out(&mut end, call);
    }
    expect_part(&check(history, Some(&end)), expected);
}

/// Checks operations that were made one after the other.
fn check_ops(did: &[&KvCall], ops: Vec<Asked>, expected: Option<&str>) {
    check_history(did, &history(ops), expected);
}

fn swap(compare: Compare, value: &str) -> KvCall {
    KvCall::Txn { compares: vec![compare], writes: vec![Write::Put("k".to_owned(), value.to_owned())] }
}

/// Returns a call that changed nothing.
fn read(call: &KvCall, revision: i64, found: Vec<Option<Pair>>) -> Asked {
    (call.clone(), Outcome::Done(KvReply { revision, wrote: false, found }))
}

fn pair(value: &str, create_revision: i64, mod_revision: i64, version: i64) -> Pair {
    Pair { value: value.to_owned(), create_revision, mod_revision, version }
}

fn get(revision: i64, pair: Option<Pair>) -> Asked {
    read(&KvCall::Get { key: "k".to_owned() }, revision, vec![pair])
}

#[test]
fn a_life_of_a_key_is_accepted() {
    let [x, y, z] = ["x", "y", "z"].map(put);
    let compared = swap(Compare::Absent("k".to_owned()), "w");
    let ops = vec![
        get(0, None),
        wrote(&x, 1),
        lost(&y),
        get(1, Some(pair("x", 1, 1, 1))),
        get(2, Some(pair("y", 1, 2, 2))),
        read(&compared, 2, vec![Some(pair("y", 1, 2, 2))]),
        wrote(&delete(), 3),
        read(&delete(), 3, Vec::new()),
        wrote(&compared, 4),
        lost(&z),
    ];
    check_ops(&[&x, &y, &delete(), &compared], ops, None);
}

#[test]
fn a_stale_read_is_seen() {
    let x = put("x");
    let y = put("y");
    let stale = get(1, Some(pair("x", 1, 1, 1)));
    check_ops(&[&x, &y], vec![wrote(&x, 1), wrote(&y, 2), stale], Some("a client saw 2 before it began"));
    let hidden = get(2, Some(pair("x", 1, 1, 1)));
    check_ops(&[&x, &y], vec![wrote(&x, 1), wrote(&y, 2), hidden], Some("was answered with"));
    check_ops(&[&x], vec![wrote(&x, 1), get(1, None)], Some("was answered with"));
    check_ops(&[&x], vec![wrote(&x, 1), get(1, Some(pair("x", 1, 1, 2)))], Some("was answered with"));
    check_ops(&[&x], vec![wrote(&x, 1), read(&delete(), 1, Vec::new())], Some("was answered with"));
}

#[test]
fn an_acknowledged_write_that_is_gone_is_seen() {
    let x = put("x");
    let y = put("y");
    check_ops(&[&x], vec![wrote(&x, 1), wrote(&y, 2)], Some("but a client had already seen 2"));
    check_ops(&[&x, &x], vec![lost(&x), wrote(&y, 2)], Some("which changed"));
}

#[test]
fn an_unanswered_write_happens_once_and_not_before_it_is_asked_for_and_a_refused_one_never() {
    let x = put("x");
    let y = put("y");
    check_ops(&[&x, &y], vec![wrote(&x, 1), lost(&y)], None);
    check_ops(&[&x], vec![wrote(&x, 1), lost(&y)], None);
    check_ops(&[&x, &y, &y], vec![wrote(&x, 1), lost(&y)], Some("revision 3 changed"));
    let early = vec![lost(&x), get(2, Some(pair("y", 1, 2, 2))), lost(&y)];
    check_ops(&[&x, &y], early, Some("revision 2 changed"));
    let refused = (put("y"), Outcome::Refused("no".to_owned()));
    check_ops(&[&put("y")], vec![refused], Some("no call can have asked for that"));
}

#[test]
fn of_two_unanswered_removals_the_conditional_one_comes_while_its_condition_holds() {
    let x = put("x");
    let y = put("y");
    let compares = vec![Compare::ModRevision("k".to_owned(), 1)];
    let conditional = KvCall::Txn { compares, writes: vec![Write::Delete("k".to_owned())] };
    let ops = vec![lost(&delete()), lost(&conditional), wrote(&x, 1), wrote(&y, 3)];
    check_ops(&[&x, &delete(), &y, &delete()], ops.clone(), None);
    let late = vec![lost(&conditional), wrote(&x, 1), wrote(&y, 2)];
    check_ops(&[&x, &y, &delete()], late, Some("revision 3 changed"));
}

#[test]
fn a_condition_is_judged_by_revision_value_and_absence() {
    let x = put("x");
    let key = || "k".to_owned();
    for (compare, holds) in [
        (Compare::Absent(key()), false),
        (Compare::ModRevision(key(), 1), true),
        (Compare::ModRevision(key(), 2), false),
        (Compare::Value(key(), "x".to_owned()), true),
        (Compare::Value(key(), "w".to_owned()), false),
    ] {
        let call = swap(compare, "z");
        let did = [&x, &put("z")];
        let right = vec![wrote(&x, 1), wrote(&call, 2)];
        check_ops(&did, right, if holds { None } else { Some("which changed") });
        let denied = vec![wrote(&x, 1), read(&call, 1, Vec::new())];
        check_ops(&did[..1], denied, if holds { Some("was answered with") } else { None });
    }
}

#[test]
fn two_writes_that_were_told_one_revision_are_seen() {
    let mut moments = Moments::default();
    let mut history = KvHistory::default();
    let ids = [(); 2].map(|()| history.invoke(moments.next(0), 1, None, put("x")));
    for id in ids {
        history.finish(moments.next(0), id, wrote(&put("x"), 1).1);
    }
    check_history(&[&put("x")], &history, Some("2 writes returned revision 1"));
}

#[test]
fn changes_that_do_not_follow_from_each_other_or_make_the_scan_are_seen() {
    let (history, kv) = kv_history(3);
    let check_end = |spoil: fn(&mut KvEnd), expected| {
        let mut end = kv.clone();
        spoil(&mut end);
        expect_part(&check(&history, Some(&end)), Some(expected));
    };
    check_end(|end| end.changes[0].pair.iter_mut().for_each(|pair| pair.version += 1), "became");
    check_end(|end| drop(end.changes.remove(0)), "became");
    let insert = |end: &mut KvEnd| drop(end.contents.insert("other".to_owned(), pair("x", 1, 1, 1)));
    check_end(insert, "at the end key other");
}

#[test]
fn made_histories_are_accepted_and_spoilt_reads_are_found() {
    for seed in 0..300 {
        let (history, end) = kv_history(seed);
        let verdict = check(&history, Some(&end));
        assert!(verdict.held, "seed {seed}: {}", verdict.detail);
        let Some(bad) = spoil_a_read(&history, seed) else { continue };
        let verdict = check(&bad, Some(&end));
        assert_eq!(verdict.violation_count, 1, "seed {seed}: {}", verdict.detail);
    }
}
