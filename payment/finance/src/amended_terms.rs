//! Translates the terms that an amendment has changed, for statements and the plan's page.
//!
//! A manifest stores them in English, whose wording is frozen (`ticket::succession`).
//!
//! Invariant: the organiser's own texts, and any wording that is not known here, stay as they are.

use world::text::Language;

/// English patterns with their translations. Each `*` stands for the same text in both, in the same order.
type Patterns = [(&'static str, &'static str)];

const NAMES: &Patterns = &[
    ("scheme", "方案"),
    ("key budget", "单个密钥的金额上限"),
    ("slot *", "场次 *"),
    ("window * of slot *", "第 * 个时段（场次 *）"),
    ("page *", "页面 *"),
    ("batch *", "批次 *"),
    ("link of sponsor *", "赞助商 * 的链接"),
    ("prizes of * yuan", "* 元红包的个数"),
    ("name", "活动名称"),
    ("title", "页面标题"),
    ("logo", "标志"),
    ("banner", "横幅"),
    ("background picture", "背景图片"),
    ("packet picture", "红包图片"),
    ("share picture", "分享图片"),
    ("game", "玩法"),
    ("description", "活动简介"),
    ("footer", "页脚"),
    ("button text", "按钮文案"),
    ("win text", "中奖文案"),
    ("miss text", "未中奖文案"),
    ("end text", "结束文案"),
    ("background colour", "背景色"),
    ("packet colour", "红包颜色"),
    ("accent colour", "强调色"),
    ("rules", "活动规则"),
    ("organiser", "主办方"),
    ("contact", "联系方式"),
    ("conditions", "参与条件"),
    ("maximum prize", "最高奖额"),
    ("tax", "税率"),
];

const BATCH: &str = "*, account *, funded on *, *, * from * to * yuan*";
const BATCH_WORDS: &Patterns = &[
    ("own-funds", "自有资金"),
    ("undated", "未填"),
    ("logo", "商标"),
    ("picture", "图片"),
    ("video", "视频"),
    ("lucky", "拼手气"),
    ("double-mean", "二倍均值"),
    ("fixed", "固定"),
    ("tiers", "档位"),
    (", page *", "，页面 *"),
];

/// Returns the name of the term that a manifest calls `what`.
pub fn name(what: &str, language: Language) -> String {
    language.pick(what.to_owned(), translate(what, NAMES))
}

/// Returns a value of that term.
pub fn value(what: &str, text: &str, language: Language) -> String {
    let chinese = match what.split(' ').next().unwrap_or_default() {
        "batch" => batch(text).unwrap_or_else(|| text.to_owned()),
        "page" => {
            translate(text, &[("weight *, * exposures", "权重 *，承诺曝光 * 次"), ("weight *", "权重 *")])
        }
        "slot" => translate(text, &[("day *", "日序号 *")]),
        "key" | "maximum" => translate(text, &[("* yuan", "* 元")]),
        "game" => translate(text, &[("rain", "红包雨")]),
        "logo" | "banner" | "background" | "packet" | "share" => {
            translate(text, &[("*, digest *", "*，摘要 *")])
        }
        _ => text.to_owned(),
    };
    language.pick(text.to_owned(), chinese)
}

/// Describes a term, with its value if it has one. A statement in English is bilingual, so it has the Chinese too.
pub(crate) fn in_statement(what: &str, text: Option<&str>, language: Language) -> String {
    let [chosen, chinese] = [language, Language::Chinese].map(|language| match text {
        Some(text) => format!("{}: {}", name(what, language), value(what, text, language)),
        None => name(what, language),
    });
    if chosen == chinese { chosen } else { format!("{chosen} / {chinese}") }
}

fn batch(text: &str) -> Option<String> {
    let [sponsor, account, date, kind, split, min, max, page]: [&str; 8] =
        captures(text, BATCH)?.try_into().ok()?;
    let [account, date, kind, split, page] =
        [account, date, kind, split, page].map(|word| translate(word, BATCH_WORDS));
    Some(format!("{sponsor}，账户 {account}，到账日 {date}，{kind}，{split}，单个 {min} 至 {max} 元{page}"))
}

/// Applies the first pattern that matches.
fn translate(text: &str, patterns: &Patterns) -> String {
    for (english, chinese) in patterns {
        let Some(parts) = captures(text, english) else { continue };
        let pairs = chinese.split('*').zip(parts.into_iter().chain([""]));
        return pairs.flat_map(|(literal, part)| [literal, part]).collect();
    }
    text.to_owned()
}

/// Returns what each `*` of a pattern stands for in `text`.
fn captures<'a>(text: &'a str, pattern: &str) -> Option<Vec<&'a str>> {
    let mut literals = pattern.split('*');
    let mut rest = text.strip_prefix(literals.next()?)?;
    let Some(ending) = literals.next_back() else { return rest.is_empty().then(Vec::new) };
    let mut parts = Vec::new();
    for literal in literals {
        let (part, after) = rest.split_once(literal)?;
        parts.push(part);
        rest = after;
    }
    parts.push(rest.strip_suffix(ending)?);
    Some(parts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_statement_in_english_has_its_terms_in_both_languages() {
        let shown = |language| in_statement("page tea", Some("weight 3"), language);
        assert_eq!(shown(Language::English), "page tea: weight 3 / 页面 tea: 权重 3");
        assert_eq!(shown(Language::Chinese), "页面 tea: 权重 3");
    }

    #[test]
    fn the_programs_words_are_translated_and_the_organisers_are_not() {
        for (what, text, expected) in [
            ("page tea", "weight 3, 500 exposures", "页面 tea: 权重 3，承诺曝光 500 次"),
            ("window 2 of slot rain", "pace_percent = 50", "第 2 个时段（场次 rain）: pace_percent = 50"),
            ("maximum prize", "8.88 yuan", "最高奖额: 8.88 元"),
            ("rules", "Win 8.88 yuan", "活动规则: Win 8.88 yuan"),
            ("names", "day 1", "names: day 1"),
            (
                "batch KH1",
                "Tea*, Ltd, account E-1, funded on undated, video, lucky from 0.50 to 5.00 yuan, page logo",
                "批次 KH1: Tea*, Ltd，账户 E-1，到账日 未填，视频，拼手气，单个 0.50 至 5.00 元，页面 logo",
            ),
        ] {
            let line = |language| format!("{}: {}", name(what, language), value(what, text, language));
            assert_eq!(line(Language::Chinese), expected);
            assert_eq!(line(Language::English), format!("{what}: {text}"));
        }
    }
}
