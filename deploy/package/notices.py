#!/usr/bin/env python3
"""Prints the licence notices of every library that is linked into the programs: notices.py ZIG_FOLDER

The notices are the licence files in each crate's source. That includes those of C and C++ code that a crate bundles,
such as RocksDB. A crate without such a file is listed with its authors under Apache-2.0, MIT or MPL-2.0, if it offers
one. Any other crate is an error, so that no package lacks a notice. The libraries that Zig adds as it links follow
at the end.
"""

import json
import re
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
NOTICE_NAME = re.compile(r"(licen[cs]e|copying|copyright|notice|unlicense)([-_.].*)?", re.IGNORECASE)
SOURCE_ENDINGS = {".rs", ".c", ".h", ".py", ".sh", ".toml", ".yml", ".tpl", ".go"}
# librocksdb-sys bundles Snappy, which this build leaves out. RocksDB and its range tree offer the GPL or Apache-2.0,
# and we take Apache-2.0.
NOT_APPLICABLE = {"librocksdb-sys": re.compile(r"snappy/.*|rocksdb/COPYING|.*/COPYING\.A?GPLv\d")}
# What Zig links statically, with the file of its notice in Zig's folder. The programs load the system's glibc.
TOOLCHAIN = {
    "libc++, LLVM's C++ library": "lib/libcxx/LICENSE.TXT",
    "libc++abi, LLVM's C++ runtime": "lib/libcxxabi/LICENSE.TXT",
    "libunwind, LLVM's unwinder": "lib/libunwind/LICENSE.TXT",
    "compiler_rt, Zig's runtime": "LICENSE",
    "musl, from which Zig's runtime has its mathematical functions": "lib/libc/musl/COPYRIGHT",
}
RULE = "=" * 100


@dataclass(frozen=True)
class Crate:
    name: str
    version: str
    licence: str
    authors: list[str]
    repository: str
    folder: Path


def run(*command: str) -> str:
    return subprocess.run(command, cwd=ROOT, check=True, stdout=subprocess.PIPE, text=True).stdout


def linked_crates() -> list[Crate]:
    """Returns the published crates in the programs, without those that only run while these are compiled."""
    programs = ["--package=hongbao", "--package=sim"]
    tree = run("cargo", "tree", "--locked", *programs, "--edges=normal,no-proc-macro", "--prefix=none")
    linked = {tuple(line.split()[:2]) for line in tree.splitlines()}
    host = run("rustc", "--print=host-tuple").strip()
    metadata = json.loads(run("cargo", "metadata", "--locked", "--format-version=1", f"--filter-platform={host}"))
    return [
        Crate(
            name=package["name"],
            version=package["version"],
            licence=package["license"] or "see its files",
            authors=package["authors"],
            repository=package["repository"] or "",
            folder=Path(package["manifest_path"]).parent,
        )
        for package in metadata["packages"]
        if package["source"] and (package["name"], f"v{package['version']}") in linked
    ]


def notices(crate: Crate) -> dict[str, str]:
    """Returns the texts of a crate's notices, by the name of their file."""
    found = {}
    left_out = NOT_APPLICABLE.get(crate.name)
    for path in sorted(crate.folder.rglob("*")):
        name = str(path.relative_to(crate.folder))
        is_notice = NOTICE_NAME.fullmatch(path.name) and path.is_file() and path.suffix not in SOURCE_ENDINGS
        if is_notice and not (left_out and left_out.fullmatch(name)):
            found[name] = path.read_text(encoding="utf-8", errors="replace").strip()
    return found


def standard_notice(crate: Crate, known: list[str]) -> str:
    """Returns the standard text of the licence that a crate without a licence file names."""
    if " AND " not in crate.licence:
        if "Apache-2.0" in crate.licence:
            return (ROOT / "LICENSE").read_text(encoding="utf-8").strip()
        if "MIT" in crate.licence:
            # The MIT licence without a copyright line, as many crates ship it.
            return next(text for text in known if text.startswith("Permission is hereby granted, free of charge"))
        if crate.licence == "MPL-2.0":
            return Path(__file__).with_name("MPL-2.0.txt").read_text(encoding="utf-8").strip()
    sys.exit(f"{crate.name} {crate.version} has no licence file; add its licence, {crate.licence}, to {__file__}")


def main() -> None:
    crates = [(crate, notices(crate)) for crate in linked_crates()]
    known = [text for _, texts in crates for text in texts.values()]
    users_of_text: dict[str, list[str]] = {}
    for crate, texts in crates:
        title = f"{crate.name} {crate.version} ({crate.licence}) {crate.repository}".strip()
        for name, text in texts.items():
            users_of_text.setdefault(text, []).append(f"{title}: {name}")
        if not texts:
            authors = ", ".join(crate.authors) or "its authors"
            users_of_text.setdefault(standard_notice(crate, known), []).append(f"{title}: copyright {authors}")
    for library, name in TOOLCHAIN.items():
        text = (Path(sys.argv[1]) / name).read_text(encoding="utf-8").strip()
        users_of_text.setdefault(text, []).append(library)
    print("hongbao contains the libraries below. Each notice follows the list of the libraries that it belongs to.")
    print("The notices of Rust's standard library are in rust-library-notices.html.")
    for text, users in users_of_text.items():
        print(f"\n{RULE}", *users, RULE, text, sep="\n")


if __name__ == "__main__":
    main()
