//! Paths of the edge, with the answers to browsers' preflights and load balancers' probes.
//!
//! Invariant: every route has a row in [`world::rights`], and requires a session if that row says so. The proofs of a
//! domain are no routes: the operator names them, and anybody may read them.

use std::sync::Arc;

use axum::extract::{DefaultBodyLimit, State};
use axum::http::{Method, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, get, post};
use axum::{Json, Router, middleware};
use serde_json::json;
use ticket::campaign::PictureKind;
use world::rights::PortKind;

use super::admission::admitted;
use super::{
    BODY_LEN_MAX, Edge, HEADERS, METHOD_NOT_ALLOWED, NOT_FOUND, event, grpc, opens, packets, page, payout,
    resources, shake, visits,
};
use crate::announcement::{EVENT_PATH, picture_path};

/// Header of `/healthz` that names the node, so that a caller can tell where a shared address has led.
pub const NODE_HEADER: &str = "hongbao-node";
/// OpenAPI description of [`calls`]. `tests/edge/openapi.rs` checks it against a running edge.
const DESCRIPTION: &str = include_str!("openapi.json");

pub(super) fn calls() -> Vec<(&'static str, MethodRouter<Arc<Edge>>)> {
    let picture =
        |kind| (picture_path(kind), get(move |edge, query, asked| event::picture(kind, edge, query, asked)));
    let mut calls = vec![
        (EVENT_PATH, get(event::show)),
        (visits::VISIT, post(visits::visit)),
        (visits::CLICK, post(visits::click)),
        ("/v1/shake", post(shake)),
        ("/v1/open", post(opens::open)),
        ("/v1/packets", get(packets::list)),
        ("/v1/payout", get(payout::show).post(payout::withdraw)),
        ("/v1/resources/manifest", get(resources::manifest)),
        ("/v1/resources/{digest}", get(resources::object)),
        ("/v1/openapi.json", get(description)),
        ("/healthz", get(health)),
    ];
    calls.extend(PictureKind::ALL.map(picture));
    calls
}

pub fn router(edge: Arc<Edge>) -> Router {
    let calls = calls().into_iter().map(|(path, call)| (path, call.options(preflight)));
    calls
        .chain(page::routes())
        .fold(Router::new(), |router, (path, call)| {
            let has_row = ["GET", "POST"].iter().any(|method| PortKind::Edge.right(method, path).is_some());
            assert!(has_row, "say in world::rights who may call {path}");
            router.route(path, call)
        })
        .route(&format!("{}{{method}}", grpc::SERVICE), post(grpc::serve))
        .layer(DefaultBodyLimit::max(BODY_LEN_MAX))
        .fallback(proof)
        .with_state(Arc::clone(&edge))
        .method_not_allowed_fallback(|| async { METHOD_NOT_ALLOWED })
        .layer(middleware::from_fn_with_state(edge, admitted))
}

/// Allows pages of any origin to call: sessions are bearer tokens, which browsers never add by themselves.
async fn preflight() -> impl IntoResponse {
    let allowed = [
        (header::ACCESS_CONTROL_ALLOW_ORIGIN, "*"),
        (header::ACCESS_CONTROL_ALLOW_METHODS, "POST"),
        (header::ACCESS_CONTROL_ALLOW_HEADERS, "authorization, content-type, if-none-match, range, if-range"),
        (header::ACCESS_CONTROL_MAX_AGE, "86400"),
    ];
    (StatusCode::NO_CONTENT, allowed)
}

/// Serves a text file by which the operator proves whose domain it is. Any other path without a route is not found.
async fn proof(State(edge): State<Arc<Edge>>, method: Method, uri: Uri) -> Response {
    let name = uri.path().strip_prefix('/').filter(|_| method.is_safe());
    match name.and_then(|name| edge.node.proofs.load().get(name).cloned()) {
        Some(text) => ([(header::X_CONTENT_TYPE_OPTIONS, "nosniff")], text).into_response(),
        None => NOT_FOUND.into_response(),
    }
}

async fn description() -> impl IntoResponse {
    (HEADERS, DESCRIPTION)
}

pub(super) async fn health(State(edge): State<Arc<Edge>>) -> Response {
    ([(NODE_HEADER, edge.node.id.to_string())], health_of(&edge)).into_response()
}

fn health_of(edge: &Edge) -> Response {
    let status = edge.node.status();
    if let Some(obstacle) = edge.node.obstacle().filter(|_| !status.stopping) {
        return (StatusCode::SERVICE_UNAVAILABLE, Json(json!({ "status": obstacle.name() }))).into_response();
    }
    let (code, text) = match status.boot_epoch {
        _ if status.superseded => (StatusCode::SERVICE_UNAVAILABLE, "superseded"),
        _ if status.stopping => (StatusCode::SERVICE_UNAVAILABLE, "stopping"),
        _ if status.failed_over => (StatusCode::SERVICE_UNAVAILABLE, "failed over"),
        // No packet can be claimed or opened here.
        _ if status.is_cut_off() => (StatusCode::SERVICE_UNAVAILABLE, "cut off"),
        _ if status.lacks_files => (StatusCode::SERVICE_UNAVAILABLE, "no files"),
        None if status.issues && status.knows_sessions && status.event.is_none() => {
            (StatusCode::SERVICE_UNAVAILABLE, "no event")
        }
        None if status.issues || !status.knows_sessions => (StatusCode::SERVICE_UNAVAILABLE, "starting"),
        _ => (StatusCode::OK, "ok"),
    };
    (code, Json(json!({ "status": text }))).into_response()
}
