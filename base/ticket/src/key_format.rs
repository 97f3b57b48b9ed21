//! The format of key files, for secrets and for signing keys.
//!
//! Each key is stored in a one-line file. The kind prevents one key from being used as another, and the
//! checksum detects a lost or mistyped digit.
//! ```text
//!   hongbao-key-1 build 000102…1f 9a8b7c6d
//!   `-- format --' kind  key, hex  first four bytes of BLAKE3(kind | key)
//! ```
//!
//! Invariant: no error includes a key.

use std::borrow::Cow;
use std::path::Path;

use data_encoding::HEXLOWER;
use world::disk::Disk;
use zeroize::Zeroizing;

use crate::error::FileError;
use crate::text::from_hex;

pub const SECRET_LEN: usize = 32;

pub(crate) type SecretBytes = Zeroizing<[u8; SECRET_LEN]>;

const KEY_FORMAT: &str = "hongbao-key-1";
pub const KEY_FILE_FORMAT: u8 = KEY_FORMAT.as_bytes()[KEY_FORMAT.len() - 1] - b'0';
const CHECK_CONTEXT: &str = "hongbao 2026 key file check";
const CHECK_LEN: usize = 4;

/// The error for text that is not a key of the expected kind. It never includes the text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct KeyTextError(Cow<'static, str>);

impl KeyTextError {
    pub(crate) const FORMAT: KeyTextError = KeyTextError(Cow::Borrowed(
        "it is not a key file of this program: expected one line that starts with \"hongbao-key-1\". If it is \
         wrapped, set HONGBAO_UNWRAP or the node's unwrap_command to the command that unwraps it, or \
         HONGBAO_IDENTITY to the identity that has wrapped it",
    ));
    pub(crate) const DAMAGED: KeyTextError = KeyTextError(Cow::Borrowed(
        "the key in it is damaged: copy the file again from the machine that generated it",
    ));
    pub(crate) const NO_ED25519: KeyTextError = KeyTextError(Cow::Borrowed(
        "it holds no Ed25519 key: generate one with `openssl genpkey -algorithm ed25519`",
    ));
}

fn check_of(kind: &str, key: &[u8]) -> [u8; CHECK_LEN] {
    let mut hasher = blake3::Hasher::new_derive_key(CHECK_CONTEXT);
    hasher.update(kind.as_bytes()).update(b"|").update(key);
    let [a, b, c, d, ..] = *hasher.finalize().as_bytes();
    [a, b, c, d]
}

pub(crate) fn key_text(kind: &'static str, key: &[u8]) -> Zeroizing<String> {
    assert!(!kind.contains(' '), "words are separated by spaces");
    let digits = Zeroizing::new(HEXLOWER.encode(key));
    let check = HEXLOWER.encode(&check_of(kind, key));
    Zeroizing::new(format!("{KEY_FORMAT} {kind} {} {check}\n", digits.as_str()))
}

pub(crate) fn parse_key<const LEN: usize>(
    kind: &'static str,
    text: &str,
) -> Result<Zeroizing<[u8; LEN]>, KeyTextError> {
    let line = text.trim_end_matches([' ', '\r', '\n']);
    let mut words = line.split(' ');
    let mut next = || words.next().ok_or(KeyTextError::FORMAT);
    let format = next()?;
    let found = next()?;
    let digits = next()?;
    let check = next()?;
    if words.next().is_some() || format != KEY_FORMAT {
        return Err(KeyTextError::FORMAT);
    }
    if found != kind {
        let found = format!("it holds a {found} key where a {kind} key is needed: name the right file");
        return Err(KeyTextError(found.into()));
    }
    let key: Zeroizing<[u8; LEN]> = Zeroizing::new(from_hex(digits).ok_or(KeyTextError::DAMAGED)?);
    let check: [u8; CHECK_LEN] = from_hex(check).ok_or(KeyTextError::DAMAGED)?;
    if check != check_of(kind, &*key) {
        return Err(KeyTextError::DAMAGED);
    }
    Ok(key)
}

pub(crate) fn load_key<T>(
    disk: &dyn Disk,
    path: &Path,
    parse: impl FnOnce(&str) -> Result<T, KeyTextError>,
) -> Result<T, FileError> {
    let bytes = Zeroizing::new(disk.read(path).map_err(|cause| FileError::new(path, cause))?);
    let bytes = world::wrap::unwrapped(&bytes).map_err(|cause| FileError::new(path, cause))?;
    let text = std::str::from_utf8(&bytes).map_err(|_| KeyTextError::FORMAT);
    text.and_then(parse).map_err(|cause| FileError::new(path, cause))
}

/// Implements `load` and `publish` for a key type, using its `to_text` and `parse`. `$file` turns the text
/// into the file's bytes.
macro_rules! key_file {
    ($key:ident) => {
        crate::key_format::key_file!($key, world::wrap::wrapped);
    };
    ($key:ident, $file:expr) => {
        impl $key {
            pub fn load(
                disk: &dyn world::disk::Disk,
                path: &std::path::Path,
            ) -> Result<$key, crate::error::FileError> {
                crate::key_format::load_key(disk, path, $key::parse)
            }

            /// Publishes the key file, readable by its owner only.
            pub fn publish(&self, path: &std::path::Path) -> std::io::Result<()> {
                let file = $file(&self.to_text())?;
                world::disk::Disk::publish(&world::disk::RealDisk, path, &file)
            }
        }
    };
}
pub(crate) use key_file;
