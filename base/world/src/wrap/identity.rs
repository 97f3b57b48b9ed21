//! A machine's own age key, which wraps keys without a command.
//!
//! Invariant: the program `age` reads the identity's file and the files that it has wrapped.

// The library prefers its post-quantum keys, which the `age` of Debian cannot read.
#![allow(deprecated)]

use std::io;
use std::path::Path;

use age::secrecy::ExposeSecret;
use age::x25519;
use zeroize::Zeroizing;

use crate::disk::{Disk, RealDisk, is_absent};
use crate::text::normalized;

/// An X25519 key, as `age-keygen` writes it.
#[derive(Clone)]
pub struct Identity(x25519::Identity);

impl Identity {
    pub fn generate() -> Identity {
        Identity(x25519::Identity::generate())
    }

    /// Reads the first key of a file; `None` if there is no such file.
    pub fn load(path: &Path) -> io::Result<Option<Identity>> {
        let file = match RealDisk.read(path) {
            Ok(file) => Zeroizing::new(file),
            Err(error) if is_absent(&error) => return Ok(None),
            Err(error) => return Err(error),
        };
        let file = normalized(&file);
        let text = str::from_utf8(&file).unwrap_or_default();
        match text.lines().find_map(|line| line.trim().parse().ok()) {
            Some(key) => Ok(Some(Identity(key))),
            None => Err(io::Error::new(io::ErrorKind::InvalidData, "it holds no key of age-keygen")),
        }
    }

    /// Reads a file, or writes a new key to it. It never replaces a key.
    pub fn load_or_create(path: &Path) -> io::Result<Identity> {
        if let Some(identity) = Identity::load(path)? {
            return Ok(identity);
        }
        let identity = Identity::generate();
        RealDisk.create_dir_all(path.parent().unwrap_or(path))?;
        RealDisk.publish(path, identity.to_text().as_bytes())?;
        Ok(identity)
    }

    /// Returns the content of its file.
    pub fn to_text(&self) -> Zeroizing<String> {
        Zeroizing::new(format!("{}\n", self.0.to_string().expose_secret()))
    }

    pub fn wrap(&self, key: &[u8]) -> io::Result<Vec<u8>> {
        age::encrypt(&self.0.to_public(), key).map_err(io::Error::other)
    }

    /// Returns the key in a file; `None` unless the file is whole, and wrapped for this identity.
    pub fn open(&self, file: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
        age::decrypt(&self.0, file).ok().map(Zeroizing::new)
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;
    use crate::wrap::is_plain;

    const KEY: &[u8] = b"hongbao-key-1 secret\n";

    #[test]
    fn only_its_own_identity_opens_a_wrapped_key() {
        let identity = Identity::generate();
        let file = identity.wrap(KEY).expect("wrapped");
        assert!(!is_plain(&file));
        assert_eq!(*identity.open(&file).expect("its own"), KEY);
        assert!(Identity::generate().open(&file).is_none());
    }

    #[test]
    fn an_identity_of_age_keygen_is_kept_and_age_opens_what_it_wraps() {
        let dir = tempfile::tempdir().expect("tempdir");
        let run = |line: &str| {
            let ran = Command::new("sh").args(["-c", line]).current_dir(dir.path()).output().expect("sh");
            assert!(ran.status.success(), "{ran:?}");
            ran.stdout
        };
        run("age-keygen -o identity");
        let identity = Identity::load_or_create(&dir.path().join("identity")).expect("loaded");
        std::fs::write(dir.path().join("key"), identity.wrap(KEY).expect("wrapped")).expect("written");
        assert_eq!(run("age -d -i identity key"), KEY);
    }
}
