//! Names what a journal entry did, such as "close event" for one kind of `POST /v1/event`.
//!
//! An entry's format is frozen, so the name is derived from its route and from the start of its request. The
//! journal cuts long requests off, so a request is searched and not parsed.
//!
//! Invariant: a call that is not known here is shown as the journal has it.

/// Returns the action of a call (`POST /v1/event`) whose body begins with `request`.
pub(super) fn action(call: &str, request: &str) -> String {
    known_action(call, request).unwrap_or_else(|| call.to_owned())
}

fn known_action(call: &str, request: &str) -> Option<String> {
    let (method, path) = call.split_once(" /v1/")?;
    let words: Vec<&str> = path.split('/').collect();
    let name = match (method, &words[..]) {
        ("PUT", ["event"]) => "activate event",
        ("POST", ["event" | "money" | "resources"]) => step_action(first_name(value_of("step", request)?)?)?,
        ("POST", ["sessions"]) => session_action(first_name(request)?)?,
        ("PUT", ["builds", _, "roster"]) => "push build",
        ("PUT", ["builds", _, "keys"]) => "install key list",
        ("POST", ["builds", _, "keys", "revoke"]) => "revoke keys",
        ("POST", ["builds", _, "keys", "activate"]) => "activate keys",
        ("PUT", ["resources", "manifest"]) => "push resources",
        ("POST", ["zones", zone, "failover"]) => return Some(format!("fail over zone {zone}")),
        ("POST", ["zones", zone, "restore"]) => return Some(format!("restore zone {zone}")),
        ("POST", ["drain"]) if value_of("drain", request)?.starts_with("false") => "undrain node",
        ("POST", ["drain"]) => "drain node",
        ("POST", ["rebalance"]) => "rebalance leaders",
        ("POST", ["members", _]) => "replace member",
        ("POST", ["queue", "redrive"]) => "redrive dead letters",
        ("POST", ["queue", "purge"]) => "purge dead letters",
        ("POST", ["certificates", "revoked"]) => "revoke certificates",
        ("PUT", ["people"]) if value_of("days", request)?.starts_with('0') => "revoke person",
        ("PUT", ["people"]) => "add person",
        ("POST", ["approvals", id]) => return Some(format!("approve {id}")),
        _ => return None,
    };
    Some(name.to_owned())
}

fn step_action(step: &str) -> Option<&'static str> {
    Some(match step {
        "pause" => "pause event",
        "resume" => "resume event",
        "close" => "close event",
        "end" => "end event for refund",
        "set_rules" => "set rules",
        "plan_rules" => "set rules for a slot",
        "move_slot" => "move slot",
        "extend_slot" => "extend slot",
        "skip_slot" => "skip slot",
        "credit" => "start crediting",
        "credited" => "finish crediting",
        "refunded" => "refund sponsors",
        "publish" => "publish resources",
        "rollout" => "roll out resources",
        "withdraw" => "withdraw resources",
        _ => return None,
    })
}

fn session_action(request: &str) -> Option<&'static str> {
    Some(match request {
        "add" => "add session key",
        "add_issuer" => "add session issuer",
        "retire" => "retire session key",
        "revoke" => "revoke sessions",
        _ => return None,
    })
}

/// Returns the JSON text after the first field of this name. Quotes inside strings are escaped, so they do
/// not match.
fn value_of<'a>(field: &str, json: &'a str) -> Option<&'a str> {
    let name = format!("\"{field}\"");
    json.split(&name).skip(1).find_map(|rest| Some(rest.trim_start().strip_prefix(':')?.trim_start()))
}

/// Returns the variant of an enum in JSON: the string itself, or the first key of an object.
fn first_name(json: &str) -> Option<&str> {
    json.split('"').nth(1)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use admin::api::Step;
    use serde_json::json;
    use world::UnixMs;

    use super::*;

    #[test]
    fn each_step_of_an_event_has_a_name_of_its_own() {
        let check = |step: Step, expected: &str| {
            let request = json!({ "event": "step", "reason": r#""step":"end""#, "step": step });
            assert_eq!(action("POST /v1/event", &request.to_string()), expected);
        };
        let slot = || "s1".to_owned();
        check(Step::Pause { ttl_ms: None }, "pause event");
        check(Step::Resume, "resume event");
        check(Step::Close { grace_ms: Some(0) }, "close event");
        check(Step::End, "end event for refund");
        check(Step::SetRules { rules: BTreeMap::new(), ttl_ms: None }, "set rules");
        check(Step::MoveSlot { slot: slot(), start_ms: UnixMs(1) }, "move slot");
        check(Step::ExtendSlot { slot: slot(), end_ms: UnixMs(1) }, "extend slot");
        check(Step::SkipSlot { slot: slot() }, "skip slot");
    }

    #[test]
    fn a_request_that_was_cut_off_is_still_named() {
        let request = r#"{"revision": 0, "step" : {"publish": {"manifest": "{\n  \"form"#;
        assert_eq!(action("POST /v1/resources", request), "publish resources");
    }

    #[test]
    fn other_routes_are_named_by_path_and_request() {
        assert_eq!(action("POST /v1/zones/b/failover", ""), "fail over zone b");
        assert_eq!(action("POST /v1/drain", r#"{"drain":false}"#), "undrain node");
        assert_eq!(action("PUT /v1/people", r#"{"name":"eve","days":0}"#), "revoke person");
        assert_eq!(action("PUT /v1/people", r#"{"name":"eve","days":90}"#), "add person");
        assert_eq!(action("POST /v1/sessions", r#"{"revoke":{"users":[4]}}"#), "revoke sessions");
    }

    #[test]
    fn an_unknown_call_is_shown_as_it_is() {
        for call in ["POST /v1/event", "POST /v1/later", "write to the books"] {
            assert_eq!(action(call, r#"{"step":"later"}"#), call);
        }
    }
}
