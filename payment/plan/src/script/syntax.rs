//! Explains the mistakes in TOML that a Chinese keyboard makes.

use std::collections::BTreeSet;

use sheet::words::narrow;

use crate::input_file::InputFile;

/// The full-width forms of TOML's punctuation.
const WIDE_MARKS: [char; 9] = ['，', '＝', '｛', '｝', '［', '］', '：', '。', '＃'];
const CURLY_QUOTES: [char; 2] = ['“', '”'];
/// Further lines that a finding names.
const LINES_NAMED_MAX: usize = 8;

/// Returns the fix for a line that is not TOML.
pub(super) fn hint(error: &str, line: &str) -> &'static str {
    if line.contains(CURLY_QUOTES) {
        "replace the curly quotes “ and ” with straight ones: \""
    } else if error.contains("unquoted key") && !line.is_ascii() {
        "put a Chinese key in quotes, like { \"第一轮\" = 50 }"
    } else {
        "compare with the script.toml that `hongbao plan init` writes"
    }
}

/// Notes one finding if some of these lines, which are not TOML, have full-width punctuation. Returns true then: what
/// the parser makes of such lines would only give false findings.
pub(super) fn note_wide_marks(file: &InputFile, wrong_lines: BTreeSet<usize>) -> bool {
    let lines = (1..).zip(file.text.lines()).filter(|(line, _)| wrong_lines.contains(line));
    let mut marks = lines.filter_map(|(line, text)| Some((line, wide_mark(text)?)));
    let Some((line, mark)) = marks.next() else { return false };
    let others: Vec<String> = marks.take(LINES_NAMED_MAX).map(|(line, _)| format!("line {line}")).collect();
    let likewise =
        if others.is_empty() { String::new() } else { format!(" (likewise {})", others.join(", ")) };
    let message = format!("not valid TOML: {mark:?} is a full-width character{likewise}");
    file.note(line, message, format!("replace it with {:?}", narrow(mark)));
    true
}

/// Returns the first full-width mark that is neither in quotes nor in a comment.
fn wide_mark(line: &str) -> Option<char> {
    let mut open_quote = None;
    let mut characters = line.chars();
    while let Some(character) = characters.next() {
        match (open_quote, character) {
            (Some('"'), '\\') => {
                characters.next();
            }
            (Some(quote), _) if quote == character => open_quote = None,
            (None, '"' | '\'') => open_quote = Some(character),
            (None, _) if character == '#' || CURLY_QUOTES.contains(&character) => return None,
            (None, _) if WIDE_MARKS.contains(&character) => return Some(character),
            _ => {}
        }
    }
    None
}
