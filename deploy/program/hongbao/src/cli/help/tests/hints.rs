//! Checks that each command that a message suggests can be pasted, or says in words what it lacks.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use admin::advice::Command;
use clap::error::ErrorKind;
use shell::hint::Invocation;
use ticket::id::BuildId;

use super::words;
use crate::cli::command;

const RUNNING: &str = "hongbao refund run --build . --dir gala";
const BUILD: BuildId = BuildId([7; 16]);
const OPENING: &str = "`hongbao ";
const SOURCE_FOLDERS: [&str; 7] = ["access", "base", "deploy", "kvsvr", "payment", "queue", "sim"];
/// Files and folders that hold no messages.
const SKIPPED: [&str; 6] = ["tests", "tests.rs", "help.rs", "reference.rs", "node_modules", "target"];
/// Values for the arguments of a format string: a node, a zone, a number and a switch.
const SAMPLES: [&str; 4] = ["a1", "a", "1", "opens"];

fn invocation(running: &str) -> Invocation {
    let matches = command().try_get_matches_from(words(running)).expect("a command line");
    Invocation::of(command, &matches)
}

/// Completes a suggestion as the command line `running` would. Only a whole command loses its backticks.
fn completed(running: &str, suggestion: &str) -> String {
    let text = invocation(running).complete(&format!("{OPENING}{suggestion}`"));
    text.strip_prefix(OPENING).map_or(text.as_str(), |line| line.trim_end_matches('`')).to_owned()
}

/// Collects the suggestions in the Rust files below `path`, each with a file that makes it.
fn collect(path: &Path, found: &mut BTreeMap<String, PathBuf>) {
    if SKIPPED.iter().any(|name| path.ends_with(name)) {
        return;
    }
    if path.is_dir() {
        for entry in path.read_dir().expect("a folder") {
            collect(&entry.expect("an entry").path(), found);
        }
    } else if path.extension().is_some_and(|extension| extension == "rs") {
        let source = std::fs::read_to_string(path).expect("a source file");
        let product = source.lines().take_while(|line| *line != "mod tests {");
        let code: Vec<&str> = product.map(str::trim_start).filter(|line| !line.starts_with("//")).collect();
        let code = code.join("\n").replace("\\\n", "");
        let tails = code.lines().flat_map(|line| line.split(OPENING).skip(1));
        let suggestions = tails.filter_map(|tail| tail.split_once('`'));
        found.extend(suggestions.map(|(line, _)| (line.to_owned(), path.to_owned())));
    }
}

/// Replaces each argument of a format string by `sample`.
fn formatted(template: &str, sample: &str) -> String {
    template.split(['{', '}']).step_by(2).collect::<Vec<_>>().join(sample)
}

/// Returns true if a completed suggestion has no placeholder, consents to nothing, and parses if it looks whole.
fn is_sound(program: &mut clap::Command, text: &str) -> bool {
    let line = text.split('`').nth(1).expect("backticks").replace('\'', "\"");
    let words = words(&line);
    let is_placeholder = |word: &&str| {
        word.starts_with(char::is_uppercase) && !word.contains(|character: char| character.is_ascii_digit())
    };
    let consents = |word: &&str| *word == "--yes" || word.starts_with("--accept");
    if words.iter().any(is_placeholder) || words.iter().any(consents) {
        return false;
    }
    if words[0] != "hongbao" {
        return true;
    }
    let error = program.try_get_matches_from_mut(words).err();
    error.is_none_or(|error| error.kind() == ErrorKind::DisplayHelp)
}

#[test]
fn every_suggestion_in_the_source_can_be_pasted_or_says_what_it_lacks() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
    let mut found = BTreeMap::new();
    for folder in SOURCE_FOLDERS {
        collect(&root.join(folder), &mut found);
    }
    assert!(found.contains_key("deploy push"), "the sources were not read");
    // These choose their command at run time.
    found.retain(|template, _| !template.starts_with('{') && !template.contains("{verb}"));
    let running = invocation(RUNNING);
    let mut program = command();
    found.retain(|template, _| {
        let mut texts = SAMPLES.iter().map(|sample| format!("{OPENING}{}`", formatted(template, sample)));
        !texts.any(|text| is_sound(&mut program, &running.complete(&text)))
    });
    assert!(found.is_empty(), "correct these, or list their values in shell::hint::values: {found:#?}");
}

#[test]
fn the_check_rejects_placeholders_mistakes_and_consent() {
    let running = invocation(RUNNING);
    for line in ["audit export PATH", "export ledger", "status --wach", "refund run --yes"] {
        let text = running.complete(&format!("{OPENING}{line}`"));
        assert!(!is_sound(&mut command(), &text), "{text}");
    }
}

