//! A person who reads Chinese, and has Chromium with a passkey on her device.

use std::path::PathBuf;

use serde_json::json;
use tests::browser::Browser;
use tests::office::Office;
use tests::{eventually, path, within};

use super::staff::COMMAND_WITHIN;

pub struct Person {
    pub page: Office,
    /// The token for commands and for the nodes' office.
    pub token: String,
    /// Her folder, with the downloads.
    files: tempfile::TempDir,
}

impl Person {
    /// Opens an invitation, and makes a passkey.
    pub fn accept(link: &str) -> Person {
        let files = tempfile::tempdir().expect("a temporary directory");
        let mut browser = Browser::start();
        let saving = json!({ "behavior": "allow", "downloadPath": files.path().join("downloads") });
        browser.call("Browser.setDownloadBehavior", saving);
        browser.call("WebAuthn.enable", json!({}));
        let device = json!({
            "protocol": "ctap2",
            "transport": "internal",
            "hasResidentKey": true,
            "hasUserVerification": true,
            "isUserVerified": true,
        });
        browser.call("WebAuthn.addVirtualAuthenticator", json!({ "options": device }));
        browser.visit(link, "zh-CN");
        let mut page = Office { browser };
        page.press("#accept_by_passkey");
        page.expect("#passkey-made", "通行密钥已创建");
        page.press("#show_token");
        let token = page.text("#new-token");
        Person { page, token, files }
    }

    /// Signs in with the passkey that she has just made.
    pub fn enter(&mut self) {
        self.page.press("#enter_by_passkey");
        self.page.text("#sign_out");
    }

    /// Invites somebody, who accepts and signs in.
    pub fn invite(&mut self, name: &str, role: &str) -> Person {
        self.page.press("#tab-people");
        self.page.fill("#invitee", name);
        self.page.browser.run(&format!("document.getElementById('role').value = '{role}'"));
        self.page.press("#invite");
        let link = self
            .page
            .browser
            .until("(it => it?.value || it?.innerText)(document.getElementById('invitation-link'))");
        self.page.press("#invite_another");
        let mut invited = Person::accept(link.as_str().expect("a link"));
        invited.enter();
        invited
    }

    /// Presses a button that saves a file. Returns the file's name and its content.
    pub fn download(&mut self, button: &str) -> (String, Vec<u8>) {
        self.page.press(button);
        let is_whole = |file: &PathBuf| {
            file.extension().is_some_and(|extension| extension != "crdownload")
                && !path(file).contains("/.org.chromium")
        };
        let file = eventually("the file is saved", || {
            let folder = std::fs::read_dir(self.files.path().join("downloads")).ok()?;
            folder.filter_map(|entry| Some(entry.ok()?.path())).find(is_whole)
        });
        let content = std::fs::read(&file).expect("readable");
        std::fs::remove_file(&file).expect("removed");
        (file.file_name().expect("a name").to_string_lossy().into_owned(), content)
    }

    /// Chooses a file in the field for uploads.
    pub fn upload(&mut self, name: &str, content: &[u8]) {
        let file = self.files.path().join(name);
        std::fs::write(&file, content).expect("written");
        let browser = &mut self.page.browser;
        let field = "document.querySelector('[aria-busy=false] #upload')";
        browser.until(&format!("!!{field}"));
        let found = browser.call("Runtime.evaluate", json!({ "expression": field }));
        browser.call(
            "DOM.setFileInputFiles",
            json!({ "files": [file], "objectId": found["result"]["objectId"] }),
        );
    }

    /// Waits until the page has an element. The treasury may have a command to run first.
    pub fn sees(&mut self, selector: &str) -> String {
        let text = format!("document.querySelector({})?.innerText", json!(selector));
        within(COMMAND_WITHIN, selector, || self.page.browser.run(&text).as_str().map(str::to_owned))
    }

    /// Waits until the page says that this comes next.
    pub fn is_told(&mut self, next: &str) -> String {
        self.sees(&format!("#next-step[data-next='{next}']"))
    }

    /// Presses a button that proposes a request, and confirms that with her passkey. Returns what she has read.
    pub fn request(&mut self, button: &str) -> String {
        self.page.press(button);
        let shown = self.sees(".request[data-state=proposed]");
        self.page.press("#confirm_request");
        self.sees(".request[data-state=waiting]");
        shown
    }

    /// Follows the page to a colleague's request, and approves it with her passkey. Returns what she has read.
    pub fn approve(&mut self) -> String {
        self.page.press("#tab-progress");
        self.is_told("approve");
        self.page.press("#next");
        let shown = self.sees(".request[data-state=waiting]");
        self.page.press("#approve");
        self.page.press("#confirm_approve");
        self.page.expect(".decision", "批准");
        self.sees(".request:not([data-state=waiting])");
        shown
    }

    /// Waits until the request that is shown is done, and returns what the page says of that.
    pub fn outcome(&mut self) -> String {
        self.sees(".request[data-state=done]");
        self.page.text("#outcome")
    }
}

impl Drop for Person {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!(
                "her page says:\n{}",
                self.page.browser.run("document.body.innerText").as_str().unwrap_or("")
            );
        }
    }
}
