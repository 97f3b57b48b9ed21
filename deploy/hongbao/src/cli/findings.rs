//! Reconcile's findings as sentences for finance. Each begins with its kind, which `--accept` takes.

use admin::users::UserIds;
use payment::reconcile::Difference;
use payment::reconcile::report::Finding;

use crate::output::{grouped, printable, yuan};

pub(super) fn describe(finding: &Finding, user_ids: &UserIds) -> String {
    let sentence = match finding {
        Finding::Row { packet, user, fen, state, difference } => format!(
            "Packet {packet} of user {} ({} yuan) is {state}, but {}.",
            user_ids.shown(*user),
            yuan(*fen),
            describe_difference(*difference)
        ),
        Finding::Unreadable { what } => format!("Stored data is damaged: {what}."),
        Finding::File { file, reason } => {
            format!("Ticket file {file} in the build directory does not match the manifest: {reason}.")
        }
        Finding::Batch { batch, rule, expected_fen, found_fen } => {
            let expected = signed_yuan(*expected_fen);
            let found = signed_yuan(*found_fen);
            match rule.strip_prefix("account ") {
                Some(account) => {
                    format!(
                        "The {account} account of batch {batch} holds {found} yuan, and should hold {expected}."
                    )
                }
                None => format!(
                    "Batch {batch} fails the check \"{rule}\": expected {expected} yuan, found {found}."
                ),
            }
        }
        Finding::OverLimit { user, of, most } => {
            format!(
                "User {} opened a packet beyond the limit of {most} for each {of}.",
                user_ids.shown(*user)
            )
        }
        Finding::Issued { packet, users: [first, second] } => format!(
            "Packet {packet} was given to user {} and also to user {}.",
            user_ids.shown(*first),
            user_ids.shown(*second)
        ),
        Finding::Queue { partition, least, settled, .. } if settled < least => format!(
            "Partition {partition} of the queue counts {} opens as settled, but the books have only {} of them.",
            grouped(*least),
            grouped(*settled)
        ),
        Finding::Queue { partition, most, settled, .. } => format!(
            "The books have {} opens that belong to partition {partition} of the queue, but it accepted only {}.",
            grouped(*settled),
            grouped(*most)
        ),
        Finding::Foreign { packet, user } => format!(
            "The books have packet {packet} for user {}, but its build was never funded in this cluster.",
            user_ids.shown(*user)
        ),
        Finding::Purged { packet, user, fen } => format!(
            "User {} opened packet {packet} ({} yuan), but treasurers purged the open: pay this user by hand.",
            user_ids.shown(*user),
            yuan(*fen)
        ),
        Finding::Rejected { count } => format!(
            "{} opens were forged, altered, duplicated or unreadable, which is too many for an accident.",
            grouped(*count)
        ),
    };
    printable(&format!("{}: {sentence}", finding.kind()))
}

fn describe_difference(difference: Difference) -> &'static str {
    match difference {
        Difference::NoSuchPlace => "the plan has no packet at its place in the ticket files",
        Difference::OtherPacket => "the plan has another packet at its place in the ticket files",
        Difference::OtherAmount => "the plan has another amount for it",
        Difference::OtherSlot => "the plan has it in another slot",
        Difference::OtherKey => "the plan has it under another key",
        Difference::OtherUser => "a journal shows that it was given to another user",
        Difference::OtherName => "its user's name does not belong to the number that it was issued to",
        Difference::NotIssued => "no node claimed or issued it",
        Difference::Closed => "only because its sponsor was refunded before the open was settled",
        Difference::Forestalled => {
            "it is this user's by plan and journals, and another open was settled first"
        }
        Difference::TurnedDown => "plan and journal give it to this user, who has to be paid by hand",
    }
}

fn signed_yuan(fen: i64) -> String {
    let sign = if fen < 0 { "-" } else { "" };
    format!("{sign}{}", yuan(fen.unsigned_abs()))
}

#[cfg(test)]
mod tests {
    use ticket::id::{BatchId, UserId};

    use super::*;

    #[test]
    fn a_finding_is_a_sentence_with_yuan_and_the_users_id() {
        let user_ids = UserIds([(UserId(49), "oQx7k5".parse().expect("an id"))].into());
        let check = |finding: Finding, expected: &str| assert_eq!(describe(&finding, &user_ids), expected);
        check(
            Finding::OverLimit { user: UserId(49), of: "event", most: 3 },
            "over_limit: User oQx7k5 opened a packet beyond the limit of 3 for each event.",
        );
        check(
            Finding::Queue { partition: 0, least: 241, most: 241, settled: 152 },
            "queue: Partition 0 of the queue counts 241 opens as settled, but the books have only 152 of them.",
        );
        check(
            Finding::Queue { partition: 1, least: 5, most: 6, settled: 9 },
            "queue: The books have 9 opens that belong to partition 1 of the queue, but it accepted only 6.",
        );
        check(
            Finding::Batch { batch: BatchId(2), rule: "account held", expected_fen: 150, found_fen: -5 },
            "batch: The held account of batch 2 holds -0.05 yuan, and should hold 1.50.",
        );
    }
}
