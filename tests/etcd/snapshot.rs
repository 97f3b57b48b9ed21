//! Takes a snapshot of the etcd clients' keys, and starts a new cluster from it.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use serde_json::Value;
use tests::{DevCluster, NODES, free_base_port, hongbao, path};

fn cluster_id(cluster: &DevCluster) -> Value {
    cluster.etcdctl("a1", "get none -w json").expect(0).json()["header"]["cluster_id"].clone()
}

#[test]
fn a_restored_cluster_holds_what_was_saved_goes_on_from_there_and_is_another_cluster() {
    let home = tempfile::tempdir().expect("a directory");
    let file = home.path().join("kv.snapshot");
    let old = DevCluster::up();
    for number in 0..50 {
        old.etcdctl("a1", &format!("put k/{number:02} v{number}")).expect(0);
    }
    old.etcdctl("b1", "put k/00 changed").expect(0);
    old.etcdctl("b1", "del k/49").expect(0);
    old.etcdctl("c1", "lease grant 600").expect(0);
    let saved = old.json(&format!("kv snapshot save {}", path(&file)));
    assert_eq!(saved["revision"], 53, "{saved}");
    assert_eq!(file.metadata().expect("it is there").mode() & 0o777, 0o600);
    old.etcdctl("a1", "put k/later x").expect(0);

    let into = tempfile::tempdir().expect("a directory");
    let port = free_base_port().to_string();
    let restore =
        ["kv", "snapshot", "restore", path(&file), "--dir", path(into.path()), "--base-port", &port];
    let restored = hongbao(&[&restore[..], &["-o", "json"]].concat()).expect(0).json();
    assert_eq!(restored["disks"].as_array().map(Vec::len), Some(3), "{restored}");
    let new = DevCluster::up_in(into, &[]);
    assert_ne!(cluster_id(&old), cluster_id(&new), "a restored cluster is taken for the one it came from");
    for node in NODES {
        let keys = new.etcdctl(node, "get k/ --prefix --keys-only").expect(0).out;
        assert_eq!(keys.split_whitespace().count(), 49, "{node}: {keys}");
        assert_eq!(new.etcdctl(node, "get k/00 --print-value-only").expect(0).out, "changed\n");
        let before = new.etcdctl(node, "get k/00 --rev=51 --print-value-only").expect(0).out;
        assert_eq!(before, "v0\n", "its history came along");
        assert_eq!(new.etcdctl(node, "get k/later").expect(0).out, "");
    }
    let leases = new.etcdctl("b1", "lease list").expect(0).out;
    assert!(leases.contains("found 1 leases"), "{leases}");
    let put = new.etcdctl("c1", "put k/new y -w json").expect(0).json();
    assert_eq!(put["header"]["revision"], 54, "{put}");
    assert_eq!(old.etcdctl("a1", "get k/new").expect(0).out, "");
    // What etcd's own command line saves is the same file. The zone has applied what it reads.
    assert_eq!(new.etcdctl("b1", "get k/new --print-value-only").expect(0).out, "y\n");
    let theirs = home.path().join("theirs");
    new.etcdctl("b1", &format!("snapshot save {}", path(&theirs))).expect(0);
    let status = hongbao(&["kv", "snapshot", "status", path(&theirs), "-o", "json"]).expect(0).json();
    assert_eq!(status["revision"], 54, "{status}");
}

#[test]
fn only_root_saves_an_altered_file_is_refused_and_nothing_is_overwritten() {
    let home = tempfile::tempdir().expect("a directory");
    let file = home.path().join("kv.snapshot");
    let cluster = DevCluster::up();
    cluster.etcdctl("a1", "put k v").expect(0);
    for line in ["user add root:secret", "user grant-role root root", "auth enable"] {
        cluster.etcdctl("a1", line).expect(0);
    }
    let save = format!("kv snapshot save {}", path(&file));
    cluster.run(&save).says(5, &["--user"]);
    cluster.run(&format!("{save} --user root:wrong")).expect(5);
    assert!(!file.exists());
    cluster.run(&format!("{save} --user root:secret")).expect(0);
    let into = home.path().join("new");
    let port = free_base_port().to_string();
    let restore = |file: &Path, into: &Path| {
        hongbao(&["kv", "snapshot", "restore", path(file), "--dir", path(into), "--base-port", &port])
    };
    let whole = std::fs::read(&file).expect("readable");
    let altered = home.path().join("altered");
    let mut flipped = whole.clone();
    flipped[40] ^= 1;
    for (bytes, why) in [(&whole[..whole.len() - 100], "cut off"), (&flipped[..], "digest")] {
        std::fs::write(&altered, bytes).expect("written");
        restore(&altered, &into).says(8, &[why, path(&altered)]);
        assert!(!into.exists(), "something was written for a file that is {why}");
        hongbao(&["kv", "snapshot", "status", path(&altered)]).expect(8);
    }
    restore(&home.path().join("missing"), &into).expect(3);
    std::fs::create_dir(&into).expect("made");
    std::fs::write(into.join("mine"), "kept").expect("written");
    restore(&file, &into).says(4, &["is not empty"]);
    assert_eq!(std::fs::read_to_string(into.join("mine")).expect("there"), "kept");
    std::fs::remove_file(into.join("mine")).expect("removed");
    // Nodes and settings of another description; secrets stay where they are.
    let described = Path::new(cluster.dir()).join("cluster.toml");
    let words =
        ["kv", "snapshot", "restore", path(&file), "--dir", path(&into), "--cluster", path(&described)];
    let restored = hongbao(&[&words[..], &["-o", "json"]].concat()).expect(0).json();
    let text = std::fs::read_to_string(into.join("cluster.toml")).expect("there");
    let old = std::fs::read_to_string(&described).expect("there");
    assert!(text.contains(restored["cluster_id"].as_str().expect("an id")), "{text}");
    assert!(!old.contains(restored["cluster_id"].as_str().expect("an id")), "{old}");
    assert!(into.join("b1/member.json").exists());
    assert!(into.join("c1/log-db").is_dir());
}
