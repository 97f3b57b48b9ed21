//! Users as a login service names them, and the numbers under which the cluster knows them.
//!
//! ```text
//!   login "42"            a number as programs write it    user 42
//!   login "oQx7k5Tn2L"    any other text: a name           user = first 8 bytes of BLAKE3, keyed with the name key
//! ```
//! Tickets, journals and limits use the number, which has a fixed width. The name travels with each opening
//! and is stored in its row, so money belongs to the name. If two names happen to map to one number, they
//! share limits but not money. Users do not know the key, so they cannot search for a name that maps to
//! another user's number.
//!
//! Invariant: a cluster's name key never changes.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::id::UserId;
use crate::text::hex_text;

/// Maximum length of a user id, in bytes.
pub const LOGIN_LEN_MAX: usize = 128;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LoginError {
    #[error("the user id is empty")]
    Empty,
    #[error("the user id has {0} bytes; at most {LOGIN_LEN_MAX} are allowed")]
    TooLong(usize),
}

/// User id that is not a number: 1 to 128 bytes of UTF-8. It is held inline, so that sessions and openings stay `Copy`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct UserName {
    bytes: [u8; LOGIN_LEN_MAX],
    len: u8,
}

impl UserName {
    /// Parses a stored name. Returns `None` if the bytes are not a valid name.
    pub fn from_bytes(bytes: &[u8]) -> Option<UserName> {
        str::from_utf8(bytes).ok()?.parse::<Login>().ok()?.name()
    }

    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes[..usize::from(self.len)]
    }

    pub fn as_str(&self) -> &str {
        str::from_utf8(self.as_bytes()).expect("a name is made from text")
    }
}

impl fmt::Debug for UserName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.as_str().fmt(f)
    }
}

/// User id as login services write it and people type it. Ids are compared byte by byte: `042` is a name, not user 42.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Login {
    Number(UserId),
    Name(UserName),
}

impl Login {
    pub fn name(self) -> Option<UserName> {
        match self {
            Login::Number(_) => None,
            Login::Name(name) => Some(name),
        }
    }

    /// Returns the user; `None` for a name in a cluster that has no name key.
    pub fn user(self, key: Option<&NameKey>) -> Option<User> {
        match self {
            Login::Number(id) => Some(User::from(id)),
            Login::Name(name) => Some(User { id: key?.number_of(&name), name: Some(name) }),
        }
    }
}

impl FromStr for Login {
    type Err = LoginError;

    fn from_str(text: &str) -> Result<Login, LoginError> {
        if text.is_empty() {
            return Err(LoginError::Empty);
        }
        if LOGIN_LEN_MAX < text.len() {
            return Err(LoginError::TooLong(text.len()));
        }
        let is_canonical = text == "0" || !text.starts_with(['0', '+']);
        if is_canonical && let Ok(number) = text.parse() {
            return Ok(Login::Number(UserId(number)));
        }
        let mut bytes = [0; LOGIN_LEN_MAX];
        bytes[..text.len()].copy_from_slice(text.as_bytes());
        let len = u8::try_from(text.len()).expect("at most 128 bytes");
        Ok(Login::Name(UserName { bytes, len }))
    }
}

impl fmt::Display for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Login::Number(id) => id.fmt(f),
            Login::Name(name) => f.write_str(name.as_str()),
        }
    }
}

impl From<UserId> for Login {
    fn from(id: UserId) -> Login {
        Login::Number(id)
    }
}

world::serde_text!(Login);

/// A user's number, with the name that it was derived from, if any.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct User {
    pub id: UserId,
    pub name: Option<UserName>,
}

impl User {
    pub fn login(&self) -> Login {
        self.name.map_or(Login::Number(self.id), Login::Name)
    }

    /// Returns true if the number is derived from the name, or if there is no name.
    pub fn is_genuine(&self, key: Option<&NameKey>) -> bool {
        self.login().user(key) == Some(*self)
    }
}

impl From<UserId> for User {
    fn from(id: UserId) -> User {
        User { id, name: None }
    }
}

/// Key by which a cluster derives users' numbers from their names.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct NameKey(pub [u8; 32]);

hex_text!(NameKey, "name key");
world::hidden!(NameKey);

impl NameKey {
    fn number_of(&self, name: &UserName) -> UserId {
        let hash = blake3::keyed_hash(&self.0, name.as_bytes());
        UserId(u64::from_be_bytes(*hash.as_bytes().first_chunk().expect("8 of 32 bytes")))
    }
}

/// Record of the name key in the system group. It is written once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NameKeyRecord {
    pub format: u32,
    pub key: NameKey,
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const KEY: NameKey = NameKey([7; 32]);

    fn user(text: &str, key: &NameKey) -> User {
        text.parse::<Login>().unwrap().user(Some(key)).unwrap()
    }

    #[test]
    fn numbers_keep_their_meaning_and_need_no_key() {
        for number in [0, 42, u64::MAX] {
            let login: Login = number.to_string().parse().unwrap();
            assert_eq!(login.user(None), Some(User::from(UserId(number))));
        }
    }

    #[test]
    fn another_spelling_of_a_number_is_a_name() {
        for text in ["042", "00", "+42", "-42", "42 ", "4.2e1", "４２", "18446744073709551616"] {
            let name = text.parse::<Login>().unwrap().name();
            assert_eq!(name.as_ref().map(UserName::as_str), Some(text));
        }
    }

    #[test]
    fn an_id_has_1_to_128_bytes() {
        assert_eq!("".parse::<Login>(), Err(LoginError::Empty));
        assert!("x".repeat(128).parse::<Login>().is_ok());
        assert_eq!("福".repeat(43).parse::<Login>(), Err(LoginError::TooLong(129)));
    }

    #[test]
    fn the_number_of_a_name_is_frozen_and_depends_on_the_key() {
        let expected = blake3::keyed_hash(&[7; 32], b"ada").to_hex();
        assert_eq!(format!("{:016x}", user("ada", &KEY).id.0), expected[..16]);
        assert_ne!(user("ada", &KEY).id, user("ada", &NameKey([8; 32])).id);
    }

    #[test]
    fn a_name_beside_the_number_of_another_is_not_genuine() {
        let ada = user("ada", &KEY);
        assert!(ada.is_genuine(Some(&KEY)));
        assert!(!ada.is_genuine(None));
        assert!(!User { id: ada.id, ..user("bob", &KEY) }.is_genuine(Some(&KEY)));
    }

    #[test]
    fn bytes_that_no_login_gives_are_no_stored_name() {
        for bytes in [&b""[..], b"42", b"\xff", &[b'x'; 129]] {
            assert_eq!(UserName::from_bytes(bytes), None, "{bytes:?}");
        }
    }

    proptest! {
        #[test]
        fn every_id_reads_back_as_the_same_text(text in "(?s).{1,32}|[0+]?[0-9]{1,21}") {
            let login: Login = text.parse().unwrap();
            prop_assert_eq!(login.to_string(), text.as_str());
            prop_assert_eq!(serde_json::to_value(login).unwrap(), serde_json::Value::from(text));
        }
    }
}
