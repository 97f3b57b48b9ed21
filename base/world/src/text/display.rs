//! Prepares numbers and other people's text for display.
//!
//! Invariant: no result contains a character that steers a terminal.

/// Groups digits by three: `1508000` becomes `1,508,000`.
pub fn grouped(number: impl Into<u128>) -> String {
    let digits = number.into().to_string();
    let groups = digits.as_bytes().rchunks(3).rev().map(String::from_utf8_lossy);
    groups.collect::<Vec<_>>().join(",")
}

/// Escapes control characters other than line feeds, so that a text cannot rewrite its reader's screen.
pub fn printable(text: &str) -> String {
    let lines: Vec<String> = text.split('\n').map(printable_line).collect();
    lines.join("\n")
}

/// Escapes all control characters, so that a name cannot add a line to a report either.
pub fn printable_line(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for character in text.chars() {
        if character.is_control() {
            shown.extend(character.escape_default());
        } else {
            shown.push(character);
        }
    }
    shown
}

/// Replaces control characters by spaces. Unlike escaping, this never lengthens a text that is to be stored.
pub fn one_line(text: &str) -> String {
    text.replace(char::is_control, " ")
}

/// Returns the beginning of a text as [`one_line`].
pub fn excerpt(text: &str, chars_max: usize) -> String {
    let beginning: String = text.trim().chars().take(chars_max).collect();
    one_line(&beginning)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digits_are_grouped_by_three() {
        assert_eq!([0_u64, 999, 1_508_000].map(grouped), ["0", "999", "1,508,000"]);
    }

    #[test]
    fn no_control_character_reaches_the_terminal() {
        let text = "红\x1b[31m\r\n包\u{9b}";
        assert_eq!(printable(text), "红\\u{1b}[31m\\r\n包\\u{9b}");
        assert_eq!(printable_line(text), r"红\u{1b}[31m\r\n包\u{9b}");
        assert_eq!(one_line(text), "红 [31m  包 ");
    }

    #[test]
    fn an_excerpt_counts_characters() {
        assert_eq!(excerpt("\n余额\t不足", 4), "余额 不");
    }
}
