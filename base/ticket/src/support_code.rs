//! The code that a user reads out to support, like `7GNFD-88X6T-895M6`.
//!
//! It holds the user's number, which is all that the queue needs to find what the user opened. The number is masked,
//! multiplied by a prime, and written in Crockford's base 32. One wrong character, or two swapped neighbours, never
//! change the product by a multiple of that prime, so such a code names nobody.
//!
//! Invariants: the code is frozen, because users keep screenshots. It is no secret, and proves nothing.

use std::fmt;

use crate::id::UserId;

const ALPHABET: &str = "0123456789ABCDEFGHJKMNPQRSTVWXYZ";
const RADIX: u128 = ALPHABET.len() as u128;
const CHARACTERS: u32 = 15;
const GROUP_CHARACTERS: u32 = 5;
const PRIME: u128 = 2_039;
/// Keeps small numbers from beginning with a row of zeros, which is hard to read out.
const MASK: u64 = 0x3c6e_f372_fe94_f82b;

const _: () = assert!(u64::MAX as u128 * PRIME < RADIX.pow(CHARACTERS));

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SupportCode(pub UserId);

impl SupportCode {
    /// Reads a code as people type it: in either case or width, with any spaces or dashes, and with O, I and L for
    /// the digits that they resemble.
    pub fn parse(text: &str) -> Option<SupportCode> {
        let characters: Vec<char> = text.chars().map(narrow).filter(|one| !is_separator(*one)).collect();
        if characters.len() != CHARACTERS as usize {
            return None;
        }
        let mut product = 0;
        for character in characters {
            product = product * RADIX + digit(character)?;
        }
        let masked = u64::try_from(product / PRIME).ok()?;
        product.is_multiple_of(PRIME).then_some(SupportCode(UserId(masked ^ MASK)))
    }

    /// Returns true for a text that is written in the groups of a code, whether or not it is a valid one.
    pub fn is_grouped(text: &str) -> bool {
        let groups = text.split(|one| is_separator(narrow(one))).filter(|group| !group.is_empty());
        let lengths = groups.map(|group| group.chars().count());
        lengths.eq([GROUP_CHARACTERS as usize; (CHARACTERS / GROUP_CHARACTERS) as usize])
    }
}

/// Returns the ASCII form of a full-width character, which Chinese keyboards type.
fn narrow(character: char) -> char {
    const WIDE_OFFSET: u32 = '！' as u32 - '!' as u32;
    match character {
        '！'..='～' => char::from_u32(u32::from(character) - WIDE_OFFSET).unwrap_or(character),
        _ => character,
    }
}

fn is_separator(character: char) -> bool {
    character.is_whitespace() || "-–—".contains(character)
}

fn digit(character: char) -> Option<u128> {
    let meant = match character.to_ascii_uppercase() {
        'O' => '0',
        'I' | 'L' => '1',
        other => other,
    };
    ALPHABET.find(meant).map(|place| place as u128)
}

impl fmt::Display for SupportCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let SupportCode(UserId(number)) = self;
        let product = u128::from(number ^ MASK) * PRIME;
        for place in (0..CHARACTERS).rev() {
            let digit = (product / RADIX.pow(place) % RADIX) as usize;
            f.write_str(&ALPHABET[digit..=digit])?;
            if place > 0 && place.is_multiple_of(GROUP_CHARACTERS) {
                f.write_str("-")?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CODE: &str = "7GNFD-88X6T-895M6";

    #[test]
    fn the_code_is_frozen() {
        assert_eq!(SupportCode(UserId(1)).to_string(), CODE);
    }

    #[test]
    fn every_number_comes_back() {
        for number in [0, 1, MASK, !MASK, u64::MAX] {
            let code = SupportCode(UserId(number));
            assert_eq!(SupportCode::parse(&code.to_string()), Some(code));
        }
    }

    #[test]
    fn a_code_is_read_as_people_type_it() {
        let code = SupportCode(UserId(MASK ^ 1));
        assert_eq!(code.to_string(), "00000-00000-001ZQ");
        for typed in [" ooooo 00000 00lzq ", "0000000000001ZQ", "00000－00000—００Ｉｚｑ"] {
            assert_eq!(SupportCode::parse(typed), Some(code), "{typed}");
        }
    }

    #[test]
    fn a_wrong_a_missing_or_a_swapped_character_names_nobody() {
        let right: Vec<char> = CODE.replace('-', "").chars().collect();
        let mut misheard = Vec::new();
        for place in 0..right.len() {
            for wrong in ALPHABET.chars() {
                misheard.push([&right[..place], &[wrong], &right[place + 1..]].concat());
            }
            misheard.push([&right[..place], &right[place + 1..]].concat());
            let mut swapped = right.clone();
            swapped.swap(place.saturating_sub(1), place);
            misheard.push(swapped);
        }
        for text in misheard.iter().filter(|text| **text != right) {
            assert_eq!(SupportCode::parse(&String::from_iter(text)), None, "{text:?}");
        }
    }
}
