//! Corrects the status of a gRPC message that exceeds its service's size limit.
//!
//! gRPC prescribes `RESOURCE_EXHAUSTED`. Tonic 0.14.11 says `OUT_OF_RANGE`, which etcd's clients take for a compacted
//! revision, and offers no way to change that. Only the text tells the two apart.

use http::{HeaderMap, HeaderValue};
use tonic::{Code, Status};

/// Beginnings of tonic's texts, for requests and for answers.
const TEXTS: [&str; 2] =
    ["Error, decoded message length too large", "Error, encoded message length too large"];

/// Returns true if tonic rejected a message because of its length.
pub fn is_oversized(status: &Status) -> bool {
    status.code() == Code::OutOfRange && TEXTS.iter().any(|text| status.message().starts_with(text))
}

/// Corrects the code of such a rejection in an answer's headers or trailers. Returns true if there was one.
pub fn correct_oversized(headers: &mut HeaderMap) -> bool {
    // Nearly every answer stops here, before its status is parsed.
    if !headers.contains_key(Status::GRPC_MESSAGE) {
        return false;
    }
    let is_refusal = Status::from_header_map(headers).is_some_and(|status| is_oversized(&status));
    if is_refusal {
        headers.insert(Status::GRPC_STATUS, HeaderValue::from(Code::ResourceExhausted as i32));
    }
    is_refusal
}
