//! The files of the office, which are compiled into the program.

use http::Response;
use monitor::web::{File, SHARED, file};

const PAGE: [File; 1] = [("", include_str!("../page/index.html"))];
const PARTS: [File; 11] = [
    ("office.css", include_str!("../page/office.css")),
    ("office.js", include_str!("../page/office.js")),
    ("api.js", include_str!("../page/api.js")),
    ("parts.js", include_str!("../page/parts.js")),
    ("entrance.js", include_str!("../page/entrance.js")),
    ("figures.js", include_str!("../page/figures.js")),
    ("plan.js", include_str!("../page/plan.js")),
    ("requests.js", include_str!("../page/requests.js")),
    ("users.js", include_str!("../page/users.js")),
    ("event.js", include_str!("../page/event.js")),
    ("words.js", include_str!("../page/words.js")),
];

/// Finds a file by the path that it has below `deploy`, so that the scripts' imports hold in the source too. The page
/// itself links the shared files by their shorter path.
pub(super) fn find(path: &str) -> Option<Response<String>> {
    match path.rsplit_once('/')? {
        ("", name) => file(&PAGE, name),
        ("/office/page", name) => file(&PARTS, name),
        ("/console" | "/monitor/src/console", name) => file(&SHARED, name),
        _ => None,
    }
}
