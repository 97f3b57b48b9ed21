//! Words the answers to a reader's questions, for the terminal and the HTML report alike.
//!
//! Invariant: a figure that was not simulated is called an estimate, and has two significant digits.

use ticket::money::{Tally, yuan};
use world::text::{Language, grouped};

use super::Names;
use super::lanes::Condition;
use super::left_behind::{LeftBehind, SlotRest};
use super::own_event::EventScale;
use super::story::{Band, Scale, Story, Subject};
use super::users::{Calls, Symptom, Symptomatic, ZoneCalls};
use super::words::{tenths, wait, zone_name};

const FEN_PER_YUAN: u64 = 100;

pub struct Section {
    pub title: &'static str,
    pub blocks: Vec<Block>,
}

pub enum Block {
    Text(String),
    Table {
        heads: Vec<&'static str>,
        rows: Vec<Vec<String>>,
    },
    /// Lines for a shell.
    Commands(String),
}

/// A figure for the head of the report.
pub struct Headline {
    pub value: String,
    pub label: &'static str,
}

pub fn headlines(story: &Story, language: Language) -> Vec<Headline> {
    let opens = story.users.opens;
    let part = |part: u64, whole: u64| {
        let [part, whole] = [part, whole].map(grouped);
        language.pick(format!("{part} of {whole}"), format!("{part} / {whole}"))
    };
    let mut headlines = vec![
        (
            wait(opens.longest_ms, language),
            language.pick("longest wait to open a packet", "拆红包的最长等待"),
        ),
        (part(opens.failed, opens.count), language.pick("opens got no answer", "次拆红包没有得到答复")),
    ];
    headlines.extend(story.left_behind.iter().map(|left| {
        let label = language.pick("packets went back to the sponsors", "个红包退回赞助商");
        (part(left.simulated.count, planned(left)), label)
    }));
    let commands = story.timeline.iter().filter(|entry| entry.who == Subject::Operator).count();
    headlines.push((commands.to_string(), language.pick("commands by the operator", "条运维命令")));
    headlines.into_iter().map(|(value, label)| Headline { value, label }).collect()
}

pub fn answers(story: &Story, language: Language) -> [Section; 4] {
    let left = match &story.left_behind {
        Some(left) => left_behind(left, story.scale.event.as_ref(), language),
        None => vec![text(
            language,
            "Unknown: the run ended before the books were closed.",
            "未知：演练在结账之前就结束了。",
        )],
    };
    [
        Section {
            title: language.pick("How long did users wait?", "用户等了多久？"),
            blocks: users(story, language),
        },
        Section {
            title: language.pick("What stayed behind?", "有多少红包没有发到用户手中？"), blocks: left
        },
        Section {
            title: language.pick("What do I type on the day?", "活动当天要输入什么命令？"),
            blocks: steps(story, language),
        },
        Section {
            title: language.pick("What was simulated?", "模拟了什么？"),
            blocks: scale(&story.scale, language),
        },
    ]
}

fn text(language: Language, english: impl Into<String>, chinese: impl Into<String>) -> Block {
    Block::Text(language.pick(english.into(), chinese.into()))
}

fn scale(scale: &Scale, language: Language) -> Vec<Block> {
    let phones = match scale.names {
        _ if scale.is_proxied => text(
            language,
            "Phones: they call the nodes directly. Your proxies are not simulated, and may add to every wait.",
            "手机：直接访问各节点。您自己的代理未被模拟，它可能延长每一次等待。",
        ),
        Names::Many => text(
            language,
            "Phones: they run hongbao's client, and know a name for each node.",
            "手机：运行 hongbao 的客户端，并知道每个节点各自的域名。",
        ),
        Names::One => text(
            language,
            "Phones: they run hongbao's client, and know one name, which leads to all nodes.",
            "手机：运行 hongbao 的客户端，只知道一个域名，它指向所有节点。",
        ),
    };
    let lines = text(
        language,
        "Waits: they leave out TLS handshakes and the delay of a mobile network.",
        "等待时间：不含 TLS 握手和移动网络的延迟。",
    );
    let of_event = scale.event.iter().flat_map(|event| event.sentences(language));
    let of_cluster = scale.cluster.iter().flat_map(|cluster| cluster.sentences(language));
    of_event.chain(of_cluster).map(Block::Text).chain([phones, lines]).collect()
}

