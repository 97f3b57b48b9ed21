//! Key files that only their owner's command opens: one of age, of a KMS, of a PKCS#11 token (ADR 0064).
//!
//! ```text
//!   a key's text --> sh -c WRAP --> the file --> sh -c UNWRAP --> the text, in memory from then on
//! ```
//! The file is what the command wrote and nothing more, so its owner opens it without this program, too. People name
//! their commands in the environment; those of a node stand in `cluster.toml`.
//!
//! Invariant: a key that is to be wrapped reaches no file as it is, and no key stands in a command line or an error.
//!
//! Not here: simulated machines, whose keys are plain.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, Stdio};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use parking_lot::Mutex;
use zeroize::Zeroizing;

use crate::Clock;
use crate::backoff::Backoff;
use crate::clock::SystemClock;
use crate::text::normalized;

/// Cure for a key that cannot be read.
pub const CURE: &str = "if it is wrapped, name a command in HONGBAO_UNWRAP, or as a node's unwrap_command";

/// Kind of the errors of a command that unwraps: its KMS may be back in a moment.
pub const FAILED: io::ErrorKind = io::ErrorKind::ResourceBusy;

const WRAP_VARIABLE: &str = "HONGBAO_WRAP";
const UNWRAP_VARIABLE: &str = "HONGBAO_UNWRAP";
/// Less than a pipe holds, so that it is written before the answer is read.
const WRAPPED_BYTES_MAX: usize = 16 << 10;
/// Longest token that is not wrapped. Ours have 64 hex digits, and whatever wraps them makes them longer.
const TOKEN_BYTES_MAX: usize = 64;
/// Seconds that a node's command may take. People may need longer for a passphrase.
const NODE_SECONDS_MAX: &str = "10";
/// Pauses after a command has failed; each is twice the one before.
const PAUSE_MIN: Duration = Duration::from_secs(2);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// Threads that a command which hangs may hold up. Whoever has a certificate can make a node ask for its keys.
const THREADS_MAX: usize = 8;

type Text = Zeroizing<Vec<u8>>;

static PROCESS: LazyLock<Unwrapper> = LazyLock::new(Unwrapper::default);
static CLOCK: LazyLock<SystemClock> = LazyLock::new(SystemClock::new);

#[derive(Default)]
struct Unwrapper {
    node_command: Mutex<Option<String>>,
    /// Keys by their files' bytes: a token is touched once, and a KMS may be away when a slot begins.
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
    fn open(&self, command: &mut Command, file: &[u8], clock: &dyn Clock) -> io::Result<Text> {
        let known = || self.known.lock().get(file).cloned();
        if let Some(text) = known() {
            return Ok(text);
        }
        let turn = Arc::clone(&self.turn);
        if 1 + THREADS_MAX < Arc::strong_count(&turn) {
            return Err(io::Error::new(FAILED, "the command that unwraps keys has not ended yet: try again"));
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
            Ok(_) => "the command that unwraps keys gives no key on its standard output".to_owned(),
            Err(error) => error.to_string(),
        };
        let retry_at = clock.uptime() + backoff.next_pause();
        self.failures.lock().insert(file.to_vec(), Failure { retry_at, backoff, reason: reason.clone() });
        Err(io::Error::new(FAILED, reason))
    }
}

/// Has this process, which is a node, unwrap its keys by `command`.
pub fn unwrap_by(command: &str) {
    *PROCESS.node_command.lock() = Some(command.to_owned());
}

/// Ends the pauses after failures: somebody may have mended the command.
pub fn forget_failures() {
    PROCESS.failures.lock().clear();
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|command| !command.is_empty())
}

/// Returns true if the person who runs this program wants keys wrapped.
pub fn is_wanted() -> bool {
    variable(WRAP_VARIABLE).is_some()
}

/// Returns true for a file that shows its key: one of ours, one in PEM, or a token.
pub fn is_plain(file: &[u8]) -> bool {
    let file = normalized(file);
    let has = |mark: &[u8]| file.windows(mark.len()).any(|part| part == mark);
    file.trim_ascii().len() <= TOKEN_BYTES_MAX || has(b"hongbao-key-") || has(b" KEY-----")
}

/// Returns the file for another's key: what `command` makes of its text, or without one the text.
pub fn wrapped_by(command: Option<&str>, text: &str) -> io::Result<Text> {
    let Some(command) = command else { return Ok(Zeroizing::new(text.as_bytes().to_vec())) };
    let file = run("wraps", Command::new("sh").args(["-c", command]), text.as_bytes())?;
    if is_plain(&file) || WRAPPED_BYTES_MAX < file.len() {
        let cure = "it has to read standard input, encrypt it, and write standard output";
        return Err(io::Error::other(format!("the command that wraps keys gives no wrapped key: {cure}")));
    }
    Ok(file)
}

