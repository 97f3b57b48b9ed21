//! Builds the event of a run: the production planner mints it from a small budget and a generated script.
//!
//! The build is made in a real temporary directory before simulated time begins, then copied to simulated
//! disks.
//!
//! Invariant: every byte follows from the seed, and none depends on the temporary directory's name.

pub(crate) mod deposits;
pub mod terms;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ::plan::{self, BuildOptions, Placement, Watch};
use admin::error::{Context, ErrorKind, OpError};
use data_encoding::HEXLOWER;
use oracles::invariants::i1_minting::Order;
use rand::RngExt;
use ticket::id::BatchId;
use ticket::money::Fen;
use ticket::sign::SigningKey;
use treasurer::build::BuildDir;
use world::clock::ManualClock;
use world::disk::{Disk, RealDisk};
use world::rng::Seed;
use world::subject::NodeRole;
use world::{NodeId, UnixMs};

use self::deposits::Deposits;
use self::terms::Terms;
use crate::drill::own_event::inputs::slot_table;
use crate::env::disk::SimDisk;
use crate::env::rocks::Scratch;
use crate::env::time::EPOCH_MS;
use crate::knobs::{DEFAULT_ALLOWANCE, Knobs, Purpose, stream};

/// Path, on every node's disk, of the secret that authenticates claim histories.
pub const HISTORY_KEY: &str = "/etc/history.key";

/// Returns the key that signs resources.
pub(crate) fn resource_key() -> SigningKey {
    SigningKey::from_bytes([0x52; 32])
}

pub(crate) type Tree = Vec<(PathBuf, Vec<u8>)>;

/// Minted event, as files in memory with relative paths.
pub struct Minted {
    /// Roles for which each node has secrets and a certificate.
    pub(crate) roles: BTreeMap<NodeId, BTreeSet<NodeRole>>,
    pub build: Tree,
    secrets: BTreeMap<NodeId, Tree>,
    pub history_key: Tree,
    pub session_key: SigningKey,
}

impl Minted {
    /// Mints the event of a seed with the production planner.
    pub fn mint(seed: u64, knobs: &Knobs, nodes: &[NodeId]) -> Result<Minted, OpError> {
        in_real_directory(|dir| Minted::mint_in(dir, seed, knobs, nodes, (Deposits::default(), 0)))
    }

    /// Mints a further event during a run. Its script lists these deposits, and new ones for what they lack.
    pub(crate) fn mint_later(
        seed: u64,
        knobs: &Knobs,
        listed: &Deposits,
        elapsed_ms: u64,
    ) -> Result<Minted, OpError> {
        in_real_directory(|dir| Minted::mint_in(dir, seed, knobs, &[], (listed.clone(), elapsed_ms)))
    }

    fn mint_in(
        dir: &Path,
        seed: u64,
        knobs: &Knobs,
        nodes: &[NodeId],
        (mut deposits, elapsed_ms): (Deposits, u64),
    ) -> Result<Minted, OpError> {
        let at = |name: &str| dir.join(name);
        fs::write(at("budget.csv"), budget(knobs)).context(ErrorKind::Other, "writing the budget")?;
        if knobs.own_event.is_none() {
            deposits.top_up(terms(knobs)?.totals_fen(), &format!("{seed:x}"), elapsed_ms);
        }
        fs::write(at("script.toml"), deposits.listed_in(script(knobs)))
            .context(ErrorKind::Other, "writing the script")?;
        let options = BuildOptions {
            budget: at("budget.csv"),
            script: at("script.toml"),
            scheme: "A".to_owned(),
            out: at("build"),
            placement: Placement { nodes_per_zone: knobs.topology.issuers_per_zone, ..Placement::default() },
            jobs: 1,
            seed: Some(Seed::from_number(seed)),
        };
        let clock = ManualClock::at(UnixMs(0));
        let watch = Watch { clock: &clock, progress: &|_| {}, stop: &|| false };
        plan::build(&options, watch).map_err(|e| OpError::new(ErrorKind::Invalid, e.to_string()))?;
        let built = BuildDir::load(Arc::new(RealDisk), &at("build"))?;
        let mut secrets = BTreeMap::new();
        for node in nodes {
            let own = at(&node.to_string());
            built.install_secrets(*node, &knobs.roles(*node), &own, None)?;
            secrets.insert(*node, read_tree(&own)?);
        }
        let mut chance = stream(seed, Purpose::Secrets, 0);
        let history_key = HEXLOWER.encode(&chance.random::<[u8; 32]>()).into_bytes();
        let history_key = vec![(PathBuf::from(HISTORY_KEY), history_key)];
        let session_key = SigningKey::from_bytes(chance.random());
        let roles = nodes.iter().map(|node| (*node, knobs.roles(*node))).collect();
        Ok(Minted { roles, build: read_tree(&at("build"))?, secrets, history_key, session_key })
    }

    /// Returns a file of the build by its path in the build's folder.
    pub fn file(&self, below: &Path) -> Option<&[u8]> {
        self.build.iter().find(|(path, _)| path == below).map(|(_, bytes)| bytes.as_slice())
    }

