//! Drives a headless Chromium through its DevTools protocol: JSON texts over a pipe, each ended by a zero
//! byte.
//!
//! Invariant: it reaches nothing but this machine, and ends with the test.

use std::io::{BufRead, BufReader, Write};
use std::process::{ChildStdin, ChildStdout, Command, Stdio};
use std::time::Duration;

use serde_json::{Value, json};
use tests::{Background, path, within};

/// Two slow cores also run three zones.
const PATIENCE: Duration = Duration::from_secs(60);

/// As any user, root among them, on any machine; names of other machines are not known, nor is the cluster's authority.
const OPTIONS: &str = "--headless=new --no-sandbox --disable-gpu --disable-dev-shm-usage --no-first-run \
                       --disable-background-networking --disable-component-update --remote-debugging-pipe \
                       --ignore-certificate-errors";

pub struct Browser {
    input: ChildStdin,
    output: BufReader<ChildStdout>,
    calls: u64,
    /// Names the page in every call, once there is one.
    session: Option<Value>,
    /// Errors of the page: exceptions, and what its security policy forbade.
    pub errors: Vec<Value>,
    _process: Background,
    _profile: tempfile::TempDir,
}

impl Browser {
    /// Starts with an empty page, as large as a phone's.
    pub fn start() -> Browser {
        let profile = tempfile::tempdir().expect("a temporary directory");
        let mut command = Command::new("sh");
        // Chromium reads commands from descriptor 3 and answers at 4.
        command.args(["-c", "exec chromium \"$@\" 3<&0 4>&1 </dev/null >/dev/null 2>&1", "sh"]);
        command.args(OPTIONS.split_whitespace()).arg(format!("--user-data-dir={}", path(profile.path())));
        command.arg("--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1");
        let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("a shell");
        let input = process.stdin.take().expect("its input");
        let output = BufReader::new(process.stdout.take().expect("its output"));
        let _process = Background(process);
        let _profile = profile;
        let mut browser =
            Browser { input, output, calls: 0, session: None, errors: Vec::new(), _process, _profile };
        let page = browser.call("Target.createTarget", json!({ "url": "about:blank" }));
        let wish = json!({ "targetId": page["targetId"], "flatten": true });
        browser.session = Some(browser.call("Target.attachToTarget", wish)["sessionId"].take());
        browser.call("Runtime.enable", json!({}));
        browser.call("Log.enable", json!({}));
        let screen = json!({ "width": 390, "height": 780, "deviceScaleFactor": 2, "mobile": true });
        browser.call("Emulation.setDeviceMetricsOverride", screen);
        // What moves is hard to tap, and takes the processor from the zones.
        let still = json!({ "features": [{ "name": "prefers-reduced-motion", "value": "reduce" }] });
        browser.call("Emulation.setEmulatedMedia", still);
        browser
    }

    pub fn call(&mut self, method: &str, params: Value) -> Value {
        self.calls += 1;
        let mut request = json!({ "id": self.calls, "method": method, "params": params });
        if let Some(session) = &self.session {
            request["sessionId"] = session.clone();
        }
        self.input.write_all(format!("{request}\0").as_bytes()).expect("Chromium listens");
        loop {
            let mut bytes = Vec::new();
            self.output.read_until(0, &mut bytes).expect("readable");
            assert_eq!(bytes.pop(), Some(0), "Chromium ended; `make test` installs it");
            let mut message: Value = serde_json::from_slice(&bytes).expect("JSON");
            let is_security = message["params"]["entry"]["source"] == "security";
            if message["method"] == "Runtime.exceptionThrown" || is_security {
                self.errors.push(message["params"].take());
            } else if message["id"] == self.calls {
                assert_eq!(message["error"], Value::Null, "{request}");
                return message["result"].take();
            }
        }
    }

    /// Runs a script before those of every page from here on. Returns the argument of [`Browser::stop_preparing`].
    pub fn prepare(&mut self, source: &str) -> Value {
        self.call("Page.enable", json!({}));
        self.call("Page.addScriptToEvaluateOnNewDocument", json!({ "source": source }))
    }

    pub fn stop_preparing(&mut self, prepared: Value) {
        self.call("Page.removeScriptToEvaluateOnNewDocument", prepared);
    }

    /// Shows a page to a reader of this language.
    pub fn visit(&mut self, url: &str, language: &str) {
        let agent = self.run("navigator.userAgent");
        let reader = json!({ "userAgent": agent, "acceptLanguage": language });
        self.call("Emulation.setUserAgentOverride", reader);
        self.call("Page.navigate", json!({ "url": url }));
        // The page says so when it is ready.
        let is_ready = "document.getElementById('status')?.textContent && document.documentElement.lang";
        self.until(&format!("({is_ready}) === '{language}'"));
    }

    /// Returns the value of an expression on the page.
    pub fn run(&mut self, expression: &str) -> Value {
        let wish = json!({ "expression": expression, "returnByValue": true });
        let mut found = self.call("Runtime.evaluate", wish);
        assert_eq!(found["exceptionDetails"], Value::Null, "{expression}");
        found["result"]["value"].take()
    }

    /// Waits until an expression on the page is true, or a text; returns it.
    pub fn until(&mut self, expression: &str) -> Value {
        within(PATIENCE, expression, || {
            Some(self.run(expression))
                .filter(|found| *found == true || found.as_str().is_some_and(|text| !text.is_empty()))
        })
    }

    /// Taps the middle of an element, as a finger does: what lies above it would get the tap.
    pub fn tap(&mut self, id: &str) {
        let middle = "({ x, y, width, height }) => [x + width / 2, y + height / 2]";
        let place = self.run(&format!("({middle})(document.getElementById('{id}').getBoundingClientRect())"));
        for kind in ["mousePressed", "mouseReleased"] {
            let press =
                json!({ "type": kind, "x": place[0], "y": place[1], "button": "left", "clickCount": 1 });
            self.call("Input.dispatchMouseEvent", press);
        }
    }
}
