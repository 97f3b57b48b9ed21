//! Alipay's error codes, grouped by how a payer waits. They are spelled as in Alipay's SDK, mistakes included.
//!
//! Invariant: no code concludes an order, so a code in the wrong group costs only time. Any code that is not
//! here makes its order wait under the same id.

pub(super) const THROTTLING: &[&str] = &["RESOURCE_LIMIT_EXCEED", "app-call-limited", "method-call-limited"];

/// Codes after which the order may be paid.
pub(super) const DOUBTFUL: &[&str] = &[
    "BIZ_UNIQUE_EXCEPTION",
    "ORDER_NOT_EXIST",
    "ORDER_STATUS_INVALID",
    "PAYMENT_FAIL",
    "PAYMENT_INFO_INCONSISTENCY",
    "PROCESS_FAIL",
    "PROMO_TRANS_ORDER_DEALING",
    "REP_INCONSISTENT",
    "REQUEST_PROCESSING",
    "SYSTEM_ERROR",
    "TRANS_ORDER_DEALING",
    "unknow-error",
];

/// Codes that concern one payee or one order.
pub(super) const BLOCKING: &[&str] = &[
    "ACCOUNT_IN_NOT_EXIST",
    "BLOCK_USER_FORBBIDEN_RECIEVE",
    "CHECK_RECEIVER_CERT_NOT_ALLOW",
    "EXCEED_LIMIT_DC_RECEIVED",
    "EXCEED_LIMIT_ENT_SM_AMOUNT",
    "EXCEED_LIMIT_PERSONAL_SM_AMOUNT",
    "EXCEED_LIMIT_SM_AMOUNT",
    "EXCEED_LIMIT_SM_MIN_AMOUNT",
    "EXCEED_LIMIT_UNRN_DM_AMOUNT",
    "GLOBAL_USER_FORBBIDEN_RECIEVE",
    "NO_ACCOUNT_RECEIVE_PERMISSION",
    "NO_ACCOUNT_USER_FORBBIDEN_RECIEVE",
    "PAYEE_ACCOUNT_NOT_EXSIT",
    "PAYEE_ACCOUNT_STATUS_ERROR",
    "PAYEE_ACC_OCUPIED",
    "PAYEE_CERT_INFO_ERROR",
    "PAYEE_IDENTITY_NOT_MATCH",
    "PAYEE_MID_CANNOT_SAME",
    "PAYEE_NOT_EXIST",
    "PAYEE_NOT_RELNAME_CERTIFY",
    "PAYEE_OUT_PERMLIMIT_CHECK_FAILURE",
    "PAYEE_RECEIVE_COUNT_EXCEED_LIMIT",
    "PAYEE_TRUSTEESHIP_ACC_OVER_LIMIT",
    "PAYEE_USERINFO_ERROR",
    "PAYEE_USERINFO_STATUS_ERROR",
    "PAYEE_USER_IS_INST",
    "PAYEE_USER_TYPE_ERROR",
    "PAYER_PAYEE_ACCOUNT_NAME_CAN_NOT_SAME",
    "PAYER_PAYEE_CANNOT_SAME",
    "PERMIT_CHECK_RECEIVE_LIMIT",
    "PERMIT_LIMIT_PAYEE",
    "PERMIT_NON_BANK_LIMIT_PAYEE",
    "PERM_AML_NOT_REALNAME_REV",
    "PERM_RECEIVE_CUSTOMER_ALMS_LIMIT",
    "RECEIVER_USER_RISK_FREEZE",
    "RELEASE_USER_FORBBIDEN_RECIEVE",
    "SECURITY_CHECK_FAILED",
    "TRANS_AMOUNT_NOT_IN_PRIZE_LIMIT",
    "TRUSTEESHIP_ACCOUNT_NOT_EXIST",
    "TRUSTEESHIP_ACCOUNT_STATUS_ERROR",
    "TRUSTEESHIP_RECIEVE_QUOTA_LIMIT",
    "USER_NOT_EXIST",
    "openid-error",
];

