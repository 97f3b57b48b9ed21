//! The words for kinds and splits in a budget, in English or Chinese.

use sheet::remarks::key;
use ticket::record::Kind;

use super::Split;

pub(super) fn kind(text: &str) -> Option<Kind> {
    match key(text).as_str() {
        "logo" | "标志" | "商标" | "徽标" | "图标" | "cash" | "现金" | "现金红包" => {
            Some(Kind::Logo)
        }
        "picture" | "图片" => Some(Kind::Picture),
        "video" | "视频" => Some(Kind::Video),
        _ => None,
    }
}

/// Reads the name of a split; tiers come without their faces.
pub(super) fn split(text: &str) -> Option<Split> {
    match key(text).as_str() {
        "doublemean" | "二倍均值" | "二倍均值法" => Some(Split::DoubleMean),
        "lucky" | "拼手气" | "拼手气红包" | "随机" | "随机金额" => Some(Split::Lucky),
        "fixed" | "固定" | "固定金额" | "等额" | "定额" | "平均" | "普通红包" => {
            Some(Split::Fixed)
        }
        "tiers" | "档位" | "分档" | "阶梯" => Some(Split::Tiers(Vec::new())),
        _ => None,
    }
}
