//! Serves `POST /v1/visit` and `POST /v1/click`, and counts them and the wins by channel (`traffic`).
//!
//! Invariant: counting calls no other node and writes no disk. What cannot be counted is dropped in silence, because
//! no page could act on an error.

use access_client::wire::OpenedPacket;
use axum::Extension;
use serde_json::json;
use ticket::id::BuildId;

use super::*;

pub(super) const VISIT: &str = "/v1/visit";
pub(super) const CLICK: &str = "/v1/click";

/// Burst of visits and clicks that are counted of one address. Many users may share an address.
const REPORTS_MAX: u32 = 1_000;
/// Time after which one more is counted.
const REPORT_EVERY: Duration = Duration::from_millis(10);
/// Time after the last slot for which an event still counts. Stragglers would otherwise coarsen its steps for weeks.
const COUNTED_AFTER_END: Duration = Duration::from_secs(3_600);

#[derive(Deserialize)]
struct Visit {
    #[serde(default)]
    channel: String,
}

#[derive(Deserialize)]
struct Click {
    #[serde(default)]
    channel: String,
    sponsor: String,
}

pub(super) fn throttle() -> AuthThrottle {
    AuthThrottle::new(REPORTS_MAX, REPORT_EVERY)
}

pub(super) async fn visit(
    State(edge): State<Arc<Edge>>,
    source: Option<Extension<Source>>,
    body: Body,
) -> Result<Reply, Refusal> {
    let Visit { channel } = parse(&read_body(body)?)?;
    if let Some(build) = edge.build_to_report(source) {
        edge.node.traffic.count(build, |traffic| traffic.visit(&channel, edge.clock.now()));
    }
    Ok(reply(StatusCode::OK, &json!({})))
}

pub(super) async fn click(
    State(edge): State<Arc<Edge>>,
    source: Option<Extension<Source>>,
    body: Body,
) -> Result<Reply, Refusal> {
    let Click { channel, sponsor } = parse(&read_body(body)?)?;
    let has_link = edge
        .announcement()
        .is_ok_and(|announcement| announcement.event.brand.links.iter().any(|link| link.sponsor == sponsor));
    if let Some(build) = edge.build_to_report(source).filter(|_| has_link) {
        edge.node.traffic.count(build, |traffic| traffic.click(&channel, &sponsor, edge.clock.now()));
    }
    Ok(reply(StatusCode::OK, &json!({})))
}

impl Edge {
    /// Counts a packet that was opened for the first time, unless it is a past event's.
    pub(super) fn count_win(&self, channel: &str, opened: OpenedPacket, is_first: bool) {
        if let Some(build) = self.counted_build().filter(|build| build.tag() == opened.packet.build_tag) {
            let now = self.clock.now();
            self.node.traffic.count(build, |traffic| traffic.win(channel, opened.amount, is_first, now));
        }
    }

    /// Returns the build for which a report of this address counts.
    fn build_to_report(&self, source: Option<Extension<Source>>) -> Option<BuildId> {
        let Extension(source) = source.unwrap_or_default();
        let is_admitted = self.reports.lock().begin(source, self.clock.uptime());
        self.counted_build().filter(|_| is_admitted)
    }

    fn counted_build(&self) -> Option<BuildId> {
        let event = self.node.event()?;
        let end = event.slots.iter().map(|slot| slot.end_ms).max()?;
        (self.clock.now().since(end) <= COUNTED_AFTER_END).then_some(event.build)
    }
}
