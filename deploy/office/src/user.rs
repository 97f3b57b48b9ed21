//! Looks one user up for support, as `hongbao user show` does.

use admin::error::{Context, ErrorKind, Result};
use admin::money::support::Support;
use admin::money::user_report::{History, deleted};
use admin::text::rfc3339;
use node::office::NodeAccess;
use serde_json::{Value, json};
use ticket::user::Login;

/// Returns the `events` of `hongbao user show`, each with its name and time zone.
pub(super) async fn look_up(node_access: &NodeAccess, id: &str) -> Result<Value> {
    let login = id.parse::<Login>().context(ErrorKind::Invalid, "invalid user id")?;
    let user = node_access.user(login).await?;
    let reader = node_access.reader();
    let support = Support::connect(&reader).await?;
    let deleted = deleted::notes(&reader).await;
    let mut events = Vec::new();
    for (build, record) in support.events().await? {
        if deleted.contains_key(&build) {
            continue;
        }
        let history = History::read(&reader, &support, build, record.as_ref(), &user).await?;
        let mut report = history.report(node_access.now(), &rfc3339)?;
        if let Some(record) = &record {
            report["name"] = record.title().into();
            report["timezone"] = record.timezone.as_str().into();
        }
        events.push(report);
    }
    Ok(json!({ "user": id, "events": events, "deleted": deleted.len() }))
}
