//! The table `[payout]` of `cluster.toml`: the back end, and the limits within which payers use it.
//!
//! Invariant: a payer takes these from its own disk, never from the cluster. No back end has a default URL,
//! so nothing calls a provider that nobody named.

pub mod alipay;
mod limits;
pub mod scene;
pub mod wechat;

use std::fmt;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use ticket::digest::Digest;
use ticket::money::Fen;
use world::UnixMs;
use world::net::{Proxy, WebUrl};

use self::alipay::AlipaySettings;
pub(crate) use self::limits::without_unpayable_rest;
pub use self::limits::{DAY, Limits, day_of, next_midnight};
use self::wechat::WechatSettings;

const DEADLINE_DAYS_DEFAULT: u32 = 14;
const RATE_MAX: u32 = 100_000;
/// Digits of the digest that stands for the query of a wallet's URL.
const QUERY_DIGITS: usize = 12;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Backend {
    /// A company's own service that keeps the wallet contract.
    Wallet,
    /// Files for a bank or for finance. No payer takes part.
    File,
    Alipay,
    Wechat,
}

impl Backend {
    /// Returns the name in `cluster.toml`. Terms are signed with it, so it must not change.
    pub fn name(self) -> &'static str {
        match self {
            Backend::Wallet => "wallet",
            Backend::File => "file",
            Backend::Alipay => "alipay",
            Backend::Wechat => "wechat",
        }
    }

    /// Returns true if users have to ask for their money, because they must confirm each payment.
    pub fn needs_withdrawal(self) -> bool {
        self == Backend::Wechat
    }

    /// Returns the maximum days from a build's first release to its deadline. The back end must remember an
    /// id for that long.
    pub fn deadline_days_max(self) -> u32 {
        match self {
            Backend::Wallet => 80,
            Backend::File => 366,
            Backend::Alipay | Backend::Wechat => 28,
        }
    }

    /// Returns the last midnight in China that can be the deadline of payouts that begin at `begin`.
    pub fn latest_deadline(self, begin: UnixMs) -> UnixMs {
        next_midnight(begin).plus(DAY * (self.deadline_days_max() - 1))
    }
}

impl fmt::Display for Backend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Settings {
    pub backend: Backend,
    /// The wallet's URL, or the provider's scheme and host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    /// The HTTP proxy through which payers reach that URL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proxy: Option<String>,
    /// File with the CA that signed the back end's certificate. The machine's own CAs by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<PathBuf>,
    /// File with the secret that payers share with the wallet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_file: Option<PathBuf>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub minimum_fen: Option<Fen>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maximum_fen: Option<Fen>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub daily_limit_fen: Option<Fen>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user_daily_limit_fen: Option<Fen>,
    /// Days from a build's first release until unpaid money may go back to the sponsors.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline_days: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alipay: Option<AlipaySettings>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wechat: Option<WechatSettings>,
}

impl Settings {
    /// Creates settings that name only the back end.
    pub fn new(backend: Backend) -> Settings {
        Settings {
            backend,
            url: None,
            proxy: None,
            ca_file: None,
            secret_file: None,
            rate: None,
            minimum_fen: None,
            maximum_fen: None,
            daily_limit_fen: None,
            user_daily_limit_fen: None,
            deadline_days: None,
            alipay: None,
            wechat: None,
        }
    }

    /// Returns the `configured` settings if they are for this back end, and else its defaults.
    pub fn for_backend(configured: Option<&Settings>, backend: Backend) -> Settings {
        let own = configured.filter(|settings| settings.backend == backend);
        own.cloned().unwrap_or_else(|| Settings::new(backend))
    }

    /// Returns the limits that are set, and the back end's defaults for the others.
    pub fn limits(&self) -> Limits {
        let default = match self.backend {
            Backend::Wallet | Backend::File => Limits::WALLET,
            Backend::Alipay => alipay::default_limits(self.alipay.as_ref()),
            Backend::Wechat => wechat::DEFAULT_LIMITS,
        };
        Limits {
            rate: self.rate.unwrap_or(default.rate),
            minimum: self.minimum_fen.unwrap_or(default.minimum),
            maximum: self.maximum_fen.or(default.maximum),
            daily: self.daily_limit_fen.or(default.daily),
            user_daily: self.user_daily_limit_fen.or(default.user_daily),
        }
    }

    /// Returns the name of the party that remembers the orders' ids: a wallet's address, or a merchant. Terms
    /// are signed with it, so its form must not change. Keys are no part of it, because they are renewed.
    pub fn identity(&self) -> Option<String> {
        match self.backend {
            Backend::File => None,
            Backend::Wallet => self.url.as_ref()?.parse().ok().as_ref().map(wallet_identity),
            Backend::Alipay => {
                self.alipay.as_ref().map(|own| format!("app {}, product {}", own.app_id, own.product.code()))
            }
            Backend::Wechat => {
                self.wechat.as_ref().map(|own| format!("merchant {}, app {}", own.merchant_id, own.app_id))
            }
        }
    }

