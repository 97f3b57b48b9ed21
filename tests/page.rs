//! A person with a browser takes part in the event of `hongbao dev up --demo-event`: the page that the edge serves,
//! over three real zones, one of which fails at the worst moment.
//!
//! With `HONGBAO_SCREENSHOTS=docs/page` it also makes the pictures of the documentation.

mod campaign;
mod links;
mod login;
mod phones;
mod rain;
mod speed;
mod withdrawal;
mod zones;

use std::path::Path;

use access_client::priority::Class;
use base64_simd::STANDARD;
use serde_json::json;
use tests::browser::Browser;
use tests::{DevCluster, bearer, free_base_port, here, path, within};
use ticket::id::UserId;
use world::UnixMs;

/// True once the packet on the screen is credited, however far its payment has come.
const IS_CREDITED: &str = "['Credited, not paid yet', 'Being paid', 'Paid'].includes(credit.textContent)";
/// Imports the page's running script. Any other address would start a second page.
const IMPORT_PAGE: &str = "import(document.querySelector('script[type=module]').src)";

fn photograph(browser: &mut Browser, name: &str) {
    let Some(folder) = std::env::var_os("HONGBAO_SCREENSHOTS") else { return };
    let picture = browser.call("Page.captureScreenshot", json!({ "format": "webp", "quality": 80 }));
    let picture = STANDARD.decode_to_vec(picture["data"].as_str().expect("text")).expect("base64");
    let file = here().join("..").join(Path::new(&folder)).join(name);
    std::fs::write(&file, picture).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
}

/// Goes on with `act` until a packet lies on the screen.
fn act_until_won(browser: &mut Browser, act: impl Fn(&mut Browser)) {
    within(std::time::Duration::from_secs(60), "a packet is won", || {
        act(browser);
        // Else the next tap could land on a packet or a poster that appears meanwhile.
        browser.until("shake.getAttribute('aria-busy') !== 'true' && advert.firstChild?.complete !== false");
        (browser.run("won.open") == true).then_some(())
    });
}

/// Checks that the Open button stays where it is when `late_poster.js` lets the poster through.
fn check_late_poster(browser: &mut Browser, (width, height): (u32, u32)) {
    let screen = json!({ "width": width, "height": height, "deviceScaleFactor": 2, "mobile": true });
    browser.call("Emulation.setDeviceMetricsOverride", screen);
    browser.until(&format!("innerWidth === {width} && card.hidden"));
    let place = "document.getElementById('open').getBoundingClientRect()";
    browser.run(&format!("self.placeBefore = {place}, releasePoster()"));
    browser.until("card.firstChild?.naturalWidth > 0 && card.offsetHeight > 0");
    let moved = format!("Math.floor(Math.hypot({place}.x - placeBefore.x, {place}.y - placeBefore.y))");
    assert_eq!(browser.run(&moved), 0, "pixels, at {width} x {height}");
}

#[test]
fn a_person_shakes_and_opens_and_is_credited_although_the_zone_fails_meanwhile() {
    let port = free_base_port().to_string();
    let dir = tempfile::tempdir().expect("a temporary directory");
    // As a command leaves it that is stopped half-way.
    std::fs::create_dir_all(dir.path().join("party/build/keys")).expect("writable");
    let mut cluster = DevCluster::up_in(dir, &["--base-port", &port, "--demo-event"]);
    let pages = ["a1", "b1"].map(|node| cluster.field(node, "page"));
    let mut browser = Browser::start();
    browser.visit(&pages[0], "en");
    assert_eq!(browser.run("location.hash"), "", "the session does not stay in the address");

    act_until_won(&mut browser, |browser| browser.tap("shake"));
    browser.until("card.firstChild?.naturalWidth > 0 && !card.hidden");
    photograph(&mut browser, "won.webp");
    let kept = "(({ ticket, token }) => [ticket, token.length > 140])(JSON.parse(localStorage.hongbao))";
    let won = browser.run(kept);
    assert_eq!(won[1], true, "the session is the one that the node has checked");
    // Browsers close the window when a person insists, and apps bring people here anew.
    browser.run("won.close()");
    act_until_won(&mut browser, |browser| browser.tap("shake"));
    let late_poster = browser.prepare(include_str!("page/late_poster.js"));
    // A device that has lost the ticket finds it in the list.
    for (lose, screen) in [("", (780, 390)), ("delete kept.ticket", (390, 780))] {
        browser.run(&format!("{{ const kept = JSON.parse(localStorage.hongbao); {lose}; localStorage.hongbao = JSON.stringify(kept) }}"));
        browser.call("Page.navigate", json!({ "url": "about:blank" }));
        browser.visit(&pages[0], "en");
        browser.until("won.open");
        assert_eq!(browser.run(kept), won);
        check_late_poster(&mut browser, screen);
    }
    browser.stop_preparing(late_poster);
    cluster.kill("a1");
    browser.tap("open");
    browser.until("credit.textContent.startsWith('No answer yet')");
    cluster.up_again();
    browser.until(IS_CREDITED);
    photograph(&mut browser, "opened.webp");
    let amount = browser.run("amount.textContent");
    browser.tap("done");

    let jolts = "for (const x of [30, -30, 30]) dispatchEvent(new DeviceMotionEvent('devicemotion', \
                 { accelerationIncludingGravity: { x, y: 0, z: 0 } }))";
    act_until_won(&mut browser, |browser| drop(browser.run(jolts)));
    browser.tap("open");
    browser.until(&format!("packets.children.length === 2 && {IS_CREDITED}"));
    browser.tap("done");
    let code = browser.until("code.textContent");
    let listed = "[...packets.children].map((line) => line.children[1].textContent)";
    let shown = browser.run(listed);
    let user = cluster.json(&format!("user show {}", code.as_str().expect("a support code")));
    let yuan =
        |at: usize| format!("¥{:.2}", user["packets"][at]["amount_fen"].as_f64().expect("fen") / 100.0);
    assert_eq!((&shown, &amount), (&json!([yuan(0), yuan(1)]), &json!(yuan(1))));
    assert_eq!(user["user_id"], "1");

    cluster.run("slot skip first --yes").expect(0);
    // One more may be won before every node knows.
    let go_on = "(document.querySelector('dialog[open] button:not([hidden])') ?? shake).click()";
    browser.until(&format!("{go_on}, timer.textContent.startsWith('Next packets in ')"));
    // A user who waits learns that the next slot is another one.
    let minutes = "parseInt(timer.textContent.split(' ').at(-1))";
    let before = browser.run(minutes);
    cluster.run("slot skip second --yes").expect(0);
    browser.until(&format!("{go_on}, {minutes} > {before}"));
    browser.visit(&pages[1], "zh-CN");
    assert_eq!(browser.run("mine.textContent"), "我的红包");
    assert!(browser.errors.is_empty(), "{:?}", browser.errors);
}

