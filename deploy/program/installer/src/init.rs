//! `hongbao cluster init`: makes a cluster's directory, with all that real money needs.
//!
//! Invariant: a directory has its `cluster.toml` only once everything that was asked for is there, so a failed
//! command can be repeated.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use admin::backup::BucketKeys;
use admin::config::{Backup, Cluster, DEFAULT_STORE, Location, Node, OFFICE, Office, SITE, TREASURY_OFFICE};
use admin::error::{Context, ErrorKind, OpError, Result};
use admin::security::invitations::new_code;
use admin::security::people::{check_name, check_not_treasury};
use payment::payout::settings::{Backend, Settings};
use providers::Surroundings;
use providers::wallet::Secrets;
use shell::cluster_dir::{ClusterDir, KeyPair, Purpose, SECRETS, Shape};
use ticket::digest::Digest;
use treasury::directory::write_file;
use treasury::setup::Setup;
use world::clock::SystemClock;
use world::disk::{Disk, RealDisk};
use world::net::Authorities;
use world::subject::NodeRole;
use world::{Clock, ZoneId, wrap};
use zeroize::Zeroizing;

use crate::site;

const WALLET_SECRET: &str = "secrets/wallet.secret";

/// The wishes for a new cluster.
pub struct Description {
    pub shape: Shape,
    pub treasurers: u8,
    /// The back end, with paths that are valid from the working directory. A wallet without a secret gets a new one.
    pub payout: Option<Settings>,
    pub site_certificate: Option<KeyPair>,
    pub office_certificate: Option<KeyPair>,
    pub treasury_office_certificate: Option<KeyPair>,
    pub backup: (Backup, Option<BucketKeys>),
    /// The names of the first treasurers.
    pub invited: Vec<String>,
}

/// A new cluster, with the secrets that are shown once.
pub struct Created {
    pub dir: ClusterDir,
    /// The code of each treasurer's invitation.
    pub codes: BTreeMap<String, String>,
    pub wallet_secret: Option<Zeroizing<String>>,
    pub recovery_key: Option<PathBuf>,
    /// The file of the identity that has wrapped the operators' keys.
    pub identity: Option<PathBuf>,
}

/// A file of the back end, by its path in the cluster's directory.
struct PayoutFile {
    path: PathBuf,
    content: Zeroizing<Vec<u8>>,
}

/// Returns the first node of each zone that fits.
fn first_of_each_zone(nodes: &mut [Node], fits: impl Fn(&Node) -> bool) -> Vec<&mut Node> {
    let mut firsts: BTreeMap<ZoneId, &mut Node> = BTreeMap::new();
    for node in nodes.iter_mut().filter(|node| fits(node)) {
        if firsts.get(&node.id.zone()).is_none_or(|first| node.id < first.id) {
            firsts.insert(node.id.zone(), node);
        }
    }
    firsts.into_values().collect()
}

impl Description {
    /// Returns true if it names more than nodes and their office.
    pub fn names_services(&self) -> bool {
        let has_people = self.shape.first_start.is_some() || !self.invited.is_empty();
        has_people || self.payout.is_some() || self.shape.site.is_some() || self.names_store()
    }

    fn names_store(&self) -> bool {
        self.backup.0.url != DEFAULT_STORE
    }

    /// Returns true if the store lies outside the cluster's directory `dir`.
    fn has_store_elsewhere(&self, dir: &Path) -> bool {
        let Ok(Location::Directory(store)) = self.backup.0.location() else { return true };
        let whole = |path: &Path| std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        !whole(&dir.join(store)).starts_with(whole(dir))
    }

    /// Refuses a store that the treasury could not reach.
    fn check_store(&self, dir: &Path) -> Result<()> {
        let Some(install) = &self.shape.install else { return Ok(()) };
        let fix = if install.kubernetes.is_some()
            && !matches!(self.backup.0.location(), Ok(Location::Bucket { .. }))
        {
            "on Kubernetes, the treasury needs a bucket as its backup store: add --backup s3://BUCKET/PREFIX and --endpoint"
        } else if !install.treasury.is_empty() && !self.has_store_elsewhere(dir) {
            "the treasury's machine must reach the backup store: add --backup with a bucket, or a folder outside --dir that both machines share"
        } else {
            return Ok(());
        };
        Err(OpError::new(ErrorKind::Invalid, fix))
    }

