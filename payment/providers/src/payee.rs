//! The id by which Alipay or WeChat Pay knows a winner.
//!
//! Invariant: it depends only on the login, so every repeat of an order names the same payee.

use payment::payout::provider::Transfer;

/// Returns the login without the prefix of its issuer, such as `wx:`. No provider's id has a colon.
pub fn id_of(transfer: &Transfer) -> String {
    let login = transfer.payee.to_string();
    login.split_once(':').map_or(login.as_str(), |(_, id)| id).to_owned()
}

/// Returns true if an id has the characters of an openid. A plain number is the id of another service.
pub fn is_openid(id: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    !id.is_empty() && id.bytes().all(is_allowed) && id.parse::<u64>().is_err()
}
