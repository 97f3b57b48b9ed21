//! Formats and cryptography of packets: the bytes that planning, access and payment agree on. The crate has
//! no network code and no async code.
//!
//! Invariants: money is whole fen with checked arithmetic. Every persisted format begins with a format number
//! and is pinned by a golden-bytes test. Minting and opening are separate features with separate keyrings. An
//! access node enables neither, so it can neither create nor read amounts.

pub mod allowance;
pub mod amendment;
pub mod campaign;
#[cfg(any(feature = "mint", feature = "open"))]
mod cipher;
pub mod claims;
pub mod code;
pub mod control;
pub mod countersign;
pub mod deposit;
pub mod digest;
pub mod edition;
mod error;
pub mod file;
#[cfg(any(feature = "mint", feature = "open"))]
mod ghash;
pub mod haul;
pub mod id;
pub mod journal;
mod key_format;
pub mod keys;
pub mod light_mac;
pub mod limits;
pub mod login;
pub mod manifest;
#[cfg(feature = "mint")]
pub mod mint;
pub mod money;
pub mod notice;
#[cfg(feature = "open")]
pub mod open;
pub mod opening;
pub mod proof;
pub mod record;
pub mod reduction;
pub mod resources;
pub mod rules;
pub mod sample;
pub mod seal;
pub mod sessions;
pub mod sign;
pub mod steering;
pub mod succession;
pub mod support_code;
pub mod term;
mod text;
pub mod token;
pub mod user;
pub mod user_limits;
pub mod verifier;
pub mod view_counts;
