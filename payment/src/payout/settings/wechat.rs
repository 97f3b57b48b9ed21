//! The table `[payout.wechat]` of `cluster.toml`.
//!
//! Not here: the contents of the files that it names (crate `providers`).

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use ticket::money::Fen;
use world::net::WebUrl;

use super::limits::Limits;
use super::scene::{self, ReportEntry};

const TABLE: &str = "payout.wechat";
/// From 2,000 yuan on, WeChat Pay wants the payee's real name, which hongbao does not know.
pub const ORDER_MAX: Fen = Fen::new(199_999);
/// WeChat Pay's limit for the transfers of one merchant, a second.
const RATE_MAX: u32 = 100;
const ID_LEN_MAX: usize = 32;
const KEY_ID_PREFIX: &str = "PUB_KEY_ID_";
const CASH_MARKETING: &str = "1000";

pub(super) const DEFAULT_LIMITS: Limits = Limits {
    rate: 80,
    minimum: Fen::new(10),
    maximum: Some(Fen::new(20_000)),
    daily: Some(Fen::new(5_000_000)),
    user_daily: Some(Fen::new(200_000)),
};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WechatSettings {
    pub merchant_id: String,
    /// The app whose openids are the users' logins.
    pub app_id: String,
    /// File with the merchant's private key: `apiclient_key.pem`.
    pub key_file: PathBuf,
    /// File with the certificate of that key: `apiclient_cert.pem`.
    pub cert_file: PathBuf,
    /// File with WeChat Pay's public key, its platform certificates, or both.
    pub platform_key_file: PathBuf,
    /// The id of that public key. Certificates need none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub platform_key_id: Option<String>,
    /// The second domain of WeChat Pay, to which payers switch when `payout.url` does not answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fallback_url: Option<String>,
    /// The id of the transfer scene. Cash marketing by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scene: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub scene_report: Vec<ReportEntry>,
    /// The text that payees see. The event's name by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remark: Option<String>,
}

impl WechatSettings {
    pub fn scene(&self) -> &str {
        self.scene.as_deref().unwrap_or(CASH_MARKETING)
    }

    pub fn report_for(&self, event: &str) -> Vec<ReportEntry> {
        scene::report(&self.scene_report, event)
    }

    pub fn remark_for(&self, event: &str) -> String {
        scene::remark(self.remark.as_deref(), event)
    }

    pub(super) fn files_mut(&mut self) -> Vec<&mut PathBuf> {
        vec![&mut self.key_file, &mut self.cert_file, &mut self.platform_key_file]
    }

    pub(super) fn validate(&self, limits: &Limits) -> Result<(), String> {
        self.check_ids()?;
        if let Some(url) = &self.fallback_url {
            url.parse::<WebUrl>().map_err(|error| format!("{TABLE}.fallback_url = {url:?}: {error}"))?;
        }
        let other_scene = Some(self.scene()).filter(|scene| *scene != CASH_MARKETING);
        scene::validate(TABLE, other_scene, &self.scene_report, self.remark.as_deref())?;
        if limits.maximum.is_none_or(|maximum| ORDER_MAX < maximum) {
            let fix = format!("set it to {} or less", ORDER_MAX.get());
            return Err(format!(
                "payout.maximum_fen: from 2,000 yuan WeChat Pay wants the payee's real name: {fix}"
            ));
        }
        if RATE_MAX < limits.rate {
            return Err(format!(
                "payout.rate = {}: set it to WeChat Pay's limit of {RATE_MAX} or less",
                limits.rate
            ));
        }
        Ok(())
    }

    fn check_ids(&self) -> Result<(), String> {
        let is_id = |id: &str, allowed: fn(&u8) -> bool| {
            (1..=ID_LEN_MAX).contains(&id.len()) && id.as_bytes().iter().all(allowed)
        };
        if !is_id(&self.merchant_id, u8::is_ascii_digit) {
            let fix = "write the digits of the merchant number (商户号)";
            return Err(format!("{TABLE}.merchant_id = {:?}: {fix}", self.merchant_id));
        }
        if !is_id(&self.app_id, u8::is_ascii_alphanumeric) {
            let fix = "write the AppID that is bound to the merchant, such as \"wxf636efh567hg4356\"";
            return Err(format!("{TABLE}.app_id = {:?}: {fix}", self.app_id));
        }
        let is_key_id = |id: &str| {
            let rest = id.strip_prefix(KEY_ID_PREFIX).unwrap_or_default();
            !rest.is_empty() && rest.bytes().all(|byte| byte.is_ascii_alphanumeric())
        };
        if let Some(id) = self.platform_key_id.as_deref().filter(|id| !is_key_id(id)) {
            let fix = format!(
                "write the whole id, which begins with {KEY_ID_PREFIX}; with a certificate, delete it"
            );
            return Err(format!("{TABLE}.platform_key_id = {id:?}: {fix}"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings() -> WechatSettings {
        WechatSettings {
            merchant_id: "1900001109".to_owned(),
            app_id: "wxf636efh567hg4356".to_owned(),
            key_file: PathBuf::new(),
            cert_file: PathBuf::new(),
            platform_key_file: PathBuf::new(),
            platform_key_id: Some("PUB_KEY_ID_0114232134912410000000000000".to_owned()),
            fallback_url: None,
            scene: None,
            scene_report: Vec::new(),
            remark: None,
        }
    }

    #[test]
    fn orders_stay_below_2000_yuan() {
        let up_to = |fen| settings().validate(&Limits { maximum: Some(Fen::new(fen)), ..DEFAULT_LIMITS });
        assert_eq!(up_to(199_999), Ok(()));
        assert!(up_to(200_000).unwrap_err().starts_with("payout.maximum_fen"));
    }

    #[test]
    fn the_rate_stays_within_the_limit_of_wechat_pay() {
        let at = |rate| settings().validate(&Limits { rate, ..DEFAULT_LIMITS });
        assert_eq!(at(100), Ok(()));
        assert!(at(101).unwrap_err().starts_with("payout.rate"));
    }

    #[test]
    fn a_malformed_id_is_named() {
        let wrong = [
            ("merchant_id", WechatSettings { merchant_id: "1900001109 ".to_owned(), ..settings() }),
            ("app_id", WechatSettings { app_id: String::new(), ..settings() }),
            ("platform_key_id", WechatSettings { platform_key_id: Some("0114".to_owned()), ..settings() }),
        ];
        for (key, settings) in wrong {
            let error = settings.validate(&DEFAULT_LIMITS).unwrap_err();
            assert!(error.starts_with(&format!("payout.wechat.{key} = ")), "{error}");
        }
    }
}
