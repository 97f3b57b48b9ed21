//! What a restore leaves behind: a cluster that comes back, and a store that is older than the cluster was.
//!
//! Invariant: users open whatever the old cluster issues, so the oracles see it.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use admin::clients;
use admin::config::Cluster;
use admin::error::Result;
use admin::standing;
use futures_util::FutureExt;
use futures_util::future::join_all;
use payment::payout::purse::Purse;
use payment::payout::settings::Backend;
use ticket::user::Login;
use tokio::time::sleep;
use world::NodeId;

use super::restores::{Choice, Opens, StaleCopy};
use super::users::{ALL_RELEASED_PERCENT, App, HALF_PERCENT};
use super::{Done, Operator, Phase, TREASURER, broken, not_yet, skip_to};
use crate::env::backup::ROOT;
use crate::env::disk::SimDisk;
use crate::env::time;
use crate::history::week::Told;
use crate::host::node::LooseDrive;
use crate::week::steps::Step;

/// Time in which restarted nodes would begin to issue.
const ISSUES_WITHIN: Duration = Duration::from_secs(4);

pub(super) struct OldCluster {
    settings: Cluster,
    disks: BTreeMap<NodeId, LooseDrive>,
}

impl Operator {
    /// Gives every machine an empty disk, and keeps the old ones.
    pub(super) fn set_old_cluster_aside(&mut self) {
        let disks = self.shared.sites.iter().map(|(id, site)| (*id, site.take_disk())).collect();
        self.replaced = Some(OldCluster { settings: self.cluster.clone(), disks });
    }

    /// Runs the other cluster on the machines, in place of the present one.
    async fn swap_clusters(&mut self, other: &mut OldCluster) {
        self.kill(&self.nodes()).await;
        other.disks.iter_mut().for_each(|(id, disk)| self.shared.sites[id].swap_disk(disk));
        std::mem::swap(&mut self.cluster, &mut other.settings);
        self.start(&self.nodes(), &self.cluster);
    }

    /// Starts the replaced cluster in the middle of a slot, and lets users shake there, before and after a treasurer's
    /// command has read the store for it.
    pub(super) async fn bring_old_cluster_back(&mut self) -> Done {
        let number = self.newest();
        let visit =
            self.next_visit(ALL_RELEASED_PERCENT).filter(|_| self.events[number].phase == Phase::Open);
        let Some((mut other, visit)) = self.replaced.take().zip(visit) else { return Ok(None) };
        skip_to(visit).await;
        // Both clusters have these packets.
        self.events[number].apps = self.shake_all(number).await?;
        self.await_logging(Choice::Oldest).await;
        self.stop_treasuries();
        self.swap_clusters(&mut other).await;
        let returned = self.visit_old_cluster(number).boxed_local().await;
        self.swap_clusters(&mut other).await;
        self.await_nodes().await?;
        self.start_treasury();
        returned
            .map(|()| Some(format!("cluster {} issues nothing, and knows why", other.settings.disk_mark())))
    }

    async fn visit_old_cluster(&self, number: usize) -> Result<()> {
        let paid = self.outside().history.payments.len();
        sleep(ISSUES_WITHIN).await;
        self.shake_in_vain(number, "before anybody has read the store").await?;
        let store = self.shared.store.open(&SimDisk::new(), &self.cluster);
        let connected = self.connect_as(TREASURER)?.with_store(Arc::clone(&store));
        let kv = clients::kv(&self.cluster, &connected.net, None);
        let tell = async |_: &_| {
            store.refresh().await?;
            match standing::attest(&connected, &store, &kv).await {
                Err(error) if standing::is_replacement(&error) => {}
                Err(error) => return Err(error),
                Ok(()) => return broken("the old cluster was told that the store is its own"),
            }
            let is_told = standing::read(&kv).await?.is_some_and(|standing| standing.replaced_by.is_some());
            if is_told { Ok(()) } else { not_yet("the old cluster does not know that it is replaced") }
        };
        self.command(tell).await?;
        sleep(ISSUES_WITHIN).await;
        self.shake_in_vain(number, "after it was told that it is replaced").await?;
        if self.outside().history.payments.len() > paid { broken("the old cluster has paid") } else { Ok(()) }
    }

    async fn shake_in_vain(&self, number: usize, when: &str) -> Result<()> {
        let tickets = |apps: &[App]| apps.iter().map(|app| app.tickets.len()).sum::<usize>();
        let apps = self.new_apps();
        let shaken = join_all(apps.into_iter().map(|app| self.shake(number, app))).await;
        match tickets(&shaken) {
            0 => Ok(()),
            issued => broken(format!("the old cluster has issued {issued} packets {when}")),
        }
    }

