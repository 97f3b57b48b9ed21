//! Chinese numerals, which the formats `[DBNum1]` to `[DBNum3]` show.

use crate::words::narrow;

const DIGITS: [&str; 10] =
    ["〇零○", "一壹", "二贰貳", "三叁参參", "四肆", "五伍", "六陆陸", "七柒", "八捌", "九玖"];
/// Signs that multiply the digit before them.
const PLACES: [(&str, u64); 3] = [("十拾", 10), ("百佰", 100), ("千仟", 1_000)];
/// Signs that multiply the group of digits before them.
const GROUPS: [(&str, u64); 2] = [("万萬", 10_000), ("亿億", 100_000_000)];
const DECIMAL_MARKS: [char; 3] = ['.', '点', '點'];
const RADIX: u32 = 10;

fn digit(character: char) -> Option<u64> {
    let chinese = || (0..).zip(DIGITS).find(|(_, signs)| signs.contains(character)).map(|(digit, _)| digit);
    narrow(character).to_digit(RADIX).map(u64::from).or_else(chinese)
}

fn factor(table: &[(&str, u64)], character: char) -> Option<u64> {
    table.iter().find(|(signs, _)| signs.contains(character)).map(|(_, factor)| *factor)
}

/// Returns `1200.5` for `壹仟贰佰.伍元`; `None` if the text has plain digits, or is more than a number of yuan.
pub(super) fn in_digits(shown: &str) -> Option<String> {
    if shown.contains(|character: char| character.is_ascii_digit()) {
        return None;
    }
    let number: String = shown.trim_end_matches(['元', '圆', '整', '个']).chars().map(narrow).collect();
    let number = number.replace(['¥', ','], "");
    let (whole, decimals) = number.split_once(DECIMAL_MARKS).unwrap_or((&number, ""));
    let decimals: Option<String> = decimals.chars().map(|sign| Some(digit(sign)?.to_string())).collect();
    Some(format!("{}.{}", whole_number(whole)?, decimals?))
}

fn whole_number(text: &str) -> Option<u64> {
    let mut total: u64 = 0;
    let mut group: u64 = 0;
    let mut digits: u64 = 0;
    for character in text.chars() {
        if let Some(place) = factor(&PLACES, character) {
            // 十二 is 一十二.
            group = group.checked_add(digits.max(1).checked_mul(place)?)?;
            digits = 0;
        } else if let Some(scale) = factor(&GROUPS, character) {
            total = total.checked_add(group.checked_add(digits)?.checked_mul(scale)?)?;
            group = 0;
            digits = 0;
        } else {
            digits = digits.checked_mul(RADIX.into())?.checked_add(digit(character)?)?;
        }
    }
    total.checked_add(group)?.checked_add(digits)
}
