//! Verdicts about changes of members, and the way of a replacement.

use super::*;
use crate::member_id;

/// `a1` is disk 1 of node a1, `a1.2` its disk 2.
fn member(name: &str) -> MemberId {
    let (node, disk) = name.split_once('.').unwrap_or((name, "1"));
    member_id::member(node, disk.parse().expect("a number"))
}

fn members(names: &str) -> BTreeSet<MemberId> {
    names.split_whitespace().map(member).collect()
}

/// A member that is `alive` holds all 1,000 entries, or as many as stand behind the name.
fn view(voters: &str, learners: &str, alive: &str) -> View {
    let alive = alive.split_whitespace().map(|name| {
        let (name, held) = name.split_once('=').unwrap_or((name, "1000"));
        (member(name), held.parse().expect("a number"))
    });
    View {
        voters: members(voters),
        learners: members(learners),
        majorities: vec![members(voters)],
        pending: false,
        last_index: 1_000,
        alive: alive.collect(),
        lag_entries_max: 10,
    }
}

#[test]
fn the_successor_answers_and_lacks_the_least() {
    for (alive, expected) in [
        ("a1 b1=998 c1=999", Some("c1")),
        ("a1 b1=999 c1=999", Some("b1")),
        ("a1 b1=2 c1=3", None),
        ("a1", None),
    ] {
        let view = view("a1 b1 c1", "", alive);
        assert_eq!(best_successor(&view, member("a1")), expected.map(member), "{alive}");
    }
}

#[test]
fn a_group_that_each_leader_gives_away_reaches_every_voter() {
    let view = view("a1 b1 c1", "", "a1 b1 c1");
    let successors = ["a1", "b1", "c1"].map(|leader| best_successor(&view, member(leader)));
    assert_eq!(successors, ["b1", "c1", "a1"].map(|node| Some(member(node))));
}

#[test]
fn a_lost_disk_is_replaced_step_by_step_from_wherever_the_group_stands() {
    for (voters, learners, alive, expected) in [
        ("a1 b1 c1", "", "a1 b1", Step::AddLearner),
        ("a1 b1 c1", "c1.2", "a1 b1", Step::Wait { lag: None }),
        ("a1 b1 c1", "c1.2", "a1 b1 c1.2=900", Step::Wait { lag: Some(100) }),
        ("a1 b1 c1", "c1.2", "a1 b1 c1.2", Step::SetVoters(members("a1 b1 c1.2"))),
        ("a1 b1 c1.2", "", "a1 b1", Step::Done),
        // An earlier replacement was given up when its disk was lost as well.
        ("a1 b1 c1.2", "c1.9", "a1 b1", Step::RemoveLearners(members("c1.9"))),
    ] {
        let next = view(voters, learners, alive).next_step(member("c1.2"));
        assert_eq!(next, Ok(expected), "{voters}, {learners}, {alive}");
    }
    let pending = View { pending: true, ..view("a1 b1 c1.2", "", "a1 b1") };
    assert_eq!(pending.next_step(member("c1.2")), Err(MemberError::InProgress), "what may be taken back");
}

#[test]
fn a_change_is_finished_although_the_old_disk_and_the_one_that_was_to_take_its_place_are_lost() {
    let no_quorum = Err(MemberError::NoQuorum { alive: 1, count: 3 });
    let mut joint = view("a1 b1 c1 c1.2", "", "a1 b1");
    joint.majorities = vec![members("a1 b1 c1"), members("a1 b1 c1.2")];
    assert_eq!(joint.next_step(member("c1.3")), Ok(Step::FinishChange));
    joint.alive.remove(&member("b1"));
    assert_eq!(joint.next_step(member("c1.3")), no_quorum);
    // A majority of both together is none of each.
    joint.alive.extend([(member("c1"), 1_000), (member("c1.2"), 1_000)]);
    joint.majorities = vec![members("a1 c1 c1.2"), members("a1 b1 b1.2")];
    assert_eq!(joint.next_step(member("c1.3")), no_quorum);
}

