//! Key files that are encrypted by their machine's [`Identity`], or by a command of their owner's choice: age, a KMS,
//! or a PKCS#11 token (docs/design/security.md).
//!
//! ```text
//!   a key's text --> sh -c WRAP --> the file --> sh -c UNWRAP --> the text, in memory from then on
//! ```
//! The file is exactly what the command wrote, so its owner can also open it without this program. People set
//! their commands in the environment. A node's commands are in `cluster.toml`. A command to wrap keys takes
//! precedence over an identity.
//!
//! Invariant: a key that is to be wrapped is never written to a file in plain text. No key appears in a
//! command line or an error.
//!
//! Not here: simulated machines, whose keys are plain.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use parking_lot::Mutex;
use zeroize::Zeroizing;

use self::command::{KeyCommand, LIMIT_VARIABLE};
pub use self::identity::Identity;
use crate::Clock;
use crate::backoff::Backoff;
use crate::clock::SystemClock;
use crate::text::normalized;

mod command;
mod identity;

/// Advice to append to the error about a key that cannot be read.
pub const HINT: &str = "if it is wrapped, set HONGBAO_UNWRAP (on a node: unwrap_command) to the command that \
                        unwraps it, or HONGBAO_IDENTITY to the identity that has wrapped it";

/// Kind of the errors of an unwrap command. They may be temporary, for example while a KMS is down.
pub const FAILED: io::ErrorKind = io::ErrorKind::ResourceBusy;

const WRAP_VARIABLE: &str = "HONGBAO_WRAP";
const UNWRAP_VARIABLE: &str = "HONGBAO_UNWRAP";
/// Maximum size of a wrapped key. It fits into a pipe, so it can be written before the command's output is
/// read.
const WRAPPED_BYTES_MAX: usize = 16 << 10;
/// Longest token that is not wrapped. Ours have 64 hex digits, and whatever wraps them makes them longer.
const TOKEN_BYTES_MAX: usize = 64;
/// First and maximum pause before a command that failed runs again.
const PAUSE_MIN: Duration = Duration::from_secs(2);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// Maximum number of threads that a hanging command may block. Any caller with a certificate can make a node
/// unwrap its keys.
const THREADS_MAX: usize = 8;

type Text = Zeroizing<Vec<u8>>;

static PROCESS: LazyLock<Unwrapper> = LazyLock::new(Unwrapper::default);
static CLOCK: LazyLock<SystemClock> = LazyLock::new(SystemClock::new);

/// The keys that a process wraps with its identity. It unwraps any key with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wraps {
    Nothing,
    /// The keys that a person or the treasury generates or fetches.
    OwnKeys,
    /// The keys that a node is sent.
    NodeKeys,
}

#[derive(Default)]
struct Unwrapper {
    identity: Mutex<Option<(Identity, Wraps)>>,
    node_command: Mutex<Option<String>>,
    /// Unwrapped keys by the bytes of their files. A hardware token is then touched only once, and a KMS may
    /// be down when a slot starts.
    known: Mutex<BTreeMap<Vec<u8>, Text>>,
    /// Held while the command runs: one runs at a time. It has an owner for each thread that runs it or waits to.
    turn: Arc<Mutex<()>>,
    /// Last failure for each file.
    failures: Mutex<BTreeMap<Vec<u8>, Failure>>,
}

#[derive(Clone)]
struct Failure {
    /// Uptime from which the command may run again.
    retry_at: Duration,
    backoff: Backoff,
    reason: String,
}

impl Failure {
    fn pauses(&self, clock: &dyn Clock) -> bool {
        clock.uptime() < self.retry_at
    }
}

impl Unwrapper {
    fn open(&self, command: &mut KeyCommand, file: &[u8], clock: &dyn Clock) -> io::Result<Text> {
        let known = || self.known.lock().get(file).cloned();
        if let Some(text) = known() {
            return Ok(text);
        }
        let turn = Arc::clone(&self.turn);
        if 1 + THREADS_MAX < Arc::strong_count(&turn) {
            return Err(io::Error::new(FAILED, "the command that unwraps keys is still running: try again"));
        }
        let _turn = turn.lock();
        if let Some(text) = known() {
            return Ok(text);
        }
        let last = self.failures.lock().get(file).cloned();
        if let Some(last) = last.as_ref().filter(|last| last.pauses(clock)) {
            return Err(io::Error::new(FAILED, last.reason.clone()));
        }
        let mut backoff = last.map_or(Backoff::new(PAUSE_MIN, PAUSE_MAX), |last| last.backoff);
        let reason = match unwrap(command, file) {
            Ok(text) if is_plain(&text) && !text.trim_ascii().is_empty() => {
                self.known.lock().insert(file.to_vec(), text.clone());
                return Ok(text);
            }
            Ok(_) => "the command that unwraps keys wrote no key to its standard output".to_owned(),
            Err(error) => error.to_string(),
        };
        let retry_at = clock.uptime() + backoff.next_pause();
        self.failures.lock().insert(file.to_vec(), Failure { retry_at, backoff, reason: reason.clone() });
        Err(io::Error::new(FAILED, reason))
    }
}

