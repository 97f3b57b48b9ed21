//! Formats and cryptography of packets: what planning, access and payment agree on in bytes.
//!
//! Invariants: money is whole fen with checked arithmetic; every persisted format begins with a
//! format number and is pinned by a golden-bytes test; minting and opening are separate features
//! with separate keyrings, and an access node, which enables neither, cannot make or read money.

#[cfg(any(feature = "mint", feature = "open"))]
mod cipher;
pub mod claims;
pub mod control;
pub mod countersign;
pub mod digest;
mod error;
pub mod file;
#[cfg(any(feature = "mint", feature = "open"))]
mod ghash;
pub mod id;
pub mod journal;
pub mod keys;
pub mod light_mac;
pub mod limits;
pub mod login;
pub mod manifest;
#[cfg(feature = "mint")]
pub mod mint;
pub mod money;
#[cfg(feature = "open")]
pub mod open;
pub mod opening;
pub mod proof;
pub mod record;
pub mod resources;
pub mod rules;
pub mod seal;
pub mod sessions;
pub mod sign;
pub mod steering;
mod text;
pub mod token;
pub mod user;
pub mod user_limits;
pub mod verifier;
