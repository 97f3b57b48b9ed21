//! The calls about one event: where its money stands, its files, its refunds, and the pause of its payouts.

use admin::api::history::{EventDetails, Stage};
use admin::backup::Blob;
use admin::error::{Context, ErrorKind, Result};
use admin::http::json_body;
use admin::money::payout::{self, PayoutRequest, PayoutStep};
use axum::body::Body;
use futures_util::{StreamExt, stream};
use http::Method;
use office::Backend;
use office::request::{Answer, Segments, json_answer};
use payment::payout::store;
use serde_json::{Value, json};
use ticket::id::BuildId;
use ticket::user::Login;
use treasurer::build::BuildDir;
use treasurer::lifecycle::{next, unpaid};
use world::subject::PersonRole::{Support, Treasurer};

use super::visit::{Input, Named, Reasoned, Visit};
use crate::clerk::{self, Words};
use crate::context::Desk;
use crate::context::Writing;
use crate::downloads::{self, Download};
use crate::proposals::check_reason;

const HOLDS_READ_MAX: usize = 500;
const HELD_SHOWN_MAX: usize = 20;

pub(super) async fn standing(visit: Visit, Segments(build): Segments<BuildId>) -> Answer {
    let desk = &visit.desk;
    let reader = desk.remote.reader();
    let details: EventDetails = reader.get(&format!("/v1/events/{build}")).await?;
    let directory = match details.summary.state {
        Stage::Closed | Stage::Refunded => fetch(desk, build).await?,
        _ => None,
    };
    let (unpaid, remains) =
        unpaid::open_money(&reader, desk.remote.kv(), &details.summary, directory.as_ref()).await?;
    let report = payout::report(&reader).await?;
    let payouts = report.of_build(build).map(|payouts| {
        let terms = payouts.mandate.terms();
        json!({ "backend": terms.backend, "is_paused": payouts.mandate.paused.is_some(), "deadline_ms": terms.deadline_ms })
    });
    let wait = next::wait(&details, unpaid);
    let lists_held = wait.is_some() && Support <= visit.person.role;
    let held = if lists_held { held_users(desk, build).await? } else { Vec::new() };
    let may_download = visit.has_passkey && visit.person.role == Treasurer;
    let files = if may_download { downloads::list(&desk.papers, build)? } else { Vec::new() };
    let describe = |Download { name, blob, made_ms, is_provisional, .. }: Download| json!({ "name": name, "bytes": blob.bytes, "made_ms": made_ms, "is_provisional": is_provisional });
    let (is_writing, writing_error) = match desk.writing.lock().get(&build).filter(|_| may_download) {
        Some(Writing::Failed(error)) => (false, Some(error.clone())),
        writing => (writing.is_some(), None),
    };
    json_answer(&json!({
        "wait": wait,
        "held": held,
        "remains": {
            "unreleased_fen": remains.unreleased,
            "to_pay_by_hand_fen": remains.to_pay_by_hand,
            "open_list": remains.open_list,
            "held_by_hand_fen": remains.held_by_hand.map(|(fen, _)| fen).unwrap_or_default(),
            "to_transfer_fen": remains.to_transfer,
            "is_unchecked": remains.unchecked.is_some(),
        },
        "payouts": payouts,
        "files": files.into_iter().map(describe).collect::<Vec<Value>>(),
        "is_writing": is_writing,
        "writing_error": writing_error,
    }))
}

/// Lists the first of the held users to whom money is owed.
async fn held_users(desk: &Desk, build: BuildId) -> Result<Vec<Login>> {
    let kv = desk.remote.kv();
    let doing = "reading the holds";
    let mut ids = store::held(kv, build).await.context(ErrorKind::Unavailable, doing)?;
    ids.truncate(HOLDS_READ_MAX);
    let purses = store::purses(kv, &ids).await.context(ErrorKind::Unavailable, doing)?;
    let owing = purses.into_iter().flatten().filter(|purse| !purse.sums().owed.is_zero());
    Ok(owing.take(HELD_SHOWN_MAX).map(|purse| purse.release.login).collect())
}

/// Returns the directory of a build with its records, if the store has it.
async fn fetch(desk: &Desk, build: BuildId) -> Result<Option<BuildDir>> {
    let manifest = clerk::event_of(desk, build).await?.manifest;
    let fetched = BuildDir::fetch(desk.papers.store(), build, manifest).await?;
    if let Some(directory) = &fetched {
        directory.records.refresh().await?;
    }
    Ok(fetched)
}

pub(super) async fn download(
    visit: Visit,
    Segments(build): Segments<BuildId>,
    Input(Named { name }): Input<Named>,
) -> Answer {
    let papers = visit.desk.papers.clone();
    let Blob { folder, parts, .. } = downloads::take(&visit.desk, build, &name, visit.secret()).await?;
    // A list of winners can be larger than the memory.
    let content = stream::iter(parts).then(move |part| {
        let papers = papers.clone();
        let piece = Blob { folder: folder.clone(), parts: vec![part], bytes: 0 };
        async move { papers.get_bytes(&piece).await }
    });
    visit.hand_out(format!("{name} of build {build}"), Body::from_stream(content)).await
}

pub(super) async fn write_files(visit: Visit, Segments(build): Segments<BuildId>) -> Answer {
    downloads::start_writing(&visit.desk, build);
    json_answer(&true)
}

pub(super) async fn refunds(visit: Visit, Segments(build): Segments<BuildId>) -> Answer {
    let desk = &visit.desk;
    let words = Words::of("refund show").option("build", clerk::directory(desk, build).await?);
    json_answer(&clerk::ask(desk, &words, Some(visit.secret())).await?)
}

pub(super) async fn pause(
    visit: Visit,
    Segments(build): Segments<BuildId>,
    Input(Reasoned { reason }): Input<Reasoned>,
) -> Answer {
    check_reason(&reason)?;
    let request = json_body(&PayoutRequest::new(build, PayoutStep::Pause, &reason))?;
    visit.desk.office.call(&visit.head, Method::POST, "/v1/payouts", request).await?;
    json_answer(&true)
}
