//! The embedded wallet's requests beside the contract, and their client: reading payments and setting faults.
//!
//! Invariant: they are signed like orders, and no fault applies to them.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http::{Method, StatusCode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use world::Clock;
use world::net::{HttpError, Net, WebClient, WebRequest};

use super::faults::Faults;
use super::ledger::Payment;
use crate::wallet::client::sanitize;
use crate::wallet::signature::{Secrets, Stamp};

pub(super) const CONTROL_PATH: &str = "/embedded-wallet/control";
const ANSWER_WITHIN: Duration = Duration::from_secs(30);

#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "type")]
pub(super) enum Command {
    #[serde(rename = "wallet.ping")]
    Ping,
    /// A page of the payments after the first `from`.
    #[serde(rename = "wallet.payments")]
    Payments { from: usize },
    #[serde(rename = "wallet.faults")]
    Faults { faults: Faults },
}

impl Command {
    /// Returns a `webhook-id` that differs between commands with different answers.
    fn id(&self) -> String {
        match self {
            Command::Ping => "ping".to_owned(),
            Command::Payments { from } => format!("payments_{from}"),
            Command::Faults { .. } => "faults".to_owned(),
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum ControlError {
    #[error("the wallet at {0}")]
    NoAnswer(#[from] HttpError),
    #[error("the wallet answered {0}: {1}")]
    Rejected(StatusCode, String),
    #[error("the answer is not that of this cluster's embedded wallet")]
    Unverified,
}

/// A client of an embedded wallet's controls.
pub struct Control {
    client: WebClient,
    secrets: Secrets,
    clock: Arc<dyn Clock>,
}

impl Control {
    pub fn new(net: Arc<dyn Net>, address: SocketAddr, secrets: Secrets, clock: Arc<dyn Clock>) -> Control {
        Control { client: WebClient::over(net, &address.to_string(), ANSWER_WITHIN), secrets, clock }
    }

    /// Checks that the wallet serves, and has the same secret.
    pub async fn ping(&self) -> Result<(), ControlError> {
        self.call(&Command::Ping).await
    }

    /// Replaces all faults. They last until the wallet restarts.
    pub async fn set_faults(&self, faults: Faults) -> Result<(), ControlError> {
        self.call(&Command::Faults { faults }).await
    }

    /// Returns all payments after the first `from`, oldest first.
    pub async fn payments(&self, from: usize) -> Result<Vec<Payment>, ControlError> {
        let mut payments = Vec::new();
        loop {
            let page: Vec<Payment> = self.call(&Command::Payments { from: from + payments.len() }).await?;
            if page.is_empty() {
                return Ok(payments);
            }
            payments.extend(page);
        }
    }

    async fn call<T: DeserializeOwned>(&self, command: &Command) -> Result<T, ControlError> {
        let body = serde_json::to_vec(command).expect("a command has only texts and numbers");
        let stamp = Stamp::new(&command.id(), self.clock.now());
        let headers = self.secrets.headers(&stamp, &body);
        let request =
            WebRequest { method: Method::POST, target: CONTROL_PATH.to_owned(), headers, body: body.into() };
        let answer = self.client.call(request).await?;
        if answer.status != StatusCode::OK {
            return Err(ControlError::Rejected(
                answer.status,
                sanitize(&String::from_utf8_lossy(&answer.body)),
            ));
        }
        if !self.secrets.verify(&stamp, &answer.headers, &answer.body) {
            return Err(ControlError::Unverified);
        }
        serde_json::from_slice(&answer.body).map_err(|_| ControlError::Unverified)
    }
}