/// Gives all users a version with files of these names, and waits until a1 offers it. Those that are in `h5/` have
/// their content.
fn publish(cluster: &DevCluster, version: u32, names: &[&str]) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    std::fs::create_dir_all(dir.path().join("cedar-bank/parts")).expect("made");
    for name in names {
        let content = std::fs::read(here().join(name.replace("cedar-bank", "page/h5")));
        std::fs::write(dir.path().join(name), content.unwrap_or_else(|_| (*name).into())).expect("written");
    }
    cluster.run(&format!("resource publish {} --version {version}", path(dir.path()))).expect(0);
    cluster.run(&format!("resource rollout {version} --percent 100 --spread 0")).expect(0);
    let session = bearer(&cluster.user(1));
    within(std::time::Duration::from_secs(60), "the node offers the version", || {
        let manifest = cluster.ask(("a1", "edge"), "GET /v1/resources/manifest", &[&*session], "").body;
        manifest.contains(&format!("\"version\": {version},")).then_some(())
    });
}

/// Checks that the page knows its user's priority, and sends no shake that a node has said it would refuse.
fn obeys_the_level(browser: &mut Browser) {
    browser.run(&format!("{IMPORT_PAGE}.then((page) => (probe.priority = page.priority)), 0"));
    browser.until("!!probe.priority");
    for (path, class) in [("packets", Class::Other), ("shake", Class::Shake), ("open", Class::Open)] {
        let now = 1_454_850_000_000 + 3_600_000 * class as u64;
        let found = browser
            .run(&format!("probe.priority('v1/{path}', JSON.parse(localStorage.hongbao).token, {now})"));
        assert_eq!(found, class.priority(UserId(1), UnixMs(now)), "{path}");
    }
    browser.run("probe.isBusy = true, probe.shakes = []");
    browser.until("probe.claimed(), probe.rested().length > 1");
    assert_eq!(browser.run("probe.rested().every(Boolean)"), true, "the level is obeyed");
}

/// Checks, with versions 2 to 4, which H5 the page shows, and what its scripts can reach.
fn shows_h5(cluster: &DevCluster, browser: &mut Browser, visit: impl Fn(&mut Browser)) {
    // Without `index.html` it cannot show one, so it does not claim this version.
    publish(cluster, 2, &["aurora-soda.png", "cedar-bank/start.html", "cedar-bank/part.png"]);
    visit(browser);
    browser.until("localStorage.hongbao.includes('aurora-soda.png') && probe.claimed() === 0");
    publish(cluster, 3, &["cedar-bank.png", "cedar-bank/index.html"]);
    visit(browser);
    browser.until("probe.claimed() === 3 && advert.firstChild?.tagName === 'IMG'");

    let names =
        ["index.html", "parts/card.css", "parts/card.js", "parts/prizes.json", "parts/red square.svg"];
    publish(cluster, 4, &names.map(|name| format!("cedar-bank/{name}")).each_ref().map(String::as_str));
    visit(browser);
    browser.until("!!advert.querySelector('iframe') || (probe.claimed(), false)");
    assert_eq!(browser.until("probe.sponsorHas"), "text picture style json");
    browser.until("advert.firstChild?.offsetHeight > 0");
    assert_eq!(browser.run("probe.inaccessible()"), json!([]));

    let won = "{ ...JSON.parse(localStorage.hongbao), ticket: 't', page: 'cedar-bank' }";
    browser.run(&format!("localStorage.hongbao = JSON.stringify({won})"));
    visit(browser);
    browser.until("won.open && probe.manifests > 0");
    assert_eq!(browser.run("frames.length"), 0, "no sponsor's script runs before the open");
    browser.tap("open");
    browser.until("card.firstChild?.offsetHeight > 0");
    browser.errors.retain(|refusal| !refusal.to_string().contains("/healthz"));
}

