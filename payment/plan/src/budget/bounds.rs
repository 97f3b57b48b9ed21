//! The arithmetic of one order: can its total be split into its count of packets, each within its bounds?

use sheet::error::Fault;
use ticket::money::{Fen, plain_yuan};

use super::column::Column;
use super::{Split, Tier};
use crate::limits::AMOUNT_FEN_MAX;

pub(super) struct Order {
    pub count: u64,
    pub total: Fen,
    pub min: Fen,
    pub max: Fen,
    pub split: Split,
}

/// Faults, each with the column to look at.
type Faults = Vec<(Column, Fault)>;

/// Returns the smallest and the largest packet of a split that fixes them; `None` if chance decides.
pub(super) fn implied(split: &Split, count: u64, total: Fen) -> Option<(Fen, Fen)> {
    match split {
        Split::Fixed => {
            let face = Fen::new((total.get() / count).max(1));
            Some((face, face))
        }
        Split::Tiers(tiers) => {
            let faces = tiers.iter().map(|tier| tier.face);
            faces.clone().min().zip(faces.max())
        }
        Split::DoubleMean | Split::Lucky => None,
    }
}

impl Order {
    pub fn faults(&self) -> Faults {
        let Order { min, max, .. } = *self;
        let mut faults = Faults::new();
        if min.is_zero() {
            faults.push((
                Column::Min,
                Fault::new("min_yuan is 0.00", "use 0.01 or more, because a packet cannot be empty")
                    .zh("最小金额是 0.00", "红包不能为空，请填 0.01 或以上"),
            ));
        }
        if max.get() > AMOUNT_FEN_MAX {
            let hint = format!("use {} or less", Fen::new(AMOUNT_FEN_MAX));
            faults.push((
                Column::Max,
                Fault::new(format!("max_yuan {max} is more than a packet can hold"), hint).zh(
                    format!("最大金额 {max} 超过单个红包的上限"),
                    format!("请填 {} 或以下", Fen::new(AMOUNT_FEN_MAX)),
                ),
            ));
        }
        if min > max {
            let message = format!("min_yuan {min} is more than max_yuan {max}");
            faults.push((
                Column::Min,
                Fault::new(message, "swap them").zh(format!("最小金额 {min} 大于最大金额 {max}"), "请对调"),
            ));
            return faults; // The bounds below would only repeat it.
        }
        match &self.split {
            Split::Tiers(tiers) => faults.extend(self.tier_faults(tiers).map(|fault| (Column::Tiers, fault))),
            Split::Fixed => faults.extend(self.fixed_fault().map(|fault| (Column::Total, fault))),
            Split::DoubleMean | Split::Lucky => {
                faults.extend(self.range_fault().map(|fault| (Column::Total, fault)))
            }
        }
        faults
    }

    /// Returns true if count and total contradict the split, so that one of them may be mistyped.
    pub fn has_doubtful_total(&self) -> bool {
        self.faults().iter().any(|(column, _)| matches!(column, Column::Total | Column::Tiers))
    }

    fn admits(&self, face: Fen) -> bool {
        (self.min..=self.max).contains(&face)
    }

    fn bounds(&self) -> String {
        format!("min_yuan {} and max_yuan {}", self.min, self.max)
    }

    fn tier_faults(&self, tiers: &[Tier]) -> impl Iterator<Item = Fault> + use<> {
        let Order { count, total, .. } = *self;
        let packets: i128 = tiers.iter().map(|tier| i128::from(tier.count)).sum();
        let money = tiers.iter().map(|tier| product(tier.count, tier.face)).fold(0, i128::saturating_add);
        let sum = if packets != i128::from(count) {
            let message = format!("the tiers have {packets} packets, but count is {count}");
            Some(
                Fault::new(message, "make the tiers' counts add up to count")
                    .zh(format!("各档位共 {packets} 个，而红包个数是 {count}"), "请使两者相等"),
            )
        } else if money != i128::from(total.get()) {
            let message = format!("the tiers hold {}, but total_yuan is {total}", plain_yuan(money));
            Some(
                Fault::new(message, "make face times count of all tiers add up to total_yuan")
                    .zh(format!("各档位共 {} 元，而总金额是 {total}", plain_yuan(money)), "请使两者相等"),
            )
        } else {
            None
        };
        let outside = tiers.iter().find(|tier| !self.admits(tier.face)).map(|Tier { face, .. }| {
            Fault::new(
                format!("the tier {face} is not between {}", self.bounds()),
                "change the tier or the bounds",
            )
            .zh(format!("档位 {face} 不在 {} 到 {} 之间", self.min, self.max), "请修改档位，或最小、最大金额")
        });
        sum.into_iter().chain(outside)
    }

    fn fixed_fault(&self) -> Option<Fault> {
        let Order { count, total, .. } = *self;
        let face = Fen::new(total.get() / count);
        if !total.get().is_multiple_of(count) {
            let divides = plain_yuan(product(count, face));
            let message = format!("{total} does not divide into {count} equal packets, as {divides} would");
            return Some(
                Fault::new(message, "set total_yuan to a multiple of count, or choose another split").zh(
                    format!("{total} 元不能平分成 {count} 个红包，{divides} 元则可以"),
                    "请修改总金额，或换一种拆分方式",
                ),
            );
        }
        (!self.admits(face)).then(|| {
            let message = format!("each packet would hold {face}, which is not between {}", self.bounds());
            Fault::new(message, "change total_yuan, count or the bounds").zh(
                format!("每个红包 {face} 元，不在 {} 到 {} 之间", self.min, self.max),
                "请修改总金额、红包个数，或最小、最大金额",
            )
        })
    }

    fn range_fault(&self) -> Option<Fault> {
        let Order { count, total, min, max, .. } = *self;
        let fen = i128::from(total.get());
        let least = product(count, min);
        let most = product(count, max);
        if least > fen {
            let need = format!("{count} packets of at least {min} need {}", plain_yuan(least));
            let hint = "lower count or min_yuan, or raise total_yuan";
            return Some(Fault::new(format!("{need}, but total_yuan is {total}"), hint).zh(
                format!(
                    "{count} 个红包，每个至少 {min} 元，共需 {} 元，而总金额是 {total}",
                    plain_yuan(least)
                ),
                "请减少红包个数或最小金额，或增加总金额",
            ));
        }
        (most < fen).then(|| {
            let hold = format!("{count} packets of at most {max} hold {}", plain_yuan(most));
            Fault::new(
                format!("{hold}, but total_yuan is {total}"),
                "raise count or max_yuan, or lower total_yuan",
            )
            .zh(
                format!(
                    "{count} 个红包，每个至多 {max} 元，只能发出 {} 元，而总金额是 {total}",
                    plain_yuan(most)
                ),
                "请增加红包个数或最大金额，或减少总金额",
            )
        })
    }
}

fn product(count: u64, amount: Fen) -> i128 {
    i128::from(count).saturating_mul(i128::from(amount.get()))
}
