//! The columns of a budget and the names that they go by.

use sheet::check::Meaning;
use sheet::remarks::key;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Column {
    BatchId,
    SponsorId,
    SponsorName,
    Account,
    Kind,
    Count,
    Total,
    Min,
    Max,
    Split,
    Tiers,
    FundedOn,
}

impl Column {
    /// The columns, in the order of the sample.
    pub const ALL: [Column; 12] = [
        Column::BatchId,
        Column::SponsorId,
        Column::SponsorName,
        Column::Account,
        Column::Kind,
        Column::Count,
        Column::Total,
        Column::Min,
        Column::Max,
        Column::Split,
        Column::Tiers,
        Column::FundedOn,
    ];
    pub const MONEY: [Column; 3] = [Column::Total, Column::Min, Column::Max];

    pub fn name(self) -> &'static str {
        self.names().next().expect("every column has a name")
    }

    pub fn chinese(self) -> &'static str {
        self.names().find(|name| !name.is_ascii()).expect("every column has a Chinese name")
    }

    /// Returns every name of the column, its own first.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        let names = match self {
            Column::BatchId => "batch_id batch 批次号 批次编号 批次ID 批次",
            Column::SponsorId => "sponsor_id merchant_id 赞助商编号 赞助商ID 赞助商号 商户编号 商户ID 商户号",
            Column::SponsorName => "sponsor_name sponsor merchant_name 赞助商名称 赞助商 商户名称 商户",
            Column::Account => "account 账户 账号 帐户 帐号 资金账户 托管账户 银行账号",
            Column::Kind => "kind 红包类型 类型 种类 素材类型",
            Column::Count => "count packets 红包个数 红包数量 红包数 个数 数量",
            Column::Total => "total_yuan total 总金额 总额 金额合计 预算金额",
            Column::Min => "min_yuan min 最小金额 最低金额 单个最小金额 金额下限",
            Column::Max => "max_yuan max 最大金额 最高金额 单个最大金额 金额上限",
            Column::Split => "split 拆分方式 分配方式 拆分",
            Column::Tiers => "tiers 档位 金额档位 分档",
            Column::FundedOn => "funded_on 到账日期 到帐日期 入账日期 到账时间 注资日期",
        };
        names.split(' ')
    }

    /// Returns names that could mean something else. They count only if no column has a proper name.
    pub fn vague_names(self) -> &'static [&'static str] {
        match self {
            Column::BatchId => &["序号", "编号"],
            Column::Total => &["amount", "金额"],
            Column::FundedOn => &["date", "日期"],
            _ => &[],
        }
    }

    /// Returns the columns that every batch of a sponsor needs.
    pub fn required() -> impl Iterator<Item = Column> {
        Column::ALL.into_iter().filter(|column| !matches!(column, Column::Min | Column::Max | Column::Tiers))
    }

    pub fn meaning(self) -> Meaning {
        match self {
            Column::BatchId | Column::SponsorId | Column::Kind | Column::Split | Column::Tiers => {
                Meaning::Text
            }
            Column::SponsorName => Meaning::Name,
            Column::Account => Meaning::Account,
            Column::Count | Column::Total | Column::Min | Column::Max => Meaning::Quantity,
            Column::FundedOn => Meaning::Time,
        }
    }

    /// Returns true if a cell that is merged over several rows holds for each of them. A count or a total would be
    /// multiplied.
    pub fn may_be_merged(self) -> bool {
        !matches!(self, Column::BatchId | Column::Count | Column::Total | Column::Tiers)
    }

    /// Returns true if a remark in brackets behind the name leaves the meaning of the numbers as it is.
    pub fn takes_remark(self, remark: &str) -> bool {
        let remark = key(remark);
        let unit = remark.strip_prefix("单位").unwrap_or(&remark);
        let units: &[&str] = match self {
            Column::Count => &["个", "份", "pcs"],
            Column::Total | Column::Min | Column::Max => {
                &["元", "人民币", "人民币元", "yuan", "cny", "rmb", "¥"]
            }
            _ => return true,
        };
        let is_no_unit = ["", "必填", "选填"].contains(&unit) || self.names().any(|name| key(name) == unit);
        is_no_unit || units.contains(&unit)
    }
}
