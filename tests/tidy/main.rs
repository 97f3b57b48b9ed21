//! Repo lint: rules that a compiler does not check, as tests that name the file and the fix.
//!
//! This file checks the shape of the tree: its crates, which may depend on which, and what must be pure.
//! The other files check circular dependencies within a crate (`circles.rs`), `lengths.rs`, `links.rs`, file
//! `names.rs`, code that reads `sentences.rs`, the tests that `make test` leaves out (`tiers.rs`), and records
//! that nothing writes (`writers.rs`).

mod circles;
mod lengths;
mod links;
mod names;
mod sentences;
mod source;
mod tiers;
mod writers;

use std::collections::BTreeSet;

use source::{code, files, functions, manifest, report, root, split};

struct Crate {
    name: &'static str,
    folder: &'static str,
    /// The crates of ours that its manifest may name, separated by spaces.
    allowed: &'static str,
}

/// Every crate of ours, after the crates that it depends on.
const CRATES: &[Crate] = &[
    Crate { name: "world", folder: "base/world", allowed: "" },
    Crate { name: "commit", folder: "deploy/program/commit", allowed: "" },
    Crate { name: "ticket", folder: "base/ticket", allowed: "world" },
    Crate { name: "replica", folder: "base/replica", allowed: "world" },
    Crate { name: "kvsvr", folder: "kvsvr", allowed: "world replica" },
    Crate { name: "queue", folder: "queue", allowed: "world replica" },
    Crate { name: "access-client", folder: "access/client", allowed: "world ticket" },
    Crate { name: "access", folder: "access", allowed: "world ticket kvsvr access-client" },
    Crate { name: "payment", folder: "payment", allowed: "world ticket kvsvr queue" },
    Crate { name: "sheet", folder: "payment/sheet", allowed: "world ticket" },
    Crate { name: "plan", folder: "payment/plan", allowed: "world ticket sheet" },
    Crate { name: "providers", folder: "payment/providers", allowed: "world ticket payment sheet" },
    Crate {
        name: "finance",
        folder: "payment/finance",
        allowed: "world ticket kvsvr queue payment sheet providers",
    },
    Crate {
        name: "admin",
        folder: "deploy/program/admin",
        allowed: "world ticket kvsvr queue access-client access payment",
    },
    Crate {
        name: "treasurer",
        folder: "payment/treasurer",
        allowed: "world ticket kvsvr queue access payment admin",
    },
    Crate {
        name: "node",
        folder: "deploy/program/node",
        allowed: "world ticket replica kvsvr queue access payment providers admin",
    },
    Crate {
        name: "migrate",
        folder: "deploy/program/migrate",
        allowed: "world ticket replica kvsvr queue access payment admin node",
    },
    Crate {
        name: "oracles",
        folder: "deploy/program/oracles",
        allowed: "world ticket kvsvr queue access-client payment providers admin treasurer",
    },
    Crate {
        name: "shell",
        folder: "deploy/program/shell",
        allowed: "world ticket replica payment plan providers admin treasurer",
    },
    Crate {
        name: "monitor",
        folder: "deploy/program/monitor",
        allowed: "world ticket kvsvr queue access admin node shell",
    },
    Crate {
        name: "office",
        folder: "deploy/program/office",
        allowed: "world ticket kvsvr payment admin node monitor",
    },
    Crate {
        name: "desk",
        folder: "deploy/program/desk",
        allowed: "world ticket kvsvr access payment plan sheet finance admin treasurer node shell monitor office",
    },
    Crate {
        name: "treasury",
        folder: "deploy/program/treasury",
        allowed: "world ticket kvsvr queue access payment admin treasurer node shell",
    },
    Crate {
        name: "installer",
        folder: "deploy/program/installer",
        allowed: "world ticket replica access payment providers admin treasurer shell treasury",
    },
    Crate {
        name: "devcluster",
        folder: "deploy/program/devcluster",
        allowed: "world ticket replica kvsvr queue access-client access payment plan providers admin treasurer node \
                  oracles shell monitor treasury",
    },
    Crate {
        name: "bench",
        folder: "deploy/program/bench",
        allowed: "world ticket replica kvsvr queue access-client access payment plan providers admin treasurer node \
                  oracles shell treasury devcluster",
    },
    Crate {
        name: "hongbao",
        folder: "deploy/program/hongbao",
        allowed: "world commit ticket replica kvsvr queue access payment sheet plan providers finance \
                  admin treasurer node migrate shell monitor office desk treasury installer devcluster",
    },
    Crate {
        name: "sim",
        folder: "sim",
        allowed: "world ticket replica kvsvr queue access-client access payment plan providers finance admin treasurer node \
                  oracles shell treasury bench",
    },
    Crate { name: "tests", folder: "tests", allowed: "world queue admin treasurer" },
    Crate {
        name: "fuzz",
        folder: "tests/fuzz",
        allowed: "world ticket replica kvsvr queue access-client access payment plan admin treasurer node",
    },
    Crate { name: "tidy", folder: "tests/tidy", allowed: "" },
];

