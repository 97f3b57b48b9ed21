//! Options that most commands share: the cluster to talk to, and the reason. It also loads build directories.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use admin::backup::SaltSource;
use admin::cluster::discovery::discover;
use admin::config::Cluster;
use admin::connection::Connected;
use admin::error::{Context, ErrorKind, OpError, Result};
use clap::{ArgMatches, Args};
use payment::archive::Archive;
use ticket::sign::SigningKey;
use tokio::runtime::Handle;
use treasurer::balances::{self, Entries};
use treasurer::build::{BuildDir, was_activated};
use world::blocking::off_the_scheduler;
use world::disk::{Disk, RealDisk};
use world::net::{Net, TcpNet, TlsNet};

use crate::cluster_dir::ClusterDir;
use crate::{clerk, hint, names, tunnel};

/// Variable that names the cluster's directory if neither `--dir` nor `--cluster` is given.
pub const DIR_VARIABLE: &str = "HONGBAO_DIR";
pub const CLUSTER_VARIABLE: &str = "HONGBAO_CLUSTER";
pub const TOKEN_VARIABLE: &str = "HONGBAO_TOKEN_FILE";
/// Maximum length of a reason. It fits the head of a request even if every character is escaped.
const REASON_CHARS_MAX: usize = 500;

#[derive(Clone, Debug, Args)]
pub struct Target {
    /// Cluster directory that `dev up` or `cluster init` created [env: HONGBAO_DIR]
    #[arg(long)]
    pub dir: Option<PathBuf>,
    /// Path of cluster.toml [env: HONGBAO_CLUSTER]
    #[arg(long, conflicts_with = "dir")]
    pub cluster: Option<PathBuf>,
}

impl Target {
    /// Reads the cluster's options of any parsed command.
    pub fn of(mut matches: &ArgMatches) -> Target {
        while let Some((_, inner)) = matches.subcommand() {
            matches = inner;
        }
        let path = |id: &str| matches.try_get_one::<PathBuf>(id).ok().flatten().cloned();
        Target { dir: path("dir"), cluster: path("cluster") }
    }

    /// Returns a client of the nodes that the cluster has now. It blocks while it asks for them, so it needs the
    /// program's multi-threaded runtime. If no voter answers, the file's nodes remain, and the command reports
    /// what it cannot reach.
    pub fn connect(&self) -> Result<Connected> {
        let configured = self.connect_as_configured()?;
        let current = block_on(discover(&configured));
        let current = match current {
            Ok(current) => current,
            Err(refusal) if admin::cluster::level::is_refusal(&refusal) => return Err(refusal),
            Err(_) => return Ok(configured),
        };
        names::use_cluster(configured);
        Ok(current)
    }

    /// Returns a client of the file's nodes, with the caller's certificate and token.
    pub fn connect_as_configured(&self) -> Result<Connected> {
        connect_to(self.cluster()?)
    }

    /// Returns the words that make another command in this shell find the same cluster, from any directory.
    pub fn options(&self) -> String {
        let named = [("--dir", &self.dir), ("--cluster", &self.cluster)];
        let words = named.into_iter().filter_map(|(option, path)| {
            let path = path.as_ref()?;
            let path = std::path::absolute(path).unwrap_or_else(|_| path.clone());
            Some(format!(" {option} {}", hint::quoted(&path)))
        });
        words.collect()
    }

    /// Reads the cluster's file.
    pub fn cluster(&self) -> Result<Cluster> {
        Cluster::load(&self.file()?)
    }

    /// Returns the path of the cluster's file.
    pub fn file(&self) -> Result<PathBuf> {
        match self.named(|name| std::env::var_os(name)) {
            (Some(_), Some(_)) => {
                let hint = "unset one, or give --dir or --cluster";
                let message = format!(
                    "{DIR_VARIABLE} and {CLUSTER_VARIABLE} are both set, and may name two clusters: {hint}"
                );
                Err(OpError::new(ErrorKind::Invalid, message))
            }
            (Some(dir), None) => Ok(ClusterDir::load(&dir)?.cluster_file()),
            (None, Some(file)) => Ok(file),
            (None, None) => {
                let hint = "give its directory with --dir or its cluster.toml with --cluster";
                let message = format!("which cluster? {hint}, or set {DIR_VARIABLE} or {CLUSTER_VARIABLE}");
                Err(OpError::new(ErrorKind::Invalid, message))
            }
        }
    }

