//! Looks one user up for support, as `hongbao user show` does.

use admin::connection::Connected;
use admin::error::{Context, ErrorKind, Result};
use admin::money::support::Support;
use admin::money::user_report::{History, deleted};
use admin::text::rfc3339;
use payment::payout::id::{ORDER_ID_LEN, SHORT_ID_LEN};
use serde_json::{Value, json};
use ticket::id::PacketId;
use ticket::support_code::SupportCode;
use ticket::user::Login;

use crate::backend::Backend;

/// Returns the `events` of `hongbao user show`, each with its name and time zone. `id` names the user, or is his support code,
/// or one of his packets or orders.
pub(super) async fn look_up(backend: &dyn Backend, id: &str) -> Result<Value> {
    let reader = backend.reader();
    let support = Support::connect(&reader).await?;
    let (login, found_by) = match owner(&reader, &support, id).await? {
        Some((Some(login), found_by)) => (login, found_by),
        Some((None, found_by)) => {
            return Ok(json!({ "user": id, "found_by": found_by, "events": [], "deleted": 0 }));
        }
        None => (id.parse::<Login>().context(ErrorKind::Invalid, "invalid user id")?, "user"),
    };
    let user = payment::names::find(backend.kv(), login).await?;
    let no_key = "the cluster has no key for users' names yet: try again in a few seconds";
    let user = user.context(ErrorKind::Unavailable, no_key)?;
    let deleted = deleted::notes(&reader).await;
    let mut events = Vec::new();
    for (build, record) in support.events().await? {
        if deleted.contains_key(&build) {
            continue;
        }
        let history = History::read(&reader, &support, build, record.as_ref(), &user).await?;
        let mut report = history.report(backend.now(), &rfc3339)?;
        if let Some(record) = &record {
            report["name"] = record.title().into();
            report["timezone"] = record.timezone.as_str().into();
        }
        events.push(report);
    }
    Ok(json!({ "user": login.to_string(), "found_by": found_by, "events": events, "deleted": deleted.len() }))
}

/// Finds the user who has this support code, or the packet or the order with this id, and says which it is. The books
/// know the user of a code or a packet only from an open.
async fn owner(
    reader: &Connected,
    support: &Support<'_>,
    id: &str,
) -> Result<Option<(Option<Login>, &'static str)>> {
    let login = support.user_with_code(id).await?;
    if login.is_some() || (SupportCode::is_grouped(id) && SupportCode::parse(id).is_some()) {
        return Ok(Some((login, "code")));
    }
    if let Ok(packet) = id.to_ascii_lowercase().parse::<PacketId>() {
        match support.packet(packet).await {
            Ok(trace) if trace.funded_batch => return Ok(Some((trace.user_id, "packet"))),
            Err(error) if error.is_transient() => return Err(error),
            // A user's id can look like a packet's.
            _ => return Ok(None),
        }
    }
    let may_be_order = [ORDER_ID_LEN, SHORT_ID_LEN].contains(&id.len()) && id.starts_with(['h', 'H']);
    if !may_be_order || !id.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
        return Ok(None);
    }
    let payee: Option<Login> = reader.get(&format!("/v1/orders/{id}")).await?;
    Ok(payee.map(|login| (Some(login), "order")))
}
