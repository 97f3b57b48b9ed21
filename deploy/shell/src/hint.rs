//! Completes the commands that messages suggest, so that they can be pasted.
//!
//! Libraries and nodes suggest a command in backticks, and know neither the caller's cluster nor the build
//! directory. This adds both from the running command's own options.
//!
//! Invariant: a suggestion changes only if the result is a valid command line, apart from values that the
//! reader has to choose.

use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

pub use admin::text::quoted;
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command};

const OPENING: &str = "`hongbao ";
/// Commands that another person runs, in another shell.
const OF_OTHERS: [&str; 2] = ["approve", "approvals"];
/// Commands that are given the next event's build, and whose messages may be about the previous event.
const BEFORE_AN_EVENT: [&str; 3] = ["activate", "launch", "doctor"];
/// Words after a suggestion by which its message names another build than the caller's.
const ANOTHER_BUILD: [&str; 2] = [" with the directory", " for "];

static RUNNING: Mutex<Option<Invocation>> = Mutex::new(None);

/// The running command's cluster and build directory.
#[derive(Clone)]
pub struct Invocation {
    program: fn() -> Command,
    verb: String,
    /// The option that names the cluster, and its value.
    cluster: Option<(&'static str, PathBuf)>,
    build: Option<PathBuf>,
}

impl Invocation {
    /// Reads the options of a parsed command line of `program`.
    pub fn of(program: fn() -> Command, mut matches: &ArgMatches) -> Invocation {
        let root = program();
        let mut command = &root;
        while let Some((name, inner)) = matches.subcommand() {
            command = command.find_subcommand(name).unwrap_or(command);
            matches = inner;
        }
        let typed = |long: &str| {
            let id = option(command, long)?.get_id().as_str();
            let value = matches.try_get_raw(id).ok()??.next()?;
            (matches.value_source(id) == Some(ValueSource::CommandLine)).then(|| PathBuf::from(value))
        };
        let cluster = ["dir", "cluster"].into_iter().find_map(|long| Some((long, typed(long)?)));
        Invocation { program, verb: command.get_name().to_owned(), cluster, build: typed("build") }
    }

    /// Makes this the invocation that [`complete`] uses.
    pub fn install(self) {
        *RUNNING.lock().unwrap_or_else(PoisonError::into_inner) = Some(self);
    }

    /// Completes every suggestion in a text.
    pub fn complete(&self, text: &str) -> String {
        let mut completed = String::new();
        let mut rest = text;
        while let Some((before, tail)) = rest.split_once(OPENING)
            && let Some((line, after)) = tail.split_once('`')
        {
            let means_another = ANOTHER_BUILD.iter().any(|words| after.starts_with(words))
                && !after.starts_with(" for details");
            let line = self.complete_line(line, means_another).unwrap_or_else(|| line.to_owned());
            completed.push_str(&format!("{before}{OPENING}{line}`"));
            rest = after;
        }
        completed + rest
    }

    fn complete_line(&self, line: &str, means_another: bool) -> Option<String> {
        let line = line.replace(" --build DIR", " --build=DIR");
        let mut words = split_words(&line);
        // With `--newest` the caller vouches for a directory, and so has to choose it.
        if OF_OTHERS.contains(&words[0]) || words.contains(&"--newest") {
            return None;
        }
        let has_placeholder = words.extract_if(.., |word| *word == "--build=DIR").count() > 0;
        let program = (self.program)();
        let command =
            words.iter().fold(&program, |command, word| command.find_subcommand(word).unwrap_or(command));
        let mut added = Vec::new();
        let needs_build = has_placeholder || option(command, "build").is_some_and(Arg::is_required_set);
        if needs_build && !words.contains(&"--build") {
            if means_another {
                return None;
            }
            let may_mean_another = BEFORE_AN_EVENT.contains(&self.verb.as_str()) && words[0] != "deploy";
            added.push(("build", self.build.as_ref().filter(|build| build.is_dir() && !may_mean_another)?));
        }
        let names_cluster = words.contains(&"--dir") || words.contains(&"--cluster");
        if let Some((long, path)) = &self.cluster
            && !names_cluster
            && option(command, long).is_some()
        {
            added.push((*long, path));
        }
        let given = ["hongbao"].iter().chain(&words).map(|word| (*word).to_owned());
        let options = added.iter().map(|(long, path)| format!("--{long}={}", path.display()));
        let parsed = program.try_get_matches_from(given.chain(options));
        if parsed.is_err_and(|error| error.kind() != ErrorKind::ValueValidation) {
            return None;
        }
        let options: Vec<String> =
            added.iter().map(|(long, path)| format!(" --{long} {}", quoted(path))).collect();
        Some(words.join(" ") + &options.concat())
    }
}

fn option<'a>(command: &'a Command, long: &str) -> Option<&'a Arg> {
    command.get_arguments().find(|arg| arg.get_long() == Some(long))
}

/// Completes the suggestions in a message. The rows of a table keep their width and their users' text.
pub fn complete(text: &str) -> String {
    let running = RUNNING.lock().unwrap_or_else(PoisonError::into_inner).clone();
    let Some(running) = running else { return text.to_owned() };
    let completed =
        |line: &str| if line.starts_with('│') { line.to_owned() } else { running.complete(line) };
    text.split_inclusive('\n').map(completed).collect()
}

/// Makes later suggestions name this build directory.
pub fn name_build(path: &Path) {
    if let Some(running) = &mut *RUNNING.lock().unwrap_or_else(PoisonError::into_inner) {
        running.build = Some(path.to_owned());
    }
}

/// Splits a command line at the spaces outside the quotes that [`quoted`] writes. The words keep their quotes.
fn split_words(line: &str) -> Vec<&str> {
    let mut is_quoted = false;
    let mut is_escaped = false;
    let ends_word = |character: char| {
        is_quoted ^= character == '\'' && !is_escaped;
        is_escaped = character == '\\' && !is_quoted;
        character == ' ' && !is_quoted
    };
    line.split(ends_word).collect()
}
