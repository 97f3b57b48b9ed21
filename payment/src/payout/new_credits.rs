//! Finds out from the books when the packets were opened that releases would add to purses. A node enforces the time
//! for reviews with that, whatever the treasurer's program and clock say.
//!
//! Invariant: a credit counts as opened only by a row of the same user and amount, so an old packet cannot stand in
//! for a new one.

use std::collections::BTreeSet;

use kvsvr::api::Kv;
use ticket::id::PacketId;
use ticket::user::Login;
use world::UnixMs;

use super::id::PurseId;
use super::purse::{Credit, Release};
use super::store::{self, StoreError};
use crate::keyspace;
use crate::row::Row;

const ROWS_PER_READ: usize = 1_000;

/// The books' knowledge of the credits that some releases add.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NewCredits {
    None,
    /// The last of them was opened at this time.
    OpenedBy(UnixMs),
    /// This packet is listed twice, or has no row of that user and amount.
    Unbacked(PacketId),
}

/// Compares the credits that these releases add with their packets' rows.
pub async fn examine(kv: &dyn Kv, releases: &[Release]) -> Result<NewCredits, StoreError> {
    let ids: Vec<PurseId> = releases.iter().map(Release::purse).collect();
    let mut added: Vec<(Login, &Credit)> = Vec::new();
    for (release, purse) in releases.iter().zip(store::purses(kv, &ids).await?) {
        let mut packets = BTreeSet::new();
        if let Some(repeated) = release.credits.iter().find(|credit| !packets.insert(credit.packet)) {
            return Ok(NewCredits::Unbacked(repeated.packet));
        }
        // The books accept a release only if it begins with the purse's credits.
        let known = purse.map_or(0, |purse| purse.release.credits.len());
        added.extend(release.credits.iter().skip(known).map(|credit| (release.login, credit)));
    }
    let mut last_open = None;
    for some in added.chunks(ROWS_PER_READ) {
        let values = kv.read(some.iter().map(|(_, credit)| keyspace::row(credit.packet)).collect()).await?;
        for ((login, credit), value) in some.iter().zip(values) {
            let row = value.and_then(|bytes| Row::decode(credit.packet, &bytes).ok());
            let Some(row) = row.filter(|row| row.login() == *login && row.amount == credit.amount) else {
                return Ok(NewCredits::Unbacked(credit.packet));
            };
            last_open = last_open.max(Some(row.opened_ms));
        }
    }
    Ok(last_open.map_or(NewCredits::None, NewCredits::OpenedBy))
}
