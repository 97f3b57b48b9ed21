//! The payment back end's host and its client. `crate::bank` decides what is paid.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use payment::ledger::backend::{Payment, PaymentBackend, Payout};
use ticket::id::{PacketId, UserId};
use ticket::money::Fen;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, WriteHalf};
use tokio::sync::Mutex as AsyncMutex;
use world::background::spawn;
use world::net::{Connection, Incoming, Net};
use world::rng::Stream;

use super::BANK;
use crate::env::net::SimNet;
use crate::run_state::RunState;

const PORT: u16 = 9_000;
/// Time that callers wait for the last answer.
const ANSWERED_WITHIN: Duration = Duration::from_millis(1_500);

/// Request to the bank: packet, user, amount, and false to cancel the payment.
type Asked = (PacketId, UserId, Fen, bool);
/// Reply from the bank: packet, and true if it was paid.
type Told = (PacketId, bool);

pub async fn run(shared: Arc<RunState>, chance: Stream) -> turmoil::Result {
    use futures_util::StreamExt;
    let chance = Arc::new(Mutex::new(chance));
    let mut incoming: Incoming = SimNet::default().listen(&format!("{BANK}:{PORT}")).await?;
    while let Some(accepted) = incoming.next().await {
        spawn(Box::pin(serve(accepted?, Arc::clone(&shared), Arc::clone(&chance))));
    }
    Ok(())
}

async fn serve(connection: Connection, shared: Arc<RunState>, chance: Arc<Mutex<Stream>>) {
    let (reading, writing) = tokio::io::split(connection);
    let writing = Arc::new(AsyncMutex::new(writing));
    let mut lines = BufReader::new(reading).lines();
    // An error means that the caller is gone.
    while let Ok(Some(line)) = lines.next_line().await {
        let asked = serde_json::from_slice::<Asked>(line.as_bytes());
        let Ok((packet, user, amount, is_due)) = asked else { return };
        let payment = Payment { packet, user, amount, is_due };
        let (reply, wrong) = shared.client_faults.bank.act(payment, &mut chance.lock());
        tracing::info!(target: "sim::bank", %packet, is_due, ?reply, wrong);
        if let Some(wrong) = wrong {
            shared.happened(wrong);
        }
        if let Some((after, paid)) = reply {
            spawn(Box::pin(answer(Arc::clone(&writing), after, (packet, paid))));
        }
    }
}

async fn answer(writing: Arc<AsyncMutex<WriteHalf<Connection>>>, after: Duration, told: Told) {
    tokio::time::sleep(after).await;
    let Ok(mut line) = serde_json::to_vec(&told) else { return };
    line.push(b'\n');
    // An error means that the caller has given up.
    let _ = writing.lock().await.write_all(&line).await;
}

/// Sends all payments and collects answers until the caller gives up.
async fn ask(payments: &[Payment], heard: &mut BTreeMap<PacketId, bool>) -> std::io::Result<()> {
    let (reading, mut writing) =
        tokio::io::split(SimNet::default().connect(&format!("{BANK}:{PORT}")).await?);
    let mut text = Vec::new();
    for Payment { packet, user, amount, is_due } in payments {
        let asked: Asked = (*packet, *user, *amount, *is_due);
        text.extend(serde_json::to_vec(&asked)?);
        text.push(b'\n');
    }
    writing.write_all(&text).await?;
    let mut lines = BufReader::new(reading).lines();
    while heard.len() < payments.len()
        && let Some(line) = lines.next_line().await?
    {
        let (packet, paid): Told = serde_json::from_slice(line.as_bytes())?;
        heard.insert(packet, paid);
    }
    Ok(())
}

pub struct BankLine;

#[async_trait]
impl PaymentBackend for BankLine {
    async fn pay(&self, payments: Vec<Payment>) -> Vec<Payout> {
        let mut heard = BTreeMap::new();
        let asked = tokio::time::timeout(ANSWERED_WITHIN, ask(&payments, &mut heard)).await;
        if let Ok(Err(error)) = asked {
            tracing::info!(target: "sim::bank", %error, "the connection to the bank failed");
        }
        let payout = |payment: &Payment| match heard.get(&payment.packet) {
            Some(true) => Payout::Paid,
            Some(false) => Payout::Refused,
            None => Payout::Unknown,
        };
        payments.iter().map(payout).collect()
    }
}
