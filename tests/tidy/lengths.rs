//! Files and functions stay short enough to be read whole.

use crate::source::{files, functions, report};

const FUNCTION_LINES_MAX: usize = 70;
const FILE_LINES_MAX: usize = 500;

#[test]
fn functions_and_files_stay_short() {
    let mut findings = Vec::new();
    let mut check = |place: &str, lines: usize, maximum: usize| {
        if lines > maximum {
            findings.push(format!("{place}: {lines} lines, at most {maximum}; split it"));
        }
    };
    for (path, text) in files(".rs") {
        check(&path, text.lines().count(), FILE_LINES_MAX);
        for function in functions(&text) {
            let place = format!("{path}:{}: {}", function.line, function.name);
            check(&place, function.body.len(), FUNCTION_LINES_MAX);
        }
    }
    report("too long", &findings);
}
