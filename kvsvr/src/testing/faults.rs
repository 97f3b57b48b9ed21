//! Injects faults into the calls of one process, for the tests of a store's callers.
//!
//! Invariant: the calls of a crashed process have no effect.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::api::KvError;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Nothing happened, and the caller is told so.
    Unavailable,
    /// Nothing happened: the caller has no right to the call.
    Denied,
    /// It happened, but the answer was lost.
    UnknownDone,
    /// It did not happen, and no answer came.
    UnknownLost,
    /// Every second item of a batch was applied, and no answer came.
    UnknownHalf,
    /// The caller dies before the call.
    CrashBefore,
    /// The caller dies when the call has happened.
    CrashAfter,
}

impl Fault {
    /// The faults that can occur at random: all except [`Fault::Denied`].
    pub const ALL: [Fault; 6] = [
        Fault::Unavailable,
        Fault::UnknownDone,
        Fault::UnknownLost,
        Fault::UnknownHalf,
        Fault::CrashBefore,
        Fault::CrashAfter,
    ];

    /// Returns true if the item at this place of a call arrives.
    fn lets_through(self, place: usize) -> bool {
        match self {
            Fault::UnknownDone | Fault::CrashAfter => true,
            Fault::UnknownHalf => place.is_multiple_of(2),
            Fault::Unavailable | Fault::Denied | Fault::UnknownLost | Fault::CrashBefore => false,
        }
    }

    fn error<E: From<KvError>>(self) -> E {
        let reason = "injected".to_owned();
        E::from(match self {
            Fault::Unavailable => KvError::Unavailable(reason),
            Fault::Denied => KvError::Denied(reason),
            _ => KvError::Unknown(reason),
        })
    }
}

#[derive(Default)]
struct State {
    calls: u64,
    plan: BTreeMap<u64, Fault>,
    standing: Option<Fault>,
    latency: Duration,
    /// State of the random generator of a lossy connection; `None` for a reliable one.
    chance: Option<u64>,
    dead: bool,
    reads_stall: bool,
    panics: bool,
}

impl State {
    /// Returns a random number below `bound`, or 0 on a reliable connection.
    fn draw(&mut self, bound: u64) -> u64 {
        let Some(chance) = &mut self.chance else { return 0 };
        *chance = chance.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (*chance >> 33) % bound
    }

    fn next(&mut self, is_write: bool) -> Option<Fault> {
        let lost = match self.draw(16) {
            1..=4 if is_write => Some(Fault::Unavailable),
            5..=7 if is_write => Some(Fault::UnknownDone),
            _ => None,
        };
        let fault = self.plan.get(&self.calls).copied().or(self.standing).or(lost);
        self.calls += 1;
        if self.dead {
            return Some(Fault::UnknownLost);
        }
        self.dead = matches!(fault, Some(Fault::CrashBefore | Fault::CrashAfter));
        fault
    }
}

/// One process's connection to a store, with the faults that it will meet.
#[derive(Clone, Default)]
pub struct Injector(Arc<Mutex<State>>);

impl Injector {
    fn of(state: State) -> Injector {
        Injector(Arc::new(Mutex::new(state)))
    }

    /// Returns an injector that fails these calls, counted from 0.
    pub fn with(plan: impl IntoIterator<Item = (u64, Fault)>) -> Injector {
        Injector::of(State { plan: plan.into_iter().collect(), ..State::default() })
    }

    /// Delays every call by this much.
    pub fn slow(latency: Duration) -> Injector {
        Injector::of(State { latency, ..State::default() })
    }

    /// Delays calls, and loses a quarter of the writes and a fifth of their answers.
    pub fn lossy(seed: u64) -> Injector {
        Injector::of(State { chance: Some(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1), ..State::default() })
    }

    /// Injects this fault into every later call; `None` stops that.
    pub fn set(&self, standing: Option<Fault>) {
        self.0.lock().standing = standing;
    }

    /// Leaves every read from now on without an answer.
    pub fn stall_reads(&self) {
        self.0.lock().reads_stall = true;
    }

    /// Makes the next call panic.
    pub fn panic_once(&self) {
        self.0.lock().panics = true;
    }

    pub fn calls(&self) -> u64 {
        self.0.lock().calls
    }

    async fn next(&self, is_write: bool) -> Option<Fault> {
        let latency = {
            let mut state = self.0.lock();
            assert!(!std::mem::take(&mut state.panics), "injected");
            state.latency + Duration::from_micros(state.draw(1_000))
        };
        if latency.is_zero() {
            tokio::task::yield_now().await;
        } else {
            tokio::time::sleep(latency).await;
        }
        self.0.lock().next(is_write)
    }

    /// Runs a read. A failed read has no effect.
    pub async fn read<T, E: From<KvError>>(&self, call: impl Future<Output = Result<T, E>>) -> Result<T, E> {
        match self.next(false).await {
            _ if self.0.lock().reads_stall => std::future::pending().await,
            None => call.await,
            Some(Fault::Denied) => Err(Fault::Denied.error()),
            Some(_) => Err(Fault::Unavailable.error()),
        }
    }

    /// Runs a single write.
    pub async fn one<T, E: From<KvError>>(&self, call: impl Future<Output = Result<T, E>>) -> Result<T, E> {
        let Some(fault) = self.next(true).await else { return call.await };
        if fault.lets_through(0) {
            let _unheard = call.await;
        }
        Err(fault.error())
    }

    /// Runs a batch of writes, each with its own result.
    pub async fn many<I, T, E: From<KvError>, F: Future<Output = Vec<Result<T, E>>>>(
        &self,
        items: Vec<I>,
        call: impl FnOnce(Vec<I>) -> F,
    ) -> Vec<Result<T, E>> {
        let Some(fault) = self.next(true).await else { return call(items).await };
        let count = items.len();
        let arriving = items.into_iter().enumerate().filter(|(place, _)| fault.lets_through(*place));
        let _unheard = call(arriving.map(|(_, item)| item).collect()).await;
        (0..count).map(|_| Err(fault.error())).collect()
    }
}
