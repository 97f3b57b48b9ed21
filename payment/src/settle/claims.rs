//! Settlement's cache of the claims on ticket files. An opening is trusted only if the node that it names had
//! claimed the record. A file's claims are read again when they do not cover an opening, which happens once
//! for each new claim.
//!
//! A restored cluster has lost claims and returns. In slots that began before the restore, any node may have
//! issued a record, whoever had claimed it in the snapshot. So the proof alone decides.
//!
//! Invariant: a record counts as unclaimed only by claims that were read after its opening was leased.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::try_join_all;
use kvsvr::api::{Kv, KvError};
use ticket::claims::SlotClaims;
use ticket::control::file_claims_prefix;
use ticket::id::{BuildId, FileNo, SlotNo};
use ticket::opening::Opening;
use tokio::sync::watch;

use super::check::is_issued;
use crate::open::decide::EventView;
use crate::row::{Reason, StoredError};

pub(super) struct Claims {
    event: watch::Receiver<Option<Arc<EventView>>>,
    /// `None` for claims that cannot be read.
    files: BTreeMap<(SlotNo, FileNo), Option<SlotClaims>>,
}

impl Claims {
    pub(super) fn new(event: watch::Receiver<Option<Arc<EventView>>>) -> Claims {
        Claims { event, files: BTreeMap::new() }
    }

    /// Returns true if the node that the opening names had claimed its record, or may have.
    fn cover(&self, opening: &Opening) -> Result<bool, StoredError> {
        let Opening { packet, slot, file, index, node, .. } = *opening;
        let Some(claims) = self.files.get(&(slot, file)) else { return Ok(false) };
        let damaged = || StoredError::new("claim", packet, "see the settler's log for the cause");
        let owner = claims.as_ref().ok_or_else(damaged)?.owner(file, index);
        let is_forgotten =
            || self.event.borrow().as_ref().is_some_and(|view| view.event.may_lack_claims(slot));
        Ok(owner.is_some_and(|owner| owner.node == node) || is_forgotten())
    }

    /// Reads the claims of the files that these openings need.
    pub(super) async fn learn(
        &mut self,
        kv: &dyn Kv,
        build: BuildId,
        openings: &[Opening],
    ) -> Result<(), KvError> {
        let unknown = openings.iter().filter(|opening| self.cover(opening) != Ok(true));
        let unknown: BTreeSet<_> = unknown.map(|opening| (opening.slot, opening.file)).collect();
        let prefixes: Vec<String> =
            unknown.iter().map(|(slot, file)| file_claims_prefix(build, *slot, *file)).collect();
        let pages = try_join_all(prefixes.iter().map(|prefix| kv.range(prefix.as_bytes()))).await?;
        for ((slot, file), page) in unknown.into_iter().zip(pages) {
            // The file's length does not matter here.
            let mut claims = SlotClaims::new(slot, [(file, u32::MAX)]);
            let added = page.pairs.iter().try_for_each(|pair| {
                claims.add_pair(build, &String::from_utf8_lossy(&pair.key), &pair.value)
            });
            let added = added.inspect_err(|error| tracing::error!(%error, "cannot settle the opens of a ticket file because its claims are damaged"));
            self.files.insert((slot, file), added.ok().map(|()| claims));
        }
        Ok(())
    }

    /// Rejects an opening whose proof comes from a node that had not claimed the record.
    pub(super) fn check(
        &self,
        opening: &Opening,
        reason: Option<Reason>,
    ) -> Result<Option<Reason>, StoredError> {
        let is_foreign = is_issued(reason) && !self.cover(opening)?;
        Ok(if is_foreign { Some(Reason::NotClaimed) } else { reason })
    }
}
