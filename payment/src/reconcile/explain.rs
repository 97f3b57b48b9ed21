//! Reconcile's findings as sentences for finance, with amounts in yuan.
//!
//! Reports store the fields of a finding and never its sentence, so the wording can change freely.

mod payouts;

use std::fmt;

use ticket::id::{BatchId, UserId};
use ticket::money::yuan;
use world::text::grouped;

use super::plan::Difference;
use super::report::{Finding, rule};

impl Finding {
    /// Explains the finding in plain sentences. `name` returns how a user is shown, such as the login id.
    pub fn describe(&self, name: impl Fn(UserId) -> String) -> String {
        match self {
            Finding::Row { packet, user, fen, state, difference } => format!(
                "Packet {packet} of user {} ({} yuan) is {state}, but {difference}.",
                name(*user),
                yuan(*fen)
            ),
            Finding::Unreadable { what } => format!("Stored data is damaged: {what}."),
            Finding::File { file, reason } => {
                format!("Ticket file {file} in the build directory does not match the manifest: {reason}.")
            }
            Finding::Batch { batch, rule, expected_fen, found_fen } => {
                describe_batch(*batch, rule, &yuan(*expected_fen), &yuan(*found_fen))
            }
            Finding::OverLimit { user, of, most, opened } => describe_limit(&name(*user), of, *most, *opened),
            Finding::Issued { packet, users: [first, second] } => format!(
                "Packet {packet} was issued to user {} and also to user {}.",
                name(*first),
                name(*second)
            ),
            Finding::Queue { partition, least, settled, .. } if settled < least => format!(
                "Partition {partition} of the queue counts {} opens as settled, but the books have only {}.",
                grouped(*least),
                grouped(*settled)
            ),
            Finding::Queue { partition, most, settled, .. } => format!(
                "The books have {} opens for partition {partition} of the queue, but it accepted only {}.",
                grouped(*settled),
                grouped(*most)
            ),
            Finding::Foreign { packet, user } => format!(
                "The books have packet {packet} for user {}, but its build was never funded in this cluster.",
                name(*user)
            ),
            Finding::Purged { packet, user, fen } => format!(
                "User {} opened packet {packet} ({} yuan), but treasurers purged the open. \
                 Pay this user by hand.",
                name(*user),
                yuan(*fen)
            ),
            Finding::Rejected { count } => format!(
                "{} opens were forged, altered, duplicated or unreadable, which is too many for an accident.",
                grouped(*count)
            ),
            Finding::Payout(finding) => finding.to_string(),
        }
    }
}

impl fmt::Display for Finding {
    /// Writes [`Finding::describe`], with users shown by their numbers.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.describe(|user| user.to_string()))
    }
}

impl fmt::Display for Difference {
    /// Writes a clause that completes "The packet is pending, but …".
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Difference::NoSuchPlace => "the plan has no packet at its position in the ticket files",
            Difference::OtherPacket => "the plan has a different packet at its position in the ticket files",
            Difference::OtherAmount => "the plan gives it a different amount",
            Difference::OtherSlot => "the plan puts it in a different slot",
            Difference::OtherKey => "the plan encrypts it with a different key",
            Difference::OtherUser => "a journal shows that it was issued to a different user",
            Difference::OtherName => "the user's name does not match the user's number",
            Difference::NotIssued => "no node claimed or issued it",
            Difference::Closed => "only because its sponsor was refunded before the open was settled",
            Difference::Forestalled => "only because a less credible open of it was settled first",
            Difference::TurnedDown => "plan and journal give it to this user, who must be paid by hand",
        })
    }
}

fn describe_limit(user: &str, scope: &str, most: u32, opened: u32) -> String {
    let preposition = match scope {
        "event" => return format!("User {user} opened {opened} packets; the event allows {most}."),
        "sponsor" => "from",
        _ => "in",
    };
    format!("User {user} opened {opened} packets {preposition} one {scope}; the limit is {most} per {scope}.")
}

