//! The table of fault kinds, and the classes that a seed turns on or off. Each kind's row gives its targets,
//! the range of its amount, and its description in reports.
//!
//! A fault is an interval, not a pair of actions, so validation, shrinking and reports never have to match a
//! start with its end. A fault always ends as its kind says; a different ending needs a new kind.
//!
//! Invariant: kinds differ only in their rows and in how the nemesis injects them.

use std::fmt;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};
use world::NodeId;
use world::text::Language;

use super::{BankFault, Store, TicketDamage, ZoneVerb, list_in};
use crate::target::Target;

/// Meaning of a fault's `where`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Aim {
    /// Must be empty: the fault has no place.
    All,
    Nodes,
    Pair,
    Zone,
    /// One side of links; `and` is the other side, or all other zones.
    Links,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    Moment,
    Spell,
    /// The nodes are down until its end.
    Outage,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    /// Name in drill files and in counts.
    pub name: &'static str,
    pub class: Class,
    pub aim: Aim,
    pub effect: Effect,
    /// Valid amounts; `0..=0` if the kind takes none.
    pub amount: RangeInclusive<i64>,
    pub says: &'static str,
    pub says_zh: &'static str,
}

macro_rules! classes {
    ($($class:ident,)+) => {
        /// Class of faults. Its position selects a random stream, so add new classes at the end.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        #[serde(rename_all = "kebab-case")]
        pub enum Class {
            $($class,)+
        }

        impl Class {
            pub const ALL: &[Class] = &[$(Class::$class,)+];
        }
    };
}

// Amnesia, Zombie, SlowSurvivors, NodesDown and ForgottenFailover combine kinds (episode.rs).
classes! {
    Crash, PowerCut, Blackout, Pause, Zone, Partition, OneWay, Flap, Hold, Latency, Loss, Repeat,
    SlowDisk, FullDisk, FailedSync, BitRot, DamagedFile, LostDisk, SwappedDisks, Clock, Election, Snapshot,
    Overload, Clients, Backlog, Bank, TicketFile, OldController, Operator, Amnesia, Zombie, Surge,
    SlowSurvivors, NodesDown, StalledStore, ForgottenFailover,
}

impl fmt::Display for Class {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = serde_json::to_value(self).expect("a class is a word");
        f.write_str(text.as_str().expect("a class is a word"))
    }
}

macro_rules! kinds {
    ($($variant:ident $(($how:ty))? = $name:literal, $class:ident, $aim:ident, $effect:ident, $amount:expr, $says:literal, $says_zh:literal;)+) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(tag = "kind", content = "how", rename_all = "kebab-case")]
        pub enum Kind {
            $($variant $(($how))?,)+
        }

        impl Kind {
            pub const TABLE: &[Row] = &[$(Row {
                name: $name,
                class: Class::$class,
                aim: Aim::$aim,
                effect: Effect::$effect,
                amount: $amount,
                says: $says,
                says_zh: $says_zh,
            },)+];

            pub fn row(&self) -> &'static Row {
                let name = match self { $(Kind::$variant { .. } => $name,)+ };
                Kind::TABLE.iter().find(|row| row.name == name).expect("every kind has a row")
            }
        }
    };
}

const DAY_MS: i64 = 86_400_000;

