//! Judges an account that goes to a bank without its spaces, so that whatever stands beside it would become part of it.

use crate::error::Fault;
use crate::number::is_digits;
use crate::words;

/// Digits of a mobile number, the shortest account that is written without groups.
const PHONE_DIGITS: usize = 11;
const CARD_DIGITS_MIN: usize = 16;
/// Digits beyond which no bank has accounts: an IBAN has at most 34 characters.
const DIGITS_MAX: usize = 34;
/// Letters from which something is a word. An IBAN begins with two.
const WORD_LETTERS_MIN: usize = 3;
/// The beginnings of Chinese accounts of non-residents, offshore and in free trade zones.
const BANK_PREFIXES: [&str; 7] = ["NRA", "OSA", "FTE", "FTF", "FTI", "FTN", "FTU"];

/// Returns the refusal of a text that holds more than one account.
pub fn more_than_an_account(text: &str) -> Option<Fault> {
    let text: String = text.chars().map(words::narrow).collect();
    let is_more = match text.split_once('@') {
        Some((name, domain)) => name.trim().contains(' ') || domain.trim().contains([' ', '@']),
        None => has_two_numbers(&text) || has_word_beside_card(&text),
    };
    is_more.then(|| {
        Fault::new(
            "the cell holds a word beside the account, or a second account",
            "keep only the account, without spaces or dashes",
        )
        .zh("单元格里除了账号还有其他文字，或有两个账号", "请只保留一个账号，不带空格或横线")
    })
}

fn has_two_numbers(text: &str) -> bool {
    let numbers = || text.split(|character: char| !character.is_ascii_digit());
    let digits: usize = numbers().map(str::len).sum();
    let whole = text.split([' ', '-']).filter(|part| is_digits(part) && part.len() >= PHONE_DIGITS);
    let is_numeric = !text.contains(char::is_alphabetic);
    let has_room_for_two = text.trim().contains([' ', '-']) && digits >= PHONE_DIGITS + CARD_DIGITS_MIN;
    whole.count() > 1 || (is_numeric && (has_room_for_two || digits > DIGITS_MAX))
}

/// Returns true for `about6222…` and `ICBC 6222…`. Capitals that touch the digits are a code, as in `ACC6222…`.
fn has_word_beside_card(text: &str) -> bool {
    let is_beside = |character: char| character.is_ascii_alphabetic() || character == ' ';
    let number = text.trim_matches(is_beside);
    let digits = number.replace([' ', '-'], "");
    let Some((before, after)) = text.split_once(number) else { return false };
    let is_word = |side: &str| {
        let letters = side.trim();
        let is_code = !side.contains(|character: char| character == ' ' || character.is_ascii_lowercase());
        letters.len() >= WORD_LETTERS_MIN && !is_code && !BANK_PREFIXES.contains(&letters)
    };
    is_digits(&digits) && digits.len() >= CARD_DIGITS_MIN && (is_word(before) || is_word(after))
}
