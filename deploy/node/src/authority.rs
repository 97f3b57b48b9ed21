//! Authorisation: people, deeds that need an approval, the rights of certificates, and the audit journal.

pub(crate) mod deeds;
pub(crate) mod direct_writes;
pub(crate) mod guard;
pub mod journal;
pub(crate) mod people;
pub(crate) mod rights;