kinds! {
    Crash = "crash", Crash, Nodes, Outage, 0..=0, "crash of {where}",
        "{where} 的进程崩溃";
    PowerCut = "power-cut", PowerCut, Nodes, Outage, 0..=100, "power cut at {where}, up to {amount} % of unsynced writes survive",
        "{where} 断电，未落盘的写入最多保留 {amount}%";
    Pause = "pause", Pause, Nodes, Spell, 0..=0, "{where} stalls",
        "{where} 卡住不动";
    Partition = "partition", Partition, Links, Spell, 0..=0, "network partition between {where} and {and}",
        "{where} 与 {and} 之间的网络中断";
    OneWay = "one-way", OneWay, Links, Spell, 0..=0, "one-way partition: messages from {where} to {and} are dropped",
        "单向断网：从 {where} 发往 {and} 的消息全部丢失";
    Firewall = "firewall", OneWay, Links, Spell, 0..=0, "a firewall drops the calls from {where} to {and}, but not those the other way",
        "防火墙丢弃从 {where} 发往 {and} 的调用，反方向的调用不受影响";
    Flap = "flap", Flap, Links, Spell, 1..=60_000, "links between {where} and {and} go down and up, each time for up to {amount} ms",
        "{where} 与 {and} 之间的线路时通时断，每次最长 {amount} 毫秒";
    Hold = "hold", Hold, Links, Spell, 0..=0, "messages between {where} and {and} are held back and arrive in a burst",
        "{where} 与 {and} 之间的消息被积压，随后集中到达";
    Latency = "latency", Latency, Links, Spell, 1..=60_000, "messages between {where} and {and} take up to {amount} ms",
        "{where} 与 {and} 之间的消息最长需要 {amount} 毫秒";
    LoseMessages = "lose-messages", Loss, Links, Spell, 1..=100, "every 100 ms, with a chance of {amount} %, the messages in flight between {where} and {and} are lost",
        "{where} 与 {and} 之间的在途消息每 100 毫秒有 {amount}% 的概率丢失";
    RepeatMessages = "repeat-messages", Repeat, All, Spell, 1..=100, "{amount} % of the requests arrive twice",
        "{amount}% 的请求重复到达";
    SlowDisk = "slow-disk", SlowDisk, Nodes, Spell, 1..=60_000, "each sync at {where} takes {amount} ms longer",
        "{where} 的每次落盘多耗时 {amount} 毫秒";
    StalledStore = "stalled-store", StalledStore, Nodes, Spell, 0..=0, "the store of {where} stalls, because its flushes lag",
        "{where} 的存储因刷盘滞后而停顿";
    FullDisk = "full-disk", FullDisk, Nodes, Spell, 0..=0, "the disk of {where} is full",
        "{where} 的磁盘已满";
    FailSync = "fail-sync", FailedSync, Nodes, Moment, 0..=0, "the next sync at {where} fails",
        "{where} 的下一次落盘失败";
    BitRot(Store) = "bit-rot", BitRot, Nodes, Moment, 1..=1_000_000, "{amount} bits of the {how} at {where} flip",
        "{where} 的数据（{how}）有 {amount} 个比特翻转";
    FileMissing(Store) = "file-missing", DamagedFile, Nodes, Outage, 0..=0, "{where} is down, and a file of the {how} goes missing",
        "{where} 停机，并丢失一个文件（{how}）";
    FileTruncated(Store) = "file-truncated", DamagedFile, Nodes, Outage, 0..=0, "{where} is down, and a file of the {how} is truncated",
        "{where} 停机，一个文件（{how}）被截断";
    FileRolledBack(Store) = "file-rolled-back", DamagedFile, Nodes, Outage, 0..=0, "{where} is down, and a file of the {how} is replaced by an older one",
        "{where} 停机，一个文件（{how}）被换成旧版本";
    LoseDisk = "lose-disk", LostDisk, Nodes, Outage, 0..=0, "{where} loses its disk",
        "{where} 的磁盘损毁";
    SwapDisks = "swap-disks", SwappedDisks, Pair, Outage, 0..=0, "{where} swap disks",
        "{where} 的磁盘被对调";
    ClockJump = "clock-jump", Clock, Nodes, Spell, -DAY_MS..=DAY_MS, "the clock of {where} is {amount} ms off",
        "{where} 的时钟偏差 {amount} 毫秒";
    ClockDrift = "clock-drift", Clock, Nodes, Spell, -500_000..=500_000, "the clock of {where} drifts by {amount} ppm",
        "{where} 的时钟漂移 {amount} ppm";
    Elect = "elect", Election, Nodes, Moment, 0..=0, "{where} stands for election",
        "{where} 发起选举";
    TransferLeader = "transfer-leader", Election, Nodes, Moment, 0..=0, "a leader transfers leadership to {where}",
        "一个主节点把领导权交给 {where}";
    Snapshot = "snapshot", Snapshot, Nodes, Moment, 0..=0, "snapshots are taken and logs are trimmed at {where}",
        "{where} 生成快照并裁剪日志";
    Burst = "burst", Overload, All, Spell, 2..=1_000, "{amount} times as many users",
        "用户增至 {amount} 倍";
    Surge = "surge", Surge, Nodes, Spell, 2..=10, "users send {amount} times as many requests as {where} can serve",
        "用户的请求达到 {where} 处理能力的 {amount} 倍";
    StopSettlers = "stop-settlers", Backlog, Nodes, Spell, 0..=0, "settlers stop at {where}",
        "{where} 停止结算";
    CrashCrowd = "crash-crowd", Clients, All, Moment, 1..=100, "{amount} % of the users' devices fail",
        "{amount}% 的用户设备出现故障";
    BankFault(BankFault) = "bank-fault", Bank, All, Spell, 1..=100, "the bank misbehaves ({how}) in {amount} % of the calls",
        "银行在 {amount}% 的调用中出现异常（{how}）";
    DamageTicketFile(TicketDamage) = "damage-ticket-file", TicketFile, Nodes, Moment, 0..=0, "a ticket file at {where} is damaged ({how})",
        "{where} 的一个红包文件损坏（{how}）";
    OldController(ZoneVerb) = "old-controller", OldController, Zone, Spell, 0..=0, "a controller decides on the {how} of {where} and stalls before committing it",
        "一个控制节点对 {where} 作出决定（{how}），但在提交前卡住";
}

