//! A page of another origin, on loopback, which frames the office and calls it.

use serde_json::json;
use tests::browser::Browser;
use tests::eventually;
use tests::providers::server::{Api, Headers, Reply, Request, Server};

/// A site without content. It only provides the origin.
struct Blank;

impl Api for Blank {
    fn reply(&mut self, _: &Request) -> Reply {
        (200, json!("another site"))
    }

    fn sign(&self, _: &str, _: u64) -> Headers {
        Headers::new()
    }

    fn table(&self, _: &str) -> String {
        String::new()
    }
}

/// Has such a page try to frame the office, to accept an invitation, and to pause the event with an operator's token.
/// The page cannot see what its calls have done, so the caller checks that.
pub(super) fn visit(browser: &mut Browser, invitation: &str, operator: &str) {
    let (office, code) = invitation.split_once("#invite=").expect("an invitation");
    let site = Server::serving(Blank);
    browser.call("Page.navigate", json!({ "url": site.url() }));
    browser.until(&format!("origin === '{}' && document.readyState === 'complete'", site.url()));

    browser.run(&format!("document.body.appendChild(document.createElement('iframe')).src = '{office}'"));
    eventually("the browser refuses the frame", || {
        // Errors arrive only during a call.
        browser.run("0");
        browser.errors.iter().any(|error| error.to_string().contains("frame-ancestors")).then_some(())
    });

    let accept = json!({ "code": code, "token": "5a".repeat(32) });
    let pause = json!({ "event": "gala", "version": 0, "step": { "pause": {} } });
    let headers =
        json!({ "content-type": "application/json", "authorization": format!("Bearer {operator}") });
    for (path, body) in [("v1/invitations/accept", accept), ("v1/event", pause)] {
        // With `cors` the browser asks the office first. With `no-cors` it sends the body at once, as a form does.
        for mode in ["cors", "no-cors"] {
            let request =
                json!({ "method": "POST", "mode": mode, "headers": headers, "body": body.to_string() });
            let call = format!("fetch('{office}{path}', {request}).then(() => 'answered', () => 'blocked')");
            browser.run(&format!("self.outcome = '', {call}.then((word) => (self.outcome = word)), 0"));
            assert_eq!(browser.until("outcome"), "blocked", "{path}, {mode}");
        }
    }
    browser.visit(invitation, "en");
    browser.errors.clear();
}
