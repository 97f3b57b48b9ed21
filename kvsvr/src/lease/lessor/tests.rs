//! Tests the lessor against a list of deadlines: every lease is due at its deadline, neither before nor
//! after.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::{Lessor, Ms, Renewal};
use crate::limits::{LEASE_EXPIRY_RETRY, LEASE_EXTENSION};
use crate::machine::control::lease::Lease;

const EXTENSION: Ms = LEASE_EXTENSION.as_millis() as Ms;

fn lease(ttl_s: i64, grant: u64) -> Lease {
    Lease { ttl_s, grant }
}

#[test]
fn a_lease_that_is_due_cannot_be_renewed_even_before_anybody_looked() {
    let mut lessor = Lessor::default();
    lessor.lead(3, &[(7, lease(5, 1))], 1, 0);
    assert_eq!(lessor.renew(3, 7, lease(5, 1), 5_000 + EXTENSION), Renewal::Ending);
    assert_eq!(lessor.due(60_000, 10), [(7, 1)]);
    assert_eq!(lessor.renew(3, 7, lease(5, 1), 60_000), Renewal::Ending);
    assert_eq!(lessor.renew(3, 7, lease(5, 2), 60_000), Renewal::Renewed, "another grant of the id may");
    lessor.lead(4, &[], 2, 60_000);
    assert_eq!(lessor.renew(3, 7, lease(5, 2), 60_000), Renewal::OtherTerm);
    lessor.lead(3, &[], 0, 60_000);
    assert_eq!(lessor.term, Some(4), "an earlier term does not come back");
}

#[test]
fn leases_that_are_due_are_told_in_portions_and_again_until_they_are_forgotten() {
    let retry = LEASE_EXPIRY_RETRY.as_millis() as Ms;
    let mut lessor = Lessor::default();
    let leases: Vec<(i64, Lease)> = (1..=10).map(|id| (id, lease(5, id as u64))).collect();
    lessor.lead(3, &[], 0, 0);
    lessor.granted(&leases, 10, 0);
    for (now, told) in [(5_000, 4), (5_000, 4), (5_000, 2), (5_000 + retry - 1, 0), (5_000 + retry, 4)] {
        assert_eq!(lessor.due(now, 4).len(), told, "at {now}");
    }
    leases.iter().for_each(|(id, lease)| lessor.forget(*id, lease.grant));
    assert_eq!(lessor.due(1_000_000, 10), []);
    assert_eq!(lessor.count(), 0);
}

#[derive(Clone, Debug)]
enum Step {
    Grant(i64, i64),
    Renew(i64),
    End(i64),
    Lead,
    Pass(Ms),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        3 => (1i64..6, 2i64..9).prop_map(|(id, ttl)| Step::Grant(id, ttl)),
        3 => (1i64..6).prop_map(Step::Renew),
        1 => (1i64..6).prop_map(Step::End),
        1 => Just(Step::Lead),
        4 => (0u64..4_000).prop_map(Step::Pass),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn every_lease_is_due_at_its_deadline_whatever_happened_to_it_and_to_leaders(
        steps in prop::collection::vec(step(), 1..60),
    ) {
        let mut lessor = Lessor::default();
        let (mut now, mut term, mut grants) = (0, 1, 0);
        // In force, as the log would say, and the deadline of each.
        let mut in_force: BTreeMap<i64, (Lease, Ms)> = BTreeMap::new();
        lessor.lead(term, &[], 0, now);
        // In the end all of them.
        for step in steps.into_iter().chain([Step::Pass(1_000_000)]) {
            match step {
                Step::Grant(id, ttl_s) if !in_force.contains_key(&id) => {
                    grants += 1;
                    let lease = lease(ttl_s, grants);
                    in_force.insert(id, (lease, now + ttl_s as Ms * 1_000));
                    lessor.granted(&[(id, lease)], grants, now);
                }
                Step::Renew(id) => {
                    if let Some((lease, deadline)) = in_force.get_mut(&id) {
                        prop_assert_eq!(lessor.renew(term, id, *lease, now), Renewal::Renewed);
                        *deadline = now + lease.ttl_s as Ms * 1_000;
                        prop_assert_eq!(lessor.remaining(id, *lease, now), *deadline - now);
                    }
                }
                // Ended by its owner; the lessor may not hear of it.
                Step::End(id) => {
                    in_force.remove(&id);
                }
                Step::Lead => {
                    term += 1;
                    let leases: Vec<(i64, Lease)> =
                        in_force.iter().map(|(id, (lease, _))| (*id, *lease)).collect();
                    lessor.lead(term, &leases, grants, now);
                    for (lease, deadline) in in_force.values_mut() {
                        *deadline = now + lease.ttl_s as Ms * 1_000 + EXTENSION;
                    }
                }
                Step::Pass(ms) => now += ms,
                Step::Grant(..) => {}
            }
            for (id, grant) in lessor.due(now, 100) {
                let Some((lease, deadline)) = in_force.get(&id) else { continue };
                if lease.grant == grant {
                    prop_assert!(*deadline <= now, "lease {id} lasts until {deadline}, now is {now}");
                    in_force.remove(&id);
                }
                lessor.forget(id, grant);
            }
            let late = in_force.iter().find(|(_, (_, deadline))| *deadline <= now);
            prop_assert!(late.is_none(), "{late:?} is not due at {now}");
        }
    }
}
