//! Key files that only their owner's command opens: one of age, of a KMS, of a PKCS#11 token (ADR 0064).
//!
//! ```text
//!   a key's text --> sh -c WRAP --> the file --> sh -c UNWRAP --> the text, in memory from then on
//! ```
//! The file is what the command wrote and nothing more, so its owner opens it without this program, too. People name
//! their commands in the environment; those of a node stand in `cluster.toml`.
//!
//! Invariant: a key that is to be wrapped reaches no file as it is, and no key stands in a command line or an error.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::process::{Command, Stdio};
use std::sync::{Mutex, OnceLock, PoisonError};

use zeroize::Zeroizing;

use super::KEY_FORMAT;

const WRAP_VARIABLE: &str = "HONGBAO_WRAP";
const UNWRAP_VARIABLE: &str = "HONGBAO_UNWRAP";
/// Less than a pipe holds, so that it is written before the answer is read.
const WRAPPED_BYTES_MAX: usize = 16 << 10;
/// Seconds that a node's command may take. People may need longer for a passphrase.
const NODE_SECONDS_MAX: &str = "10";

type Text = Zeroizing<Vec<u8>>;

static NODE_COMMAND: OnceLock<String> = OnceLock::new();
/// Keys by their files' bytes: a token is touched once, and a KMS may be away when a slot begins.
static UNWRAPPED: Mutex<BTreeMap<Vec<u8>, Text>> = Mutex::new(BTreeMap::new());

/// Has this process, which is a node, unwrap its keys by `command`. The first one counts.
pub fn unwrap_by(command: &str) {
    NODE_COMMAND.get_or_init(|| command.to_owned());
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|command| !command.is_empty())
}

/// Returns the command by which the person who runs this program wants keys wrapped.
pub fn own_command() -> Option<String> {
    variable(WRAP_VARIABLE)
}

/// Returns true for a file that shows its key: one of ours, or one in PEM.
pub fn is_plain(file: &[u8]) -> bool {
    let text = String::from_utf8_lossy(file);
    text.contains(KEY_FORMAT) || text.contains(" KEY-----")
}

/// Returns the file for a key: what `command` makes of its text, or without one the text.
pub fn wrapped(command: Option<&str>, text: &str) -> io::Result<Text> {
    let Some(command) = command else { return Ok(Zeroizing::new(text.as_bytes().to_vec())) };
    let file = run("wraps", Command::new("sh").args(["-c", command]), text.as_bytes())?;
    if is_plain(&file) || !(1..=WRAPPED_BYTES_MAX).contains(&file.len()) {
        let cure = "it has to read standard input, encrypt it, and write standard output";
        return Err(io::Error::other(format!("the command that wraps keys gives no wrapped key: {cure}")));
    }
    Ok(file)
}

/// Returns the text of a key file. One that is plain, or for which no command is named, stays as it is.
pub fn unwrapped(file: &[u8]) -> io::Result<Text> {
    let command = NODE_COMMAND.get().cloned().or_else(|| variable(UNWRAP_VARIABLE));
    let Some(command) = command.filter(|_| !is_plain(file) && file.len() <= WRAPPED_BYTES_MAX) else {
        return Ok(Zeroizing::new(file.to_vec()));
    };
    let known = || UNWRAPPED.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(text) = known().get(file) {
        return Ok(text.clone());
    }
    let text = match NODE_COMMAND.get() {
        None => run("unwraps", Command::new("sh").args(["-c", &command]), file)?,
        Some(_) => {
            let words = ["--signal=KILL", NODE_SECONDS_MAX, "sh", "-c", &command];
            run("unwraps", Command::new("timeout").args(words), file)?
        }
    };
    if !is_plain(&text) {
        return Err(io::Error::other("the command that unwraps keys gives no key on its standard output"));
    }
    known().insert(file.to_vec(), text.clone());
    Ok(text)
}

/// Runs a command on `input`. Its complaints go where ours go; its words, which may hold a PIN, go nowhere.
fn run(does: &str, command: &mut Command, input: &[u8]) -> io::Result<Text> {
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    // A command that does not read has failed, which its end says better.
    let _ = child.stdin.take().map(|mut stdin| stdin.write_all(input));
    let ended = child.wait_with_output()?;
    let (status, output) = (ended.status, Zeroizing::new(ended.stdout));
    if status.success() {
        return Ok(output);
    }
    Err(io::Error::other(format!("the command that {does} keys failed ({status}): see what it has said")))
}
