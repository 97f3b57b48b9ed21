//! Attackers, floods, people's roles, certificates and keys.

mod attackers;
mod floods;
mod roles;
mod strangers;
mod tls;
mod wrapped_keys;
