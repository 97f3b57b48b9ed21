//! Words that several parts of a report share, in both languages.

use world::ZoneId;
use world::text::Language;

use crate::oracle::Verdict;

/// The property of each oracle of a drill, in Chinese. An oracle states its own property in English.
const PROPERTIES_ZH: [(&str, &str); 28] = [
    ("hosts", "没有进程异常退出"),
    ("I1", "生成的红包个数和金额与预算一致"),
    ("I2", "每个红包同一时刻只属于一个节点"),
    ("I3", "每个红包最多发出一次"),
    ("I4", "每个确认拆开的红包恰好入账一次"),
    ("I5", "每个赞助商的账目分毫不差"),
    ("I6", "只有计划内的红包入账，且只记给中奖者"),
    ("I7", "已确认的写入和消息没有丢失"),
    ("I8", "存储的读写、监听和租约保持一致"),
    ("I9", "被隔离的可用区不确认任何写入，恢复后自动归队"),
    ("I10", "两个可用区即可继续服务，故障后集群自动恢复"),
    ("I11", "非法请求均被拒绝"),
    ("I14", "场次进行期间，红包持续发到用户手中"),
    ("I15", "中奖者足额收款，没有重复付款"),
    ("AMEND", "节点只按当前有效的计划发红包"),
    ("DOOR", "只有被隔离或已切出的节点才拒绝用户"),
    ("EXPOSURE", "页面的曝光次数不超过约定"),
    ("LIMIT", "用户入账的红包不超过限额"),
    ("LOAD", "过载的节点保持短队列，并优先拆红包"),
    ("OP", "运维命令的结果符合预期"),
    ("PB", "账本与银行的付款一致"),
    ("QC", "队列的计数相符"),
    ("QD", "消息按顺序送达，且只处理一次"),
    ("QL", "队列的上限既不被突破，也不提前拒绝"),
    ("RES", "用户下载的正是发布的资源"),
    ("RULES", "节点遵守活动规则"),
    ("SEAL", "每张红包凭证的随机数互不相同"),
    ("SKIP", "被跳过的红包很少，且不算作已发出"),
];

pub fn property(verdict: &Verdict, language: Language) -> &str {
    let chinese = PROPERTIES_ZH.iter().find(|(id, _)| *id == verdict.id).map(|(_, property)| *property);
    language.pick(None, chinese).unwrap_or(&verdict.property)
}

pub fn zone_name(zone: ZoneId, language: Language) -> String {
    format!("{} {zone}", language.pick("zone", "可用区"))
}

/// Formats a time to a tenth of a second, with its unit.
pub fn tenths(ms: u64, language: Language) -> String {
    format!("{:.1} {}", ms as f64 / 1e3, language.pick("s", "秒"))
}

/// Formats a wait to a hundredth of a second, with its unit.
pub fn wait(ms: u64, language: Language) -> String {
    format!("{:.2} {}", ms as f64 / 1e3, language.pick("s", "秒"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::drill::INVARIANTS;

    #[test]
    fn every_invariant_of_a_drill_has_chinese_words() {
        for id in INVARIANTS {
            assert!(PROPERTIES_ZH.iter().any(|(known, _)| *known == id), "{id}");
        }
    }
}
