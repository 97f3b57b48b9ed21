//! Links that bring a token to a browser which already has a session.

use serde_json::json;
use tests::browser::Browser;
use tests::login::LoginService;
use tests::{DevCluster, free_base_port};

use super::act_until_won;

const TOKEN: &str = "JSON.parse(localStorage.hongbao).token";
const IS_READY: &str = "!!document.getElementById('status')?.textContent";

fn load(browser: &mut Browser, link: &str) {
    browser.call("Page.navigate", json!({ "url": "about:blank" }));
    browser.call("Page.navigate", json!({ "url": link }));
}

/// Follows another user's link, and answers the page's question with this button.
pub fn follow(browser: &mut Browser, link: &str, button: &str) {
    load(browser, link);
    browser.until("document.getElementById('offer')?.offsetHeight > 0");
    assert_eq!(browser.run("staying.textContent !== switching.textContent"), true, "it names both accounts");
    browser.tap(button);
    browser.until(IS_READY);
}

fn check_session(browser: &mut Browser, token: &str, has_packet: bool) {
    assert_eq!(browser.run(&format!("{TOKEN}.endsWith('{token}')")), true);
    assert_eq!(browser.run("won.open"), has_packet);
}

#[test]
fn only_the_user_changes_the_session_to_another_users_whatever_claim_names_them() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let cluster = DevCluster::up_in(dir, &["--base-port", &free_base_port().to_string(), "--demo-event"]);
    let service = LoginService::start();
    cluster.run(&format!("{} --user-claim uid --user-prefix app:", service.add_command())).expect(0);
    let token =
        |uid: u64, login: u32| service.token_with(&json!({ "sub": "shared", "uid": uid, "login": login }));
    let link = |token: &str| format!("https://{}/#token={token}", cluster.field("a1", "edge"));
    let mut browser = Browser::start();
    browser.visit(&link(&token(71, 1)), "en");
    act_until_won(&mut browser, |browser| browser.tap("shake"));

    let again = token(71, 2);
    for given in [again.as_str(), "garbled"] {
        load(&mut browser, &link(given));
        browser.until(IS_READY);
        check_session(&mut browser, &again, true);
    }
    let stranger = token(72, 1);
    follow(&mut browser, &link(&stranger), "stay");
    check_session(&mut browser, &again, true);
    follow(&mut browser, &link(&stranger), "switch");
    check_session(&mut browser, &stranger, false);
    assert_eq!(browser.until("user.textContent"), "72");

    browser.tap("logout");
    browser.until(&format!("!{TOKEN} && {IS_READY} && document.getElementById('account').hidden"));
    load(&mut browser, &link(&again));
    browser.until(IS_READY);
    check_session(&mut browser, &again, true);

    // Another tab's storage is this frame's.
    let other_tab = "document.body.appendChild(document.createElement('iframe')).contentWindow.localStorage";
    browser.run(&format!("{other_tab}.hongbao = JSON.stringify({{ token: '{stranger}', turn: 99 }})"));
    browser.until("document.getElementById('user')?.textContent === '72' && !won.open");
    assert!(browser.errors.is_empty(), "{:?}", browser.errors);
}