    /// Reads a signing key from the file `named`, or else from the file `own` in the cluster's directory.
    pub fn signing_key(&self, named: Option<PathBuf>, own: fn(&ClusterDir) -> PathBuf) -> Result<SigningKey> {
        let (dir, _) = self.named(|name| std::env::var_os(name));
        let file = match (named, dir) {
            (Some(file), _) => file,
            (None, Some(dir)) => own(&ClusterDir::load(&dir)?),
            (None, None) => {
                return Err(OpError::new(
                    ErrorKind::Invalid,
                    "no signing key was given: name its file with --key",
                ));
            }
        };
        SigningKey::load(&RealDisk, &file).context(ErrorKind::Denied, "reading the key")
    }

    /// Returns the directory and the file that the caller named. Either option overrides both variables.
    /// clap's own `env` would treat `--cluster` and a variable for `--dir` as a conflict.
    fn named(&self, variable: impl Fn(&str) -> Option<OsString>) -> (Option<PathBuf>, Option<PathBuf>) {
        if self.dir.is_some() || self.cluster.is_some() {
            return (self.dir.clone(), self.cluster.clone());
        }
        let path = |name| variable(name).filter(|path| !path.is_empty()).map(PathBuf::from);
        (path(DIR_VARIABLE), path(CLUSTER_VARIABLE))
    }
}

/// Returns a client of a cluster's nodes, with the caller's certificate and token.
pub fn connect_to(mut cluster: Cluster) -> Result<Connected> {
    if let Some(file) = std::env::var_os(TOKEN_VARIABLE).filter(|file| !file.is_empty()) {
        cluster.admin_token_file = Some(file.into());
    } else if cluster.tls_dir.is_some() {
        // Everybody has the same cluster.toml, but few have the token that it names. The certificate
        // identifies the others.
        cluster.admin_token_file.take_if(|file| RealDisk.load(file).is_err());
    }
    let net = net_to(&cluster)?;
    Connected::to(cluster, net, &RealDisk)
}

/// Returns the network over which commands reach the nodes, with the caller's certificate. Only a cluster with
/// `[install]` has tunnels.
pub fn net_to(cluster: &Cluster) -> Result<Arc<dyn Net>> {
    let tls = cluster.tls(clerk::certificate(), false)?;
    let dialler = if cluster.install.is_some() && !clerk::is_treasurys() {
        tunnel::dialler(cluster)
    } else {
        Arc::new(TcpNet)
    };
    Ok(TlsNet::over(dialler, tls))
}

/// Returns a cluster as the source of its store's salts. It needs the caller's certificate only once it is asked.
pub fn salts_of(cluster: &Cluster) -> SaltSource {
    let cluster = cluster.clone();
    SaltSource::cluster(move || Ok(Arc::new(admin::clients::kv(&cluster, &net_to(&cluster)?, None))))
}

/// Loads a build directory or, if amendments have replaced it, the one in force. It blocks as
/// [`Target::connect`] does.
pub fn newest(connected: &Connected, dir: &Path) -> Result<BuildDir> {
    let named = load(connected, dir)?;
    Ok(announce(dir, block_on(named.newest_from_store(connected))?))
}

/// Does the same for a command that must not wait for the backup store. It may keep to an outdated directory.
pub fn newest_at_hand(connected: &Connected, dir: &Path) -> Result<BuildDir> {
    let named = load(connected, dir)?;
    Ok(announce(dir, block_on(named.newest(connected))?))
}

/// Loads a build directory, with its records in the cluster's backup store.
pub fn load(connected: &Connected, dir: &Path) -> Result<BuildDir> {
    Ok(BuildDir::load(Arc::new(RealDisk), dir)?.attach(connected))
}

pub(crate) fn block_on<T>(work: impl Future<Output = T>) -> T {
    off_the_scheduler(|| Handle::current().block_on(work))
}

/// Loads a directory for a command that needs no cluster. If the caller names one whose backup store has the build,
/// the records are those in the store.
fn load_without_nodes(target: &Target, dir: &Path) -> Result<BuildDir> {
    let named = BuildDir::load(Arc::new(RealDisk), dir)?;
    let Ok(cluster) = target.cluster() else { return Ok(named) };
    let connected = Connected::without_token(cluster, Arc::new(TcpNet));
    let attached = named.clone().attach(&connected);
    if let Err(error) = block_on(attached.records.refresh()) {
        eprintln!("hongbao: warning: the build's records may be outdated here: {error}");
    }
    let is_stored = matches!(connected.store(), Ok(store) if store.entries(named.manifest.build) > 0);
    Ok(if is_stored { attached } else { named })
}

/// Does the same for a command without options for a cluster, which only its environment can name.
pub fn load_offline(dir: &Path) -> Result<BuildDir> {
    load_without_nodes(&Target { dir: None, cluster: None }, dir)
}

