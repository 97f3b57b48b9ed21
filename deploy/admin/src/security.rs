//! Who and what a cluster trusts: people, certificates and keys, and the journal of what people did.

pub mod journal;
pub mod key_source;
pub mod keys;
pub mod people;
pub mod pki;
