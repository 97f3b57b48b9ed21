//! The text of this repository as the lint reads it: files, product code and functions.
//!
//! Relies on rustfmt: a body ends at its own indentation, and an item begins a line.

use std::fs;
use std::path::{Path, PathBuf};

/// Returns the root of this checkout, also if another one that shares its target directory compiled the lint.
pub fn root() -> PathBuf {
    let here = PathBuf::from(std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo runs this test"));
    here.ancestors().nth(2).expect("this crate is tests/tidy").to_owned()
}

/// Every file of ours with this ending, as (path from the root, content).
pub fn files(ending: &str) -> Vec<(String, String)> {
    fn walk(dir: &Path, root: &Path, ending: &str, found: &mut Vec<(String, String)>) {
        for entry in fs::read_dir(dir).expect("a readable directory") {
            let path = entry.expect("a readable entry").path();
            let name = path.file_name().expect("a name").to_string_lossy().into_owned();
            if path.is_dir() {
                if !matches!(name.as_str(), "target" | ".git" | ".cache" | "node_modules") {
                    walk(&path, root, ending, found);
                }
            } else if name.ends_with(ending) {
                let shown = path.strip_prefix(root).expect("below the root").display().to_string();
                found.push((shown, fs::read_to_string(&path).expect("UTF-8 text")));
            }
        }
    }
    let mut found = Vec::new();
    walk(&root(), &root(), ending, &mut found);
    found.sort();
    assert!(!found.is_empty(), "the lint found nothing to read: it would pass whatever is wrong");
    found
}

pub fn manifest(folder: &str) -> toml::Table {
    let file = root().join(folder).join("Cargo.toml");
    let text = fs::read_to_string(&file).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
    text.parse().expect("a valid manifest")
}

/// Fails with all findings, if there are any.
pub fn report(rule: &str, findings: &[String]) {
    assert!(findings.is_empty(), "{rule}\n  {}", findings.join("\n  "));
}

/// Splits a file into product and test code.
pub fn split<'t>(path: &str, text: &'t str) -> (&'t str, &'t str) {
    let is_test = path.starts_with("tests/")
        || ["/tests/", "/testing/", "/examples/", "/tests.rs", "/testing.rs"]
            .iter()
            .any(|part| path.contains(part));
    let mut modules = text.match_indices("#[cfg(test)]\nmod ").map(|(at, _)| at);
    // Modules with files of their own stand before product code.
    let inline = modules.find(|at| text[*at..].lines().nth(1).is_some_and(|line| line.ends_with('{')));
    text.split_at(if is_test { 0 } else { inline.unwrap_or(text.len()) })
}

/// The part of a line that is no comment.
pub fn code(line: &str) -> &str {
    line.split("//").next().unwrap_or_default()
}

/// A function: its name, the number of its first line, and its lines.
pub struct Function<'t> {
    pub name: &'t str,
    pub line: usize,
    pub body: Vec<&'t str>,
}

pub fn functions(text: &str) -> Vec<Function<'_>> {
    let lines: Vec<&str> = text.lines().collect();
    let mut found = Vec::new();
    for (at, &line) in lines.iter().enumerate() {
        let Some(("fn", name)) = item(line) else { continue };
        let indent = line.len() - line.trim_start().len();
        let closing = format!("{}}}", " ".repeat(indent));
        let is_short = line.ends_with(['}', ';']);
        let more = lines[at..].iter().position(|other| *other == closing).filter(|_| !is_short);
        found.push(Function { name, line: at + 1, body: lines[at..=at + more.unwrap_or(0)].to_vec() });
    }
    found
}

/// Kind and name of the item that begins in a line, like `fn` and `close`.
fn item(line: &str) -> Option<(&str, &str)> {
    let is_name = |c: char| c.is_alphanumeric() || c == '_';
    let mut words = line.trim_start().split(|c| !is_name(c)).filter(|word| !word.is_empty()).peekable();
    let heads = ["pub", "crate", "super", "async", "unsafe", "extern", "C"];
    while words.next_if(|word| heads.contains(word)).is_some() {}
    let mut kind = words.next()?;
    if kind == "const" && words.peek() == Some(&"fn") {
        kind = words.next()?;
    }
    let kinds = ["fn", "struct", "enum", "trait", "type", "const", "static"];
    let name = words.next()?;
    (kinds.contains(&kind) && !line.trim_start().starts_with("//")).then_some((kind, name))
}

#[test]
fn functions_and_items_are_found() {
    let text =
        "fn one() {}\n\nimpl X {\n    pub async fn two(\n        a: u8,\n    ) {\n        a;\n    }\n}\n";
    let found: Vec<_> = functions(text).iter().map(|f| (f.name, f.line, f.body.len())).collect();
    assert_eq!(found, [("one", 1, 1), ("two", 4, 5)]);
    assert_eq!(item("pub(crate) const fn new() -> X {"), Some(("fn", "new")));
    assert_eq!(item("    pub const LIMIT: u8 = 1;"), Some(("const", "LIMIT")));
    assert_eq!(item("/// type of a thing"), None);
    assert_eq!(item("    pub field: u8,"), None);
    let (product, test) =
        split("a/src/b.rs", "#[cfg(test)]\nmod b;\nfn a() {}\n#[cfg(test)]\nmod tests {\n}\n");
    assert_eq!((product, test), ("#[cfg(test)]\nmod b;\nfn a() {}\n", "#[cfg(test)]\nmod tests {\n}\n"));
}
