//! The page on which people shake, and its files. Their source is in `page/`; it needs no build step.
//!
//! Invariant: nothing but these files runs where the session is, and they call nobody but this edge. Sponsors' scripts
//! run in a frame without an origin.

use std::future::ready;

use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, get};

/// Path, type and content of each file.
pub(super) const FILES: [(&str, &str, &str); 6] = [
    ("/", "text/html; charset=utf-8", include_str!("page/index.html")),
    ("/page.css", "text/css; charset=utf-8", include_str!("page/page.css")),
    ("/notices.js", "text/javascript; charset=utf-8", include_str!("page/notices.js")),
    ("/page.js", "text/javascript; charset=utf-8", include_str!("page/page.js")),
    ("/worker.js", "text/javascript; charset=utf-8", include_str!("page/worker.js")),
    (FRAME, "text/html; charset=utf-8", include_str!("page/frame.html")),
];
const FRAME: &str = "/frame.html";

/// `child-src` covers the frame, and the service worker where a browser does not count it among the scripts.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src data: blob:; connect-src 'self'; \
                      media-src blob:; child-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";
const FRAME_POLICY: &str =
    "sandbox allow-scripts; default-src 'unsafe-inline' 'unsafe-eval' data: blob:; frame-ancestors 'self'";

pub(super) fn routes<S: Clone + Send + Sync + 'static>() -> [(&'static str, MethodRouter<S>); FILES.len()] {
    FILES.map(|(path, kind, text)| {
        let tag = format!("\"{}\"", &blake3::hash(text.as_bytes()).to_hex()[..16]);
        (path, get(move |headers: HeaderMap| ready(serve(&headers, path, kind, text, &tag))))
    })
}

/// Returns a file, unless the browser has this very version. It asks each time, so that the files always fit; but
/// not for the frame, which every shake may load.
fn serve(headers: &HeaderMap, path: &str, kind: &'static str, text: &'static str, tag: &str) -> Response {
    let (caching, policy) = if path == FRAME { ("max-age=3600", FRAME_POLICY) } else { ("no-cache", POLICY) };
    let known = headers.get(header::IF_NONE_MATCH).and_then(|tags| tags.to_str().ok());
    let is_known = known.is_some_and(|tags| tags.contains(tag));
    let head = [
        (header::CONTENT_TYPE, kind),
        (header::CACHE_CONTROL, caching),
        (header::ETAG, tag),
        (header::CONTENT_SECURITY_POLICY, policy),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
    ];
    if is_known { (StatusCode::NOT_MODIFIED, head).into_response() } else { (head, text).into_response() }
}
