//! The files that the treasury adds to the office, which are compiled into the program.

use http::header::CONTENT_SECURITY_POLICY;
use http::{HeaderValue, Response};
use monitor::web::{File, POLICY, file};

const PAGE: [File; 1] = [("", include_str!("../page/index.html"))];
const PARTS: &[File] = &[];

/// Finds a file by the path that it has below `deploy`. The page may frame the previews of a plan.
pub(crate) fn find(path: &str) -> Option<Response<String>> {
    let mut response = match path.rsplit_once('/')? {
        ("", name) => file(&PAGE, name),
        ("/desk/page", name) => file(PARTS, name),
        _ => None,
    }?;
    let policy = HeaderValue::from_str(&format!("{POLICY}; frame-src 'self'")).expect("a policy is ASCII");
    response.headers_mut().insert(CONTENT_SECURITY_POLICY, policy);
    Some(response)
}
