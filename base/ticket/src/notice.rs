//! Words the terms that an organiser publishes, in Chinese or English. `plan terms` and the event's page share it.
//!
//! Invariant: every figure comes from the plan. None tells what has been won, or what remains.

use serde::Serialize;
use world::UnixMs;
use world::text::{Language, grouped};

use crate::campaign::{Campaign, Game, Prize};
use crate::manifest::Roster;
use crate::money::yuan;
use crate::steering::SlotWindow;
use crate::user_limits::{LimitKind, UserLimits};

const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 60 * MINUTE_MS;

/// The facts that the terms state.
pub struct Notice<'a> {
    pub limits: UserLimits,
    campaign: &'a Campaign,
    roster: &'a Roster,
    slots: &'a [SlotWindow],
}

/// A part of the terms, as plain text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Section {
    pub heading: String,
    pub lines: Vec<String>,
}

impl<'a> Notice<'a> {
    /// Returns the terms of an event whose slots run at these times; `None` if it publishes none.
    pub fn of(roster: &'a Roster, slots: &'a [SlotWindow]) -> Option<Notice<'a>> {
        let campaign = roster.campaign.as_ref().filter(|campaign| campaign.terms.are_published())?;
        Some(Notice::new(campaign, roster, slots))
    }

    pub fn new(campaign: &'a Campaign, roster: &'a Roster, slots: &'a [SlotWindow]) -> Notice<'a> {
        Notice { limits: roster.user_limits(), campaign, roster, slots }
    }

    /// Returns the sections that have something to say. `period` formats a round's start and end.
    pub fn sections(
        &self,
        language: Language,
        period: &dyn Fn(UnixMs, UnixMs) -> [String; 2],
    ) -> Vec<Section> {
        let terms = &self.campaign.terms;
        let sections = [
            (language.pick("Organiser", "主办方"), paragraphs(&terms.organiser)),
            (language.pick("Contact", "联系方式"), paragraphs(&terms.contact)),
            (language.pick("Times", "活动时间"), self.times(language, period)),
            (language.pick("Conditions", "参与条件"), paragraphs(&terms.conditions)),
            (language.pick("Prizes", "奖项设置"), self.prizes(language)),
            (language.pick("Limits", "领取上限"), self.user_limits(language)),
            (language.pick("Winning and claiming", "开奖与兑奖"), self.claiming(language)),
        ];
        let filled = sections.into_iter().filter(|(_, lines)| !lines.is_empty());
        filled.map(|(heading, lines)| Section { heading: heading.to_owned(), lines }).collect()
    }

    fn times(&self, language: Language, period: &dyn Fn(UnixMs, UnixMs) -> [String; 2]) -> Vec<String> {
        let line = |(number, slot): (u32, &SlotWindow)| {
            let [start, end] = period(slot.start_ms, slot.end_ms);
            let is_empty = self.roster.slot(slot.slot).is_none_or(|planned| planned.count == 0);
            let remark = if is_empty { language.pick(" (no packets)", "（无红包）") } else { "" };
            language.pick(
                format!("Round {number}: {start} to {end}{remark}"),
                format!("第 {number} 轮：{start} 至 {end}{remark}"),
            )
        };
        let unskipped = self.slots.iter().filter(|slot| slot.start_ms < slot.end_ms);
        (1..).zip(unskipped).map(line).collect()
    }

    fn prizes(&self, language: Language) -> Vec<String> {
        let prizes = &self.campaign.prizes;
        let count = grouped(prizes.iter().map(|prize| u128::from(prize.count)).sum::<u128>());
        let total = yuan(prizes.iter().map(|prize| i128::from(prize.amount_fen.get())).sum::<i128>());
        let mut lines = vec![language.pick(
            format!("Cash packets: {count}, worth {total} yuan in all."),
            format!("现金红包共 {count} 个，总额 {total} 元。"),
        )];
        lines.extend(prizes.iter().map(|prize| prize_line(prize, language)));
        if self.roster.amendment.is_some() {
            let amended = language.pick(
                "The plan was amended. Rounds that had begun by then kept their earlier amounts.",
                "活动方案已作变更；变更前已开始的轮次按原定金额执行。",
            );
            lines.push(amended.to_owned());
        }
        lines
    }

    fn user_limits(&self, language: Language) -> Vec<String> {
        let line = |kind: LimitKind| {
            let limit = grouped(self.limits.of(kind)?);
            let scope = match kind {
                LimitKind::Event => language.pick("in the whole event", "在整个活动中"),
                LimitKind::Sponsor => language.pick("from one sponsor", "从同一赞助商"),
                LimitKind::Slot => language.pick("in one round", "每轮"),
                LimitKind::Day => language.pick("on one day", "每天"),
            };
            Some(language.pick(
                format!("Packets per user {scope}: at most {limit}."),
                format!("每位用户{scope}最多领取 {limit} 个红包。"),
            ))
        };
        let mut lines: Vec<String> = LimitKind::ALL.into_iter().filter_map(line).collect();
        if let Some(allowance) = self.campaign.default_allowance {
            lines.push(language.pick(
                format!("Within these limits, the organiser sets each user's allowance. The default is {allowance}."),
                format!("在上述上限内，每位用户的可领个数由主办方确定，默认为 {allowance} 个。"),
            ));
        }
        lines
    }

    fn claiming(&self, language: Language) -> Vec<String> {
        let gesture = match self.campaign.brand.game {
            Game::Shake => language.pick("Shake or tap", "摇一摇或点击"),
            Game::Rain => language.pick("Tap the falling packets", "点击落下的红包"),
        };
        let method = language.pick(
            format!(
                "{gesture} during a round. The result appears at once; the odds depend on how many take part."
            ),
            format!("在每轮时间内{gesture}参与，即时开奖；中奖概率取决于参与人数。"),
        );
        let grace_ms = self.roster.open_grace_ms;
        let grace = if grace_ms.is_multiple_of(HOUR_MS) {
            format!("{} {}", grace_ms / HOUR_MS, language.pick("h", "小时"))
        } else {
            format!("{} {}", grace_ms / MINUTE_MS, language.pick("min", "分钟"))
        };
        let expiry = language.pick(
            format!("A packet expires unless it is opened within {grace} after the end of its round."),
            format!("红包须在本轮结束后 {grace}内拆开，逾期失效。"),
        );
        let tax = self.campaign.terms.tax_rate.map(|rate| {
            language.pick(
                format!("Amounts are net. The organiser bears the income tax of {rate}."),
                format!("红包金额为税后金额，个人所得税（税率 {rate}）由主办方承担。"),
            )
        });
        let lapse = language.pick(
            "Money that is not received by the organiser's payout deadline lapses.",
            "在主办方规定的兑付截止时间前未领取的奖金，视为放弃。",
        );
        [method, expiry, lapse.to_owned()].into_iter().chain(tax).collect()
    }
}

fn prize_line(prize: &Prize, language: Language) -> String {
    let [min, max, total] = [prize.min_fen, prize.max_fen, prize.amount_fen].map(|fen| yuan(fen.get()));
    let range = if min == max { max } else { format!("{min} {} {max}", language.pick("to", "至")) };
    let count = grouped(prize.count);
    language.pick(
        format!("Packets of {range} yuan: {count}, worth {total} yuan."),
        format!("{range} 元红包：{count} 个，合计 {total} 元。"),
    )
}

/// Returns the lines of a text that are not blank.
pub fn paragraphs(text: &str) -> Vec<String> {
    text.lines().map(str::trim).filter(|line| !line.is_empty()).map(str::to_owned).collect()
}
