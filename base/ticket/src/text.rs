//! Text forms of values, for people and for JSON. Only the canonical form can be parsed.

use data_encoding::HEXLOWER;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not a {expected}")]
pub struct TextError {
    text: String,
    expected: &'static str,
}

impl TextError {
    pub fn new(text: &str, expected: &'static str) -> TextError {
        TextError { text: text.to_owned(), expected }
    }
}

pub(crate) fn from_hex<const LEN: usize>(text: &str) -> Option<[u8; LEN]> {
    let mut bytes = [0u8; LEN];
    if text.len() != LEN * 2 {
        return None;
    }
    HEXLOWER.decode_mut(text.as_bytes(), &mut bytes).is_ok().then_some(bytes)
}

/// Implements `Display`, `FromStr` and serde for a newtype of bytes, as hex digits.
macro_rules! hex_text {
    ($type:ident, $expected:literal) => {
        impl std::fmt::Display for $type {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(&data_encoding::HEXLOWER.encode(&self.0))
            }
        }

        impl std::str::FromStr for $type {
            type Err = crate::text::TextError;

            fn from_str(text: &str) -> Result<$type, crate::text::TextError> {
                let error = || crate::text::TextError::new(text, $expected);
                crate::text::from_hex(text).map($type).ok_or_else(error)
            }
        }

        world::serde_text!($type);
    };
}
pub(crate) use hex_text;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::digest::Digest;

    #[test]
    fn only_the_canonical_text_is_hex() {
        assert_eq!(from_hex("007fff"), Some([0x00, 0x7f, 0xff]));
        for text in ["", "007ff", "007fff00", "007fFf", "+07fff", "00 fff", "é07ff"] {
            assert_eq!(from_hex::<3>(text), None, "{text:?}");
        }
        // As `b3sum` shows it.
        let text = "af1349b9f5f9a1a6a0404dea36dcc9499bcb25c9adc112b7cc9a93cae41f3262";
        assert_eq!(Digest::of(b"").to_string(), text);
        assert_eq!(text.parse(), Ok(Digest::of(b"")));
    }
}
