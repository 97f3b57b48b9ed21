//! Finance runs an event in the treasury's office, on a real cluster.

mod guards;
mod in_chromium;
mod person;
mod staff;
mod workbook;

use serde_json::{Value, json};
use tests::{DevCluster, eventually, within};

use self::staff::{COMMAND_WITHIN, Staff, cluster, of_event, win};
use self::workbook::{BUDGET_FEN, SPONSOR};

const PACKET_FEN: u64 = 200;

/// Launches the filled-in template, and returns its build.
fn launch([ada, bob]: &[Staff; 2]) -> Value {
    let draft = ada.draft("plan", "预算.xlsx", &ada.template().filled_in().save());
    bob.second(&ada.request(json!({ "kind": "launch", "delay_minutes": 0 }), Some(&draft)));
    ada.build()
}

fn finish(build: &Value) -> Value {
    json!({ "kind": "finish", "build": build, "grace_minutes": 0 })
}

fn paying_by_file() -> DevCluster {
    let mut cluster = cluster(&["--no-payouts"]);
    let links = cluster.status["treasurers"].clone();
    cluster.reconfigure("[office]", "[payout]\nbackend = \"file\"\n\n[office]");
    cluster.status["treasurers"] = links;
    cluster
}

#[test]
fn a_bank_pays_from_the_offices_file_and_finance_books_the_refund() {
    let cluster = paying_by_file();
    let treasurers @ [ada, bob] = &Staff::treasurers(&cluster);
    let build = &launch(treasurers);
    ["li", "wu"].into_iter().for_each(|user| win(&cluster, user));
    let finishing = bob.request(finish(build), None);
    ada.confirm(&finishing).expect("confirmed");
    within(COMMAND_WITHIN, "the finish waits for a bank", || {
        (ada.get(&finishing)["progress"]["awaits_finance"] == true).then_some(())
    });
    assert_eq!(ada.get(&of_event(build, ""))["wait"]["cause"], "export");

    let payees = ada.draft(
        "bank",
        "payees/名单.csv",
        "用户,户名,账号\nli,李伟,62220001\nwu,吴敏,62220002\n".as_bytes(),
    );
    let exporting = ada.request(json!({ "kind": "export", "build": build, "as_csv": true }), Some(&payees));
    let swapped = "用户,户名,账号\nli,李伟,66660001\nwu,吴敏,62220002\n";
    ada.try_upload(&payees, "payees/名单.csv", swapped.as_bytes()).expect("uploaded");
    let confirmed = bob.fetch(&format!("{exporting}/download"), &json!({ "name": "payees/名单.csv" }));
    assert!(String::from_utf8_lossy(&confirmed).contains("62220001"));
    bob.second(&exporting);
    let orders = String::from_utf8(ada.download(build, "bank/orders-1.csv")).expect("text");
    let ids: Vec<&str> = orders.split([',', '\n', '"']).filter(|cell| cell.starts_with("hb")).collect();
    assert_eq!(ids.len(), 2, "{orders}");
    assert!(orders.contains("62220001"), "a later upload changes no request: {orders}");
    let first = json!({ "name": "bank/orders-1.csv" });
    let refusal = bob.try_post(&of_event(build, "/download"), &first).expect_err("it has left");
    assert_eq!(refusal["code"], "guard", "{refusal}");
    let second_copy = json!({ "kind": "export_again", "build": build, "number": 1 });
    bob.second(&ada.request(second_copy.clone(), None));
    assert_eq!(bob.download(build, "bank/orders-1.csv"), orders.as_bytes());
    bob.second(&ada.request(second_copy, None));
    let found = ada.post("office/user", &json!({ "user": ids[0] }));
    assert_eq!(found["found_by"], "order");
    let packet = found["events"][0]["packets"][0]["packet"].as_str().expect("a packet");
    assert_eq!(ada.post("office/user", &json!({ "user": packet.to_uppercase() }))["user"], found["user"]);
    let (batch, _) = packet.rsplit_once('-').expect("a serial number");
    let unopened = ada.post("office/user", &json!({ "user": format!("{batch}-000000ffffff") }));
    assert_eq!((&unopened["found_by"], &unopened["events"]), (&json!("packet"), &json!([])));
    let again = ada.try_propose(json!({ "kind": "export", "build": build, "as_csv": true }), Some(&payees));
    assert_eq!(again.expect_err("no second file")["code"], "guard");

    let import = json!({ "kind": "import", "build": build, "corrects": false });
    let results = |yuan: &str| format!("订单号,状态,金额\n{},成功,{yuan}\n{},成功,2.00\n", ids[0], ids[1]);
    let wrong = ada.draft("bank", "results/回盘.csv", results("20.00").as_bytes());
    let refusal = ada.try_propose(import.clone(), Some(&wrong)).expect_err("a wrong amount");
    assert!(refusal["message"].as_str().expect("text").starts_with("results/回盘.csv"), "{refusal}");
    bob.second(
        &ada.request(import, Some(&ada.draft("bank", "results/回盘.csv", results("2.00").as_bytes()))),
    );
    ada.until(&finishing, "done");
    let refusal = bob.try_post(&of_event(build, "/download"), &first).expect_err("the bank has paid it");
    assert_eq!(refusal["reason"], "bank_file_outdated", "{refusal}");

    assert_eq!(ada.get(&of_event(build, ""))["remains"]["to_transfer_fen"], BUDGET_FEN - 2 * PACKET_FEN);
    for (kind, yuan) in [("take_back", "96.00"), ("transferred", "5900.00")] {
        let entry = json!({ "sponsor": "101", "reference": kind, "yuan": yuan });
        ada.second(&bob.request(json!({ "kind": kind, "build": build, "entry": entry }), None));
    }
    assert_eq!(ada.get(&of_event(build, ""))["remains"]["to_transfer_fen"], 0);
    within(COMMAND_WITHIN, "the ledger has the transfer", || {
        String::from_utf8_lossy(&ada.download(build, "ledger.csv")).contains("5900.00").then_some(())
    });
}

