//! Money: whole fen, never a fraction, never a float.
//!
//! Invariant: arithmetic is checked. [`Fen`] has no operators, so money cannot be added by accident or
//! overflow silently. A caller who adds amounts must handle the overflow.

mod tally;

use std::fmt;

use serde::{Deserialize, Serialize};
use world::text::grouped;

pub use self::tally::{PacketTally, Tally};

const FEN_PER_YUAN: u64 = 100;

/// An amount of money in fen, 1/100 yuan.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Fen(u64);

/// A text that is not an amount in yuan.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{problem}: {hint}")]
pub struct MoneyError {
    pub problem: String,
    /// The advice on what to write instead.
    pub hint: String,
}

impl Fen {
    pub const ZERO: Fen = Fen(0);
    pub const MAX: Fen = Fen(u64::MAX);

    pub const fn new(fen: u64) -> Fen {
        Fen(fen)
    }

    pub const fn get(self) -> u64 {
        self.0
    }

    pub const fn is_zero(self) -> bool {
        self.0 == 0
    }

    #[must_use]
    pub fn checked_add(self, other: Fen) -> Option<Fen> {
        self.0.checked_add(other.0).map(Fen)
    }

    #[must_use]
    pub fn checked_sub(self, other: Fen) -> Option<Fen> {
        self.0.checked_sub(other.0).map(Fen)
    }

    /// Reads an amount in yuan: `12`, `12.3` or `12.34`.
    pub fn parse_yuan(text: &str) -> Result<Fen, MoneyError> {
        let refused = |problem: &str, hint: &str| {
            Err(MoneyError { problem: format!("{text:?} {problem}"), hint: hint.to_owned() })
        };
        if text.is_empty() {
            let hint = "write yuan like 12.34, or 0 for nothing".to_owned();
            return Err(MoneyError { problem: "the amount is empty".to_owned(), hint });
        }
        if text.starts_with(['+', '-']) {
            return refused("has a sign", "write the amount without + or -");
        }
        let (yuan, cents) = text.split_once('.').unwrap_or((text, "0"));
        let digits = |part: &str| !part.is_empty() && part.bytes().all(|b| b.is_ascii_digit());
        if !digits(yuan) || !digits(cents) {
            return refused(
                "is not an amount in yuan",
                "write digits and at most one point, like 12.34, without spaces, commas, units or exponents",
            );
        }
        let cents: u64 = match cents.as_bytes() {
            [tenth] => u64::from(tenth - b'0') * 10,
            [tenth, hundredth] => u64::from(tenth - b'0') * 10 + u64::from(hundredth - b'0'),
            _ => {
                return refused(
                    "is finer than a fen",
                    "write at most two digits after the point, like 12.34",
                );
            }
        };
        assert!(cents < FEN_PER_YUAN, "two digits are less than a yuan");
        let fen = yuan.parse::<u64>().ok().and_then(|y| y.checked_mul(FEN_PER_YUAN)?.checked_add(cents));
        assert!(fen.is_none_or(|fen| fen % FEN_PER_YUAN == cents), "{text:?} lost its fen");
        let too_large = || refused("is too large", &format!("the largest amount is {} yuan", Fen::MAX));
        fen.map_or_else(too_large, |fen| Ok(Fen(fen)))
    }
}

/// Returns the sum of all amounts; `None` on overflow.
#[must_use]
pub fn sum(amounts: impl IntoIterator<Item = Fen>) -> Option<Fen> {
    amounts.into_iter().try_fold(Fen::ZERO, Fen::checked_add)
}

/// Formats fen as yuan for people: `-123456` becomes `-1,234.56`.
pub fn yuan(fen: impl Into<i128>) -> String {
    format_yuan(fen.into(), grouped)
}

/// Formats fen as yuan for programs, and as people type them: `-123456` becomes `-1234.56`.
pub fn plain_yuan(fen: impl Into<i128>) -> String {
    format_yuan(fen.into(), |whole| whole.to_string())
}

fn format_yuan(fen: i128, format_whole: fn(u128) -> String) -> String {
    let sign = if fen < 0 { "-" } else { "" };
    let whole = fen.unsigned_abs() / u128::from(FEN_PER_YUAN);
    let cents = fen.unsigned_abs() % u128::from(FEN_PER_YUAN);
    format!("{sign}{}.{cents:02}", format_whole(whole))
}

impl fmt::Display for Fen {
    /// As yuan with two digits after the point.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // `pad` keeps widths and alignment of tables working.
        f.pad(&plain_yuan(self.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn yuan_are_read_to_the_fen() {
        let most = ("184467440737095516.15", u64::MAX);
        for (text, fen) in [("0", 0), ("12", 1_200), ("12.3", 1_230), ("0.01", 1), ("007", 700), most] {
            assert_eq!(Fen::parse_yuan(text), Ok(Fen(fen)), "{text}");
        }
    }

    #[test]
    fn what_is_not_yuan_is_refused_with_its_hint() {
        let check = |text: &str, hint: &str| {
            let error = Fen::parse_yuan(text).expect_err(text).to_string();
            assert!(error.contains(hint), "{text:?}: {error}");
        };
        check("", "is empty");
        check("-1", "without + or -");
        check("+1", "without + or -");
        check("1.234", "at most two digits");
        check("12.340", "at most two digits");
        check("184467440737095516.16", "too large");
        check("99999999999999999999", "too large");
        for text in
            ["1e3", "1,000", " 1", "1 ", ".5", "5.", "1.2.3", "1.-2", "１", "12元", "0x1", "NaN", ".", "1._2"]
        {
            check(text, "digits and at most one point");
        }
    }

    #[test]
    fn yuan_are_written_with_sign_and_two_decimals() {
        let amounts = [0, 5, -5, 188_468_958, -123_456];
        assert_eq!(amounts.map(yuan), ["0.00", "0.05", "-0.05", "1,884,689.58", "-1,234.56"]);
        assert_eq!(amounts.map(plain_yuan), ["0.00", "0.05", "-0.05", "1884689.58", "-1234.56"]);
    }

    #[test]
    fn money_never_wraps() {
        assert_eq!(Fen::MAX.checked_add(Fen(1)), None);
        assert_eq!(Fen(1).checked_sub(Fen(2)), None);
        assert_eq!(sum([Fen::MAX, Fen(1)]), None);
        assert_eq!(sum([Fen(1), Fen(2), Fen(3)]), Some(Fen(6)));
        assert_eq!(sum([]), Some(Fen::ZERO));
    }

    proptest! {
        #[test]
        fn every_amount_reads_back(fen: u64) {
            prop_assert_eq!(Fen::parse_yuan(&Fen(fen).to_string()), Ok(Fen(fen)));
        }

        #[test]
        fn parsing_never_panics(text in "\\PC{0,24}") {
            let _ = Fen::parse_yuan(&text);
        }
    }
}
