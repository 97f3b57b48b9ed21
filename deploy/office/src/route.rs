//! The calls that the office answers, and the role that each needs.
//!
//! Invariant: no path reaches the admin API unless that API checks a person's token or an invitation for it.

use admin::error::{Context, ErrorKind, OpError, Result};
use http::Method;
use http::header::CONTENT_TYPE;
use http::request::Parts;
use ticket::id::BuildId;
use world::subject::PersonRole;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route {
    /// A call of the admin API that is passed on as it is.
    Admin,
    Invitation,
    Accept,
    SignIn,
    Pause,
    Audience(BuildId),
    User,
    Journal,
    Picture,
}

/// Refuses a request that another site has caused.
pub fn check_origin(head: &Parts) -> Result<()> {
    let is_foreign = head.headers.get("sec-fetch-site").is_some_and(|site| site != "same-origin");
    // Older browsers lack that header, but ask before they send JSON to another site.
    let is_json = head.headers.get(CONTENT_TYPE).is_some_and(|kind| kind == "application/json");
    if is_foreign || (head.method == Method::POST && !is_json) {
        return Err(OpError::new(ErrorKind::Denied, "the office takes only JSON from its own page"));
    }
    Ok(())
}

impl Route {
    /// Finds the route of a request. `Denied` if another site has caused it.
    pub fn of(head: &Parts) -> Result<Route> {
        check_origin(head)?;
        let words: Vec<&str> = head.uri.path().split('/').skip(1).collect();
        Ok(match (head.method.as_str(), &*words) {
            ("GET", ["v1", "me" | "people" | "approvals" | "event" | "events"] | ["v1", "events", _])
            | ("POST", ["v1", "approvals", _] | ["v1", "approvals", _, "decline"])
            | ("POST", ["v1", "sign-ins", "extend" | "end"] | ["v1", "builds", _, "review"]) => Route::Admin,
            ("POST", ["office", "sign-in"]) => Route::SignIn,
            ("GET", ["office", "journal"]) => Route::Journal,
            ("POST", ["v1", "invitations", "show"]) => Route::Invitation,
            ("POST", ["v1", "invitations", "accept"]) => Route::Accept,
            ("POST", ["v1", "event"]) => Route::Pause,
            ("GET", ["office", "audience", build]) => {
                Route::Audience(build.parse::<BuildId>().context(ErrorKind::Invalid, "invalid build id")?)
            }
            ("POST", ["office", "user"]) => Route::User,
            ("GET", ["office", "picture"]) => Route::Picture,
            _ => return Err(OpError::new(ErrorKind::NotFound, "the office has no such page")),
        })
    }

    /// Returns the least role; `None` if no token is needed. The guard may ask for more in what is passed on.
    pub fn role(self) -> Option<PersonRole> {
        match self {
            Route::Invitation | Route::Accept | Route::SignIn => None,
            Route::Admin | Route::Audience(_) => Some(PersonRole::Marketing),
            Route::User => Some(PersonRole::Support),
            Route::Journal => Some(PersonRole::Viewer),
            Route::Pause | Route::Picture => Some(PersonRole::Operator),
        }
    }
}

#[cfg(test)]
mod tests {
    use http::Request;
    use world::rights::{PortKind, Right};

    use super::*;

    const JSON: (&str, &str) = ("content-type", "application/json");

    fn route(method: &str, path: &str, headers: &[(&str, &str)]) -> Result<Route, ErrorKind> {
        let mut request = Request::builder().method(method).uri(path);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        Route::of(&request.body(()).expect("a request").into_parts().0).map_err(|error| error.kind)
    }

    #[test]
    fn no_call_that_relies_on_a_certificate_is_passed_on() {
        let mut passed = 0;
        for (method, path) in PortKind::Admin.calls() {
            let Ok(route) = route(method, path, &[JSON]) else { continue };
            let right = PortKind::Admin.right(method, path);
            let checks_token = matches!(right, Some(Right::Unrecorded(_) | Right::Command(_)));
            assert!(checks_token || matches!(route, Route::Invitation | Route::Accept), "{method} {path}");
            passed += 1;
        }
        assert_eq!(passed, 14, "the threat model says what a token alone can do");
    }

    #[test]
    fn a_call_from_another_site_or_a_form_is_refused() {
        let accept = |headers: &[(&str, &str)]| route("POST", "/v1/invitations/accept", headers);
        assert_eq!(accept(&[JSON, ("sec-fetch-site", "same-origin")]), Ok(Route::Accept));
        for site in ["cross-site", "same-site"] {
            assert_eq!(accept(&[JSON, ("sec-fetch-site", site)]), Err(ErrorKind::Denied));
        }
        assert_eq!(accept(&[("content-type", "text/plain")]), Err(ErrorKind::Denied));
        assert_eq!(route("OPTIONS", "/v1/event", &[]), Err(ErrorKind::NotFound));
    }
}
