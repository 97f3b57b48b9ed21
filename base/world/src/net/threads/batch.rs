//! Reads or writes many sockets with one system call, through io_uring. Where the system forbids io_uring, as
//! containers do, each socket takes its own system call.
//!
//! Invariant: no transfer blocks, and all have finished when [`Batcher::run`] returns. So the kernel never
//! keeps a buffer, and nothing has to be cancelled.

use std::os::fd::{AsRawFd, BorrowedFd};
use std::sync::Once;

use io_uring::types::Fd;
use io_uring::{IoUring, opcode, squeue};
use rustix::io::{Errno, Result};
use rustix::net::{RecvFlags, SendFlags, recv, send};

/// Transfers of a batch. Their sockets stay in the processor's cache from the read to the write.
pub(super) const BATCH_LEN_MAX: usize = 64;
/// Minimum number of transfers for which the ring is cheaper than separate system calls.
const RING_FROM: usize = 3;
const SEND: SendFlags = SendFlags::DONTWAIT.union(SendFlags::NOSIGNAL);

pub(super) enum Transfer<'a> {
    Receive(BorrowedFd<'a>, &'a mut [u8]),
    Send(BorrowedFd<'a>, &'a [u8]),
}

impl Transfer<'_> {
    /// Transfers what is possible at once, and returns the number of bytes.
    pub fn run(&mut self) -> Result<usize> {
        match self {
            Transfer::Receive(socket, space) => Ok(recv(socket, &mut **space, RecvFlags::DONTWAIT)?.0),
            Transfer::Send(socket, bytes) => send(socket, bytes, SEND),
        }
    }

    fn entry(&mut self) -> squeue::Entry {
        let length = |bytes: &[u8]| u32::try_from(bytes.len()).unwrap_or(u32::MAX);
        match self {
            Transfer::Receive(socket, space) => {
                let length = length(space);
                let entry = opcode::Recv::new(Fd(socket.as_raw_fd()), space.as_mut_ptr(), length);
                entry.flags(RecvFlags::DONTWAIT.bits().cast_signed()).build()
            }
            Transfer::Send(socket, bytes) => {
                let entry = opcode::Send::new(Fd(socket.as_raw_fd()), bytes.as_ptr(), length(bytes));
                entry.flags(SEND.bits().cast_signed()).build()
            }
        }
    }
}

/// The default makes a system call for each transfer.
#[derive(Default)]
pub(super) struct Batcher(Option<IoUring>);

impl Batcher {
    pub fn new() -> Batcher {
        static TOLD: Once = Once::new();
        // This flag needs Linux 5.18. Everything else used here is older.
        let ring = IoUring::builder().setup_submit_all().build(BATCH_LEN_MAX as u32);
        if let Err(error) = &ring {
            TOLD.call_once(
                || tracing::info!(%error, "io_uring is not available, so each shake takes two system calls"),
            );
        }
        Batcher(ring.ok())
    }

    /// Runs at most [`BATCH_LEN_MAX`] transfers, each of another socket. Returns their results in the same order.
    pub fn run(&mut self, mut transfers: Vec<Transfer<'_>>) -> Vec<Result<usize>> {
        assert!(transfers.len() <= BATCH_LEN_MAX, "a batch of {} transfers", transfers.len());
        let Some(ring) = self.0.as_mut().filter(|_| RING_FROM <= transfers.len()) else {
            return transfers.iter_mut().map(Transfer::run).collect();
        };
        let entries = (0..).zip(&mut transfers).map(|(place, transfer)| transfer.entry().user_data(place));
        let entries: Vec<squeue::Entry> = entries.collect();
        // SAFETY: `transfers` borrows all sockets and buffers that the entries name. The loop below neither ends nor
        // unwinds before each entry has its completion, and the ring was empty before.
        #[expect(unsafe_code, reason = "the kernel is handed pointers")]
        unsafe { ring.submission().push_multiple(&entries) }.expect("the ring holds a batch");
        while ring.completion().len() < entries.len() {
            let error =
                ring.submit_and_wait(entries.len()).err().and_then(|error| Errno::from_io_error(&error));
            if let Some(error) = error
                && !matches!(error, Errno::INTR | Errno::AGAIN | Errno::BUSY | Errno::NOMEM)
            {
                // The kernel may still have the buffers.
                let _ = std::io::Write::write_fmt(
                    &mut std::io::stderr(),
                    format_args!("io_uring failed: {error}\n"),
                );
                std::process::abort();
            }
        }
        let mut results = vec![Ok(0); transfers.len()];
        for done in ring.completion() {
            let bytes = usize::try_from(done.result()).map_err(|_| Errno::from_raw_os_error(-done.result()));
            results[done.user_data() as usize] = bytes;
        }
        results
    }
}
