//! An export. The bank sees only the files that reach the outbox, and pays all their lines.

use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use admin::advice::Next;
use admin::error::{Context, ErrorKind, OpError, Reason, Result};
use futures_util::FutureExt;
use payment::payout::file::export::Listed;
use payment::payout::id::OrderId;
use payment::payout::purse::Purse;
use ticket::money::Fen;
use ticket::user::Login;
use treasurer::payout::export::{OrderFile, bounds};
use treasurer::payout::session::PayoutSession;
use world::UnixMs;
use world::disk::Disk;

use super::launches::folder;
use super::{Done, Operator};
use crate::env::time;

const EXTENSION: &str = "json";

type Line = (OrderId, Login, Fen, UnixMs, bool);

struct LinesFile<'a> {
    lines: Vec<Line>,
    disk: &'a dyn Disk,
    path: &'a Path,
    is_disk_full: bool,
}

impl OrderFile for LinesFile<'_> {
    fn add(&mut self, order: &Listed) -> Result<()> {
        self.lines.push((order.id, order.payee, order.amount, order.made_ms, order.is_new));
        Ok(())
    }

    fn publish(self) -> Result<()> {
        if self.is_disk_full {
            return Err(OpError::new(ErrorKind::Refused, "the disk is full"));
        }
        let bytes = serde_json::to_vec(&self.lines).expect("lines are JSON");
        self.disk.publish(self.path, &bytes).context(ErrorKind::Other, "writing the orders")
    }
}

fn outbox(number: usize) -> PathBuf {
    folder(number).join("outbox")
}

/// Returns the number of the file that an advised export writes again.
pub(super) fn again_of(next: &Next) -> Option<u32> {
    next.arguments.windows(2).find(|pair| pair[0] == "--again")?[1].parse().ok()
}

impl Operator {
    /// Exports, and first fetches the file that a killed export has left, if the refusal names one.
    pub(super) async fn export(&mut self, number: usize) -> Done {
        let refusal = match self.export_as_advised(number, None).await {
            Err(refusal) => refusal,
            exported => return exported,
        };
        let left = refusal.next().and_then(again_of).ok_or(refusal)?;
        let fetched = self.export_as_advised(number, Some(left)).await?;
        Ok(self.export_as_advised(number, None).await?.or(fetched))
    }

    /// Runs `payout export`, with `--new` if it asks for that, or writes the file with the number `again`. Finance takes
    /// every file to the bank, also that of a command which was killed afterwards.
    pub(super) async fn export_as_advised(&mut self, number: usize, again: Option<u32>) -> Done {
        self.disk.mount().create_dir_all(&outbox(number)).context(ErrorKind::Other, "making the outbox")?;
        let exported =
            self.in_session(number, async |session| self.export_once(session, number, again).await).await;
        let lines = self.empty_outbox(number)?;
        let words = self.give_to_bank(number, &lines);
        exported.map(|()| words)
    }

    /// Fetches the newest bank file if the bank has never got it, because its export was killed at the last moment.
    pub(super) async fn export_lost_file(&mut self, number: usize) -> Done {
        let treasurer = self.treasurer(self.dir(number))?;
        let book = self.command(async |_| treasurer.cash_book().await).await?;
        let Some(file) = book.bank_files().last() else { return Ok(None) };
        let purses = self.purses(number).await?;
        let mut open = purses.iter().filter(|purse| purse.hold.is_none()).filter_map(Purse::open_order);
        let times = file.made_ms[0]..=file.made_ms[1];
        if !open.any(|(id, order)| {
            order.by_file && times.contains(&order.made_ms) && !self.outside().filed.contains(&id)
        }) {
            return Ok(None);
        }
        self.shared.state.happened("lost-files-fetched");
        match self.export_as_advised(number, Some(file.number)).boxed_local().await {
            Err(refusal) if matches!(refusal.reason(), Some(Reason::BankFileOutdated { .. })) => {
                self.book_unfiled_orders(number, |_| true).await?;
                self.export(number).boxed_local().await
            }
            fetched => fetched,
        }
    }

    async fn export_once(
        &self,
        session: &PayoutSession<'_>,
        number: usize,
        again: Option<u32>,
    ) -> Result<()> {
        let disk = &self.disk.mount();
        if disk.list(&outbox(number)).is_ok_and(|names| !names.is_empty()) {
            return Ok(());
        }
        let out = outbox(number).join(time::elapsed_ms().to_string()).with_extension(EXTENSION);
        if let Some(again) = again {
            return session.export_again(session.plan_export_again(again, &out).await?.0, &out).await;
        }
        let bounds = bounds(session.settings(), None, None)?;
        let mut plan = session.plan_export(bounds, &out).await?;
        if plan.check_no_repeats().is_err() {
            plan = session.plan_new_export(bounds, &out).await?;
        }
        let is_disk_full = self.is_disk_full.load(Ordering::Relaxed);
        let file = LinesFile { lines: Vec::new(), disk, path: plan.kept_path(disk)?, is_disk_full };
        let exported =
            session.export(&plan, file, || self.is_disk_full.store(false, Ordering::Relaxed)).await;
        exported.map(drop)
    }

    /// Takes the files out of the outbox, and returns their lines.
    fn empty_outbox(&self, number: usize) -> Result<Vec<Listed>> {
        let disk = self.disk.mount();
        let doing = "reading the outbox";
        let mut all = Vec::new();
        for name in disk.list(&outbox(number)).context(ErrorKind::Other, doing)? {
            let path = outbox(number).join(name);
            if path.extension().is_some_and(|extension| extension == EXTENSION) {
                let bytes = disk.read(&path).context(ErrorKind::Other, doing)?;
                let lines: Vec<Line> = serde_json::from_slice(&bytes).context(ErrorKind::Other, doing)?;
                let listed = |(id, payee, amount, made_ms, is_new): Line| Listed {
                    id,
                    payee,
                    amount,
                    made_ms,
                    is_new,
                };
                all.extend(lines.into_iter().map(listed));
            }
            disk.remove(&path).context(ErrorKind::Other, doing)?;
        }
        Ok(all)
    }
}
