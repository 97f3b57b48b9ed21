//! Tests that no command content can make applying fail: arbitrary bytes, and requests at the limits.

use proptest::prelude::*;
use proptest::sample::Index;
use replica::testing::LocalMachine;

use super::model_steps::{Step, step};
use crate::limits::TXN_DEPTH_MAX;
use crate::machine::control::*;
use crate::testing::commands::{logged, put, read};
use crate::testing::forwarded;
use crate::wire::native::auth_change::{Change, Enable};

/// Applies a command as it stands in a log.
fn apply(machine: &mut LocalMachine<ControlMachine>, command: &Bytes) -> Reply {
    read(machine.apply(command).expect("a command cannot make applying fail"))
}

fn nested(levels: usize) -> TxnRequest {
    (0..levels).fold(TxnRequest::default(), |inner, _| {
        let op = RequestOp { request: Some(Op::RequestTxn(inner)) };
        TxnRequest { success: vec![op], ..TxnRequest::default() }
    })
}

fn change(change: Option<Change>) -> Command {
    Command::Auth(AuthChange { change })
}

fn any_change() -> impl Strategy<Value = Command> {
    let name = || prop_oneof![Just(""), Just("root"), Just("ann")].prop_map(str::to_owned);
    let add = (name(), name()).prop_map(|(name, hashed_password)| {
        Change::UserAdd(AuthUserAddRequest { name, hashed_password, ..AuthUserAddRequest::default() })
    });
    let grant = (name(), name())
        .prop_map(|(user, role)| Change::UserGrantRole(AuthUserGrantRoleRequest { user, role }));
    let delete = name().prop_map(|name| Change::UserDelete(AuthUserDeleteRequest { name }));
    let role = name().prop_map(|name| Change::RoleAdd(AuthRoleAddRequest { name }));
    let enable = Just(Change::Enable(Enable { token_key: Bytes::new() }));
    prop_oneof![add, grant, delete, role, enable].prop_map(|some| change(Some(some)))
}

fn any_command() -> impl Strategy<Value = Vec<u8>> {
    let command = step().prop_filter_map("a read is no command", |step| match step {
        Step::Command(command) => Some(command),
        Step::Read(_) | Step::Sweep => None,
    });
    let alarm = (0i32..4, 0i32..4, 0u64..3)
        .prop_map(|(action, alarm, member_id)| Command::Alarm(AlarmRequest { action, member_id, alarm }));
    let author = prop_oneof![
        4 => Just(None),
        1 => (0u64..4).prop_map(|auth_revision| Some(Author { user: "ann".to_owned(), auth_revision })),
    ];
    (prop_oneof![8 => command, 1 => alarm, 2 => any_change()], author)
        .prop_map(|(command, author)| ControlCommand { command: Some(command), author }.encode_to_vec())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1_000))]

    #[test]
    fn bytes_that_a_port_takes_apply_and_so_does_everything_else_in_a_log(
        bodies in prop::collection::vec(
            (any_command(), prop::collection::vec((any::<Index>(), any::<u8>()), 0..4)), 1..24,
        )
    ) {
        let mut machine = LocalMachine::new(ControlMachine::PLAIN);
        for (mut body, changes) in bodies {
            for (place, byte) in changes {
                let place = place.index(body.len());
                body[place] = byte;
            }
            let logged = [&[codec::FORMAT][..], &body].concat();
            if let Some(command) = forwarded(body.into()) {
                apply(&mut machine, &command);
            }
            apply(&mut machine, &logged.into());
        }
    }

    #[test]
    fn no_bytes_make_applying_fail(bytes in prop::collection::vec(any::<u8>(), 0..80)) {
        apply(&mut LocalMachine::new(ControlMachine::PLAIN), &bytes.into());
    }
}

#[test]
fn a_small_transaction_has_no_huge_answer() {
    let mut machine = LocalMachine::new(ControlMachine::PLAIN);
    apply(&mut machine, &logged(put("k", vec![7; 1 << 20])));
    let before = machine.view().clone();
    let txn = |ranges: usize| {
        let key = Bytes::from("a");
        let range_end = Bytes::from("z");
        let range = Op::RequestRange(RangeRequest { key, range_end, ..RangeRequest::default() });
        let put = Op::RequestPut(PutRequest { key: "new".into(), ..PutRequest::default() });
        let requests = std::iter::repeat_n(range, ranges).chain([put]);
        let success = requests.map(|request| RequestOp { request: Some(request) }).collect();
        logged(Command::Txn(TxnRequest { success, ..TxnRequest::default() }))
    };
    assert_eq!(apply(&mut machine, &txn(40)), Reply::Refused(Refusal::RequestTooLarge as i32));
    assert_eq!(*machine.view(), before, "a refused transaction wrote");
    assert!(matches!(apply(&mut machine, &txn(20)), Reply::Txn(_)));
}

