//! Links in documents lead to files that exist, and so does every path of a page that any file names.

use std::collections::BTreeMap;

use crate::source::{files, report, root};

/// Spelt in two parts, so that the self-test can name pages that do not exist.
const DOCS: &str = concat!("docs", "/");

/// Returns the anchors that GitHub gives to the headings of a page.
fn anchors(page: &str) -> Vec<String> {
    let prose = page.split("\n```").step_by(2).flat_map(str::lines);
    let headings = prose.filter(|line| line.starts_with('#'));
    let anchor = |heading: &str| {
        let words = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        words.chars().filter(|c| c.is_alphanumeric() || "-_".contains(*c)).collect()
    };
    headings.map(anchor).collect()
}

/// Returns the pages and headings that a line names, and that are not among `pages`.
fn missing_pages<'l>(line: &'l str, pages: &BTreeMap<String, String>) -> Vec<&'l str> {
    let words = line.split(|c: char| !c.is_ascii_alphanumeric() && !"/.#-_:".contains(c));
    let local = words.filter(|word| !word.contains("://"));
    let named = local.filter_map(|word| Some(word[word.find(DOCS)?..].trim_end_matches(['.', ':'])));
    let is_missing = |link: &&str| {
        let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
        let has_anchor = |page: &String| anchor.is_empty() || anchors(page).iter().any(|it| it == anchor);
        path.ends_with(".md") && !pages.get(path).is_some_and(has_anchor)
    };
    named.filter(is_missing).collect()
}

#[test]
fn documents_point_at_files_that_exist() {
    let mut findings = Vec::new();
    for (path, text) in files(".md") {
        let folder = root().join(&path).parent().expect("a folder").to_owned();
        for (at, line) in (1..).zip(text.lines()) {
            let named = line.split('`').skip(1).step_by(2).filter(|named| {
                let top = named.split_once('/').map(|(top, _)| root().join(top));
                let is_ours = named.ends_with(".rs") && top.is_some_and(|top| top.is_dir());
                is_ours && !root().join(named).exists()
            });
            let linked =
                line.split("](").skip(1).map(|part| part.split([')', '#']).next().unwrap_or_default());
            let linked = linked.filter(|target| !target.contains("://") && !target.starts_with("mailto:"));
            let missing = named.chain(linked).filter(|target| !folder.join(target).exists());
            findings.extend(missing.map(|target| format!("{path}:{at}: {target} does not exist")));
        }
    }
    report("a broken link", &findings);
}

#[test]
fn every_page_and_heading_that_a_file_names_exists() {
    let pages = files(".md").into_iter().collect();
    let mut findings = Vec::new();
    for (path, text) in [".rs", ".toml", ".sh", ".yml", ".yaml", ".md"].into_iter().flat_map(files) {
        for (at, line) in (1..).zip(text.lines()) {
            let missing = missing_pages(line, &pages);
            findings.extend(missing.iter().map(|link| format!("{path}:{at}: {link} does not exist")));
        }
    }
    report("a file names a page or a heading that does not exist", &findings);
}

#[test]
fn missing_pages_and_headings_are_found() {
    let page = "# Title\n\n```sh\n# comment\n```\n\n## 1. The `first` step\n";
    let pages = BTreeMap::from([(format!("{DOCS}a.md"), page.to_owned())]);
    let missing = |rest: &str| missing_pages(&format!("see (../{DOCS}{rest}"), &pages).len();
    for good in ["a.md).", "a.md#title.", "a.md#1-the-first-step", "folder", "script.py"] {
        assert_eq!(missing(good), 0, "{good}");
    }
    for bad in ["b.md.", "b.md: more", "a.md#other", "a.md#comment"] {
        assert_eq!(missing(bad), 1, "{bad}");
    }
}
