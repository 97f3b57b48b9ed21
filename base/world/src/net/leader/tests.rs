//! Tests of finding a group's leader, and of the outcomes of calls.

use std::cell::RefCell;

use super::*;
use crate::net::TcpNet;

const SECOND: Duration = Duration::from_secs(1);

fn node(name: &str) -> NodeId {
    name.parse().expect("a node")
}

/// Lists a1, b1 and c1 as the members, and knows the addresses of a2 and b2 too.
fn members() -> Listing {
    let endpoint = |name: &str| (node(name), format!("{name}:7000"));
    let mut listing = Listing::of(["a1", "b1", "c1"].map(endpoint));
    listing.addresses.extend(["a2", "b2"].map(endpoint));
    listing
}

fn client() -> LeaderClient {
    LeaderClient::new(Directory::new(Arc::new(TcpNet), members()))
}

fn terms(effect: Effect) -> Terms {
    Terms {
        effect,
        deadline: Instant::now() + SECOND,
        attempt: SECOND / 2,
        pause_max: PAUSE_MIN * 3 / 2,
        patient: true,
    }
}

fn refused() -> GroupError {
    GroupError::Refused("no".to_owned())
}

fn unknown() -> GroupError {
    GroupError::Unknown("reset".to_owned())
}

#[test]
fn hints_are_followed_unless_they_lead_back_to_a_silent_member() {
    let members = members();
    let mut attempts = Attempts::new((&members, 0), node("a1"), terms(Effect::Read));
    let mut check = |error: MemberError, next: Next, target: usize| {
        assert_eq!((attempts.judge(error), attempts.target), (next, members.usual[target]));
    };
    check(MemberError::NotLeader(Some(node("c1"))), Next::Ask, 2);
    check(unknown().into(), Next::Ask, 0);
    check(MemberError::NotLeader(Some(node("c1"))), Next::Ask, 1);
    check(MemberError::NotLeader(Some(node("b1"))), Next::Pause(PAUSE_MIN), 2);
    check(MemberError::Busy("full".to_owned()), Next::Pause(PAUSE_MIN * 3 / 2), 2);
    check(MemberError::Unreachable("refused".to_owned()), Next::Ask, 0);
    check(MemberError::NotLeader(None), Next::Ask, 1);
    check(refused().into(), Next::End(refused()), 1);
}

#[test]
fn what_may_have_been_done_is_repeated_only_if_that_is_harmless_and_never_called_failed() {
    let members = members();
    let ends = [Effect::Once, Effect::Idempotent, Effect::Read].map(|effect| {
        let mut attempts = Attempts::new((&members, 0), node("a1"), terms(effect));
        let first = attempts.judge(unknown().into());
        assert_eq!(attempts.target, node("b1"), "the next call begins elsewhere");
        if first == Next::Ask { attempts.judge(refused().into()) } else { first }
    });
    assert_eq!(ends, [unknown(), unknown(), refused()].map(Next::End));
}

#[test]
fn a_caller_without_patience_hears_at_once_that_a_group_is_unavailable() {
    let members = members();
    let error = |reason: &str| GroupError::Unavailable(reason.to_owned());
    let cases = [(true, Next::Ask, "a1: full"), (false, Next::End(error("full")), "full")];
    for (patient, next, reason) in cases {
        let mut attempts =
            Attempts::new((&members, 0), node("a1"), Terms { patient, ..terms(Effect::Idempotent) });
        assert_eq!(attempts.judge(error("full").into()), next);
        assert_eq!(attempts.give_up(), error(reason));
    }
}

#[tokio::test]
async fn the_leader_is_remembered_until_it_is_silent() {
    let client = client();
    let asked = RefCell::new(Vec::new());
    let lead = async |leader: &str| {
        let leader = node(leader);
        let send = |member: NodeId, _: Duration| {
            asked.borrow_mut().push(member);
            let other = MemberError::NotLeader(Some(leader));
            std::future::ready(if member == leader { Ok(()) } else { Err(other) })
        };
        client.call(7, terms(Effect::Once), send).await.expect("it leads");
        asked.take()
    };
    assert_eq!(lead("c1").await, [node("a1"), node("c1")], "the nearest first");
    assert_eq!(lead("c1").await, [node("c1")]);
    for (effect, first) in [(Effect::Wait, "c1"), (Effect::Read, "a1")] {
        let silent = client.call(7, terms(effect), |_, _| std::future::pending::<Result<(), _>>());
        assert!(timeout(SECOND / 100, silent).await.is_err(), "the caller gives up");
        assert_eq!(lead(first).await, [node(first)], "{effect:?}");
    }
}

#[tokio::test]
async fn answers_come_back_in_the_places_of_their_items() {
    let mut parts = Parts::default();
    let mut answers = [0; 5];
    for (place, item) in [30, 11, 32, 23, 14].into_iter().enumerate() {
        parts.add(item / 10, place, item);
    }
    parts
        .send(&mut answers, |group, items| async move { items.iter().map(|item| item + group).collect() })
        .await;
    assert_eq!(answers, [33, 12, 35, 25, 15]);
}

#[tokio::test(start_paused = true)]
async fn a_call_ends_by_its_deadline_and_says_what_it_knows() {
    let client = client();
    let short = |effect| Terms { deadline: Instant::now() + SECOND / 10, ..terms(effect) };
    let closed = |_, _| std::future::ready(Err::<(), _>(MemberError::Unreachable("closed".to_owned())));
    let ended = client.call(1, short(Effect::Once), closed).await;
    assert!(matches!(ended, Err(GroupError::Unavailable(_))), "{ended:?}");
    let silent = |_, _| std::future::pending::<Result<(), MemberError>>();
    let ended = client.call(1, short(Effect::Idempotent), silent).await;
    assert!(matches!(ended, Err(GroupError::Unknown(_))), "{ended:?}");
}

#[test]
fn a_group_that_has_moved_is_found_by_hints_and_a_round_goes_on_by_zone() {
    let members = members();
    let mut attempts = Attempts::new((&members, 0), node("a1"), terms(Effect::Once));
    let mut check = |error: MemberError, target: &str| {
        assert_eq!(attempts.judge(error), Next::Ask);
        assert_eq!(attempts.target, node(target));
    };
    check(MemberError::NotLeader(Some(node("b2"))), "b2");
    check(MemberError::Unreachable("refused".to_owned()), "c1");
    check(MemberError::NotLeader(Some(node("c9"))), "a1");
}
