//! Holds on real processes: from a risk team's list, through the loss of a zone, to the lapse and the tax.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use admin::text::local_time;
use serde_json::{Value, json};
use tests::payouts::{Phone, succeed};
use tests::people::People;
use tests::{DevCluster, Ran, event, eventually, path, within};
use world::Clock;
use world::clock::SystemClock;

use super::files::{pass_deadline, unpin_terms};

const HELD_USERS: usize = 100_000;
const USERS_MAX: usize = 1_000_000;
/// Winners whom nobody holds. Their payments show that payers are at work.
const HONEST_WINNERS: usize = 20;
const PAID_WITHIN: Duration = Duration::from_secs(900);

type FenByUser = BTreeMap<String, u64>;

struct Review {
    people: People,
    build: PathBuf,
}

impl Review {
    /// Plays an event to its close, and returns what each of these many winners has won.
    fn after_an_event(winners: usize) -> (Review, FenByUser) {
        let cluster = DevCluster::up();
        let packets = 3_000 + 2 * winners;
        let order =
            format!("1,1,Aurora Soda,ESC-1,logo,{packets},{packets}.00,0.50,5.00,lucky,,2016-01-25\n");
        let build = event::build(Path::new(cluster.dir()), "gala", &order, 1, &["rain"], &[]);
        cluster.begin(&build, 900);
        cluster.run("rules set finish_percent=1 pace_percent=10000 --yes").expect(0);
        cluster.run(&format!("bench win --use-up gala --users {winners} --named")).expect(0);
        succeed(&cluster, "deploy close --grace 0 --yes --build BUILD", &build);
        let review = Review { people: People { cluster }, build };
        let won = eventually("all opens are settled", || {
            Some(review.export("winners", "amount_fen")).filter(|won| won.len() == winners)
        });
        (review, won)
    }

    fn cluster(&self) -> &DevCluster {
        &self.people.cluster
    }

    fn types(&self, line: &str) -> Ran {
        self.cluster().types(&format!("{line} --build BUILD"), &self.build)
    }

    fn export(&self, what: &str, field: &str) -> FenByUser {
        let file = self.build.with_file_name("export.jsonl");
        self.types(&format!("export {what} --out {}", path(&file))).expect(0);
        let text = fs::read_to_string(file).expect("written");
        let lines = text.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
        lines
            .map(|line| {
                (line["user"].as_str().expect("an id").to_owned(), line[field].as_u64().expect("fen"))
            })
            .collect()
    }

    fn run_on_list(&self, verb: &str, users: &[String]) -> Value {
        let file = self.build.with_file_name("users.txt");
        fs::write(&file, users.join("\n")).expect("written");
        let line = format!("payout {verb} --users {} --reason 刷单 --yes -o json", path(&file));
        self.types(&line).expect(0).json()
    }

    fn pending(&self, user: &str) -> Value {
        self.types(&format!("payout hold {user} --reason 刷单 --dry-run -o json")).expect(0).json()["pending"]
            .take()
    }

    fn status(&self) -> Value {
        self.cluster().json("payout status")["builds"][0].take()
    }

    /// Waits until only the held winners' money is unpaid, and checks the wallet. Returns that money.
    fn check_paid_except(&self, won: &FenByUser, held: &[String]) -> u64 {
        let held: BTreeSet<&String> = held.iter().collect();
        let (withheld, paid): (FenByUser, FenByUser) =
            won.clone().into_iter().partition(|(user, _)| held.contains(user));
        let paid_fen: u64 = paid.values().sum();
        let status = within(PAID_WITHIN, "the others are paid", || {
            Some(self.status()).filter(|status| status["paid_fen"].as_u64() >= Some(paid_fen))
        });
        assert_eq!(self.cluster().balances(), paid);
        let held_fen: u64 = withheld.values().sum();
        assert_eq!(status["held_fen"], held_fen);
        assert_eq!(status["held_purses"], withheld.len());
        held_fen
    }

    fn check_roles(&self, user: &str) {
        self.people.add(None, "olga", "operator", None);
        let as_operator = |verb: &str| {
            self.people.types(
                "olga",
                &format!("payout {verb} {user} --build {} --reason 刷单 --yes", path(&self.build)),
            )
        };
        as_operator("hold").says(0, &["held before: 1"]);
        as_operator("unhold -o json").fails(5, "lacks_role");
        self.cluster().run(&format!("user show {user}")).says(0, &["held since", "刷单"]);
    }