fn steps(story: &Story, language: Language) -> Vec<Block> {
    let mut blocks = Vec::new();
    let has_acted = story.steps.iter().any(|step| step.is_change);
    if !has_acted && story.conditions().any(|condition| condition == Condition::HalfAlive) {
        blocks.push(text(
            language,
            "Nobody acted in this drill. While a zone is half alive, `status` offers its failover; the waits above \
             are those without one.",
            "本次演练中无人操作。可用区时好时坏期间，`status` 会建议将它切出；上面的等待时间是未切出时的结果。",
        ));
    } else if !has_acted && story.ok() {
        blocks.push(text(
            language,
            "Nothing is needed: the cluster gets through this by itself. These commands only show what happens.",
            "无需任何操作，集群会自行应对。下面的命令只用于查看情况。",
        ));
    }
    blocks.push(Block::Commands(story.steps.iter().map(|step| step.with_comment(language)).collect()));
    blocks
}

fn users(story: &Story, language: Language) -> Vec<Block> {
    let users = &story.users;
    let heads = language.pick(
        vec![
            "users of",
            "longest open",
            "opens",
            "slow",
            "failed",
            "longest shake",
            "shakes",
            "slow",
            "failed",
        ],
        vec!["用户所在", "拆红包最长", "次数", "慢", "失败", "摇一摇最长", "次数", "慢", "失败"],
    );
    let rows = users.zones.iter().map(|zone| waits(zone, language)).collect();
    let mut blocks = vec![Block::Table { heads, rows }];
    if users.spells.is_empty() {
        blocks.push(text(language, "No call failed or took over a second.", "没有任何请求失败或超过 1 秒。"));
        return blocks;
    }
    let time = tenths(users.affected_ms, language);
    blocks.push(text(
        language,
        format!("A call is slow if it takes over a second. Some users were affected for {time} in all."),
        format!("超过 1 秒的请求算作慢。部分用户受到影响的时间共 {time}。"),
    ));
    let heads = language.pick(vec!["users of", "from", "until", "saw"], vec!["用户所在", "从", "到", "现象"]);
    blocks.push(Block::Table { heads, rows: users.spells.iter().map(|one| spell(one, language)).collect() });
    if outlasts_a_slot(story) {
        blocks.push(text(
            language,
            "The trouble outlasted a slot. Between slots nobody can win, so in a longer slot it would affect users for \
             longer.",
            "影响持续到了场次结束。场次之间无人中奖，所以在更长的场次中，用户受影响的时间会更长。",
        ));
    }
    blocks
}

fn waits(ZoneCalls { zone, opens, shakes }: &ZoneCalls, language: Language) -> Vec<String> {
    let cells = |calls: &Calls| {
        let counts = [calls.count, calls.slow, calls.failed].map(grouped);
        std::iter::once(wait(calls.longest_ms, language)).chain(counts)
    };
    std::iter::once(zone_name(*zone, language)).chain(cells(opens)).chain(cells(shakes)).collect()
}

/// Returns true if the users of a zone still won nothing when a slot ended.
fn outlasts_a_slot(story: &Story) -> bool {
    /// A slot's packets are released before the last of so many parts.
    const PARTS: u64 = 5;
    let mut droughts = story.users.spells.iter().filter(|spell| spell.symptom == Symptom::NoPackets);
    droughts.any(|drought| {
        let is_late_in = |slot: &Band| slot.to_ms - (slot.to_ms - slot.from_ms) / PARTS < drought.to_ms;
        story.slots.iter().any(|slot| drought.from_ms < slot.to_ms && is_late_in(slot))
    })
}

pub(super) fn symptom(symptom: Symptom, language: Language) -> &'static str {
    match symptom {
        Symptom::Shakes => language.pick("slow or failed shakes", "摇一摇变慢或失败"),
        Symptom::Opens => language.pick("slow or failed opens", "拆红包变慢或失败"),
        Symptom::NoPackets => language.pick("no winning shake", "摇不到红包"),
    }
}

