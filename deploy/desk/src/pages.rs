//! The files that the treasury adds to the office, which are compiled into the program.

use http::header::CONTENT_SECURITY_POLICY;
use http::{HeaderValue, Response};
use monitor::web::{File, POLICY, file};

const PAGE: [File; 1] = [("", include_str!("../page/index.html"))];
const PARTS: &[File] = &[
    ("books.js", include_str!("../page/books.js")),
    ("desk.css", include_str!("../page/desk.css")),
    ("downloads.js", include_str!("../page/downloads.js")),
    ("entrance.js", include_str!("../page/entrance.js")),
    ("formats.js", include_str!("../page/formats.js")),
    ("instructions.js", include_str!("../page/instructions.js")),
    ("main.js", include_str!("../page/main.js")),
    ("next.js", include_str!("../page/next.js")),
    ("node-requests.js", include_str!("../page/node-requests.js")),
    ("passkey.js", include_str!("../page/passkey.js")),
    ("people.js", include_str!("../page/people.js")),
    ("prepare.js", include_str!("../page/prepare.js")),
    ("progress.js", include_str!("../page/progress.js")),
    ("refunds.js", include_str!("../page/refunds.js")),
    ("sketch.js", include_str!("../page/sketch.js")),
    ("terms.js", include_str!("../page/terms.js")),
    ("uploads.js", include_str!("../page/uploads.js")),
    ("wishes.js", include_str!("../page/wishes.js")),
    ("words-money.js", include_str!("../page/words-money.js")),
    ("words-requests.js", include_str!("../page/words-requests.js")),
    ("words.js", include_str!("../page/words.js")),
];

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