fn describe_batch(batch: BatchId, rule: &str, expected: &str, found: &str) -> String {
    match rule {
        rule::FILES_HOLD_BUDGET => {
            format!("Batch {batch} has a budget of {expected} yuan, but its ticket files hold {found} yuan.")
        }
        rule::SPENT_WITHIN_PLAN => format!(
            "Batch {batch} has {found} yuan credited, pending or refunded, \
             but its ticket files hold only {expected} yuan."
        ),
        rule::DEPOSIT_IS_BUDGET => {
            format!("Batch {batch} has a budget of {expected} yuan, but was funded with {found} yuan.")
        }
        rule::ESCROW_IS_UNOPENED => {
            format!("Batch {batch} has {expected} yuan in unopened packets, but {found} yuan in escrow.")
        }
        _ => format!("In batch {batch}, {rule} holds {found} yuan, but should hold {expected} yuan."),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use ticket::id::PacketId;

    use super::*;

    const PACKET: PacketId = PacketId { build_tag: [1, 2, 3, 4], batch: BatchId(5), serial: 6 };
    const USER: UserId = UserId(49);

    fn check(finding: &Finding, expected: &str) {
        assert_eq!(finding.to_string().replace(&PACKET.to_string(), "P"), expected);
    }

    fn over_limit(of: &'static str) -> Finding {
        Finding::OverLimit { user: USER, of, most: 3, opened: 5 }
    }

    #[test]
    fn an_exceeded_limit_names_the_user_and_the_limit() {
        check(&over_limit("event"), "User 49 opened 5 packets; the event allows 3.");
        check(&over_limit("slot"), "User 49 opened 5 packets in one slot; the limit is 3 per slot.");
        check(
            &over_limit("sponsor"),
            "User 49 opened 5 packets from one sponsor; the limit is 3 per sponsor.",
        );
    }

    #[test]
    fn a_finding_about_a_packet_names_its_user_and_amount() {
        let difference = Difference::OtherAmount;
        check(
            &Finding::Row { packet: PACKET, user: USER, fen: 123_456, state: "pending", difference },
            "Packet P of user 49 (1,234.56 yuan) is pending, but the plan gives it a different amount.",
        );
        check(
            &Finding::Purged { packet: PACKET, user: USER, fen: 5 },
            "User 49 opened packet P (0.05 yuan), but treasurers purged the open. Pay this user by hand.",
        );
        check(
            &Finding::Foreign { packet: PACKET, user: USER },
            "The books have packet P for user 49, but its build was never funded in this cluster.",
        );
    }

    #[test]
    fn a_mismatch_of_a_batch_says_what_both_amounts_are() {
        let batch = |rule| Finding::Batch { batch: BatchId(2), rule, expected_fen: 150, found_fen: -5 };
        for (rule, expected) in [
            (rule::FILES_HOLD_BUDGET, "a budget of 1.50 yuan, but its ticket files hold -0.05 yuan."),
            (rule::DEPOSIT_IS_BUDGET, "a budget of 1.50 yuan, but was funded with -0.05 yuan."),
            (rule::ESCROW_IS_UNOPENED, "1.50 yuan in unopened packets, but -0.05 yuan in escrow."),
            (
                rule::SPENT_WITHIN_PLAN,
                "-0.05 yuan credited, pending or refunded, but its ticket files hold only 1.50 yuan.",
            ),
        ] {
            check(&batch(rule), &format!("Batch 2 has {expected}"));
        }
        check(
            &batch("account held"),
            "In batch 2, account held holds -0.05 yuan, but should hold 1.50 yuan.",
        );
    }

    #[test]
    fn a_mismatch_of_the_queue_says_which_side_has_more() {
        check(
            &Finding::Queue { partition: 0, least: 2_410, most: 2_410, settled: 152 },
            "Partition 0 of the queue counts 2,410 opens as settled, but the books have only 152.",
        );
        check(
            &Finding::Queue { partition: 1, least: 5, most: 6, settled: 9 },
            "The books have 9 opens for partition 1 of the queue, but it accepted only 6.",
        );
    }

    #[test]
    fn damaged_data_and_forgeries_are_sentences() {
        check(&Finding::Unreadable { what: "row 7".to_owned() }, "Stored data is damaged: row 7.");
        check(
            &Finding::File { file: 3, reason: "it is empty".to_owned() },
            "Ticket file 3 in the build directory does not match the manifest: it is empty.",
        );
        check(
            &Finding::Rejected { count: 101 },
            "101 opens were forged, altered, duplicated or unreadable, which is too many for an accident.",
        );
    }

    #[test]
    fn the_caller_chooses_how_users_are_shown() {
        let twice = Finding::Issued { packet: PACKET, users: [UserId(1), UserId(2)] };
        let expected = format!("Packet {PACKET} was issued to user u1 and also to user u2.");
        assert_eq!(twice.describe(|user| format!("u{user}")), expected);
    }

    #[test]
    fn a_report_stores_the_fields_and_no_sentence() {
        let stored = json!({ "kind": "over_limit", "user": 49, "of": "event", "most": 3 });
        assert_eq!(json!(over_limit("event")), stored);
    }
}
