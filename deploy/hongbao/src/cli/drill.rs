//! `hongbao drill list|show|run|replay`: runs rehearsals in the simulator, a separate program beside this one.
//!
//! Invariant: the simulator replaces this process, so options, output and exit code are the simulator's.
//!
//! The simulator is not linked in, because that would put tokio's test clock into production nodes.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::process::Command;

use admin::error::{Context, ErrorKind, OpError, Result};
use shell::output::Format;

const SIMULATOR: &str = "hongbao-sim";

/// Replaces this process with the simulator. Returns only on failure, with exit code 3 if it is missing.
pub fn run(words: &[OsString], format: Format) -> Result<()> {
    let here = std::env::current_exe().context(ErrorKind::Other, "finding this program")?;
    let simulator = here.with_file_name(SIMULATOR);
    ErrorKind::NotFound.unless(simulator.exists(), || {
        let hint = "run `make drill` in a checkout, or install it with `cargo install --path sim --locked`";
        format!("the simulator {} is missing: {hint}", simulator.display())
    })?;
    let output: &[&str] = if format == Format::Json { &["--output=json"] } else { &[] };
    let mut command = Command::new(&simulator);
    command.env("HONGBAO_LANG", shell::language::chosen().tag());
    let failed = command.arg("drill").args(output).args(words).exec();
    Err(OpError::new(ErrorKind::Other, format!("starting {}: {failed}", simulator.display())))
}