/// Fault from one moment to another, in simulated milliseconds since the start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Fault {
    pub from_ms: u64,
    /// Equal to the start if the kind happens at one moment.
    pub to_ms: u64,
    #[serde(flatten)]
    pub kind: Kind,
    /// Targets of the fault.
    #[serde(rename = "where", default, skip_serializing_if = "Vec::is_empty")]
    pub place: Vec<Target>,
    /// Other side of the links.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub and: Vec<Target>,
    #[serde(default)]
    pub amount: i64,
}

impl Fault {
    pub(crate) fn hits(&self, node: NodeId) -> bool {
        self.place.iter().any(|place| place.covers(node))
    }

    /// Returns true if the node stands on the other side of the links.
    pub fn faces(&self, node: NodeId) -> bool {
        if self.and.is_empty() { !self.hits(node) } else { self.and.iter().any(|place| place.covers(node)) }
    }

    /// Returns true if the node is down until the fault ends.
    pub fn stops(&self, node: NodeId) -> bool {
        self.kind.row().effect == Effect::Outage && self.hits(node)
    }

    /// Returns true if its nodes are dead or hang, and their disks are unharmed.
    pub(crate) fn silences(&self) -> bool {
        matches!(self.kind, Kind::Crash | Kind::PowerCut | Kind::Pause)
    }

    /// Describes the fault for a report.
    pub fn describe(&self, language: Language) -> String {
        let word = |place: &Target| match (place, language) {
            (Target::Zone(zone), _) => format!("{} {zone}", language.pick("zone", "可用区")),
            (Target::Crowd, Language::Chinese) => "用户".to_owned(),
            (Target::Operator, Language::Chinese) => "运维".to_owned(),
            (Target::Bank, Language::Chinese) => "银行".to_owned(),
            (other, _) => other.to_string(),
        };
        let words = |places: &[Target]| list_in(&places.iter().map(word).collect::<Vec<String>>(), language);
        let kind = serde_json::to_value(self.kind).expect("a kind is plain data");
        let how = kind["how"].as_str().unwrap_or_default().replace('-', " ");
        let others = language.pick("the other zones", "其他可用区");
        let and = if self.and.is_empty() { others.to_owned() } else { words(&self.and) };
        let row = self.kind.row();
        let text = language.pick(row.says, row.says_zh).replace("{where}", &words(&self.place));
        let text = text.replace("{and}", &and).replace("{amount}", &self.amount.to_string());
        let text = text.replace("{how}", &how);
        language.pick(text.clone(), without_spaces_in_chinese(&text))
    }
}

/// Removes the spaces between two Chinese characters. They are meant for names in Latin letters.
fn without_spaces_in_chinese(text: &str) -> String {
    let mut joined = String::new();
    for word in text.split(' ') {
        let is_latin = |letter: char| letter.is_ascii();
        if joined.ends_with(is_latin) || (!joined.is_empty() && word.starts_with(is_latin)) {
            joined.push(' ');
        }
        joined.push_str(word);
    }
    joined
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.describe(Language::English))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_documentation_names_every_kind_and_class_in_its_row() {
        let table = include_str!("../../../docs/simulation/faults.md");
        for Row { name, class, effect, amount, .. } in Kind::TABLE {
            let mark = if *effect == Effect::Moment { "*" } else { "" };
            let head = format!("| `{name}`{mark} | `{class}` |");
            let row = table.lines().find(|line| line.starts_with(&head));
            let row = row.unwrap_or_else(|| panic!("no row begins with {head}"));
            assert_eq!(row.matches('|').count(), 5, "{row}");
            let range = format!("{} to {}", amount.start(), amount.end());
            assert!(*amount.end() == 0 || row.replace(',', "").contains(&range), "{name} takes {range}");
        }
        for class in Class::ALL {
            assert!(table.contains(&format!("`{class}`")), "{class} is in no row");
        }
    }

    #[test]
    fn a_fault_is_written_and_told_as_a_person_would() {
        let told = |fault: &str| {
            let text = format!("{{\"from_ms\": 5, \"to_ms\": 5, {fault}}}");
            serde_json::from_str::<Fault>(&text).expect("a fault").to_string()
        };
        let cut = told(r#""kind": "partition", "where": ["a"], "and": ["b1", "crowd"]"#);
        assert_eq!(cut, "network partition between zone a and b1 and crowd");
        let rot = told(r#""kind": "bit-rot", "how": "log", "where": ["a1"], "amount": 3"#);
        assert_eq!(rot, "3 bits of the log at a1 flip");
    }
}
