//! An event from the template to its statements, in Chromium and in Chinese. Nobody of the staff types a command.

use serde_json::{Value, json};
use tests::office::Office;
use tests::{DevCluster, eventually};

use super::PACKET_FEN;
use super::person::Person;
use super::staff::{cluster, win};
use super::workbook::{SPONSOR, Workbook};

const LATECOMER: &str = "远山书店";

#[track_caller]
fn has(shown: &str, texts: &[&str]) {
    for text in texts {
        assert!(shown.contains(text), "{text} is not in:\n{shown}");
    }
}

fn treasurers(cluster: &DevCluster) -> [Person; 2] {
    let link = |name: &str| cluster.status["treasurers"][name].as_str().expect("a link");
    let mut ada = Person::accept(link("ada"));
    ada.enter();
    let mut bob = Person::accept(link("bob"));
    let check_code = bob.page.text("#check-code");
    ada.page.press("#tab-requests");
    ada.page.next_request();
    ada.page.press("#approve");
    ada.page.fill("#check_code", &check_code);
    ada.page.press("#confirm_approve");
    ada.page.expect(".decision", "已由 ada 批准");
    bob.enter();
    [ada, bob]
}

/// Marketing uploads the template, a wrong workbook and a right one. Returns that, and the draft's place on the page.
fn prepare(marketing: &mut Person) -> (Workbook, Value) {
    marketing.is_told("prepare");
    marketing.page.press("#tab-prepare");
    let (name, template) = marketing.download("#template");
    marketing.upload(&name, &template);
    marketing.page.expect("#findings", "示例行");

    let workbook = Workbook::open(&template).filled_in();
    let mut wrong = workbook.clone();
    "三千".clone_into(&mut wrong.rows("预算")[1][5]);
    marketing.upload("方案.xlsx", &wrong.save());
    marketing.page.expect("#findings", "F2");

    marketing.upload("方案（改）.xlsx", &workbook.save());
    marketing.page.expect("#check", "检查通过");
    has(&marketing.page.text("#plan"), &[SPONSOR, "6,000.00"]);
    assert_eq!(marketing.page.browser.run("document.getElementById('launch')"), Value::Null);
    (workbook, marketing.page.browser.run("location.hash"))
}

fn open_draft(person: &mut Person, draft: &Value) {
    person.page.browser.run(&format!("location.hash = {draft}"));
    person.page.expect("#check", "检查通过");
}

fn amend([ada, bob]: &mut [Person; 2], marketing: &mut Person, mut workbook: Workbook, draft: &Value) {
    let mut row = workbook.rows("预算")[1].clone();
    for (column, text) in [(0, "2"), (1, "102"), (2, LATECOMER), (3, "6222-0002"), (5, "500"), (6, "1000.00")]
    {
        text.clone_into(&mut row[column]);
    }
    workbook.rows("预算").push(row);
    marketing.upload("方案（追加）.xlsx", &workbook.save());
    marketing.page.expect("#plan", LATECOMER);
    open_draft(bob, draft);
    bob.page.fill("#reason", "新增赞助商");
    bob.request("#amend");
    has(&ada.approve(), &[LATECOMER, "1,000.00", "新增赞助商"]);
    has(&ada.outcome(), &["新计划已生效"]);
}

/// Holds or frees li.
fn review(person: &mut Person, action: &str) {
    person.page.press("#tab-users");
    person.page.fill("#user", "li");
    person.page.press("#look_up");
    person.page.press(&format!("[data-action={action}]"));
    person.page.fill("#reason", "风控复核");
    person.page.press(&format!("#confirm_{action}"));
    person.sees(&format!("[data-action]:not([data-action={action}])"));
}

/// A treasurer's token still shows the event in the nodes' office.
fn look_at_the_nodes_office(cluster: &DevCluster, token: &str) {
    let mut page = Office::sign_in(cluster.status["office"][0].as_str().expect("an address"), token);
    page.press("#tab-event");
    page.expect("#office", LATECOMER);
}

fn settle([ada, bob]: &mut [Person; 2]) {
    ada.page.press("#tab-progress");
    ada.page.press("#ask_finish");
    ada.page.fill("#grace", "0");
    ada.request("#propose");
    bob.approve();
    ada.page.press("#tab-progress");
    ada.is_told("unpaid.held");
    ada.page.expect("#held-users", "：li");
    review(ada, "free");
    has(&bob.outcome(), &["活动已清算完毕"]);

    for sponsor in [101, 102] {
        ada.page.press("#tab-progress");
        ada.is_told("transfer");
        ada.page.press(&format!("#transferred-{sponsor}"));
        let asked = ada.page.text("form:has(#yuan) p:has(b)");
        let due = asked.split(['¥', '，']).nth(1).expect("a sum").replace(',', "");
        ada.page.fill("#yuan", &due);
        ada.page.fill("#reference", &format!("流水 {sponsor}"));
        ada.request("#propose");
        bob.approve();
        bob.outcome();
    }
    ada.page.press("#tab-progress");
    ada.is_told("done");
}

#[test]
fn two_treasurers_and_marketing_take_an_event_from_the_template_to_its_statements() {
    let mut cluster = cluster(&[]);
    let mut treasurers = treasurers(&cluster);
    let [ada, bob] = &mut treasurers;
    let mut marketing = ada.invite("小周", "marketing");
    let (workbook, draft) = prepare(&mut marketing);

    open_draft(ada, &draft);
    let asked = ada.request("#launch");
    ada.is_told("colleague");
    for shown in [asked, bob.approve()] {
        has(&shown, &[SPONSOR, "6,000.00", "6222-0001"]);
    }
    has(&bob.outcome(), &["活动已启动"]);
    review(bob, "hold");
    ["li", "wu"].into_iter().for_each(|user| win(&cluster, user));
    eventually("wu is paid", || (cluster.balance("wu") == PACKET_FEN).then_some(()));
    amend(&mut treasurers, &mut marketing, workbook, &draft);

    cluster.kill_treasury();
    look_at_the_nodes_office(&cluster, &treasurers[0].token);
    win(&cluster, "zhao");
    cluster.up_again();
    eventually("zhao is paid", || (cluster.balance("zhao") == PACKET_FEN).then_some(()));
    assert_eq!(cluster.balance("li"), 0);
    settle(&mut treasurers);
    assert_eq!(json!(cluster.balances()), json!({ "li": PACKET_FEN, "wu": PACKET_FEN, "zhao": PACKET_FEN }));

    let [ada, bob] = &mut treasurers;
    let (name, statement) = ada.download("#file-statements-sponsor-101-html");
    has(&name, &["对账单", SPONSOR]);
    has(&String::from_utf8_lossy(&statement), &["6,000.00", "5,994.00"]);
    let winners = Workbook::open(&ada.download("#file-winners-xlsx").1).text();
    has(&winners, &["红包编号", "li", "wu", "zhao"]);
    marketing.page.press("#tab-event");
    has(&Workbook::open(&marketing.download("#export_figures").1).text(), &[LATECOMER]);
    bob.page.press("#tab-journal");
    bob.page.expect("#journal", "winners.xlsx");
    for person in [ada, bob, &mut marketing] {
        assert_eq!(person.page.browser.errors, Vec::<Value>::new());
    }
}
