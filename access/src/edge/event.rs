//! Serves `GET /v1/event` and the pictures of the event's brand, to anybody.
//!
//! Invariant: an answer shares bytes that the driver has prepared. It reads neither the store nor the disk.

use axum::extract::RawQuery;
use ticket::campaign::PictureKind;

use super::*;
use crate::announcement::{Announcement, Document, version_query};

const NO_PLAN: Refusal = later("unavailable", "This node cannot describe the event: ask another one.");
const NO_PICTURE: Refusal = never("not_found", "The event has no such picture.");

/// Short, because operators move slots and pause the event.
const CACHE_BRIEFLY: &str = "public, max-age=5";
/// An SVG file that a user opens by its address must not run scripts where the session is.
const POLICY: &str = "sandbox; default-src 'none'; style-src 'unsafe-inline'; img-src data:";

impl Edge {
    pub(super) fn announcement(&self) -> Result<Arc<Announcement>, Refusal> {
        self.node.status.load().announcement.clone().ok_or(NO_PLAN)
    }
}

pub(super) async fn show(State(edge): State<Arc<Edge>>, asked: HeaderMap) -> Result<Response, Refusal> {
    Ok(serve(&edge.announcement()?.description, CACHE_BRIEFLY, &asked))
}

pub(super) async fn picture(
    kind: PictureKind,
    State(edge): State<Arc<Edge>>,
    RawQuery(query): RawQuery,
    asked: HeaderMap,
) -> Result<Response, Refusal> {
    let announcement = edge.announcement()?;
    let picture = announcement.pictures.get(&kind).ok_or(NO_PICTURE)?;
    // Around an amendment, the address may come from a node that has another picture.
    let is_this_version = query == Some(version_query(&picture.digest));
    let caching = if is_this_version { CACHE_FOR_GOOD } else { CACHE_BRIEFLY };
    Ok(serve(picture, caching, &asked))
}

fn serve(document: &Document, caching: &str, asked: &HeaderMap) -> Response {
    let tag = resources::tag(&document.digest);
    let head = [
        (header::CONTENT_TYPE, document.media_type.as_str()),
        (header::CACHE_CONTROL, caching),
        (header::ETAG, tag.as_str()),
        (header::ACCESS_CONTROL_ALLOW_ORIGIN, "*"),
        (header::ACCESS_CONTROL_EXPOSE_HEADERS, "etag, date"),
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    if resources::has(asked, &tag) {
        return (StatusCode::NOT_MODIFIED, head).into_response();
    }
    (head, document.body.clone()).into_response()
}
