//! A public campaign inside WeChat: from a shared link through the login and a round of rain to a confirmed withdrawal,
//! and what marketing and support see of it.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::{Value, json};
use tests::browser::Browser;
use tests::office::Office;
use tests::payouts::{OPENID, close_and_release, cluster_paying_through};
use tests::providers::wechat_server::{APP, WechatServer};
use tests::{DevCluster, eventually, here, hongbao, path, within};
use ticket::campaign::PICTURE_BYTES_MAX;

use super::login::SampleLogin;

const BUDGET: &str = "batch_id,sponsor_id,sponsor_name,account,kind,count,total_yuan,min_yuan,max_yuan,split,tiers,funded_on\n\
                      1,1,青禾茶饮,ESC-1,logo,3000,5640.00,1.88,1.88,fixed,,2016-01-25\n";
const SCRIPT: &str = r#"
[event]
id = "eve"
name = "Eve"
timezone = "Asia/Shanghai"
claims_per_user = 2

[[slot]]
id = "first"
start = "2016-02-07T20:00:00"
end = "2016-02-07T20:10:00"

[[scheme]]
id = "A"
share.logo = { first = 100 }

[brand]
title = "青禾红包雨"
description = "除夕夜等你来抢"
game = "rain"
logo = "picture.svg"
banner = "picture.svg"
background_picture = "picture.svg"
packet_picture = "picture.svg"
share_picture = "picture.svg"
rules = "详见[隐私政策](https://tea.example/privacy)，[不是链接](javascript:go)"
footer = "京ICP备00000000号"
links.1 = "https://tea.example/"

[terms]
organiser = "青禾茶饮有限公司"
"#;
const SLOT_SECONDS: u64 = 600;
const PATIENCE: Duration = Duration::from_secs(60);
/// Longer than the page takes taps to belong together.
const FINGER_RESTS: Duration = Duration::from_millis(800);

const CHANNEL: &str = "channel=%E6%B5%B7%E6%8A%A5&inviter=7";
const IN_WECHAT: &str = "Mozilla/5.0 (Linux; Android 14) Chrome/120.0 Mobile MicroMessenger/8.0.47";
const SDK: &str = "https://res.wx.qq.com/open/js/jweixin-1.6.0.js";
/// The middle of a falling packet that a finger can reach, if there is one.
pub(super) const A_DROP: &str = "[...document.querySelectorAll('#rain .drop:not(.caught)')].map((drop) => {
    const { x, y, width, height } = drop.getBoundingClientRect();
    const middle = [x + width / 2, y + height / 2];
    return drop.contains(document.elementFromPoint(...middle)) && middle[1] > 150 && middle[1] < 450 && middle;
}).find(Boolean) ?? null";

/// Builds an event whose five pictures are as large as they may be.
fn build(dir: &Path) -> PathBuf {
    let mut picture = fs::read(here().join("../deploy/events/party/logo.svg")).expect("readable");
    picture.resize(PICTURE_BYTES_MAX, b' ');
    let [budget, script, out] = ["eve.csv", "eve.toml", "eve"].map(|name| dir.join(name));
    fs::write(dir.join("picture.svg"), picture).expect("written");
    fs::write(&budget, BUDGET).expect("written");
    fs::write(&script, SCRIPT).expect("written");
    hongbao(&["plan", "build", "--budget", path(&budget), "--script", path(&script), "--out", path(&out)])
        .expect(0);
    out
}

fn phone_in_wechat() -> Browser {
    let mut browser = Browser::start();
    let screen = json!({ "width": 320, "height": 568, "deviceScaleFactor": 1, "mobile": true });
    browser.call("Emulation.setDeviceMetricsOverride", screen);
    browser
        .call("Emulation.setUserAgentOverride", json!({ "userAgent": IN_WECHAT, "acceptLanguage": "zh-CN" }));
    browser.prepare(&format!("{}\nWeixinJSBridge.enforce('{APP}')", include_str!("wechat.js")));
    browser.serve_script(SDK, include_str!("jweixin.js"));
    browser
}

fn reads_before_the_login(browser: &mut Browser, link: &str) {
    browser.visit(link, "zh-CN");
    browser.until("login.offsetHeight > 0 && !main.matches('.loading')");
    assert_eq!(browser.run("login.getBoundingClientRect().bottom <= innerHeight"), true);
    let prizes = browser.run("[...prizes.querySelectorAll('dd')].map((figure) => figure.textContent).join()");
    assert!(prizes.as_str().is_some_and(|text| text.contains("5,640") && text.contains("1.88")), "{prizes}");
    let links = browser.run("[...document.querySelectorAll('#rules a, #footer a')].map((link) => link.href)");
    assert_eq!(links, json!(["https://tea.example/privacy", "https://beian.miit.gov.cn/"]));
    assert_eq!(browser.run("terms.textContent.includes('青禾茶饮有限公司')"), true);
}

