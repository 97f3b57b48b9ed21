//! The origin of a connection or a request, by which limits are counted.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// Origin of a connection: an IPv4 address, or the /64 network that one machine has in IPv6.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Source(pub(super) u64);

impl Source {
    /// All callers behind a configured proxy whose own addresses are unknown. They are many, so only the
    /// limits of the whole port apply to them. The number lies in ::/8, which holds no IPv6 network.
    pub const PROXY: Source = Source(0xfffe << 32);

    pub fn is_proxy(self) -> bool {
        self == Source::PROXY
    }
}

impl From<SocketAddr> for Source {
    fn from(peer: SocketAddr) -> Source {
        Source::from(peer.ip())
    }
}

impl From<IpAddr> for Source {
    fn from(address: IpAddr) -> Source {
        match address.to_canonical() {
            // Below ::/8, where no IPv6 network is.
            IpAddr::V4(address) => Source(0xffff << 32 | u64::from(u32::from(address))),
            IpAddr::V6(address) => Source((u128::from(address) >> 64) as u64),
        }
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 >> 32 {
            _ if self.is_proxy() => f.write_str("a proxy"),
            0xffff => write!(f, "{}", Ipv4Addr::from(self.0 as u32)),
            _ => write!(f, "{}/64", Ipv6Addr::from(u128::from(self.0) << 64)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_is_an_ipv4_address_or_a_network_of_ipv6() {
        let check = |peer: &str, want: &str| {
            let peer: SocketAddr = peer.parse().expect("an address");
            assert_eq!(Source::from(peer).to_string(), want);
        };
        check("192.0.2.7:1", "192.0.2.7");
        check("[::ffff:192.0.2.7]:2", "192.0.2.7");
        check("[2001:db8:1:2:3:4:5:6]:1", "2001:db8:1:2::/64");
    }
}
