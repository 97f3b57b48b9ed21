//! I8: a lease lasts for its TTL after the last acknowledged keep-alive. Then it expires with all its keys.
//!
//! Invariant: the TTL counts from the moment the keep-alive was sent, the earliest at which the server can
//! start counting. No margin is needed, because the servers' timers do not run faster than simulated time.
//!
//! Limits: a lease that its holder revoked may end at any time. The keys of a lease are checked only if both
//! puts were acknowledged.

use super::{Findings, Verdict};
use crate::history::Moment;
use crate::history::leases::{Call, LeaseLife, Look};

pub fn check(leases: &[LeaseLife]) -> Verdict {
    let mut findings = Findings::new("I8", "a lease expires with all its keys, and never early");
    leases.iter().for_each(|life| one(life, &mut findings));
    let ended = leases.iter().filter(|life| life.looks.last().is_some_and(|look| look.there == 0)).count();
    findings
        .verdict(|_| format!("{ended} of {} leases were seen to expire with all their keys", leases.len()))
}

fn one(life: &LeaseLife, findings: &mut Findings) {
    let LeaseLife { id, keys, revoked, .. } = *life;
    let at = |at_ms| Some(Moment { number: 0, at_ms });
    for at_ms in life.denials.iter().map(|denial| denial.answered_ms) {
        let holds_ms = life.holds_until(at_ms);
        findings.must(revoked || holds_ms <= at_ms, at(at_ms), || {
            format!("lease {id} was reported missing at {at_ms} ms; it was valid until {holds_ms} ms")
        });
    }
    // Keys whose put was not acknowledged may be there or not.
    if keys < 2 {
        return;
    }
    for Look { call, there } in life.looks.iter().filter(|look| life.put_ms <= look.call.asked_ms) {
        let at_ms = call.answered_ms;
        let holds_ms = life.holds_until(call.answered_ms);
        findings.must(*there == 0 || *there == keys, at(at_ms), || {
            format!("{there} of the {keys} keys of lease {id} existed at {at_ms} ms")
        });
        findings.must(*there > 0 || revoked || holds_ms <= at_ms, at(at_ms), || {
            format!("the keys of lease {id} were gone at {at_ms} ms; it was valid until {holds_ms} ms")
        });
    }
    if let Some(Look { call: Call { answered_ms, .. }, there }) = life.looks.last() {
        let held_ms = life.holds_until(u64::MAX);
        findings.must(*there == 0, at(*answered_ms), || {
            format!("lease {id} should have expired at {held_ms} ms, but {there} of its keys still exist at {answered_ms} ms")
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracle::testing::expect;

    fn call(asked_ms: u64) -> Call {
        Call { asked_ms, answered_ms: asked_ms + 10 }
    }

    fn life(renewals: &[u64], looks: &[(u64, u32)]) -> LeaseLife {
        LeaseLife {
            id: 7,
            ttl_s: 2,
            keys: 2,
            put_ms: 200,
            renewals: [&[100][..], renewals].concat().into_iter().map(call).collect(),
            looks: looks.iter().map(|(asked, there)| Look { call: call(*asked), there: *there }).collect(),
            ..LeaseLife::default()
        }
    }

    #[test]
    fn a_lease_ends_with_all_its_keys_and_not_too_early() {
        let denied = LeaseLife { denials: vec![call(2_000)], ..life(&[1_000], &[(3_500, 0)]) };
        let gone = "the keys of lease 7 were gone at 2910 ms; it was valid until 3000 ms";
        let stays = "lease 7 should have expired at 2100 ms, but 2 of its keys still exist at 30010 ms";
        for (life, expected) in [
            (life(&[1_000], &[(2_900, 2), (2_990, 0)]), None),
            (LeaseLife { revoked: true, ..life(&[1_000], &[(1_100, 0)]) }, None),
            (life(&[1_000], &[(2_900, 0)]), Some(gone)),
            (denied, Some("lease 7 was reported missing at 2010 ms; it was valid until 3000 ms")),
            (life(&[], &[(2_500, 1), (2_600, 0)]), Some("1 of the 2 keys of lease 7 existed at 2510 ms")),
            (life(&[], &[(30_000, 2)]), Some(stays)),
        ] {
            expect(&check(&[life]), expected);
        }
    }
}
