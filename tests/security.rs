//! Attackers, floods, people's roles, certificates and keys.

mod attackers;
mod floods;
mod lone_treasurer;
mod pushed_keys;
mod roles;
mod strangers;
mod tls;
mod waiting;
mod wrapped_keys;
