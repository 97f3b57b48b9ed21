//! Authorisation: people, approvals, the rights of certificates, and the audit journal.

pub(crate) mod approvals;
pub(crate) mod certificates;
pub(crate) mod deeds;
pub(crate) mod direct_writes;
pub(crate) mod guard;
pub mod journal;
pub(crate) mod people;
pub(crate) mod rights;
