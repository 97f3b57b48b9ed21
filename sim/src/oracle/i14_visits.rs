//! Finds entitled shakes: those that must win if the node has packets.
//!
//! A shake is entitled if it was answered and its user
//! - is below the limit, according to the recorded issues;
//! - has waited out the interval since the last shake, and has no other shake in flight;
//! - has opened or shown every earlier ticket. Sending a history shows the tickets that it covers.
//!
//! Invariant: in doubt, a shake is not entitled.
//!
//! Limits: users who never wait out the interval are not checked.

use std::collections::BTreeMap;

use world::NodeId;

use crate::history::access::{AccessCall, AccessHistory, AccessOp, AccessReply, Issue};
use crate::history::{Moment, Outcome};

/// Time after which a shake without an answer cannot arrive any more.
const LOST_AFTER_MS: u64 = 4_000;
/// Error code of an open beyond the user's limit.
const LIMIT_REACHED: &str = "limit_reached";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// 0: any number.
    pub per_user: u32,
    /// Minimum time between two shakes of one user.
    pub interval_ms: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Visit {
    pub node: NodeId,
    pub asked: Moment,
    pub answered: Moment,
    pub won: bool,
}

/// Record that was issued to a user.
struct Given {
    at: u64,
    /// Number of the moment at which the user received the ticket; `MAX` if the answer was lost.
    told: u64,
    /// Number of the moment at which it was opened.
    opened: u64,
}

#[derive(Default)]
struct Person<'a> {
    shakes: Vec<&'a AccessOp>,
    opens: Vec<&'a AccessOp>,
    issues: Vec<&'a Issue>,
}

impl Person<'_> {
    /// Returns the time at which the first open with this outcome ended.
    fn first_open(&self, with: impl Fn(&AccessOp) -> bool) -> u64 {
        self.opens.iter().filter(|op| with(op)).map(|op| op.over()).min().unwrap_or(u64::MAX)
    }

    fn given(&self, issue: &Issue) -> Given {
        let at = issue.at.number;
        let around =
            |op: &&&AccessOp| op.asked == Some(issue.node) && op.invoked.number < at && at < op.over();
        let answer = self.shakes.iter().filter(around).find_map(|op| match op.reply() {
            Some(AccessReply::Packet { ticket }) => Some((op.over(), ticket)),
            _ => None,
        });
        let Some((told, own)) = answer else { return Given { at, told: u64::MAX, opened: u64::MAX } };
        let opened = self.first_open(|op| {
            op.reply().is_some() && matches!(&op.call, AccessCall::Open { ticket, .. } if ticket == own)
        });
        Given { at, told, opened }
    }

    fn visits(&self, limits: Limits) -> Vec<Visit> {
        let given: Vec<Given> = self.issues.iter().map(|issue| self.given(issue)).collect();
        let limit_reached = Outcome::Refused(LIMIT_REACHED.to_owned());
        let full = self.first_open(|op| op.outcome == limit_reached);
        let mut visits = Vec::new();
        for (at, shake) in self.shakes.iter().enumerate() {
            let (Some(node), Some(answered), Some(reply)) = (shake.asked, shake.returned, shake.reply())
            else {
                continue;
            };
            let asked = shake.invoked;
            let AccessCall::Shake { shows_history, .. } = shake.call else { continue };
            let before = || given.iter().filter(|given| given.at < asked.number);
            let below = limits.per_user == 0 || before().count() < limits.per_user as usize;
            let known =
                |given: &Given| given.opened < asked.number || (shows_history && given.told < asked.number);
            let alone = self.shakes.get(at + 1).is_none_or(|next| answered.number < next.invoked.number);
            let waited =
                self.shakes[..at].iter().all(|earlier| has_waited(earlier, asked, limits.interval_ms));
            if !below || full < asked.number || !before().all(known) || !alone || !waited {
                continue;
            }
            let won = matches!(reply, AccessReply::Packet { .. });
            let fresh = given.iter().any(|given| asked.number < given.at && given.at < answered.number);
            // A ticket that was given before, and is given again, is neither a packet more nor a refusal.
            if !won || fresh {
                visits.push(Visit { node, asked, answered, won });
            }
        }
        visits
    }
}

/// Returns true if the interval has certainly passed since an earlier shake, or no node has seen that one.
fn has_waited(earlier: &AccessOp, asked: Moment, interval_ms: u64) -> bool {
    match (&earlier.outcome, earlier.returned) {
        (Outcome::Refused(_), _) => true,
        (Outcome::Done(_), Some(returned)) => {
            returned.number < asked.number && returned.at_ms + interval_ms <= asked.at_ms
        }
        _ => earlier.invoked.at_ms + LOST_AFTER_MS <= asked.at_ms,
    }
}

