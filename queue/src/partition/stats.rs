//! Counts a partition's messages: all of them, or those whose keys begin alike.
//!
//! Invariant: live messages and dead letters are counted in one state, so none is missed between the two.

use bytes::Bytes;

use super::*;

impl Partition {
    pub async fn stats(&self) -> Result<Stats, PartitionError> {
        self.stats_of_keys(&Bytes::new()).await
    }

    /// Returns the counts. Only messages whose keys begin with `prefix` count as ready, in flight, delayed or
    /// dead. A prefix costs time for each such message, and for each dead letter.
    pub async fn stats_of_keys(&self, prefix: &Bytes) -> Result<Stats, PartitionError> {
        let epoch = self.leadership_epoch().await?;
        self.barrier().await?;
        self.look(|machine, view| {
            let moment = self.moment(machine);
            let tally = machine.tally();
            let backlog = machine.backlog();
            let (live, dead) = match prefix.is_empty() {
                true => (tally.live, tally.dead),
                false => {
                    let live = machine.count_keys(view, prefix).map_err(QueueError::from)?;
                    (live, count_dead(view, prefix).map_err(QueueError::from)?)
                }
            };
            // A message whose ack is applied may be in the table of leases a moment longer.
            let counts = |seq: &u64| backlog.get(*seq).is_some_and(|header| header.key.starts_with(prefix));
            self.with_leases(epoch, |leases| {
                leases.expire(moment.uptime);
                let in_flight = leases.in_flight().filter(counts).count() as u64;
                let later = backlog.later_than(moment.now.0).filter(counts);
                let delayed = later.filter(|seq| !leases.holds(*seq)).count() as u64;
                assert!(in_flight + delayed <= live, "more in flight and delayed than live");
                let oldest = backlog.oldest().map_or(moment.now, |header| UnixMs(header.enqueued_ms));
                Stats {
                    ready: live - in_flight - delayed,
                    in_flight,
                    delayed,
                    dead,
                    acked: tally.acked,
                    accepted: tally.accepted,
                    duplicates: tally.duplicates + self.repeated.load(Ordering::Relaxed),
                    oldest_age_ms: moment.now.0.saturating_sub(oldest.0),
                }
            })
        })
    }
}

fn count_dead(view: &dyn View, prefix: &[u8]) -> Result<u64, EngineError> {
    let mut count = 0;
    let mut from = 0;
    loop {
        let letters = QueueMachine::dead_page(view, from, u64::MAX, u32::MAX)?;
        let Some(last) = letters.last() else { return Ok(count) };
        from = last.seq + 1;
        count += letters.iter().filter(|letter| letter.key.starts_with(prefix)).count() as u64;
    }
}