#[test]
fn a_disk_that_answers_a_group_without_quorum_and_other_nodes_are_left_alone() {
    let no_quorum = || MemberError::NoQuorum { alive: 1, count: 3 };
    for (voters, learners, alive, new, expected) in [
        ("a1 b1 c1", "", "a1 b1 c1=3", "c1.2", MemberError::Alive { member: member("c1") }),
        ("a1 b1 c1", "", "a1 b1", "d1", MemberError::NotVoter { node: member("d1").node }),
        ("a1 b1 c1", "", "a1", "c1.2", no_quorum()),
        ("a1 b1 c1", "", "a1 b1=10", "c1.2", no_quorum()),
        // The new voters would have one; the old ones must agree as well.
        ("a1 b1 c1", "c1.2", "a1 c1.2", "c1.2", no_quorum()),
        // One disk of a node votes.
        ("a1 d1 d1.2", "", "a1 b1 c1 d1.2", "d1.2", MemberError::AlreadyVoter { member: member("d1.2") }),
    ] {
        let next = view(voters, learners, alive).next_step(member(new));
        assert_eq!(next, Err(expected), "{voters}, {learners}, {alive}, {new}");
    }
}

/// Returns the step that `leader` takes towards a2, at which `disk` answers.
fn step_to_a2(
    view: &View,
    leader: &str,
    disk: Option<&str>,
    is_wanted: bool,
) -> Result<MoveStep, MemberError> {
    view.next_move(member(leader), Destination { node: member("a2").node, disk: disk.map(member), is_wanted })
}

#[test]
fn a_vote_moves_step_by_step_from_wherever_the_group_stands() {
    let promotion = MoveStep::Change(Step::SetVoters(members("a2 b1 c1")));
    let removal = |names| MoveStep::Change(Step::RemoveLearners(members(names)));
    for (voters, learners, alive, expected) in [
        ("a1 b1 c1", "", "a1 b1 c1", MoveStep::Change(Step::AddLearner)),
        ("a1 b1 c1", "a2", "a1 b1 c1 a2=900", MoveStep::Change(Step::Wait { lag: Some(100) })),
        ("a1 b1 c1", "a2", "a1 b1 c1 a2", promotion.clone()),
        ("a1 b1 c1", "a2", "b1 c1 a2", promotion),
        ("a1 b1 c1", "a2.9", "a1 b1 c1", removal("a2.9")),
        ("a2 b1 c1", "a1.2 c1.2", "a2 b1", removal("a1.2")),
        ("a2 b1 c1", "c1.2", "a2 b1", MoveStep::Ended(member("a2").node)),
    ] {
        let next = step_to_a2(&view(voters, learners, alive), "b1", Some("a2"), true);
        assert_eq!(next, Ok(expected), "{voters}, {learners}, {alive}");
    }
}

#[test]
fn a_leader_hands_over_before_it_loses_its_vote() {
    let next = step_to_a2(&view("a1 b1 c1", "a2", "a1 a2 c1"), "a1", Some("a2"), true);
    assert_eq!(next, Ok(MoveStep::HandOver(member("c1").node)));
}

#[test]
fn a_move_waits_for_its_destination_for_a_quorum_and_for_the_last_change() {
    let calm = view("a1 b1 c1", "", "a1 b1 c1");
    assert_eq!(step_to_a2(&calm, "b1", None, true), Ok(MoveStep::Change(Step::Wait { lag: None })));
    let lonely = view("a1 b1 c1", "a2", "a2 b1");
    assert_eq!(
        step_to_a2(&lonely, "b1", Some("a2"), true),
        Err(MemberError::NoQuorum { alive: 1, count: 3 })
    );
    let pending = View { pending: true, ..view("a2 b1 c1", "", "a2 b1 c1") };
    assert_eq!(step_to_a2(&pending, "b1", Some("a2"), true), Err(MemberError::InProgress));
}

#[test]
fn a_move_that_is_called_off_is_taken_back_unless_its_destination_votes() {
    for (voters, learners, expected) in [
        ("a1 b1 c1", "a2", MoveStep::Change(Step::RemoveLearners(members("a2")))),
        ("a1 b1 c1", "", MoveStep::Ended(member("a1").node)),
        ("a2 b1 c1", "", MoveStep::Ended(member("a2").node)),
    ] {
        assert_eq!(step_to_a2(&view(voters, learners, "b1 c1"), "b1", None, false), Ok(expected));
    }
}
