//! Serves the web page on which people shake, at `/`, and previews it. Its source is in `page/` and needs no
//! build step.
//!
//! Invariant: only these files run with access to the session, and they call only this edge and the cluster's
//! public addresses. Sponsors' scripts run in a frame without an origin. A cluster with a signer of `wx.config` also admits WeChat's JS-SDK, and
//! calls to that signer.
//!
//! Not here: its scripts and styles (`assets`).

use std::future::ready;
use std::net::IpAddr;
use std::sync::{Arc, LazyLock};

use access_client::wire::{PublicEvent, PublicState};
use askama::Template;
use axum::extract::{DefaultBodyLimit, State};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderName, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, get, post};
use serde_json::json;
use ticket::limits::JWT_LEN_MAX;
use ticket::manifest::Roster;
use ticket::sessions::is_policy_source;
use world::net::NO_STORE;

use super::assets::{ASSETS, Asset, HTML, POLICY, SCRIPT, STYLE, version_of, with_versions};
use super::{Body, Edge, Refusal, bad_request, read_body, resources};
use crate::announcement::PublicFacts;

pub(super) const HOME: &str = "/";
/// Path to which a login service posts a form with the token. Browsers record addresses in their history, but no forms.
pub(super) const ENTRANCE: &str = "/enter";
/// Room for a token and a few other fields.
const FORM_LEN_MAX: usize = JWT_LEN_MAX + 1_024;

const INDEX: &str = include_str!("page/index.html");
static VERSIONED_INDEX: LazyLock<String> = LazyLock::new(|| with_versions(INDEX, '"'));
/// The element of [`INDEX`] in which the page finds that form.
const FORM_PLACE: &str = r#"<script type="text/plain" id="form">"#;
/// The element of [`INDEX`] that [`Head`] replaces.
const HEAD_PLACE: &str = "<title>Red packets</title>";

/// The file that `wechat.js` loads.
const WECHAT_SDK: &str = "https://res.wx.qq.com/open/js/jweixin-1.6.0.js";
/// WeChat on Android has signalled to its bridge through a frame of this scheme.
const WECHAT_FRAMES: &str = "weixin:";

/// The tags from which chats make the preview of a link. They run no script.
#[derive(Template)]
#[template(path = "head.html")]
struct Head<'a> {
    title: &'a str,
    description: Option<&'a str>,
    picture: Option<String>,
}

impl Head<'_> {
    /// Returns `None` without an event.
    fn of<'a>(event: &'a PublicEvent, origin: &str) -> Option<Head<'a>> {
        let brand = &event.brand;
        let picture = [&brand.share_url, &brand.banner_url, &brand.logo_url].into_iter().flatten().next();
        Some(Head {
            title: brand.title.as_deref().or(event.name.as_deref())?,
            description: brand.description.as_deref(),
            picture: picture.map(|path| format!("{origin}{path}")),
        })
    }
}

pub(super) fn routes() -> Vec<(&'static str, MethodRouter<Arc<Edge>>)> {
    let route = |asset: &'static Asset| {
        (asset.path, get(move |query, asked: HeaderMap| ready(asset.serve(query, &asked))))
    };
    let entrance = post(enter).layer(DefaultBodyLimit::max(FORM_LEN_MAX));
    ASSETS.iter().map(route).chain([(HOME, get(home)), (ENTRANCE, entrance)]).collect()
}

/// Returns the page, unless the browser has it. Browsers ask each time, so they learn of new versions of its files.
async fn home(State(edge): State<Arc<Edge>>, uri: Uri, asked: HeaderMap) -> Response {
    let announcement = edge.announcement().ok();
    let head = announcement.as_ref().and_then(|announced| Head::of(&announced.event, &origin(&uri, &asked)));
    let document = match head {
        Some(head) => VERSIONED_INDEX.replacen(HEAD_PLACE, &head.to_string(), 1),
        None => VERSIONED_INDEX.clone(),
    };
    let policy = edge.page_policy();
    let tag = format!("\"{}\"", version_of(&format!("{policy}{document}")));
    let is_known = resources::has(&asked, &tag);
    let headers = (document_headers("no-cache", policy), [(header::ETAG, tag)]);
    if is_known {
        (StatusCode::NOT_MODIFIED, headers, ()).into_response()
    } else {
        (headers, document).into_response()
    }
}

/// Returns the page with the posted form in it. The page treats its token like that of a link.
async fn enter(State(edge): State<Arc<Edge>>, body: Body) -> Result<Response, Refusal> {
    let body = read_body(body)?;
    // None of these can end the element that holds them.
    let is_encoded = |byte: u8| byte.is_ascii_alphanumeric() || b"*-._~%+=&".contains(&byte);
    let form = std::str::from_utf8(&body).ok().filter(|form| form.bytes().all(is_encoded));
    let form = form.ok_or_else(|| bad_request("The body is not a URL-encoded form.".to_owned()))?;
    let document = VERSIONED_INDEX.replace(FORM_PLACE, &format!("{FORM_PLACE}{form}"));
    Ok((document_headers(NO_STORE, edge.page_policy()), document).into_response())
}

fn document_headers(caching: &str, policy: String) -> [(HeaderName, String); 5] {
    [
        (header::CONTENT_TYPE, HTML.to_owned()),
        (header::CACHE_CONTROL, caching.to_owned()),
        (header::CONTENT_SECURITY_POLICY, policy),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff".to_owned()),
        (header::REFERRER_POLICY, "no-referrer".to_owned()),
    ]
}

/// Returns the origin under which the public reaches the page, because chats want a picture's whole address. It is
/// empty for a trial on this machine, which may have no TLS.
fn origin(uri: &Uri, asked: &HeaderMap) -> String {
    let named = asked.get(header::HOST).and_then(|host| Authority::try_from(host.as_bytes()).ok());
    let is_local = |host: &str| {
        let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
        host == "localhost" || address.is_ok_and(|address| address.is_loopback())
    };
    let public = uri.authority().or(named.as_ref()).filter(|authority| !is_local(authority.host()));
    public.map(|authority| format!("https://{authority}")).unwrap_or_default()
}

impl Edge {
    fn page_policy(&self) -> String {
        let mut called = "connect-src 'self'".to_owned();
        for address in self.node.issuer.addresses.load().iter() {
            called = format!("{called} {}", address.url);
        }
        let sessions = self.node.sessions();
        let signer = sessions.as_ref().and_then(|sessions| sessions.wx_config_url.as_deref());
        let Some(signer) = signer.filter(|signer| is_policy_source(signer)) else {
            return POLICY.replace("connect-src 'self'", &called);
        };
        let policy = POLICY
            .replace("script-src 'self'", &format!("script-src 'self' {WECHAT_SDK}"))
            .replace("connect-src 'self'", &format!("{called} {signer}"));
        format!("{policy}; frame-src 'self' {WECHAT_FRAMES}")
    }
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
    let event = facts.describe(Some(roster), |_, picture| picture.data_url());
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
