//! The last step of `make package`, with stand-ins for the programs.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use tests::{Ran, here, run};

use super::{OLD_ENOUGH, TOO_NEW, program_calling, read};

/// The files that users need, at the paths that the manual shows.
const NEEDED: [&str; 16] = [
    "access/client/proto/link.proto",
    "access/js/hongbao.js",
    "access/js/package.json",
    "base/world/proto/mux.proto",
    "bin/hongbao-sim",
    "deploy/alerts/hongbao.yml",
    "deploy/login/login.py",
    "deploy/nginx/hongbao.conf",
    "docs/operating/install.md",
    "kvsvr/proto/kvsvr.proto",
    "queue/proto/queue.proto",
    "share/doc/hongbao/third-party-notices.txt",
    "share/hongbao/alerts/hongbao.yml",
    "share/hongbao/events/trial/budget.csv",
    "share/hongbao/grafana/hongbao.json",
    "tests/page/login/local_wechat.py",
];

/// A folder with both programs, and with `out` for the packages.
struct Build(tempfile::TempDir);

impl Build {
    fn whose_simulator_calls(function: &str) -> Build {
        let build = Build(tempfile::tempdir().expect("tempdir"));
        program_calling(OLD_ENOUGH, &build.file("hongbao"), &[]);
        program_calling(function, &build.file("hongbao-sim"), &[]);
        fs::create_dir(build.file("out")).expect("created");
        build
    }

    fn file(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn packaging(&self) -> Command {
        let mut command = Command::new(here().join("../deploy/package/package.sh"));
        command.arg(self.file("hongbao")).arg(self.file("out"));
        command
    }

    /// Packages as if git did not track one of the checkout's files.
    fn package_without(&self, file: &str) -> Ran {
        let git = |words: &[&str]| {
            let mut git = Command::new("git");
            git.args(words).current_dir(here().join(".."));
            git
        };
        let index =
            run(&mut git(&["rev-parse", "--path-format=absolute", "--git-path", "index"])).expect(0).out;
        let copy = self.file("index");
        fs::copy(index.trim(), &copy).expect("copied");
        run(git(&["update-index", "--force-remove", file]).env("GIT_INDEX_FILE", &copy)).expect(0);
        run(self.packaging().env("GIT_INDEX_FILE", &copy))
    }

    /// Returns a PATH with every program of this one but dpkg's.
    fn path_without_dpkg(&self) -> PathBuf {
        let bin = self.file("bin");
        fs::create_dir(&bin).expect("created");
        let path = std::env::var_os("PATH").expect("a PATH");
        let folders = std::env::split_paths(&path).filter_map(|folder| fs::read_dir(folder).ok());
        for program in folders.flatten().flatten() {
            let link = bin.join(program.file_name());
            if !program.file_name().to_string_lossy().starts_with("dpkg") && !link.is_symlink() {
                symlink(program.path(), link).expect("linked");
            }
        }
        bin
    }

    fn shell(&self, lines: &str) -> String {
        run(Command::new("sh").args(["-ec", lines]).current_dir(self.file("out"))).expect(0).out
    }
}

#[test]
fn without_dpkg_the_archive_is_written_with_the_client_the_protocols_and_the_samples() {
    let build = Build::whose_simulator_calls(OLD_ENOUGH);
    let said = run(build.packaging().env("PATH", build.path_without_dpkg())).expect(0).err;
    assert!(said.contains("left out hongbao.deb"), "{said}");
    build.shell("sha256sum --check SHA256SUMS; tar -xf hongbao-*-linux-*.tar.gz; hongbao/bin/hongbao");
    let unpacked = build.file("out/hongbao");
    for file in NEEDED {
        assert!(unpacked.join(file).is_file(), "{file} is missing");
    }
    assert_eq!(build.shell("find hongbao -name '*.tar.*'"), "", "the data of tests is shipped");
}

#[test]
fn with_dpkg_the_debian_package_has_the_same_files_and_needs_no_newer_library() {
    let build = Build::whose_simulator_calls(OLD_ENOUGH);
    run(&mut build.packaging()).expect(0);
    assert!(read(&build.file("out/SHA256SUMS")).contains("  hongbao.deb\n"));
    build.shell(
        "sha256sum --check SHA256SUMS; tar -xf hongbao-*-linux-*.tar.gz; dpkg-deb --extract hongbao.deb .
        diff -r usr/bin hongbao/bin; diff -r usr/share hongbao/share",
    );
    assert_eq!(build.shell("dpkg-deb --field hongbao.deb Depends"), "libc6 (>= 2.28), passwd, age\n");
}

#[test]
fn nothing_is_written_if_one_program_needs_a_newer_glibc() {
    let build = Build::whose_simulator_calls(TOO_NEW);
    run(&mut build.packaging()).says(1, &["hongbao-sim would not start", TOO_NEW]);
    assert!(is_empty(&build.file("out")));
}

#[test]
fn nothing_is_written_if_a_page_links_to_a_file_that_git_does_not_track() {
    let build = Build::whose_simulator_calls(OLD_ENOUGH);
    build
        .package_without("queue/proto/queue.proto")
        .says(1, &["kv-and-queue.md:", "queue/proto/queue.proto"]);
    assert!(is_empty(&build.file("out")));
}

fn is_empty(folder: &Path) -> bool {
    fs::read_dir(folder).expect("a folder").next().is_none()
}
