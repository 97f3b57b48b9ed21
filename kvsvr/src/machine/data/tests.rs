//! Tests that the data machine rejects invalid commands and arbitrary bytes, and keeps running.

use proptest::prelude::*;
use proptest::sample::Index;
use replica::codec::store;
use replica::testing::LocalMachine;

use super::*;
use crate::wire::native::Unit;

fn short() -> impl Strategy<Value = Bytes> {
    prop_oneof![Just(""), Just("a"), Just("b"), Just("12345678")]
        .prop_map(|text: &str| Bytes::from(text.to_owned()))
}

const ALONE: DataMachine = DataMachine { procedure: Procedure::NONE, group: 0, groups: 1 };

fn op() -> impl Strategy<Value = Op> {
    let kind = prop_oneof![
        (short(), short()).prop_map(|(key, value)| Kind::InsertIfAbsent(InsertIfAbsent { key, value })),
        (short(), short()).prop_map(|(key, value)| Kind::Put(Put { key, value })),
    ];
    prop::option::weighted(0.95, kind).prop_map(|op| Op { op })
}

fn command() -> impl Strategy<Value = DataCommand> {
    let unit = (prop::collection::vec(op(), 0..4), short()).prop_map(|(ops, command)| Unit { ops, command });
    prop::collection::vec(unit, 0..4).prop_map(|units| DataCommand { units, witness: None })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1_000))]

    #[test]
    fn whatever_its_bytes_a_command_applies(
        commands in prop::collection::vec(
            (command(), prop::collection::vec((any::<Index>(), any::<u8>()), 0..3)), 1..20,
        )
    ) {
        let mut machine = LocalMachine::new(ALONE);
        for (command, changes) in commands {
            let mut bytes = store(&command).to_vec();
            for (place, byte) in changes {
                let place = place.index(bytes.len());
                bytes[place] = byte;
            }
            machine.apply(&bytes.into()).expect("a command cannot make applying fail");
        }
    }
}

fn write(machine: &mut LocalMachine<DataMachine>, units: Vec<Unit>) -> Vec<Outcome> {
    let reply = machine.apply(&store(&DataCommand { units, witness: None })).expect("answered");
    let replies = WriteResponse::decode(reply).expect("a reply").replies;
    replies.into_iter().map(|reply| reply.outcome.expect("an outcome")).collect()
}

fn put(key: &'static str) -> Unit {
    let put = Kind::Put(Put { key: key.into(), value: "v".into() });
    Unit { ops: vec![Op { op: Some(put) }], ..Unit::default() }
}

/// Counts the commands that it takes.
fn count(state: &dyn State, command: &Bytes) -> Result<Decision, Box<dyn std::error::Error>> {
    let count = state.get(b"table/k").map_or(1, |value| value[0] + 1);
    let writes = vec![(Bytes::from("table/k"), vec![count].into())];
    let answer = vec![count].into();
    if command == "more" { Ok(Decision::new(writes, answer)) } else { Err("no".into()) }
}

#[test]
fn only_its_procedure_writes_a_table_and_only_what_it_does_not_refuse() {
    let procedure = Procedure { tables: &[b"table/"], decide: count };
    let mut machine = LocalMachine::new(DataMachine { procedure, ..ALONE });
    let call = |command: &'static str| Unit { command: command.into(), ..Unit::default() };
    let units = vec![call("more"), put("table/k"), call("less"), call("more"), put("table")];
    let outcomes = write(&mut machine, units);
    assert_eq!(outcomes[0], Outcome::Answer(vec![1].into()));
    assert!(matches!(&outcomes[1], Outcome::Refused(reason) if reason.contains("table/")), "{outcomes:?}");
    assert_eq!(outcomes[2..4], [Outcome::Refused("no".to_owned()), Outcome::Answer(vec![2].into())]);
    assert_eq!(outcomes[4], Outcome::Done(Done {}));
    assert_eq!(get(machine.view(), b"table/k"), Ok(Some(vec![2].into())));
}

#[test]
fn a_command_of_an_unknown_kind_is_refused_and_the_next_one_is_carried_out() {
    let mut machine = LocalMachine::new(ALONE);
    let unknown = store(&DataCommand::default());
    assert!(DataMachine::check(&unknown).is_err());
    let reply = machine.apply(&unknown).expect("a refusal");
    let replies = WriteResponse::decode(reply).expect("a reply").replies;
    assert!(matches!(&replies[..], [reply] if matches!(reply.outcome, Some(Outcome::Refused(_)))));

    assert_eq!(write(&mut machine, vec![put("k")]), [Outcome::Done(Done {})]);
    assert_eq!(get(machine.view(), b"k"), Ok(Some(Bytes::from("v"))));
}

/// Adds one to a balance or erases its table, and answers with the former balance.
fn post(state: &dyn State, command: &Bytes) -> Result<Decision, Box<dyn std::error::Error>> {
    let before = state.balance(b"table/k")?.unwrap_or(0);
    let mut decision = Decision::new(Vec::new(), before.to_string().into());
    if command == "erase" {
        decision.emptied.push("table/".into());
    } else {
        decision.balances.push(("table/k".into(), before + 1));
    }
    Ok(decision)
}

#[test]
fn a_balance_follows_the_commands_of_a_request_in_order_also_through_an_erasure() {
    let procedure = Procedure { tables: &[b"table/"], decide: post };
    let mut machine = LocalMachine::new(DataMachine { procedure, ..ALONE });
    for (commands, answers, left) in [
        (["add", "add", "add"], ["0", "1", "2"], Some(3_i64)),
        (["add", "erase", "add"], ["3", "4", "0"], Some(1)),
        (["add", "add", "erase"], ["1", "2", "3"], None),
    ] {
        let units = commands.map(|command| Unit { command: command.into(), ..Unit::default() });
        assert_eq!(write(&mut machine, units.into()), answers.map(|answer| Outcome::Answer(answer.into())));
        let left = left.map(|balance| Bytes::copy_from_slice(&balance.to_be_bytes()));
        assert_eq!(get(machine.view(), b"table/k"), Ok(left));
    }
}