    /// Returns the cluster that [`Description::create`] would describe. It writes nothing, and calls no store.
    pub fn try_create(mut self, dir: &Path) -> Result<Cluster> {
        self.check_store(dir)?;
        self.check_treasury_office()?;
        self.place_payers();
        self.invite()?;
        self.gather_payout_files()?;
        let mut cluster = ClusterDir::try_create(
            dir,
            name_of(dir),
            self.shape.clone(),
            self.treasurers,
            self.payout.clone(),
        )?;
        self.check_site(&cluster)?;
        let (mut backup, _) = self.backup;
        backup.resolve(dir);
        cluster.backup = Some(backup);
        Ok(cluster)
    }

    pub async fn create(mut self, dir: &Path) -> Result<Created> {
        self.check_store(dir)?;
        self.check_treasury_office()?;
        self.place_payers();
        let codes = self.invite()?;
        let (files, wallet_secret) = self.gather_payout_files()?;
        let name = name_of(dir);
        let cluster =
            ClusterDir::try_create(dir, name, self.shape.clone(), self.treasurers, self.payout.clone())?;
        self.check_site(&cluster)?;
        // Only with a store elsewhere, which has these keys too: otherwise the loss of the identity would lose the money.
        let identity = if self.has_store_elsewhere(dir) { shell::identity::wrap_own_keys()? } else { None };
        let made = ClusterDir::create(
            dir,
            name,
            self.shape.clone(),
            self.treasurers,
            self.payout.take(),
            Purpose::Production,
        )?;
        match self.complete(&made, &files).await {
            Ok(recovery_key) => Ok(Created { dir: made, codes, wallet_secret, recovery_key, identity }),
            Err(error) => {
                RealDisk.remove(&made.cluster_file()).context(ErrorKind::Other, &error)?;
                Err(error)
            }
        }
    }

    /// Writes the files that `cluster.toml` names, and sets the store up. Returns the recovery key's file.
    async fn complete(self, dir: &ClusterDir, files: &[PayoutFile]) -> Result<Option<PathBuf>> {
        let cluster = dir.cluster()?;
        let secrets: Vec<PathBuf> =
            cluster.payers().flat_map(|node| cluster.payout_secrets_of(node)).collect();
        for PayoutFile { path, content } in files {
            let path = dir.path().join(path);
            write_file(&path, content, secrets.contains(&path))?;
        }
        let certificates = [
            (SITE, self.site_certificate),
            (OFFICE, self.office_certificate),
            (TREASURY_OFFICE, self.treasury_office_certificate),
        ];
        for (name, pair) in certificates {
            pair.iter()
                .try_for_each(|pair| dir.install_certificate(name, pair.chain().as_bytes(), &pair.key))?;
        }
        let (backup, bucket_keys) = self.backup;
        let setup = Setup { dir, backup, bucket_keys, wraps: dir.wraps_operators_key()? };
        let now = SystemClock::new().now();
        let (store, prepared) = setup.run(now).await?;
        // An attempt that failed, perhaps at a full disk, has begun the store under another id.
        if store.check_owner().is_err() && store.snapshots()?.is_empty() && store.builds()?.is_empty() {
            store.take_over().await?;
            treasury::directory::save(dir, &store, now).await?;
        }
        store.check_owner()?;
        Ok(prepared.recovery_key)
    }

    /// Checks the certificate of the treasury's office, as each bundle will.
    fn check_treasury_office(&self) -> Result<()> {
        let office = self.shape.office.as_ref().and_then(Office::treasury);
        let Some(host) = office.filter(|office| !office.is_local).map(|office| office.host()) else {
            return Ok(());
        };
        let missing = format!(
            "the treasury's office needs a certificate for {host}, from a CA that the staff's browsers trust: add \
             --treasury-office-cert and --treasury-office-key"
        );
        let own = self.treasury_office_certificate.as_ref().context(ErrorKind::Invalid, missing)?;
        own.check_serves(&host)?;
        site::check_unexpired(own, SystemClock::new().now())?;
        for of_node in self.site_certificate.iter().chain(&self.office_certificate) {
            own.check_apart_from(of_node, &host)?;
        }
        let has_host = |node: &&Node| node.hosts().iter().any(|name| name.eq_ignore_ascii_case(&host));
        if let Some(Node { id, .. }) = self.shape.nodes.iter().find(has_host) {
            let message = format!("{host} is a host of {id}: give the treasury's office a name of its own");
            return Err(OpError::new(ErrorKind::Invalid, message));
        }
        Ok(())
    }

