//! The page as a campaign: its brand, what it says on arrival, small screens, its preview, and its JavaScript client.

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use tests::browser::Browser;
use tests::{DevCluster, eventually, free_base_port, here, hongbao, path, run};

use super::{IMPORT_PAGE, act_until_won, photograph};

const STATUS: &str = "document.getElementById('status')?.textContent";
const HAS_PICTURES: &str = "logo.firstChild?.naturalWidth > 0 && banner.firstChild?.naturalWidth > 0";
/// Width and height of the smallest phone, upright and on its side.
const SMALL_SCREENS: [(u32, u32); 2] = [(320, 568), (568, 320)];

/// The event of `dev up --demo-event`, and one visitor.
struct Party {
    cluster: DevCluster,
    browser: Browser,
    page: String,
}

impl Party {
    fn start() -> Party {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let cluster = DevCluster::up_in(dir, &["--base-port", &free_base_port().to_string(), "--demo-event"]);
        let page = cluster.field("a1", "page");
        let mut browser = Browser::start();
        browser.prepare(include_str!("layout.js"));
        let party = Party { cluster, browser, page };
        eventually("the event is announced", || (party.described()["state"] == "open").then_some(()));
        party
    }

    fn described(&self) -> Value {
        self.cluster.ask(("a1", "edge"), "GET /v1/event", &[], "").json().1
    }

    /// Runs an operator's command, and waits until the visitor's node announces the change.
    fn steer(&self, command: &str) {
        let before = self.described();
        self.cluster.run(&format!("{command} --yes")).expect(0);
        eventually(command, || (self.described() != before).then_some(()));
    }

    fn arrive(&mut self, language: &str) -> &mut Browser {
        self.browser.call("Page.navigate", json!({ "url": "about:blank" }));
        self.browser.visit(&self.page, language);
        &mut self.browser
    }
}

/// Checks that nothing is cut off on small screens with large text.
fn check_fit(browser: &mut Browser) {
    browser.run("layout.enlarge()");
    for (width, height) in SMALL_SCREENS {
        let screen = json!({ "width": width, "height": height, "deviceScaleFactor": 1, "mobile": true });
        browser.call("Emulation.setDeviceMetricsOverride", screen);
        assert_eq!(browser.run(&format!("layout.overflowing({width})")), json!([]), "{width} x {height}");
    }
}

fn shows_the_brand(party: &mut Party) {
    let browser = party.arrive("en");
    browser.until(&format!("{HAS_PICTURES} && timer.textContent.startsWith('This round ends in')"));
    browser.until("chances.textContent === 'You can win 100 more'");
    photograph(browser, "campaign.webp");
    assert_eq!(browser.run("document.title"), "Lantern Night");
    assert_eq!(browser.run("getComputedStyle(document.documentElement).backgroundColor"), "rgb(92, 10, 28)");
    browser.tap("to-rules");
    assert_eq!(browser.run("rules.innerText.includes('play money')"), true);
    assert_eq!(browser.run("terms.innerText.includes('945.60')"), true, "the sum of the budget");

    let height = browser.run("banner.offsetHeight");
    browser.run("banner.firstChild.src = 'v1/event/missing'");
    browser.until("banner.firstChild.style.visibility === 'hidden'");
    assert_eq!(browser.run("banner.offsetHeight"), height, "its place does not depend on the picture");
}

fn shows_sponsors_and_the_limit(party: &mut Party) {
    party.steer("rules set claims_per_user_max=1 page_weight.greeting=0");
    let browser = party.arrive("en");
    act_until_won(browser, |browser| browser.tap("shake"));
    browser.until("layout.isFilled(card)");
    assert_eq!(browser.run("layout.linkAt(card)"), Value::Null, "no link leads away from an unopened packet");
    browser.run("won.close()");
    browser.until(&format!("{STATUS}.startsWith('You have a packet that is not opened')"));
    browser.tap("shake");
    browser.until("won.open && layout.isFilled(card)");
    browser.tap("open");
    browser.until("amount.textContent");
    let link = browser.run("`https://${JSON.parse(localStorage.hongbao).page}.example/`");
    assert_eq!(browser.until("layout.linkAt(card)"), link);
    check_fit(browser);

    let browser = party.arrive("en");
    let is_told = format!("{STATUS}.startsWith('You have reached your limit for this event')");
    browser.until(&is_told);
    browser.until("layout.isFilled(advert) || (shake.click(), false)");
    browser.until("layout.linkAt(advert)");
    browser.until(&is_told);
    check_fit(browser);
}

