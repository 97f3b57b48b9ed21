//! The operator's own event, scaled down to a size that a drill can simulate.
//!
//! ```text
//!   script   |warm-up|     |first rain|     |MAIN RAIN|     |midnight|      hours, millions of packets
//!   drill    |warm-up| |first rain| |MAIN RAIN| |midnight|                  a minute, hundreds of packets
//!                                      ^ the drill's first fault
//! ```
//! `timing` chooses the slots and their times. `inputs` writes a small budget and script for the planner.
//!
//! Invariant: all simulated slots are scaled by one divisor, so their packets keep their proportions.
//!
//! Not here: the script's windows of rules. The oracles know only the rules with which an event begins.

pub mod inputs;
mod timing;

use std::ops::Range;

use admin::text::span as real_span;
use plan::{Plan, Scheme};
use serde::{Deserialize, Serialize};
use ticket::money::{Fen, yuan};
use world::text::{Language, grouped};

pub use self::inputs::Inputs;
use self::timing::Timing;
use super::Drill;
use crate::schedule::span;

/// Shake rate of the simulated crowd.
pub const SHAKES_PER_SECOND: u32 = 120;
/// Maximum release rate of a simulated slot. With four shakes for each packet, nodes can catch up.
const PACKETS_PER_SECOND_MAX: u64 = SHAKES_PER_SECOND as u64 / 4;
/// Bounds of the number of users. Those of a surge have higher numbers.
const USERS_MIN: u64 = 120;
const USERS_MAX: u64 = 90_000;
/// Error of the simulated packets' mean amount, beyond which the report warns.
const MEAN_ERROR_PERCENT_MAX: u128 = 25;
/// A scheme's shares of one kind add up to this.
const SHARE_WHOLE: u64 = 10_000;

/// Event that the operator asks for.
#[derive(Clone, Copy)]
pub struct Choice<'a> {
    pub plan: &'a Plan,
    pub scheme: &'a str,
    /// Slot in which the drill begins; `None` leaves it to the drill.
    pub slot: Option<&'a str>,
}

#[derive(Clone, Debug)]
pub struct OwnEvent {
    pub inputs: Inputs,
    pub scale: EventScale,
}

/// Sizes of the real event and of the simulated one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventScale {
    pub event: String,
    pub scheme: String,
    pub packets: u64,
    pub total_fen: Fen,
    /// Number of slots in the script.
    pub slot_count: usize,
    /// Simulated slots, in order.
    pub slots: Vec<RealSlot>,
    /// Slot in which the drill begins.
    pub struck_slot: String,
    /// Number of real packets that one simulated packet stands for.
    pub packet_divisor: u64,
    pub simulated_packets: u64,
    pub simulated_fen: Fen,
    pub simulated_users: u64,
    /// Number of the script's windows of rules, which are not simulated.
    pub windows: usize,
}

/// Slot of the script, as it is planned.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RealSlot {
    pub id: String,
    pub packets: u64,
    pub total_fen: Fen,
    pub length_ms: u64,
    pub simulated_ms: u64,
}

impl Drill {
    /// Returns the drill with the operator's event in place of its own. Fails, with the fix, if the script
    /// lacks the scheme or the slot.
    pub fn with_event(self, choice: Choice<'_>) -> Result<Drill, String> {
        let plan = choice.plan;
        let scheme = plan.scheme(choice.scheme).ok_or_else(|| {
            let known: Vec<&str> = plan.script.schemes.iter().map(|scheme| &*scheme.id).collect();
            format!("the script has no scheme {:?}; it has {}", choice.scheme, known.join(", "))
        })?;
        let real = real_slots(plan, scheme);
        let struck = struck_slot(&self, &real, choice.slot)?;
        let timing = Timing::new(&self, struck, &real);
        let mut slots = real[timing.slots.clone()].to_vec();
        for (slot, window_ms) in slots.iter_mut().zip(&timing.windows_ms) {
            slot.simulated_ms = window_ms.end - window_ms.start;
        }
        let packets: u64 = slots.iter().map(|slot| slot.packets).sum();
        if packets == 0 {
            let id = &real[struck].id;
            return Err(format!(
                "scheme {:?} has no packets in slot {id:?}: name another with --slot",
                scheme.id
            ));
        }
        let packet_divisor = slots.iter().map(divisor).max().unwrap_or(1);
        let inputs = Inputs::new(plan, scheme, &timing, packet_divisor);
        let scale = EventScale {
            event: plan.script.event.id.clone(),
            scheme: scheme.id.clone(),
            packets: plan.budget.count(),
            total_fen: plan.budget.total(),
            slot_count: real.len(),
            slots,
            struck_slot: real[struck].id.clone(),
            packet_divisor,
            simulated_packets: inputs.packets(),
            simulated_fen: inputs.total(),
            simulated_users: users(plan, timing.setting.ends_ms),
            windows: plan.script.windows.len(),
        };
        let Timing { setting, schedule, .. } = timing;
        Ok(Drill { setting, schedule, event: Some(OwnEvent { inputs, scale }), ..self })
    }
}

