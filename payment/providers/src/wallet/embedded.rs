//! The wallet of dev clusters and the demo. It keeps the contract, holds play money, and fails on request.
//!
//! ```text
//!   POST /embedded-wallet           the contract   --> faults --+
//!   POST /embedded-wallet/control   payments, faults -----------+--> teller: ledger, journal, fsync --> answer
//! ```
//! Invariants: it listens only on loopback. Every request is signed. No answer leaves before all that it
//! reports is synced, so the process may be killed at any time.

mod control;
mod faults;
mod journal;
mod ledger;
mod statement;
mod teller;

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use axum::Router;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{HeaderMap, StatusCode};
use parking_lot::Mutex;
use tokio::net::TcpListener;
use world::net::{self, Limits};
use world::{Clock, background, rng};

use self::control::{CONTROL_PATH, Command};
pub use self::control::{Control, ControlError};
use self::faults::Accident;
pub use self::faults::Faults;
pub use self::ledger::Payment;
pub use self::statement::{balances, statement};
use self::teller::Teller;
use super::contract::Kind;
use super::server::{self, Rejection, Verified};
use super::signature::Secrets;

/// Path of the wallet's URL. `dev up` recognises the embedded wallet by it.
pub const PATH: &str = "/embedded-wallet";

struct Shared {
    secrets: Secrets,
    clock: Arc<dyn Clock>,
    teller: Teller,
    faults: Mutex<Arc<Faults>>,
    /// Number of requests so far, from which their accidents are derived.
    requests: AtomicU64,
}

/// A wallet that has read its journal and bound its port.
pub struct Embedded {
    listener: TcpListener,
    shared: Arc<Shared>,
}

/// Returns the URL of an embedded wallet.
pub fn url(address: SocketAddr) -> String {
    format!("http://{address}{PATH}")
}

/// Returns the address in a URL that [`url`] made, and `None` for any other wallet.
pub fn address_in(url: &str) -> Option<SocketAddr> {
    url.strip_prefix("http://")?.strip_suffix(PATH)?.parse().ok()
}

impl Embedded {
    /// Reads or creates the journal, and binds the address, which must be on loopback.
    pub async fn open(
        address: SocketAddr,
        journal: &Path,
        secrets: Secrets,
        clock: Arc<dyn Clock>,
    ) -> io::Result<Embedded> {
        if !address.ip().is_loopback() {
            let why = format!("the embedded wallet listens only on loopback, not at {address}");
            return Err(io::Error::new(io::ErrorKind::InvalidInput, why));
        }
        let teller = Teller::start(journal, Arc::clone(&clock))
            .map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", journal.display())))?;
        let listener = TcpListener::bind(address)
            .await
            .map_err(|error| io::Error::new(error.kind(), format!("cannot listen at {address}: {error}")))?;
        let shared = Shared { secrets, clock, teller, faults: Mutex::default(), requests: AtomicU64::new(0) };
        Ok(Embedded { listener, shared: Arc::new(shared) })
    }

    pub fn address(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    /// Serves requests. It returns only when the journal cannot be written any more.
    pub fn serve(self) -> BoxFuture<'static, ()> {
        let Embedded { listener, shared } = self;
        let router = Router::new().route(PATH, post(order)).route(CONTROL_PATH, post(command));
        let router = router.with_state(Arc::clone(&shared));
        Box::pin(async move {
            let limits = Limits::for_programs("wallet");
            net::serve(net::incoming(listener), router, limits, shared.teller.stopped()).await;
        })
    }
}

impl Shared {
    async fn process(&self, verified: &Verified, faults: &Arc<Faults>) -> Response {
        match self.teller.decide(verified.request.clone(), Arc::clone(faults)).await {
            Some(Ok(reply)) => verified.answer(&self.secrets, &reply),
            Some(Err(rejection)) => rejection.into_response(),
            None => StatusCode::SERVICE_UNAVAILABLE.into_response(),
        }
    }
}

async fn order(
    State(shared): State<Arc<Shared>>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, Rejection> {
    let verified = server::verify(&shared.secrets, &headers, &body, shared.clock.now())?;
    let faults = Arc::clone(&shared.faults.lock());
    let number = shared.requests.fetch_add(1, Ordering::Relaxed);
    let stall = faults.stall();
    let is_send = verified.request.kind == Kind::Send;
    if is_send && faults.failing.contains(&verified.request.payee) {
        return Ok(StatusCode::INTERNAL_SERVER_ERROR.into_response());
    }
    let stalls = is_send && faults.stalling.contains(&verified.request.payee);
    let accident = if stalls { Some(Accident::LostRequest) } else { faults.accident(rng::mix(number)) };
    match accident {
        None => return Ok(shared.process(&verified, &faults).await),
        Some(Accident::Repeat) => {
            shared.process(&verified, &faults).await;
            return Ok(shared.process(&verified, &faults).await);
        }
        Some(Accident::LostRequest) => tokio::time::sleep(stall).await,
        Some(Accident::LostAnswer) => {
            shared.process(&verified, &faults).await;
            tokio::time::sleep(stall).await;
        }
        Some(Accident::Late) => {
            background::spawn(Box::pin(async move {
                tokio::time::sleep(stall).await;
                shared.process(&verified, &faults).await;
            }));
        }
    }
    Ok(StatusCode::GATEWAY_TIMEOUT.into_response())
}

async fn command(
    State(shared): State<Arc<Shared>>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, Rejection> {
    let verified: Verified<Command> =
        server::verify_any(&shared.secrets, &headers, &body, shared.clock.now())?;
    Ok(match &verified.request {
        Command::Payments { from } => match shared.teller.payments(*from).await {
            Some(payments) => verified.answer(&shared.secrets, &payments),
            None => StatusCode::SERVICE_UNAVAILABLE.into_response(),
        },
        Command::Faults { faults } => {
            faults.validate().map_err(Rejection::Malformed)?;
            *shared.faults.lock() = Arc::new(faults.clone());
            verified.answer(&shared.secrets, &())
        }
        Command::Ping => verified.answer(&shared.secrets, &()),
    })
}

#[cfg(test)]
mod tests;