/// Returns the file for a key of the person who runs this program. Fails unless that person can open it again.
pub fn wrapped(text: &str) -> io::Result<Text> {
    let file = wrapped_by(variable(WRAP_VARIABLE).as_deref(), text)?;
    if *unwrapped(&file)? != text.as_bytes() {
        let what = format!("{UNWRAP_VARIABLE} does not give back what {WRAP_VARIABLE} wraps: set both");
        return Err(io::Error::other(what));
    }
    Ok(file)
}

/// Returns the text of a key file. One that is plain, or for which no command is named, is only [`normalized`].
pub fn unwrapped(file: &[u8]) -> io::Result<Text> {
    match command_for(file) {
        Some(mut command) => PROCESS.open(&mut command, file, &*CLOCK),
        None => Ok(normalized(file)),
    }
}

/// Returns true if [`unwrapped`] waits for no command. Otherwise the command runs on a thread of its own, so that a later
/// call may: for callers that others wait for.
pub(crate) fn is_at_hand(file: &[u8]) -> bool {
    let Some(mut command) = command_for(file).filter(|_| !PROCESS.known.lock().contains_key(file)) else {
        return true;
    };
    let pauses = PROCESS.failures.lock().get(file).is_some_and(|last| last.pauses(&*CLOCK));
    if !pauses && !PROCESS.turn.is_locked() {
        let file = file.to_vec();
        // Without a thread the next call tries again.
        let _ = std::thread::Builder::new().name("unwrap".to_owned()).spawn(move || {
            if let Err(error) = PROCESS.open(&mut command, &file, &*CLOCK) {
                tracing::warn!(%error, "a new key cannot be used yet");
            }
        });
    }
    false
}

fn command_for(file: &[u8]) -> Option<Command> {
    let of_node = PROCESS.node_command.lock().clone();
    let command = of_node.clone().or_else(|| variable(UNWRAP_VARIABLE));
    let command = command.filter(|_| !is_plain(file) && file.len() <= WRAPPED_BYTES_MAX)?;
    let mut shell = Command::new(if of_node.is_some() { "timeout" } else { "sh" });
    if of_node.is_some() {
        shell.args(["--signal=KILL", NODE_SECONDS_MAX, "sh"]);
    }
    shell.args(["-c", &command]);
    Some(shell)
}

/// Runs the command that unwraps. It gets the file's own bytes first, because it may have written CRLF itself.
fn unwrap(command: &mut Command, file: &[u8]) -> io::Result<Text> {
    let mut text = run("unwraps", command, file);
    let unix = normalized(file);
    if text.is_err() && *unix != file {
        text = run("unwraps", command, &unix);
    }
    Ok(normalized(&text?))
}

/// Runs a command on `input`. Its complaints go where ours go; its words, which may hold a PIN, go nowhere.
fn run(does: &str, command: &mut Command, input: &[u8]) -> io::Result<Text> {
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    // A command that does not read has failed, which its end says better.
    let _ = child.stdin.take().map(|mut stdin| stdin.write_all(input));
    let ended = child.wait_with_output()?;
    let status = ended.status;
    let output = Zeroizing::new(ended.stdout);
    if status.success() {
        return Ok(output);
    }
    let why = match status.signal() {
        Some(9) => format!("it was killed, as a node's is after {NODE_SECONDS_MAX} s without an answer"),
        _ => "see what it has said".to_owned(),
    };
    Err(io::Error::other(format!("the command that {does} keys failed ({status}): {why}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::UnixMs;
    use crate::clock::ManualClock;

    #[test]
    fn a_command_that_hangs_holds_up_few_threads() {
        let unwrapper = Unwrapper::default();
        let clock = ManualClock::at(UnixMs(0));
        let open = || unwrapper.open(Command::new("echo").arg("hongbao-key-1"), b"wrapped", &clock);
        std::thread::scope(|scope| {
            let hanging = unwrapper.turn.lock();
            let waiting = [(); THREADS_MAX].map(|()| scope.spawn(open));
            while Arc::strong_count(&unwrapper.turn) <= THREADS_MAX {
                std::thread::yield_now();
            }
            assert!(open().expect_err("it does not wait").to_string().contains("has not ended yet"));
            drop(hanging);
            assert!(waiting.into_iter().all(|thread| thread.join().is_ok_and(|opened| opened.is_ok())));
        });
    }

    #[test]
    fn a_command_that_fails_is_run_ever_more_rarely_and_one_that_works_once() {
        let dir = tempfile::tempdir().expect("tempdir");
        let clock = ManualClock::at(UnixMs(0));
        let unwrapper = Unwrapper::default();
        let runs_in = |seconds: u32| {
            for _ in 0..seconds {
                let mut command = Command::new("sh");
                command.args(["-c", "echo >> runs; cat key 2> /dev/null"]).current_dir(dir.path());
                drop(unwrapper.open(&mut command, b"wrapped", &clock));
                clock.advance(Duration::from_secs(1));
            }
            std::fs::read(dir.path().join("runs")).expect("it has run").len()
        };
        assert_eq!(runs_in(62), 5, "after 0, 2, 6, 14 and 30 seconds");
        std::fs::write(dir.path().join("key"), "hongbao-key-1").expect("written");
        assert_eq!(runs_in(600), 6);
    }
}
