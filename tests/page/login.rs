//! The sample login service in `deploy/login`, against a local server that stands in for WeChat.

use std::fs;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::json;
use tests::browser::Browser;
use tests::payouts::{OPENID, begin, close_and_release, cluster_paying_through};
use tests::providers::wechat_server::{APP, WechatServer};
use tests::{Background, DevCluster, eventually, free_base_port, here, run};

use super::act_until_won;

const SAMPLE: &str = "../deploy/login/login.py";
const APP_SECRET: &str = "the-app-secret";

/// Returns the command that runs a program with the sample's packages.
fn python(program: &str) -> Command {
    let mut install = Command::new(here().join("../deploy/setup/venv.sh"));
    let venv = run(install.arg(here().join("../deploy/login/requirements.txt"))).expect(0).out;
    let mut python = Command::new(Path::new(venv.trim()).join("bin/python"));
    python.arg("-B").arg(here().join(program));
    python
}

/// The sample and its WeChat, whose only user is `OPENID`.
pub(super) struct SampleLogin {
    dir: PathBuf,
    _processes: [Background; 2],
}

impl SampleLogin {
    fn start(cluster: &DevCluster, page: &str) -> SampleLogin {
        SampleLogin::start_with(cluster, page, "", |_| String::new())
    }

    /// Starts one that signs `wx.config`. Its WeChat repeats every callback, and refuses both of the first login
    /// for its quota.
    pub fn start_inside_wechat(cluster: &DevCluster, page: &str) -> SampleLogin {
        let signer = |url: &str| format!(" --wx-config-url {url}/wx-config");
        SampleLogin::start_with(cluster, page, "--over-quota 2 --repeat-callbacks", signer)
    }

    /// Starts both, and has the cluster send its users there.
    fn start_with(cluster: &DevCluster, page: &str, quirks: &str, signer: fn(&str) -> String) -> SampleLogin {
        let dir = PathBuf::from(cluster.dir());
        let port = free_base_port();
        let wechat_port = port + 1;
        let url = format!("http://127.0.0.1:{port}");
        fs::write(dir.join("app.secret"), APP_SECRET).expect("written");
        let generate = "genpkey -algorithm ed25519 -out login.pem";
        run(Command::new("openssl").args(generate.split(' ')).current_dir(&dir)).expect(0);
        let wechat =
            format!("--port {wechat_port} --app-id {APP} --secret {APP_SECRET} --openid {OPENID} {quirks}");
        let serve = format!(
            "serve --port {port} --url {url} --page-url {page} --app-id {APP} --secret-file app.secret \
             --key-file login.pem --audience packets --wechat-url http://127.0.0.1:{wechat_port}"
        );
        let _processes = [
            Background::start(python("page/login/local_wechat.py").args(wechat.split_whitespace())),
            Background::start(python(SAMPLE).args(serve.split(' ')).current_dir(&dir)),
        ];
        for port in [port, wechat_port] {
            eventually("the server listens", || TcpStream::connect(("127.0.0.1", port)).ok());
        }
        let issuer = format!("--issuer {url} --audience packets --allowance-claim allowance");
        cluster.run(&format!("session login-url {url}/login --yes{}", signer(&url))).expect(0);
        // This waits until every node has the record, and so the login address too.
        cluster.run(&format!("session keys add wechat {url}/jwks {issuer} --yes")).expect(0);
        SampleLogin { dir, _processes }
    }

    fn allow(&self, packets: u32) {
        run(python(SAMPLE).args(["allow", OPENID, &packets.to_string()]).current_dir(&self.dir)).expect(0);
    }
}

#[test]
fn the_sample_login_follows_the_protocols_of_wechat() {
    run(&mut python("page/login/test_login.py")).expect(0);
}

#[test]
fn the_page_renews_logins_early_and_follows_the_steps_of_wechats_sdk() {
    let mut node = Command::new("node");
    run(node.args(["--test", "logins.mjs", "sdk.mjs"]).current_dir(here().join("page"))).expect(0);
}

#[test]
fn a_link_without_a_token_leads_through_the_sample_login_to_a_paid_packet() {
    let wechat_pay = WechatServer::start();
    let cluster = cluster_paying_through(&wechat_pay);
    let page = format!("https://{}/", cluster.field("a1", "edge"));
    let login = SampleLogin::start(&cluster, &page);
    login.allow(1);
    let build = begin(&cluster, "gala");

    let mut browser = Browser::start();
    browser.prepare(include_str!("wechat.js"));
    browser.call("Page.navigate", json!({ "url": page }));
    browser.until("login.offsetHeight > 0 && !main.matches('.loading')");
    browser.tap("login");
    let kept_token =
        format!("location.href === '{page}' && JSON.parse(localStorage.hongbao ?? '{{}}').token");
    let token = browser.until(&kept_token);
    let token = token.as_str().expect("a token");
    browser.until("shake.offsetHeight > 0");
    act_until_won(&mut browser, |browser| browser.tap("shake"));
    browser.tap("open");
    browser.until("packets.children.length === 1");
    let amount = browser.until("amount.textContent");
    browser.tap("done");
    let limit = eventually("a shake names a limit", || cluster.shake("a1", token).get("limit").cloned());
    assert_eq!(limit, "allowance");

    close_and_release(&cluster, &build);
    browser.run("document.dispatchEvent(new Event('visibilitychange'))");
    browser.until("!withdraw.hidden && withdraw.getAttribute('aria-busy') !== 'true'");
    browser.run("withdraw.click()");
    let package = browser.until("WeixinJSBridge.calls[0]?.argument.package");
    wechat_pay.confirm(package.as_str().expect("a package"));
    browser.run("WeixinJSBridge.calls[0].answer('ok'), 0");
    browser.until("['Paid', '已到账'].includes(packets.children[0].children[3].textContent)");
    let fen = wechat_pay.received(OPENID);
    assert_eq!(amount, format!("¥{}.{:02}", fen / 100, fen % 100));
    assert!(browser.errors.is_empty(), "{:?}", browser.errors);

    let history = browser.into_history();
    assert!(history.contains("/callback?code="), "the history is recorded");
    let (_, signature) = token.rsplit_once('.').expect("a JSON Web Token");
    assert!(!history.contains(signature), "the token is in the browser's history");
}
