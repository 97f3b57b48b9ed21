//! Tests fixed weeks. Each must hold every invariant, and each of its steps must have had an effect.

use serde_json::Value;

use super::{PROGRAM, run};

fn play(steps: &str) -> Value {
    let (out, said) = run(&format!("{PROGRAM} run --steps {steps} -o json"), 0);
    let summary: Value = serde_json::from_str(&out).expect("JSON");
    for step in steps.split(',') {
        let wanted = steps.split(',').filter(|other| *other == step).count() as u64;
        assert!(summary["faults"][step].as_u64() >= Some(wanted), "{step} did not happen:\n{said}");
    }
    assert!(summary["faults"]["approvals"].as_u64() > Some(1), "{said}");
    summary
}

#[test]
fn a_cluster_restored_from_before_an_amendment_pays_every_winner_once() {
    play("win-half,snapshot,amend,win,win,release,restore,reopen,win,release,finish,delete");
}

#[test]
fn a_second_amendment_can_be_taken_back_after_a_restore() {
    play("win-half,snapshot,amend,amend,restore,undo");
}

#[test]
fn a_banks_payments_and_returns_survive_a_restore() {
    play(
        "by-file,snapshot,block-payees,win,win,release,export,import,pay-late,return,import,restore,heal,export",
    );
}

#[test]
fn bad_payees_and_other_wallets_cost_nobody_else_time_or_money() {
    let summary = play("hide-payments,fail-payees,win,release,other-wallet,move-wallet,extend,follow");
    let mut verdicts = summary["invariants"].as_array().expect("a list").iter();
    let delays = verdicts.find(|verdict| verdict["id"] == "I17").expect("a verdict");
    assert!(delays["checked"].as_u64() > Some(0), "no payee was healthy: {summary}");
}

#[test]
fn holds_outlive_a_crash_and_a_restore_and_are_deleted_with_their_event() {
    let summary =
        play("snapshot,interrupt,crash,hold,win,follow-delayed,unhold,restore,unhold,finish,delete");
    let verdicts = summary["invariants"].as_array().expect("a list");
    for id in ["HOLD", "DELAY"] {
        assert!(verdicts.iter().any(|verdict| verdict["id"] == id), "{id} saw nothing: {summary}");
    }
}

#[test]
fn one_treasurer_neither_begins_an_event_early_nor_ends_its_reviews_even_after_a_restore() {
    play("rush,follow-delayed,rush,snapshot,restore,rush,win");
}

#[test]
fn an_event_outlives_a_node_and_a_zone() {
    play("amend,undo,amend,win,add-node,fail-over,win,release,zone-back,remove-node");
}

#[test]
fn an_event_outlives_an_update_and_two_replaced_machines() {
    play("win-half,release,update,amend,replace-machine,win,replace-machine,win,release");
}

#[test]
fn a_repeated_launch_finds_the_plan_in_force() {
    play("relaunch,amend,relaunch,win");
}

#[test]
fn a_launch_moves_an_abandoned_build_aside() {
    let summary = play("abandon,next-event,win");
    assert_eq!(summary["faults"]["builds-moved-aside"], 1, "{summary}");
}

#[test]
#[ignore = "long: plays three more weeks"]
fn orders_that_the_wallet_paid_with_other_amounts_are_paid_once() {
    play("win,hide-payments,release,close-orders");
    play("snapshot,hold-orders,win-half,release,win,release,overdue,restore");
    let summary = play("snapshot,win-half,release,win,release,win,release,hide-payments,restore");
    assert_eq!(summary["faults"]["catch-up-repeated"], 1);
}

#[test]
fn a_refund_waits_for_a_batch_of_opens_that_is_held_up() {
    let summary = play("add-node,win-half,straggle");
    assert_eq!(summary["faults"]["stalled-opens-acknowledged"], 1, "{summary}");
}

#[test]
fn deleting_an_event_lets_no_user_exceed_the_daily_limit() {
    let summary = play("limits,win-half,release,pay-off,next-event,finish,delete,follow");
    assert_eq!(summary["faults"]["deletions-postponed"], 1, "{summary}");
}

#[test]
#[ignore = "long: plays one more week"]
fn an_export_that_is_killed_as_its_file_appears_reaches_the_bank_once() {
    let (out, said) = run(&format!("{PROGRAM} run --scenario week --seed 1799459496 -o json"), 0);
    let summary: Value = serde_json::from_str(&out).expect("JSON");
    assert!(summary["faults"]["commands-killed"].as_u64() > Some(0), "{said}");
}

#[test]
fn a_drawn_week_gives_the_same_trace_twice() {
    run(&format!("{PROGRAM} meta --scenario week"), 0);
}

#[test]
fn a_broken_week_tells_its_story() {
    let (_, said) = run(&format!("{PROGRAM} run --mutant orders-not-replayed"), 11);
    assert!(said.contains("from the snapshot of"), "{said}");
    assert!(said.contains("I16: user"), "{said}");
}

#[test]
fn an_option_that_a_week_would_ignore_is_refused() {
    let (_, said) = run(&format!("{PROGRAM} run --scenario week --moves"), 2);
    assert!(said.contains("--moves does not apply to a week"), "{said}");
}

fn advised(summary: &Value) -> Vec<&str> {
    let effects = summary["faults"].as_object().expect("counts").keys();
    effects.filter_map(|effect| effect.strip_prefix("advised-")).collect()
}

