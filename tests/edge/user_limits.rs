//! Limits on a user's packets hold across zones, also when an operator lowers them in a running event.

use std::path::Path;
use std::time::Duration;

use tests::event::{ORDER, build};
use tests::{DevCluster, NODES, within};

const PATIENCE: Duration = Duration::from_secs(60);

#[test]
fn a_limit_that_is_lowered_holds_for_tickets_from_all_zones_until_it_is_lifted() {
    let cluster = DevCluster::up();
    let build = build(Path::new(cluster.dir()), "gala", ORDER, 3, &["rain"], &[]);
    cluster.begin(&build, 120);
    let user = cluster.user(7);
    let tickets = NODES.map(|node| cluster.ticket(node, &user));
    let witness = cluster.user(8);
    let witness_ticket = cluster.ticket("a1", &witness);
    let open = |node, token: &str, ticket: &str| {
        within(PATIENCE, "an open is decided", || {
            Some(cluster.open(node, token, ticket).0).filter(|it| *it != 503)
        })
    };
    // The switch shows from outside when an opener has seen the rule.
    cluster.run("rules set claims_per_user_max=1 switch.opens=off --yes").expect(0);
    for node in NODES {
        within(PATIENCE, "the rule is in force", || {
            (cluster.open(node, &witness, &witness_ticket).0 == 503).then_some(())
        });
    }
    cluster.run("rules set switch.opens=on --yes").expect(0);

    let statuses: Vec<u16> =
        NODES.iter().zip(&tickets).map(|(node, ticket)| open(node, &user, ticket)).collect();
    assert_eq!(statuses, [200, 409, 409]);
    cluster.run("user show 7").says(0, &["limit of the event: 1 of 1 packets used"]);

    cluster.run("rules set claims_per_user_max=none --yes").expect(0);
    within(PATIENCE, "the plan's limit holds again", || {
        (open("b1", &user, &tickets[1]) == 200).then_some(())
    });
}
