//! The services' interface to the control group. It takes a request and returns a response or a
//! [`CallError`].
//!
//! Invariant: writes go through the log, and reads never do. A request that fails its checks is not proposed.

use std::cell::RefCell;
use std::sync::Arc;

use prost::Message;
use replica::codec::store;
use replica::engine::{EngineError, View};
use replica::error::{ProposeError, ReadError};
use replica::member::{Member, read_long_with, read_with};
use tokio::time::Instant;
use tonic::{Response, Status};
use world::mutant::{Mutant, armed};
use world::net::{Caller, MemoryReservation, Pages, SEND_BUFFER_BYTES, UNCOUNTED_BYTES};

use crate::limits::{ANSWER_PATIENCE, CONTROL_REQUEST_BYTES_MAX};
use crate::machine::control::pages::{self, Rest};
use crate::machine::control::{self, Fault, Fits, check};
use crate::outcome::CallError;
use crate::wire::*;

/// Upper bound on an author's name. Tokens arrive in headers, which are shorter than this.
const AUTHOR_BYTES_MAX: usize = 64 * 1024;

const _: () = assert!(CONTROL_REQUEST_BYTES_MAX + AUTHOR_BYTES_MAX < replica::limits::COMMAND_BYTES_MAX);

/// The members that may answer a linearizable read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Readers {
    /// Only the leader: the caller wants to learn who leads.
    Leader,
    /// Any member, once it has caught up with the leader.
    Anybody,
}

/// The local member of the control group.
#[derive(Clone)]
pub struct ControlPort {
    pub(crate) group: Arc<dyn Member>,
}

impl ControlPort {
    /// Runs `read` on the state that this member has applied.
    pub(crate) fn read<R, E>(&self, read: impl FnOnce(&dyn View) -> Result<R, E>) -> Result<R, CallError>
    where
        CallError: From<E>,
    {
        Ok(read_with(&*self.group, read)?)
    }

    /// Answers a range request and charges the response to `memory`.
    pub(crate) async fn range(
        &self,
        author: &Author,
        request: &RangeRequest,
        readers: Readers,
        memory: &mut AnswerMemory,
    ) -> Result<RangeResponse, CallError> {
        check::range(request)?;
        self.barrier(request.serializable, readers).await?;
        let one_key = request.range_end.is_empty();
        if let Some(page_bytes) = memory.page_bytes.filter(|_| !one_key) {
            let begin =
                |view: &dyn View, fits: &Fits<'_>| pages::range(view, (author, request), fits, page_bytes);
            return self.in_pages(&begin, page_bytes, memory).await;
        }
        let found = memory.fill(|fits| {
            let read = |view: &dyn View| control::read_range(view, author, request, fits);
            let found =
                if one_key { read_with(&*self.group, read) } else { read_long_with(&*self.group, read) };
            found.map_err(CallError::from)
        });
        found.await
    }

