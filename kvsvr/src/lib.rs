//! KvSvr: the replicated key-value store. `docs/design/kv.md` explains the design.
//!
//! ```text
//!   etcd clients          our programs (trait api::Kv)
//!        |                        |  client
//!   etcd services          native service            server (feature `server`)
//!        |                   |          |
//!   control group       system group   data groups 1..=D
//!   machine::control    the same       machine::data (conditional units, stored procedure)
//!   --------------------- replica: one Raft group each ---------------------
//! ```
//!
//! Invariant: only the state machines decide what a request means. The services and the client only carry
//! requests to them.

pub mod api;
#[cfg(feature = "server")]
mod auth;
pub mod client;
pub mod limits;
pub mod outcome;
pub mod procedure;
pub mod refusal;
pub mod route;
mod translate;
pub mod wire;

#[cfg(feature = "server")]
pub mod control_member;
#[cfg(feature = "server")]
mod control_port;
#[cfg(feature = "server")]
pub mod etcd;
#[cfg(feature = "server")]
mod lease;
#[cfg(feature = "server")]
pub mod machine;
#[cfg(feature = "server")]
mod native;
#[cfg(feature = "server")]
pub mod quota;
#[cfg(feature = "server")]
mod record_history;
#[cfg(feature = "server")]
pub mod server;
#[cfg(feature = "server")]
pub mod snapshot;
#[cfg(feature = "server")]
pub mod testing;
#[cfg(feature = "server")]
pub mod unserved;
#[cfg(feature = "server")]
mod watch;
#[cfg(feature = "server")]
mod witness;

#[cfg(feature = "server")]
pub use auth::token::FORMAT as AUTH_TOKEN_FORMAT;
