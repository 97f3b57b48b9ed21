//! Finds a drill, and reads it together with the operator's own budget, script and cluster.
//!
//! Invariant: the files are read by the code that reads them on the day, and nothing else is read: no secret
//! that `cluster.toml` names, and no node.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use admin::config::Cluster;
use admin::error::{Context, ErrorKind, OpError};
use admin::text::nearest;
use clap::{Args, ValueEnum};
use world::disk::RealDisk;

use crate::drill::own_cluster::OwnCluster;
use crate::drill::own_event::Choice;
use crate::drill::{Drill, Names, parse_for};

/// The shipped drills: each name with the text of its file.
pub const SHIPPED: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/drills.rs"));
/// Folder of a checkout whose drills take precedence, so that an edit needs no build.
pub const CHECKOUT_DRILLS: &str = "deploy/drills";

/// Options that put the operator's event and cluster into a drill.
#[derive(Args, Clone, Debug, Default)]
pub struct OwnFiles {
    /// Rehearse your own event: the sponsors' orders, as a workbook or a CSV file
    #[arg(long, value_name = "FILE", requires = "drill")]
    pub budget: Option<PathBuf>,
    /// The event's slots and schemes, as a TOML file [default: the workbook's other sheets]
    #[arg(long, value_name = "FILE", requires = "budget")]
    pub script: Option<PathBuf>,
    /// Name of a scheme in the script [default: its only one]
    #[arg(long, requires = "budget")]
    pub scheme: Option<String>,
    /// Slot of the script in which the drill begins [default: the one with most packets a second]
    #[arg(long, value_name = "ID", requires = "budget")]
    pub slot: Option<String>,
    /// Rehearse on the nodes and roles of this cluster.toml. No secret is read, and no node is called
    #[arg(long, value_name = "FILE", requires = "drill")]
    pub cluster: Option<PathBuf>,
    /// Names by which phones know the nodes [default: the drill's choice, else the cluster's, else many]
    #[arg(long, requires = "drill")]
    pub names: Option<Names>,
}

impl OwnFiles {
    /// Returns these options as command-line arguments.
    pub fn words(&self) -> Vec<OsString> {
        let names = self.names.and_then(|names| names.to_possible_value());
        let options: [(&str, Option<OsString>); 6] = [
            ("--budget", self.budget.clone().map(Into::into)),
            ("--script", self.script.clone().map(Into::into)),
            ("--scheme", self.scheme.clone().map(Into::into)),
            ("--slot", self.slot.clone().map(Into::into)),
            ("--cluster", self.cluster.clone().map(Into::into)),
            ("--names", names.map(|names| names.get_name().into())),
        ];
        let mut words = Vec::new();
        for (option, value) in options {
            let Some(value) = value else { continue };
            // An id may begin with a hyphen, and would then be read as an option.
            if value.as_encoded_bytes().starts_with(b"-") {
                words.push(OsString::from_iter([OsString::from(format!("{option}=")), value]));
            } else {
                words.extend([option.into(), value]);
            }
        }
        words
    }
}

/// Returns the text of a drill, given its name or the path of its file.
pub fn text(drill: &Path) -> Result<String, OpError> {
    let name = drill.to_string_lossy();
    let in_checkout = Path::new(CHECKOUT_DRILLS).join(format!("{name}.toml"));
    let shipped = SHIPPED.iter().find(|(known, _)| *known == name);
    let path = match shipped {
        _ if in_checkout.exists() => in_checkout.as_path(),
        Some((_, text)) => return Ok((*text).to_owned()),
        None => drill,
    };
    let is_name = !name.contains(['/', '.']);
    ErrorKind::NotFound.unless(!is_name || path.exists(), || {
        let guess = guess(&name);
        format!("there is no drill {name:?}: did you mean {guess}? `hongbao drill list` shows them all")
    })?;
    world::text::read(&RealDisk, path)
        .context(ErrorKind::NotFound, format_args!("reading {}", path.display()))
}

/// Returns the drills that have a fault of this name, or else the one with the nearest name.
fn guess(name: &str) -> String {
    let kind = format!("kind = {name:?}");
    let with_fault = SHIPPED.iter().filter(|(_, text)| text.contains(&kind));
    let mut guesses: Vec<String> = with_fault.map(|(name, _)| format!("{name:?}")).collect();
    if guesses.is_empty() {
        let names: Vec<&str> = SHIPPED.iter().map(|(name, _)| *name).collect();
        guesses.push(format!("{:?}", nearest(&names, name)));
    }
    guesses.join(" or ")
}

/// Reads a drill, and fits the operator's files into it. `Invalid` errors name the file and the fix.
pub fn read(drill: &Path, own: &OwnFiles) -> Result<Drill, OpError> {
    let text = text(drill)?;
    let cluster = own.cluster.as_deref().map(read_cluster).transpose()?;
    let mut parsed = parse_for(&text, cluster).map_err(|errors| {
        let lines: Vec<String> = errors.iter().map(|error| format!("{}: {error}", drill.display())).collect();
        OpError::new(ErrorKind::Invalid, lines.join("\n"))
    })?;
    parsed.setting.names = own.names.unwrap_or(parsed.setting.names);
    let is_proxied = parsed.cluster.as_ref().is_some_and(|cluster| cluster.is_proxied);
    ErrorKind::Invalid.unless(!is_proxied || parsed.setting.names == Names::Many, || {
        "one name needs nodes that serve phones themselves, and this cluster has no [site] or is proxied: use \
         --names many"
            .to_owned()
    })?;
    let Some(budget) = &own.budget else { return Ok(parsed) };
    let script = own.script.as_ref().unwrap_or(budget);
    let plan = plan::load(&RealDisk, budget, script);
    let plan = plan.map_err(|error| OpError::from_cause(ErrorKind::Invalid, error))?;
    let scheme = own.scheme.clone().map_or_else(|| shell::planner::only_scheme(&plan), Ok)?;
    let choice = Choice { plan: &plan, scheme: &scheme, slot: own.slot.as_deref() };
    parsed.with_event(choice).context(ErrorKind::Invalid, script.display())
}

fn read_cluster(path: &Path) -> Result<OwnCluster, OpError> {
    let path = if path.is_dir() { path.join("cluster.toml") } else { path.to_owned() };
    let cluster = Cluster::load(&path)?;
    OwnCluster::new(&cluster, path.display().to_string()).context(ErrorKind::Invalid, path.display())
}
