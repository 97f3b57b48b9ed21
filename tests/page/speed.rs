//! The weight of the first screen, and the frames of the rain on a slow phone, in the event of `dev up --demo-event`.

use std::time::Duration;

use serde_json::json;
use tests::browser::Browser;
use tests::{DevCluster, eventually, free_base_port};

use super::rain::A_DROP;

const FIRST_SCREEN_BYTES_MAX: u64 = 60_000;
const FRAMES_PER_SECOND_MIN: f64 = 50.0;
const SLOWDOWN: u32 = 4;
const TAPS: u32 = 36;
const TAP_EVERY: Duration = Duration::from_millis(400);

/// Returns the cluster, and a browser that shows its page to a user.
fn visitor() -> (DevCluster, Browser) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let cluster = DevCluster::up_in(dir, &["--base-port", &free_base_port().to_string(), "--demo-event"]);
    eventually("the event is announced", || {
        (cluster.ask(("a1", "edge"), "GET /v1/event", &[], "").json().1["state"] == "open").then_some(())
    });
    let mut browser = Browser::start();
    let screen = json!({ "width": 375, "height": 667, "deviceScaleFactor": 2, "mobile": true });
    browser.call("Emulation.setDeviceMetricsOverride", screen);
    browser.visit(&cluster.field("a1", "page"), "zh-CN");
    (cluster, browser)
}

#[test]
fn the_first_screen_needs_under_60_kb_beside_the_pictures() {
    let (_cluster, mut browser) = visitor();
    browser.until("prizes.textContent");
    let needed =
        "[...performance.getEntriesByType('navigation'), ...performance.getEntriesByType('resource')]
        .filter(({ name }) => !/\\/v1\\/(event\\/|resources)/.test(name))";
    let bytes =
        browser.run(&format!("{needed}.reduce((sum, {{ encodedBodySize }}) => sum + encodedBodySize, 0)"));
    let bytes = bytes.as_u64().expect("a number");
    println!("the first screen needs {bytes} bytes");
    assert_eq!(
        browser.run(&format!("{needed}.some((it) => /page.js/.test(it.name) && it.encodedBodySize > 0)")),
        true
    );
    assert!(bytes < FIRST_SCREEN_BYTES_MAX, "{bytes} bytes");
}

#[test]
#[ignore = "bench: real time"]
fn bench_the_rain_keeps_50_frames_a_second_on_a_slow_processor() {
    let (cluster, mut browser) = visitor();
    // A win would pause the rain.
    cluster.run("rules set switch.packets=off --yes").expect(0);
    browser.call("Emulation.setEmulatedMedia", json!({ "features": [] }));
    browser.until("!rain.hidden");
    browser.call("Emulation.setCPUThrottlingRate", json!({ "rate": SLOWDOWN }));
    browser.run("self.shown = []; (function note(time) { if (time) shown.push(time); requestAnimationFrame(note) })()");
    for _ in 0..TAPS {
        let place = browser.run(A_DROP);
        if !place.is_null() {
            browser.tap_at(&place);
        }
        std::thread::sleep(TAP_EVERY);
    }
    assert_eq!(browser.run("rain.hidden || won.open"), false);
    let rate =
        browser.run("((shown.length - 1) * 1000) / (shown.at(-1) - shown[0])").as_f64().expect("a rate");
    println!("the rain has {rate:.1} frames a second");
    assert!(rate >= FRAMES_PER_SECOND_MIN, "{rate:.1} frames a second");
}
