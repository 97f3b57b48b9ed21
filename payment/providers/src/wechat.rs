//! Pays through WeChat Pay's merchant transfers (商家转账, API v3). The user confirms each in WeChat.
//!
//! ```text
//!   send    POST /v3/fund-app/mch-transfer/transfer-bills
//!   ask     GET  /v3/fund-app/mch-transfer/transfer-bills/out-bill-no/{id}
//!   cancel  POST /v3/fund-app/mch-transfer/transfer-bills/out-bill-no/{id}/cancel
//!   check   POST /v3/security/echo
//!
//!   signed  method, path, seconds, nonce and body, each followed by a newline
//! ```
//! Invariant: a request's body depends only on the transfer and the settings.
//!
//! Not here: callbacks, because payers poll, and the meaning of answers (`answers.rs`).

mod answers;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use http::Method;
use payment::payout::provider::{Answer, Provider, Transfer};
use payment::payout::settings::wechat::{ORDER_MAX, WechatSettings};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use world::Clock;
use world::disk::Disk;
use world::net::WebClient;

use self::answers::Bill;
use crate::payee;
use crate::rsa::{self, Failure, KeyFile, PrivateKey, PublicKey, SignatureHeaders, Verifier};
use crate::setup::SetupError;

const BILLS: &str = "/v3/fund-app/mch-transfer/transfer-bills";
const ECHO: &str = "/v3/security/echo";
const SCHEME: &str = "WECHATPAY2-SHA256-RSA2048";
const HEADERS: SignatureHeaders = SignatureHeaders {
    timestamp: "wechatpay-timestamp",
    nonce: "wechatpay-nonce",
    signature: "wechatpay-signature",
    serial: "wechatpay-serial",
};
const PLATFORM_KEY_SETTING: &str = "payout.wechat.platform_key_file";
const OPENID_LEN_MAX: usize = 64;
/// Answers with a deliberately wrong signature after which a check still tries again.
const PROBES_MAX: usize = 2;

pub struct Wechat {
    settings: WechatSettings,
    /// One client for each domain.
    clients: Vec<WebClient>,
    /// Index of the client in use. A call without an answer moves it on.
    current: AtomicUsize,
    clock: Arc<dyn Clock>,
    key: PrivateKey,
    /// The serial of the merchant's certificate.
    serial: String,
    /// The key with which WeChat Pay is asked to sign.
    platform_serial: String,
    verifier: Verifier,
}

impl Wechat {
    /// Reads the keys. It calls nobody.
    pub fn open(
        settings: &WechatSettings,
        client: WebClient,
        disk: &dyn Disk,
        clock: Arc<dyn Clock>,
    ) -> Result<Wechat, SetupError> {
        let key = KeyFile::read(disk, "payout.wechat.key_file", &settings.key_file)?.private_key()?;
        let cert_file = KeyFile::read(disk, "payout.wechat.cert_file", &settings.cert_file)?;
        let serial = cert_file.certificate_of(&key)?.serial_hex;
        let platform_file = KeyFile::read(disk, PLATFORM_KEY_SETTING, &settings.platform_key_file)?;
        let keys = platform_keys(&platform_file, settings.platform_key_id.as_deref())?;
        platform_file.check_foreign(&keys, &key)?;
        let platform_serial = match &settings.platform_key_id {
            Some(id) => id.clone(),
            None => newest_serial(&platform_file, &keys)?,
        };
        let verifier =
            Verifier { provider: "WeChat Pay", headers: HEADERS, setting: PLATFORM_KEY_SETTING, keys };
        Ok(Wechat {
            settings: settings.clone(),
            clients: vec![client],
            current: AtomicUsize::new(0),
            clock,
            key,
            serial,
            platform_serial,
            verifier,
        })
    }

    /// Adds the client of another domain of WeChat Pay.
    pub fn add_fallback(&mut self, client: WebClient) {
        self.clients.push(client);
    }

    /// Checks that WeChat Pay accepts our signature, and we its. It pays nothing.
    pub async fn check(&self) -> Result<(), String> {
        let message = rsa::nonce().map_err(|failure| failure.to_string())?;
        let body = json!({ "echo_message": message }).to_string();
        let mut probes = 0;
        let reply = loop {
            match self.call::<Value>(Method::POST, ECHO.to_owned(), body.clone()).await {
                Err(Failure::Probe) if probes < PROBES_MAX => probes += 1,
                reply => break reply,
            }
        };
        match reply {
            Ok(echo) if echo["echo_message"] == message => Ok(()),
            Ok(_) => Err("WeChat Pay did not echo the message: check payout.url".to_owned()),
            Err(failure) => Err(answers::explain(&failure)),
        }
    }

    async fn query(&self, transfer: &Transfer) -> Result<Bill, Failure> {
        self.call(Method::GET, format!("{BILLS}/out-bill-no/{}", transfer.id), String::new()).await
    }

