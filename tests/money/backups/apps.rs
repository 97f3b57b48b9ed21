//! Apps open again what a restore has lost, so that their users receive what they were told.

use tests::app::App;

use super::company::{BackEnd, Company, FINISH, RESUME_PAYOUTS};

const USERS: [&str; 3] = ["mei", "lan", "tao"];

fn win_at_each(company: &mut Company, apps: &[App]) {
    for (user, app) in USERS.iter().zip(apps) {
        let fen = app.run(&company.cluster, "win")["amount_fen"].as_u64().expect("an amount");
        *company.told.entry((*user).to_owned()).or_default() += fen;
    }
}

#[test]
#[ignore = "long: two clusters in turn"]
fn the_javascript_client_reopens_what_a_restore_has_lost_and_its_users_are_paid_to_the_fen() {
    let mut company = Company::with_store(BackEnd::OutsideWallet);
    company.launch_and_close_terminal("--follow");
    let snapshot = company.save_snapshot();
    let apps = USERS.map(|user| App::new(company.cluster.log_in(user)));
    win_at_each(&mut company, &apps);
    company.check_paid_except(&[]);
    let paid_fen = company.told_fen();
    // Without a treasury, nothing of the next packets reaches the store.
    company.end_treasury("KILL");
    win_at_each(&mut company, &apps);
    for app in &apps {
        app.run(&company.cluster, "recover");
        assert_eq!(app.kept_tickets(), 1, "a ticket goes with the release, and not before");
    }

    company.lose_the_rest();
    company.restore(&snapshot);
    assert_eq!(company.payouts("released_fen"), paid_fen, "the restore has lost the second packets");
    let [lists, stays_open @ ..] = &apps;
    assert_eq!(lists.run(&company.cluster, "list")["packets"].as_array().map(Vec::len), Some(2));
    for app in stays_open {
        app.run(&company.cluster, "recover");
    }
    company.insists(RESUME_PAYOUTS).expect(0);
    company.check_restored();
    company.insists(&format!("{FINISH} --accept incomplete --reason restored")).expect(0);
    company.check_paid_except(&[]);
}
