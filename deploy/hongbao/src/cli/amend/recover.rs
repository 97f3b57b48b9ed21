//! `hongbao plan recover`: rebuilds a lost build directory from an older backup and the cluster.

use std::path::PathBuf;

use admin::error::Result;
use admin::event::amend::{Recovered, recover, try_recover};
use clap::Args;
use serde_json::json;
use shell::hint::quoted;
use shell::options::Place;
use shell::output::{Format, print};
use world::text::grouped;

use crate::cli::dry_run;

#[derive(Debug, Args)]
pub struct RecoverArgs {
    #[command(flatten)]
    place: Place,
    /// Build directory to create. After an interruption, the same command continues it
    #[arg(long)]
    out: PathBuf,
    /// Show what would happen, and change nothing
    #[arg(long)]
    dry_run: bool,
}

pub async fn run(args: RecoverArgs, format: Format) -> Result<()> {
    let (connected, backup) = args.place.open_deployable()?;
    let out = args.out.display().to_string();
    if args.dry_run {
        let edition = try_recover(&connected, &backup, &args.out).await?.edition();
        let shown = json!({ "out": out, "build": edition.build, "amendment": edition.amendment });
        return dry_run::report(format, shown, &format!("would recover plan {edition} in {out}"));
    }
    let Recovered { build, fetched_files, missing } = recover(&connected, &backup, &args.out).await?;
    let edition = build.manifest.edition();
    if !missing.is_empty() {
        eprintln!(
            "hongbao: warning: cannot recover {}. Nodes have no copy of these if release 0.2.0 pushed the amendment. \
             {out} can reconcile, pay and refund, but `plan amend` and `plan verify` need those files",
            missing.join(", ")
        );
    }
    let recovered = json!({
        "out": out, "build": edition.build, "amendment": edition.amendment, "fetched_files": fetched_files,
        "missing": missing,
    });
    print(format, &recovered, |_| {
        let out = quoted(&args.out);
        let fetched = grouped(fetched_files);
        format!(
            "{out} holds plan {edition}; {fetched} ticket files came from the nodes.\nUse --build {out} from now on, and back it up."
        )
    })
}
