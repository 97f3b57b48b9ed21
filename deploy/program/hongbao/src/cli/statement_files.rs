//! Reads the statements that a command's options name.
//!
//! Not here: their formats (`finance::statement`).

use std::path::{Path, PathBuf};

use admin::error::Result;
use admin::text::timezone;
use finance::profile::Profile;
use finance::statement::{StatedPeriod, add_file};
use payment::reconcile::statement::Statement;
use treasurer::build::BuildDir;
use world::UnixMs;

use super::export::failure;
use super::money::time;

/// Parses `--statement-from` and `--statement-until`.
pub(super) fn stated_period(
    [from, until]: [&Option<String>; 2],
    build: &BuildDir,
    now: UnixMs,
) -> Result<[Option<UnixMs>; 2]> {
    let parse = |option, text: Option<&str>| {
        text.map(|text| time::parse(option, text, now, &build.manifest.timezone)).transpose()
    };
    Ok([parse("--statement-from", from.as_deref())?, parse("--statement-until", until.as_deref())?])
}

/// Adds files to a statement, and prints their warnings.
pub(super) fn read_files(
    mut statement: Statement,
    files: &[PathBuf],
    period: StatedPeriod,
    profile: Option<&Path>,
    build: &BuildDir,
) -> Result<Statement> {
    let zone = timezone(&build.manifest.timezone);
    let profile = Profile::load(profile).map_err(failure)?;
    for path in files {
        eprintln!("hongbao: reading {}", path.display());
        if let Some(warning) = add_file(&mut statement, path, period, &zone, &profile).map_err(failure)? {
            eprintln!("hongbao: warning: {warning}");
        }
    }
    Ok(statement)
}
