//! The names of columns and the words for results, in the form that `sheet::words::key` gives them.
//!
//! Invariant: a status that is not listed is refused. A guess could book a payment that was not made.

use payment::payout::purse::OrderState;
use sheet::words::key;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Field {
    Order,
    Payee,
    Fen,
    Yuan,
    Status,
    Time,
    Reason,
}

/// Each field with its names, separated by spaces. A bank's `收款人` is a person's name, and so no payee.
const FIELDS: [(Field, &str); 7] = [
    (
        Field::Order,
        "orderid order orderno outbillno outbizno 订单号 订单编号 商户订单号 商户单号 商家订单号 单号",
    ),
    (Field::Payee, "payee user userid login 用户 用户id 用户编号"),
    (Field::Fen, "fen amountfen amount(fen) 分 金额(分)"),
    (
        Field::Yuan,
        "yuan amountyuan amount(yuan) amount amount(cny) 元 金额 金额(元) 付款金额 付款金额(元) 支付金额 \
         支付金额(元) 转账金额 转账金额(元) 交易金额 交易金额(元)",
    ),
    (
        Field::Status,
        "status result state 状态 结果 处理结果 处理状态 交易状态 交易结果 支付状态 付款状态 转账状态",
    ),
    (Field::Time, "paidat paidon time 时间 付款时间 支付时间 交易时间 完成时间 到账时间 付款日期 交易日期"),
    (Field::Reason, "reason remark note 原因 失败原因 退票原因 备注 说明"),
];

const STATUSES: [(OrderState, &str); 3] = [
    (
        OrderState::Paid,
        "paid success successful succeeded 成功 已付 已支付 已付款 已到账 已发放 支付成功 付款成功 交易成功 \
         转账成功 处理成功",
    ),
    (
        OrderState::Refused,
        "refused rejected declined fail failed failure returned cancelled canceled 失败 拒绝 已拒绝 退票 已退票 \
         退回 已退回 已撤销 支付失败 付款失败 交易失败 转账失败 处理失败",
    ),
    (OrderState::Open, "open pending processing 处理中 银行处理中 待处理 待支付 待付款"),
];

fn find<T: Copy>(table: &[(T, &str)], text: &str) -> Option<T> {
    let word = key(text);
    table.iter().find(|(_, names)| names.split(' ').any(|name| name == word)).map(|(value, _)| *value)
}

pub fn field(text: &str) -> Option<Field> {
    find(&FIELDS, text)
}

pub fn status(text: &str) -> Result<OrderState, String> {
    find(&STATUSES, text).ok_or_else(|| {
        format!("{text:?} is not a status; write paid (成功) or refused (失败), or leave it empty")
    })
}