/// Libraries of the command line, and the only folders that may use them.
const SHELL: &[&str] = &["clap", "clap_complete", "comfy-table", "indicatif"];
const SHELL_FOLDERS: &[&str] = &[
    "deploy/program/shell",
    "deploy/program/devcluster",
    "deploy/program/bench",
    "deploy/program/hongbao",
    "sim",
    "tests",
];

/// Decision cores: no async, no input or output, no clock, no chance. Beginnings of paths.
const PURE: &[&str] = &[
    "base/world/src/net/auth_throttle.rs",
    "base/world/src/net/connections.rs",
    "base/world/src/net/fair_share.rs",
    "base/ticket/src/",
    "base/replica/src/members",
    "base/replica/src/identity/decide.rs",
    "base/replica/src/backlog.rs",
    "kvsvr/src/machine/",
    "kvsvr/src/lease/granted.rs",
    "kvsvr/src/lease/lessor",
    "kvsvr/src/auth/token.rs",
    "kvsvr/src/watch/subscriptions.rs",
    "kvsvr/src/watch/ring.rs",
    "kvsvr/src/watch/session",
    "queue/src/machine",
    "queue/src/lease",
    "access/src/shake.rs",
    "access/src/pacing.rs",
    "access/src/traffic.rs",
    "access/src/claim.rs",
    "access/src/claim/closing.rs",
    "payment/src/reconcile/follow/share.rs",
    "payment/src/reconcile/tail.rs",
    "access/src/lifecycle.rs",
    "access/src/ownership/views.rs",
    "access/src/ownership.rs",
    "access/src/overload.rs",
    "access/client/src/decide.rs",
    "access/client/src/kept.rs",
    "access/client/src/route.rs",
    "access/client/src/priority.rs",
    "payment/src/balance/",
    "payment/src/books",
    "payment/src/ledger.rs",
    "payment/finance/src/ledger/months.rs",
    "payment/plan/src/amend/assemble.rs",
    "payment/plan/src/amend/rest.rs",
    "deploy/program/node/src/event/amend/switch",
    "deploy/program/node/src/authority/instructed.rs",
    "deploy/program/desk/src/wish.rs",
    "payment/src/open/decide",
    "payment/src/payout/payer/schedule.rs",
    "payment/src/payout/payer/decide",
    "payment/src/payout/user_limit",
    "payment/src/payout/payer/gate.rs",
    "deploy/program/admin/src/backup/catalogue.rs",
    "deploy/program/admin/src/doctor/",
    "deploy/program/admin/src/site/",
    "deploy/program/admin/src/watch/judge",
    "payment/treasurer/src/lifecycle/launch/reuse.rs",
    "payment/treasurer/src/lifecycle/launch/rules.rs",
    "payment/treasurer/src/lifecycle/next",
    "payment/treasurer/src/release/payable.rs",
    "payment/treasurer/src/catch_up/statement.rs",
    "payment/treasurer/src/catch_up/work.rs",
    "payment/treasurer/src/gate.rs",
    "payment/treasurer/src/payout/rules",
    "payment/src/settle/check.rs",
    "payment/plan/src/capacity.rs",
    "payment/plan/src/capacity/demand.rs",
    "payment/plan/src/capacity/serial.rs",
    "deploy/program/oracles/src/invariants",
    "deploy/program/monitor/src/live/model",
    "deploy/program/admin/src/cluster/failover",
    "deploy/program/admin/src/cluster/health",
    "deploy/program/admin/src/cluster/placement",
    "deploy/program/admin/src/cluster/readiness.rs",
    "deploy/program/installer/src/plan",
    "deploy/program/installer/src/ssh/fitness.rs",
    "deploy/program/installer/src/kubernetes/fitness.rs",
    "deploy/program/node/src/process/listeners.rs",
    "deploy/program/node/src/event/steer",
    "deploy/program/node/src/span.rs",
    "sim/src/target.rs",
    "sim/src/schedule",
    "sim/src/history",
    "sim/src/oracle",
    "sim/src/drill",
];

