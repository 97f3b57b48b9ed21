//! The access node. It serves users' shakes and forwards their opens.
//!
//! ```text
//!           users (HTTP/JSON, long links)
//!                          |
//!   edge ──── shake ── issuer ── shelf: claimed ranges, atomic index
//!     |                  ^ ├ journal: who got which record
//!     |                  | └ demand ┐
//!     |                driver <─────┘ claims in KvSvr what users will ask for, returns the rest
//!     └────── open ── Opener (another crate's: holds the keys this node must not have)
//! ```
//! A shake takes the next packet from a local file and seals it to the user, without a call to another
//! machine. This crate holds no key that decrypts a record, so it cannot know a packet's amount.
//!
//! Invariants: each record is owned by one process of one node at a time (I2). It is issued at most once,
//! whatever crashes (I3). While a slot runs, due packets are issued at whichever nodes users ask (I14).

mod announcement;
mod claim;
mod claimer;
pub mod deployed;
mod driver;
pub mod edge;
pub mod exposures;
mod follower;
mod issuer;
mod journal;
pub mod key_sets;
pub mod lifecycle;
pub mod link;
pub mod mirror;
pub mod node;
pub mod opener;
mod overload;
pub mod ownership;
pub mod pacing;
pub mod participants;
pub mod past;
pub mod period_wins;
pub mod records;
pub mod seat;
mod shake;
mod shelf;
mod sponsor_wins;
pub mod status;
pub mod ticket_history;
pub mod traffic;
mod user_state;

pub use access_client::link::FORMAT as LINK_FORMAT;
pub use issuer::ISSUED;
pub use user_state::FORMAT as LAST_TICKETS_FORMAT;

#[cfg(test)]
mod testkit;
