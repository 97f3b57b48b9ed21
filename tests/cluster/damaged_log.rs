//! A node's log is corrupt, or has an entry that crashes every node: what an operator sees, and how to fix
//! it.
//!
//! Not here: which damage is repaired automatically, by hand, or only by a new disk
//! (`base/replica/src/engine/rocks/wal`).

use std::io::Write;
use std::path::Path;
use std::process::Command;

use tests::{Background, DevCluster, NODES, Ran, eventually, hongbao, path, program, run};

#[test]
fn garbage_at_the_end_of_a_log_is_refused_looked_at_and_trimmed() {
    let mut cluster = DevCluster::up();
    for number in 0..30 {
        cluster.etcdctl("a1", &format!("put kept/{number:02} v")).expect(0);
    }
    cluster.kill("c1");
    let dir = cluster.data_dir("c1");
    let log = |command: &str, words: &[&str]| -> Ran {
        hongbao(&[&["kv", "log", command, path(&dir), "-o", "json"][..], words].concat())
    };
    assert_eq!(log("inspect", &[]).expect(0).json()["sound"], true);
    let files = std::fs::read_dir(dir.join("log-db")).expect("a log").flatten().map(|file| file.path());
    let wal = files.filter(|file| file.extension().is_some_and(|end| end == "log")).max().expect("a WAL");
    // The header of a record of 200 bytes, and other bytes than its check says.
    let record = [&[1_u8, 2, 3, 4, 200, 0, 1][..], &[9; 200]].concat();
    let length = || std::fs::metadata(&wal).expect("there").len();
    let sound = length();
    assert!(sound % (32 << 10) + 207 < 32 << 10, "a record of this length needs another block");
    let mut file = std::fs::OpenOptions::new().append(true).open(&wal).expect("writable");
    file.write_all(&record).expect("written");
    run(&mut cluster.serve("c1")).says(8, &["kv log trim", "kv member replace"]);
    let looked = log("inspect", &[]).expect(8).json();
    let files = looked["files"].as_array().expect("files");
    let damage = files.iter().find_map(|file| file["damage"].as_object()).expect("damage");
    assert_eq!(damage["from"], sound, "{looked}");
    log("trim", &[]).says(7, &["--yes"]);
    let tried = log("trim", &["--yes", "--dry-run"]).expect(0).json();
    assert_eq!(tried["cuts"][0]["cut_bytes"], 207, "{tried}");
    assert_eq!(length(), sound + 207, "a refusal and a dry run change nothing");
    let trimmed = log("trim", &["--yes"]).expect(0).json();
    assert_eq!(trimmed["cuts"][0]["cut_bytes"], 207, "{trimmed}");
    let again = log("trim", &["--yes"]).expect(0).json();
    assert_eq!(again["cuts"].as_array().map(Vec::len), Some(0), "{again}");
    cluster.up_again();
    let kept = cluster.etcdctl("c1", "get kept/ --prefix --keys-only").expect(0).out;
    assert_eq!(kept.split_whitespace().count(), 30, "{kept}");
    log("trim", &["--yes"]).says(4, &["stop the node"]);
    // What is being written looks torn.
    log("inspect", &[]).expect(4);
}

#[test]
fn an_entry_is_skipped_on_all_members_alike_by_one_command() {
    let mut cluster = DevCluster::up();
    for key in ["good", "bad"] {
        cluster.etcdctl("a1", &format!("put {key} v")).expect(0);
    }
    // A read waits until this member has applied both.
    cluster.etcdctl("a1", "get bad").says(0, &["bad"]);
    let status = cluster.etcdctl("a1", "endpoint status -w json").expect(0).json();
    let index = status[0]["Status"]["raftAppliedIndex"].to_string();
    cluster.kill("a1");
    cluster.run(&format!("kv log skip a1 g0 {index} --reason test --yes")).says(4, &["b1 is running"]);
    NODES[1..].iter().for_each(|node| cluster.kill(node));
    cluster.run("kv log skip a1 g7 1 --reason test").says(3, &["no group g7"]);
    let [file, stale] = ["cluster.toml", "stale.toml"].map(|name| Path::new(cluster.dir()).join(name));
    std::fs::copy(&file, &stale).expect("copied");
    let skip = |more: &str| cluster.run(&format!("kv log skip a1 0 {index} --reason test{more}"));
    skip("").says(7, &["would be skipped"]);
    skip(" --yes").says(0, &["[[skipped]]", "other machines"]);
    assert_eq!(skip(" --yes -o json").expect(0).json()["changed"], false);

    // c1 has not got the lines. The others refuse it, and go on.
    let serve = |file: &Path, node: &str| {
        let mut serve = Command::new(program());
        serve.args(["serve", "--node", node, "--cluster", path(file)]);
        serve
    };
    let running = [(&file, "a1"), (&file, "b1"), (&stale, "c1")]
        .map(|(file, node)| Background::start(&mut serve(file, node)));
    eventually("a1 refuses c1", || {
        let said = cluster.run("status -o json");
        said.out.contains("different [[skipped]] entries").then_some(())
    });
    eventually("the two serve", || (cluster.etcdctl("a1", "put later v").code == 0).then_some(()));
    cluster.etcdctl("b1", "del later").expect(0);
    drop(running);
    run(&mut serve(&stale, "a1")).says(7, &["has skipped entry", "cluster.toml does not list"]);

    cluster.up_again();
    let kept = cluster.etcdctl("c1", "get  --prefix --keys-only").expect(0).out;
    assert_eq!(kept.trim(), "good");
}

#[test]
fn a_disk_that_has_applied_an_entry_does_not_start_beside_those_that_skip_it() {
    let cluster = DevCluster::up();
    cluster.etcdctl("a1", "put bad v").expect(0);
    cluster.etcdctl("c1", "get bad").says(0, &["bad"]);
    let status = cluster.etcdctl("c1", "endpoint status -w json").expect(0).json();
    let index = status[0]["Status"]["raftAppliedIndex"].to_string();
    cluster.kill("c1");
    // In good order: their states are on their disks.
    cluster.run("dev down").expect(0);
    let skip = |node: &str| cluster.run(&format!("kv log skip {node} 0 {index} --reason test --yes"));
    skip("a1").says(7, &["was applied on this node"]);
    skip("c1").expect(0);
    run(&mut cluster.serve("a1")).says(7, &["has applied entry", "kv member replace a1"]);
}
