//! The words of a table as people type them: in any letter case, in full width, in English or Chinese.

/// Distance from a full-width form to its ASCII character.
const FULL_WIDTH_OFFSET: u32 = 0xfee0;

const ERROR_VALUES: [&str; 12] = [
    "#DIV/0!",
    "#N/A",
    "#NAME?",
    "#NULL!",
    "#NUM!",
    "#REF!",
    "#VALUE!",
    "#SPILL!",
    "#CALC!",
    "#ERROR!",
    "#FIELD!",
    "#GETTING_DATA",
];
const GRAND_TOTALS: [&str; 11] =
    ["total", "totals", "grandtotal", "sum", "合计", "总计", "共计", "汇总", "总和", "合計", "總計"];
const SUBTOTAL_ENDINGS: [&str; 6] = ["total", "小计", "小計", "合计", "汇总", "总计"];

/// A row that adds up others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sum {
    /// The sum of all rows.
    Total,
    /// The sum of the rows since the sum before.
    Subtotal,
}

/// Removes spaces and invisible characters, which come along when text is pasted, from both ends.
pub fn trimmed(text: &str) -> &str {
    let is_blank =
        |character: char| character.is_whitespace() || is_invisible(character) || is_joiner(character);
    text.trim_matches(is_blank)
}

/// Returns true for a character that takes no room and is part of no word.
pub(crate) fn is_invisible(character: char) -> bool {
    matches!(
        character,
        '\u{ad}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{feff}'
    )
}

/// Returns true for the invisible characters that belong within some words and emoji.
fn is_joiner(character: char) -> bool {
    matches!(character, '\u{200c}' | '\u{200d}')
}

/// Returns the ASCII form of a full-width character, a space for any space, and any other as it is.
pub fn narrow(character: char) -> char {
    match character {
        '！'..='～' => char::from_u32(u32::from(character) - FULL_WIDTH_OFFSET).unwrap_or(character),
        '￥' => '¥',
        '。' => '.',
        '’' => '\'',
        '\n' => '\n',
        _ if character.is_whitespace() => ' ',
        _ => character,
    }
}

/// Returns a text in narrow lower case.
pub fn folded(text: &str) -> String {
    text.chars().map(|character| narrow(character).to_ascii_lowercase()).collect()
}

/// Returns the form in which words are compared: [`folded`], without spaces and punctuation.
pub fn key(text: &str) -> String {
    let mut key = folded(text);
    key.retain(|character| !" \n_-.:*".contains(character));
    key
}

/// Reads the label of a row of sums, such as `合计：` or `Aurora Soda Total`.
pub fn sum(text: &str) -> Option<Sum> {
    let key = key(text);
    let label = key.split('(').next().unwrap_or_default();
    if GRAND_TOTALS.contains(&label) {
        return Some(Sum::Total);
    }
    SUBTOTAL_ENDINGS.iter().any(|ending| label.ends_with(ending)).then_some(Sum::Subtotal)
}

/// Returns true for what people write into a cell that they leave empty.
pub fn is_placeholder(text: &str) -> bool {
    ["", "/", "—", "——", "–", "无"].contains(&key(text).as_str())
}

/// Returns true for an error value as CSV has it: also LibreOffice's `Err:502`, and the `####` of a narrow column.
pub fn is_error_value(text: &str) -> bool {
    let is_code = |code: &str| code.parse::<u16>().is_ok();
    ERROR_VALUES.contains(&text) || text.starts_with("###") || text.strip_prefix("Err:").is_some_and(is_code)
}
