//! Serves the scripts and styles of the page, which are compiled into the program.
//!
//! The page names each by its digest, as in `page.js?v=DIGEST`, so that browsers and caches ask for it only once.
//!
//! Invariant: no cache keeps a file for good under the digest of another. During an upgrade, a document and its files
//! may come from nodes of different versions.

use std::io::Write;
use std::sync::LazyLock;

use axum::extract::RawQuery;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use flate2::Compression;
use flate2::write::GzEncoder;

use super::{CACHE_FOR_GOOD, resources};

pub(super) const HTML: &str = "text/html; charset=utf-8";
const CSS: &str = "text/css; charset=utf-8";
const JAVASCRIPT: &str = "text/javascript; charset=utf-8";
/// Hexadecimal digits of a digest that name a version.
const VERSION_DIGITS: usize = 16;

/// `child-src` covers the frame, and the service worker where a browser does not count it among the scripts.
pub(super) const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data: blob:; \
                                 connect-src 'self'; media-src blob:; child-src 'self'; base-uri 'none'; \
                                 form-action 'none'; frame-ancestors 'none'";
const FRAME: &str = "/frame.html";
const FRAME_POLICY: &str =
    "sandbox allow-scripts; default-src 'unsafe-inline' 'unsafe-eval' data: blob:; frame-ancestors 'self'";
/// Every shake may load the frame.
const FRAME_CACHING: &str = "max-age=3600";

pub(super) const STYLE: &str = include_str!("page/page.css");
const NOTICES: &str = include_str!("page/notices.js");
/// The JavaScript client, which apps use too.
const CLIENT: &str = include_str!("../../js/hongbao.js");

/// The page's modules, each after those that it imports. An import takes one line and renames nothing, and
/// no line of code or of a string begins as a comment's does.
const MODULES: &[&str] = &[
    CLIENT,
    include_str!("page/texts.js"),
    include_str!("page/dom.js"),
    include_str!("page/session.js"),
    include_str!("page/wechat.js"),
    include_str!("page/renewal.js"),
    include_str!("page/brand.js"),
    include_str!("page/media.js"),
    include_str!("page/timetable.js"),
    include_str!("page/winnings.js"),
    include_str!("page/celebration.js"),
    include_str!("page/rain.js"),
    include_str!("page/page.js"),
];

/// All modules as one, so that each user of a crowd makes one request for them.
pub(super) static SCRIPT: LazyLock<String> = LazyLock::new(|| {
    let lines = MODULES.iter().flat_map(|module| module.split_inclusive('\n'));
    lines.filter(|line| !line.starts_with("import ") && !is_comment(line.trim())).collect()
});

/// Returns true if a line of a module is only a comment. The first screen is a fifth lighter without those.
fn is_comment(line: &str) -> bool {
    let has_code_after = line.split_once("*/").is_some_and(|(_, after)| !after.is_empty());
    let is_of_block = line == "*" || ["/**", "* ", "*/"].iter().any(|start| line.starts_with(start));
    line.starts_with("//") || (is_of_block && !has_code_after)
}

static WORKER: LazyLock<String> = LazyLock::new(|| with_versions(include_str!("page/worker.js"), '\''));

pub(super) static ASSETS: LazyLock<[Asset; 6]> = LazyLock::new(|| {
    [
        Asset::new("/page.css", CSS, STYLE),
        Asset::new("/notices.js", JAVASCRIPT, NOTICES),
        Asset::new("/page.js", JAVASCRIPT, &SCRIPT),
        Asset::new("/worker.js", JAVASCRIPT, &WORKER),
        Asset::new("/hongbao.js", JAVASCRIPT, CLIENT),
        Asset::new(FRAME, HTML, include_str!("page/frame.html")),
    ]
});

pub(super) struct Asset {
    pub path: &'static str,
    content_type: &'static str,
    text: &'static str,
    version: String,
    gzipped: Vec<u8>,
}

pub(super) fn version_of(text: &str) -> String {
    blake3::hash(text.as_bytes()).to_hex()[..VERSION_DIGITS].to_owned()
}

/// Adds its version to each name of a script or a style that `text` has between these quotes.
pub(super) fn with_versions(text: &str, quote: char) -> String {
    let mut text = text.to_owned();
    for (name, content) in [("page.css", STYLE), ("notices.js", NOTICES), ("page.js", &SCRIPT)] {
        let versioned = format!("{quote}{name}?v={}{quote}", version_of(content));
        text = text.replace(&format!("{quote}{name}{quote}"), &versioned);
    }
    text
}

impl Asset {
    fn new(path: &'static str, content_type: &'static str, text: &'static str) -> Asset {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
        encoder.write_all(text.as_bytes()).expect("memory takes it");
        let gzipped = encoder.finish().expect("memory takes it");
        Asset { path, content_type, text, version: version_of(text), gzipped }
    }

    /// Returns the file, unless the browser already has this version.
    pub fn serve(&'static self, RawQuery(query): RawQuery, asked: &HeaderMap) -> Response {
        let is_this_version =
            query.as_deref().and_then(|query| query.strip_prefix("v=")) == Some(&self.version);
        let (caching, policy) = match self.path {
            FRAME => (FRAME_CACHING, FRAME_POLICY),
            _ if is_this_version => (CACHE_FOR_GOOD, POLICY),
            _ => ("no-cache", POLICY),
        };
        // Weak, because it stands for both encodings.
        let tag = format!("W/\"{}\"", self.version);
        let head = [
            (header::CONTENT_TYPE, self.content_type),
            (header::CACHE_CONTROL, caching),
            (header::ETAG, &tag),
            (header::VARY, "accept-encoding"),
            (header::CONTENT_SECURITY_POLICY, policy),
            (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
            (header::REFERRER_POLICY, "no-referrer"),
            // Pages of other origins import the client.
            (header::ACCESS_CONTROL_ALLOW_ORIGIN, "*"),
        ];
        if resources::has(asked, &self.version) {
            (StatusCode::NOT_MODIFIED, head).into_response()
        } else if accepts_gzip(asked) {
            let encoding = [(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"))];
            (head, encoding, self.gzipped.as_slice()).into_response()
        } else {
            (head, self.text).into_response()
        }
    }
}

fn accepts_gzip(asked: &HeaderMap) -> bool {
    let lists = asked.get_all(header::ACCEPT_ENCODING).iter().filter_map(|list| list.to_str().ok());
    lists.flat_map(|list| list.split(',')).any(|coding| {
        let (name, weight) = coding.split_once(';').unwrap_or((coding, ""));
        let is_refused = weight.trim().strip_prefix("q=").is_some_and(|weight| weight.parse() == Ok(0.0));
        name.trim().eq_ignore_ascii_case("gzip") && !is_refused
    })
}
