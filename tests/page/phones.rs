//! The page on old phones, with sponsors' real names, and when it cannot work.
//!
//! The browser is a current Chromium with some functions removed. Syntax and CSS cannot be removed that way,
//! so `deploy/setup/lint.sh` checks them.

use std::path::Path;

use serde_json::json;
use tests::browser::Browser;
use tests::{DevCluster, event, free_base_port};

/// A name that is no page's id, and that must stay text.
const SPONSOR: &str = "青禾茶饮 <b>&amp; شاي</b>";
/// Longer than any of these tests.
const SLOT_SECONDS: u64 = 600;
const PACKET_IS_SHOWN: &str = "won.hasAttribute('open')";
const STATUS: &str = "document.getElementById('status').textContent";
const SHOWN_NOTICES: &str = "[...document.querySelectorAll('.notice')].filter((one) => one.offsetHeight > 0)\
                             .map((one) => one.id).join()";

fn cluster() -> DevCluster {
    let dir = tempfile::tempdir().expect("a temporary directory");
    DevCluster::up_in(dir, &["--base-port", &free_base_port().to_string()])
}

fn page_of_user(cluster: &DevCluster, user: u64) -> String {
    format!("https://{}/#token={}", cluster.field("a1", "edge"), cluster.user(user))
}

/// Loads the page anew, without waiting for it to start.
fn load(browser: &mut Browser, page: &str) {
    browser.call("Page.navigate", json!({ "url": "about:blank" }));
    browser.call("Page.navigate", json!({ "url": page }));
}

#[test]
fn the_oldest_browser_wins_and_opens_a_packet_that_names_its_sponsor() {
    let cluster = cluster();
    let order = format!("1,1,{SPONSOR},ESC-1,logo,3000,2640.00,0.88,0.88,fixed,,2016-01-25\n");
    let build = event::build(Path::new(cluster.dir()), "spring", &order, 1, &["rain"], &[]);
    cluster.begin(&build, SLOT_SECONDS);
    let mut browser = Browser::start();
    browser.prepare(include_str!("oldest_browser.js"));
    browser.visit(&page_of_user(&cluster, 1), "zh-CN");
    let removed = "[typeof AbortSignal.timeout, typeof [].at, typeof BigInt, typeof won.showModal]";
    assert_eq!(browser.run(removed), json!(vec!["undefined"; 4]));

    browser.until(&format!("{PACKET_IS_SHOWN} || (shake.click(), false)"));
    assert_eq!(browser.run("from.textContent"), format!("{SPONSOR} 送你一个红包"));
    browser.tap("open");
    assert_eq!(browser.until("amount.textContent"), "¥0.88");
    assert_eq!(browser.until("packets.querySelector('span')?.textContent"), SPONSOR);
    browser.tap("done");
    assert_eq!(browser.run(PACKET_IS_SHOWN), false);

    // The user has had the one packet, and is not told to shake again.
    browser.tap("shake");
    browser.until(&format!("shake.getAttribute('aria-busy') === 'false' && {STATUS}.includes('已领满')"));
    assert_eq!(browser.run(SHOWN_NOTICES), "");
    assert!(browser.errors.is_empty(), "{:?}", browser.errors);
}

#[test]
fn a_page_that_cannot_work_names_the_true_cause() {
    let cluster = cluster();
    let page = page_of_user(&cluster, 1);
    let mut browser = Browser::start();
    // A service worker would answer in place of a file that is blocked.
    browser.prepare("delete Navigator.prototype.serviceWorker");

    let chrome_69 = "delete Symbol.prototype.description";
    let safari_12 = "delete window.PointerEvent";
    for older in [chrome_69, safari_12] {
        let prepared = browser.prepare(older);
        load(&mut browser, &page);
        assert_eq!(browser.until(SHOWN_NOTICES), "too-old", "{older}");
        assert_eq!(browser.run("shake.offsetHeight"), 0, "{older}");
        browser.stop_preparing(prepared);
    }

    let at_start = "Intl.NumberFormat = undefined";
    let before_a_request = "AbortController = undefined";
    let after_an_answer = "Headers.prototype.get = undefined";
    for fault in [at_start, before_a_request, after_an_answer] {
        let prepared = browser.prepare(fault);
        load(&mut browser, &page);
        assert_eq!(browser.until(SHOWN_NOTICES), "fault", "{fault}");
        assert_eq!(browser.run("cause.textContent.startsWith('TypeError')"), true, "{fault}");
        browser.stop_preparing(prepared);
    }

    browser.call("Network.enable", json!({}));
    browser.call("Network.setBlockedURLs", json!({ "urls": ["*/page.js?*"] }));
    load(&mut browser, &page);
    assert_eq!(browser.until(SHOWN_NOTICES), "not-loaded");

    browser.call("Network.setBlockedURLs", json!({ "urls": ["*/v1/shake"] }));
    browser.call("Page.navigate", json!({ "url": "about:blank" }));
    browser.visit(&page, "en");
    browser.tap("shake");
    browser.until(&format!("{STATUS}.startsWith('No answer yet')"));
    assert_eq!(browser.run(SHOWN_NOTICES), "", "a lost request is not the page's fault");
}