/// Returns the directory that has replaced `dir` according to the build's records. It needs no cluster, and
/// leaves it to the command to report a directory that cannot be read.
pub fn logged_successor(dir: &Path) -> Option<BuildDir> {
    let named = load_offline(dir).ok()?;
    named.newest_logged().ok().filter(|newest| newest.digest != named.digest)
}

/// Verifies the archive of an event, and loads the directory with which that event ended.
pub fn open_archive(target: &Target, file: &Path, dir: &Path) -> Result<(Arc<Archive>, BuildDir)> {
    let named = load_without_nodes(target, dir)?;
    if !named.manifest.seeded && !was_activated(&named.records) {
        eprintln!(
            "hongbao: warning: {} has no records of the event, such as later entries of its cash book. If a backup store has them, \
             name its cluster with --dir",
            dir.display()
        );
    }
    match treasurer::archive::open(&named, file) {
        Err(error) if error.kind == ErrorKind::Refused => {
            let newest = load_without_nodes(target, &named.newest_logged()?.path)?;
            Ok((treasurer::archive::open(&newest, file)?, announce(dir, newest)))
        }
        archive => Ok((archive?, named)),
    }
}

/// Returns a build's entries for its sponsors, if the caller names a cluster with a backup store.
pub async fn logged_balances(target: &Target, build: &BuildDir) -> Result<Entries> {
    let Some(cluster) = target.cluster().ok().filter(|cluster| cluster.backup.is_some()) else {
        return Ok(Entries::new());
    };
    let store = Connected::without_token(cluster, Arc::new(TcpNet)).store()?;
    let logged = balances::logged(&store, build.manifest.build).await;
    logged.map_err(|error| {
        error.prefixed("reading later transfers (to read the archive alone, name no cluster)")
    })
}

/// Tells the user if a command uses another directory than the named one, and returns the used one.
pub fn announce(named: &Path, used: BuildDir) -> BuildDir {
    if used.path != named {
        eprintln!("hongbao: {} was amended; using {}", named.display(), used.path.display());
        hint::name_build(&used.path);
    }
    used
}

/// Warns that a command keeps to a replaced directory, and suggests these `words` with the newest one.
pub fn suggest_newest(words: &str, newest: &BuildDir) {
    let dir = hint::quoted(&newest.path);
    eprintln!("hongbao: warning: this plan was amended. For the one in force, run `hongbao {words} {dir}`");
}

#[derive(Debug, Args)]
pub struct Why {
    /// Reason to record in the journal
    #[arg(long, value_parser = reason)]
    reason: Option<String>,
}

fn reason(text: &str) -> Result<String, String> {
    let is_short = text.chars().count() <= REASON_CHARS_MAX;
    is_short.then(|| text.to_owned()).ok_or_else(|| format!("write at most {REASON_CHARS_MAX} characters"))
}

impl Why {
    /// Returns the reason; empty if none was given.
    pub fn text(&self) -> &str {
        self.reason.as_deref().unwrap_or_default()
    }

    /// Makes the client send the reason with its requests.
    pub fn give(&self, connected: Connected) -> Connected {
        connected.because(self.reason.as_deref())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suggested_command_names_the_cluster_in_one_word_of_the_shell() {
        let options = |dir: Option<&str>| Target { dir: dir.map(PathBuf::from), cluster: None }.options();
        assert_eq!(options(None), "");
        assert_eq!(options(Some("/srv/gala")), " --dir /srv/gala");
        assert_eq!(options(Some("/srv/ada's $gala")), r#" --dir "/srv/ada's "'$gala'"#);
    }

    #[test]
    fn an_option_wins_over_both_variables() {
        let path = |text: &str| (!text.is_empty()).then(|| PathBuf::from(text));
        let check = |options: [&str; 2], variables: [&str; 2], want: [&str; 2]| {
            let target = Target { dir: path(options[0]), cluster: path(options[1]) };
            let variable = |name: &str| Some(variables[usize::from(name == CLUSTER_VARIABLE)].into());
            assert_eq!(target.named(variable), (path(want[0]), path(want[1])), "{options:?} {variables:?}");
        };
        check(["dev", ""], ["other", "c.toml"], ["dev", ""]);
        check(["", "c.toml"], ["other", "d.toml"], ["", "c.toml"]);
        check(["", ""], ["dev", ""], ["dev", ""]);
        check(["", ""], ["dev", "c.toml"], ["dev", "c.toml"]);
        check(["", ""], ["", "c.toml"], ["", "c.toml"]);
        check(["", ""], ["", ""], ["", ""]);
    }
}