fn counts_down_and_connects(party: &mut Party) {
    party.steer("slot move sixth --start +843h");
    for slot in ["first", "second", "third", "fourth", "fifth"] {
        party.steer(&format!("slot skip {slot}"));
    }
    let browser = party.arrive("zh-CN");
    // The page's clock lags by up to a second, in which a slot that was just cut short still runs.
    browser.until("timer.textContent === '距下一轮 35 天 3 小时'");
    check_fit(browser);
    browser.until("packets.children.length === 1");
    browser.run(&format!("{IMPORT_PAGE}.then((module) => (self.page = module)), 0"));
    browser.until("!!self.page");
    browser.run("performance.clearResourceTimings(), page.client.now = () => page.phase.until - 4000, 0");
    browser.until("performance.getEntriesByType('resource').some(({ name }) => name.endsWith('/v1/event'))");
}

fn stops_after_a_failed_login(party: &mut Party) {
    // The page itself stands for a login service that sends the user back without a token.
    let address = format!("https://{}/", party.cluster.field("a1", "edge"));
    party.steer(&format!("session login-url {address}?app=7"));
    let browser = &mut party.browser;
    browser.run("localStorage.hongbao = JSON.stringify({ token: 'stale' })");
    browser.call("Page.navigate", json!({ "url": "about:blank" }));
    browser.call("Page.navigate", json!({ "url": address }));
    browser.until(&format!("{STATUS}?.startsWith('你还没有登录') && login.offsetHeight > 0"));
    let query = browser.run("[...new URLSearchParams(location.search)]");
    assert_eq!(query, json!([["app", "7"], ["return_to", address], ["token_by", "form"]]));
}

fn is_previewed(party: &mut Party) {
    let dir = Path::new(party.cluster.dir());
    let preview = hongbao(&["plan", "show", path(&dir.join("party/build")), "--page"]).expect(0).out;
    let file = dir.join("preview.html");
    std::fs::write(&file, preview).expect("written");
    let browser = &mut party.browser;
    browser.call("Page.navigate", json!({ "url": "about:blank" }));
    browser.visit(&format!("file://{}", path(&file)), "en");
    browser.until(HAS_PICTURES);
    act_until_won(browser, |browser| browser.tap("shake"));
    assert_eq!(browser.run("from.textContent"), "A red packet from Aurora Soda");
}

#[test]
fn a_visitor_sees_the_brand_and_the_truth_from_the_first_round_to_the_end() {
    let mut party = Party::start();
    shows_the_brand(&mut party);
    shows_sponsors_and_the_limit(&mut party);
    counts_down_and_connects(&mut party);
    stops_after_a_failed_login(&mut party);
    party.steer("slot skip sixth");
    party.arrive("en").until(&format!("{STATUS}.startsWith('The event is over')"));
    is_previewed(&mut party);
    assert!(party.browser.errors.is_empty(), "{:?}", party.browser.errors);
}

#[test]
fn the_javascript_client_and_its_mini_program_follow_the_protocol() {
    let mut node = Command::new("node");
    node.arg("--test").current_dir(here().join("../access/js"));
    run(node.args(["tests/client.js", "tests/miniprogram.js", "tests/zones.js"])).expect(0);
}

#[test]
fn the_javascript_client_works_as_an_installed_package() {
    let mut node = Command::new("node");
    run(node.args(["--test", "tests/package.js"]).current_dir(here().join("../access/js"))).expect(0);
}
