//! dpkg removes and purges the package in a scratch root.
//!
//! The package is unpacked but not configured there, because `postinst` would add a user to this machine.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::Command;

use tests::{Ran, path, run};

use super::{read, small_package};

const PRECIOUS: [&str; 2] = ["var/lib/hongbao/a1/member.json", "etc/hongbao/identity"];
const NODE_LINK: &str = "etc/systemd/system/multi-user.target.wants/hongbao@a1.service";
const OTHER_LINK: &str = "etc/systemd/system/multi-user.target.wants/hongbao-probe.service";

/// A machine on which node a1 has run and is enabled.
struct ScratchRoot(tempfile::TempDir);

impl ScratchRoot {
    fn new() -> ScratchRoot {
        let root = ScratchRoot(tempfile::tempdir().expect("tempdir"));
        fs::write(root.make_room("var/lib/dpkg/status"), "").expect("written");
        root.dpkg(&["--unpack", path(&small_package(root.0.path()))]);
        for file in PRECIOUS {
            fs::write(root.make_room(file), file).expect("written");
        }
        for link in [NODE_LINK, OTHER_LINK] {
            symlink("/usr/lib/systemd/system/any.service", root.make_room(link)).expect("linked");
        }
        assert!(root.has("usr/bin/hongbao"));
        root
    }

    /// Creates the folder of a file, and returns the file's path.
    fn make_room(&self, file: &str) -> PathBuf {
        let file = self.0.path().join(file);
        fs::create_dir_all(file.parent().expect("a folder")).expect("created");
        file
    }

    fn dpkg(&self, words: &[&str]) -> Ran {
        let root = path(self.0.path());
        let mut dpkg = Command::new("dpkg");
        dpkg.args([format!("--root={root}"), format!("--log={root}/dpkg.log")]);
        run(dpkg.arg("--force-script-chrootless,not-root,bad-path").args(words)).expect(0)
    }

    fn has(&self, file: &str) -> bool {
        self.0.path().join(file).symlink_metadata().is_ok()
    }
}

#[test]
fn a_purge_disables_the_nodes_and_says_that_it_keeps_data_and_keys() {
    let root = ScratchRoot::new();
    root.dpkg(&["--remove", "hongbao"]);
    assert!(!root.has("usr/bin/hongbao"));
    assert!(root.has(NODE_LINK), "a removal keeps the node enabled for the next installation");

    let told = root.dpkg(&["--purge", "hongbao"]).err;
    assert!(!root.has(NODE_LINK));
    assert!(root.has(OTHER_LINK));
    for file in PRECIOUS {
        assert_eq!(read(&root.0.path().join(file)), file);
    }
    assert!(told.contains("kept /var/lib/hongbao"), "{told}");
    assert!(told.contains("kept /etc/hongbao"), "{told}");
}
