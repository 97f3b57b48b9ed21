//! The instructions in `docs/audit` work on a current build: Python and OpenSSL check it without hongbao.

use std::path::Path;
use std::process::Command;

use tests::event::small_build;
use tests::run;

/// Alters a bit of a file, and puts it back when `check` is done.
fn altered(file: &Path, at: usize, check: impl FnOnce()) {
    let sound = std::fs::read(file).expect("readable");
    let mut altered = sound.clone();
    altered[at] ^= 1;
    std::fs::write(file, altered).expect("written");
    check();
    std::fs::write(file, sound).expect("written");
}

#[test]
fn python_opens_every_packet_and_finds_what_was_altered() {
    let dir = tempfile::tempdir().expect("tempdir");
    let build = small_build(dir.path(), "gala", &[]);
    let script = tests::here().join("../docs/audit/check_build.py");
    let check = || run(Command::new("/usr/bin/python3").arg(&script).arg(&build));
    assert_eq!(check().expect(0).out, "3000 packets worth 6000.00 yuan: signed, genuine, as ordered\n");
    let budget = std::fs::read_to_string(build.join("budget.csv")).expect("readable");
    let money = budget.find("6000.00").expect("the order's money");
    for (file, at, wanted) in [
        ("files/000000.hbt", 64 + 10, "file 0, record 0: not genuine"),
        ("manifest.json", 20, "not signed by keys/sign.pub"),
        ("budget.csv", money, "in the budget (3000, 700000)"),
    ] {
        altered(&build.join(file), at, || drop(check().says(1, &[wanted])));
    }
}

#[test]
fn openssl_verifies_the_signature_as_the_page_says() {
    let dir = tempfile::tempdir().expect("tempdir");
    let build = small_build(dir.path(), "gala", &[]);
    let page = std::fs::read_to_string(tests::here().join("../docs/audit/README.md")).expect("the page");
    let commands: String = page.split("```").filter_map(|part| part.strip_prefix("sh\n")).collect();
    assert!(commands.contains("-verify"), "{commands}");
    assert!(commands.contains("-pubout"), "{commands}");
    let follow = || {
        let mut shell = Command::new("sh");
        run(shell.args(["-e", "-c", &commands]).env("BUILD", &build).current_dir(dir.path()))
    };
    follow().expect(0);
    altered(&build.join("manifest.json"), 20, || assert_ne!(follow().code, 0));
}
