//! Disasters and their cures: all disks of the cluster are lost, or finance's directories.

use std::path::Path;
use std::sync::Arc;

use admin::advice::Command;
use admin::error::{Context, ErrorKind, Reason, Result};
use admin::event::amend;
use admin::money::catch_up::{Account, CatchUpOptions, Stated, catch_up};
use admin::money::release::Revision;
use bytes::Bytes;
use node::cluster::snapshot::{self, NewDisk};
use node::process::storage::Storage;
use payment::payout::settings::day_of;
use payment::reconcile::statement::StatedPayments;
use payment::restored;
use ticket::money::Fen;
use ticket::user::Login;
use tokio::sync::mpsc;
use world::disk::Disk;
use world::mutant::{Mutant, armed};

use super::launches::{backup, folder, original};
use super::{Done, HOUR, Operator, Phase, REASON, skip_to};
use crate::env::time;
use crate::history::week::{PaidBy, SeenRestore};
use crate::host::node::DATA_DIR;
use crate::week::outside::{Trouble, now};

#[derive(Clone)]
pub struct Snapshot {
    file: Bytes,
    begun_ms: u64,
    /// The phase of each event.
    phases: Vec<Phase>,
}

async fn receive(mut pieces: mpsc::Receiver<Bytes>) -> Result<Bytes> {
    let mut file = Vec::new();
    while let Some(piece) = pieces.recv().await {
        file.extend_from_slice(&piece);
    }
    snapshot::verify(&mut &file[..]).context(ErrorKind::Unverified, "verifying the snapshot")?;
    Ok(file.into())
}

impl Operator {
    pub(super) async fn save(&mut self) -> Done {
        let begun_ms = time::elapsed_ms();
        let file = self.command(async |connected| snapshot::save(connected, receive).await).await?;
        let words = format!("{} bytes", file.len());
        let phases = self.events.iter().map(|event| event.phase).collect();
        self.snapshot = Some(Snapshot { file, begun_ms, phases });
        Ok(Some(words))
    }

    /// Restores the newest snapshot, if it knows every event.
    pub(super) async fn restore(&mut self) -> Done {
        let usable = self.snapshot.clone().filter(|saved| saved.phases.len() == self.events.len());
        let Some(saved) = usable else { return Ok(None) };
        self.kill(&self.nodes()).await;
        self.shared.sites.values().for_each(|site| site.lose_disk());
        for (number, saved_phase) in saved.phases.iter().enumerate() {
            // Whatever was refunded or deleted since has to be finished again.
            let event = &mut self.events[number];
            event.phase = event.phase.min(Phase::Closed.max(*saved_phase));
            if armed(Mutant::RestoreForgetsAmendments) {
                // Such a cluster takes only the directory of the earlier plan.
                event.editions.truncate(1);
            }
            for told in self.seen(number).told.values_mut() {
                told.may_be_lost |= told.last_ms > saved.begun_ms && !told.is_known_to_finance;
            }
        }
        skip_to(now().plus(HOUR)).await;
        let restore = SeenRestore { lost_ms: saved.begun_ms..time::elapsed_ms(), day: day_of(now()) };
        self.outside().history.restores.push(restore);
        self.cluster.id = Some(format!("restored-{}", time::elapsed_ms()));
        self.fill_disks(&saved.file).await?;
        for number in self.before(Phase::Deleted) {
            self.deploy_keys(self.dir(number), &self.cluster.nodes)?;
        }
        self.start(&self.nodes(), &self.cluster);
        self.is_behind = true;
        self.was_restored = true;
        self.push_kept().await?;
        Ok(Some(format!("from the snapshot of {} ms", saved.begun_ms)))
    }

    async fn fill_disks(&self, file: &[u8]) -> Result<()> {
        let data_dir = Path::new(DATA_DIR);
        let mut disks = Vec::new();
        for node in self.cluster.storage_nodes() {
            let site = &self.shared.sites[&node.id];
            let disk = Arc::new(site.disk().mount());
            disk.create_dir_all(data_dir).context(ErrorKind::Other, "making a data directory")?;
            disks.push(NewDisk::mark(&self.cluster, node, disk, site.storage().open(data_dir)?)?);
        }
        let date = now();
        for zone in self.cluster.zones() {
            let restored = snapshot::restore(file, &self.cluster, (&disks, zone), date).await;
            restored.context(ErrorKind::Other, "restoring the snapshot")?;
        }
        for disk in disks {
            disk.engines.log_writer.stop();
        }
        Ok(())
    }

