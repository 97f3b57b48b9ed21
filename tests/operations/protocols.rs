//! The protocol files, as those who write a client in another language compile them. Our own build does without protoc.

use std::path::{Path, PathBuf};
use std::process::Command;

use tests::{here, run};

/// Folders that hold none of our sources.
const FOREIGN: [&str; 4] = ["target", "node_modules", ".git", ".cache"];

fn protocol_files(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in dir.read_dir().expect("a readable folder") {
        let entry = entry.expect("a readable entry");
        let path = entry.path();
        if entry.file_type().expect("a type").is_dir() && !FOREIGN.iter().any(|name| path.ends_with(name)) {
            found.extend(protocol_files(&path));
        } else if path.extension().is_some_and(|extension| extension == "proto") {
            found.push(path);
        }
    }
    found
}

#[test]
fn protoc_compiles_every_protocol_file() {
    let root = here().join("..").canonicalize().expect("the checkout");
    let files = protocol_files(&root);
    assert!(files.contains(&root.join("queue/proto/queue.proto")), "{files:?}");
    for file in files {
        let own =
            file.ancestors().find(|folder| folder.ends_with("proto")).expect("it lies in a folder `proto`");
        let mut protoc = Command::new("protoc");
        protoc.arg("-I").arg(own).arg("-I").arg(root.join("base/world/proto"));
        run(protoc.args(["-o", "/dev/null"]).arg(&file)).expect(0);
    }
}
