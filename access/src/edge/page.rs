//! Serves the web page on which people shake, at `/`. Its source is in `page/` and needs no build step.
//!
//! Invariant: only these files run with access to the session, and they call only this edge. Sponsors'
//! scripts run in a frame without an origin.

use std::future::ready;

use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, get};

/// A file of the page, compiled into the program.
#[derive(Clone, Copy)]
pub(super) struct PageFile {
    pub path: &'static str,
    content_type: &'static str,
    text: &'static str,
}

const HTML: &str = "text/html; charset=utf-8";
const CSS: &str = "text/css; charset=utf-8";
const JAVASCRIPT: &str = "text/javascript; charset=utf-8";

pub(super) const FILES: [PageFile; 6] = [
    PageFile { path: "/", content_type: HTML, text: include_str!("page/index.html") },
    PageFile { path: "/page.css", content_type: CSS, text: include_str!("page/page.css") },
    PageFile { path: "/notices.js", content_type: JAVASCRIPT, text: include_str!("page/notices.js") },
    PageFile { path: "/page.js", content_type: JAVASCRIPT, text: include_str!("page/page.js") },
    PageFile { path: "/worker.js", content_type: JAVASCRIPT, text: include_str!("page/worker.js") },
    PageFile { path: FRAME, content_type: HTML, text: include_str!("page/frame.html") },
];
const FRAME: &str = "/frame.html";

/// `child-src` covers the frame, and the service worker where a browser does not count it among the scripts.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src data: blob:; connect-src 'self'; \
                      media-src blob:; child-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";
const FRAME_POLICY: &str =
    "sandbox allow-scripts; default-src 'unsafe-inline' 'unsafe-eval' data: blob:; frame-ancestors 'self'";

pub(super) fn routes<S: Clone + Send + Sync + 'static>() -> [(&'static str, MethodRouter<S>); FILES.len()] {
    FILES.map(|file| {
        let tag = format!("\"{}\"", &blake3::hash(file.text.as_bytes()).to_hex()[..16]);
        (file.path, get(move |headers: HeaderMap| ready(serve(&headers, file, &tag))))
    })
}

/// Returns a file, unless the browser already has this version. Browsers revalidate each time, so the files
/// always match each other. The frame is cached instead, because every shake may load it.
fn serve(headers: &HeaderMap, file: PageFile, tag: &str) -> Response {
    let PageFile { path, content_type, text } = file;
    let caching = if path == FRAME { "max-age=3600" } else { "no-cache" };
    let policy = if path == FRAME { FRAME_POLICY } else { POLICY };
    let known = headers.get(header::IF_NONE_MATCH).and_then(|tags| tags.to_str().ok());
    let is_known = known.is_some_and(|tags| tags.contains(tag));
    let head = [
        (header::CONTENT_TYPE, content_type),
        (header::CACHE_CONTROL, caching),
        (header::ETAG, tag),
        (header::CONTENT_SECURITY_POLICY, policy),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
    ];
    if is_known { (StatusCode::NOT_MODIFIED, head).into_response() } else { (head, text).into_response() }
}
