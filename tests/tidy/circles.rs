//! Files of a crate name each other in one direction, as crates do.
//!
//! A file and the files in the folder of its name are one aggregate, and may name each other. `world::net` is
//! too large to be one aggregate. The check reads only paths, so it misses calls of another file's methods.

use std::collections::{BTreeMap, BTreeSet};

use crate::source::{code, files, report, split};
use crate::{CRATES, Crate};

/// Path of a module from the root of its crate.
type Module = Vec<String>;

/// Returns the paths that a text names, those in braces of a `use` with their beginning.
fn paths(text: &str) -> Vec<Vec<&str>> {
    let is_name = |c: char| c.is_alphanumeric() || c == '_';
    let mut found: Vec<Vec<&str>> = Vec::new();
    let mut groups: Vec<Vec<&str>> = Vec::new();
    let mut path = Vec::new();
    let mut rest = text;
    let mut goes_on = false;
    while let Some(first) = rest.chars().next() {
        let word = rest.find(|c| !is_name(c)).unwrap_or(rest.len());
        let len = if rest.starts_with("::") { 2 } else { word.max(first.len_utf8()) };
        let (token, after) = rest.split_at(len);
        rest = after;
        if token == "::" {
            goes_on = true;
            continue;
        }
        if first.is_whitespace() {
            continue;
        }
        if !goes_on {
            found.push(std::mem::take(&mut path));
        }
        match token {
            "{" => groups.push(std::mem::take(&mut path)),
            "}" => drop(groups.pop()),
            _ => {}
        }
        if is_name(first) {
            if path.is_empty() {
                path = groups.last().cloned().unwrap_or_default();
            }
            path.push(token);
        }
        goes_on = false;
    }
    found
}

/// Returns the other modules that a module names.
fn named(modules: &BTreeMap<Module, String>, own: &Module) -> BTreeSet<Module> {
    let resolve = |path: Vec<&str>| {
        if path.len() < 2 {
            return None; // A single word may be anything.
        }
        let (from, skipped) = match path[0] {
            "crate" => (0, 1),
            "self" => (own.len(), 1),
            "super" => {
                let up = path.iter().take_while(|part| **part == "super").count();
                (own.len().saturating_sub(up), up)
            }
            _ => (own.len(), 0),
        };
        let rest = path[skipped..].iter().map(|part| (*part).to_owned());
        let full: Module = own[..from].iter().cloned().chain(rest).collect();
        let to = (1..=full.len()).rev().map(|len| &full[..len]).find(|to| modules.contains_key(*to))?;
        // Generated code has a module of its own within a file.
        let is_inner = |inner: &String| modules[to].contains(&format!("mod {inner} {{"));
        (to != own.as_slice() && !full.get(to.len()).is_some_and(is_inner)).then(|| to.to_vec())
    };
    paths(&modules[own]).into_iter().filter_map(resolve).collect()
}

/// Returns the modules that are in a circle and no aggregate, each with those that it names there.
fn circles(crate_name: &str, modules: &BTreeMap<Module, String>) -> Vec<String> {
    let edges: BTreeMap<&Module, BTreeSet<Module>> =
        modules.keys().map(|own| (own, named(modules, own))).collect();
    let reached = |from: &Module| {
        let mut seen = BTreeSet::new();
        let mut left = vec![from.clone()];
        while let Some(next) = left.pop() {
            left.extend(edges[&next].iter().filter(|to| seen.insert((*to).clone())).cloned());
        }
        seen
    };
    let reached: BTreeMap<&Module, BTreeSet<Module>> = edges.keys().map(|own| (*own, reached(own))).collect();
    let mut findings = Vec::new();
    for (own, seen) in &reached {
        let circle: Vec<&Module> = seen.iter().filter(|other| reached[*other].contains(*own)).collect();
        let is_aggregate = circle.iter().any(|top| circle.iter().all(|other| other.starts_with(top)));
        let is_world_net = crate_name == "world" && own[0] == "net";
        let is_excused = is_aggregate && !is_world_net;
        if !circle.is_empty() && !is_excused {
            let back = edges[own].iter().filter(|to| circle.contains(to)).map(|to| to.join("::"));
            findings.push(format!("{} names {}", own.join("::"), back.collect::<Vec<_>>().join(", ")));
        }
    }
    findings
}

#[test]
fn files_name_each_other_in_one_direction() {
    let sources = files(".rs");
    for Crate { name, folder, .. } in CRATES {
        let module = |(path, text): &(String, String)| {
            let file = path.strip_prefix(&format!("{folder}/src/"))?.strip_suffix(".rs")?;
            let module = file.split('/').map(str::to_owned).collect::<Module>();
            let product = split(path, text).0.lines().map(code).collect::<Vec<_>>().join("\n");
            (!["lib", "main", "bin"].contains(&&*module[0])).then_some((module, product))
        };
        let findings = circles(name, &sources.iter().filter_map(module).collect());
        report(&format!("files of {name} stand in a circle; move what both need"), &findings);
    }
}

#[test]
fn circles_are_found_and_aggregates_are_none() {
    let module = |(path, text): (&str, &str)| (path.split('/').map(str::to_owned).collect(), text.to_owned());
    let check =
        |modules: &[(&str, &str)]| circles("world", &modules.iter().copied().map(module).collect()).len();
    let back = ("b", "use std::fmt;\nfn b() {\n    crate::a::f();\n}\n");
    assert_eq!(check(&[("a", "use crate::{\n    b::{C, D},\n    e,\n};\n"), back, ("e", "")]), 2);
    assert_eq!(check(&[("a", "use super::b::pb::C;\n"), ("b", "mod pb {\n}\nuse crate::a;\n")]), 0);
    assert_eq!(check(&[("a", "use self::b::C;\nmod b;\n"), ("a/b", "use super::D;\n")]), 0);
    assert_eq!(check(&[("a/b", "use super::c::D;\n"), ("a/c", "use crate::a::b;\n"), ("a", "")]), 2);
    assert_eq!(check(&[("net", "use self::b::C;\nmod b;\n"), ("net/b", "use super::D;\n")]), 2);
}
