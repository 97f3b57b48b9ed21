//! The benchmarks of reconcile, payouts and size fill a cluster of their own, and print their figures.

use serde_json::Value;
use tests::{free_base_port, hongbao};

/// Runs a benchmark whose cluster has three nodes.
fn bench(line: &str) -> Value {
    on_any_ports(&format!("{line} --base-port {}", free_base_port()))
}

fn on_any_ports(line: &str) -> Value {
    let words: Vec<&str> = ["bench"].into_iter().chain(line.split(' ')).chain(["-o", "json"]).collect();
    hongbao(&words).expect(0).json()
}

fn number(figures: &Value, field: &str) -> u64 {
    figures[field].as_u64().unwrap_or_else(|| panic!("no {field} in {figures}"))
}

#[test]
fn a_benchmark_names_a_base_port_that_is_taken() {
    let port = free_base_port();
    let address = format!("127.0.0.1:{port}");
    let _taken = std::net::TcpListener::bind(&address).expect("the port is free");
    for name in [
        "kv",
        "batch",
        "queue",
        "capacity",
        "link",
        "shake",
        "win",
        "reconcile",
        "payout",
        "packet",
        "stored",
        "scale",
    ] {
        hongbao(&["bench", name, "--base-port", &port.to_string()]).says(4, &[&address, "--base-port"]);
    }
}

#[test]
#[ignore = "long: a cluster for each benchmark"]
fn with_a_base_port_benchmarks_need_no_running_cluster() {
    assert_eq!(number(&bench("win --users 50"), "ops"), 50);
    for line in ["kv --seconds 1", "queue --seconds 1", "shake --connections 4"] {
        assert!(number(&bench(line), "ops") > 0, "{line}");
    }
}

#[test]
fn the_benchmark_of_reconcile_measures_a_clean_report_of_all_rows() {
    let figures = bench("reconcile --rows 500");
    assert_eq!(number(&figures, "rows"), 500);
    assert!(number(&figures, "cpu_ms") > 0, "{figures}");
    assert!(1 << 20 < number(&figures, "peak_bytes"), "{figures}");
}

#[test]
#[ignore = "long: a cluster for a benchmark"]
fn the_benchmark_of_payouts_pays_a_whole_backlog() {
    let figures = bench("payout --orders 200");
    assert_eq!(number(&figures, "orders"), 200);
    assert!(number(&figures, "orders_per_second") > 0, "{figures}");
}

#[test]
#[ignore = "long: a cluster for a benchmark"]
fn the_benchmark_of_payouts_follows_every_open_into_the_wallet() {
    let figures = bench("payout --rate 50 --seconds 2");
    assert_eq!(number(&figures, "opens"), 100);
    let delays = ["p50_ms", "p99_ms", "max_ms"].map(|field| number(&figures, field));
    assert!(delays[0] > 0 && delays.is_sorted(), "{figures}");
}

#[test]
#[ignore = "long: six nodes and a treasury"]
fn the_benchmark_of_a_packet_follows_a_crowd_and_a_backlog_into_the_wallet() {
    let figures = on_any_ports("packet --rate 60 --seconds 5 --backlog 2000");
    assert_eq!(number(&figures["crowd"], "opens"), 300);
    let delays = ["p50_ms", "p99_ms", "max_ms"].map(|field| number(&figures["crowd"], field));
    assert!(delays[0] > 0 && delays.is_sorted(), "{figures}");
    let figure = |stage: &str, field: &str| figures["stages"][stage][field].as_f64().expect("a number");
    assert!(figure("release", "treasury_parallel_us") > 0.0, "{figures}");
    assert!(figure("settle", "apply_us") > 0.0, "{figures}");
    assert!(figure("look", "read_calls") < figure("list", "read_calls"), "{figures}");
}

#[test]
fn the_benchmark_of_a_growing_store_reports_each_step() {
    let steps = bench("stored --packets 300 --steps 2 --cache-mb 8");
    assert_eq!([0, 1].map(|step| number(&steps[step], "stored")), [300, 600]);
    assert!(1 << 20 < number(&steps[1], "peak_bytes"), "{steps}");
}

#[test]
fn the_benchmark_of_a_growing_store_goes_on_with_padded_stores() {
    let steps = bench("stored --packets 300 --steps 2 --pad-to 90000");
    assert_eq!([0, 1].map(|step| number(&steps[step], "stored")), [300, 90_300]);
    let bytes_per_packet = number(&steps[1], "disk_bytes") / 90_300;
    assert!((90..200).contains(&bytes_per_packet), "{steps}");
}

#[test]
#[ignore = "long: 42 nodes"]
fn an_event_on_thirty_nodes_gives_out_its_packets_and_the_books_agree() {
    let runs = on_any_ports("scale --rate 50");
    let sizes =
        [0, 1, 2].map(|run| ["nodes", "storage_nodes_per_zone"].map(|field| number(&runs[run], field)));
    assert_eq!(sizes, [[3, 1], [9, 2], [30, 3]]);
    assert_eq!(runs[2]["roles"].as_array().map(Vec::len), Some(3), "{runs}");
    let figure = |field: &str| runs[2][field].as_f64().expect("a number");
    // Each of 21 openers has about two opens a second, so most travel alone.
    assert!((0.5..2.0).contains(&figure("opens_per_call")), "{runs}");
    assert!((0.3..10.0).contains(&figure("opens_per_entry")), "{runs}");
    assert!(98 * number(&runs[2], "packets") <= 100 * number(&runs[2], "opened"), "{runs}");
}
