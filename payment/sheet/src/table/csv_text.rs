//! Text that stays text when a spreadsheet opens a CSV file.
//!
//! CSV has no types, and quotes change nothing: a spreadsheet runs `=1+1`, rounds a long id, drops the zeros
//! of `007` and makes a date of `1-2`. Such text gets an apostrophe in front. All other text stays as it is,
//! so that most files need no decoding. `="007"` would hide the mark, but is a formula itself.
//!
//! Invariant: removing one leading apostrophe, if there is one, gives the exact text back.

use std::borrow::Cow;

const MARK: char = '\'';
/// First characters of a formula or an error value, also in their full-width forms.
const FORMULA_STARTS: &str = "=+-@#＝＋－＠";
/// Digits of a whole number that a spreadsheet shows and saves in full. With more it writes `1.23457E+11`.
const PLAIN_DIGITS_MAX: usize = 11;
/// Words within a number, a time or a truth value.
const VALUE_WORDS: [&str; 11] = ["e", "ｅ", "t", "z", "a", "p", "am", "pm", "true", "false", "rmb"];
const MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];
const MONTH_LETTERS_MIN: usize = 3;
/// Characters of Chinese dates and times.
const CHINESE_DATE: &str = "〇零一二三四五六七八九十年月日时時分秒上下午";

/// Returns the cell for a text.
pub fn cell(text: &str) -> Cow<'_, str> {
    let starts_badly = text.starts_with(|first: char| {
        first == MARK || first.is_whitespace() || first.is_control() || FORMULA_STARTS.contains(first)
    });
    if starts_badly || (may_be_value(text) && !is_plain_number(text)) {
        return Cow::Owned(format!("{MARK}{text}"));
    }
    Cow::Borrowed(text)
}

fn is_plain_number(text: &str) -> bool {
    text.len() <= PLAIN_DIGITS_MAX && text.parse::<u64>().is_ok_and(|number| number.to_string() == text)
}

/// Returns true unless the text has a word that no number, date, time or truth value has.
fn may_be_value(text: &str) -> bool {
    let words = text.split(|character: char| !character.is_alphabetic()).filter(|word| !word.is_empty());
    !text.is_empty() && words.map(str::to_lowercase).all(|word| is_value_word(&word))
}

fn is_value_word(word: &str) -> bool {
    let is_month = word.len() >= MONTH_LETTERS_MIN && MONTHS.iter().any(|month| month.starts_with(word));
    is_month || VALUE_WORDS.contains(&word) || word.chars().all(|character| CHINESE_DATE.contains(character))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_that_a_spreadsheet_would_change_is_marked() {
        let formulas = ["=1+1", "+86138", "-oQx7k5", "@SUM(A1)", "＝A1", "\t=A1", " x", "#N/A", "'marked"];
        let numbers =
            ["1873459921034567681", "123456789012", "007", "12e5", "1.50", "5%", "¥5", "(5)", "１２"];
        let dates = ["1-2", "2016/2/7", "20:00", "8 PM", "Mar-1", "SEPT2", "2月7日", "TRUE"];
        for text in formulas.iter().chain(&numbers).chain(&dates) {
            assert_eq!(cell(text), format!("'{text}"));
        }
    }

    #[test]
    fn other_text_stays_as_it_is() {
        let ids = ["0", "7", "13800138000", "oQx7k5Tn2LmA9-vB_c3dE4", "550e8400-e29b-41d4-a716-446655440000"];
        let names = ["", "极光汽水", "三月花店", "7-Eleven", "0000-midnight", "s1", "a=b"];
        for text in ids.iter().chain(&names) {
            assert_eq!(cell(text), *text);
        }
    }
}