    pub(super) async fn catch_up(&mut self) -> Done {
        if !self.is_behind {
            return Ok(None);
        }
        let saved_ms = self.snapshot.as_ref().expect("it was restored").begun_ms;
        let mut lost = 0;
        // The active event comes first, because nodes do not serve without its plan.
        for number in self.before(Phase::Deleted).into_iter().rev() {
            let account = self.catch_up_event(number).await?;
            for win in &account.lost {
                let packet = (Login::Number(win.user), win.packet);
                self.seen(number).told.entry(packet).and_modify(|told| {
                    told.may_be_lost |= told.fen == win.fen.get() && told.last_ms > saved_ms
                });
            }
            lost += account.lost.len();
            if self.events[number].has_lost_directory {
                self.repeat_holds(number).await?;
            }
        }
        self.is_behind = false;
        self.await_nodes().await?;
        for number in self.before(Phase::Finished) {
            self.resume(number).await?;
        }
        Ok(Some(format!("{lost} packets are listed as lost")))
    }

    /// Runs `money catch-up`. Treasurers accept a loss only if the command asks for that, and they know why.
    async fn catch_up_event(&self, number: usize) -> Result<Account> {
        let treasury = self.treasury(self.dir(number))?;
        let wallet_hides = self.outside().troubles.values().any(|trouble| *trouble == Trouble::HidesPayments);
        let lacks_records = wallet_hides || self.events[number].has_lost_directory;
        let mut options = CatchUpOptions { reason: REASON.to_owned(), ..CatchUpOptions::default() };
        loop {
            match self.command(async |connected| catch_up(connected, &treasury, &options).await).await {
                // The wallet moved while this event was deleted.
                Err(failure)
                    if failure.next().is_some_and(|next| next.command == Command::PayoutReaddress) =>
                {
                    self.revise(number, &Revision::Addresses(Vec::new())).await?;
                }
                Err(refusal)
                    if lacks_records
                        && !options.accept_loss
                        && refusal.reason() == Some(&Reason::RecordsLost) =>
                {
                    self.shared.state.happened("losses-accepted");
                    options.accept_loss = true;
                }
                outcome => return outcome,
            }
        }
    }

    /// Repeats `money catch-up` with the wallet's statement, if the wallet was silent about some users.
    pub(super) async fn catch_up_unanswered(&self, number: usize) -> Result<()> {
        let build = self.dir(number).manifest.build;
        let treasury = self.treasury(self.dir(number))?;
        let kv = &*treasury.money().sources().kv;
        let record = self
            .command(async |_| {
                restored::read(kv, build).await.context(ErrorKind::Unavailable, "reading the restore")
            })
            .await?;
        if record.is_none_or(|record| !record.awaits_back_end()) {
            return Ok(());
        }
        let mut stated = StatedPayments::new();
        let payments = self.outside().history.payments.clone();
        for paid in
            payments.iter().filter(|paid| paid.by == PaidBy::Wallet && paid.id.purse.tag == build.tag())
        {
            stated.entry(paid.payee).or_default().insert(paid.id.number, Fen::new(paid.fen));
        }
        let options = CatchUpOptions {
            statement: Some(Stated { payments: stated, unnamed: 0 }),
            reason: REASON.to_owned(),
            ..CatchUpOptions::default()
        };
        self.command(async |connected| catch_up(connected, &treasury, &options).await).await?;
        self.shared.state.happened("catch-up-repeated");
        self.resume(number).await.map(drop)
    }

    pub(super) async fn lose_build(&mut self, number: usize) -> Done {
        if self.events[number].phase >= Phase::Finished {
            return Ok(None);
        }
        self.events[number].has_lost_directory = true;
        self.disk.remove_tree(&folder(number));
        let original = original(number);
        self.disk.copy_tree(&backup(number), &self.disk, &original);
        let original = self.load(&original)?;
        let out = folder(number).join("recovered");
        let recovered =
            self.command(async |connected| amend::recover(connected, &original, &out).await).await?;
        let editions = &mut self.events[number].editions;
        let (_, terms) = editions.pop().expect("an event has a plan");
        *editions = vec![(recovered.build, terms)];
        Ok(Some(format!("{} files of event {number} came from the nodes", recovered.fetched_files)))
    }
}
