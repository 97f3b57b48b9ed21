//! The words of a budget as people type them: in any letter case, in full width, in English or Chinese.

use ticket::record::Kind;

use super::Split;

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
const SCALED_UNITS: [&str; 4] = ["万元", "萬元", "千元", "亿元"];

/// A row that adds up others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sum {
    /// The sum of all batches.
    Total,
    /// The sum of the batches since the sum before.
    Subtotal,
}

/// Removes spaces and invisible characters, which come along when text is pasted, from both ends.
pub(super) fn trimmed(text: &str) -> &str {
    let is_invisible =
        |sign: char| matches!(sign, '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{feff}');
    text.trim_matches(|sign: char| sign.is_whitespace() || is_invisible(sign))
}

/// Returns the ASCII form of a full-width character, a space for any space, and any other as it is.
pub(super) fn narrow(sign: char) -> char {
    match sign {
        '！'..='～' => char::from_u32(u32::from(sign) - FULL_WIDTH_OFFSET).unwrap_or(sign),
        '￥' => '¥',
        '。' => '.',
        '’' => '\'',
        '\n' => '\n',
        _ if sign.is_whitespace() => ' ',
        _ => sign,
    }
}

/// Returns a text in narrow lower case.
pub(super) fn folded(text: &str) -> String {
    text.chars().map(|sign| narrow(sign).to_ascii_lowercase()).collect()
}

/// Returns the form in which words are compared: [`folded`], without spaces and punctuation.
pub(super) fn key(text: &str) -> String {
    let mut key = folded(text);
    key.retain(|sign| !" \n_-.:*".contains(sign));
    key
}

pub(super) fn kind(text: &str) -> Option<Kind> {
    match key(text).as_str() {
        "logo" | "标志" | "商标" | "徽标" | "图标" => Some(Kind::Logo),
        "picture" | "图片" => Some(Kind::Picture),
        "video" | "视频" => Some(Kind::Video),
        _ => None,
    }
}

/// Reads the name of a split; tiers come without their faces.
pub(super) fn split(text: &str) -> Option<Split> {
    match key(text).as_str() {
        "doublemean" | "二倍均值" | "二倍均值法" => Some(Split::DoubleMean),
        "lucky" | "拼手气" => Some(Split::Lucky),
        "fixed" | "固定" | "固定金额" | "等额" | "定额" => Some(Split::Fixed),
        "tiers" | "档位" | "分档" | "阶梯" => Some(Split::Tiers(Vec::new())),
        _ => None,
    }
}

/// Reads the label of a row of sums, such as `合计：` or `Aurora Soda Total`.
pub(super) fn sum(text: &str) -> Option<Sum> {
    let key = key(text);
    let label = key.split('(').next().unwrap_or_default();
    if GRAND_TOTALS.contains(&label) {
        return Some(Sum::Total);
    }
    SUBTOTAL_ENDINGS.iter().any(|ending| label.ends_with(ending)).then_some(Sum::Subtotal)
}

/// Returns true for what people write into a cell that they leave empty.
pub(super) fn is_placeholder(text: &str) -> bool {
    ["", "/", "—", "——", "–", "无"].contains(&key(text).as_str())
}

/// Returns true for an error value as CSV has it: also LibreOffice's `Err:502`, and the `####` of a narrow column.
pub(super) fn is_error_value(text: &str) -> bool {
    let is_code = |code: &str| code.parse::<u16>().is_ok();
    ERROR_VALUES.contains(&text) || text.starts_with("###") || text.strip_prefix("Err:").is_some_and(is_code)
}

/// Returns true for a remark that gives amounts another unit than yuan, such as `单位：万元`. `共100万元` is an
/// amount, not a unit.
pub(super) fn names_other_unit(text: &str) -> bool {
    let key = key(text);
    let is_numeral = |sign: char| sign.is_ascii_digit() || "一二两三四五六七八九十百千".contains(sign);
    let is_scaled = |unit: &&str| key.match_indices(*unit).any(|(at, _)| !key[..at].ends_with(is_numeral));
    let is_fen = ["分", "fen"].contains(&key.as_str())
        || ["单位分", "(分)", "(fen)"].iter().any(|unit| key.contains(unit));
    is_fen || SCALED_UNITS.iter().any(is_scaled)
}
