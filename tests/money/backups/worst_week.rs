//! Two treasurers amend an event and pay its winners. Everything is lost, and the snapshot is older than the
//! amendment. In the end each wallet holds what its user was told, and the sponsors have the rest.

use serde_json::Value;
use tests::event::Opened;
use tests::eventually;

use super::company::{BackEnd, Company, FINISH, LAUNCH, REFUSED, RESUME_PAYOUTS, SPONSORS};

/// Has a user win and open a packet, and returns what the user's app keeps.
fn win(company: &mut Company, user: &str) -> Opened {
    let opened = company.cluster.win_and_open("a1", "a1", &company.cluster.log_in(user));
    *company.told.entry(user.to_owned()).or_default() += opened.fen;
    opened
}

fn check_reopens(company: &Company, user: &str, opened: &Opened) {
    assert_eq!(company.cluster.edge("b1").open(&company.cluster.log_in(user), &opened.ticket), *opened);
}

fn length(list: &Value) -> Option<usize> {
    list.as_array().map(Vec::len)
}

#[test]
#[ignore = "long: a whole week on two clusters"]
fn after_a_restore_from_before_the_amendment_the_event_goes_on_and_each_wallet_is_right_to_the_fen() {
    let mut company = Company::with_store(BackEnd::OutsideWallet);
    company.appoint_two_treasurers();
    company.insists(LAUNCH).expect(0);
    let snapshot = company.save_snapshot();
    company.amend();
    let paid = win(&mut company, "1");
    win(&mut company, "mei");
    company.release("BUILD");
    company.check_paid_except(&[]);
    let paid_fen = company.told_fen();
    let unreleased = win(&mut company, "3");

    company.lose_everything();
    let account = company.restore(&snapshot);
    assert_eq!(length(&account["amendments_applied"]), Some(1), "{account}");
    assert_eq!(account["sums"]["paid_fen"], paid_fen, "{account}");
    eventually("the slot whose packets are out cannot run again", || {
        let moved = company.move_slot_soon("first");
        assert_ne!(moved.code, 0, "{}", moved.out);
        (moved.code == REFUSED && !company.is_to_be_repeated(&moved)).then_some(())
    });
    assert_eq!(company.json("money catch-up --event gala --yes")["released"]["packets"], 0);

    company.insists("resume --event gala --yes").expect(0);
    company.insists(RESUME_PAYOUTS).expect(0);
    check_reopens(&company, "1", &paid);
    check_reopens(&company, "3", &unreleased);
    company.start_second_slot();
    for user in ["1", "mei", "4"] {
        let opened = win(&mut company, user);
        assert!(![&paid.packet, &unreleased.packet].contains(&&opened.packet), "{opened:?} is issued twice");
    }
    company.check_restored();
    // The end of the journals was on the lost disks.
    let finished = company.json(&format!("{FINISH} --accept incomplete --reason restored"));
    company.check_paid_except(&[]);
    let funded_fen: u64 = SPONSORS.iter().map(|(_, fen)| fen).sum();
    assert_eq!(finished["totals"]["refunded_fen"], funded_fen - company.told_fen(), "{finished}");
}