#[test]
fn pairs_that_a_command_replaces_deletes_or_has_written_count_for_its_answer() {
    const LARGE: usize = 1 << 20;
    let mut machine = LocalMachine::new(ControlMachine::PLAIN);
    let key = |number: usize| Bytes::from(format!("k{number:02}"));
    let put = |number: usize, value: usize| PutRequest {
        key: key(number),
        value: vec![7; value].into(),
        prev_kv: true,
        ..PutRequest::default()
    };
    let get = |number: usize| Op::RequestRange(RangeRequest { key: key(number), ..RangeRequest::default() });
    let txn = |ops: Vec<Op>| {
        let success = ops.into_iter().map(|op| RequestOp { request: Some(op) }).collect();
        Command::Txn(TxnRequest { success, ..TxnRequest::default() })
    };
    let mut is_refused = |command: Command| {
        let reply = apply(&mut machine, &logged(command));
        reply == Reply::Refused(Refusal::RequestTooLarge as i32)
    };
    let own = std::iter::once(Op::RequestPut(put(0, LARGE)));
    assert!(is_refused(txn(own.chain((0..50).map(|_| get(0))).collect())), "the store is empty before it");
    for number in 0..50 {
        assert!(!is_refused(Command::Put(put(number, LARGE))));
    }
    let delete = |prev_kv| DeleteRangeRequest { key: key(0), range_end: "l".into(), prev_kv };
    assert!(is_refused(Command::DeleteRange(delete(true))));
    assert!(is_refused(txn(vec![Op::RequestDeleteRange(delete(true))])));
    assert!(is_refused(txn((0..50).map(|number| Op::RequestPut(put(number, 0))).collect())));
    assert!(is_refused(txn((0..50).map(|_| get(1)).chain([Op::RequestPut(put(0, 0))]).collect())));
    assert!(!is_refused(txn((0..20).map(|number| Op::RequestPut(put(number, 0))).collect())));
    assert!(!is_refused(Command::DeleteRange(delete(false))));
}

#[test]
fn commands_that_break_a_rule_are_refused_and_the_next_one_is_carried_out() {
    let password = || "in clear".to_owned();
    let add = AuthUserAddRequest { name: "ann".to_owned(), password: password(), ..Default::default() };
    let replace = AuthUserChangePasswordRequest {
        name: "ann".to_owned(),
        password: password(),
        ..AuthUserChangePasswordRequest::default()
    };
    let cases = [
        (change(None), Refusal::InvalidAuthMgmt),
        (change(Some(Change::UserAdd(add))), Refusal::InvalidAuthMgmt),
        (change(Some(Change::UserChangePassword(replace))), Refusal::InvalidAuthMgmt),
        (Command::Txn(nested(TXN_DEPTH_MAX + 1)), Refusal::TooManyOps),
        // Deeper than the decoder reads.
        (Command::Txn(nested(60)), Refusal::Unspecified),
    ];
    let mut machine = LocalMachine::new(ControlMachine::PLAIN);
    for (command, refusal) in cases {
        assert!(check_command(&command).is_err(), "a port takes it: {refusal:?}");
        let reply = apply(&mut machine, &logged(command));
        assert_eq!(reply, Reply::Refused(refusal as i32));
    }
    let unknown = codec::store(&ControlCommand::default());
    assert_eq!(apply(&mut machine, &unknown), Reply::Refused(Refusal::Unspecified as i32));
    assert!(machine.view().iter().next().is_none(), "a refused command wrote");

    let deep = Command::Txn(nested(TXN_DEPTH_MAX));
    assert_eq!(check_command(&deep), Ok(()));
    assert!(matches!(apply(&mut machine, &logged(deep)), Reply::Txn(_)));
}

#[test]
fn what_concerns_any_number_of_keys_is_known_to_take_long() {
    let check = |command: Command, long: bool| {
        assert_eq!(ControlMachine::takes_long(&(command.clone(), None)), long, "{command:?}");
    };
    let key = Bytes::from_static(b"a");
    let range_end = Bytes::from_static(b"b");
    let one = DeleteRangeRequest { key: key.clone(), ..DeleteRangeRequest::default() };
    let many = DeleteRangeRequest { range_end: range_end.clone(), ..one.clone() };
    let txn =
        |request| TxnRequest { success: vec![RequestOp { request: Some(request) }], ..TxnRequest::default() };
    let compare = Compare { key: key.clone(), range_end, ..Compare::default() };
    check(Command::Put(PutRequest { key, ..PutRequest::default() }), false);
    check(Command::DeleteRange(one.clone()), false);
    check(Command::DeleteRange(many.clone()), true);
    check(Command::Txn(txn(Op::RequestDeleteRange(one))), false);
    let nested = txn(Op::RequestDeleteRange(many));
    check(Command::Txn(txn(Op::RequestTxn(nested))), true);
    check(Command::Txn(TxnRequest { compare: vec![compare], ..TxnRequest::default() }), true);
    check(Command::LeaseRevoke(LeaseRevokeRequest { id: 7 }), true);
}