fn spell(spell: &Symptomatic, language: Language) -> Vec<String> {
    let [from, until] = [spell.from_ms, spell.to_ms].map(|at_ms| tenths(at_ms, language));
    vec![zone_name(spell.zone, language), from, until, symptom(spell.symptom, language).to_owned()]
}

fn planned(left: &LeftBehind) -> u64 {
    left.slots.iter().map(|rest| rest.planned).sum()
}

fn left_behind(left: &LeftBehind, scale: Option<&EventScale>, language: Language) -> Vec<Block> {
    let event = scale.map(|scale| Tally { count: scale.packets, fen: scale.total_fen }).unwrap_or_default();
    let [planned, packets, unissued] = [planned(left), left.simulated.count, left.never_issued].map(grouped);
    let yuan = yuan(left.simulated.fen.get());
    let mut blocks = vec![match left.simulated.count {
        0 => text(
            language,
            format!("Simulated: nothing. All {planned} packets were credited to users."),
            format!("模拟结果：没有。全部 {planned} 个红包都已记入用户账户。"),
        ),
        _ => text(
            language,
            format!(
                "Simulated: {packets} of {planned} packets with {yuan} yuan, which return to the sponsors. {unissued} of \
                 them were never issued."
            ),
            format!(
                "模拟结果：{planned} 个红包中有 {packets} 个，共 {yuan} 元，将退回赞助商。其中 {unissued} 个从未发出。"
            ),
        ),
    }];
    blocks.extend(left.estimate.map(|estimate| estimated(estimate, event, language)));
    if left.simulated.count > 0 {
        let mut heads =
            language.pick(vec!["slot", "packets", "left", "yuan"], vec!["场次", "红包", "剩余", "元"]);
        let of_estimate = language.pick(
            ["real packets (estimate)", "real yuan (estimate)"],
            ["实际个数（估计）", "实际金额（估计）"],
        );
        heads.extend(left.estimate.iter().flat_map(|_| of_estimate));
        blocks.push(Block::Table { heads, rows: left.slots.iter().map(|rest| row(rest, event)).collect() });
    }
    blocks
}

fn estimated(estimate: Tally, event: Tally, language: Language) -> Block {
    let [packets, yuan] = rough_sum(estimate, event);
    let (english, chinese) = match estimate.count {
        0 => (
            "nothing, or too little for the simulation to show".to_owned(),
            "没有，或少到模拟看不出来".to_owned(),
        ),
        _ => (
            format!("about {packets} packets with {yuan} yuan"),
            format!("约 {packets} 个红包，共 {yuan} 元"),
        ),
    };
    text(
        language,
        format!("Estimate for the real event, with faults as long as the drill's: {english}."),
        format!("若实际活动中的故障与演练中一样长，估计：{chinese}。"),
    )
}

fn row(rest: &SlotRest, event: Tally) -> Vec<String> {
    let Tally { count: packets, fen } = rest.simulated;
    let mut row = vec![rest.slot.clone(), grouped(rest.planned), grouped(packets), yuan(fen.get())];
    row.extend(rest.estimate.into_iter().flat_map(|estimate| rough_sum(estimate, event)));
    row
}

/// Formats packets and yuan with two significant digits, but not above those of the whole event.
fn rough_sum(sum: Tally, event: Tally) -> [String; 2] {
    let packets = rough(sum.count).min(event.count);
    let yuan = rough(sum.fen.get().div_ceil(FEN_PER_YUAN)).min(event.fen.get() / FEN_PER_YUAN);
    [packets, yuan].map(grouped)
}

/// Rounds to two significant digits: 12,000 for 12,345.
fn rough(number: u64) -> u64 {
    let unit = 10_u64.pow(number.max(1).ilog10().saturating_sub(1));
    (number + unit / 2) / unit * unit
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_estimate_has_two_significant_digits() {
        let shown = [0, 7, 99, 104, 105, 12_345, 996_000].map(rough);
        assert_eq!(shown, [0, 7, 99, 100, 110, 12_000, 1_000_000]);
    }

    #[test]
    fn an_estimate_is_not_rounded_above_the_budget() {
        let event = Tally { count: 1_862, fen: ticket::money::Fen::new(1_987_600) };
        assert_eq!(rough_sum(event, event), ["1,862", "19,876"]);
    }
}