#[test]
fn a_suggestion_gets_the_callers_build_and_cluster() {
    let running = "hongbao refund run --build . --dir \"my gala\"";
    assert_eq!(completed(running, "status"), "status --dir 'my gala'");
    assert_eq!(completed(running, "deploy push"), "deploy push --build . --dir 'my gala'");
    assert_eq!(completed(running, "deploy push --build b"), "deploy push --build b --dir 'my gala'");
    assert_eq!(completed(running, "payout status --build DIR"), "payout status --build . --dir 'my gala'");
}

#[test]
fn a_suggestion_with_quotes_is_completed_too() {
    let push = r"deploy push --build 'ada'\''s new build'";
    assert_eq!(completed(RUNNING, push), format!("{push} --dir gala"));
}

#[test]
fn a_known_or_free_value_is_filled_in() {
    let delete = "hongbao event delete --build . --archive gala.hba";
    assert_eq!(completed(delete, "event archive --out FILE"), "event archive --out gala.hba --build .");
    assert_eq!(completed(RUNNING, "plan show --batches"), "plan show --batches .");
    assert_eq!(completed(RUNNING, "payout export"), "payout export --out orders.xlsx --build . --dir gala");
}

#[test]
fn a_value_that_only_the_reader_knows_is_asked_for_in_words() {
    assert_eq!(completed(RUNNING, "queue purge"), "`queue purge --dir gala` (add your reason as --reason)");
    assert_eq!(
        completed(RUNNING, "payout import"),
        "`payout import --build . --dir gala` (add the bank's file)"
    );
    assert_eq!(
        completed(RUNNING, "deploy close --grace TIME --build DIR"),
        "`deploy close --build . --dir gala` (add the new grace period as --grace)"
    );
}

#[test]
fn a_suggestion_that_may_be_about_another_build_asks_for_it() {
    let wanted = "--dir gala` (add the build directory as --build)";
    let catch_up = completed(RUNNING, "money catch-up --build DIR --newest");
    assert_eq!(catch_up, format!("`money catch-up --newest {wanted}"));
    let refund = completed("hongbao deploy activate --build . --dir gala", "refund run");
    assert_eq!(refund, format!("`refund run {wanted}"));
}

#[test]
fn a_suggestion_for_another_person_or_machine_gets_no_cluster() {
    assert_eq!(completed(RUNNING, "approve 5f2a91c0"), "approve 5f2a91c0");
    let node = "hongbao serve --cluster cluster.toml --node a1";
    assert_eq!(
        completed(node, "kv member replace a1 --reason WHY"),
        "kv member replace a1 --reason 'new disk'"
    );
}

#[test]
fn a_placeholder_marks_another_build_whatever_words_follow() {
    let wanted = "`refund run --dir gala` (add the build directory as --build)";
    assert_eq!(completed(RUNNING, "refund run --build OTHER"), wanted);
    let own = invocation(RUNNING).complete("`hongbao deploy push` for it");
    assert_eq!(own, "`hongbao deploy push --build . --dir gala` for it");
}

#[test]
fn every_command_that_can_be_advised_exists() {
    let program = command();
    for advised in Command::ALL {
        let found =
            advised.words().split(' ').try_fold(&program, |command, word| command.find_subcommand(word));
        assert!(found.is_some_and(|command| !command.has_subcommands()), "{advised:?}");
    }
}

#[test]
fn every_wait_for_payouts_advises_a_whole_command_line() {
    use treasurer::lifecycle::wait::Unpaid::*;
    let extension = Extension(world::UnixMs(0));
    for cause in
        [Payers, Paused, Held, Withdrawals, Export, BankAnswer, OpenOrders, CatchUp, extension, Lapse]
    {
        let advised = invocation(RUNNING).advise(cause.next(BUILD), Some(Path::new("my build")));
        assert!(advised.missing.is_empty(), "{advised:?}");
        assert!(
            advised.argv.ends_with(&["--build", "my build", "--dir", "gala"].map(str::to_owned)),
            "{advised:?}"
        );
        command().try_get_matches_from(advised.argv).expect("a command line");
    }
}

#[test]
fn advice_never_gets_a_directory_that_does_not_hold_its_build() {
    let running = invocation(RUNNING);
    let advised = running.advise(Command::EventDelete.of(BUILD), running.directory_of(BUILD));
    assert_eq!(advised.argv, ["hongbao", "event", "delete", "--dir", "gala"]);
    assert_eq!(advised.missing, ["--build", "--archive"]);
}