    fn check_what_is_shown(&self, user: &str) {
        self.cluster().run(&format!("user show {user}")).says(0, &["under review", "刷单"]);
        let phone = Phone::of(self.cluster(), user);
        let seen = phone.until(self.cluster(), "GET /v1/payout", "/purses/0/status", "held");
        assert_eq!(seen["purses"][0]["event_name"], "A trial");
        assert!(!seen.to_string().contains("刷单"), "{seen}");
    }
}

fn this_month() -> String {
    local_time(SystemClock::new().now(), "Asia/Shanghai")[.."YYYY-MM".len()].to_owned()
}

fn hold_free_half_and_lapse(held_users: usize, held_winners: usize) {
    let first_month = this_month();
    let (review, won) = Review::after_an_event(held_winners + HONEST_WINNERS);
    let others = (0..held_users).map(|number| format!("bot-{number}"));
    let held: Vec<String> = won.keys().skip(HONEST_WINNERS).cloned().chain(others).take(held_users).collect();
    let report = review.run_on_list("hold", &held);
    assert_eq!(report["users"], held_users);
    assert_eq!(report["list"]["users"], held_users);
    let mixed = [held[0].clone(), "mistyped".to_owned()];
    assert_eq!(review.run_on_list("hold --dry-run", &mixed)["list"]["known_users"], 1);
    review.check_roles(&held[0]);
    assert_eq!(review.pending(&held[0]), json!({ "count": 1, "fen": won[&held[0]] }));

    succeed(review.cluster(), "reconcile run --build BUILD", &review.build);
    review.cluster().kill("c1");
    succeed(review.cluster(), "reconcile run --release --build BUILD", &review.build);
    review.check_paid_except(&won, &held);
    review.check_what_is_shown(&held[0]);
    assert_eq!(review.pending(&held[0])["fen"], 0);

    let [freed, kept]: [Vec<String>; 2] =
        [0, 1].map(|first| held.iter().skip(first).step_by(2).cloned().collect());
    assert_eq!(review.run_on_list("unhold", &freed)["held_before"], held_users / 2);
    let held_fen = review.check_paid_except(&won, &kept);

    pass_deadline(review.cluster(), &review.build);
    unpin_terms(review.cluster(), &review.build);
    let lapsed = review.types("payout lapse --yes -o json").expect(0).json();
    assert_eq!(lapsed["lapsed"], json!({ "count": held_winners / 2, "fen": held_fen }));
    assert_eq!(review.status()["owed_fen"], 0);

    let months = BTreeSet::from([first_month, this_month()]);
    let net = months
        .iter()
        .flat_map(|month| review.export(&format!("tax --month {month} --tax-percent 20"), "net_fen"));
    assert_eq!(net.collect::<FenByUser>(), review.cluster().balances());
}

#[test]
fn of_a_list_of_held_users_the_freed_winners_are_paid_once_and_the_others_money_lapses() {
    hold_free_half_and_lapse(5_000, 200);
}

#[test]
#[ignore = "long: all 100,000 held users win, and 50,000 are paid"]
fn of_100_000_held_winners_half_are_freed_and_paid_once_and_the_rest_lapses() {
    hold_free_half_and_lapse(HELD_USERS, HELD_USERS);
}

#[test]
#[ignore = "long: holds a million users"]
fn a_list_of_a_million_users_is_held_and_a_longer_one_holds_nobody() {
    let (review, _) = Review::after_an_event(HONEST_WINNERS);
    let users: Vec<String> = (0..=USERS_MAX).map(|number| format!("bot-{number}")).collect();
    let file = review.build.with_file_name("too-long.txt");
    fs::write(&file, users.join("\n")).expect("written");
    let line = format!("payout hold --users {} --reason 刷单 --yes", path(&file));
    review.types(&line).says(2, &["more than 1,000,000 ids", "split it"]);

    let held = review.run_on_list("hold", &users[..USERS_MAX]);
    assert_eq!(held["users"], USERS_MAX);
    assert_eq!(held["held_before"], 0);
    assert_eq!(review.run_on_list("hold --dry-run", &users[1..])["held_before"], USERS_MAX - 1);
}
