//! Identifies one state of a build's plan: the original, or the result of an amendment.
//!
//! Invariant: amendments have random ids. So two amendments of one plan never share a file name or a data key.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::id::BuildId;
use crate::text::{TextError, hex_text};

/// One run of `plan amend`: 8 bytes, shown as 16 hex digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct AmendmentId(pub [u8; 8]);

hex_text!(AmendmentId, "16-digit id of an amendment");

/// A build as it stands after an amendment. Shown as `BUILD` for the original, and else as `BUILD.AMENDMENT`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Edition {
    pub build: BuildId,
    /// The newest amendment; `None` for the original.
    pub amendment: Option<AmendmentId>,
}

impl Edition {
    /// Returns the name of this edition's version of a file, such as `roster-0123456789abcdef.json`.
    pub fn file_name(self, name: &str) -> String {
        file_name(name, self.amendment)
    }
}

/// Inserts the amendment's id before the extension of `name`.
pub fn file_name(name: &str, amendment: Option<AmendmentId>) -> String {
    match (amendment, name.split_once('.')) {
        (None, _) => name.to_owned(),
        (Some(id), Some((stem, extension))) => format!("{stem}-{id}.{extension}"),
        (Some(id), None) => format!("{name}-{id}"),
    }
}

impl From<BuildId> for Edition {
    fn from(build: BuildId) -> Edition {
        Edition { build, amendment: None }
    }
}

impl fmt::Display for Edition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.amendment {
            None => write!(f, "{}", self.build),
            Some(amendment) => write!(f, "{}.{amendment}", self.build),
        }
    }
}

impl FromStr for Edition {
    type Err = TextError;

    fn from_str(text: &str) -> Result<Edition, TextError> {
        match text.split_once('.') {
            None => Ok(Edition { build: text.parse()?, amendment: None }),
            Some((build, amendment)) => {
                Ok(Edition { build: build.parse()?, amendment: Some(amendment.parse()?) })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_original_keeps_its_names_and_an_amendment_adds_its_id() {
        let original = Edition::from(BuildId([1; 16]));
        let amended = Edition { amendment: Some(AmendmentId([2; 8])), ..original };
        assert_eq!(original.file_name("manifest.json.sig"), "manifest.json.sig");
        assert_eq!(amended.file_name("manifest.json.sig"), "manifest-0202020202020202.json.sig");
        assert_eq!(original.to_string(), original.build.to_string());
        for edition in [original, amended] {
            assert_eq!(edition.to_string().parse(), Ok(edition));
        }
    }
}