#[test]
fn advice_pays_late_winners_and_ends_an_event_whose_back_end_is_gone() {
    let summary = play("advised,win-half,move-rows,release,month,return,import,switch-back-end,fill-disk");
    for command in ["payout-export", "payout-import", "refund-show", "event-delete"] {
        assert!(advised(&summary).contains(&command), "{command}: {summary}");
    }
    assert!(!advised(&summary).contains(&"payout-lapse"), "{summary}");
}

#[test]
fn advice_never_pays_again_whom_finance_has_paid_by_hand() {
    let summary = play("advised,by-hand,win-half,late,advice,switch-back-end,next-event,win-half");
    let mut verdicts = summary["invariants"].as_array().expect("a list").iter();
    assert!(verdicts.any(|verdict| verdict["id"] == "I18"), "{summary}");
}

#[test]
fn held_winners_are_on_no_list_until_they_are_freed_and_the_rest_lapses() {
    let summary = play("advised,by-hand,win,hold,late,advice,day,advice,unhold");
    assert!(advised(&summary).contains(&"payout-lapse"), "{summary}");
}

#[test]
#[ignore = "long: a week with a restore"]
fn a_payment_by_hand_that_a_stale_copy_lacks_is_not_made_again() {
    let summary = play("advised,by-hand,win-half,next-event,day,day,restore-stale");
    assert_eq!(summary["faults"]["checked-by-hand"], 1, "{summary}");
}

#[test]
#[ignore = "long: a week with a restore"]
fn advice_leads_to_a_catch_up_if_the_wallet_was_silent_at_a_restore() {
    let summary = play("advised,snapshot,hide-payments,win-half,release,restore,win");
    assert!(advised(&summary).contains(&"money-catch-up"), "{summary}");
}

#[test]
#[ignore = "long: a week with a restore"]
fn a_user_who_is_held_again_in_the_next_event_has_one_hold_before_and_after_a_restore() {
    play("win-half,hold,hold,hold,next-event,snapshot,hold,hold,unhold,restore,release");
}

#[test]
fn a_hold_carries_over_to_the_next_event_through_a_restore_until_it_is_lifted() {
    play("snapshot,hold,restore,next-event,win,release,unhold");
}

#[test]
fn a_lasting_hold_outlives_a_restore_and_its_event_until_it_is_lifted() {
    play("snapshot,hold-lasting,restore,next-event,win,release,unhold");
}

#[test]
fn a_standby_pays_when_the_first_treasury_dies() {
    play("launch-followed,standby,unattended,kill-treasury");
}

#[test]
fn a_follower_goes_on_with_the_earlier_plan_if_an_amendment_is_taken_back_as_it_starts() {
    play("launch-followed,undo-at-start");
}

#[test]
fn a_restore_has_what_two_treasuries_have_released() {
    play("launch-followed,standby,hold,unattended,restore-oldest,unattended");
}

#[test]
fn a_release_waits_for_the_store_while_users_win_and_are_held() {
    let summary = play("snapshot,break-store,release");
    assert_eq!(summary["faults"]["releases-waited"], 1, "{summary}");
}

#[test]
#[ignore = "long: plays one more week"]
fn a_launch_after_a_long_outage_of_the_store_is_paid_at_once() {
    play("break-store,break-store,break-store,launch-followed,unattended");
}

#[test]
fn a_restore_has_every_release_after_the_store_was_damaged_and_rolled_back() {
    let summary = play("snapshot,roll-back-store,damage-store,damage-store,restore");
    assert_eq!(summary["faults"]["store-mended"], 3, "{summary}");
}

#[test]
fn a_stale_copy_with_a_replaced_key_is_restored_and_the_old_cluster_issues_nothing() {
    let summary = play("revoke,restore-stale,come-back,win,release");
    for step in ["revoke", "restore-stale", "come-back"] {
        assert_eq!(summary["faults"][step], 1, "{summary}");
    }
}

/// The limit leaves money owed, and the pause keeps the restored cluster from paying it first.
#[test]
fn an_old_cluster_that_comes_back_pays_none_of_what_it_still_owes() {
    play("limits,win,release,restore,pause,come-back");
}

#[test]
fn a_restore_leaves_a_settled_event_as_its_snapshot_has_it() {
    let summary = play("win,release,finish,snapshot,next-event,snapshot,snapshot,win-half,restore,release");
    assert_eq!(summary["faults"]["settled-events-skipped"], 1, "{summary}");
}

#[test]
fn opens_and_holds_outlive_all_disks_in_the_store() {
    play("snapshot,win,hold-keyless,restore-oldest,release");
}

#[test]
fn a_refunded_events_tickets_stay_void_after_a_restore() {
    let summary = play("win-half,keep-tickets,release,snapshot,amend,finish,restore-early-opens");
    assert_eq!(summary["faults"]["refunded-tickets-void"], 1, "{summary}");
}

#[test]
fn a_build_that_a_restore_has_forgotten_is_not_launched_again() {
    play("win-half,lose-launch");
}

#[test]
#[ignore = "long: plays two more weeks"]
fn a_flaky_store_restores_followed_events_and_refuses_forgotten_ones() {
    play("flaky-store,launch-followed,unattended,amend,restore,unattended");
    play("flaky-store,win-half,lose-launch");
}