/// Sets the command with which this process, a node, unwraps its keys.
pub fn unwrap_by(command: &str) {
    *PROCESS.node_command.lock() = Some(command.to_owned());
}

/// Sets the identity of this process.
pub fn use_identity(identity: Identity, wraps: Wraps) {
    *PROCESS.identity.lock() = Some((identity, wraps));
}

fn identity_for(keys: Wraps) -> Option<Identity> {
    let (identity, wraps) = PROCESS.identity.lock().clone()?;
    (wraps == keys).then_some(identity)
}

/// Lets failed commands run again at once, because somebody may have fixed them.
pub fn forget_failures() {
    PROCESS.failures.lock().clear();
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|command| !command.is_empty())
}

/// Returns true if the person who runs this program wants keys wrapped.
pub fn is_wanted() -> bool {
    has_command() || identity_for(Wraps::OwnKeys).is_some()
}

/// Returns true if that person has set a command to wrap them.
pub fn has_command() -> bool {
    variable(WRAP_VARIABLE).is_some()
}

/// Returns true if a file holds an unwrapped key: one in our format, one in PEM, a wallet's secrets, or a token.
pub fn is_plain(file: &[u8]) -> bool {
    let file = normalized(file);
    let has = |mark: &[u8]| file.windows(mark.len()).any(|part| part == mark);
    let is_of_wallet = file.trim_ascii().starts_with(b"whsec_");
    file.trim_ascii().len() <= TOKEN_BYTES_MAX || has(b"hongbao-key-") || has(b" KEY-----") || is_of_wallet
}

/// Returns the file content for somebody else's key: the output of `command`, or without a command the key's
/// text.
pub fn wrapped_by(command: Option<&str>, text: &str) -> io::Result<Text> {
    let Some(command) = command else { return Ok(Zeroizing::new(text.as_bytes().to_vec())) };
    let file = persons_command(command)?.run("wraps", text.as_bytes())?;
    if is_plain(&file) || WRAPPED_BYTES_MAX < file.len() {
        let hint =
            "it must read the key from standard input, encrypt it, and write the result to standard output";
        return Err(io::Error::other(format!("the command that wraps keys gives no wrapped key: {hint}")));
    }
    Ok(file)
}

/// Returns the file content for a key of the person who runs this program. Fails unless that person can
/// unwrap it again.
pub fn wrapped(text: &str) -> io::Result<Text> {
    if let Some(identity) = identity_for(Wraps::OwnKeys).filter(|_| !has_command()) {
        return identity.wrap(text.as_bytes()).map(Zeroizing::new);
    }
    let file = wrapped_by(variable(WRAP_VARIABLE).as_deref(), text)?;
    if *unwrapped(&file)? != text.as_bytes() {
        let what = format!("{UNWRAP_VARIABLE} does not give back what {WRAP_VARIABLE} wraps: set both");
        return Err(io::Error::other(what));
    }
    Ok(file)
}

/// Returns the file content for a key that this process, a node, was sent.
pub fn wrapped_on_arrival(file: Vec<u8>) -> io::Result<Vec<u8>> {
    match identity_for(Wraps::NodeKeys) {
        Some(identity) if is_plain(&file) => identity.wrap(&Zeroizing::new(file)),
        _ => Ok(file),
    }
}

/// Returns the text of a key file, if the identity of this process has wrapped it.
pub fn opened_by_identity(file: &[u8]) -> Option<Text> {
    let (identity, _) = PROCESS.identity.lock().clone()?;
    identity.open(file).map(|text| normalized(&text))
}

/// Returns the text of a key file. If the file is plain, or nothing can unwrap it, it is only [`normalized`].
pub fn unwrapped(file: &[u8]) -> io::Result<Text> {
    if let Some(text) = opened_by_identity(file) {
        return Ok(text);
    }
    match command_for(file)? {
        Some(mut command) => PROCESS.open(&mut command, file, &*CLOCK),
        None => Ok(normalized(file)),
    }
}

