//! Serves the web page on which people shake, at `/`, and previews it. Its source is in `page/` and needs no
//! build step.
//!
//! Invariant: only these files run with access to the session, and they call only this edge. Sponsors'
//! scripts run in a frame without an origin.

use std::future::ready;
use std::sync::LazyLock;

use access_client::wire::PublicState;
use axum::extract::DefaultBodyLimit;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, get, post};
use serde_json::json;
use ticket::campaign::Picture;
use ticket::limits::JWT_LEN_MAX;
use ticket::manifest::Roster;
use world::net::NO_STORE;

use super::{Body, Refusal, bad_request, read_body};
use crate::announcement::PublicFacts;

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

const INDEX: &str = include_str!("page/index.html");
const STYLE: &str = include_str!("page/page.css");
/// The JavaScript client, which apps use too.
const CLIENT: &str = include_str!("../../js/hongbao.js");

/// The page's modules, each after those that it imports. An import takes one line and renames nothing.
const MODULES: [&str; 9] = [
    CLIENT,
    include_str!("page/texts.js"),
    include_str!("page/dom.js"),
    include_str!("page/session.js"),
    include_str!("page/brand.js"),
    include_str!("page/media.js"),
    include_str!("page/timetable.js"),
    include_str!("page/winnings.js"),
    include_str!("page/page.js"),
];

/// All modules as one, so that each user of a crowd makes one request for them.
static SCRIPT: LazyLock<String> = LazyLock::new(|| {
    let lines = MODULES.into_iter().flat_map(|module| module.split_inclusive('\n'));
    lines.filter(|line| !line.starts_with("import ")).collect()
});

pub(super) static FILES: LazyLock<Vec<PageFile>> = LazyLock::new(|| {
    vec![
        PageFile { path: "/", content_type: HTML, text: INDEX },
        PageFile { path: "/page.css", content_type: CSS, text: STYLE },
        PageFile { path: "/notices.js", content_type: JAVASCRIPT, text: include_str!("page/notices.js") },
        PageFile { path: "/page.js", content_type: JAVASCRIPT, text: SCRIPT.as_str() },
        PageFile { path: "/worker.js", content_type: JAVASCRIPT, text: include_str!("page/worker.js") },
        PageFile { path: "/hongbao.js", content_type: JAVASCRIPT, text: CLIENT },
        PageFile { path: FRAME, content_type: HTML, text: include_str!("page/frame.html") },
    ]
});
const FRAME: &str = "/frame.html";
/// Path to which a login service posts a form with the token. Browsers record addresses in their history, but no forms.
pub(super) const ENTRANCE: &str = "/enter";
/// Room for a token and a few other fields.
const FORM_LEN_MAX: usize = JWT_LEN_MAX + 1_024;
/// The element of [`INDEX`] in which the page finds that form.
const FORM_PLACE: &str = r#"<script type="text/plain" id="form">"#;

/// `child-src` covers the frame, and the service worker where a browser does not count it among the scripts.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data: blob:; connect-src 'self'; \
                      media-src blob:; child-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";
const FRAME_POLICY: &str =
    "sandbox allow-scripts; default-src 'unsafe-inline' 'unsafe-eval' data: blob:; frame-ancestors 'self'";

pub(super) fn routes<S: Clone + Send + Sync + 'static>() -> Vec<(&'static str, MethodRouter<S>)> {
    let route = |file: PageFile| {
        let tag = format!("\"{}\"", &blake3::hash(file.text.as_bytes()).to_hex()[..16]);
        (file.path, get(move |headers: HeaderMap| ready(serve(&headers, file, &tag))))
    };
    let entrance = post(enter).layer(DefaultBodyLimit::max(FORM_LEN_MAX));
    FILES.iter().copied().map(route).chain([(ENTRANCE, entrance)]).collect()
}

/// Returns the page with the posted form in it. The page treats its token like that of a link.
async fn enter(body: Body) -> Result<Response, Refusal> {
    let body = read_body(body)?;
    // None of these can end the element that holds them.
    let is_encoded = |byte: u8| byte.is_ascii_alphanumeric() || b"*-._~%+=&".contains(&byte);
    let form = std::str::from_utf8(&body).ok().filter(|form| form.bytes().all(is_encoded));
    let form = form.ok_or_else(|| bad_request("The body is not a URL-encoded form.".to_owned()))?;
    let head = [
        (header::CONTENT_TYPE, HTML),
        (header::CACHE_CONTROL, NO_STORE),
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
    ];
    Ok((head, INDEX.replace(FORM_PLACE, &format!("{FORM_PLACE}{form}"))).into_response())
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
        // Pages of other origins import the client.
        (header::ACCESS_CONTROL_ALLOW_ORIGIN, "*"),
    ];
    if is_known { (StatusCode::NOT_MODIFIED, head).into_response() } else { (head, text).into_response() }
}

/// Returns the page of a plan as one document that needs no node. It shows the start of the first slot, and a tap
/// wins a sample packet. `name` is the event's name.
pub fn preview(roster: &Roster, name: &str, timezone: &str) -> String {
    let facts = PublicFacts {
        state: PublicState::Open,
        id: Some(roster.event.clone()),
        name: Some(name.to_owned()),
        timezone: Some(timezone.to_owned()),
        slots: roster.planned_windows(),
        ..PublicFacts::default()
    };
    let mut event = facts.describe(Some(roster));
    if let Some(campaign) = &roster.campaign {
        event.brand.logo_url = campaign.brand.logo.as_ref().map(Picture::data_url);
        event.brand.banner_url = campaign.brand.banner.as_ref().map(Picture::data_url);
    }
    let sponsors: Vec<&str> = roster.pages.iter().map(|batch| batch.sponsor.as_str()).collect();
    // Without this character, no text can end the element that holds it.
    let plan = json!({ "event": event, "sponsors": sponsors }).to_string().replace('<', "\\u003c");
    let stand_in = format!(
        r#"<script type="application/json" id="plan">{plan}</script><script type="module">{}</script>"#,
        include_str!("page/preview.js")
    );
    INDEX
        .replace(r#"<link rel="stylesheet" href="page.css">"#, &format!("<style>{STYLE}</style>"))
        .replace(r#" src="page.js">"#, &format!(">{}", SCRIPT.as_str()))
        .replace(r#"<script src="notices.js"></script>"#, &stand_in)
}
