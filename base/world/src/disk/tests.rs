//! Publishing, reading and permissions on a real file system.

use std::io::Read;

use super::*;

#[test]
fn a_limit_holds_also_for_a_source_without_an_end() {
    let endless = Path::new("/dev/zero");
    for read in [RealDisk.read(endless), RealDisk.read_at_most(endless, 9), read_at_most(&b"abc"[..], 2)] {
        assert_eq!(read.map(drop).expect_err("too large").kind(), io::ErrorKind::FileTooLarge);
    }
    assert_eq!(read_at_most(&b"abc"[..], 3).expect("at the limit"), b"abc");
}

#[test]
fn a_file_is_published_whole_or_keeps_its_old_content_and_leaves_no_partial() {
    let dir = tempfile::tempdir().expect("tempdir");
    let path = dir.path().join("file");
    let check = |content: &[u8]| {
        assert_eq!(RealDisk.read(&path).expect("read"), content);
        assert_eq!(RealDisk.list(dir.path()).expect("list"), vec!["file"]);
    };
    RealDisk.publish(&path, b"one").expect("publish");
    RealDisk.publish(&path, b"two").expect("publish again");
    check(b"two");
    let failed = publish_with(&path, |file| {
        file.write_all(b"new")?;
        Err(io::Error::other("the disk is full"))
    });
    assert!(failed.is_err());
    check(b"two");
    let mut draft = RealDisk.draft(&path).expect("begun");
    draft.append(b"half").expect("written");
    drop(draft);
    check(b"two");
}

#[test]
fn a_batch_waits_for_its_flush_and_leaves_only_whole_files() {
    let dir = tempfile::tempdir().expect("tempdir");
    let folder = dir.path().join("new");
    let mut batch = FileBatch::new(&RealDisk);
    for name in ["one", "two"] {
        batch.add(folder.join(name), name.into()).expect("added");
    }
    assert!(RealDisk.list(&folder).expect("list").is_empty());
    batch.flush().expect("written");
    assert_eq!(RealDisk.list(&folder).expect("list"), ["one", "two"]);
    assert_eq!(RealDisk.read(&folder.join("two")).expect("read"), b"two");
}

#[test]
fn a_full_disk_is_named_with_its_folder() {
    let dir = tempfile::tempdir().expect("tempdir");
    let written = publish_with(&dir.path().join("file"), |_| Err(rustix::io::Errno::NOSPC.into()));
    let error = written.expect_err("no space");
    assert!(is_full(&error));
    assert!(error.to_string().contains(&format!("{} is full", dir.path().display())), "{error}");
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).expect("metadata").permissions().mode() & 0o777
}

fn open_to_all(path: &Path) {
    fs::write(path, b"seen by all").expect("write");
    fs::set_permissions(path, fs::Permissions::from_mode(0o666)).expect("open");
}

#[test]
fn what_is_made_is_its_owners_alone_even_over_an_old_file() {
    let dir = tempfile::tempdir().expect("tempdir");
    let below = dir.path().join("a/b");
    RealDisk.create_dir_all(&below).expect("made");
    let path = below.join("key");
    open_to_all(&path);
    // Who has opened the partial file of a killed run must not see what comes next.
    open_to_all(&partial_of(&path));
    let mut overheard = File::open(partial_of(&path)).expect("open to all");
    RealDisk.publish(&path, b"secret").expect("publish");
    assert_eq!((mode(&below), mode(&dir.path().join("a")), mode(&path)), (0o700, 0o700, 0o600));
    assert_eq!(RealDisk.read(&path).expect("read"), b"secret");
    let mut text = String::new();
    overheard.read_to_string(&mut text).expect("read");
    assert_eq!(text, "seen by all");
}

#[test]
fn what_was_open_to_others_is_narrowed_once_and_links_are_left_alone() {
    let dir = tempfile::tempdir().expect("tempdir");
    let elsewhere = tempfile::tempdir().expect("tempdir");
    let file = dir.path().join("log/000012.sst");
    let shared = elsewhere.path().join("shared");
    fs::create_dir(dir.path().join("log")).expect("made");
    for dir in [dir.path(), &dir.path().join("log")] {
        fs::set_permissions(dir, fs::Permissions::from_mode(0o755)).expect("open");
    }
    open_to_all(&file);
    open_to_all(&shared);
    std::os::unix::fs::symlink(&shared, dir.path().join("link")).expect("linked");
    assert_eq!(make_private(dir.path()).expect("narrowed"), 3);
    assert_eq!(make_private(dir.path()).expect("narrowed"), 0);
    assert_eq!((mode(&dir.path().join("log")), mode(&file), mode(&shared)), (0o700, 0o600, 0o666));
}

#[test]
fn a_directory_that_nobody_may_read_ends_no_narrowing() {
    let dir = tempfile::tempdir().expect("tempdir");
    // Root reads it all the same.
    let closed = dir.path().join("lost+found");
    fs::create_dir(&closed).expect("made");
    fs::set_permissions(&closed, fs::Permissions::from_mode(0o000)).expect("closed");
    let file = dir.path().join("log");
    open_to_all(&file);
    let narrowed = make_private(dir.path());
    fs::set_permissions(&closed, fs::Permissions::from_mode(0o700)).expect("so that it can be removed");
    assert!(narrowed.expect("the rest is narrowed") > 0);
    assert_eq!(mode(&file), 0o600);
}

#[test]
fn a_directory_is_published_whole_or_not_at_all() {
    let dir = tempfile::tempdir().expect("tempdir");
    let path = dir.path().join("made");
    let abandoned = PartialDir::create(&path).expect("begin");
    fs::write(abandoned.path().join("file"), b"half").expect("write");
    drop(abandoned);
    assert_eq!(RealDisk.list(dir.path()).expect("list"), Vec::<String>::new());

    fs::create_dir(dir.path().join("made.partial")).expect("a crash left this");
    let filled = PartialDir::create(&path).expect("begin again");
    fs::write(filled.path().join("file"), b"whole").expect("write");
    filled.publish().expect("publish");
    assert_eq!(RealDisk.list(dir.path()).expect("list"), vec!["made"]);
    let error = PartialDir::create(&path).expect_err("it stands");
    assert_eq!(error.kind(), io::ErrorKind::AlreadyExists);
    assert_eq!(RealDisk.read(&path.join("file")).expect("read"), b"whole");
}

#[test]
fn a_second_run_leaves_the_directory_that_another_is_filling_alone() {
    let dir = tempfile::tempdir().expect("tempdir");
    let path = dir.path().join("made");
    let first = PartialDir::create(&path).expect("begin");
    fs::write(first.path().join("file"), b"whole").expect("write");
    assert_eq!(PartialDir::create(&path).expect_err("it is taken").kind(), io::ErrorKind::ResourceBusy);
    first.publish().expect("publish");
    assert_eq!(RealDisk.read(&path.join("file")).expect("read"), b"whole");
}
