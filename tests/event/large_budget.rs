//! A budget with as many rows as the planner accepts, on real processes.

use std::path::Path;

use tests::DevCluster;
use tests::event::build;

const ROWS_MAX: u32 = 65_536;

#[test]
#[ignore = "long: its manifest has 44 MB"]
fn a_budget_with_the_most_rows_is_activated_and_issues_packets() {
    let cluster = DevCluster::up_without_payouts();
    let row =
        |batch: u32| format!("{batch},{0},Sponsor {0},ESC-{0},logo,4,8.00,,,fixed,,2016-01-25\n", batch + 1);
    let orders: String = (0..ROWS_MAX).map(row).collect();
    let build = build(Path::new(cluster.dir()), "gala", &orders, 1, &["rain"], &[]);
    cluster.begin(&build, 600);
    assert_eq!(cluster.json("event list")["events"][0]["funded_fen"], 800 * ROWS_MAX);
    cluster.ticket("a1", &cluster.user(1));
}
