//! Finds the client of a request that came through proxies, so that limits count for that client.
//!
//! Each proxy appends the address that it sees to `X-Forwarded-For`, after whatever the client wrote there.
//! So the header is read from the right, and only as far as configured proxies wrote it:
//!
//! ```text
//!   X-Forwarded-For: 6.6.6.6, 203.0.113.7, 10.0.0.8          connection from 10.0.0.9
//!                    made up  the client   a proxy           a proxy
//! ```
//! Invariant: reading stops at the first address that does not belong to a proxy, so a client cannot choose
//! its source.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::str::FromStr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::source::Source;

#[cfg(test)]
mod tests;

/// Name of the header in which proxies name their clients.
pub const FORWARDED_FOR: &str = "x-forwarded-for";

/// An address or a network, as `cluster.toml` spells it. A single IPv6 address stands for its /64, as a [`Source`] does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Network(Spelling);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Spelling {
    Address(IpAddr),
    Prefix(IpNet),
}

/// The reason why a text is not a valid [`Network`].
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum NetworkError {
    #[error("{0:?} is neither an IP address nor a network like 10.0.0.0/24")]
    Unreadable(String),
    #[error("{0} has bits set after its prefix: write {network} for the network, or {address} for one machine", network = .0.trunc(), address = .0.addr())]
    HostBits(IpNet),
    #[error(
        "{0} would make every caller a proxy, and lift all limits for addresses: name the proxies' own network"
    )]
    Everybody(IpNet),
    #[error("{0} is an IPv4 network in IPv6 notation: write it like 10.0.0.0/24")]
    Mapped(IpNet),
}

impl Network {
    fn contains(self, address: IpAddr) -> bool {
        match self.0 {
            Spelling::Address(own) => Source::from(own) == Source::from(address),
            Spelling::Prefix(network) => network.contains(&address.to_canonical()),
        }
    }
}

impl FromStr for Network {
    type Err = NetworkError;

    fn from_str(text: &str) -> Result<Network, NetworkError> {
        if let Ok(address) = text.parse() {
            return Ok(Network(Spelling::Address(address)));
        }
        let network: IpNet = text.parse().map_err(|_| NetworkError::Unreadable(text.to_owned()))?;
        if network.prefix_len() == 0 {
            return Err(NetworkError::Everybody(network));
        }
        if network.addr() != network.addr().to_canonical() {
            return Err(NetworkError::Mapped(network));
        }
        if network != network.trunc() {
            return Err(NetworkError::HostBits(network));
        }
        Ok(Network(Spelling::Prefix(network)))
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Spelling::Address(address) => address.fmt(f),
            Spelling::Prefix(network) => network.fmt(f),
        }
    }
}

impl TryFrom<String> for Network {
    type Error = NetworkError;

    fn try_from(text: String) -> Result<Network, NetworkError> {
        text.parse()
    }
}

impl From<Network> for String {
    fn from(network: Network) -> String {
        network.to_string()
    }
}

/// The configured proxies of a port. An address in both lists counts as a TCP balancer.
#[derive(Clone, Debug, Default)]
pub struct Proxies {
    /// Proxies that write `X-Forwarded-For`.
    pub http: Vec<Network>,
    /// Balancers that pass bytes on unread.
    pub tcp: Vec<Network>,
}

impl Proxies {
    /// Returns the source that an address counts for: its own, or [`Source::PROXY`].
    pub(super) fn source(&self, address: IpAddr) -> Source {
        let is_proxy = is_among(&self.http, address) || is_among(&self.tcp, address);
        if is_proxy { Source::PROXY } else { Source::from(address) }
    }

    /// Returns true if the machine at this address is trusted to name its client.
    pub(super) fn forwards(&self, address: IpAddr) -> bool {
        is_among(&self.http, address) && !is_among(&self.tcp, address)
    }

    /// Returns the client named in the `X-Forwarded-For` lines from a trusted proxy, or [`Source::PROXY`] if
    /// the proxies name none.
    pub fn client<'a>(&self, lines: impl DoubleEndedIterator<Item = &'a [u8]>) -> Source {
        let entries = lines.rev().flat_map(|line| line.rsplit(|byte| *byte == b','));
        // An unreadable entry ends the search: the one before it may be the client's own work.
        let mut hops = entries.map_while(read_address);
        hops.find(|hop| !self.forwards(*hop)).map_or(Source::PROXY, |client| self.source(client))
    }
}

fn is_among(networks: &[Network], address: IpAddr) -> bool {
    networks.iter().any(|network| network.contains(address))
}

/// Reads one entry of the header. Some balancers add the client's port, or put IPv6 in brackets.
fn read_address(entry: &[u8]) -> Option<IpAddr> {
    let text = str::from_utf8(entry.trim_ascii()).ok()?;
    if let Ok(address) = text.parse::<IpAddr>() {
        return Some(address);
    }
    if let Ok(with_port) = text.parse::<SocketAddr>() {
        return Some(with_port.ip());
    }
    let in_brackets = text.strip_prefix('[')?.strip_suffix(']')?;
    in_brackets.parse::<Ipv6Addr>().ok().map(IpAddr::V6)
}