fn logs_in_despite_the_quota(browser: &mut Browser, link: &str) {
    browser.tap("login");
    browser.until("!!document.getElementById('wait') && !!document.getElementById('back')");
    browser.until(&format!("location.href === '{link}' && !!JSON.parse(localStorage.hongbao).token"));
    browser.until("!!WeixinJSBridge.cards.updateAppMessageShareData");
    let card = browser.run("WeixinJSBridge.cards.updateAppMessageShareData");
    assert_eq!([&card["title"], &card["desc"], &card["link"]], ["青禾红包雨", "除夕夜等你来抢", link]);
    assert!(card["imgUrl"].as_str().is_some_and(|url| url.contains("/v1/event/share?v=")), "{card}");
}

/// Taps falling packets until one is won, and opens it by a double tap.
fn catches_a_packet(browser: &mut Browser) {
    within(PATIENCE, "a packet is caught", || {
        let place = browser.run(&format!("won.open ? null : {A_DROP}"));
        if !place.is_null() {
            browser.tap_at(&place);
        }
        browser.until("shake.getAttribute('aria-busy') !== 'true'");
        (browser.run("won.open") == true).then_some(())
    });
    browser.until(
        "won.getAnimations({ subtree: true }).every(({ effect }) => effect.getTiming().iterations > 1)",
    );
    let middle = "(({ x, y, width, height }) => [x + width / 2, y + height / 2])";
    let button = browser.run(&format!("{middle}(document.getElementById('open').getBoundingClientRect())"));
    browser.tap_at(&button);
    assert_eq!(browser.until("amount.textContent"), "¥1.88");
    browser.tap_at(&button);
    assert_eq!(browser.run("won.open"), true, "a double tap hides no amount");
    std::thread::sleep(FINGER_RESTS);
}

fn plays_a_round(browser: &mut Browser, cluster: &DevCluster) {
    browser.until("chances.textContent");
    assert_eq!(browser.run("rain.hidden"), true, "nothing falls for a reader who wants no motion");
    browser.call("Emulation.setEmulatedMedia", json!({ "features": [] }));
    catches_a_packet(browser);
    browser.run("card.querySelector('a').addEventListener('click', (click) => click.preventDefault())");
    browser.run("card.querySelector('a').click()");
    browser.tap("done");
    catches_a_packet(browser);
    browser.tap("done");
    browser.until("!won.open && rain.hidden");

    cluster.run("slot skip first --yes").expect(0);
    let sum = eventually("the round ends", || {
        browser.run("document.dispatchEvent(new Event('visibilitychange'))");
        Some(browser.run("sum.querySelector('b')?.textContent")).filter(Value::is_string)
    });
    assert_eq!(sum, "¥3.76");
}

fn withdraws(browser: &mut Browser, wechat_pay: &WechatServer) {
    browser.run("document.dispatchEvent(new Event('visibilitychange'))");
    browser.until("!withdraw.hidden && withdraw.getAttribute('aria-busy') !== 'true'");
    browser.tap("withdraw");
    let package = browser.until("WeixinJSBridge.calls[0]?.argument.package");
    let steps = browser.run("WeixinJSBridge.steps.filter((step) => !step.includes('Share'))");
    assert_eq!(steps, json!(["preVerifyJSAPI", "checkJsApi", "requestMerchantTransfer"]));
    wechat_pay.confirm(package.as_str().expect("a package"));
    browser.run("WeixinJSBridge.calls[0].answer('ok'), 0");
    browser.until("[...packets.children].every((line) => line.children[3].textContent === '已到账')");
    assert_eq!(wechat_pay.received(OPENID), 376);
    assert_eq!(browser.run("WeixinJSBridge.refusals"), json!([]));
}

fn is_seen_in_the_office(cluster: &DevCluster, code: &str) {
    let invited = cluster.run("person invite sue --role support").expect(0).out;
    let mut office =
        Office::accept(invited.split_whitespace().find(|word| word.contains("#invite=")).expect("a link"));
    office.press("#tab-event");
    office.expect("#channels [data-channel=海报]", "海报 1 1 2 ¥3.76 1");
    office.press("#tab-users");
    office.fill("#user", &code.to_lowercase().replace('-', " "));
    office.press("#look_up");
    office.expect("#found", OPENID);
    office.expect("[data-stat=paid]", "¥3.76");
}

#[test]
fn a_shared_link_leads_through_the_login_and_a_round_of_rain_to_a_confirmed_withdrawal() {
    let wechat_pay = WechatServer::start();
    let cluster = cluster_paying_through(&wechat_pay);
    let page = format!("https://{}/", cluster.field("a1", "edge"));
    let _login = SampleLogin::start_inside_wechat(&cluster, &page);
    let build = build(Path::new(cluster.dir()));
    cluster.begin(&build, SLOT_SECONDS);
    eventually("the link has a preview", || {
        let document = cluster.ask(("a1", "edge"), "GET /", &[], "").body;
        document.contains(r#"<meta property="og:title" content="青禾红包雨">"#).then_some(())
    });

    let link = format!("{page}?{CHANNEL}");
    let mut browser = phone_in_wechat();
    reads_before_the_login(&mut browser, &link);
    logs_in_despite_the_quota(&mut browser, &link);
    plays_a_round(&mut browser, &cluster);
    close_and_release(&cluster, &build);
    withdraws(&mut browser, &wechat_pay);
    assert!(browser.errors.is_empty(), "{:?}", browser.errors);

    let code = browser.until("code.textContent");
    drop(browser);
    is_seen_in_the_office(&cluster, code.as_str().expect("a support code"));
}
