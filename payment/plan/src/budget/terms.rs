//! The words for kinds, splits and units in a budget, in English or Chinese.

use sheet::words::key;
use ticket::record::Kind;

use super::Split;

const SCALED_UNITS: [&str; 4] = ["万元", "萬元", "千元", "亿元"];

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

/// Returns true for a remark that gives amounts another unit than yuan, such as `单位：万元`. `共100万元` is an
/// amount, not a unit.
pub(super) fn names_other_unit(text: &str) -> bool {
    let key = key(text);
    let is_numeral =
        |character: char| character.is_ascii_digit() || "一二两三四五六七八九十百千".contains(character);
    let is_scaled = |unit: &&str| key.match_indices(*unit).any(|(at, _)| !key[..at].ends_with(is_numeral));
    let is_fen = ["分", "fen"].contains(&key.as_str())
        || ["单位分", "(分)", "(fen)"].iter().any(|unit| key.contains(unit));
    is_fen || SCALED_UNITS.iter().any(is_scaled)
}
