//! Prints reconcile's findings as sentences for finance. Each begins with its kind, which `--accept` takes.

use admin::money::users::UserIds;
use payment::reconcile::report::Finding;
use world::text::printable;

pub(super) fn describe(finding: &Finding, user_ids: &UserIds) -> String {
    printable(&format!("{}: {}", finding.kind(), finding.describe(|user| user_ids.shown(user))))
}

#[cfg(test)]
mod tests {
    use ticket::id::UserId;

    use super::*;

    #[test]
    fn a_finding_is_a_sentence_with_yuan_and_the_users_id() {
        let user_ids = UserIds([(UserId(49), "oQx7k5".parse().expect("an id"))].into());
        let packet = "0a1b2c3d-1-00000000002a".parse().expect("a packet");
        let shown = describe(&Finding::Purged { packet, user: UserId(49), fen: 150 }, &user_ids);
        let expected = "purged: User oQx7k5 opened packet 0a1b2c3d-1-00000000002a (1.50 yuan)";
        assert!(shown.starts_with(expected), "{shown}");
    }
}