    /// Returns the first part of a response and stores its remaining pages in `memory`.
    async fn in_pages<R>(
        &self,
        begin: &(impl Fn(&dyn View, &Fits<'_>) -> Result<(R, Rest), Fault> + Sync),
        page_bytes: usize,
        memory: &mut AnswerMemory,
    ) -> Result<R, CallError> {
        let begun = memory.fill(|fits| {
            let (beginning, rest) = read_long_with(&*self.group, |view| begin(view, fits))?;
            // Beside what HTTP/2 takes: the sent part of one page, the rest of another, and one that waits.
            fits(rest.bytes().min(SEND_BUFFER_BYTES + 3 * rest.page_bytes_max(page_bytes)));
            Ok((beginning, rest))
        });
        let (beginning, mut rest) = begun.await?;
        let bytes = i32::try_from(rest.bytes()).map_err(|_| {
            CallError::Invalid(
                "the response exceeds the 2 GiB that gRPC clients accept; set a limit on the range"
                    .to_owned(),
            )
        })?;
        if 0 < bytes {
            let group = Arc::clone(&self.group);
            let next = move || match read_long_with(&*group, |view| rest.next_page(view, page_bytes)) {
                Ok(page) => (!page.is_empty()).then_some(Ok(page)),
                Err(fault) => Some(Err(CallError::from(fault).status())),
            };
            memory.pages = Some(Pages::new(bytes.cast_unsigned(), std::iter::from_fn(next)));
        }
        Ok(beginning)
    }

    pub(crate) async fn read_txn(
        &self,
        author: &Author,
        request: &TxnRequest,
        readers: Readers,
        memory: &mut AnswerMemory,
    ) -> Result<TxnResponse, CallError> {
        check::txn(request)?;
        self.barrier(check::is_serializable(request), readers).await?;
        if let Some(page_bytes) = memory.page_bytes {
            let begin =
                |view: &dyn View, fits: &Fits<'_>| pages::txn(view, (author, request), fits, page_bytes);
            return self.in_pages(&begin, page_bytes, memory).await;
        }
        let found = memory.fill(|fits| {
            let read = |view: &dyn View| control::read_txn(view, author, request, fits);
            read_long_with(&*self.group, read).map_err(CallError::from)
        });
        found.await
    }

    /// Executes a command, and then the sweep if it is a physical compaction. Returns the machine's reply,
    /// which may be a refusal.
    pub(crate) async fn execute(&self, command: ControlCommand) -> Result<Reply, CallError> {
        let physical = matches!(&command.command, Some(Command::Compact(request)) if request.physical);
        let reply = self.propose_command(command).await?;
        if physical && !matches!(reply, Reply::Refused(_)) {
            // An error that says "not done" would make the caller retry, and the retry would be rejected as
            // already compacted.
            let open = |error: CallError| {
                CallError::Unknown(format!(
                    "the store was compacted, but its space is not freed yet: {error}"
                ))
            };
            self.sweep().await.map_err(open)?;
        }
        Ok(reply)
    }

    pub(crate) async fn barrier(&self, serializable: bool, readers: Readers) -> Result<(), CallError> {
        match readers {
            _ if serializable => {}
            Readers::Leader => self.group.read_barrier().await?,
            Readers::Anybody => self.group.read_barrier_anywhere().await?,
        }
        Ok(())
    }

    /// Executes a command that has no author. Returns the machine's reply, which may be a refusal.
    pub(crate) async fn propose(&self, command: Command) -> Result<Reply, CallError> {
        self.propose_command(ControlCommand { command: Some(command), author: None }).await
    }

    async fn propose_command(&self, command: ControlCommand) -> Result<Reply, CallError> {
        let Some(kind) = &command.command else {
            return Err(CallError::Invalid("this release does not know the command's type".to_owned()));
        };
        if !armed(Mutant::ProposeUndecoded) {
            control::check_command(kind)?;
        }
        let reply = self.group.propose(store(&command)).await?;
        let reply = ControlReply::decode(reply).ok().and_then(|reply| reply.reply);
        reply.ok_or_else(|| CallError::Unknown("cannot decode the state machine's reply".to_owned()))
    }

    // Proposes sweeps until nothing is left to sweep. Every sweep makes progress, so the loop ends. The
    // caller's deadline also bounds it.
    pub(crate) async fn sweep(&self) -> Result<(), CallError> {
        while let Reply::Swept(Swept { clean: false }) = self.propose(Command::Sweep(Sweep {})).await? {}
        Ok(())
    }
}

/// Bytes by which the memory for an answer grows.
const STEP_BYTES: u64 = 64 << 10;

/// The memory budget of one response. Responses never take more memory than the listener allows, however
/// slowly callers read. Requests of the node itself have no caller and no bound.
pub struct AnswerMemory {
    kept: Option<MemoryReservation>,
    wanted: u64,
    lacks: bool,
    /// `None` if the response is built in one piece.
    page_bytes: Option<usize>,
    pages: Option<Pages>,
}

impl AnswerMemory {
    /// Returns an empty reservation in this caller's budget.
    pub fn of(caller: Option<&Caller>) -> AnswerMemory {
        AnswerMemory {
            kept: caller.map(Caller::reserve),
            wanted: 0,
            lacks: false,
            page_bytes: None,
            pages: None,
        }
    }

    /// Returns an empty reservation for a response that is sent unchanged to the caller's connection. Only
    /// the start of a long response is built; its pages follow the response of [`AnswerMemory::respond`].
    pub(crate) fn in_pages(caller: Option<&Caller>) -> AnswerMemory {
        AnswerMemory { page_bytes: caller.map(Caller::page_bytes), ..AnswerMemory::of(caller) }
    }

    /// Builds a response with `read`, which requests memory for each part before it keeps the part. If memory
    /// runs out, waits for more and runs `read` again.
    pub(crate) async fn fill<R>(
        &mut self,
        read: impl Fn(&dyn Fn(usize) -> bool) -> Result<R, CallError>,
    ) -> Result<R, CallError> {
        let deadline = Instant::now() + ANSWER_PATIENCE;
        loop {
            self.wanted = 0;
            self.lacks = false;
            let found = {
                let memory = RefCell::new(&mut *self);
                read(&|bytes| memory.borrow_mut().charge(bytes))
            };
            if !self.lacks {
                return found;
            }
            drop(found);
            let patience = deadline.saturating_duration_since(Instant::now());
            let wanted = self.wanted.next_multiple_of(STEP_BYTES);
            let kept = self.kept.as_mut().expect("only a caller's memory can lack");
            if !kept.wait_for(wanted, patience).await {
                return Err(CallError::Overloaded(
                    "unread responses have used up the memory budget".to_owned(),
                ));
            }
        }
    }

    /// Returns a response that owns the reserved memory and the remaining pages.
    pub(crate) fn respond<T>(self, message: T) -> Response<T> {
        let mut response = match self.kept {
            Some(kept) => kept.respond(message),
            None => Response::new(message),
        };
        if let Some(pages) = self.pages {
            response.extensions_mut().insert(pages);
        }
        response
    }

    /// Reserves memory for one more part. After the first part that does not fit, only adds up the bytes
    /// needed.
    fn charge(&mut self, bytes: usize) -> bool {
        self.wanted += bytes as u64;
        let Some(kept) = &mut self.kept else { return true };
        let enough = self.wanted <= kept.bytes().max(UNCOUNTED_BYTES);
        if !self.lacks && !enough && !kept.try_change(self.wanted.next_multiple_of(STEP_BYTES)) {
            // Answers that hold a part and wait for the rest would wait for each other.
            kept.try_change(0);
            self.lacks = true;
        }
        !self.lacks
    }
}

/// Returns the reply to a command that was not refused.
pub(crate) fn accepted(reply: Reply) -> Result<Reply, CallError> {
    match reply {
        Reply::Refused(code) => {
            Err(CallError::Refused(Refusal::try_from(code).unwrap_or(Refusal::Unspecified)))
        }
        reply => Ok(reply),
    }
}

impl From<Refusal> for CallError {
    fn from(refusal: Refusal) -> CallError {
        CallError::Refused(refusal)
    }
}

impl From<Fault> for CallError {
    fn from(fault: Fault) -> CallError {
        match fault {
            Fault::Refused(refusal) => CallError::Refused(refusal),
            Fault::Engine(error) => error.into(),
        }
    }
}

/// A failed engine makes this member temporarily unavailable. Corruption is permanent.
impl From<EngineError> for CallError {
    fn from(error: EngineError) -> CallError {
        match error {
            EngineError::Failed(_) => CallError::Unavailable(error.to_string()),
            EngineError::Corrupt(_) => CallError::Storage(error.to_string()),
        }
    }
}

impl From<ProposeError> for CallError {
    fn from(error: ProposeError) -> CallError {
        match error {
            ProposeError::NotLeader { hint } => CallError::NotLeader { hint },
            ProposeError::Invalid(reason) => CallError::Invalid(reason),
            ProposeError::Refused(reason) => CallError::Overloaded(reason),
            ProposeError::Unknown(reason) => CallError::Unknown(reason),
        }
    }
}

impl From<ReadError> for CallError {
    fn from(error: ReadError) -> CallError {
        match error {
            ReadError::NotLeader { hint } => CallError::NotLeader { hint },
            ReadError::Unavailable(reason) => CallError::Unavailable(reason),
        }
    }
}

impl From<CallError> for Status {
    fn from(error: CallError) -> Status {
        error.status()
    }
}

#[cfg(test)]
mod tests {
    use replica::testing::Local;

    use super::*;
    use crate::machine::control::ControlMachine;
    use crate::outcome::not_done;
    use crate::testing::commands::put;

    #[tokio::test]
    async fn a_compaction_whose_sweep_lost_its_leader_is_not_said_to_be_undone() {
        let member = Local::new(ControlMachine::PLAIN);
        let port = ControlPort { group: member.clone() };
        let command = |command| ControlCommand { command: Some(command), author: None };
        for value in ["one", "two", "three"] {
            port.execute(command(put("k", value))).await.expect("put");
        }
        member.depose_after(1);
        let compact = CompactionRequest { revision: 3, physical: true };
        let error = port.execute(command(Command::Compact(compact))).await.expect_err("it leads no more");
        assert!(!not_done(&error.status()), "it would be made again: {error}");
        assert!(matches!(error, CallError::Unknown(_)), "{error}");
    }
}