    /// Gives each zone a payer, if the back end needs one.
    fn place_payers(&mut self) {
        let nodes = &mut self.shape.nodes;
        let needs_payers = self.payout.as_ref().is_some_and(|payout| payout.backend != Backend::File);
        if needs_payers && !nodes.iter().any(|node| node.plays(NodeRole::Payer)) {
            for voter in first_of_each_zone(nodes, |node| node.plays(NodeRole::Voter)) {
                voter.roles.insert(NodeRole::Payer);
            }
        }
    }

    /// Checks that phones would take the certificate at each of their addresses.
    fn check_site(&self, cluster: &Cluster) -> Result<()> {
        cluster.site.iter().try_for_each(|table| site::check_listed(table, &cluster.nodes))?;
        let Some(pair) = &self.site_certificate else { return Ok(()) };
        site::check(pair, cluster, &[], &Authorities::System, SystemClock::new().now()).map(drop)
    }

    /// Generates the invitations' codes, and puts their digests into the description.
    fn invite(&mut self) -> Result<BTreeMap<String, String>> {
        let mut codes = BTreeMap::new();
        for name in &self.invited {
            check_name(name)?;
            check_not_treasury(name)?;
            let code = new_code()?;
            self.shape
                .first_start
                .get_or_insert_default()
                .invitations
                .insert(name.clone(), Digest::of(code.as_bytes()));
            if codes.insert(name.clone(), code).is_some() {
                return Err(OpError::new(
                    ErrorKind::Invalid,
                    format!("{name} is invited twice: name another person"),
                ));
            }
        }
        Ok(codes)
    }

    /// Reads the back end's files, and gives them places in the cluster's directory. Also returns a new secret.
    fn gather_payout_files(&mut self) -> Result<(Vec<PayoutFile>, Option<Zeroizing<String>>)> {
        let Some(payout) = &mut self.payout else { return Ok((Vec::new(), None)) };
        let needs_secret = payout.backend == Backend::Wallet && payout.secret_file.is_none();
        if !needs_secret && payout.backend != Backend::File {
            providers::open(payout, &Surroundings::real()).context(ErrorKind::Invalid, "the back end")?;
        }
        let mut files = Vec::new();
        let wallet_secret = payout.secret_file.clone();
        for (number, file) in (1..).zip(payout.files_mut()) {
            let content = RealDisk.read(file).and_then(|found| wrap::unwrapped(&found));
            let content = content.context(ErrorKind::Invalid, format_args!("reading {}", file.display()))?;
            // The number keeps the file apart from the cluster's own, and from another of the same name.
            let name = format!("payout-{number}-{}", file.file_name().unwrap_or_default().display());
            *file = if wallet_secret.as_ref() == Some(file) {
                WALLET_SECRET.into()
            } else {
                Path::new(SECRETS).join(name)
            };
            files.push(PayoutFile { path: file.clone(), content });
        }
        if !needs_secret {
            return Ok((files, None));
        }
        let secret =
            Secrets::text_of(&world::rng::secret_bytes().context(ErrorKind::Other, "generating a secret")?);
        payout.secret_file = Some(WALLET_SECRET.into());
        files.push(PayoutFile {
            path: WALLET_SECRET.into(),
            content: Zeroizing::new(secret.as_bytes().to_vec()),
        });
        Ok((files, Some(secret)))
    }
}

/// Returns the name of the cluster in a directory.
pub fn name_of(dir: &Path) -> &str {
    dir.file_name().and_then(|name| name.to_str()).unwrap_or("hongbao")
}
