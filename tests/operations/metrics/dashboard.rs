//! Every query of the Grafana dashboard finds data in a real Prometheus, which scrapes an event as the manual says.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use tests::{Background, DevCluster, NODES, eventually, free_base_port, here, path, program, run, within};

use super::{ALERTS, read, sample_config, sample_setting};

const DASHBOARD: &str = "../deploy/grafana/hongbao.json";
/// Grafana's `$__rate_interval` for a data source with the default settings.
const RATE_INTERVAL: &str = "1m";
/// Rates need two scrapes of the sample's interval, and a busy machine may miss some.
const DATA_WITHIN: Duration = Duration::from_secs(180);

struct Prometheus {
    _process: Background,
    address: String,
}

impl Prometheus {
    /// Starts the manual's sample, with nothing changed but its targets.
    fn scraping(cluster: &DevCluster) -> Prometheus {
        cluster.run("tls issue prometheus --role viewer").expect(0);
        let dir = Path::new(cluster.dir()).join("people/prometheus");
        let targets = NODES.map(|node| cluster.field(node, "admin"));
        let config = sample_config().replace(&sample_setting("- targets"), &format!("{targets:?}"));
        assert!(!config.contains("example.org"), "{config}");
        fs::write(dir.join("prometheus.yml"), config).expect("written");
        fs::copy(here().join(ALERTS).join("hongbao.yml"), dir.join("hongbao.yml")).expect("copied");
        run(Command::new("promtool").args(["check", "config", "prometheus.yml"]).current_dir(&dir)).expect(0);

        let address = format!("127.0.0.1:{}", free_base_port());
        let mut command = Command::new("prometheus");
        command.args(["--config.file=prometheus.yml", "--storage.tsdb.path=data"]).current_dir(&dir);
        command.arg(format!("--web.listen-address={address}"));
        let prometheus = Prometheus { _process: Background::start(&mut command), address };
        eventually("Prometheus is ready", || {
            (run(prometheus.curl("/-/ready").arg("--fail")).code == 0).then_some(())
        });
        prometheus
    }

    fn curl(&self, path: &str) -> Command {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--noproxy", "*"]).arg(format!("http://{}{path}", self.address));
        curl
    }

    /// Returns the series of a query that have a number. An invalid query fails the test.
    fn query(&self, query: &str) -> Vec<Value> {
        let mut curl = self.curl("/api/v1/query");
        let answer = run(curl.arg("--data-urlencode").arg(format!("query={query}"))).expect(0).json();
        assert_eq!(answer["status"], "success", "{query}: {answer}");
        let series = answer["data"]["result"].as_array().expect("a vector");
        series.iter().filter(|series| series["value"][1] != "NaN").cloned().collect()
    }
}

/// One query of a panel.
struct Query {
    expression: String,
    /// The labels that its legend shows.
    labels: Vec<String>,
}

fn queries() -> Vec<Query> {
    let dashboard: Value = serde_json::from_str(&read(DASHBOARD)).expect("JSON");
    let panels = dashboard["panels"].as_array().expect("panels");
    let mut queries = Vec::new();
    for panel in panels.iter().filter(|panel| panel["type"] != "row") {
        for target in panel["targets"].as_array().expect("each panel has queries") {
            let expression = target["expr"].as_str().expect("an expression");
            let legend = target["legendFormat"].as_str().expect("a legend");
            let labels = legend.split("{{").filter_map(|part| Some(part.split_once("}}")?.0.to_owned()));
            let expression = expression.replace("$__rate_interval", RATE_INTERVAL);
            queries.push(Query { expression, labels: labels.collect() });
        }
    }
    assert_eq!(queries.len(), read(DASHBOARD).matches("\"expr\"").count(), "a query is in a collapsed row");
    queries
}

#[test]
fn every_query_of_the_dashboard_finds_data_in_a_prometheus_that_is_set_up_by_the_manual() {
    let cluster = DevCluster::up();
    let prometheus = Prometheus::scraping(&cluster);
    let build = cluster.build("gala", &[]);
    cluster.begin(&build, 600);
    let mut follow = Command::new(program());
    follow.args(["reconcile", "run", "--follow", "--build", path(&build), "--dir", cluster.dir()]);
    let _follower = Background::start(&mut follow);

    let mut users = 1..;
    let mut scrapes = Vec::new();
    let mut waiting = queries();
    within(DATA_WITHIN, "every query finds data", || {
        let latest = prometheus.query("max(timestamp(up))").pop().map(|series| series["value"][1].clone());
        let latest = latest.filter(|scrape| !scrapes.contains(scrape))?;
        scrapes.push(latest);
        // A percentile needs an open between two scrapes.
        let user = cluster.user(users.next().expect("endless"));
        cluster.open("a1", &user, &cluster.ticket("a1", &user));
        waiting.retain(|query| !finds_data(&prometheus, query));
        let expressions: Vec<&str> = waiting.iter().map(|query| query.expression.as_str()).collect();
        println!("after {} scrapes, no data for {expressions:#?}", scrapes.len());
        waiting.is_empty().then_some(())
    });
}

/// Returns true if a query finds data. Fails the test if a series lacks a label of the legend.
fn finds_data(prometheus: &Prometheus, Query { expression, labels }: &Query) -> bool {
    let found = prometheus.query(expression);
    for series in &found {
        let missing = labels.iter().find(|label| series["metric"][label.as_str()].is_null());
        assert_eq!(missing, None, "the legend of {expression} needs a label that {series} lacks");
    }
    !found.is_empty()
}