/// Returns `whole` times `numerator` over `denominator`, rounded to the nearest number.
pub fn part(whole: u64, numerator: u64, denominator: u64) -> u64 {
    assert!(numerator <= denominator, "{numerator} is no part of {denominator}");
    let denominator = u128::from(denominator.max(1));
    let part = (u128::from(whole) * u128::from(numerator) + denominator / 2) / denominator;
    u64::try_from(part).expect("a part is at most the whole")
}

/// Returns the share of a kind's packets that go out in these slots.
fn share_in(shares: &[u32], slots: Range<usize>) -> u64 {
    shares[slots].iter().copied().map(u64::from).sum()
}

/// Returns every slot of the script. Its sums can differ from a build's by rounding.
fn real_slots(plan: &Plan, scheme: &Scheme) -> Vec<RealSlot> {
    let empty = |slot: &plan::Slot| RealSlot {
        id: slot.id.clone(),
        packets: 0,
        total_fen: Fen::new(0),
        length_ms: slot.end_ms.0 - slot.start_ms.0,
        simulated_ms: 0,
    };
    let mut slots: Vec<RealSlot> = plan.script.slots.iter().map(empty).collect();
    for kind in &plan.budget.kinds {
        let batches = || plan.budget.batches.iter().filter(|batch| batch.kind == *kind);
        let shares: Vec<u64> = scheme.share[kind].iter().copied().map(u64::from).collect();
        let packets = apportion(batches().map(|batch| batch.count).sum(), &shares);
        let fen = apportion(batches().map(|batch| batch.total.get()).sum(), &shares);
        for (slot, (packets, fen)) in slots.iter_mut().zip(packets.into_iter().zip(fen)) {
            slot.packets += packets;
            slot.total_fen = slot.total_fen.checked_add(Fen::new(fen)).expect("a budget's total fits");
        }
    }
    slots
}

/// Divides `whole` in proportion to the weights. The parts add up to it, unless all weights are 0.
pub fn apportion(whole: u64, weights: &[u64]) -> Vec<u64> {
    let all: u64 = weights.iter().sum();
    let mut weighed = 0;
    let mut given = 0;
    let mut parts = Vec::new();
    for weight in weights {
        weighed += weight;
        let due = part(whole, weighed, all);
        parts.push(due - given);
        given = due;
    }
    parts
}

/// Returns the index of the slot in which the drill begins.
fn struck_slot(drill: &Drill, slots: &[RealSlot], named: Option<&str>) -> Result<usize, String> {
    if let Some(id) = named {
        let ids: Vec<&str> = slots.iter().map(|slot| &*slot.id).collect();
        let found = ids.iter().position(|known| *known == id);
        let guess = admin::text::nearest(&ids, id);
        return found.ok_or_else(|| format!("the script has no slot {id:?}: did you mean {guess:?}?"));
    }
    if timing::is_about_the_start(drill) {
        return Ok(slots.iter().position(|slot| 0 < slot.packets).unwrap_or(0));
    }
    // Rates are compared without division.
    let product = |slot: &RealSlot, other: &RealSlot| u128::from(slot.packets) * u128::from(other.length_ms);
    let mut busiest = 0;
    for (index, slot) in slots.iter().enumerate() {
        if product(&slots[busiest], slot) < product(slot, &slots[busiest]) {
            busiest = index;
        }
    }
    Ok(busiest)
}

/// Returns the least divisor with which the simulated crowd can take a slot's packets.
fn divisor(slot: &RealSlot) -> u64 {
    let packets_max = (PACKETS_PER_SECOND_MAX * slot.simulated_ms).div_ceil(1_000);
    slot.packets.div_ceil(packets_max).max(1)
}

