//! The page leaves a node that is silent, with the nodes' addresses and with one name.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use serde_json::json;
use tests::browser::Browser;
use tests::event::{ORDER, build};
use tests::{DevCluster, NODES, eventually};

use super::act_until_won;

const SAVED_EDGE: &str = "JSON.parse(localStorage.hongbao).edge";
/// Keeps the page from giving a request up by its timeout, so that only a second request can end a wait.
const WITHOUT_TIMEOUTS: &str =
    "const later = setTimeout; self.setTimeout = (wake, ms) => (ms === 10000 ? 0 : later(wake, ms))";

fn begin_event(cluster: &DevCluster) {
    cluster.begin(&build(Path::new(cluster.dir()), "gala", ORDER, 3, &["rain"], &[]), 600);
}

fn visit(cluster: &DevCluster, address: &str) -> Browser {
    let mut browser = Browser::start();
    browser.prepare(WITHOUT_TIMEOUTS);
    browser.visit(&format!("https://{address}/#token={}", cluster.user(1)), "en");
    browser
}

fn open(browser: &mut Browser) {
    browser.tap("open");
    browser.until("amount.textContent");
    browser.tap("done");
}

#[test]
fn the_page_leaves_a_silent_node_for_another_zone_and_stays_there_through_a_reload() {
    let mut cluster = DevCluster::up();
    let url_of = |cluster: &DevCluster, node| format!("https://{}/", cluster.field(node, "edge"));
    let names = NODES.map(|node| format!("nodes.{node} = '{}'\n", url_of(&cluster, node))).concat();
    cluster.reconfigure("[[node]]", &format!("[site]\nproxied = true\n{names}\n[[node]]"));
    begin_event(&cluster);
    eventually("the addresses are announced", || {
        cluster.ask(("a1", "edge"), "GET /v1/event", &[], "").json().1["addresses"].is_array().then_some(())
    });
    let mut browser = visit(&cluster, &cluster.field("a1", "edge"));
    act_until_won(&mut browser, |browser| browser.tap("shake"));
    let first = browser.run(SAVED_EDGE);
    let lost = NODES.into_iter().find(|node| first == url_of(&cluster, node)).expect("a listed address");

    cluster.signal(lost, "STOP");
    open(&mut browser);
    let second = browser.until(&format!("{SAVED_EDGE} !== {first} && {SAVED_EDGE}"));
    cluster.signal(lost, "CONT");
    let other = NODES.into_iter().find(|node| second == url_of(&cluster, node)).expect("a listed address");

    browser.call("Page.navigate", json!({ "url": "about:blank" }));
    browser.visit(&url_of(&cluster, "a1"), "en");
    browser.until("packets.children.length === 1");
    let first_list =
        "performance.getEntriesByType('resource').find(({ name }) => name.endsWith('/packets')).name";
    assert_eq!(browser.run(first_list), format!("{}v1/packets", url_of(&cluster, other)));
    assert!(browser.errors.is_empty(), "{:?}", browser.errors);
}

/// Starts a TCP balancer before one node, and returns its address. Raising `losses` silences the connections that exist.
fn balancer(node: String, losses: Arc<AtomicU32>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("an address").to_string();
    let forward = move |mut from: TcpStream, mut to: TcpStream| {
        let losses = Arc::clone(&losses);
        let before = losses.load(Ordering::SeqCst);
        std::thread::spawn(move || {
            let mut buffer = [0; 4_096];
            while let Ok(count @ 1..) = from.read(&mut buffer) {
                if losses.load(Ordering::SeqCst) == before && to.write_all(&buffer[..count]).is_err() {
                    break;
                }
            }
        });
    };
    std::thread::spawn(move || {
        for phone in listener.incoming().flatten() {
            let Ok(edge) = TcpStream::connect(&node) else { return };
            forward(phone.try_clone().expect("a socket"), edge.try_clone().expect("a socket"));
            forward(edge, phone);
        }
    });
    address
}

#[test]
fn with_one_name_the_page_repeats_an_open_over_a_new_connection() {
    let cluster = DevCluster::up();
    begin_event(&cluster);
    let losses = Arc::new(AtomicU32::new(0));
    let mut browser = visit(&cluster, &balancer(cluster.field("a1", "edge"), Arc::clone(&losses)));
    act_until_won(&mut browser, |browser| browser.tap("shake"));
    // Chromium itself drops a silent connection after some seconds, and a later request would then succeed too.
    browser.run(
        "{ const real = fetch; self.opens = 0; \
           self.fetch = (url, request) => (url.endsWith('open') && ++opens > 2 ? new Promise(() => {}) : real(url, request)) }",
    );

    losses.fetch_add(1, Ordering::SeqCst);
    open(&mut browser);
    assert_eq!(browser.run("opens"), 2);
    act_until_won(&mut browser, |browser| browser.tap("shake"));
}

#[test]
fn the_page_loads_while_its_node_is_silent() {
    let cluster = DevCluster::up();
    let address = cluster.field("a1", "edge");
    let mut browser = visit(&cluster, &address);
    browser.run("navigator.serviceWorker.ready.then(() => (self.hasWorker = true)), 0");
    browser.until("self.hasWorker");
    cluster.signal("a1", "STOP");
    browser.run("location.reload()");
    browser.until("!self.hasWorker && !!document.getElementById('shake')");
    cluster.signal("a1", "CONT");
}
