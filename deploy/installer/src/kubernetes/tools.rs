//! Runs `kubectl` and `helm`, with the user's own configuration.
//!
//! Invariant: keys pass only through standard input, never through a command line or Helm's values.

use std::io::Write;
use std::process::{Command, Stdio};

use admin::error::{Context, ErrorKind, OpError, Result};
use serde_json::Value;

const RELEASE: &str = "hongbao";
const CHART: [(&str, &str); 7] = [
    ("Chart.yaml", include_str!("../../../chart/Chart.yaml")),
    ("values.yaml", include_str!("../../../chart/values.yaml")),
    ("templates/_pod.tpl", include_str!("../../../chart/templates/_pod.tpl")),
    ("templates/network.yaml", include_str!("../../../chart/templates/network.yaml")),
    ("templates/nodes.yaml", include_str!("../../../chart/templates/nodes.yaml")),
    ("templates/site.yaml", include_str!("../../../chart/templates/site.yaml")),
    ("templates/treasury.yaml", include_str!("../../../chart/templates/treasury.yaml")),
];

/// Runs a program on this input, and returns its output.
fn run(program: &str, arguments: &[&str], input: &[u8]) -> Result<String> {
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut process =
        command.spawn().context(ErrorKind::NotFound, format_args!("cannot run {program}: install it"))?;
    // A program that has ended early says why below.
    let _ = process.stdin.take().expect("it is piped").write_all(input);
    let ran = process.wait_with_output().context(ErrorKind::Other, program)?;
    if !ran.status.success() {
        let errors = String::from_utf8_lossy(&ran.stderr);
        return Err(OpError::new(
            ErrorKind::Unavailable,
            format!("{program} {}: {}", arguments.join(" "), errors.trim()),
        ));
    }
    Ok(String::from_utf8_lossy(&ran.stdout).into_owned())
}

/// Parses a program's output, which is empty for an object that does not exist.
fn parse(output: &str) -> Result<Value> {
    if output.trim().is_empty() {
        return Ok(Value::Null);
    }
    serde_json::from_str(output).context(ErrorKind::Other, "reading the answer of Kubernetes")
}

pub fn kubectl(namespace: &str, arguments: &[&str]) -> Result<String> {
    run("kubectl", &[&["--namespace", namespace], arguments].concat(), b"")
}

/// Returns one object, or a list; null if there is none.
pub fn get(namespace: &str, arguments: &[&str]) -> Result<Value> {
    parse(&kubectl(namespace, &[&["get", "--ignore-not-found", "--output=json"], arguments].concat())?)
}

/// Creates or changes an object. On the server's side, so that no annotation gets a copy of it.
pub fn apply(object: &Value) -> Result<()> {
    let arguments =
        ["apply", "--server-side", "--force-conflicts", "--field-manager=hongbao", "--filename=-"];
    run("kubectl", &arguments, object.to_string().as_bytes()).map(drop)
}

fn helm(namespace: &str, arguments: &[&str], input: &[u8]) -> Result<String> {
    run("helm", &[&["--namespace", namespace], arguments].concat(), input)
}

/// Returns the release's newest revision, in any state.
fn release(namespace: &str) -> Result<Value> {
    let filter = format!("--filter=^{RELEASE}$");
    let arguments = ["list", "--deployed", "--failed", "--pending", "--output=json", &filter];
    Ok(parse(&helm(namespace, &arguments, b"")?)?[0].clone())
}

/// Returns the values of the release; null if there is none.
pub fn values(namespace: &str) -> Result<Value> {
    if release(namespace)?.is_null() {
        return Ok(Value::Null);
    }
    parse(&helm(namespace, &["get", "values", RELEASE, "--output=json"], b"")?)
}

/// Installs or upgrades the release from the chart in this program.
pub fn upgrade(namespace: &str, values: &Value) -> Result<()> {
    const WRITING: &str = "writing the chart";
    let chart = tempfile::tempdir().context(ErrorKind::Other, WRITING)?;
    std::fs::create_dir(chart.path().join("templates")).context(ErrorKind::Other, WRITING)?;
    for (name, text) in CHART {
        std::fs::write(chart.path().join(name), text).context(ErrorKind::Other, WRITING)?;
    }
    // Helm refuses every upgrade after one that was interrupted, until that revision's record is gone.
    let last = release(namespace)?;
    if last["status"].as_str().is_some_and(|status| status.starts_with("pending")) {
        let revision = last["revision"].as_str().unwrap_or_default();
        kubectl(namespace, &["delete", "secret", &format!("sh.helm.release.v1.{RELEASE}.v{revision}")])?;
    }
    let folder = chart.path().to_string_lossy();
    let arguments = ["upgrade", "--install", RELEASE, &folder, "--values=-", "--reset-values"];
    helm(namespace, &arguments, values.to_string().as_bytes()).map(drop)
}
