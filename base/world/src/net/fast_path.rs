//! The fast path: a service may answer its most common requests directly from their bytes, without hyper.
//!
//! Every connection begins here. Unusual requests, and requests whose rest is late, go to hyper with their
//! unread bytes. So body deadlines, rejections and all rare cases are handled in one place. If the head of
//! such a request gives its length, hyper reads only that request, and the connection returns here. Otherwise
//! the connection stays with hyper.
//!
//! Invariant: the fast path or hyper reads every byte, in order. An idle connection holds no buffer here.

use std::future::poll_fn;
use std::io;
use std::mem::MaybeUninit;
use std::pin::{Pin, pin};
use std::task::{Poll, ready};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWriteExt, ReadBuf};
use tokio::time::{Instant, sleep_until};

use super::buffers;
use super::listener::{Call, ConnectionPermit};
use super::memory_budget::UNCOUNTED_BYTES;
use super::port::{FastPath, Taken};
use super::transport::Connection;

/// Bytes read at once.
const READ_BYTES: usize = 8 << 10;
/// Bytes of a request that are kept while its rest is awaited: enough for a session token of 8 KiB.
const UNFINISHED_BYTES_MAX: usize = 16 << 10;
/// Time that the rest of a request has to arrive before hyper waits for it.
const REST_WITHIN: Duration = Duration::from_millis(100);

enum Next {
    Read,
    ReadExpedited,
    Answer(BoxFuture<'static, Vec<u8>>),
    GeneralHttp,
    End,
}

/// Serves a connection until it ends or is dismissed. Returns true if hyper must take over, for one request
/// only if `connection.lent` is set.
pub(super) async fn serve(
    connection: &mut Connection,
    permit: &ConnectionPermit,
    path: &dyn FastPath,
) -> io::Result<bool> {
    // When the request began whose rest is awaited, if there is one.
    let mut rest = Vec::new();
    let mut length = None;
    let mut began = Instant::now();
    let mut dismissed = pin!(permit.dismissed());
    let goes_on = loop {
        let is_begun = !rest.is_empty();
        let reading = poll_fn(|context| {
            let mut space = [const { MaybeUninit::uninit() }; READ_BYTES];
            let mut read = ReadBuf::uninit(&mut space);
            ready!(Pin::new(&mut *connection).poll_read(context, &mut read))?;
            Poll::Ready(io::Result::Ok(answer(permit, path, read.filled(), &mut rest)))
        });
        let (output, next, known) = tokio::select! {
            biased;
            answered = reading => answered?,
            finishes = &mut dismissed => {
                // A request that has begun is answered before the connection ends.
                permit.watch.dismissal.notify_one();
                break finishes && is_begun;
            }
            () = async { sleep_until(began + REST_WITHIN).await }, if is_begun => {
                permit.await_rest();
                break true;
            }
        };
        length = known;
        let is_pending = matches!(next, Next::Answer(_));
        if !rest.is_empty() && (is_pending || !output.is_empty() || !is_begun) {
            began = Instant::now();
        }
        let mut call = is_pending.then(|| Call::begin(&permit.watch));
        if matches!(next, Next::ReadExpedited) {
            connection.expedite();
        }
        if !output.is_empty() {
            let mut writing = pin!(write(&mut *connection, &output));
            match writing.as_mut().now_or_never() {
                // An answer that the socket takes at once is not counted as a call, because all processors
                // share those counters.
                Some(written) => written?,
                None => {
                    call.get_or_insert_with(|| Call::begin(&permit.watch));
                    writing.await?;
                }
            }
            permit.answered();
        }
        buffers::release(output);
        match next {
            Next::Read | Next::ReadExpedited => {}
            Next::Answer(answer) => {
                write(connection, &answer.await).await?;
                connection.put_back(&std::mem::take(&mut rest));
            }
            Next::GeneralHttp => break true,
            Next::End => break false,
        }
    };
    connection.put_back(&rest);
    connection.lent = length;
    Ok(goes_on)
}

/// Writes an answer. TLS may keep the end of it until it is flushed.
async fn write(connection: &mut Connection, output: &[u8]) -> io::Result<()> {
    connection.write_all(output).await?;
    connection.flush().await
}

/// Answers the plain requests in `rest` and `read`. What is left of both is the new `rest`; the length of its first
/// request is returned, if it is known.
fn answer(
    permit: &ConnectionPermit,
    path: &dyn FastPath,
    read: &[u8],
    rest: &mut Vec<u8>,
) -> (Vec<u8>, Next, Option<usize>) {
    let mut output = Vec::new();
    let mut next = Next::Read;
    let mut known = None;
    if read.is_empty() {
        return (output, Next::End, None);
    }
    let joined = if rest.is_empty() { Vec::new() } else { [rest.as_slice(), read].concat() };
    let mut input: &[u8] = if rest.is_empty() { read } else { &joined };
    let from = (permit.watch.source, Some(&permit.watch.caller));
    while !input.is_empty() {
        // hyper handles a caller who is over a limit, or who sends without reading.
        let is_within = permit.may_call() && (output.len() as u64) < UNCOUNTED_BYTES;
        let taken = if is_within { path.answer(input, from, &mut output) } else { Taken::Other(None) };
        match taken {
            Taken::Answered(length) => {
                input = &input[length..];
                continue;
            }
            Taken::Expedited(length) => {
                input = &input[length..];
                next = Next::ReadExpedited;
                continue;
            }
            Taken::Pending(length, answer) => {
                input = &input[length..];
                next = Next::Answer(answer);
            }
            Taken::Incomplete(length) if input.len() < UNFINISHED_BYTES_MAX => known = length,
            Taken::Incomplete(length) | Taken::Other(length) => {
                next = Next::GeneralHttp;
                known = length;
            }
        }
        break;
    }
    *rest = input.to_vec();
    (output, next, known)
}
