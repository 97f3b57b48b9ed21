//! The alert rules pass their tests at the scrape interval of the manual's sample, and at Prometheus's default.

use std::fs;
use std::process::Command;

use tests::{here, run};

use super::{ALERTS, read, sample_setting};

const DEFAULT_INTERVAL_S: usize = 60;
const CASES: &str = "hongbao_test.yml";

fn sample_interval_s() -> usize {
    let interval = sample_setting("scrape_interval");
    interval.strip_suffix('s').and_then(|seconds| seconds.parse().ok()).expect("an interval in seconds")
}

/// Runs promtool on the rules with these test cases.
fn check_rules(cases: &str) {
    let dir = tempfile::tempdir().expect("tempdir");
    fs::copy(here().join(ALERTS).join("hongbao.yml"), dir.path().join("hongbao.yml")).expect("copied");
    fs::write(dir.path().join(CASES), cases).expect("written");
    run(Command::new("promtool").args(["test", "rules", CASES]).current_dir(dir.path())).expect(0);
}

/// Expands one word of promtool's notation: `5+2x3` is 5, 7, 9 and 11, and `5x1` is 5 twice.
fn samples(word: &str) -> Vec<String> {
    let Some((line, steps)) = word.split_once('x') else { return vec![word.to_owned()] };
    let sign = line.rfind(['+', '-']).filter(|at| *at != 0);
    let (first, step) = sign.map_or((line, "0"), |at| line.split_at(at));
    let [first, step] = [first, step].map(|number| number.parse::<f64>().expect("a number"));
    let steps: u32 = steps.parse().expect("a count");
    (0..=steps).map(|at| (first + step * f64::from(at)).to_string()).collect()
}

/// Rewrites a line of the test cases for a scraper that takes only every n-th sample.
fn thin_out(line: &str, every: usize) -> String {
    if line.starts_with("    interval: ") {
        return format!("    interval: {DEFAULT_INTERVAL_S}s");
    }
    let Some((head, rest)) = line.split_once("values: '") else { return line.to_owned() };
    let (values, tail) = rest.split_once('\'').expect("a closing quote");
    let kept: Vec<String> = values.split(' ').flat_map(samples).step_by(every).collect();
    format!("{head}values: '{}'{tail}", kept.join(" "))
}

#[test]
fn alerts_fire_at_the_interval_of_the_manuals_sample() {
    let cases = read(&format!("{ALERTS}/{CASES}"));
    let interval = format!("\n    interval: {}s\n", sample_interval_s());
    let count = |text: &str| cases.matches(text).count();
    assert_eq!(count(&interval), count("\n  - name: "), "each case must have the sample's{interval}");
    check_rules(&cases);
}

#[test]
fn alerts_fire_at_the_default_interval_of_prometheus() {
    let every = DEFAULT_INTERVAL_S / sample_interval_s();
    assert_eq!(every * sample_interval_s(), DEFAULT_INTERVAL_S);
    let cases = read(&format!("{ALERTS}/{CASES}"));
    let lines: Vec<String> = cases.lines().map(|line| thin_out(line, every)).collect();
    check_rules(&lines.join("\n"));
}