    pub fn deadline_days(&self) -> u32 {
        self.deadline_days.unwrap_or(DEADLINE_DAYS_DEFAULT)
    }

    /// Returns the files that only payers need.
    pub fn files_mut(&mut self) -> Vec<&mut PathBuf> {
        let mut files: Vec<&mut PathBuf> = self.ca_file.iter_mut().chain(&mut self.secret_file).collect();
        files.extend(self.alipay.iter_mut().flat_map(AlipaySettings::files_mut));
        files.extend(self.wechat.iter_mut().flat_map(WechatSettings::files_mut));
        files
    }

    /// Checks every value. The error names the key and the fix.
    pub fn validate(&self) -> Result<(), String> {
        self.check_backend()?;
        self.check_proxy()?;
        self.check_limits()?;
        let days_max = self.backend.deadline_days_max();
        let days = self.deadline_days();
        if !(1..=days_max).contains(&days) {
            return Err(format!("payout.deadline_days = {days}: set it between 1 and {days_max}"));
        }
        Ok(())
    }

    fn check_backend(&self) -> Result<(), String> {
        let backend = self.backend;
        let keys = [
            ("url", self.url.is_some(), backend != Backend::File),
            ("secret_file", self.secret_file.is_some(), backend == Backend::Wallet),
            ("alipay", self.alipay.is_some(), backend == Backend::Alipay),
            ("wechat", self.wechat.is_some(), backend == Backend::Wechat),
        ];
        for (key, is_set, is_needed) in keys {
            match (is_set, is_needed) {
                (false, true) => {
                    return Err(format!("payout.{key}: the back end {backend} needs it: add it"));
                }
                (true, false) => {
                    return Err(format!("payout.{key}: the back end {backend} does not use it: delete it"));
                }
                _ => {}
            }
        }
        if let Some(url) = &self.url {
            url.parse::<WebUrl>().map_err(|error| format!("payout.url = {url:?}: {error}"))?;
        }
        self.alipay.iter().try_for_each(|alipay| alipay.validate(&self.limits()))?;
        self.wechat.iter().try_for_each(|wechat| wechat.validate(&self.limits()))
    }

    fn check_proxy(&self) -> Result<(), String> {
        let Some(proxy) = &self.proxy else { return Ok(()) };
        proxy.parse::<Proxy>().map_err(|error| format!("payout.proxy: {error}"))?;
        let url = self.url.as_ref().and_then(|url| url.parse::<WebUrl>().ok());
        if !url.is_some_and(|url| url.is_encrypted()) {
            return Err(
                "payout.proxy: it needs a payout.url with https: change that, or delete it".to_owned()
            );
        }
        Ok(())
    }

    fn check_limits(&self) -> Result<(), String> {
        let Limits { rate, minimum, maximum, daily, user_daily } = self.limits();
        if !(1..=RATE_MAX).contains(&rate) {
            return Err(format!("payout.rate = {rate}: set it between 1 and {RATE_MAX}"));
        }
        if minimum.is_zero() {
            return Err("payout.minimum_fen = 0: set it to 1 or more".to_owned());
        }
        let caps =
            [("maximum_fen", maximum), ("daily_limit_fen", daily), ("user_daily_limit_fen", user_daily)];
        for (key, cap) in caps {
            if let Some(cap) = cap.filter(|cap| *cap < minimum) {
                let fix = format!("set it to the minimum of {} or more", minimum.get());
                return Err(format!("payout.{key} = {}: {fix}", cap.get()));
            }
        }
        Ok(())
    }
}

/// Returns the identity of the wallet at a URL. A query may hold a secret, so only its digest is shown.
pub fn wallet_identity(url: &WebUrl) -> String {
    let origin = url.origin();
    let Some((path, query)) = url.target().split_once('?') else {
        return format!("{origin}{}", url.target());
    };
    let digest = Digest::of(query.as_bytes()).to_string();
    format!("{origin}{path}?{}", &digest[..QUERY_DIGITS])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wallet(url: &str) -> Settings {
        Settings {
            url: Some(url.to_owned()),
            secret_file: Some("secret".into()),
            ..Settings::new(Backend::Wallet)
        }
    }

    #[test]
    fn a_wallets_identity_is_its_address_however_that_is_written() {
        let identity = |url: &str| wallet(url).identity().expect("an identity");
        assert_eq!(identity("https://Wallet.example/pay"), "https://wallet.example:443/pay");
        assert_eq!(identity("https://wallet.example:443/pay"), "https://wallet.example:443/pay");
        assert_ne!(identity("https://wallet.example/?shop=1"), identity("https://wallet.example/?shop=2"));
        assert!(!identity("https://wallet.example/?key=sesame").contains("sesame"));
    }

    #[test]
    fn a_proxy_carries_only_https() {
        let through =
            |url: &str| Settings { proxy: Some("http://proxy.example:3128".to_owned()), ..wallet(url) };
        assert_eq!(through("https://wallet.example/").validate(), Ok(()));
        assert!(through("http://localhost/").validate().unwrap_err().starts_with("payout.proxy"));
    }
}
