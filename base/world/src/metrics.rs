//! Writes metrics in the text format of Prometheus, version 0.0.4.
//!
//! Invariant: every metric on a page has its help and type, also while it has no value.

use std::fmt::{Display, Write as _};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Upper bounds of a histogram's buckets. The last bucket has none.
const BOUNDS_MS: [u64; 6] = [10, 30, 100, 300, 1_000, 3_000];

/// Counts of waits by duration. There are few buckets, because each is a time series on every node.
#[derive(Debug, Default)]
pub struct Histogram {
    buckets: [AtomicU64; BOUNDS_MS.len() + 1],
    sum_us: AtomicU64,
}

impl Histogram {
    /// Counts a wait.
    pub fn observe(&self, wait: Duration) {
        let bucket = BOUNDS_MS.partition_point(|bound| Duration::from_millis(*bound) < wait);
        self.buckets[bucket].fetch_add(1, Ordering::Relaxed);
        let wait_us = u64::try_from(wait.as_micros()).unwrap_or(u64::MAX);
        self.sum_us.fetch_add(wait_us, Ordering::Relaxed);
    }
}

/// The metrics of one scrape.
#[derive(Debug, Default)]
pub struct Page(String);

impl Page {
    // Writing to a string cannot fail.
    fn head(&mut self, name: &str, help: &str, kind: &str) {
        let _ = writeln!(self.0, "# HELP {name} {help}\n# TYPE {name} {kind}");
    }

    /// Adds a metric with one value.
    pub fn figure(&mut self, name: &str, help: &str, value: impl Display) {
        self.labelled(name, help, [(String::new(), value)]);
    }

    /// Adds a metric with a value for each value of one label.
    pub fn by<L: Display, V: Display>(
        &mut self,
        key: &str,
        name: &str,
        help: &str,
        values: impl IntoIterator<Item = (L, V)>,
    ) {
        let values = values.into_iter().map(|(of, value)| (label(key, &of.to_string()), value));
        self.labelled(name, help, values);
    }

    /// Adds a metric with a value for each set of labels. A name that ends in `_total` makes it a counter.
    pub fn labelled<V: Display>(
        &mut self,
        name: &str,
        help: &str,
        values: impl IntoIterator<Item = (String, V)>,
    ) {
        self.head(name, help, if name.ends_with("_total") { "counter" } else { "gauge" });
        for (labels, value) in values {
            let _ = match labels.as_str() {
                "" => writeln!(self.0, "{name} {value}"),
                labels => writeln!(self.0, "{name}{{{labels}}} {value}"),
            };
        }
    }

    /// Adds a histogram, in seconds.
    pub fn histogram(&mut self, name: &str, help: &str, histogram: &Histogram) {
        self.head(name, help, "histogram");
        let bounds = BOUNDS_MS.map(|ms| (ms as f64 / 1_000.0).to_string());
        let mut count = 0;
        for (bound, bucket) in bounds.into_iter().chain(["+Inf".to_owned()]).zip(&histogram.buckets) {
            count += bucket.load(Ordering::Relaxed);
            let _ = writeln!(self.0, "{name}_bucket{{le=\"{bound}\"}} {count}");
        }
        let sum = histogram.sum_us.load(Ordering::Relaxed) as f64 / 1e6;
        let _ = writeln!(self.0, "{name}_sum {sum}\n{name}_count {count}");
    }

    pub fn into_text(self) -> String {
        self.0
    }
}

/// Formats a label. The value is escaped, so it may come from an untrusted caller.
pub fn label(name: &str, value: &str) -> String {
    let value = value.replace('\\', r"\\").replace('"', r#"\""#).replace('\n', r"\n");
    format!("{name}=\"{value}\"")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_is_what_prometheus_reads() {
        let mut page = Page::default();
        let waits = Histogram::default();
        [10, 11, 5_000].into_iter().for_each(|ms| waits.observe(Duration::from_millis(ms)));
        page.figure("up", "It runs.", 1);
        page.by("code", "calls_total", "Calls.", [("a\"b\\\n", 2)]);
        page.labelled("ages", "None yet.", None::<(String, u64)>);
        page.histogram("wait_seconds", "Waits.", &waits);
        let text = r#"# HELP up It runs.
# TYPE up gauge
up 1
# HELP calls_total Calls.
# TYPE calls_total counter
calls_total{code="a\"b\\\n"} 2
# HELP ages None yet.
# TYPE ages gauge
# HELP wait_seconds Waits.
# TYPE wait_seconds histogram
wait_seconds_bucket{le="0.01"} 1
wait_seconds_bucket{le="0.03"} 2
wait_seconds_bucket{le="0.1"} 2
wait_seconds_bucket{le="0.3"} 2
wait_seconds_bucket{le="1"} 2
wait_seconds_bucket{le="3"} 2
wait_seconds_bucket{le="+Inf"} 3
wait_seconds_sum 5.021
wait_seconds_count 3
"#;
        assert_eq!(page.into_text(), text);
    }
}
