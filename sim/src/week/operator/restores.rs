//! Disasters and their cures: all disks of the cluster are lost, or finance's directories.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use admin::advice::Command;
use admin::backup::controls::Controls;
use admin::connection::Connected;
use admin::error::{Context, ErrorKind, Reason, Result};
use admin::event::amend;
use admin::event::distribute::BuildDir;
use admin::money::catch_up::{Account, CatchUpOptions, Stated, catch_up};
use admin::money::release::Revision;
use bytes::Bytes;
use futures_util::FutureExt;
use node::cluster::snapshot::{self, NewDisk};
use node::process::storage::Storage;
use payment::payout::settings::day_of;
use payment::reconcile::statement::StatedPayments;
use payment::restored;
use ticket::money::Fen;
use ticket::user::Login;
use tokio::sync::mpsc;
use treasury::restore::events::push_and_catch_up;
use world::disk::Disk;
use world::mutant::{Mutant, armed};

use super::launches::{Launch, backup, folder, original};
use super::stored_restores::Choice;
use super::users::HALF_PERCENT;
use super::{Done, HOUR, Operator, Phase, REASON, broken, skip_to};
use crate::env::time;
use crate::history::week::{PaidBy, SeenRestore};
use crate::host::node::DATA_DIR;
use crate::week::outside::{Trouble, now};
use crate::week::store::CACHE_DIR;

/// Time in which every opener sees a change of the event.
const SEEN_WITHIN: Duration = Duration::from_secs(2);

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
        if self.has_store() {
            return self.save_to_store().boxed_local().await;
        }
        let begun_ms = time::elapsed_ms();
        let file = self.command(async |connected| snapshot::save(connected, receive).await).await?;
        let words = format!("{} bytes", file.len());
        let phases = self.events.iter().map(|event| event.phase).collect();
        self.snapshot = Some(Snapshot { file, begun_ms, phases });
        Ok(Some(words))
    }

    /// Restores the newest snapshot, if it knows every event.
    pub(super) async fn restore(&mut self) -> Done {
        if self.has_store() {
            return self.restore_from_store(Choice::Newest).boxed_local().await;
        }
        let usable = self.snapshot.clone().filter(|saved| saved.phases.len() == self.events.len());
        let Some(saved) = usable else { return Ok(None) };
        self.lose_nodes().await;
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
        self.rename_cluster(saved.begun_ms).await;
        self.fill_disks(&saved.file, None).await?;
        for number in self.before(Phase::Deleted) {
            self.deploy_keys(self.dir(number), &self.cluster.nodes)?;
        }
        self.start(&self.nodes(), &self.cluster);
        self.is_behind = true;
        self.push_kept().await?;
        Ok(Some(format!("from the snapshot of {} ms", saved.begun_ms)))
    }

    pub(super) async fn lose_nodes(&self) {
        self.kill(&self.nodes()).await;
        self.shared.sites.values().for_each(|site| site.lose_disk());
    }

    /// Lets an hour pass, and records the restore of the snapshot that was begun at this time.
    pub(super) async fn rename_cluster(&mut self, begun_ms: u64) {
        skip_to(now().plus(HOUR)).await;
        let restore = SeenRestore { lost_ms: begun_ms..time::elapsed_ms(), day: day_of(now()) };
        self.outside().history.restores.push(restore);
        self.cluster.id = Some(format!("restored-{}", time::elapsed_ms()));
        self.was_restored = true;
    }

    pub(super) async fn fill_disks(&self, file: &[u8], controls: Option<&Controls>) -> Result<()> {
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
            let restored = snapshot::restore_with(file, &self.cluster, (&disks, zone), date, controls).await;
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
            let account = self.catch_up_event(number, self.dir(number)).await?;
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
        self.resume_restored().await?;
        Ok(Some(format!("{lost} packets are listed as lost")))
    }

    /// Resumes the events that have caught up. Fails if one that was refunded takes an open before that.
    pub(super) async fn resume_restored(&self) -> Result<()> {
        for number in self.before(Phase::Finished) {
            if self.events[number].has_logged_refund() {
                tokio::time::sleep(SEEN_WITHIN).await;
                self.try_last_tickets(number).boxed_local().await?;
                self.shared.state.happened("refunded-tickets-void");
            }
            self.resume(number).await?;
        }
        Ok(())
    }

    /// Launches an event that no snapshot gets, lets users win, restores, and tries to launch its build again.
    pub(super) async fn lose_launch(&mut self) -> Done {
        self.close_events().await?;
        self.stop_treasuries();
        self.save().boxed_local().await?;
        self.next_event(Launch::Unseeded).boxed_local().await?;
        let number = self.newest();
        self.win(HALF_PERCENT).boxed_local().await?;
        if self.has_store() {
            self.release_in_vain(number, &Default::default(), "no snapshot has its event").await?;
            self.disk.remove_tree(&folder(number));
        }
        self.events.pop();
        let lost = self.outside().history.events.pop().expect("it was launched");
        self.restore().boxed_local().await?.context(ErrorKind::InvariantBroken, "the snapshot is gone")?;
        self.catch_up().boxed_local().await?;
        match self.launch(number, false).boxed_local().await {
            Ok(_) => return broken(format!("build {} hands out its budget a second time", lost.build)),
            Err(refusal) if refusal.kind == ErrorKind::Refused => {}
            Err(failure) => return Err(failure),
        }
        let treasury = self.treasury(&self.load(&original(number))?)?;
        let options = CatchUpOptions { reason: REASON.to_owned(), ..CatchUpOptions::default() };
        let account = self.command(async |connected| {
            treasury.build().refresh(connected).await;
            catch_up(connected, &treasury, &options).await
        });
        let listed = account.await?.lost.len();
        self.disk.remove_tree(&folder(number));
        self.disk.remove_tree(&backup(number));
        Ok(Some(format!("{listed} of the {} packets of build {} are listed", lost.told.len(), lost.build)))
    }

    /// Runs `money catch-up`. Treasurers accept a loss only if the command asks for that, and they know why.
    pub(super) async fn catch_up_event(&self, number: usize, dir: &BuildDir) -> Result<Account> {
        let treasury = self.treasury(dir)?;
        let wallet_hides = self.outside().troubles.values().any(|trouble| *trouble == Trouble::HidesPayments);
        let lacks_records = wallet_hides || self.events[number].has_lost_directory;
        let mut options = CatchUpOptions { reason: REASON.to_owned(), ..CatchUpOptions::default() };
        loop {
            let attempt = async |connected: &Connected| match self.has_store() {
                true => push_and_catch_up(connected, &treasury, &options).await,
                false => catch_up(connected, &treasury, &options).await,
            };
            match self.command(attempt).await {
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
        // A store has all that the directory had recorded.
        self.events[number].has_lost_directory = !self.has_store();
        self.disk.remove_tree(Path::new(CACHE_DIR));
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
