//! Background tasks that run for a long time or start rarely.
//!
//! Each type of future that a crate spawns adds about 3,000 lines of tokio's LLVM IR to it. Background tasks
//! are boxed instead, so that one type is compiled here for all crates.

use std::future::poll_fn;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

use crate::backoff::Backoff;

const PAUSE_MIN: Duration = Duration::from_secs(1);
/// Maximum pause. Work that ran for longer than this restarts after the shortest pause.
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// Spawns a task. Must be called within a runtime.
pub fn spawn(task: BoxFuture<'static, ()>) -> JoinHandle<()> {
    tokio::spawn(task)
}

/// Returns when the task is told to stop, or when the sender is gone.
pub async fn stop_of(mut stopped: watch::Receiver<bool>) {
    // An error means that the sender is gone.
    let _ = stopped.wait_for(|stop| *stop).await;
}

/// Polls a future only when it was woken, and not whenever its task runs. A connection's task runs for each
/// call, and also waits for rare events whose polls take locks.
pub fn when_woken<F: Future>(future: F) -> impl Future<Output = F::Output> {
    when_woken_or(|| false, future)
}

/// Works like [`when_woken`], but polls the future on every run of its task while `is_concerned` is true.
pub(crate) fn when_woken_or<F: Future>(
    is_concerned: impl Fn() -> bool,
    future: F,
) -> impl Future<Output = F::Output> {
    struct Bell {
        has_rung: AtomicBool,
        waker: Waker,
    }
    impl Wake for Bell {
        fn wake(self: Arc<Self>) {
            self.has_rung.store(true, Ordering::Release);
            self.waker.wake_by_ref();
        }
    }
    let mut future = Box::pin(future);
    let mut bell = None::<Arc<Bell>>;
    poll_fn(move |context| {
        bell.take_if(|bell| !bell.waker.will_wake(context.waker()));
        let bell = bell
            .get_or_insert_with(|| Arc::new(Bell { has_rung: true.into(), waker: context.waker().clone() }));
        let has_rung = bell.has_rung.load(Ordering::Acquire) && bell.has_rung.swap(false, Ordering::AcqRel);
        if !has_rung && !is_concerned() {
            return Poll::Pending;
        }
        future.as_mut().poll(&mut Context::from_waker(&Arc::clone(bell).into()))
    })
}

/// Runs `work` to its end. After a panic it restarts the work with exponential backoff, unless it is
/// `stopped` first.
pub async fn persist<A: Clone, F: Future<Output = ()>>(
    stopped: watch::Receiver<bool>,
    arguments: A,
    work: impl Fn(A) -> F,
) {
    let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
    loop {
        let began = Instant::now();
        let attempt = AssertUnwindSafe(work(arguments.clone())).catch_unwind();
        if attempt.await.is_ok() {
            return;
        }
        backoff.reset_if_stable(began.elapsed());
        let pause = backoff.next_pause();
        tracing::error!(restart_in_s = pause.as_secs(), "a background task panicked and will be restarted");
        if timeout(pause, stop_of(stopped.clone())).await.is_ok() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicU32;

    use super::*;

    #[tokio::test]
    async fn a_future_is_polled_when_it_was_woken_also_in_another_task() {
        let (tell, mut told) = tokio::sync::oneshot::channel();
        let polls = Arc::new(AtomicU32::new(0));
        let counted = Arc::clone(&polls);
        let mut waiting = when_woken(poll_fn(move |context| {
            counted.fetch_add(1, Ordering::Relaxed);
            told.poll_unpin(context)
        }));
        poll_fn(|context| Poll::Ready([(); 5].map(|()| waiting.poll_unpin(context))))
            .await
            .iter()
            .for_each(|poll| assert!(poll.is_pending()));
        assert_eq!(polls.load(Ordering::Relaxed), 1);
        let waiting = tokio::spawn(waiting);
        tokio::task::yield_now().await;
        tell.send(7).expect("it waits");
        assert_eq!(timeout(PAUSE_MAX, waiting).await.expect("it is woken").expect("no panic"), Ok(7));
    }

    #[tokio::test(start_paused = true)]
    async fn work_that_panics_begins_anew_until_it_ends_or_is_stopped() {
        let (stop, stopped) = watch::channel(false);
        let times = AtomicU32::new(0);
        let began = Instant::now();
        let work = |faults: u32| {
            let time = times.fetch_add(1, Ordering::Relaxed);
            async move { assert!(faults <= time, "a fault") }
        };
        persist(stopped.clone(), 1, work).await;
        assert_eq!(times.load(Ordering::Relaxed), 2);
        assert!(PAUSE_MIN <= began.elapsed());
        let began = Instant::now();
        let stops = async {
            tokio::time::sleep(PAUSE_MIN / 10).await;
            stop.send_replace(true);
        };
        tokio::join!(persist(stopped, u32::MAX, work), stops);
        assert_eq!(times.load(Ordering::Relaxed), 3);
        assert!(began.elapsed() < PAUSE_MIN);
    }
}
