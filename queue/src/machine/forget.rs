//! Forgets the routes that begin with a prefix: their counts, their dedup ids, and the acks of their messages.
//!
//! An ack is found by its message's number, which only the route's records know. So routes are read and
//! deleted a page at a time, not as one range.
//!
//! Invariant: the id of a message that is live or dead stays known, and so does its route. The tally does not
//! change, so the queue's counts still cover every message that it ever accepted.

use bytes::Bytes;
use replica::engine::{EngineError, View, scan};
use replica::machine::{Txn, prefix_end};

use super::{acks, packed_route};
use crate::limits::{BATCH_LEN_MAX, ROUTE_LEN_MAX};
use crate::table;
use crate::wire::pb::reply::Kind;
use crate::wire::pb::{ForgetReply, ForgetRequest, Known, Route};

/// Forgets about [`BATCH_LEN_MAX`] messages. `is_settled` tells whether a message is neither live nor dead.
pub(super) fn run(
    txn: &mut Txn<'_>,
    request: &ForgetRequest,
    is_settled: impl Fn(&dyn View, u64) -> Result<bool, EngineError>,
) -> Result<Kind, EngineError> {
    if request.prefix.is_empty() || ROUTE_LEN_MAX < request.prefix.len() {
        return Ok(Kind::Refused(format!("a prefix of routes must have 1 to {ROUTE_LEN_MAX} bytes")));
    }
    let mut reply = ForgetReply::default();
    let mut visited = 0;
    for (name, route) in routes(txn, request)? {
        if BATCH_LEN_MAX <= visited {
            reply.next = Some(name);
            break;
        }
        let later = route.later(txn, &name, b"")?;
        visited += route.first.len() + later.len();
        let mut are_settled = true;
        for Known { seq, .. } in route.first.iter().chain(&later) {
            are_settled &= is_settled(txn, *seq)?;
        }
        if !are_settled {
            reply.routes_kept += 1;
            continue;
        }
        for Known { seq, dedup_id } in &later {
            txn.delete(table::later_key(&name, dedup_id));
            acks::forget(txn, *seq)?;
        }
        // The route's record goes last, because later ids are found only through it.
        if later.len() == BATCH_LEN_MAX {
            reply.next = Some(name);
            break;
        }
        route.first.iter().try_for_each(|known| acks::forget(txn, known.seq))?;
        txn.delete(table::route_key(&name));
    }
    Ok(Kind::Forgot(reply))
}

/// Returns one route more than a command can forget, since every route has a message.
fn routes(view: &dyn View, request: &ForgetRequest) -> Result<Vec<(Bytes, Route)>, EngineError> {
    let from = table::route_key((&request.prefix).max(&request.from));
    let to = prefix_end(&table::route_key(&request.prefix));
    let mut found = Vec::new();
    scan(view, &from, &to, |key, stored| {
        let route = packed_route::read(&key[1..], Bytes::copy_from_slice(stored))?;
        found.push((Bytes::copy_from_slice(&key[1..]), route));
        Ok(found.len() <= BATCH_LEN_MAX)
    })?;
    Ok(found)
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use replica::codec::store;
    use replica::testing::LocalMachine;

    use super::*;
    use crate::api::NewMessage;
    use crate::machine::QueueMachine;
    use crate::receipt::{LeadershipEpoch, LeaseId, Receipt};
    use crate::wire::pb::command::Change;
    use crate::wire::pb::{Acks, Command, EnqueueRequest, Reply};

    struct Partition(LocalMachine<QueueMachine>);

    impl Partition {
        fn new() -> Partition {
            Partition(LocalMachine::new(QueueMachine::new()))
        }

        fn apply(&mut self, change: Change) -> Kind {
            let reply = self.0.apply(&store(&Command { change: Some(change) })).expect("applied");
            Reply::decode(reply).expect("a reply").kind.expect("of some kind")
        }

        fn enqueue(&mut self, route: &str, id: usize) -> Receipt {
            let dedup_id = Bytes::from(id.to_string());
            let route = Bytes::from(route.to_owned());
            let key = route.clone();
            let messages = vec![NewMessage { route, key, dedup_id: dedup_id.clone(), ..Default::default() }];
            self.apply(Change::Enqueue(EnqueueRequest {
                partition: 0,
                messages,
                partitions: 1,
                on_tick: false,
            }));
            let seq = table::read_tally(self.0.view()).expect("a tally").accepted;
            let epoch = LeadershipEpoch { term: 1, node: "a1".parse().expect("a node") };
            Receipt { partition: 0, seq, lease: Some(LeaseId::of(epoch, seq)), dedup_id }
        }

        fn deliver(&mut self, route: &str, messages: usize) {
            let receipts = (0..messages).map(|id| self.enqueue(route, id)).collect();
            self.apply(Change::Ack(Acks { receipts }));
        }

        /// Returns the number of commands, and the routes that they kept.
        fn forget(&mut self, prefix: &'static str) -> (u32, u32) {
            let mut next = Some(Bytes::new());
            let mut commands = 0;
            let mut kept = 0;
            while let Some(from) = next {
                let request = ForgetRequest { partition: 0, prefix: prefix.into(), from };
                let Kind::Forgot(reply) = self.apply(Change::Forget(request)) else { panic!("refused") };
                commands += 1;
                kept += reply.routes_kept;
                next = reply.next;
            }
            (commands, kept)
        }

        fn keys(&self) -> Vec<Vec<u8>> {
            let mut keys = Vec::new();
            let listed = scan(self.0.view(), &[], &[], |key, _| {
                keys.push(key.to_vec());
                Ok(true)
            });
            listed.expect("in memory");
            keys
        }
    }

    #[test]
    fn nothing_is_left_of_forgotten_routes_and_all_of_the_others() {
        let mut partition = Partition::new();
        partition.deliver("a/1", 6);
        partition.deliver("c/1", 6);
        let others = partition.keys();
        partition.deliver("b/long", BATCH_LEN_MAX + 10);
        (0..BATCH_LEN_MAX + 1).for_each(|user| partition.deliver(&format!("b/{user}"), 1));
        let tally = table::read_tally(partition.0.view()).expect("a tally");

        let (commands, kept) = partition.forget("b/");
        assert!(1 < commands, "a command is bounded");
        assert_eq!(kept, 0);
        assert_eq!(partition.keys(), others);
        assert_eq!(table::read_tally(partition.0.view()).expect("a tally").acked, tally.acked);
    }

    #[test]
    fn a_route_with_a_waiting_message_is_kept() {
        let mut partition = Partition::new();
        partition.deliver("b/1", 5);
        partition.enqueue("b/1", 99);
        let before = partition.keys();
        assert_eq!(partition.forget("b/"), (1, 1));
        assert_eq!(partition.keys(), before);
    }

    #[test]
    fn a_request_without_a_prefix_is_refused() {
        let reply = Partition::new().apply(Change::Forget(ForgetRequest::default()));
        assert!(matches!(reply, Kind::Refused(_)), "{reply:?}");
    }
}
