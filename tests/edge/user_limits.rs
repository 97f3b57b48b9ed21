//! Limits on a user's packets hold across zones, also for opens that go to two zones at once, and when an operator
//! lowers them in a running event.

use std::path::Path;
use std::sync::Barrier;
use std::time::Duration;

use serde_json::{Value, json};
use tests::event::{ORDER, build};
use tests::{DevCluster, NODES, within};

const PATIENCE: Duration = Duration::from_secs(60);

/// Sends each ticket to two zones, all at the same moment. Returns the two final answers for each.
fn open_twice_at_once(cluster: &DevCluster, token: &str, tickets: &[String; 3]) -> [[(u16, Value); 2]; 3] {
    let start = Barrier::new(2 * tickets.len());
    let open = |ticket: usize, zone: usize| {
        start.wait();
        within(PATIENCE, "an open is decided", || {
            Some(cluster.open(NODES[zone % NODES.len()], token, &tickets[ticket])).filter(|it| it.0 != 503)
        })
    };
    let open = &open;
    std::thread::scope(|scope| {
        let opens =
            [0, 1, 2].map(|ticket| [ticket, ticket + 1].map(|zone| scope.spawn(move || open(ticket, zone))));
        opens.map(|both| both.map(|open| open.join().expect("it is decided")))
    })
}

#[test]
fn an_open_that_goes_to_two_zones_at_once_counts_once_against_the_limit() {
    const USERS: u64 = 8;
    const LIMIT: u32 = 2;
    let cluster = DevCluster::up();
    let build = build(Path::new(cluster.dir()), "gala", ORDER, LIMIT, &["rain"], &[]);
    cluster.begin(&build, 600);
    let mut told_fen = 0;
    for user in 1..=USERS {
        let token = cluster.user(user);
        let answers = open_twice_at_once(&cluster, &token, &NODES.map(|node| cluster.ticket(node, &token)));
        assert!(answers.iter().all(|[one, other]| one == other), "{answers:?}");
        let mut statuses = answers.each_ref().map(|[(status, _), _]| *status);
        statuses.sort_unstable();
        assert_eq!(statuses, [200, 200, 409], "{answers:?}");
        told_fen += answers.iter().filter_map(|[(_, answer), _]| answer["amount_fen"].as_u64()).sum::<u64>();
    }

    cluster.run("deploy close --grace 0 --yes --event gala").expect(0);
    within(PATIENCE, "what was opened is credited", || {
        (cluster.types("reconcile run --credit --build BUILD", &build).code == 0).then_some(())
    });
    let books = cluster.types("refund show --build BUILD -o json", &build).expect(0).json();
    assert_eq!(books["total"]["credited"], json!({ "packets": USERS * u64::from(LIMIT), "fen": told_fen }));
}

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
