//! The page's withdrawal: on the oldest browser, with a stand-in for WeChat's bridge and a local WeChat Pay.

use serde_json::json;
use tests::browser::Browser;
use tests::payouts::{OPENID, Phone, begin, close_and_release, cluster_paying_through};
use tests::providers::wechat_server::{APP, MERCHANT, WechatServer};

use super::photograph;

const STATES: &str = "[...packets.children].map((line) => line.children[3].textContent).join('|')";
const SUMS: &str = "[...purses.querySelectorAll('dd')].map((sum) => sum.textContent).join(' ')";

/// Taps the button, and waits until the page has called WeChat's bridge this often.
fn tap_until_called(browser: &mut Browser, calls: usize) {
    browser.until("!withdraw.hidden && withdraw.getAttribute('aria-busy') !== 'true'");
    browser.tap("withdraw");
    browser.until(&format!("WeixinJSBridge.calls.length === {calls}"));
}

#[test]
fn a_user_withdraws_inside_wechat_and_sees_the_money_arrive() {
    let wechat = WechatServer::start();
    let cluster = cluster_paying_through(&wechat);
    let build = begin(&cluster, "gala");
    let phone = Phone::of(&cluster, OPENID);
    let fen: u64 = (0..2).map(|_| cluster.win_and_open("a1", "a1", &phone.token).fen).sum();
    let yuan = format!("¥{}.{:02}", fen / 100, fen % 100);
    let page = format!("https://{}/#token={}", cluster.field("a1", "edge"), phone.token);
    let mut browser = Browser::start();
    browser.prepare(include_str!("oldest_browser.js"));
    browser.visit(&page, "zh-CN");
    browser.until("unreleased.offsetHeight > 0");
    assert_eq!(browser.run("withdraw.offsetHeight"), 0);

    close_and_release(&cluster, &build);
    browser.run("document.dispatchEvent(new Event('visibilitychange'))");
    browser.until(&format!("{SUMS} === '{yuan} ¥0.00 ¥0.00' && unreleased.hidden"));
    assert_eq!(browser.run(STATES), "已领取，待到账|已领取，待到账");
    browser.tap("withdraw");
    browser.until("withdrawal.textContent.startsWith('只能在微信中')");
    assert_eq!(cluster.json(&format!("user show {OPENID}"))["payout"]["status"], "needs_withdrawal");

    let review = format!("{OPENID} --build {} --reason suspect --yes", build.display());
    cluster.run(&format!("payout hold {review}")).expect(0);
    browser.run("document.dispatchEvent(new Event('visibilitychange'))");
    browser.until("purses.textContent.includes('付款审核中') && withdraw.hidden");
    cluster.run(&format!("payout unhold {review}")).expect(0);

    browser.prepare(include_str!("wechat.js"));
    browser.call("Page.navigate", json!({ "url": "about:blank" }));
    browser.visit(&page, "en");
    browser.until("withdraw.textContent === 'Withdraw' && packets.children.length === 2 && !withdraw.hidden");
    browser.run("mine.scrollIntoView()");
    photograph(&mut browser, "packets.webp");
    browser.run("self.__wxjs_environment = 'miniprogram'");
    browser.tap("withdraw");
    browser.until("withdrawal.textContent.includes('inside a mini program')");
    browser.run("delete self.__wxjs_environment, WeixinJSBridge.canTransfer = false");
    browser.tap("withdraw");
    browser.until("withdrawal.textContent.includes('newest WeChat')");
    // An answer that is neither yes nor no.
    browser.run("delete WeixinJSBridge.canTransfer");
    browser.tap("withdraw");
    browser.until("withdrawal.textContent.startsWith('WeChat could not ask you')");
    assert!(wechat.requests().is_empty());
    browser.run("WeixinJSBridge.canTransfer = true");
    tap_until_called(&mut browser, 1);
    let call = browser.run("WeixinJSBridge.calls[0]");
    let package = call["argument"]["package"].as_str().expect("a package");
    assert_eq!(call["name"], "requestMerchantTransfer");
    assert_eq!(call["argument"], json!({ "mchId": MERCHANT, "appId": APP, "package": package }));
    browser.run("WeixinJSBridge.calls[0].answer('cancel'), 0");
    browser.until("withdrawal.textContent.startsWith('You have not confirmed')");
    browser.until(&format!("{STATES} === 'Being paid|Being paid'"));

    tap_until_called(&mut browser, 2);
    wechat.confirm(package);
    browser.run("WeixinJSBridge.calls[1].answer('ok'), 0");
    browser.until(&format!("{STATES} === 'Paid|Paid' && withdraw.hidden"));
    assert_eq!(browser.run(SUMS), format!("¥0.00 ¥0.00 {yuan}"));
    assert_eq!(wechat.received(OPENID), fen);
    assert!(browser.errors.is_empty(), "{:?}", browser.errors);
}
