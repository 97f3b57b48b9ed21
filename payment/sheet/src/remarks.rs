//! What people write beside or in place of values: units, "ditto", "to be confirmed" and "cancelled".

use crate::words;

const SCALED_UNITS: [&str; 3] = ["万元", "千元", "亿元"];
/// Characters that follow 分 in the name of a company or of its branch.
const BRANCHES: [&str; 8] = ["公司", "行", "部", "店", "支", "理处", "众", "期"];
/// Words that hint at another unit, but may also be part of a harmless remark.
const DOUBTFUL_UNITS: &str = "美元 美金 港元 港币 欧元 日元 台币 usd hkd (eur) $ € 单位角 单位万 单位千 单位百 (万 (角) thousands millions incents";
/// The traditional characters in the words of a workbook, and the simplified ones in the same order.
const TRADITIONAL: &str = "號編贊稱戶賬帳資託銀紅類種個數總額計預單檔時間標誌圖視頻氣階萬億圓幣選現場開結佔項設頁權諾鏈說備註廢刪辦條規則聯繫稅獎題橫區鐘寬認動參與強調顏輪隨機內";
const SIMPLIFIED: &str = "号编赞称户账帐资托银红类种个数总额计预单档时间标志图视频气阶万亿元币选现场开结占项设页权诺链说备注废删办条规则联系税奖题横区钟宽认动参与强调颜轮随机内";
const _: () = assert!(TRADITIONAL.len() == SIMPLIFIED.len());

/// Returns the form in which words are compared, in simplified characters.
pub fn key(text: &str) -> String {
    let simplified = |character: char| {
        let at = TRADITIONAL.find(character);
        at.and_then(|at| SIMPLIFIED[at..].chars().next()).unwrap_or(character)
    };
    let key = words::key(text);
    if key.is_ascii() { key } else { key.chars().map(simplified).collect() }
}

fn is_one_of(words: &str, text: &str) -> bool {
    let key = key(text);
    words.split(' ').any(|word| word == key.trim_matches(['(', ')']))
}

/// Returns true for a word that points to another cell.
pub fn is_ditto(text: &str) -> bool {
    is_one_of(
        "同上 同前 同左 同下 如上 见上 同上行 同上一行 〃 ″ ” “ \" '' ↑ ditto asabove sameasabove",
        text,
    )
}

/// Returns true for a word that stands for a value that is not known yet.
pub fn is_stopgap(text: &str) -> bool {
    words::is_placeholder(text)
        || is_one_of("待定 待补 待补充 待确认 待提供 暂无 未知 略 ? tbd tba n/a none null", text)
}

/// Returns true for a remark by which a person takes a row out.
pub fn cancels(text: &str) -> bool {
    let key = key(text);
    let words = ["作废", "取消", "删除", "撤销", "不计入", "cancel", "deleted", "withdrawn"];
    key == "void" || words.iter().any(|word| key.contains(word))
}

/// Returns true for a remark that can only mean that its row is taken out. 撤销 and "withdrawn" may also be said of
/// a hold or of money.
pub fn only_cancels(text: &str) -> bool {
    let key = key(text);
    let word = key.trim_matches(['(', ')']).trim_start_matches(['已', '此', '本', '行']);
    is_one_of("取消 删除 不计入 void cancelled canceled deleted", word) || word.contains("作废")
}

/// Returns true for a remark that may give amounts another unit than yuan.
pub fn hints_at_other_unit(text: &str) -> bool {
    let key = key(text);
    is_one_of("万 万个 千个 角", text) || DOUBTFUL_UNITS.split(' ').any(|unit| key.contains(unit))
}

/// Returns true for a remark that gives amounts another unit than yuan, such as `单位：万元`. `共100万元` is an
/// amount, not a unit.
pub fn names_other_unit(text: &str) -> bool {
    let key = key(text);
    let is_numeral = |character: char| {
        character.is_ascii_digit() || "一二两三四五六七八九十百千壹贰叁肆伍陆柒捌玖拾佰仟".contains(character)
    };
    let is_scaled = |unit: &&str| key.match_indices(*unit).any(|(at, _)| !key[..at].ends_with(is_numeral));
    // 单位 is also a company, as in 付款单位：分公司.
    let is_company = |rest: &str| BRANCHES.iter().any(|branch| rest.starts_with(branch));
    let is_fen = ["分", "fen"].contains(&key.as_str())
        || ["(分)", "(fen)"].iter().any(|unit| key.contains(unit))
        || key.split("单位分").skip(1).any(|rest| !is_company(rest));
    is_fen || SCALED_UNITS.iter().any(is_scaled)
}

/// Returns true if a header names a newer version of the column `old`, as 新账号 does of 账号.
pub fn renews(header: &str, old: &str) -> bool {
    let header = key(header);
    let Some((before, after)) = header.split_once(&key(old)) else { return false };
    let words = ["新", "更正", "正确", "修改", "变更", "调整", "new", "correct", "updated"];
    words.iter().any(|word| before.contains(word) || after.contains(word))
}
