//! Finds out whether this node reaches any node of another zone.
//!
//! The node dials a port of another zone four times a second, and hangs up. The other machine's kernel accepts the
//! connection, so an overloaded process, a stalled disk or an expired certificate does not look like a partition. Those
//! could strike all zones at once, and must close no port. The same goes for a firewall's rule about one port, and for
//! a flood that uses up this machine's sockets.
//!
//! Invariant: silence is counted in rounds, so a process that was paused does not take its own pause for silence.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use admin::config::Cluster;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use rustix::io::Errno;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use world::NodeId;
use world::mutant::{Mutant, armed};
use world::net::Net;

use super::node_list::NodeList;

const ROUND: Duration = Duration::from_millis(250);
/// Rounds without a connection after which the node is isolated. They outlast a dial.
const SILENT_ROUNDS_MAX: u32 = 5;
/// Maximum dials in one round. Their number doubles in each silent round.
const DIALS_MAX: usize = 16;

const _: () =
    assert!(ROUND.as_millis() * SILENT_ROUNDS_MAX as u128 > world::net::CONNECT_TIMEOUT.as_millis());

/// The choice of the nodes to dial, and the verdict. Pure.
struct Search {
    /// Place, among the other zones' nodes, of the next one to dial.
    next: usize,
    silent_rounds: u32,
}

impl Search {
    /// Begins a round, and returns the places of the nodes to dial in it.
    fn begin_round(&mut self, nodes: usize) -> Vec<usize> {
        let dials = 2_usize.saturating_pow(self.silent_rounds).min(DIALS_MAX).min(nodes);
        let places = (self.next..self.next + dials).map(|place| place % nodes).collect();
        self.next += dials;
        self.silent_rounds = self.silent_rounds.saturating_add(1);
        places
    }

    fn reached(&mut self, place: usize) {
        self.next = place;
        self.silent_rounds = 0;
    }

    /// Takes back the current round, in which this machine could not dial.
    fn void_round(&mut self) {
        self.silent_rounds = self.silent_rounds.saturating_sub(1);
    }

    fn is_isolated(&self) -> bool {
        self.silent_rounds >= SILENT_ROUNDS_MAX && !armed(Mutant::IslandStaysOpen)
    }
}

/// Returns true if a dial has failed for lack of this machine's resources, which says nothing about the network.
fn is_own_failure(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE | Errno::NOBUFS | Errno::NOMEM))
}

/// Returns the admin addresses of the other zones' nodes, and the addresses of their first voters' stores. The zones
/// alternate, so that a short search covers both.
fn others(cluster: &Cluster, own: NodeId) -> Vec<String> {
    let mut ranked = Vec::new();
    for zone in cluster.zones().into_iter().filter(|zone| *zone != own.zone()) {
        let nodes = cluster.nodes.iter().filter(|node| node.id.zone() == zone);
        let stores = nodes.clone().filter(|node| cluster.is_voter(node.id)).map(|node| node.peers.clone());
        ranked.extend(nodes.map(|node| node.admin.clone()).chain(stores).enumerate());
    }
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().map(|(_, address)| address).collect()
}

/// Keeps `is_isolated` current. `net` must not use TLS. Never returns.
pub(crate) async fn watch_isolation(
    (own, nodes, net, is_isolated): (NodeId, Arc<NodeList>, Arc<dyn Net>, watch::Sender<bool>),
) {
    // Nodes begin at different places, so that no node is dialled by all.
    let mut search = Search { next: usize::from(own.as_u16()), silent_rounds: 0 };
    let mut dials = FuturesUnordered::new();
    let publish =
        |verdict: bool| is_isolated.send_if_modified(|was| std::mem::replace(was, verdict) != verdict);
    loop {
        let addresses = others(&nodes.cluster(), own);
        for place in search.begin_round(addresses.len()) {
            let address = addresses[place].clone();
            let net = Arc::clone(&net);
            dials.push(async move { net.connect(&address).await.map(|_| place) });
        }
        let round_end = Instant::now() + ROUND;
        let mut could_dial = true;
        while let Ok(Some(dialled)) = timeout_at(round_end, dials.next()).await {
            match dialled {
                Ok(place) => {
                    search.reached(place);
                    publish(false);
                }
                Err(error) => could_dial &= !is_own_failure(&error),
            }
        }
        if !could_dial {
            search.void_round();
        }
        tokio::time::sleep_until(round_end).await;
        publish(search.is_isolated());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns true if a node is ever isolated in a minute during which only the nodes at these places accept.
    fn is_ever_isolated(nodes: usize, accepts: impl Fn(usize) -> bool) -> bool {
        let mut search = Search { next: 0, silent_rounds: 0 };
        (0..240).any(|_| {
            let dialled = search.begin_round(nodes);
            dialled.into_iter().filter(|place| accepts(*place)).for_each(|place| search.reached(place));
            search.is_isolated()
        })
    }

    #[test]
    fn one_node_that_accepts_among_thirty_is_enough() {
        for alive in 0..30 {
            assert!(!is_ever_isolated(30, |place| place == alive), "node {alive} was missed");
        }
        assert!(is_ever_isolated(30, |_| false));
    }

    #[test]
    fn a_machine_without_sockets_is_not_isolated() {
        assert!(is_own_failure(&Errno::MFILE.into()));
        assert!(!is_own_failure(&Errno::NETUNREACH.into()));
        let mut search = Search { next: 0, silent_rounds: 0 };
        for _ in 0..240 {
            search.begin_round(4);
            search.void_round();
        }
        assert!(!search.is_isolated());
    }

    fn cluster() -> Cluster {
        let node = |id: &str| {
            let at = |port: &str| format!("{id}:{port}");
            serde_json::json!({
                "id": id, "data_dir": id, "raft": at("1"), "peers": at("2"), "edge": at("3"), "admin": at("4"),
                "etcd": at("5"),
            })
        };
        let nodes = ["a1", "b1", "c1"].map(node);
        serde_json::from_value(serde_json::json!({ "name": "gala", "session_public_key": "", "node": nodes }))
            .expect("a cluster")
    }

    #[test]
    fn a_voter_is_dialled_at_two_ports() {
        assert_eq!(others(&cluster(), "a1".parse().expect("a node")), ["b1:4", "c1:4", "b1:2", "c1:2"]);
    }

    #[test]
    fn a_node_in_touch_dials_once_a_round_and_an_isolated_one_a_bounded_number() {
        let mut search = Search { next: 7, silent_rounds: 0 };
        assert_eq!(search.begin_round(400), [7]);
        search.reached(7);
        assert_eq!(search.begin_round(400), [7]);
        let widest = (0..100).map(|_| search.begin_round(400).len()).max();
        assert_eq!(widest, Some(DIALS_MAX));
    }
}