/// Returns true if [`unwrapped`] would not wait for a command. Otherwise it starts the command on its own
/// thread, so that a later call may return true. It is for callers that must not block.
pub(crate) fn is_at_hand(file: &[u8]) -> bool {
    let Ok(Some(mut command)) = command_for(file) else { return true };
    if PROCESS.known.lock().contains_key(file) {
        return true;
    }
    let pauses = PROCESS.failures.lock().get(file).is_some_and(|last| last.pauses(&*CLOCK));
    if !pauses && !PROCESS.turn.is_locked() {
        let file = file.to_vec();
        // Without a thread the next call tries again.
        let _ = std::thread::Builder::new().name("unwrap".to_owned()).spawn(move || {
            if let Err(error) = PROCESS.open(&mut command, &file, &*CLOCK) {
                tracing::warn!(%error, "cannot unwrap a new key yet");
            }
        });
    }
    false
}

/// Returns the command that unwraps a file, unless the file is plain or no command is set.
fn command_for(file: &[u8]) -> io::Result<Option<KeyCommand>> {
    if is_plain(file) || WRAPPED_BYTES_MAX < file.len() {
        return Ok(None);
    }
    let of_node = PROCESS.node_command.lock().clone();
    match of_node {
        Some(line) => Ok(Some(KeyCommand::of_node(&line))),
        None => variable(UNWRAP_VARIABLE).as_deref().map(persons_command).transpose(),
    }
}

fn persons_command(line: &str) -> io::Result<KeyCommand> {
    KeyCommand::of_person(line, variable(LIMIT_VARIABLE).as_deref())
}

/// Runs the command that unwraps. It gets the file's own bytes first, because it may have written CRLF itself.
fn unwrap(command: &mut KeyCommand, file: &[u8]) -> io::Result<Text> {
    let mut text = command.run("unwraps", file);
    let unix = normalized(file);
    let is_rejected = text.as_ref().is_err_and(|error| error.kind() != io::ErrorKind::TimedOut);
    if is_rejected && *unix != file {
        text = command.run("unwraps", &unix);
    }
    Ok(normalized(&text?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::UnixMs;
    use crate::clock::ManualClock;

    fn command(line: &str) -> KeyCommand {
        KeyCommand::of_person(line, None).expect("the default limit")
    }

    #[test]
    fn a_file_with_two_secrets_of_a_wallet_is_not_wrapped() {
        let secret = "whsec_aG9uZ2Jhby1leGFtcGxlLXNlY3JldC0zMi1ieXRlcyE=\n";
        assert!(is_plain(secret.repeat(2).as_bytes()));
    }

    #[test]
    fn a_command_that_hangs_holds_up_few_threads() {
        let unwrapper = Unwrapper::default();
        let clock = ManualClock::at(UnixMs(0));
        let open = || unwrapper.open(&mut command("echo hongbao-key-1"), b"wrapped", &clock);
        std::thread::scope(|scope| {
            let hanging = unwrapper.turn.lock();
            let waiting = [(); THREADS_MAX].map(|()| scope.spawn(open));
            while Arc::strong_count(&unwrapper.turn) <= THREADS_MAX {
                std::thread::yield_now();
            }
            assert!(open().expect_err("it does not wait").to_string().contains("is still running"));
            drop(hanging);
            assert!(waiting.into_iter().all(|thread| thread.join().is_ok_and(|opened| opened.is_ok())));
        });
    }

    #[test]
    fn a_command_that_fails_is_run_ever_more_rarely_and_one_that_works_once() {
        let dir = tempfile::tempdir().expect("tempdir");
        let clock = ManualClock::at(UnixMs(0));
        let unwrapper = Unwrapper::default();
        let line = format!("cd '{}' && echo >> runs && cat key 2> /dev/null", dir.path().display());
        let runs_in = |seconds: u32| {
            for _ in 0..seconds {
                drop(unwrapper.open(&mut command(&line), b"wrapped", &clock));
                clock.advance(Duration::from_secs(1));
            }
            std::fs::read(dir.path().join("runs")).expect("it has run").len()
        };
        assert_eq!(runs_in(62), 5, "after 0, 2, 6, 14 and 30 seconds");
        std::fs::write(dir.path().join("key"), "hongbao-key-1").expect("written");
        assert_eq!(runs_in(600), 6);
    }
}