    /// Copies the store, lets users win, pays them and the sponsors, and restores from the copy.
    pub(super) async fn restore_stale(&mut self, number: usize) -> Done {
        if self.events[number].phase != Phase::Open || self.next_visit(HALF_PERCENT).is_none() {
            return Ok(None);
        }
        let finished = self.finish_earlier_events().boxed_local().await?;
        let is_by_file =
            self.events[number].backend == Some(Backend::File) && self.is_paid_by_cluster(number);
        if is_by_file {
            let booked = self.import(number).await;
            self.record(Step::Import, booked)?;
        }
        self.keep_snapshot().boxed_local().await?;
        self.await_logging(Choice::Oldest).await;
        let released = self.released_packets(number).await?;
        let copy = StaleCopy { objects: SimDisk::new(), taken_ms: time::elapsed_ms(), released };
        self.shared.store.disk.copy_tree(Path::new(ROOT), &copy.objects, Path::new(ROOT));
        self.win(HALF_PERCENT).boxed_local().await?;
        self.release(number, None).boxed_local().await?;
        if is_by_file && self.events[number].answers.is_empty() {
            let exported = self.export(number).boxed_local().await;
            self.record(Step::Export, exported)?;
            self.lost_file_of = (!self.events[number].answers.is_empty()).then_some(number);
            self.events[number].answers.clear();
        }
        for earlier in finished {
            self.book_and_forget_list(earlier).boxed_local().await?;
            self.transfer_refunds(earlier).boxed_local().await?;
        }
        self.stale_events.insert(number);
        let restored = self.restore_from(Some(copy), Choice::Kept, Opens::AfterCatchUp).boxed_local().await?;
        for earlier in self.before(Phase::Deleted) {
            self.check_paid_by_hand(earlier).boxed_local().await?;
        }
        match self.lost_file_of.take() {
            Some(_) => self.check_by_statement(number).boxed_local().await?,
            None => self.book_statement(number).boxed_local().await?,
        }
        Ok(restored)
    }

    /// In a week with advice, tries to finish the closed events. Returns those that have their statements.
    async fn finish_earlier_events(&mut self) -> Result<Vec<usize>> {
        let mut earlier = self.before(Phase::Deleted);
        earlier.retain(|number| self.outside().history.is_advised && *number != self.newest());
        for number in &earlier {
            self.resume(*number).await?;
            // If a refusal advises another command, the operator follows that later.
            if let Err(failure) = self.finish_as_advised(*number).boxed_local().await
                && failure.next().is_none()
            {
                return Err(failure);
            }
        }
        earlier.retain(|number| self.events[*number].archive.is_some());
        Ok(earlier)
    }

    /// Follows the manual's advice for an event that was restored from a stale copy: only the wallet's statement names
    /// all whom it has paid. Payers stop a user's purse until it has those payments.
    pub(super) async fn book_statement(&mut self, number: usize) -> Result<()> {
        let tag = self.dir(number).manifest.build.tag();
        let mut payments = self.outside().history.payments.clone();
        payments.retain(|paid| self.is_stated(number, paid) && paid.id.purse.tag == tag);
        if !self.stale_events.contains(&number) || payments.is_empty() {
            return Ok(());
        }
        self.put_wallet_back(number).boxed_local().await?;
        let account = self.catch_up_by_statement(number, true).boxed_local().await?;
        let written_off = account.written_off.iter().map(|sum| (sum.user_id, sum.fen.get()));
        let unbooked = account.unbooked.iter().map(|purse| (purse.user_id, purse.paid_fen.get()));
        self.seen(number).unexplained = written_off.chain(unbooked).collect();
        let purses = self.purses(number).await?;
        purses.iter().for_each(|purse| self.note_matched_wins(number, purse));
        payments.retain(|paid| purses.iter().all(|purse| purse.release.login != paid.payee));
        let history = &mut self.outside().history;
        history.troubled.extend(payments.iter().map(|paid| paid.payee));
        history.unbooked.extend(payments.iter().map(|paid| paid.id));
        Ok(())
    }

    /// Records the wins that a catch-up has set against lost payments although their user has not opened them. His app
    /// lists them from now on. He cannot get more of them than he has unopened tickets.
    fn note_matched_wins(&self, number: usize, purse: &Purse) {
        let login = purse.release.login;
        let Login::Number(user) = login else { return };
        let mut seen = self.seen(number);
        let issued =
            seen.issuing.iter().flat_map(|visit| &visit.issues).filter(|issue| issue.user == user.0).count();
        let unopened = issued.saturating_sub(seen.told.keys().filter(|(winner, _)| *winner == login).count());
        let mut credits = purse.release.credits.clone();
        credits.retain(|credit| !seen.told.contains_key(&(login, credit.packet)));
        let now_ms = time::elapsed_ms();
        for credit in credits.iter().take(unopened) {
            let fen = credit.amount.get();
            let told = Told { fen, first_ms: now_ms, last_ms: now_ms, is_released: true, may_be_lost: false };
            seen.told.insert((login, credit.packet), told);
        }
    }

    /// Replaces the store by its copy. What was released since is then on no disk.
    pub(super) fn put_in_place(&self, copy: StaleCopy) {
        let (disk, root) = (&self.shared.store.disk, Path::new(ROOT));
        disk.remove_tree(root);
        copy.objects.copy_tree(root, disk, root);
        for ((_, packet), told) in &mut self.seen(self.newest()).told {
            told.is_released &= copy.released.contains(packet);
        }
    }
}