    pub(crate) fn give_node(&self, node: NodeId, disk: &SimDisk, data_dir: &Path) {
        write_tree(disk, data_dir, &self.secrets[&node]);
    }
}

/// Does the work in a temporary directory, because the planner needs a real disk.
pub(crate) fn in_real_directory<T>(work: impl FnOnce(&Path) -> Result<T, OpError>) -> Result<T, OpError> {
    let dir = Scratch::place();
    // A dead process with the same number may have left one.
    let _ = fs::remove_dir_all(&dir);
    fs::create_dir_all(&dir).context(ErrorKind::Other, format!("creating {}", dir.display()))?;
    let done = work(&dir);
    let _ = fs::remove_dir_all(&dir);
    done
}

pub(crate) fn read_tree(root: &Path) -> Result<Tree, OpError> {
    let mut tree = Vec::new();
    let mut folders = vec![PathBuf::new()];
    while let Some(folder) = folders.pop() {
        let names =
            RealDisk.list(&root.join(&folder)).context(ErrorKind::Other, "listing the build's files")?;
        for name in names {
            let below = folder.join(name);
            let path = root.join(&below);
            if path.is_dir() {
                folders.push(below);
            } else {
                tree.push((
                    below,
                    RealDisk.read(&path).context(ErrorKind::Other, "reading the build's files")?,
                ));
            }
        }
    }
    Ok(tree)
}

pub(crate) fn write_tree(disk: &SimDisk, root: &Path, tree: &Tree) {
    let disk = disk.mount();
    for (below, bytes) in tree {
        let path = root.join(below);
        let folder = path.parent().expect("a file has a folder");
        let written = disk.create_dir_all(folder).and_then(|()| disk.publish(&path, bytes));
        written.expect("a fresh simulated disk takes everything");
    }
}

/// Returns the budget and the script from which the event is minted.
pub fn terms(knobs: &Knobs) -> Result<Terms, OpError> {
    Terms::parse(budget(knobs), &script(knobs))
}

pub fn orders(knobs: &Knobs) -> Vec<Order> {
    if let Some(own) = &knobs.own_event {
        return own.orders();
    }
    let [video, picture, logo] = knobs.packets.map(u64::from);
    let order = |batch, count, fen, min, max| Order {
        batch: BatchId(batch),
        count,
        amount: Fen::new(fen),
        min: Fen::new(min),
        max: Fen::new(max),
    };
    vec![
        order(1, video, video * 130 + 7, 10, 500),
        order(2, picture, picture * 90 + 3, 1, 600),
        order(3, logo, logo * 200, 200, 200),
    ]
}

fn budget(knobs: &Knobs) -> Vec<u8> {
    if let Some(own) = &knobs.own_event {
        return own.budget_csv();
    }
    let text = orders(knobs).iter().fold(include_str!("event/budget.csv").to_owned(), |text, order| {
        let text = text.replace(&format!("{{count{}}}", order.batch), &order.count.to_string());
        text.replace(&format!("{{yuan{}}}", order.batch), &order.amount.to_string())
    });
    text.into_bytes()
}

fn script(knobs: &Knobs) -> String {
    if let Some(own) = &knobs.own_event {
        return own.script.clone();
    }
    let mut slots = String::new();
    let mut shares = Vec::new();
    for slot in 0..knobs.slots {
        let time = |minute: &str| format!("\"2026-02-16T{:02}:{minute}:00\"", 8 + slot);
        if let Some(times) = knobs.slots_at.filter(|_| knobs.amended) {
            let start_ms = EPOCH_MS + times.starts_ms()[slot as usize];
            slots.push_str(&slot_table(
                &format!("s{slot}"),
                UnixMs(start_ms)..UnixMs(start_ms + times.length_ms),
            ));
        } else {
            let _ =
                writeln!(slots, "[[slot]]\nid = \"s{slot}\"\nstart = {}\nend = {}\n", time("00"), time("30"));
        }
        let share = 100 * (slot + 1) / knobs.slots - 100 * slot / knobs.slots;
        shares.push(format!("\"s{slot}\" = {share}"));
    }
    let text = include_str!("event/script.toml").replace("{claims}", &knobs.claims_per_user.to_string());
    let allowance =
        if knobs.allowances { format!("default_allowance = {DEFAULT_ALLOWANCE}\n") } else { String::new() };
    let text = text.replace("{allowance}\n", &allowance);
    text.replace("{slots}\n", &slots).replace("{shares}", &shares.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schedule::Change;

    #[test]
    fn the_planner_accepts_the_terms_after_any_changes() {
        for seed in 0..20 {
            let mut knobs = Knobs::derive(seed);
            knobs.amend();
            let mut terms = terms(&knobs).expect("the first terms");
            let mut chance = stream(seed, Purpose::Amendments, 0);
            for _ in 0..20 {
                let change = Change::ALL[chance.random_range(0..Change::ALL.len())];
                terms.change(change, chance.random_range(0..3), &mut chance);
                let read = Terms::parse(terms.budget_csv(), &terms.script());
                let read = read.unwrap_or_else(|error| panic!("seed {seed}, {}: {error}", change.name()));
                assert_eq!(read.orders(), terms.orders());
            }
        }
    }
}
