//! The payer: turns what purses owe into orders, and follows each order to the back end's final answer.
//!
//! ```text
//!   survey    reads mandates and the books' lists of purses with work; holds the lease     -> schedule
//!   prepare   reads purses, verifies their signatures, and stores new orders               -> jobs
//!   attempt   asks the back end about an order, and sends it if it is absent               -> outcomes
//!   book      stores final answers and notes, and schedules the next look                  -> schedule
//! ```
//! The four run side by side, so a slow order holds up no other. Everything in memory can be lost: the books
//! and the back end know all that matters.
//!
//! Invariants: an order is stored before it is sent. Only the back end's final answer for an id concludes an
//! order. Two payers at once send the same ids with the same contents, so the lease only guards the rate.

mod attempt;
mod book;
mod budget;
mod daily_limit;
mod decide;
mod gate;
mod inquire;
pub mod lease;
mod observe;
mod pace;
mod pick;
mod prepare;
mod schedule;
mod shared;
mod survey;

use std::sync::Arc;

use futures_util::future::BoxFuture;
use tokio::sync::mpsc;

use self::shared::Shared;
pub use self::shared::{Counts, FinanceKeys, PayerParts, PayerStatus, Tuning};
use super::mandate::Terms;
use super::provider::{Answer, Transfer};

#[derive(Clone)]
pub struct Payer(Arc<Shared>);

impl Payer {
    pub fn new(parts: PayerParts) -> Payer {
        Payer(Arc::new(Shared::new(parts)))
    }

    pub fn status(&self) -> PayerStatus {
        self.0.status()
    }

    /// Asks what became of an order, also during a pause and after the deadline. It sends nothing. The answer
    /// is `Paused` if this payer's back end is not the one of the terms.
    pub async fn ask(&self, terms: &Terms, transfer: &Transfer) -> Answer {
        inquire::ask(&self.0, terms, transfer).await
    }

    /// Pays until the future is dropped, which is safe at any moment.
    pub fn run(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let shared = &*self.0;
            shared.forget().await;
            let (jobs, waiting) = mpsc::channel(shared.batch_len());
            let (outcomes, ended) = mpsc::channel(shared.batch_len());
            tokio::join!(
                survey::run(shared),
                prepare::run(shared, jobs),
                attempt::run(shared, waiting, outcomes),
                book::run(shared, ended)
            );
        })
    }
}

#[cfg(test)]
mod tests;