/// Words that product code must not use below some paths.
struct Ban {
    below: &'static [&'static str],
    except: &'static [&'static str],
    words: &'static [&'static str],
    fix: &'static str,
}

const BANS: &[Ban] = &[
    Ban {
        below: &[""],
        except: SHELL_FOLDERS,
        words: &["ExitCode", "process::exit", "exit_code"],
        fix: "return an error: deploy/program/hongbao gives it a code",
    },
    Ban {
        below: &["access/src/"],
        except: &[],
        words: &["ticket::mint", "ticket::open::", "RecordSealer", "OpenKeyring", "BuildSecret"],
        fix: "access can neither mint nor open",
    },
    Ban {
        below: &["access/src/", "payment/src/"],
        except: &[],
        words: &[
            "kvsvr::server",
            "queue::server",
            "kvsvr::machine",
            "queue::machine",
            "replica::",
            "rocksdb::",
        ],
        fix: "use the api and client modules only",
    },
    Ban {
        below: &["deploy/", "sim/"],
        except: &[],
        words: &["reconcile::credit", "reconcile::release_run"],
        fix: "credit and release through the crate treasurer, whose steps pass the gate",
    },
    Ban { below: PURE, except: &[], words: &["tokio::", "async fn"], fix: "a decision core does not wait" },
    Ban {
        below: PURE,
        except: &[],
        words: &["std::fs"],
        fix: "files are read and published through world::disk",
    },
    Ban { below: PURE, except: &[], words: &["std::net"], fix: "a decision core does not talk" },
    Ban { below: PURE, except: &[], words: &["std::time::Instant", "SystemTime"], fix: "time is handed in" },
    Ban { below: PURE, except: &[], words: &["parking_lot"], fix: "a decision core has one owner" },
    Ban {
        below: PURE,
        except: &[],
        words: &["HashMap"],
        fix: "its order would leak into decisions: use BTreeMap",
    },
];

/// Words that no line may hold, comments included. Spelt in two parts, so that this file may name them.
const LEFTOVERS: &[&str] = &[concat!("FIX", "ME"), concat!("XX", "X"), concat!("allow(dead", "_code)")];

#[test]
fn product_code_names_nothing_that_is_banned_there() {
    let sources = files(".rs");
    let mut findings = Vec::new();
    for Ban { below, except, words, fix } in BANS {
        for place in *below {
            let mut found = sources.iter().filter(|(path, _)| path.starts_with(place)).peekable();
            if found.peek().is_none() {
                findings
                    .push(format!("{place}: no such file exists; correct the list in tests/tidy/main.rs"));
            }
            for (path, text) in found.filter(|(path, _)| !except.iter().any(|other| path.starts_with(other)))
            {
                for (at, line) in (1..).zip(split(path, text).0.lines()) {
                    let named = words.iter().filter(|word| code(line).contains(**word));
                    findings.extend(named.map(|word| format!("{path}:{at}: {word}; {fix}")));
                }
            }
        }
    }
    report("code names what it must not", &findings);
}

#[test]
fn every_file_has_a_head_and_no_leftovers_and_leaves_openraft_to_replica() {
    let mut findings = Vec::new();
    for (path, text) in files(".rs") {
        if !text.starts_with("//!") {
            findings.push(format!(
                "{path}: begin with `//!`: what it is, the invariant it keeps, what is not here"
            ));
        }
        for (at, line) in (1..).zip(text.lines()) {
            let left = LEFTOVERS.iter().filter(|word| line.contains(**word));
            findings.extend(left.map(|word| format!("{path}:{at}: {word} was left behind")));
        }
        let may_name = path.starts_with("base/replica/") || path.starts_with("tests/");
        if !may_name && (text.contains("openraft::") || text.contains("rocksdb::")) {
            findings.push(format!("{path}: openraft and RocksDB stay behind crate replica"));
        }
    }
    report("a file breaks a rule for all files", &findings);
}

/// Names in the sections of a manifest that end up in a program.
fn dependencies(manifest: &toml::Table) -> BTreeSet<String> {
    let sections = ["dependencies", "build-dependencies"];
    let tables = sections.iter().filter_map(|section| manifest.get(*section)?.as_table());
    tables.flat_map(toml::Table::keys).cloned().collect()
}

