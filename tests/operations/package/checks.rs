//! The checks of the archive's symbols and links, each on its own, and the toolchain that satisfies the first.

use std::fs;
use std::path::Path;
use std::process::Command;

use tests::{Ran, here, run};

use super::{OLD_ENOUGH, TOO_NEW, program_calling};

fn check(script: &str, target: &Path) -> Ran {
    run(Command::new(here().join("../deploy/package").join(script)).arg(target))
}

fn check_symbols(function: &str, options: &[&str]) -> Ran {
    let dir = tempfile::tempdir().expect("tempdir");
    let program = dir.path().join("program");
    program_calling(function, &program, options);
    check("symbols.sh", &program)
}

/// Checks a folder whose page manual/page.md has this text.
fn check_links(text: &str) -> Ran {
    let dir = tempfile::tempdir().expect("tempdir");
    let root = dir.path().join("hongbao");
    fs::create_dir_all(root.join("manual")).expect("created");
    for (file, text) in [("manual/page.md", text), ("a b.proto", ""), ("../outside.md", "")] {
        fs::write(root.join(file), text).expect("written");
    }
    check("links.py", &root)
}

#[test]
fn symbols_of_glibc_2_28_pass_and_a_later_one_is_named() {
    check_symbols(OLD_ENOUGH, &[]).expect(0);
    check_symbols(TOO_NEW, &[]).says(1, &["GLIBC_2.29, for getcpu", "make package"]);
}

#[test]
fn a_program_that_loads_the_cpp_library_is_refused() {
    check_symbols(OLD_ENOUGH, &["-Wl,--no-as-needed", "-lstdc++"]).says(1, &["the library libstdc++.so.6"]);
}

#[test]
fn a_file_that_is_no_program_does_not_pass_for_lack_of_symbols() {
    check("symbols.sh", &here().join("Cargo.toml")).expect(1);
}

#[test]
fn links_within_the_archive_addresses_and_code_pass() {
    check_links(
        "[a](../a%20b.proto) [b](page.md#top) [c](#top) [d](../manual) [e](https://example.org/gone.md)\n\
         `[f](gone)`\n```js\ncalls[0](gone)\n```\n",
    )
    .expect(0);
}

#[test]
fn each_form_of_a_dead_link_is_named_with_its_line() {
    let text =
        "```\ncode\n```\n[`a`](gone.rs#top)\n<img src=\"gone.webp\">\n[b]: gone.txt\n[c](../../outside.md)\n";
    let places = ["manual/page.md:4: gone.rs#top", ":5: gone.webp", ":6: gone.txt", ":7: ../../outside.md"];
    check_links(text).says(1, &places);
}

#[test]
fn a_folder_without_pages_does_not_pass_for_lack_of_links() {
    let dir = tempfile::tempdir().expect("tempdir");
    check("links.py", dir.path()).says(1, &["has no pages"]);
}

/// Waiting on a condition variable is what binds RocksDB to a recent C++ library under the system's compiler.
const WAITER: &str = r#"#include <chrono>
#include <condition_variable>
#include <stdexcept>
extern "C" int wait_and_catch() {
  std::mutex mutex;
  std::unique_lock<std::mutex> lock(mutex);
  std::condition_variable().wait_for(lock, std::chrono::milliseconds(1));
  try { throw std::runtime_error("x"); } catch (const std::exception& error) { return error.what()[0]; }
}"#;
const CALLER: &str = r#"unsafe extern "C" { safe fn wait_and_catch() -> i32; }
fn main() {
    assert_eq!(wait_and_catch(), 120);
    assert!(std::panic::catch_unwind(|| panic!()).is_err());
}"#;

#[test]
#[ignore = "long: compiles RocksDB and the C++ library once"]
fn the_release_toolchain_links_rust_and_cpp_for_the_old_glibc_with_its_fast_copies() {
    let dir = tempfile::tempdir().expect("tempdir");
    fs::write(dir.path().join("waiter.cc"), WAITER).expect("written");
    fs::write(dir.path().join("caller.rs"), CALLER).expect("written");
    let lines = r#""$CXX" -O2 -c waiter.cc && ar crs libwaiter.a waiter.o
        rustc -O -C linker="$CC" -L . -l static=waiter -l stdc++ caller.rs
        ./caller
        nm --undefined-only caller"#;
    let mut build = Command::new(here().join("../deploy/setup/portable.sh"));
    let imports = run(build.args(["sh", "-ec", lines]).current_dir(dir.path())).expect(0).out;
    check("symbols.sh", &dir.path().join("caller")).expect(0);
    // Zig's runtime has these too, but only glibc's use the processor's widest instructions.
    for function in ["memcpy", "memmove", "memset"] {
        assert!(imports.contains(function), "{function} does not come from glibc");
    }
}