    async fn call<T: DeserializeOwned>(
        &self,
        method: Method,
        target: String,
        body: String,
    ) -> Result<T, Failure> {
        let seconds = Duration::from_millis(self.clock.now().0).as_secs();
        let nonce = rsa::nonce()?;
        let signature = self.key.sign(&format!("{method}\n{target}\n{seconds}\n{nonce}\n{body}\n"))?;
        let merchant = &self.settings.merchant_id;
        let serial = &self.serial;
        let authorization = format!(
            "{SCHEME} mchid=\"{merchant}\",nonce_str=\"{nonce}\",signature=\"{signature}\",\
             timestamp=\"{seconds}\",serial_no=\"{serial}\""
        );
        let headers =
            [("authorization", authorization.as_str()), (HEADERS.serial, self.platform_serial.as_str())];
        let current = self.current.load(Ordering::Relaxed);
        let answer = self.clients[current].call(rsa::request(method, target, headers, body)?).await;
        if answer.is_err() {
            self.current.store((current + 1) % self.clients.len(), Ordering::Relaxed);
        }
        self.verifier.verify(&answer?, self.clock.now())
    }
}

/// Returns all keys of WeChat Pay in a file. It signs with both kinds while a merchant changes to the public key.
fn platform_keys(file: &KeyFile, id: Option<&str>) -> Result<Vec<(String, PublicKey)>, SetupError> {
    if !file.has_certificate() {
        let id =
            id.ok_or_else(|| file.error("it holds no certificate: for a public key, add platform_key_id"))?;
        return Ok(vec![(id.to_owned(), file.public_key()?)]);
    }
    let mut keys = file.signers(|certificate| certificate.serial_hex.clone())?;
    match file.public_key() {
        Ok(key) => keys.push((id.unwrap_or_default().to_owned(), key)),
        Err(_) if id.is_some() => {
            return Err(file.error("it holds a certificate, which needs no id: delete platform_key_id"));
        }
        Err(_) => {}
    }
    Ok(keys)
}

/// Returns the serial of the newest certificate among the keys.
fn newest_serial(file: &KeyFile, keys: &[(String, PublicKey)]) -> Result<String, SetupError> {
    let mut certificates = file.certificates()?;
    certificates.retain(|certificate| keys.iter().any(|(serial, _)| *serial == certificate.serial_hex));
    let newest = certificates.into_iter().max_by_key(|certificate| certificate.not_before);
    Ok(newest.expect("the first certificate is among the keys").serial_hex)
}

/// Returns the answer for a login that cannot be an openid.
fn invalid_payee(transfer: &Transfer) -> Option<Answer> {
    let id = payee::id_of(transfer);
    let is_openid = id.len() <= OPENID_LEN_MAX && payee::is_openid(&id);
    (!is_openid)
        .then(|| Answer::Blocked("the login is not a WeChat openid: pay this user by file".to_owned()))
}

#[async_trait]
impl Provider for Wechat {
    async fn ask(&self, transfer: &Transfer) -> Answer {
        if let Some(blocked) = invalid_payee(transfer) {
            return blocked;
        }
        answers::to_ask(self.query(transfer).await, transfer, &self.settings)
    }

    async fn cancel(&self, transfer: &Transfer) -> Answer {
        // The bill may be much younger than its order, which may have waited for funds.
        let mut reply = self.query(transfer).await;
        let is_stale =
            |bill: &Bill| bill.is_about(transfer, &self.settings) && bill.is_stale(self.clock.now());
        if reply.as_ref().is_ok_and(is_stale) {
            let target = format!("{BILLS}/out-bill-no/{}/cancel", transfer.id);
            reply = self.call(Method::POST, target, String::new()).await;
        }
        match answers::to_ask(reply, transfer, &self.settings) {
            Answer::Absent => Answer::Unknown("WeChat Pay did not find the bill to cancel".to_owned()),
            answer => answer,
        }
    }

    async fn send(&self, transfer: &Transfer) -> Answer {
        if let Some(blocked) = invalid_payee(transfer) {
            return blocked;
        }
        if ORDER_MAX < transfer.amount {
            return Answer::Blocked(format!("WeChat Pay wants the payee's real name above {ORDER_MAX} yuan"));
        }
        let settings = &self.settings;
        let body = json!({
            "appid": settings.app_id,
            "out_bill_no": transfer.id.to_string(),
            "transfer_scene_id": settings.scene(),
            "openid": payee::id_of(transfer),
            "transfer_amount": transfer.amount.get(),
            "transfer_remark": settings.remark_for(&transfer.event),
            "transfer_scene_report_infos": settings.report_for(&transfer.event),
        });
        answers::to_send(
            self.call(Method::POST, BILLS.to_owned(), body.to_string()).await,
            transfer,
            settings,
        )
    }
}
