//! The client against nodes that answer by a script.

mod silence;

use async_trait::async_trait;
use http::{HeaderMap, StatusCode};
use ticket::seal::SEALED_LEN;
use world::clock::ManualClock;

use super::*;
use crate::Request;

/// Nodes that answer by a script, each after a second.
struct Scripted {
    answers: [&'static str; 3],
    clock: Arc<ManualClock>,
    asked: Vec<usize>,
}

#[async_trait]
impl Transport for Scripted {
    async fn send(&mut self, request: &Request<'_>) -> Result<Answer, HttpError> {
        self.asked.push(request.node);
        self.clock.advance(Duration::from_secs(1));
        let address = String::new();
        let reason = String::new();
        let script = self.answers[request.node];
        if let (Some(range), "well" | "once" | "damaged") = (request.range.clone(), script) {
            self.answers[request.node] = if script == "once" { "lost" } else { script };
            let body = range.map(|at| if script == "damaged" { 0 } else { (at % 251) as u8 }).collect();
            return Ok(Answer { status: StatusCode::PARTIAL_CONTENT, headers: HeaderMap::new(), body });
        }
        let (status, body) = match script {
            "away" => return Err(HttpError::Unreachable { address, reason }),
            "lost" => return Err(HttpError::NoAnswer { address, reason }),
            "busy" => (503, r#"{"error":{"code":"overloaded","message":"","retryable":true}}"#),
            "full" => (503, r#"{"error":{"code":"","message":"","retryable":true,"retry_after_ms":7000}}"#),
            "throttled" => (200, r#"{"outcome":"throttled","retry_after_ms":0}"#),
            "no journal" => (200, r#"{"outcome":"closed"}"#),
            "never" => (410, r#"{"error":{"code":"expired","message":"","retryable":false}}"#),
            _ if request.path == "/v1/shake" => (200, r#"{"outcome":"nothing"}"#),
            _ => (200, r#"{"status":"opened","packet_id":"0a1b2c3d-12-00000000002a","amount_fen":123}"#),
        };
        let headers = HeaderMap::new();
        let body = Bytes::from_static(body.as_bytes());
        Ok(Answer { status: StatusCode::from_u16(status).expect("a status"), headers, body })
    }
}

fn scripted(answers: [&'static str; 3]) -> (Client<Scripted>, Session) {
    let clock = Arc::new(ManualClock::default());
    let scripted = Scripted { answers, clock: Arc::clone(&clock), asked: Vec::new() };
    (Client::over(scripted, 3, clock), Session::new(String::new()))
}

/// Shakes as a user near the first node, or opens a packet; returns the outcome and the nodes that were asked.
async fn call(answers: [&'static str; 3], open_for_s: Option<u64>) -> (String, Vec<usize>) {
    let (mut client, mut session) = scripted(answers);
    let outcome = match open_for_s.map(Duration::from_secs) {
        None => client.shake(&mut session).await.map(|shaken| shaken.outcome().to_owned()),
        Some(patience) => {
            let opened = client.open(&mut session, &[0; SEALED_LEN], patience).await;
            opened.map(|opened| format!("{} yuan", opened.amount))
        }
    };
    let outcome = outcome.unwrap_or_else(|error| match error {
        CallError::Refused(refusal) => refusal.code,
        CallError::Busy { .. } => "busy".to_owned(),
        CallError::Unknown => "unknown".to_owned(),
    });
    (outcome, client.transport.asked)
}

#[tokio::test]
async fn a_download_keeps_its_prefix_across_nodes_and_attempts_unless_it_is_damaged() {
    let size_bytes = 2 * RANGE_BYTES + 7;
    let video: Vec<u8> = (0..size_bytes).map(|at| (at % 251) as u8).collect();
    let file = ResourceFile { name: String::new(), size_bytes, digest: Digest::of(&video) };
    let mut content = Vec::new();
    let busy = Err(CallError::Busy { retry_after: Duration::from_secs(7) });
    for (answers, expected, asked) in [
        (["once", "once", "full"], busy, &[0, 0, 1, 1, 2, 0][..]),
        (["never", "well", "well"], Ok(()), &[0, 1]),
        (["damaged", "well", "well"], Ok(()), &[0, 0, 0, 1, 1, 1]),
    ] {
        let (mut client, mut session) = scripted(answers);
        assert_eq!(client.download(&mut session, &file, &mut content).await, expected);
        assert_eq!(client.transport.asked, asked, "{answers:?}");
        assert!(expected.is_err() || std::mem::take(&mut content) == video, "{answers:?}");
    }
}

#[tokio::test]
async fn a_shake_leaves_the_nodes_that_cannot_issue_and_asks_each_once() {
    assert_eq!(call(["no journal", "no journal", "well"], None).await, ("nothing".to_owned(), vec![0, 1, 2]));
    assert_eq!(call(["no journal"; 3], None).await, ("closed".to_owned(), vec![0, 1, 2]));
}

#[tokio::test]
async fn after_a_lost_answer_the_same_node_is_asked_once_more_and_then_another() {
    let (mut client, mut session) = scripted(["lost", "well", "well"]);
    for expected in [Err(CallError::Unknown), Err(CallError::Unknown), Ok(Shaken::Nothing)] {
        assert_eq!(client.shake(&mut session).await, expected);
    }
    assert_eq!(client.transport.asked, [0, 0, 1]);
}

#[tokio::test]
async fn a_lost_ticket_is_awaited_at_a_busy_node_for_a_while_and_not_at_a_dead_one() {
    for (then, level, asked) in [
        (&["busy", "throttled", "busy", "well", "busy"][..], 0_u16, &[0, 0, 0, 0, 0, 1][..]),
        (&["well", "well"], 256, &[0]),
        (&["throttled", "lost", "well"], 0, &[0, 0, 0]),
        (&["away", "well"], 0, &[0, 1, 1]),
        (&["full"; 5], 0, &[0, 0, 0, 0, 0, 1]),
    ] {
        let (mut client, mut session) = scripted(["lost", "well", "well"]);
        assert_eq!(client.shake(&mut session).await, Err(CallError::Unknown));
        // The node tells another user its level.
        let headers = HeaderMap::from_iter([(crate::wire::LEVEL, level.into())]);
        let told = Answer { status: StatusCode::OK, headers, body: Bytes::new() };
        client.nodes.hear(0, &Ok(told), client.clock.uptime());
        for script in then {
            client.transport.answers[0] = script;
            if let Err(CallError::Busy { retry_after }) = client.shake(&mut session).await {
                client.transport.clock.advance(retry_after);
            }
        }
        assert_eq!(client.transport.asked[1..], *asked, "{then:?}");
    }
}

#[tokio::test]
async fn a_call_goes_from_zone_to_zone_until_it_is_settled_and_a_shake_is_made_once() {
    for (answers, open_for_s, outcome, asked) in [
        (["well", "well", "well"], None, "nothing", &[0][..]),
        (["away", "busy", "well"], None, "nothing", &[0, 1, 2]),
        (["away", "busy", "away"], None, "busy", &[0, 1, 2]),
        (["lost", "well", "well"], None, "unknown", &[0]),
        (["busy", "never", "well"], None, "expired", &[0, 1]),
        (["lost", "busy", "well"], Some(9), "1.23 yuan", &[0, 1, 2]),
        (["lost", "never", "well"], Some(9), "expired", &[0, 1]),
        (["lost", "busy", "away"], Some(3), "unknown", &[0, 1, 2]),
        (["lost", "well", "well"], Some(1), "unknown", &[0]),
    ] {
        assert_eq!(call(answers, open_for_s).await, (outcome.to_owned(), asked.to_vec()), "{answers:?}");
    }
}

#[test]
fn a_session_takes_only_its_own_token_and_none_that_a_cache_may_have_kept() {
    let countersigned = |token: &str| format!("{}~{token}", "A".repeat(87));
    for (told, caching, is_read, is_taken) in [
        ("own", "no-store", true, true),
        ("own", "", false, true),
        ("own", "", true, false),
        ("other", "no-store", true, false),
        ("other", "", false, false),
    ] {
        let headers = [(SESSION_TOKEN, countersigned(told)), (CACHE_CONTROL, caching.to_owned())];
        let headers = headers.into_iter().map(|(name, value)| (name, value.parse().expect("text"))).collect();
        let mut session = Session::new("own".to_owned());
        session.hear(&Ok(Answer { status: StatusCode::NOT_FOUND, headers, body: Bytes::new() }), is_read);
        let expected = if is_taken { countersigned("own") } else { "own".to_owned() };
        assert_eq!(session.token, expected, "{told}, {caching:?}, read: {is_read}");
    }
}
