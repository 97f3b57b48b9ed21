//! Who and what a cluster trusts: people, certificates and keys, and the journal of what people did.

pub mod accepted;
pub mod agenda;
pub mod approvals;
pub mod details;
pub mod invitations;
pub mod journal;
pub mod key_source;
pub mod keys;
pub mod people;
pub mod pki;
pub mod recovery;
