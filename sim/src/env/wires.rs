//! The state of the simulated network that decides a dial: impaired links, firewalls, and the ports that listen.
//!
//! turmoil 0.7 never frees the port of a dial that fails or is dropped. It also refuses a dial over a cut link at once,
//! where a real one meets silence, so callers would dial again and again. A dial therefore asks here first.
//!
//! Invariant: the state belongs to the simulated thread, as turmoil's does.
//!
//! Limits: a dial that is under way when a fault begins still loses its port.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::task::{Context, Poll, Waker};

use tokio::runtime::{Handle, Id};

/// The outcome of a dial.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    Open,
    /// Nothing listens at the port.
    Refused,
    /// Messages are dropped.
    Cut,
    /// Messages wait until the link is repaired.
    Held,
}

/// A caller, and the host that it calls.
pub type Route = (String, String);

#[derive(Default)]
struct Wires {
    /// The runtime of each host. turmoil does not tell a task on which host it runs.
    runtimes: BTreeMap<String, Id>,
    /// Links that do not work, from either end.
    impaired: BTreeMap<(String, String), Way>,
    /// Routes that a firewall blocks, each with the writers that wait for it.
    firewalls: BTreeMap<Route, Vec<Waker>>,
    listeners: BTreeSet<(String, u16)>,
}

thread_local! {
    static WIRES: RefCell<Wires> = RefCell::default();
}

/// Runs a host's software under the host's name. Dials of hosts without a name go straight to turmoil.
pub async fn on_host<T>(name: impl Into<String>, software: impl Future<Output = T>) -> T {
    WIRES.with_borrow_mut(|wires| wires.runtimes.insert(name.into(), Handle::current().id()));
    software.await
}

fn this_host() -> Option<String> {
    let runtime = Handle::current().id();
    WIRES.with_borrow(|wires| {
        wires.runtimes.iter().find(|(_, id)| **id == runtime).map(|(name, _)| name.clone())
    })
}

/// Notes the state of a link. A handshake needs both directions.
pub fn set(one: &str, other: &str, way: Way) {
    for link in [(one.to_owned(), other.to_owned()), (other.to_owned(), one.to_owned())] {
        WIRES.with_borrow_mut(|wires| match way {
            Way::Open => wires.impaired.remove(&link),
            _ => wires.impaired.insert(link, way),
        });
    }
}

/// Blocks exactly these routes; returns true if that is a change.
pub fn set_firewalls(routes: &BTreeSet<Route>) -> bool {
    WIRES.with_borrow_mut(|Wires { firewalls, .. }| {
        let is_change = !firewalls.keys().eq(routes);
        let opened = firewalls.extract_if(.., |route, _| !routes.contains(route));
        opened.flat_map(|(_, writers)| writers).for_each(Waker::wake);
        for route in routes {
            firewalls.entry(route.clone()).or_default();
        }
        is_change
    })
}

/// Returns the route from the current host, unless that has no name.
pub fn route_to(host: &str) -> Option<Route> {
    this_host().map(|caller| (caller, host.to_owned()))
}

/// Is ready while no firewall blocks the route.
pub fn poll_passable(route: &Route, context: &Context<'_>) -> Poll<()> {
    WIRES.with_borrow_mut(|wires| {
        let Some(writers) = wires.firewalls.get_mut(route) else { return Poll::Ready(()) };
        writers.push(context.waker().clone());
        Poll::Pending
    })
}

/// Returns what a dial from the current host meets now.
pub fn way_to(host: &str, port: u16) -> Way {
    let Some(route) = route_to(host) else { return Way::Open };
    let impaired = WIRES.with_borrow(|wires| {
        let blocked = wires.firewalls.contains_key(&route).then_some(Way::Cut);
        blocked.or(wires.impaired.get(&route).copied())
    });
    impaired.unwrap_or(if listens(host, port) { Way::Open } else { Way::Refused })
}

pub fn listens(host: &str, port: u16) -> bool {
    WIRES.with_borrow(|wires| wires.listeners.contains(&(host.to_owned(), port)))
}

/// A port of the current host, which counts as open until this is dropped.
pub struct Listening(Option<(String, u16)>);

impl Listening {
    pub fn at(port: u16) -> Listening {
        let place = this_host().map(|host| (host, port));
        WIRES.with_borrow_mut(|wires| wires.listeners.extend(place.clone()));
        Listening(place)
    }
}

impl Drop for Listening {
    fn drop(&mut self) {
        if let Some(place) = &self.0 {
            WIRES.with_borrow_mut(|wires| wires.listeners.remove(place));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;
    use std::time::Duration;

    use futures_util::StreamExt;
    use tokio::time::{Instant, sleep, timeout};
    use world::net::CONNECT_TIMEOUT;

    use super::*;
    use crate::env::net::sim_net;

    const PORTS: u16 = 4;
    const DIALS: u16 = 3 * PORTS;

    /// Runs a caller with few ports beside the host b1, which listens at port 1.
    fn play(prepare: fn(&turmoil::Sim<'_>), caller: impl Future<Output = ()> + 'static) {
        let mut sim = turmoil::Builder::new()
            .simulation_duration(Duration::from_secs(60))
            .max_message_latency(Duration::from_millis(20))
            .ephemeral_ports(50_001..=50_000 + PORTS)
            .build();
        sim.host("b1", || {
            on_host("b1", async {
                sim_net().listen("b1:1").await?.count().await;
                Ok(())
            })
        });
        let software = async move {
            sleep(Duration::from_millis(10)).await;
            caller.await;
            assert_eq!(turmoil::established_tcp_stream_count(), 0, "ports were lost");
            Ok(())
        };
        sim.client("a1", on_host("a1", software));
        prepare(&sim);
        sim.run().expect("the caller ends");
    }

    #[test]
    fn a_dial_over_a_cut_link_meets_silence_and_costs_no_port() {
        let cut = |sim: &turmoil::Sim<'_>| {
            sim.partition("a1", "b1");
            set("a1", "b1", Way::Cut);
        };
        play(cut, async {
            for _ in 0..DIALS {
                let started = Instant::now();
                let failure = sim_net().connect("b1:1").await.err().map(|error| error.kind());
                assert_eq!(failure, Some(ErrorKind::TimedOut));
                assert!(started.elapsed() >= CONNECT_TIMEOUT);
            }
        });
    }

    #[test]
    fn a_dial_to_a_closed_port_is_refused_and_costs_no_port() {
        play(|_| {}, async {
            for _ in 0..DIALS {
                let failure = sim_net().connect("b1:2").await.err().map(|error| error.kind());
                assert_eq!(failure, Some(ErrorKind::ConnectionRefused));
            }
        });
    }

    #[test]
    fn a_dial_that_its_caller_abandons_costs_no_port() {
        play(|sim| sim.set_link_latency("a1", "b1", Duration::from_millis(50)), async {
            for _ in 0..DIALS {
                assert!(timeout(Duration::from_millis(5), sim_net().connect("b1:1")).await.is_err());
                sleep(Duration::from_millis(100)).await;
            }
        });
    }
}