/// Returns so many users that none shakes more often than the strictest limit lets a user win. Then packets
/// stay behind only because of faults.
fn users(plan: &Plan, ends_ms: u64) -> u64 {
    let event = &plan.script.event;
    let periods = &event.period_limits;
    let limits = [event.packets_per_sponsor_max, periods.claims_per_slot_max, periods.claims_per_day_max];
    let strictest = limits.into_iter().flatten().fold(event.packets_per_user_max, u32::min);
    let shakes = u64::from(SHAKES_PER_SECOND) * ends_ms.div_ceil(1_000);
    shakes.div_ceil(strictest.into()).clamp(USERS_MIN, USERS_MAX)
}

impl EventScale {
    /// Describes the simulated event, one fact a sentence.
    pub fn sentences(&self, language: Language) -> Vec<String> {
        let EventScale { event, scheme, struck_slot, slot_count, .. } = self;
        let packets = grouped(self.packets);
        let total = yuan(self.total_fen.get());
        let slots = match self.slots.len() {
            some if some < *slot_count => {
                language.pick(format!("{some} of {slot_count}"), format!("{slot_count} 个中的 {some} 个"))
            }
            all => language.pick(format!("all {all}"), format!("全部 {all} 个")),
        };
        let divisor = grouped(self.packet_divisor);
        let ratio = match self.packet_divisor {
            1 => language.pick("not scaled", "未缩放").to_owned(),
            _ => language
                .pick(format!("each for {divisor} real ones"), format!("每个代表 {divisor} 个实际红包")),
        };
        let simulated = grouped(self.simulated_packets);
        let users = grouped(self.simulated_users);
        let mut sentences = language.pick(
            vec![
                format!("Event: {event}, scheme {scheme}, with {packets} packets and {total} yuan."),
                format!("Slots: {slots}. The drill begins with slot {struck_slot}."),
                format!("Packets: {simulated}, {ratio}. {users} users shake {SHAKES_PER_SECOND} times a second in all."),
            ],
            vec![
                format!("活动：{event}，方案 {scheme}，共 {packets} 个红包、{total} 元。"),
                format!("场次：{slots}。演练从场次 {struck_slot} 开始。"),
                format!("红包：{simulated} 个，{ratio}。{users} 名用户每秒共摇 {SHAKES_PER_SECOND} 次。"),
            ],
        );
        let struck = self.slots.iter().find(|slot| slot.id == *struck_slot);
        sentences.extend(struck.map(|slot| slot.time_sentence(language)));
        let of_money = language.pick(
            "Money: the simulated yuan are out of proportion, because a few large packets were dropped, or weigh too \
             much. Use the estimates.",
            "金额：少数大额红包被略去或占比过大，模拟的金额不成比例。请以估计值为准。",
        );
        sentences.extend((!self.is_money_in_proportion()).then(|| of_money.to_owned()));
        let of_rules = language
            .pick("Rules: the script's windows are left out.", "规则：脚本中按时段生效的规则未被模拟。");
        sentences.extend((self.windows > 0).then(|| of_rules.to_owned()));
        sentences
    }

    /// Returns true if the simulated packets have about the mean amount of the real ones in their slots.
    fn is_money_in_proportion(&self) -> bool {
        let real_packets: u64 = self.slots.iter().map(|slot| slot.packets).sum();
        let real_fen: u64 = self.slots.iter().map(|slot| slot.total_fen.get()).sum();
        // Means are compared without division.
        let real = u128::from(real_fen) * u128::from(self.simulated_packets);
        let simulated = u128::from(self.simulated_fen.get()) * u128::from(real_packets);
        real.abs_diff(simulated) * 100 <= real * MEAN_ERROR_PERCENT_MAX
    }
}

impl RealSlot {
    fn time_sentence(&self, language: Language) -> String {
        let times = grouped(self.length_ms / self.simulated_ms);
        let faster = match self.length_ms / self.simulated_ms {
            0 | 1 => String::new(),
            _ => language.pick(format!(", {times} times as fast"), format!("，速度为 {times} 倍")),
        };
        let simulated = span(self.simulated_ms);
        let real = real_span(self.length_ms);
        language.pick(
            format!("Time: that slot runs for {simulated} instead of {real}{faster}. Faults and timeouts are not scaled."),
            format!("时间：该场次实际为 {real}，模拟为 {simulated}{faster}。故障和超时的时长未缩放。"),
        )
    }
}

#[cfg(test)]
mod tests;