/// Returns the entitled shakes of a history, in order of asking.
pub fn entitled(history: &AccessHistory, issues: &[Issue], limits: Limits) -> Vec<Visit> {
    let mut people: BTreeMap<u64, Person<'_>> = BTreeMap::new();
    for op in history.ops() {
        match &op.call {
            AccessCall::Shake { user, .. } => people.entry(*user).or_default().shakes.push(op),
            AccessCall::Open { user, .. } => people.entry(*user).or_default().opens.push(op),
        }
    }
    for issue in issues {
        people.entry(issue.user).or_default().issues.push(issue);
    }
    let mut visits: Vec<Visit> = people.values().flat_map(|person| person.visits(limits)).collect();
    visits.sort_by_key(|visit| visit.asked);
    visits
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Moments;
    use crate::oracle::testing::{issue, node};

    #[derive(Default)]
    struct User {
        moments: Moments,
        history: AccessHistory,
        issues: Vec<Issue>,
    }

    const LIMITS: Limits = Limits { per_user: 2, interval_ms: 100 };

    impl User {
        /// Shakes for 10 ms. `issued`: a record leaves its node; `told` is `None` if the answer is lost.
        fn shake(&mut self, at_ms: u64, shows_history: bool, issued: bool, told: Option<&str>) {
            let call = AccessCall::Shake { user: 1, shows_history, resources: 0 };
            let op = self.history.invoke(self.moments.next(at_ms), 0, Some(node("a1")), call);
            if issued {
                self.issues.push(issue("a1", self.moments.next(at_ms + 5)));
            }
            let outcome = match told {
                None => Outcome::Unknown,
                Some("") => Outcome::Done(AccessReply::Nothing),
                Some(ticket) => Outcome::Done(AccessReply::Packet { ticket: ticket.to_owned() }),
            };
            self.history.finish(self.moments.next(at_ms + 10), op, outcome);
        }

        fn open(&mut self, at_ms: u64, ticket: &str, refused: Option<&str>) {
            let call = AccessCall::Open { user: 1, ticket: ticket.to_owned() };
            let op = self.history.invoke(self.moments.next(at_ms), 0, None, call);
            let refused = refused.map(|why| Outcome::Refused(why.to_owned()));
            let outcome = refused.unwrap_or(Outcome::Done(AccessReply::Opened));
            self.history.finish(self.moments.next(at_ms), op, outcome);
        }
    }

    /// `expected`: times of the entitled shakes, each with true if it won.
    fn check(expected: &[(u64, bool)], play: impl FnOnce(&mut User)) {
        let mut user = User::default();
        play(&mut user);
        let visits = entitled(&user.history, &user.issues, LIMITS);
        let seen: Vec<_> = visits.iter().map(|visit| (visit.asked.at_ms, visit.won)).collect();
        assert_eq!(seen, expected);
    }

    #[test]
    fn who_waits_is_entitled_and_a_shake_without_an_answer_may_arrive_for_a_while() {
        check(&[(0, false), (219, false), (329, false)], |user| {
            [0, 109, 219, 329].into_iter().for_each(|at_ms| user.shake(at_ms, false, false, Some("")));
        });
        check(&[(4_200, false)], |user| {
            user.shake(0, false, false, None);
            user.shake(3_999, false, false, Some(""));
            user.shake(4_200, false, false, Some(""));
        });
    }

    #[test]
    fn a_user_at_the_limit_is_not_entitled() {
        check(&[(0, true), (1_000, true)], |user| {
            for (at_ms, ticket) in [(0, "t"), (1_000, "u"), (2_000, "")] {
                user.shake(at_ms, true, !ticket.is_empty(), Some(ticket));
            }
        });
        check(&[(0, true)], |user| {
            user.shake(0, true, true, Some("t"));
            user.open(100, "t", Some("limit_reached"));
            user.shake(1_000, true, false, Some(""));
        });
    }

    #[test]
    fn a_ticket_must_have_been_opened_or_shown() {
        for (opened, shown, told, expected) in [
            (false, false, Some("t"), vec![(0, true)]),
            (true, false, Some("t"), vec![(0, true), (5_000, false)]),
            (false, true, Some("t"), vec![(0, true), (5_000, false)]),
            // The answer was lost: no history can show it.
            (false, true, None, Vec::new()),
        ] {
            check(&expected, |user| {
                user.shake(0, false, true, told);
                if opened {
                    user.open(100, "t", None);
                }
                user.shake(5_000, shown, false, Some(""));
            });
        }
    }

    #[test]
    fn a_ticket_that_is_given_again_is_neither_won_nor_lost() {
        check(&[(0, true)], |user| {
            user.shake(0, false, true, Some("t"));
            user.open(100, "t", None);
            user.shake(1_000, false, false, Some("t"));
        });
    }
}
