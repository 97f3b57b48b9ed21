//! Simulates a busy processor. During a surge, each read from a user's connection waits for its turn.
//!
//! Requests therefore queue as they do at a real node's threads, and a rejection costs as much as a shake.
//!
//! Invariant: outside a surge, nothing waits.

use std::io;
use std::mem::take;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use admin::config::HTTPS_PORT;
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::TryStreamExt;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::time::{Sleep, sleep};
use world::net::{Connection, Incoming, Line, Net};

use super::time::elapsed_ms;
use crate::evidence::Turn;

pub(crate) const EDGE_PORT: u16 = 7001;
pub(crate) const LINK_PORT: u16 = 7002;
/// Requests served per second: twice what a node always admits.
pub(crate) const TURNS_PER_S: u32 = 2_000;
const TURN_US: u64 = 1_000_000 / TURNS_PER_S as u64;

#[derive(Debug, Default)]
pub(crate) struct Processor(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    is_slow: bool,
    free_at_us: u64,
    /// Requests of this surge, in order of arrival.
    turns: Vec<Turn>,
}

impl Processor {
    /// Begins or ends a surge; returns the turns since the last call.
    pub(crate) fn set_slow(&self, is_slow: bool) -> Vec<Turn> {
        let mut state = self.0.lock();
        state.is_slow = is_slow;
        take(&mut state.turns)
    }

    /// Queues a request during a surge, and returns its wait.
    fn line_up(&self) -> Option<Duration> {
        let mut state = Some(self.0.lock()).filter(|state| state.is_slow)?;
        let now_ms = elapsed_ms();
        state.free_at_us = state.free_at_us.max(1_000 * now_ms) + TURN_US;
        let wait_ms = state.free_at_us / 1_000 - now_ms;
        state.turns.push(Turn { at_ms: now_ms, wait_ms });
        Some(Duration::from_millis(wait_ms))
    }
}

impl Line for Processor {
    fn wait(&self) -> Duration {
        let state = self.0.lock();
        let now_ms = elapsed_ms();
        let served = state.turns.partition_point(|turn| turn.at_ms + turn.wait_ms <= now_ms);
        Duration::from_millis(state.turns.get(served).map_or(0, |turn| turn.wait_ms))
    }
}

/// A node's network, whose ports for users are served by its processor.
pub(crate) struct Served {
    pub net: Arc<dyn Net>,
    pub processor: Arc<Processor>,
}

#[async_trait]
impl Net for Served {
    async fn listen(&self, address: &str) -> io::Result<Incoming> {
        let incoming = self.net.listen(address).await?;
        let processor = Arc::clone(&self.processor);
        if ![EDGE_PORT, LINK_PORT, HTTPS_PORT].iter().any(|port| address.ends_with(&format!(":{port}"))) {
            return Ok(incoming);
        }
        Ok(Box::pin(incoming.map_ok(move |connection| {
            let peer = connection.peer();
            let (from, to) = tokio::io::split(connection);
            let from = InLine { from, processor: Arc::clone(&processor), bytes: Bytes::new(), turn: None };
            Connection::new(tokio::io::join(from, to), peer)
        })))
    }

    async fn connect(&self, address: &str) -> io::Result<Connection> {
        self.net.connect(address).await
    }
}

struct InLine {
    from: tokio::io::ReadHalf<Connection>,
    processor: Arc<Processor>,
    /// Bytes that have arrived, and the wait for their turn.
    bytes: Bytes,
    turn: Option<Pin<Box<Sleep>>>,
}

impl AsyncRead for InLine {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.bytes.is_empty() {
            let before = into.filled().len();
            ready!(Pin::new(&mut self.from).poll_read(cx, into))?;
            let wait = (before < into.filled().len()).then(|| self.processor.line_up());
            let Some(wait) = wait.flatten() else { return Poll::Ready(Ok(())) };
            self.bytes = into.filled()[before..].to_vec().into();
            self.turn = Some(Box::pin(sleep(wait)));
            into.set_filled(before);
        }
        if let Some(turn) = &mut self.turn {
            ready!(turn.as_mut().poll(cx));
        }
        let count = self.bytes.len().min(into.remaining());
        into.put_slice(&self.bytes.split_to(count));
        Poll::Ready(Ok(()))
    }
}
