//! The back ends through which payers move real money: a company's wallet, Alipay and WeChat Pay.
//!
//! Invariant: an answer that is not verified, is about another order or is not understood is `Unknown`.
//!
//! Not here: when an order is made, sent or repeated (`payment::payout::payer`).

pub mod alipay;
mod payee;
mod retry_after;
mod rsa;
mod setup;
pub mod statement;
pub mod wallet;
pub mod wechat;

use std::sync::Arc;

use futures_util::future::BoxFuture;
use payment::payout::provider::Provider;
use payment::payout::settings::{Backend, Settings};

use self::alipay::Alipay;
pub use self::setup::{ANSWER_WITHIN, SetupError, Surroundings};
use self::wallet::Wallet;
use self::wechat::Wechat;

/// The client of one back end.
pub enum Client {
    Wallet(Arc<Wallet>),
    Alipay(Arc<Alipay>),
    Wechat(Arc<Wechat>),
}

impl Client {
    /// Makes the client of the back end that the settings name. It reads their files, and calls nobody.
    pub fn open(settings: &Settings, surroundings: &Surroundings<'_>) -> Result<Client, SetupError> {
        let backend = settings.backend;
        let missing = || SetupError(format!("payout.{backend}: the back end {backend} needs it: add it"));
        let web_client = || surroundings.web_client(settings).map(|(_, client)| client);
        let clock = Arc::clone(&surroundings.clock);
        Ok(match backend {
            Backend::Wallet => Client::Wallet(Arc::new(Wallet::open(settings, surroundings)?)),
            Backend::Alipay => {
                let own = settings.alipay.as_ref().ok_or_else(missing)?;
                Client::Alipay(Arc::new(Alipay::open(own, web_client()?, surroundings.disk, clock)?))
            }
            Backend::Wechat => {
                let own = settings.wechat.as_ref().ok_or_else(missing)?;
                let mut wechat = Wechat::open(own, web_client()?, surroundings.disk, clock)?;
                if own.fallback_url.is_some() {
                    let fallback = Settings { url: own.fallback_url.clone(), ..settings.clone() };
                    let (_, client) = surroundings.web_client(&fallback)?;
                    wechat.add_fallback(client);
                }
                Client::Wechat(Arc::new(wechat))
            }
            Backend::File => {
                let why =
                    "the back end file calls nobody: pay with `hongbao payout export` and `payout import`";
                return Err(SetupError(why.to_owned()));
            }
        })
    }

    /// Checks that the back end answers, and that each side accepts the other's signature. It pays nothing.
    pub fn check(&self) -> BoxFuture<'_, Result<(), String>> {
        match self {
            Client::Wallet(wallet) => Box::pin(wallet.check()),
            Client::Alipay(alipay) => Box::pin(alipay.check()),
            Client::Wechat(wechat) => Box::pin(wechat.check()),
        }
    }
}

/// Makes a payer's client, as [`Client::open`] does.
pub fn open(settings: &Settings, surroundings: &Surroundings<'_>) -> Result<Arc<dyn Provider>, SetupError> {
    let provider: Arc<dyn Provider> = match Client::open(settings, surroundings)? {
        Client::Wallet(wallet) => wallet,
        Client::Alipay(alipay) => alipay,
        Client::Wechat(wechat) => wechat,
    };
    Ok(provider)
}
