//! A module's file has the module's name, and its tests are inline or in `tests.rs` in the module's folder.

use crate::source::{files, report};

/// Returns the fix if a file's name is not allowed.
fn fix_for(path: &str) -> Option<&'static str> {
    match path.rsplit('/').next()? {
        "mod.rs" => Some("name the file after its module, and put it beside the folder"),
        name if name.ends_with("_test.rs") => Some("move the tests into the module, or into its tests.rs"),
        _ => None,
    }
}

#[test]
fn files_are_named_after_their_modules() {
    let finding = |(path, _): (String, String)| Some(format!("{path}: {}", fix_for(&path)?));
    let findings: Vec<String> = files(".rs").into_iter().filter_map(finding).collect();
    report("a file's name is not allowed", &findings);
}

#[test]
fn forbidden_names_are_found() {
    assert!(fix_for("a/src/b/mod.rs").is_some());
    assert!(fix_for("a/src/b_test.rs").is_some());
    assert_eq!(fix_for("a/src/b/tests.rs"), None);
    assert_eq!(fix_for("a/src/chmod.rs"), None);
}
