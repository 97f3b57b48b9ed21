//! Finance pays by hand from numbered lists, which leave out held winners.

use std::collections::BTreeMap;

use admin::text::local_time;
use tests::{DevCluster, LIBFAKETIME, Ran, eventually, run};
use world::Clock;
use world::clock::SystemClock;

use super::cells;
use super::desk::{Desk, FINISH, LAUNCH};

const PAID: &str = "payout by-hand --build build --yes";
const LAPSE: &str = "payout lapse --build build --yes -o json";
const BUDGET_FEN: u64 = 600_000;

impl Desk {
    /// Reads one column of a workbook in `closing`, by the user of each row.
    fn column(&self, file: &str, name: &str) -> BTreeMap<String, String> {
        let (_, rows) = cells::read(&self.file(&format!("closing/{file}"))).remove(0);
        let [user, wanted] =
            ["user", name].map(|name| rows[0].iter().position(|head| head == name).expect("a column"));
        rows[1..].iter().map(|row| (row[user].clone(), row[wanted].clone())).collect()
    }

    /// Runs a command line after the deadline, until it no longer has to wait.
    fn later(&self, line: &str) -> Ran {
        eventually(line, || {
            let mut command = self.command(line);
            command.env("LD_PRELOAD", LIBFAKETIME).env("FAKETIME", "+40d").env("DONT_FAKE_MONOTONIC", "1");
            Some(run(&mut command)).filter(|ran| ran.code != 6)
        })
    }
}

#[test]
#[ignore = "long: restarts a cluster after the deadline"]
fn a_held_winner_is_listed_only_once_freed_and_money_that_stays_held_goes_back_to_the_sponsor() {
    let desk = Desk::at(DevCluster::up_without_payouts());
    desk.types(LAUNCH).expect(0);
    let [honest, freed, bot] = [1, 2, 3].map(|user| desk.win(user));
    desk.types("payout hold 2 3 --build build --reason bot --yes").expect(0);
    desk.types(&format!("{FINISH} --grace 0")).says(0, &["pay-by-hand-1.xlsx"]);
    assert_eq!(
        desk.column("pay-by-hand-1.xlsx", "amount_fen"),
        [("1".to_owned(), honest.to_string())].into()
    );
    assert_eq!(
        Vec::from_iter(desk.column("winners.xlsx", "state").into_values()),
        ["credited", "held", "held"]
    );

    desk.types("payout unhold 2 --build build --reason appeal --yes").expect(0);
    desk.types(FINISH).says(0, &["pay-by-hand-1.xlsx"]);
    assert_eq!(desk.json(PAID)["entry"]["paid_by_hand"]["fen"], honest);
    desk.types(LAPSE).says(7, &["were freed"]);
    desk.types(FINISH).says(0, &["pay-by-hand-2.xlsx"]);
    assert!(!desk.file("closing/pay-by-hand-1.xlsx").exists());
    assert_eq!(desk.column("pay-by-hand-2.xlsx", "amount_fen"), [("2".to_owned(), freed.to_string())].into());
    assert_eq!(desk.json(PAID)["changed"], false);
    assert_eq!(desk.json(&format!("{PAID} --list 2"))["entry"]["paid_by_hand"]["fen"], freed);
    let paid = honest + freed;
    desk.check_ledger(BUDGET_FEN - paid, BUDGET_FEN - paid - bot);
    let month = &local_time(SystemClock::default().now(), "Asia/Shanghai")[..7];
    let tax = desk.json(&format!("export tax --build build --out tax.csv --tax-percent 50 --month {month}"));
    assert_eq!(tax["tax_fen"], paid);
    desk.types(LAPSE).fails(7, "before_deadline");
    desk.types("event delete --build build --archive closing/gala.hba --dry-run -o json")
        .fails(7, "credits_unreleased");

    desk.cluster.run("dev down").expect(0);
    desk.later("dev up").expect(0);
    desk.later(LAPSE).expect(0);
    let statement = desk.later("export statement --build build --out papers -o json").expect(0).json();
    assert_eq!(statement["sponsors"][0]["due_fen"], BUDGET_FEN - paid, "{statement}");
    assert_eq!(desk.later("event show -o json").expect(0).json()["lapsed_fen"], bot);
    desk.later("export ledger --build build --out ledger.csv").expect(0);
}