const EMPTY: &[&str] =
    &["BALANCE_IS_NOT_ENOUGH", "BALANCE_NOT_ENOUGH", "PAYER_BALANCE_NOT_ENOUGH", "PAYMENT_MONEY_NOT_ENOUGH"];

pub(super) const DAILY_LIMIT: &[&str] = &[
    "EXCEED_LIMIT_DM_AMOUNT",
    "EXCEED_LIMIT_DM_MAX_AMOUNT",
    "PERM_PAY_CUSTOMER_DAILY_QUOTA_ORG_BALANCE_LIMIT",
    "PERM_PAY_USER_DAILY_QUOTA_ORG_BALANCE_LIMIT",
];

const MONTHLY_LIMIT: &[&str] = &[
    "EXCEED_LIMIT_MM_AMOUNT",
    "EXCEED_LIMIT_MM_MAX_AMOUNT",
    "PERM_PAY_CUSTOMER_MONTH_QUOTA_ORG_BALANCE_LIMIT",
    "PERM_PAY_USER_MONTH_QUOTA_ORG_BALANCE_LIMIT",
];

const KEY_REJECTED: &[&str] = &[
    "alipay-cert-not-exist",
    "app-cert-expired",
    "app-cert-not-exist",
    "app-key-security-risk",
    "illegal-timestamp",
    "invalid-alipay-root-cert-sn",
    "invalid-app-id",
    "invalid-signature",
    "invalid-timestamp",
    "missing-signature-config",
    "missing-signature-key",
    "unsupported-expired-app-key-sign",
];

const NOT_ALLOWED: &[&str] = &[
    "BLOCK_USER_FORBBIDEN_SEND",
    "INVALID_PAYER_ACCOUNT",
    "MONEY_PAY_CLOSED",
    "NOT_SUPPORT_PAYER_ACCOUNT_TYPE",
    "NO_ACCOUNT_PAYMENT_PERMISSION",
    "PAYCARD_UNABLE_PAYMENT",
    "PAYER_ACCOUNT_LIMIT",
    "PAYER_CERTIFY_CHECK_FAIL",
    "PAYER_NOT_EXIST",
    "PAYER_NOT_RELNAME_CERTIFY",
    "PAYER_PERMLIMIT_CHECK_FAILURE",
    "PAYER_STATUS_ERROR",
    "PAYER_UNABLE_PAYMENT",
    "PAYER_USERINFO_NOT_EXSIT",
    "PAYER_USER_INFO_ERROR",
    "PERMIT_PAYER_FORBIDDEN",
    "PERMIT_PAYER_LEVEL_FORBIDDEN",
    "PERM_AML_NOT_REALNAME_PAY",
    "PRODUCT_NOT_SIGN",
    "app-api-punished",
    "forbidden-api",
    "illegal-client-ip",
    "insufficient-isv-permissions",
    "insufficient-user-permissions",
    "invalid-app-state",
];

const TEXT_REJECTED: &[&str] = &[
    "REMARK_HAS_SENSITIVE_WORD",
    "TRANSFER_SCENE_INFO_ADMIT_FAIL",
    "TRANSFER_SCENE_NAME_BLANK",
    "TRANSFER_SCENE_NAME_ILLEGAL",
    "TRANSFER_SCENE_REPORT_INFO_ILLEGAL",
];

/// Codes that stop all transfers, with their fixes.
const PAUSING: [(&[&str], &str); 5] = [
    (EMPTY, "fund the account"),
    (MONTHLY_LIMIT, "wait for the next month, or ask Alipay for a higher limit"),
    (KEY_REJECTED, "check app_id, the key and the certificates in [payout.alipay], and the clock"),
    (NOT_ALLOWED, "check the account, the product and the payers' IP addresses at Alipay"),
    (TEXT_REJECTED, "check scene, scene_report and remark in [payout.alipay]"),
];

/// Returns the fix for a code that stops all transfers.
pub(super) fn fix_for(code: &str) -> Option<&'static str> {
    PAUSING.iter().find(|(codes, _)| codes.contains(&code)).map(|(_, fix)| *fix)
}
