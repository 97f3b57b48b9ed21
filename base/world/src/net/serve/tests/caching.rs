//! What a port tells caches about the answers of a service that says nothing, and about its own.

use super::*;

const UNSTORED: &str = "\r\ncache-control: no-store\r\n";

#[tokio::test]
async fn no_cache_may_keep_an_answer_by_default() {
    let server = Server::start(LIMITS).await;
    for request in ["GET / HTTP/1.1\r\n\r\n", "GET /slow HTTP/1.1\r\ngrpc-timeout: 1m\r\n\r\n"] {
        let answer = ask(&mut server.connect().await, request).await;
        assert!(answer.contains(UNSTORED), "{answer}");
    }
}

#[tokio::test]
async fn no_cache_may_keep_the_answer_to_a_malformed_request() {
    let (_server, connect) = Server::in_memory(LIMITS);
    for (request, status) in [
        ("GET / HTTP/1.1\r\nno colon\r\n\r\n".to_owned(), 400),
        (format!("GET / HTTP/1.1\r\n{}\r\n", "a: b\r\n".repeat(200)), 431),
    ] {
        let (answer, _) = until_closed(connect(), request.as_bytes()).await;
        assert!(answer.starts_with(&format!("HTTP/1.1 {status} ")), "{answer}");
        assert!(answer.contains(UNSTORED), "{answer}");
        assert!(answer.ends_with(" GMT\r\n\r\n"), "{answer}");
    }
}

#[tokio::test]
async fn a_marked_answer_arrives_whole_through_a_narrow_connection() {
    let (client, pipe) = duplex(8);
    let accepted = stream::iter([Ok(Connection::new(pipe, None))]).chain(stream::pending());
    let _server = Server::over(Box::pin(accepted), SocketAddr::from(([127, 0, 0, 1], 0)), LIMITS);
    let (answer, _) = until_closed(client, b"GET /\n").await;
    assert_eq!(answer.matches(UNSTORED).count(), 1, "{answer}");
    assert!(answer.ends_with(" GMT\r\n\r\n"), "{answer}");
}