#[test]
fn manifests_name_only_the_allowed_edges() {
    let mut findings = Vec::new();
    for Crate { name, folder, allowed } in CRATES {
        let manifest = manifest(folder);
        let called = manifest["package"]["name"].as_str().expect("a name");
        if called != *name {
            findings.push(format!("{folder}: the package is {called}, this lint knows {name}"));
        }
        for dependency in dependencies(&manifest) {
            let is_ours = CRATES.iter().any(|ours| ours.name == dependency);
            if is_ours && !allowed.split(' ').any(|allowed| allowed == dependency) {
                findings.push(format!(
                    "{name} -> {dependency}: not in the graph of ARCHITECTURE.md; add a new edge there and to CRATES"
                ));
            }
            if SHELL.contains(&dependency.as_str()) && !SHELL_FOLDERS.contains(folder) {
                findings.push(format!(
                    "{name} -> {dependency}: the command line belongs to deploy/program/hongbao"
                ));
            }
        }
    }
    let workspace = manifest("");
    let members = workspace["workspace"]["members"].as_array().expect("members");
    let members: BTreeSet<&str> = members.iter().filter_map(toml::Value::as_str).collect();
    let ours: BTreeSet<&str> = CRATES.iter().map(|ours| ours.folder).collect();
    if members != ours {
        findings.push(format!("the workspace has members {members:?}, this lint knows {ours:?}"));
    }
    if manifest("access")["dependencies"]["ticket"].get("features").is_some() {
        findings.push("access: it must not enable `mint` or `open` of ticket".to_owned());
    }
    report("dependency edges", &findings);
}

/// Every node holds users' money and no means to make more: what mints stays with the planner.
#[test]
fn nodes_do_not_link_the_planner() {
    let mut linked = BTreeSet::from(["node".to_owned()]);
    // Each crate of the table stands behind those that it needs.
    for Crate { name, folder, .. } in CRATES.iter().rev() {
        if linked.contains(*name) {
            linked.extend(dependencies(&manifest(folder)));
        }
    }
    assert!(linked.len() > 5, "the lint followed no dependency: {linked:?}");
    assert!(!linked.contains("plan"), "node links {linked:?}: the planner has to stay out of it");
    assert!(
        !linked.contains("treasurer"),
        "node links {linked:?}: the treasurers' steps need finance's keys"
    );
    assert!(!linked.contains("hongbao"), "node links {linked:?}: the command line stands above it");
}

/// Otherwise a change to a help text would compile the simulator again.
#[test]
fn not_even_the_tests_of_the_simulator_use_the_command_line() {
    let manifest = manifest("sim");
    for name in ["hongbao", "devcluster", "bench"] {
        assert_eq!(manifest.get("dev-dependencies").and_then(|section| section.get(name)), None, "{name}");
    }
}

/// A node that sent the operators' token would hand it to whoever has broken into another one.
#[test]
fn nodes_call_each_other_without_a_token() {
    let sources = files(".rs");
    let ours = sources.iter().filter(|(path, _)| path.starts_with("deploy/program/node/src/"));
    let made = ours.flat_map(|(_, text)| text.split("Connected::").skip(1));
    let made: BTreeSet<_> = made.filter_map(|call| call.split('(').next()).collect();
    assert_eq!(made, BTreeSet::from(["without_token"]));
}

#[test]
fn a_test_plays_every_attacker_of_the_threat_model() {
    let sources = files(".rs");
    let tests = sources.iter().flat_map(|(path, text)| functions(split(path, text).1));
    let tests: BTreeSet<&str> = tests.map(|function| function.name).collect();
    let model =
        std::fs::read_to_string(root().join("docs/reference/threat-model.md")).expect("the threat model");
    // The last cell of a row names its tests.
    let cells =
        model.lines().filter_map(|line| line.strip_prefix('|')?.strip_suffix('|')?.rsplit('|').next());
    let mut findings = Vec::new();
    for cell in cells.map(str::trim).filter(|cell| *cell != "played by" && !cell.starts_with('-')) {
        let named: Vec<&str> = cell.split('`').skip(1).step_by(2).collect();
        if named.is_empty() {
            findings.push(format!("{cell:?} names no test"));
        }
        let missing = named.iter().filter(|name| !tests.contains(*name));
        findings.extend(missing.map(|name| format!("there is no test {name}")));
    }
    report("docs/reference/threat-model.md", &findings);
}