#[test]
#[ignore = "long: a whole event through the office"]
fn a_list_that_finance_has_paid_by_hand_is_no_longer_offered() {
    let cluster = cluster(&["--no-payouts"]);
    let treasurers @ [ada, bob] = &Staff::treasurers(&cluster);
    let build = &launch(treasurers);
    win(&cluster, "li");
    bob.second(&ada.request(finish(build), None));
    let is_offered = || ada.get(&of_event(build, ""))["files"].to_string().contains("pay-by-hand-1.xlsx");
    assert!(is_offered());
    bob.second(&ada.request(json!({ "kind": "paid_by_hand", "build": build }), None));
    within(COMMAND_WITHIN, "the list is gone", || (!is_offered()).then_some(()));
}

#[test]
fn a_treasury_that_has_lost_its_disk_goes_on_with_a_launch_and_keeps_the_files() {
    let mut cluster = cluster(&[]);
    let [ada, bob] = &Staff::treasurers(&cluster);
    let draft = ada.draft("plan", "预算.xlsx", &ada.template().filled_in().save());
    ada.try_upload(&draft, "pages/greeting.svg", workbook::LOGO).expect("uploaded");
    let launching = ada.request(json!({ "kind": "launch", "delay_minutes": 0 }), Some(&draft));
    bob.confirm(&launching).expect("confirmed");
    eventually("the launch has begun", || {
        Some(bob.get(&launching)["progress"].take()).filter(Value::is_object)
    });
    cluster.kill_treasury();
    cluster.up_again();
    bob.until(&launching, "done");
    assert_eq!(cluster.json("event list")["events"].as_array().map(Vec::len), Some(1));

    let build = &ada.build();
    win(&cluster, "li");
    eventually("li is paid", || (cluster.balance("li") == PACKET_FEN).then_some(()));
    ada.post(&of_event(build, "/pause"), &json!({ "reason": "核对" }));
    assert_eq!(bob.get(&of_event(build, ""))["payouts"]["is_paused"], true);
    bob.second(&ada.request(json!({ "kind": "resume_payouts", "build": build }), None));
    bob.second(&ada.request(finish(build), None));

    cluster.run("dev down").expect(0);
    std::fs::remove_dir_all(format!("{}/records", cluster.dir())).expect("removed");
    cluster.up_again();
    let files = bob.get(&of_event(build, ""))["files"].to_string();
    for name in ["winners.xlsx", "statements/", "ledger.csv", "report.json.sig", "gala.hba"] {
        assert!(files.contains(name), "{name} is not in {files}");
    }
    assert!(!files.contains(r#""is_provisional":true"#), "{files}");
    assert!(String::from_utf8_lossy(&bob.download(build, "ledger.csv")).contains(SPONSOR));
    let winners = workbook::Workbook::open(&bob.download(build, "winners.xlsx")).text();
    assert!(winners.contains("红包编号"), "{winners}");
    let figures =
        workbook::Workbook::open(&bob.fetch(&of_event(build, "/figures"), &json!({ "language": "zh" })));
    let paid = ["活动", "新春红包雨", "已到账（元）", "2"].map(str::to_owned).to_vec();
    assert!(figures.clone().rows("活动数据").contains(&paid));
    let journal = bob.journal();
    assert!(journal.iter().any(|act| act.starts_with("bob download ledger.csv")), "{journal:?}");
    assert!(bob.get("desk/approvals").as_array().expect("a list").len() >= 3);
}

#[test]
#[ignore = "long: two clusters in turn"]
fn after_a_restore_the_same_passkeys_finish_the_event_and_an_earlier_request_is_void() {
    let lost = paying_by_file();
    let mut treasurers = Staff::treasurers(&lost);
    let build = &launch(&treasurers);
    win(&lost, "li");
    let earlier = treasurers[0].request(finish(build), None);
    eventually("li's packet is released", || {
        (lost.json("payout status")["builds"][0]["owed_fen"] == PACKET_FEN).then_some(())
    });

    let _cluster = lost.restore(lost.save_backup());
    treasurers.iter_mut().for_each(Staff::sign_in);
    let [ada, bob] = &treasurers;
    assert_eq!(bob.confirm(&earlier).expect_err("void")["code"], "conflict");
    assert_eq!(bob.get(&earlier)["state"], "expired");

    bob.second(&ada.request(json!({ "kind": "resume_payouts", "build": build }), None));
    let finishing = ada.request(finish(build), None);
    bob.confirm(&finishing).expect("confirmed");
    let state = within(COMMAND_WITHIN, "the finish has stopped", || {
        Some(bob.get(&finishing)).filter(|shown| shown["state"] != "running")
    });
    assert_eq!(state["progress"]["awaits_finance"], true, "{}", state["progress"]);
    assert_eq!(ada.get(&of_event(build, ""))["wait"]["cause"], "check");
}
