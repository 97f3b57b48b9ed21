//! The files of the office, which are compiled into the program.

use http::Response;
use monitor::web::{File, SHARED, file};

const PAGE: [File; 1] = [("", include_str!("../page/index.html"))];
const PARTS: &[File] = &[
    ("api.js", include_str!("../page/api.js")),
    ("approvals.js", include_str!("../page/approvals.js")),
    ("channels.js", include_str!("../page/channels.js")),
    ("cluster.js", include_str!("../page/cluster.js")),
    ("entrance.js", include_str!("../page/entrance.js")),
    ("event.js", include_str!("../page/event.js")),
    ("failures.js", include_str!("../page/failures.js")),
    ("figures.js", include_str!("../page/figures.js")),
    ("journal.js", include_str!("../page/journal.js")),
    ("main.js", include_str!("../page/main.js")),
    ("office.css", include_str!("../page/office.css")),
    ("office.js", include_str!("../page/office.js")),
    ("parts.js", include_str!("../page/parts.js")),
    ("place.js", include_str!("../page/place.js")),
    ("plan.js", include_str!("../page/plan.js")),
    ("requests.js", include_str!("../page/requests.js")),
    ("sign-in.js", include_str!("../page/sign-in.js")),
    ("users.js", include_str!("../page/users.js")),
    ("words.js", include_str!("../page/words.js")),
];

/// Finds a file by the path that it has below `deploy`, so that the scripts' imports hold in the source too. The page
/// itself links the shared files by their shorter path.
pub(super) fn find(path: &str) -> Option<Response<String>> {
    match path.rsplit_once('/')? {
        ("", name) => file(&PAGE, name),
        ("/office/page", name) => file(PARTS, name),
        ("/console" | "/monitor/src/console", name) => file(&SHARED, name),
        _ => None,
    }
}