#[test]
fn the_page_rests_as_asked_and_shows_sponsors_from_files_that_it_keeps() {
    let port = free_base_port().to_string();
    let dir = tempfile::tempdir().expect("a temporary directory");
    let cluster = DevCluster::up_in(dir, &["--base-port", &port, "--demo-event"]);
    let others = "page_weight.greeting=0 page_weight.aurora-soda=0 page_weight.bluefin-air=0";
    let rules = "switch.packets=off user_interval_ms=2000 shows.page=video";
    cluster.run(&format!("rules set {rules} {others} --yes")).expect(0);
    let page = cluster.field("a1", "page");
    let mut browser = Browser::start();
    browser.prepare(include_str!("page/probe.js"));
    let visit = |browser: &mut Browser| {
        browser.call("Page.navigate", json!({ "url": "about:blank" }));
        browser.visit(&page, "zh-CN");
    };

    visit(&mut browser);
    browser.until("probe.manifests > 2 && probe.claimed() === 1 && advert.firstChild?.naturalWidth > 0");
    browser.until("document.getElementById('status').textContent === 'Cedar Bank 祝你好运，再抢一个！'");
    let own_words = "[description, footer, code].reduce((all, { innerText }) => all.replace(innerText, ''), \
                     document.body.innerText).replace(/Cedar Bank|Lantern Night/g, '')";
    assert_eq!(browser.run(&format!("{own_words}.match(/[a-z]+/gi) ?? []")), json!([]));
    assert_eq!(browser.run("probe.inaccessible()"), json!([]));
    browser.until("probe.claimed(), probe.rested().length > 0");
    assert_eq!(browser.run("probe.rested().every(Boolean)"), true, "throttling is obeyed");
    browser.until("probe.lists > 2");
    obeys_the_level(&mut browser);

    let damage = "async (cache) => { for (const file of await cache.keys()) await cache.put(file, new Response('<')); }";
    browser.run(&format!("caches.open('resources').then({damage}).then(() => (probe.isDamaged = true)), 0"));
    browser.until("probe.isDamaged");
    visit(&mut browser);
    browser.until("probe.wasToldOfList && none.textContent === '拆开的红包会列在这里。'");
    browser.until("probe.claimed() === 1 && advert.firstChild?.naturalWidth > 0");

    shows_h5(&cluster, &mut browser, visit);
    publish(&cluster, 5, &["cedar-bank/a.png", "cedar-bank/b.webm"]);
    visit(&mut browser);
    browser.until("probe.claimed() === 5 && advert.querySelector('video')?.src.startsWith('blob:')");

    browser.run("navigator.serviceWorker.ready.then(() => (probe.hasWorker = true)), 0");
    browser.until("probe.hasWorker");
    // As if the user had won a packet: page and video then come without the node and without the HTTP cache.
    let won = "{ ...JSON.parse(localStorage.hongbao), ticket: 't', page: 'cedar-bank', kind: 'video', sponsor: 'Cedar Bank' }";
    cluster.kill("a1");
    browser.run(&format!("localStorage.hongbao = JSON.stringify({won})"));
    browser.call("Network.clearBrowserCache", json!({}));
    visit(&mut browser);
    browser.until("won.open && card.querySelector('video')?.ariaLabel === 'Cedar Bank'");

    // The packet stays with its user through a new JSON Web Token, and goes to no other.
    let jwt = |user, number| {
        format!("e30.{}.s", STANDARD.encode_to_string(json!({ "sub": user, "n": number }).to_string()))
    };
    let logged_in = format!("{{ ...JSON.parse(localStorage.hongbao), token: '{}' }}", jwt("7", 1));
    browser.run(&format!("localStorage.hongbao = JSON.stringify({logged_in})"));
    let (address, _) = page.split_once('#').expect("it has a session");
    browser.call("Page.navigate", json!({ "url": "about:blank" }));
    browser.visit(&format!("{address}#token={}", jwt("7", 2)), "en");
    assert_eq!(browser.run("won.open"), true);
    links::follow(&mut browser, &format!("{address}#token={}", jwt("8", 2)), "switch");
    assert_eq!(browser.run("won.open"), false);
    assert!(browser.errors.is_empty(), "{:?}", browser.errors);
}
