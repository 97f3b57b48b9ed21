//! The network: the one way to listen, to dial, to build a gRPC channel, to call by HTTP and to serve a port.
//!
//! This file only declares and re-exports. The files name each other in one direction, from top to bottom:
//! ```text
//!   serving     serve > accept, fast_path, body, authority, caching > listener > port
//!   calling     fetch, probe > web_client > http_client, dialler;  leader > directory > grpc;  tls_net, tcp > names
//!   security    tls > certificate
//!   limits      memory_budget, auth_throttle > connections, fair_share, proxies > source
//!   bytes       memory > transport > identity, threads > buffers;  frames, pages, oversized
//! ```

mod accept;
mod auth_throttle;
mod authority;
mod body;
pub mod buffers;
mod caching;
mod certificate;
mod connections;
mod dialler;
pub mod directory;
mod fair_share;
mod fast_path;
mod fetch;
mod frames;
mod grpc;
mod http_client;
mod identity;
pub mod leader;
mod listener;
mod memory;
mod memory_budget;
mod names;
mod oversized;
mod pages;
mod port;
mod probe;
mod proxies;
mod serve;
mod source;
mod tcp;
#[cfg(test)]
mod testing;
mod threads;
mod tls;
mod tls_net;
mod transport;
mod trust;
mod tunnel;
mod web_client;

pub use auth_throttle::AuthThrottle;
pub use caching::NO_STORE;
pub use certificate::Certificate;
pub use connections::{IDLE_TIMEOUT_MS, Limits};
pub use dialler::{Authorities, FetchError, UrlError, WebUrl};
pub use fair_share::RefusalCounters;
pub use fetch::Fetch;
pub use grpc::{AddressError, channel, connector};
pub use http_client::{Answer, HttpClient, HttpError};
pub use identity::{Fingerprint, PeerIdentity};
pub use listener::{Call, ConnectionPermit};
pub use memory::MemoryNet;
pub use memory_budget::{Caller, MemoryReservation, UNCOUNTED_BYTES};
pub use names::{Lookup, Resolver};
pub use oversized::{correct_oversized, is_oversized};
pub use pages::{Pages, SEND_BUFFER_BYTES};
pub use port::{FastPath, Port, Taken};
pub use probe::{ProbeError, Prober};
pub use proxies::{FORWARDED_FOR, Network, NetworkError, Proxies};
pub use serve::{serve, serve_streams};
pub use source::Source;
pub use tcp::{ResolvingNet, TcpNet, incoming};
pub use threads::{Line, UserThreads, at_home};
pub use tls::{HttpVersion, PublicCertificate, Security, Tls, check_key_pair};
pub use tls_net::{AppNet, TlsNet};
pub use transport::{CONNECT_TIMEOUT, Connection, Incoming, Net};
pub use trust::{Distrust, KeyMisfit, Parties};
pub use tunnel::{Proxy, ProxyError};
pub use web_client::{WebClient, WebRequest};
