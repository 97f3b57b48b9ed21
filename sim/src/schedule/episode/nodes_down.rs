//! The episode in which a zone is lost while other nodes are dead or hang, and the operator asks `zone list`.
//!
//! ```text
//!   a2, c3    |------------ dead or hung -------------------|
//!   zone b         |------ no power ------|
//!   b2                                    |---- hangs ------|
//!   operator            ^ advice for b and a,      ^ advice for b
//!                         and yet a failover of b
//! ```
//! Invariant: the voters of the other zones stay up, so they keep the quorum.

use rand::RngExt;
use rand::seq::SliceRandom;
use world::rng::Stream;

use super::{Builder, Window, at, pick};
use crate::schedule::loss::{ADVICE_MS, NOTICED_MS};
use crate::schedule::{Expect, Kind, Order};
use crate::target::Target;

/// Maximum time by which a node fails before the zone.
const EARLIER_MS: u64 = 3_000;

impl Builder<'_> {
    pub(super) fn nodes_down(&mut self, chance: &mut Stream) {
        let mut zones = self.scene.zones();
        zones.shuffle(chance);
        let [lost, healthy, _] = zones[..] else { return };
        let Some(loss) = self.room_of(NOTICED_MS + ADVICE_MS + 1, &self.scene.nodes_of(lost), chance) else {
            return;
        };
        self.add(pick(&[Kind::Crash, Kind::PowerCut], chance), loss, vec![Target::Zone(lost)], 0);
        self.command(loss.from + NOTICED_MS, Order::Advised(lost), 1, Expect::Any);
        self.command(loss.from + NOTICED_MS, Order::Advised(healthy), 1, Expect::Any);
        self.command(loss.from + NOTICED_MS + 1, Order::Failover(lost), 1, Expect::Any);
        self.command(loss.to + NOTICED_MS, Order::Advised(lost), 1, Expect::Any);

        let to = (loss.to + NOTICED_MS + ADVICE_MS).min(self.scene.ends_ms);
        for zone in zones {
            for (rank, node) in self.scene.nodes_of(zone).into_iter().skip(1).enumerate() {
                let is_certain = zone == healthy && rank == 0;
                if !is_certain && chance.random_ratio(1, 2) {
                    continue;
                }
                if zone == lost {
                    if loss.to < to {
                        self.add(Kind::Pause, Window { from: loss.to, to }, at(&[node]), 0);
                    }
                    continue;
                }
                let from = loss.from.saturating_sub(chance.random_range(0..=EARLIER_MS)).max(self.from_ms);
                if self.up(node, Window { from, to }) {
                    let kind = pick(&[Kind::Crash, Kind::PowerCut, Kind::Pause], chance);
                    self.add(kind, Window { from, to }, at(&[node]), 0);
                }
            }
        }
    }
}
